//! Forged peer traffic from a client that impersonates a member.
//!
//! The client knows only what the peer port reveals without authentication. Its message would break the
//! cluster if a member accepted it. Members must not dial its advertised URL either, which does not
//! exist in the simulation.

use bytes::{Bytes, BytesMut};
use quorra_core::identity::{Incarnation, MemberId};
use quorra_core::raft::{self, Entry, EntryKind, Index, Position, Term};
use quorra_core::replica::Message;
use quorra_core::store::membership::Member;
use quorra_core::time::Instant;
use quorra_net::peer::{self, Links, Order};

use super::HostWorld;

const STRANGER: MemberId = MemberId(0x1234);

impl HostWorld {
    /// Builds a handshake with a member's ID or an unknown one, followed by a Raft message. Returns `None`
    /// while the target has no cluster key (the members' shared secret) with which to detect the forgery.
    pub(super) fn forge(&mut self, seat: usize) -> Option<Bytes> {
        let replica = self.fleet.machines[seat].replica()?;
        replica.state().cluster_key()?;
        let status = replica.status();
        let levels = (replica.state().level(), replica.levels().supported());
        let mut membership = replica.membership().clone();
        let names: Vec<MemberId> = membership.members.keys().copied().collect();
        let name = if self.fleet.chance.per_mille(500) {
            STRANGER
        } else {
            self.fleet.chance.pick(&names)
        };
        let incarnation = Incarnation(self.fleet.chance.pick(&[1, u64::MAX]));
        let own = Member {
            id: name,
            name: String::new(),
            peer_urls: vec!["http://stranger".into()],
            client_urls: Vec::new(),
            is_learner: false,
        };
        membership.members.insert(name, own);
        let (now, no_mark) = (Instant(0), |_| Position::default());
        let mut links = Links::new(name, incarnation, 0);
        links.set_levels(levels.0, levels.1);
        links.set_members(now, &membership);
        let url = &self.fleet.machines[seat].identity.peer_urls[0];
        let calls = std::iter::from_fn(|| links.next_order()).find_map(|order| match order {
            Order::Connect(connection, called) if called == *url => Some(connection),
            _ => None,
        })?;
        links.connected(now, calls, &no_mark);
        let mut said = BytesMut::from(links.output(calls));
        let term = Term(self.fleet.chance.pick(&[status.term.0, status.term.0 + 1, 1 << 62]));
        let (commit_index, next) = (status.commit_index, Index(status.commit_index.0 + 1));
        let order = match self.fleet.chance.per_mille(500) {
            true => raft::Message::Heartbeat { term, commit_index, round: 1 },
            false => raft::Message::Append {
                term,
                prev_index: commit_index,
                prev_term: status.term,
                commit_index: next,
                entries: vec![Entry::new(term, next, EntryKind::Command, Bytes::from_static(b"?"))],
            },
        };
        peer::encode(Message::Raft(order), &mut said);
        Some(said.freeze())
    }
}
