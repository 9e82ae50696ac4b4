//! Keeps members of different [histories](quorra_core::history) apart.
//!
//! A *history* is one line of committed log entries, begun by a bootstrap, a restore or
//! `--force-new-cluster`. Its *foundation* is the state that it began with, empty or restored. Its *root*
//! identifies the cluster key that its first leader generated. A member's *standing* tells its peers which
//! history its data belongs to, as far as it knows. A restored member *confirms* a history that began without
//! it once a quorum reports that history, or the operator names it.
//!
//! From protocol version 2 on, a hello ends with its sender's standing, which 0.2.0 ignores. The accepting
//! member compares it with its own. If they conflict, it sends a refusal with its own standing. So a member
//! learns of other histories by dialing the addresses in its member list, and never from an unknown caller.
//!
//! A member without a history can be connected to peers of several histories. The first entries that it
//! receives commit it to their sender's history, long before it has applied the cluster key. So all
//! connections are checked again then, and whenever either side's standing changes.

use std::collections::BTreeMap;

use quorra_core::format::Level;
use quorra_core::history::{Conflict, Foundation, HistoryId, Stage, Standing};
use quorra_core::identity::MemberId;
use quorra_core::raft::Position;
use quorra_core::replica::Replica;
use quorra_core::time::{Duration, Instant};

use super::attempt::Attempt;
use super::channel::Role;
use super::{Links, Order};
use crate::arbitration::Encounter;
use crate::machine::ConnectionId;
use crate::peer::handshake::Rejection;

impl Links {
    /// Sets this member's standing. Peers that turn out to have another history are disconnected.
    pub fn set_standing(&mut self, now: Instant, mut standing: Standing) {
        if let (Stage::Initial { confirmed, .. }, Stage::Initial { confirmed: before, .. }) =
            (&mut standing.stage, self.standing.stage)
        {
            *confirmed = before;
        }
        let has_changed = standing.stage != self.standing.stage;
        self.standing = standing;
        if standing.is_final() {
            self.review_urls(now);
        }
        if has_changed {
            self.disconnect_foreign(now);
        }
    }

    /// Sets the foundation of the log that this member received before it restarted.
    pub(crate) fn set_received_foundation(&mut self, received: Option<Foundation>) {
        let stage = |foundation| Stage::Initial { foundation, proposed: None, confirmed: None };
        self.log_source = received.map(|it| Standing::new(stage(it), 0, 0));
    }

    /// Entries or a snapshot have arrived on this connection.
    pub(super) fn follow(&mut self, now: Instant, connection: ConnectionId) {
        if !self.has_history() && !self.has_joined_history() {
            let source = self.standing_of(connection).filter(|it| it.stage != Stage::Open);
            self.log_source = source.or(self.log_source);
            self.disconnect_foreign(now);
        }
    }

    /// Whether this member's log comes from a history that had begun without it.
    fn has_joined_history(&self) -> bool {
        self.log_source.is_some_and(|it| matches!(it.stage, Stage::Member { .. }))
    }

    /// Disconnects the peers that a new handshake would refuse.
    pub(super) fn disconnect_foreign(&mut self, now: Instant) {
        // `Unconfirmed` alone is no reason to disconnect: restored members that begin a history together
        // receive its key at different times.
        let is_foreign = |connection: ConnectionId| match self.conflict(connection) {
            Some(Conflict::Unconfirmed) => {
                self.has_joined_history()
                    && self.standing_of(connection).is_some_and(|it| !it.is_final())
            }
            conflict => conflict.is_some(),
        };
        let foreign = self.connections.iter().filter_map(|(connection, found)| match found.role {
            Role::Incoming(id, _) if is_foreign(*connection) => {
                Some((id, self.conflict(*connection)))
            }
            Role::Outgoing(id, _) if found.open && is_foreign(*connection) => {
                Some((id, self.conflict(*connection)))
            }
            _ => None,
        });
        for (id, conflict) in foreign.collect::<BTreeMap<_, _>>() {
            let reason = match conflict {
                Some(Conflict::Unconfirmed) => "the restored peer needs a new handshake",
                _ => "the peer has another history",
            };
            self.disconnect(now, id, reason);
        }
    }

    /// Whether this member's history is known for good.
    #[must_use]
    pub fn has_history(&self) -> bool {
        self.standing.is_final()
    }

    /// The protocol version to try with a peer.
    ///
    /// A new cluster stays at format level 1 until all members have started, but a hello of version 1 carries
    /// no standing. If 0.3.0 or later began the history, a member of 0.1.0 is unlikely, so version 2 is tried
    /// first.
    pub(super) fn version_for(&self, id: MemberId) -> Level {
        let Some(peer) = self.peers.get(&id) else { return Level::One };
        match self.standing.foundation().is_some() && !peer.has_named_version {
            true => peer.version.max(Level::Two),
            false => peer.version,
        }
    }

    pub(super) fn standing_of(&self, connection: ConnectionId) -> Option<Standing> {
        self.connections.get(&connection)?.standing
    }

    /// Why the member at the other end of this connection must not talk to this one, if so.
    pub(super) fn conflict(&self, connection: ConnectionId) -> Option<Conflict> {
        let theirs = self.standing_of(connection)?;
        self.standing.conflict(&theirs).or_else(|| {
            let source = self.log_source.filter(|_| !self.has_history())?;
            let conflict = source.conflict(&theirs);
            match source.stage {
                // The peer that sent this member its first entries had no cluster key at that time, so its
                // history is unknown. Only the foundations can be compared.
                Stage::Initial { foundation, .. } => {
                    conflict.filter(|_| theirs.foundation().is_some_and(|it| it != foundation))
                }
                _ => conflict,
            }
        })
    }

