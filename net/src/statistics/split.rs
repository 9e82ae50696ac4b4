//! Peers that have this cluster's ID, but another [history](quorra_core::history).
//!
//! A history is one line of committed log entries, from a bootstrap, a restore or `--force-new-cluster`
//! onwards. Two histories share a cluster ID when a quorum loses its data and bootstraps again, or when a
//! restore misses a host. *Arbitration* decides which of two histories may go on serving clients.

use std::collections::BTreeMap;

use quorra_core::history::{Conflict, Foundation, HistoryId, Stage, Standing};
use quorra_core::identity::MemberId;
use quorra_core::replica::Replica;
use quorra_core::store::membership::Member;

use crate::arbitration::Explanation;

/// The peers whose last handshake showed another history.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Split {
    peers: BTreeMap<MemberId, Foreign>,
    /// The outcomes of arbitration with other histories, whatever their cluster IDs.
    pub(crate) explanations: Vec<(HistoryId, Explanation)>,
    /// The error for client requests, while arbitration keeps this member from serving them.
    pub(crate) refusal: Option<&'static str>,
    /// Arbitration has stopped this member from serving clients: either its history has lost to another one,
    /// or it pauses while the conflict lasts.
    pub(crate) is_withdrawn: bool,
    /// The connected peers that announce the same about themselves.
    pub(crate) withdrawn_peers: Vec<MemberId>,
    /// This member learned before its last restart that it was removed from the cluster.
    pub(crate) was_removed: bool,
    /// The history in which this member ran before it was restored.
    pub(crate) earlier_history: Option<HistoryId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Foreign {
    /// What the peer reports about its history. `None` for version 0.2.0, whose handshake shows only that it
    /// has a different cluster key (the secret that members share).
    holds: Option<Standing>,
    /// The conflict is not confirmed yet: one side (this member or the peer) was restored, and is waiting
    /// until a quorum reports the other side's history.
    is_unconfirmed: bool,
}

/// A description of a split for the operator.
pub(crate) struct Description {
    pub(crate) summary: String,
    /// A text that says what data each side of the split has.
    pub(crate) holdings: String,
    pub(crate) advice: String,
    /// No peer's conflict is confirmed yet (see `Foreign::is_unconfirmed`), so the split may end without an
    /// operator.
    pub(crate) is_waiting: bool,
}

impl Split {
    /// The explanations of the conflicts with other histories, the most urgent first.
    pub(crate) fn disputes(&self) -> impl Iterator<Item = &Explanation> {
        self.explanations.iter().map(|(_, it)| it)
    }

    /// Records a peer. Returns true if it is new, or has changed between confirmed and unconfirmed.
    pub(crate) fn add(&mut self, peer: MemberId, ours: Standing, holds: Option<Standing>) -> bool {
        let is_unconfirmed = holds.and_then(|it| ours.conflict(&it)) == Some(Conflict::Unconfirmed);
        let before = self.peers.insert(peer, Foreign { holds, is_unconfirmed });
        before.is_none_or(|before| before.is_unconfirmed != is_unconfirmed)
    }

    /// Forgets a peer, once it has proven that it belongs to this cluster.
    pub(crate) fn remove(&mut self, peer: MemberId) {
        self.peers.remove(&peer);
    }

