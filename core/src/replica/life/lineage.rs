//! What a replica knows about its [history](crate::history).

use crate::format::Level;
use crate::history::{Foundation, Root, Stage, Standing};
use crate::peer_key::PeerKey;
use crate::raft::{EntryKind, Index};
use crate::replica::Replica;
use crate::store::command::{Body, Command};

/// How a member's data began. That identifies its history until it has applied a cluster key.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Beginning {
    /// It is an initial member of a bootstrap or a restore.
    Known(Foundation),
    /// It has served under a version before 0.3.0, which generates no cluster key if it has a peer secret.
    OlderVersion,
    /// It joins or repairs itself, and an earlier start has received the beginning of such a log.
    Received(Foundation),
    /// It joins, or repairs itself.
    Unknown,
}

impl Replica {
    /// What this member tells its peers about its data.
    #[must_use]
    pub fn standing(&self) -> Standing {
        let state = self.state();
        let stage = match (state.cluster_key(), self.beginning) {
            (Some(key), _) => {
                let id = state.history().filter(|_| self.life.is_none()).map(|it| it.id);
                Stage::Member { root: Root::of(key), id }
            }
            (None, Beginning::Known(foundation)) => {
                Stage::Initial { foundation, proposed: self.proposed_key(), confirmed: None }
            }
            // Without data it may be an initial member of a cluster that this version leads.
            (None, Beginning::OlderVersion) if self.is_upgrading() && !state.is_unused() => {
                Stage::Upgraded { proposed: self.proposed_key() }
            }
            (None, _) => Stage::Open,
        };
        Standing::new(stage, state.revision(), self.machine.applied().index.0)
    }

    /// The state that its log begins with, if an earlier start has received that from a leader.
    #[must_use]
    pub fn received_foundation(&self) -> Option<Foundation> {
        match self.beginning {
            Beginning::Received(foundation) => Some(foundation),
            _ => None,
        }
    }

    /// How many writes have changed keys of either API. Those that cannot be applied for lack of a leader
    /// count as one.
    #[must_use]
    pub fn key_writes(&self) -> u64 {
        let v3 = u64::try_from(self.state().revision() - 1).unwrap_or(0);
        let unapplied = self.raft.leader().is_none() && self.has_unapplied_writes();
        v3.saturating_add(self.state().v2().key_writes()).saturating_add(unapplied.into())
    }

    /// Whether it has keys of either API, or may have some once it has applied its log.
    #[must_use]
    pub fn holds_keys(&self) -> bool {
        let state = self.state();
        state.v3().live_keys() > 0 || !state.v2().is_empty() || self.has_unapplied_writes()
    }

    /// The cluster key that a leader proposes, given a random one.
    #[must_use]
    pub fn first_key(&self, random: PeerKey) -> PeerKey {
        // A late initial member of an older version's cluster begins no history. If its key said so,
        // the upgraded members that have not received the key would refuse it.
        let is_inherited =
            self.levels.is_upgraded() && (!self.state().is_unused() || self.has_unapplied_writes());
        match self.beginning {
            Beginning::Known(Foundation::EMPTY) if is_inherited => random,
            Beginning::Known(foundation) => Root::stamp(&random, foundation, self.raft.term()),
            Beginning::OlderVersion | Beginning::Received(_) | Beginning::Unknown => random,
        }
    }

    fn is_upgrading(&self) -> bool {
        self.state().level() < Level::Three && self.levels.supported() >= Level::Three
    }

    /// Whether the log ends with writes of clients that are not applied. After a restart without a
    /// quorum, a member cannot know whether they were committed.
    #[must_use]
    pub fn has_unapplied_writes(&self) -> bool {
        self.unapplied().any(|body| body.is_client_write())
    }

    fn unapplied(&self) -> impl Iterator<Item = Body> {
        let indexes = self.machine.applied().index.0 + 1..=self.raft.last().index.0;
        let entries = indexes.filter_map(|index| self.raft.entry(Index(index)));
        let commands = entries.filter(|entry| entry.kind != EntryKind::Empty);
        commands.filter_map(|entry| Some(Command::decode(entry.payload.clone()).ok()?.body))
    }

    /// The first cluster key among the entries that are not applied yet.
    fn proposed_key(&self) -> Option<Root> {
        self.unapplied().find_map(|body| match body {
            Body::ClusterKey(key) => Some(Root::of(&key)),
            _ => None,
        })
    }
}
