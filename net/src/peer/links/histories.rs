//! Keeps members of different [histories](quorra_core::history) apart.
//!
//! From protocol version 2 on, a hello ends with its sender's standing, which 0.2.0 ignores. The
//! accepting member compares it with its own, and refuses with its own standing. So each member learns
//! what the others hold from the addresses that its log names, and never from an unknown caller.

use std::collections::BTreeSet;

use quorra_core::format::Level;
use quorra_core::history::{Conflict, HistoryId, Stage, Standing};
use quorra_core::identity::MemberId;
use quorra_core::raft::Position;
use quorra_core::time::Instant;

use super::attempt::Attempt;
use super::channel::Role;
use super::{Links, Order};
use crate::machine::ConnectionId;
use crate::peer::handshake::{Hello, Rejection};

impl Links {
    /// Sets what this member holds. Peers that turn out to have another history are disconnected.
    pub fn set_standing(&mut self, now: Instant, mut standing: Standing) {
        if let (Stage::Initial { confirmed, .. }, Stage::Initial { confirmed: before, .. }) =
            (&mut standing.stage, self.standing.stage)
        {
            *confirmed = before;
        }
        let has_changed = standing.stage != self.standing.stage;
        self.standing = standing;
        if !has_changed {
            return;
        }
        if standing.is_final() {
            self.peers.values_mut().for_each(|peer| peer.claimed_urls.clear());
        }
        // What a peer said as an initial member may be outdated, but its data is kept for good.
        let is_foreign = |connection: ConnectionId| {
            let theirs = self.standing_of(connection);
            theirs
                .is_some_and(|it| matches!(it.stage, Stage::Member { .. } | Stage::Upgraded { .. }))
                && matches!(self.conflict(connection), Some(Conflict::Separate | Conflict::Forked))
        };
        let foreign = self.connections.iter().filter_map(|(connection, found)| match found.role {
            Role::Incoming(id, _) if is_foreign(*connection) => Some(id),
            _ => None,
        });
        for id in foreign.collect::<BTreeSet<_>>() {
            self.disconnect(now, id, "the peer has another history");
        }
    }

    /// Whether this member's history is known for good.
    #[must_use]
    pub fn has_history(&self) -> bool {
        self.standing.is_final()
    }

    /// The protocol version to try with a peer. A history that this version began is still at level 1
    /// until all members have started. It has no member of 0.1.0 as a rule, so version 2 is tried first.
    pub(super) fn version_for(&self, id: MemberId) -> Level {
        let Some(peer) = self.peers.get(&id) else { return Level::One };
        match self.standing.foundation().is_some() && !peer.has_named_version {
            true => peer.version.max(Level::Two),
            false => peer.version,
        }
    }

    fn standing_of(&self, connection: ConnectionId) -> Option<Standing> {
        Hello::standing(&self.connections.get(&connection)?.hello)
    }

    /// Why the member that opened this connection must not talk to this one, if so.
    pub(super) fn conflict(&self, connection: ConnectionId) -> Option<Conflict> {
        self.standing.conflict(&self.standing_of(connection)?)
    }

    /// Whether a peer may still hold the history that this one has replaced: it is not listed, or is a
    /// voter that has not started in this history. A restore may have missed its host. After a
    /// bootstrap the drawn keys keep it apart, unless a peer secret takes their place.
    pub(super) fn may_be_missed(&self, id: MemberId) -> bool {
        let has_begun = self.standing.foundation().is_some() && self.standing.is_final();
        let is_new = self.standing.is_restored() || has_begun && self.keys.is_given();
        match (self.membership.members.get(&id), self.standing.stage) {
            (Some(member), _) => is_new && !member.is_learner && member.client_urls.is_empty(),
            // A member that catches up for the first time may not know its leader yet.
            (None, Stage::Member { id: None, .. }) => false,
            // A forced start has removed only the members that it knew.
            (None, Stage::Member { root, id: Some(own) }) if own != root.id() => true,
            (None, _) => is_new,
        }
    }

    /// Whether nothing may be sent to a peer until its own handshake is accepted. A version before 0.3.0
    /// welcomes any history, and would append its entries.
    pub(super) fn is_unchecked(&self, id: MemberId) -> bool {
        self.peers.get(&id).is_some_and(|peer| peer.incoming.is_empty()) && self.may_be_missed(id)
    }

    /// A caller that does not say what it holds cannot be told from a host that a restore missed. It
    /// is asked for the protocol version that says it.
    pub(super) fn demand_standing(
        &self,
        connection: ConnectionId,
        id: MemberId,
    ) -> Option<Rejection> {
        let supported = self.versions.supported;
        let is_unknown = self.may_be_missed(id) && self.standing_of(connection).is_none();
        (is_unknown && supported >= Level::Three)
            .then(|| Rejection::Version(self.versions.in_use.max(Level::Three).number().into()))
    }

    /// A peer has refused a connection because it holds this.
    pub(super) fn on_other_history(&mut self, now: Instant, id: MemberId, theirs: Standing) {
        let Some(peer) = self.peers.get_mut(&id) else { return };
        peer.foreign = Some(theirs);
        self.confirm(now, theirs);
        // The hello may have been older than this member's present standing.
        let Some(conflict) = self.standing.conflict(&theirs) else { return };
        if let Some(peer) = self.peers.get_mut(&id).filter(|_| conflict == Conflict::Separate) {
            // These came from another process at this address, or from another history.
            (peer.acknowledged, peer.seen) = (Position::default(), None);
        }
        self.orders.push_back(Order::OtherHistory { peer: id, ours: self.standing, theirs });
    }

    /// Accepts the history in `reported` once a quorum of this member's voters has reported it.
    fn confirm(&mut self, now: Instant, reported: Standing) {
        let root_of = |standing: Standing| match standing.stage {
            Stage::Member { root, .. } => Some(root),
            _ => None,
        };
        let Some(root) = root_of(reported) else { return };
        let voters = self.membership.configuration().voters;
        let reports = |id: &&MemberId| {
            self.peers.get(id).and_then(|peer| root_of(peer.foreign?)) == Some(root)
        };
        if voters.iter().filter(reports).count() > voters.len() / 2 {
            self.confirm_history(now, root.id());
        }
    }

    /// Whether this restored member has accepted a history, and is about to catch up with it.
    pub(crate) fn has_confirmed(&self) -> bool {
        let has_one = matches!(self.standing.stage, Stage::Initial { confirmed: Some(_), .. });
        has_one && self.standing.is_restored()
    }

    /// Lets a restored member accept the history with this root, if that began with the same state.
    pub(crate) fn confirm_history(&mut self, now: Instant, root: HistoryId) {
        let Stage::Initial { confirmed, .. } = &mut self.standing.stage else { return };
        if confirmed.replace(root) == Some(root) {
            return;
        }
        for outgoing in self.peers.values_mut().flat_map(|peer| peer.outgoing.values_mut()) {
            if matches!(outgoing.state, Attempt::Waiting(_)) {
                outgoing.state = Attempt::Waiting(now);
            }
        }
    }
}
