//! What a replica knows about its [history](crate::history).

use crate::history::{Foundation, Root, Stage, Standing};
use crate::peer_key::PeerKey;
use crate::raft::{EntryKind, Index};
use crate::replica::Replica;
use crate::store::command::{Body, Command};

impl Replica {
    /// What this member tells its peers about its data.
    #[must_use]
    pub fn standing(&self) -> Standing {
        let state = self.state();
        let stage = match (state.cluster_key(), self.foundation) {
            (Some(key), _) => {
                let id = state.history().filter(|_| self.life.is_none()).map(|it| it.id);
                Stage::Member { root: Root::of(key), id }
            }
            (None, Some(foundation)) => {
                Stage::Initial { foundation, proposed: self.proposed_key(), confirmed: None }
            }
            (None, None) => Stage::Open,
        };
        Standing::new(stage, state.revision(), self.machine.applied().index.0)
    }

    /// The cluster key that a leader proposes, given a random one.
    #[must_use]
    pub fn first_key(&self, random: PeerKey) -> PeerKey {
        let stamp = |foundation: Foundation| Root::stamp(&random, foundation, self.raft.term());
        self.foundation.map(stamp).unwrap_or(random)
    }

    /// The first cluster key among the entries that are not applied yet.
    fn proposed_key(&self) -> Option<Root> {
        let unapplied = self.machine.applied().index.0 + 1..=self.raft.last().index.0;
        let entries = unapplied.filter_map(|index| self.raft.entry(Index(index)));
        entries.filter(|entry| entry.kind != EntryKind::Empty).find_map(|entry| {
            match Command::decode(entry.payload.clone()).ok()?.body {
                Body::ClusterKey(key) => Some(Root::of(&key)),
                _ => None,
            }
        })
    }
}
