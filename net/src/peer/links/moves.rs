//! Peers whose URLs in the local member list are out of date.
//!
//! A member sends only on connections that it has dialed. So if it has missed the URL updates of its peers, it
//! could never catch up. But each *hello*, the first message of a dialing member, has that member's URLs and
//! its applied index. The URLs with the highest index count, whether they are from a hello or the local list.
//!
//! The peer's former host may start again with old data, and must not take the place of the real member. So an
//! outdated URL is only a fallback, for a peer that has not moved yet. A response from there does not show which
//! *incarnation* (start) of the peer is the real one.
//!
//! A member that applies an update as it happens keeps its connections, which lead to the real peer. One that has
//! missed the update may have connected to the former host. It closes those connections, and ends the fallback,
//! once the peer has responded at its newest URL, to this member or to a connected one.

use quorra_core::identity::{Incarnation, MemberId};
use quorra_core::time::Instant;

use super::attempt::{Attempt, Outgoing};
use super::channel::Role;
use super::{Links, Peer};
use crate::arbitration::Address;
use crate::machine::ConnectionId;
use crate::peer::handshake::{Hello, Lane};

/// After this many failures in a row, the outdated URLs are dialed too.
const FAILURES_BEFORE_FALLBACK: u32 = 3;
const MOVED: &str = "the peer has moved to another URL";

impl Peer {
    fn newest_urls(&self) -> &[String] {
        if self.claimed_urls.is_empty() { &self.urls } else { &self.claimed_urls }
    }

    fn is_newest(&self, at: Option<Address>) -> bool {
        at.is_some_and(|at| self.newest_urls().iter().any(|url| Address::new(at.0, url) == at))
    }

    /// The URLs that are tried in turn after this many `failures` in a row.
    pub(super) fn urls_to_dial(&self, failures: u32) -> Vec<&String> {
        let newest = self.newest_urls();
        let is_fallback =
            |url: &&String| failures >= FAILURES_BEFORE_FALLBACK && !newest.contains(url);
        newest.iter().chain(self.fallback_urls.iter().filter(is_fallback)).collect()
    }

    /// Whether every URL that may be dialed is in the local member list.
    pub(super) fn dials_only_listed_urls(&self) -> bool {
        self.claimed_urls.iter().chain(&self.fallback_urls).all(|it| self.urls.contains(it))
    }

    /// Returns to the local member list, if that is up to date at this applied index.
    fn forget_claim(&mut self, applied: u64, is_leader: bool) {
        if applied < self.claimed_until {
            return;
        }
        self.claimed_urls.clear();
        // If one connection has used the fallback, the others still need it. A leader needs it too, because this
        // member can catch up over the leader's connections before it has opened its own.
        let is_open = |it: &Outgoing| matches!(it.state, Attempt::Open(_));
        let is_needed = is_leader || self.outgoing.values().any(is_open);
        if self.outgoing.values().all(is_open) || !is_needed {
            self.fallback_urls.clear();
        }
    }

    /// Records an authenticated response from `at`. `newest_caller` had dialed before the hello was sent.
    pub(super) fn note_response(
        &mut self,
        at: Option<Address>,
        responder: Incarnation,
        newest_caller: Option<Incarnation>,
    ) {
        if !self.is_newest(at) {
            return;
        }
        if !self.is_newest(self.seen_at) {
            (self.seen, self.copies) = (None, None);
        }
        (self.seen, self.seen_at) = (self.seen.max(Some(responder)), at);
        // An incarnation that dialed before the hello was sent, and is newer than the responder, runs on a copy
        // of the peer's data. One that dialed later may be an ordinary restart.
        self.copies = self.copies.max(newest_caller);
    }
}

impl Links {
    /// Whether a connected peer had applied more entries when it dialed than this member has now.
    fn is_catching_up(&self) -> bool {
        self.connections.values().any(|it| {
            matches!(it.role, Role::Incoming(..))
                && Hello::standing(&it.hello).is_some_and(|it| it.applied > self.standing.applied)
        })
    }

