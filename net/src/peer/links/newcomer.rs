//! Members that are not known here (yet).
//!
//! A member that joins a running cluster, or was away while the cluster changed, does not know who
//! leads it: that is in the log which only the leader can bring. So whoever may be heard (see
//! `belonging`), and was not removed as far as is known here, is called back where it says it is
//! reached: a *newcomer*, until the log names it or it goes.
//! Raft needs no more: votes and entries are judged by terms and logs, not by their senders. Only
//! members count in quorums, and a leader takes commands from members only.

use std::collections::BTreeMap;

use quorra_core::identity::Incarnation;
use quorra_core::raft::Position;
use quorra_core::time::Instant;

use super::attempt::{Attempt, Outgoing};
use super::order::Order;
use super::{Links, Peer};
use crate::machine::Level;
use crate::peer::handshake::{Hello, Lane, Rejection};

/// Members that the log does not name (yet).
pub(super) const NEWCOMERS_MAX: usize = 16;
/// What a hello may tell of its sender's URLs; the rest is left out.
const HELLO_URL_BYTES_MAX: usize = 32 << 10;

impl Peer {
    pub(super) fn new(now: Instant) -> Self {
        let outgoing = Outgoing { state: Attempt::Waiting(now), failures: 0, refusal: None };
        Self {
            urls: Vec::new(),
            claimed_urls: Vec::new(),
            newcomer: false,
            outgoing: Lane::ALL.map(|lane| (lane, outgoing)).into(),
            incoming: BTreeMap::new(),
            acknowledged: Position::default(),
            introduction: None,
            heard: None,
            seen: None,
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
    /// Whether a caller whom the log does not name (yet) may come: if it can be called back, there
    /// is room, and no later start of it was heard.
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

    /// Takes in a caller who may come, unless the log names it anyway.
    pub(super) fn take_in(&mut self, now: Instant, hello: &Hello) {
        if self.membership.members.contains_key(&hello.from) {
            // A member that starts late knows only the first addresses, and its leader may have moved.
            let is_late = !self.has_history() && (self.has_confirmed() || self.keys.are_known());
            if let Some(peer) = self.peers.get_mut(&hello.from).filter(|_| is_late) {
                let others = hello.urls.iter().filter(|url| !peer.urls.contains(url));
                peer.claimed_urls = others.cloned().collect();
            }
            return;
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

    /// Where the others reach this member, as far as its log tells and a hello has room.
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
