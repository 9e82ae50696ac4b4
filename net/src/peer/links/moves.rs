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
//! Open connections survive an update, because the peer moves only afterwards. They are closed on proof that they
//! lead to a former host: another incarnation has responded at the newest URL, to this member or a connected one.

use quorra_core::identity::Incarnation;
use quorra_core::time::Instant;

use super::attempt::{Attempt, Outgoing};
use super::{Links, Peer};
use crate::arbitration::Address;
use crate::machine::ConnectionId;
use crate::peer::handshake::{Hello, Lane};

/// After this many failures in a row, the outdated URLs are dialed too.
const FAILURES_BEFORE_FALLBACK: u32 = 3;
const MOVED: &str = "the peer has moved to another URL";

/// An authenticated response at a peer's newest URL, and the incarnation that sent it.
pub(super) type Contact = (Address, Incarnation);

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
        self.contact = at.map(|at| (at, responder));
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
    /// The last contact with each peer. They are sent with this member's announcements.
    pub(super) fn contacts(&self) -> Vec<Contact> {
        self.peers.values().filter_map(|it| it.contact).collect()
    }

    /// Returns to the local member list where that is up to date, and closes the connections to former hosts.
    pub(super) fn review_urls(&mut self, now: Instant) {
        let control = |peer: &Peer| self.connections.get(peer.incoming.get(&Lane::Control)?);
        let mut contacts = self.contacts();
        contacts.extend(self.peers.values().filter_map(control).flat_map(|it| &it.contacts));
        let mut outdated = Vec::new();
        for (id, peer) in &mut self.peers {
            peer.forget_claim(self.standing.applied, self.last_leader == Some(*id));
            // If the URL is listed again later, the contact does not show that the peer has moved back.
            peer.contact = peer.contact.filter(|(at, _)| peer.is_newest(Some(*at)));
            let current =
                contacts.iter().filter(|(at, _)| at.0 == *id && peer.is_newest(Some(*at)));
            let Some(real) = current.map(|(_, responder)| *responder).max() else { continue };
            peer.fallback_urls.clear();
            let is_outdated = |connection: &ConnectionId| {
                let found = self.connections.get(connection);
                found.is_some_and(|it| !peer.is_newest(it.dialed) && it.responder != Some(real))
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
