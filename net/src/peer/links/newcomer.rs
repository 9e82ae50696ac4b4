//! Peers that are not in the local member list yet.
//!
//! A member that joins, or was down during membership changes, may not know the leader: only the leader can
//! send it the entries that add the leader. So a caller that `belonging` accepts, and that is not known to be
//! removed, is dialed back at the URLs in its hello. It is a *newcomer* until it is listed or disconnects.
//! This is safe because Raft checks votes and entries by term and log, not by sender. Only members count
//! toward a quorum, and a leader accepts commands only from members.
//!
//! The *caller* is the member that dials, and its *hello* is its first handshake message. Module `belonging`
//! authenticates it. An *incarnation* is the number of one start of a member.

use std::collections::BTreeMap;

use quorra_core::identity::Incarnation;
use quorra_core::raft::Position;
use quorra_core::time::Instant;

use super::attempt::{Attempt, Outgoing};
use super::order::Order;
use super::{Links, Peer};
use crate::machine::{ConnectionId, Level};
use crate::peer::handshake::{Hello, Lane, Rejection};

/// The limit on peers that are not in the member list.
pub(super) const NEWCOMERS_MAX: usize = 16;
/// The limit on the total length of the URLs in a hello. Further URLs are omitted.
const HELLO_URL_BYTES_MAX: usize = 32 << 10;

impl Peer {
    pub(super) fn new(now: Instant) -> Self {
        let outgoing = Outgoing { state: Attempt::Waiting(now), failures: 0, refusal: None };
        Self {
            urls: Vec::new(),
            claimed_urls: Vec::new(),
            claimed_until: 0,
            fallback_urls: Vec::new(),
            newcomer: false,
            outgoing: Lane::ALL.map(|lane| (lane, outgoing)).into(),
            incoming: BTreeMap::new(),
            acknowledged: Position::default(),
            introduction: None,
            heard: None,
            reached: None,
            seen: None,
            seen_at: None,
            contact: None,
            newest: None,
            copies: None,
            version: quorra_core::format::Level::One,
            has_named_version: false,
            foreign: None,
            up: false,
            exit_probe: super::ExitProbe::default(),
        }
    }
}

impl Links {
    /// Accepts an unlisted caller if it has sent URLs, the limit on newcomers allows it, and no later
    /// incarnation of it is known.
    pub(super) fn check_newcomer(
        &self,
        hello: &Hello,
        seen: Option<Incarnation>,
    ) -> Result<(), Rejection> {
        let newcomers = self.peers.values().filter(|peer| peer.newcomer).count();
        let known = self.peers.contains_key(&hello.from);
        match seen {
            _ if hello.urls.is_empty() => Err(Rejection::Unknown),
            _ if !known && newcomers >= NEWCOMERS_MAX => Err(Rejection::Unknown),
            Some(seen) if seen > hello.incarnation => Err(Rejection::Incarnation(seen)),
            _ => Ok(()),
        }
    }

    /// Records the URLs of an accepted caller, and registers it as a newcomer if it is not listed.
    pub(super) fn take_in(&mut self, now: Instant, connection: ConnectionId, hello: &Hello) {
        if self.membership.members.contains_key(&hello.from) {
            return self.update_urls(now, connection, hello);
        }
        if !self.peers.contains_key(&hello.from) {
            let text = format!(
                "accepted a connection from member {}, which is not in the local member list yet",
                hello.from
            );
            self.orders.push_back(Order::Log(Level::Info, text));
        }
        let peer = self.peers.entry(hello.from).or_insert_with(|| Peer::new(now));
        peer.newcomer = true;
        peer.urls.clone_from(&hello.urls);
    }

    /// This member's peer URLs from the member list, as many as fit in a hello.
    pub(super) fn own_urls(&self) -> Vec<String> {
        let urls = self.membership.members.get(&self.me).map_or(&[][..], |own| &own.peer_urls);
        let mut bytes = 0;
        let fits = |url: &&String| {
            bytes += url.len();
            bytes <= HELLO_URL_BYTES_MAX
        };
        urls.iter().take_while(fits).cloned().collect()
    }
}
