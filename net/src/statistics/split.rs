//! Peers that have this cluster's ID, but belong to a cluster that was bootstrapped separately.
//!
//! That is what remains when a quorum loses its data and starts again with its initial flags.

use std::collections::BTreeSet;

use quorra_core::identity::MemberId;
use quorra_core::store::membership::Membership;

/// The peers whose last handshake showed another cluster key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Split(BTreeSet<MemberId>);

impl Split {
    /// Records a peer. True if that is new.
    pub(crate) fn add(&mut self, peer: MemberId) -> bool {
        self.0.insert(peer)
    }

    /// The peer has proven that it belongs to this cluster.
    pub(crate) fn remove(&mut self, peer: MemberId) {
        self.0.remove(&peer);
    }

    /// What has happened, as this member can tell, and whether this member is the one that was left
    /// behind. None if no such peer is a member.
    pub(crate) fn describe(&self, membership: &Membership) -> Option<(String, bool)> {
        let apart: Vec<_> = self.0.iter().filter_map(|id| membership.members.get(id)).collect();
        let names = apart.iter().map(|member| match member.name.is_empty() {
            true => member.peer_urls.join(","),
            false => member.name.clone(),
        });
        let names = names.reduce(|all, name| format!("{all}, {name}"))?;
        let voters = membership.configuration().voters.len();
        let has_quorum = apart.iter().filter(|member| !member.is_learner).count() > voters / 2;
        let text = match has_quorum {
            true => format!(
                "A quorum of this cluster ({names}) lost its data and was bootstrapped again as a \
                 new, empty cluster. This member still has the old data, and does not join it"
            ),
            false => format!(
                "The data of {names} belongs to another cluster with the same ID: one of the two \
                 was bootstrapped again after its data was wiped"
            ),
        };
        Some((text, has_quorum))
    }
}
