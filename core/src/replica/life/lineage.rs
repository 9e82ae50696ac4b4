//! What a replica knows about its [history](crate::history).
//!
//! A *history* is a cluster's log since a bootstrap, a restore or `--force-new-cluster`. It is identified by
//! the *cluster key*, which its first leader generates and commits. Its *foundation* is the state that it
//! began with: empty, or restored.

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
    /// The member has served under a version before 0.3.0. Those versions generate no cluster key if the
    /// operator has configured a peer secret.
    OlderVersion,
    /// The member joins or repairs itself. Before its last restart, a leader sent it the start of a log with
    /// this foundation.
    Received(Foundation),
    /// The member is joining or repairing itself, and does not know the foundation.
    Unknown,
}

impl Replica {
    /// What this member tells its peers about its data.
    #[must_use]
    pub fn standing(&self) -> Standing {
        let state = self.state();
        let stage = match (state.cluster_key(), self.beginning) {
            (Some(key), _) => {
                // Report the history ID as soon as this member serves reads. It needs the ID to detect a
                // split brain, and to stop serving clients then.
                let id = state.history().filter(|_| self.has_joined()).map(|it| it.id);
                Stage::Member { root: Root::of(key), id }
            }
            (None, Beginning::Known(foundation)) => {
                Stage::Initial { foundation, proposed: self.proposed_key(), confirmed: None }
            }
            // Only a member with data counts as upgraded. An empty one may be an initial member of a new
            // cluster whose leader runs this version.
            (None, Beginning::OlderVersion) if self.is_upgrading() && !state.is_unused() => {
                Stage::Upgraded { proposed: self.proposed_key() }
            }
            // A member that has lost its `mark` file also seems to come from an older version. A key in its
            // log still says how that log began.
            (None, Beginning::OlderVersion)
                if let Some(root) = self.proposed_key()
                    && let Some(foundation) = root.foundation() =>
            {
                Stage::Initial { foundation, proposed: Some(root), confirmed: None }
            }
            (None, _) => Stage::Open,
        };
        Standing::new(stage, state.revision(), self.machine.applied().index.0)
    }

    /// The state that this member's log begins with, if a leader sent that before the member's last restart.
    #[must_use]
    pub fn received_foundation(&self) -> Option<Foundation> {
        match self.beginning {
            Beginning::Received(foundation) => Some(foundation),
            _ => None,
        }
    }

    /// How many writes have changed v2 or v3 keys. While there is no leader, all unapplied writes together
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

    /// The cluster key that this member proposes as the leader: `random`, with the foundation encoded in it
    /// if that is known.
    #[must_use]
    pub fn first_key(&self, random: PeerKey) -> PeerKey {
        // An initial member that starts late may lead a cluster that an older version has already used. Its
        // key must not claim a new, empty history, or the upgraded members that have not received the key yet
        // would refuse to talk to this member.
        // A member that imitates an older version (see `limit_level`) counts as one.
        let has_old_version = self.levels.is_upgraded() || self.levels.supported() < Level::Three;
        let is_inherited =
            has_old_version && (!self.state().is_unused() || self.has_unapplied_writes());
        match self.beginning {
            Beginning::Known(Foundation::EMPTY) if is_inherited => random,
            Beginning::Known(foundation) => Root::stamp(&random, foundation, self.raft.term()),
            Beginning::OlderVersion | Beginning::Received(_) | Beginning::Unknown => random,
        }
    }

    /// Whether this member's uncommitted entries may belong to another history than the leader's.
    ///
    /// Wiped members that bootstrap again can elect a leader before they hear from a member with the old
    /// data, and without a cluster key the handshake lets them talk. This returns false once a cluster key
    /// is applied. An older version may never log a key, so it also returns false once a member has published
    /// its name and URLs, or a cluster that was not restored holds data.
    pub(in crate::replica) fn may_have_foreign_entries(&self) -> bool {
        let state = self.state();
        state.cluster_key().is_none()
            && (state.is_unused() || self.standing().is_restored())
            && state.membership().members.keys().all(|id| state.published_in(*id).is_none())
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

    pub(super) fn unapplied(&self) -> impl Iterator<Item = Body> {
        let indexes = self.machine.applied().index.0 + 1..=self.raft.last().index.0;
        let entries = indexes.filter_map(|index| self.raft.entry(Index(index)));
        let commands = entries.filter(|entry| entry.kind != EntryKind::Empty);
        commands.filter_map(|entry| Some(Command::decode(entry.payload.clone()).ok()?.body))
    }

    /// The first cluster key among the entries that are not applied yet.
    pub(super) fn proposed_key(&self) -> Option<Root> {
        self.unapplied().find_map(|body| match body {
            Body::ClusterKey(key) => Some(Root::of(&key)),
            _ => None,
        })
    }
}