    /// Whether a peer may have been left out of a restore or bootstrap, and so may still hold the previous
    /// history.
    ///
    /// That is possible if it is not listed, or is a voter that has not started in this history. After a
    /// bootstrap it matters only with a peer secret: otherwise the new cluster key already locks such a peer
    /// out.
    pub(super) fn may_be_missed(&self, id: MemberId) -> bool {
        let has_begun = self.standing.foundation().is_some() && self.standing.is_final();
        let is_new = self.standing.is_restored() || has_begun && self.keys.is_given();
        match (self.membership.members.get(&id), self.standing.stage) {
            (Some(member), _) => is_new && !member.is_learner && member.client_urls.is_empty(),
            // A member that catches up for the first time may not know its leader yet.
            (None, Stage::Member { id: None, .. }) => false,
            // `--force-new-cluster` removed only the members that it knew, so an unlisted peer may belong to
            // the old history.
            (None, Stage::Member { root, id: Some(own) }) if own != root.id() => true,
            (None, _) => is_new,
        }
    }

    /// Whether nothing may be sent to a peer until it has dialed this member and been accepted.
    ///
    /// That the peer accepted this member's hello proves too little. A version before 0.3.0 accepts any
    /// history, and would append its entries. And every version accepts a member that has no log yet.
    pub(super) fn is_unchecked(&self, id: MemberId) -> bool {
        self.peers.get(&id).is_some_and(|peer| peer.incoming.is_empty())
            && (self.may_be_missed(id) || self.log_source.is_some())
    }

    /// Rejects a caller that sent no standing and may have been left out of a restore. The rejection demands
    /// a protocol version whose hello includes the standing.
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

    /// Handles a peer's rejection for a history mismatch. `theirs` is the peer's standing.
    pub(super) fn on_other_history(&mut self, now: Instant, id: MemberId, theirs: Standing) {
        let Some(peer) = self.peers.get_mut(&id) else { return };
        peer.foreign = Some(theirs);
        self.confirm(now, theirs);
        // This member's standing may have changed since it sent the hello, so check that there still is a
        // conflict.
        let Some(conflict) = self.standing.conflict(&theirs) else { return };
        if let Some(peer) = self.peers.get_mut(&id).filter(|_| conflict == Conflict::Separate) {
            // Forget what was recorded about this peer. It came from an earlier process at this address, or
            // from another history.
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

    /// Decides whether this member, if it was restored from a snapshot, may join the announced history.
    ///
    /// That history must have had a quorum during this member's `uptime`, which a leftover host that was not
    /// restored cannot have. If this member has already run in that history, the restore is newer than the
    /// history, which is then rejected.
    pub(super) fn review_restore(
        &mut self,
        now: Instant,
        it: &Encounter,
        replica: &Replica,
        uptime: Duration,
    ) {
        let theirs = &it.announcement.profile;
        if theirs.cluster != replica.membership().cluster
            || replica.standing().conflict(&theirs.standing) != Some(Conflict::Unconfirmed)
        {
            return;
        }
        let is_running = it.announcement.has_served_within(uptime);
        // Without the cluster key, a member must trust callers that present its cluster ID.
        let is_believed = it.is_trusted || !(self.has_key() || self.has_confirmed());
        match it.announcement.listed(replica.id()).is_some_and(|own| own.has_started) {
            true if it.is_trusted => self.reject_history(now, theirs.root()),
            false if is_running && is_believed => self.confirm_history(now, theirs.root()),
            _ => {}
        }
    }

    /// Whether this restored member has accepted a history, and is about to catch up with it.
    pub(super) fn has_confirmed(&self) -> bool {
        let has_one = matches!(self.standing.stage, Stage::Initial { confirmed: Some(_), .. });
        has_one && self.standing.is_restored()
    }

    /// The history in which this member ran before it was restored: see [`Self::reject_history`].
    pub(crate) fn earlier_history(&self) -> Option<HistoryId> {
        self.earlier_history
    }

    /// Bars the history with this root, in which this member ran before it was restored. Accepting it would
    /// undo the restore, and bring back a voter that has forgotten its log.
    fn reject_history(&mut self, now: Instant, root: HistoryId) {
        self.earlier_history = Some(root);
        let Stage::Initial { confirmed, .. } = &mut self.standing.stage else { return };
        if confirmed.take_if(|it| *it == root).is_some() {
            for id in Vec::from_iter(self.peers.keys().copied()) {
                self.disconnect(now, id, "the peer has another history");
            }
        }
    }

    /// Lets a restored member accept the history with this root, if that began with the same state.
    pub(crate) fn confirm_history(&mut self, now: Instant, root: HistoryId) {
        let Stage::Initial { confirmed, .. } = &mut self.standing.stage else { return };
        if self.earlier_history == Some(root) || confirmed.replace(root) == Some(root) {
            return;
        }
        for outgoing in self.peers.values_mut().flat_map(|peer| peer.outgoing.values_mut()) {
            if matches!(outgoing.state, Attempt::Waiting(_)) {
                outgoing.state = Attempt::Waiting(now);
            }
        }
    }
}