    /// Describes the split, as far as this member knows. `None` if no peer with another history is in the
    /// member list.
    pub(crate) fn describe(&self, replica: &Replica) -> Option<Description> {
        let membership = replica.membership();
        let apart =
            self.peers.iter().filter_map(|(id, it)| Some((membership.members.get(id)?, it)));
        let apart: Vec<_> = apart.collect();
        let names = apart.iter().map(|(member, _)| label(member));
        let names = names.reduce(|all, name| format!("{all}, {name}"))?;
        // A removed member is no longer in its own list.
        let own = replica.member().map_or_else(|| replica.id().to_string(), label);
        let ours = replica.standing();
        let mut holdings = format!("{own} holds {ours}.");
        for (member, foreign) in &apart {
            let held = foreign.holds.map_or_else(|| "another history".into(), |it| it.to_string());
            holdings += &format!(" {} holds {held}.", label(member));
        }
        let voters = membership.configuration().voters.len();
        let is_outnumbered = apart.iter().filter(|(it, _)| !it.is_learner).count() > voters / 2;
        let is_waiting = apart.iter().all(|(_, foreign)| foreign.is_unconfirmed);
        let were_wiped = apart
            .iter()
            .all(|(_, it)| it.holds.is_none_or(|it| it.foundation() == Some(Foundation::EMPTY)));
        let has_data = !matches!(ours.stage, Stage::Initial { foundation: Foundation::EMPTY, .. });
        let summary = match (is_waiting, is_outnumbered && were_wiped && has_data) {
            (true, _) => format!("{own} and {names} wait until a quorum has the same history"),
            (false, true) => format!(
                "A quorum of this cluster ({names}) was bootstrapped separately, and only {own} has \
                 its data"
            ),
            (false, false) => {
                format!("{own} and {names} have the same cluster ID, but different histories")
            }
        };
        let mut standings = apart.iter().filter_map(|(_, it)| it.holds).chain([ours]);
        let running = standings.find_map(|it| match it.stage {
            Stage::Member { root, .. } => Some(root.id()),
            _ => None,
        });
        let is_origin_unknown =
            apart.iter().filter_map(|(_, it)| it.holds).any(|it| may_be_late(ours, it));
        let advice = match running.filter(|_| is_waiting) {
            Some(id) if self.earlier_history == Some(id) => format!(
                "This member has already run in history {id}, so that history is from before this \
                 restore. Restore the other hosts too. To return to it instead, move this member's data \
                 directory aside, and start it with --rejoin-wiped."
            ),
            Some(id) => format!(
                "Start the other members. If history {id} began with this restore, confirm that: restart \
                 the host with the restored state with \"quorra --join-history={id}\". Only if that \
                 history is from before this restore, restore its host too."
            ),
            None if is_origin_unknown => "That history began before version 0.3.0, so its origin is unknown. \
                 If it began with this restore, move this member's data directory aside, and start it \
                 with --initial-cluster-state=existing. Otherwise restore the other hosts too."
                .into(),
            None => "Do not delete any data directory: it may hold the only copy. Read \"quorractl doctor \
                     explain cluster-replaced\"."
                .into(),
        };
        Some(Description { summary, holdings, advice, is_waiting })
    }
}

/// Whether this restored member may just be starting later than the peer. The peer does not report which
/// state its history began with, so that may have been the same restore.
fn may_be_late(ours: Standing, theirs: Standing) -> bool {
    matches!((ours.stage, theirs.stage), (Stage::Initial { .. }, Stage::Member { .. }))
        && ours.is_restored()
        && theirs.foundation().is_none()
}

fn label(member: &Member) -> String {
    match member.name.is_empty() {
        true => member.peer_urls.join(","),
        false => member.name.clone(),
    }
}

#[cfg(test)]
mod tests {
    use quorra_core::history::Root;
    use quorra_core::peer_key::PeerKey;
    use quorra_core::raft::Term;

    use super::*;

    #[test]
    fn only_a_key_without_a_foundation_leaves_a_restored_member_in_doubt() {
        let initial = |foundation| {
            Standing::new(Stage::Initial { foundation, proposed: None, confirmed: None }, 1, 1)
        };
        let member = |key| Standing::new(Stage::Member { root: Root::of(key), id: None }, 1, 1);
        let old = PeerKey::of_text(b"drawn");
        let stamped = Root::stamp(&old, Foundation::EMPTY, Term(2));
        assert!(may_be_late(initial(Foundation::restored(7)), member(&old)));
        assert!(!may_be_late(initial(Foundation::restored(7)), member(&stamped)));
        assert!(!may_be_late(initial(Foundation::EMPTY), member(&old)));
    }
}