    /// Marks the connections to a peer whose URLs change to `urls`, unless this member has missed that update.
    pub(super) fn keep_connections(&mut self, id: MemberId, urls: &[String]) {
        let is_updated = |it: &&Peer| it.up && it.urls != urls && !self.is_catching_up();
        let Some(peer) = self.peers.get(&id).filter(is_updated) else { return };
        for it in self.connections.values_mut() {
            it.survives_update |=
                matches!(it.role, Role::Outgoing(to, _) if to == id) && peer.is_newest(it.dialed);
        }
    }

    /// The URLs at which the peers have last responded. They are sent with this member's announcements.
    pub(super) fn reached_addresses(&self) -> Vec<Address> {
        self.peers.values().filter_map(|it| it.seen_at).collect()
    }

    /// Returns to the local member list where that is up to date, and leaves the URLs from which peers have moved.
    pub(super) fn review_urls(&mut self, now: Instant) {
        let mut outdated = Vec::new();
        let control = |peer: &Peer| self.connections.get(peer.incoming.get(&Lane::Control)?);
        let mut reached = self.reached_addresses();
        reached.extend(self.peers.values().filter_map(control).flat_map(|it| &it.reached));
        for (id, peer) in &mut self.peers {
            peer.forget_claim(self.standing.applied, self.last_leader == Some(*id));
            if !reached.iter().any(|at| at.0 == *id && peer.is_newest(Some(*at))) {
                continue;
            }
            peer.fallback_urls.clear();
            let is_outdated = |connection: &ConnectionId| {
                let found = self.connections.get(connection);
                found.is_some_and(|it| !(it.survives_update || peer.is_newest(it.dialed)))
            };
            let dialed = peer.outgoing.values().filter_map(Outgoing::connection);
            outdated.extend(dialed.filter(is_outdated));
        }
        outdated.into_iter().for_each(|it| self.abandon(now, it, MOVED));
    }

    /// The applied index in this hello, if its URLs are the newest that are known of a listed peer. With a key, a
    /// hello is authenticated before it takes effect.
    fn newer_index(&self, connection: ConnectionId, hello: &Hello) -> Option<u64> {
        let peer = self.peers.get(&hello.from).filter(|it| !it.newcomer)?;
        let applied = self.standing_of(connection)?.applied;
        let is_newer = applied > self.standing.applied.max(peer.claimed_until);
        (is_newer && self.keys.are_known() && !hello.urls.is_empty()).then_some(applied)
    }

    /// Whether this hello makes one of its sender's URLs outdated.
    fn has_moved(&self, connection: ConnectionId, hello: &Hello) -> bool {
        let has_left = |peer: &Peer| peer.newest_urls().iter().any(|it| !hello.urls.contains(it));
        self.newer_index(connection, hello).is_some()
            && self.peers.get(&hello.from).is_some_and(has_left)
    }

    /// `Peer::seen` and `Peer::copies` of this hello's sender, unless they were learned at an outdated URL.
    pub(super) fn known_incarnations(
        &self,
        connection: ConnectionId,
        hello: &Hello,
    ) -> (Option<Incarnation>, Option<Incarnation>) {
        let is_valid = |it: &&Peer| it.is_newest(it.seen_at) && !self.has_moved(connection, hello);
        self.peers.get(&hello.from).filter(is_valid).map_or((None, None), |it| (it.seen, it.copies))
    }

    /// Takes the URLs in the accepted hello of a listed peer, if they may be newer.
    pub(super) fn update_urls(&mut self, now: Instant, connection: ConnectionId, hello: &Hello) {
        let (index, has_moved) =
            (self.newer_index(connection, hello), self.has_moved(connection, hello));
        let is_late = !self.has_history() && (self.has_confirmed() || self.keys.are_known());
        let Some(peer) = self.peers.get_mut(&hello.from) else { return };
        if let Some(index) = index {
            (peer.claimed_urls, peer.claimed_until) = (hello.urls.clone(), index);
        } else if is_late && peer.claimed_until == 0 {
            // A member that starts late may have no key yet, and versions before 0.3.0 send no index. So it tries
            // these URLs besides the initial ones.
            let others = hello.urls.iter().filter(|url| !peer.urls.contains(url));
            peer.claimed_urls = peer.urls.iter().chain(others).cloned().collect();
        }
        if has_moved {
            peer.fallback_urls.clone_from(&peer.urls);
            self.disconnect(now, hello.from, MOVED);
        }
    }
}
