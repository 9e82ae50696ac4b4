//! Whether a member has caught up with its cluster at least once since its data directory was created.
//!
//! Until then its state is empty or arbitrarily old, and no client may see it. This holds for a member
//! that joins, for one that repairs itself, and for an initial member, which may start long after the
//! others.
//!
//! A member has caught up once its log holds a command that it proposed itself, because that command follows
//! everything that was committed before the member's first start. This proof survives a restart (see
//! `origin`), so a member that has caught up once needs no quorum for serializable reads.

use super::origin::Bootstrap;
use crate::plant::Bug;
use crate::replica::{Effects, Replica};
use crate::store::command::Body;

impl Replica {
    /// Whether this member has caught up at least once. Until then it serves no reads, watches, member
    /// lists or snapshots.
    #[must_use]
    pub fn has_joined(&self) -> bool {
        let Some(life) = self.life else { return true };
        if self.is_repairing() {
            return !self.awaits_repair();
        }
        // The member's own command may have arrived inside a snapshot, so also look for its effect in the
        // state.
        let published = self.state().published_in(self.member);
        published.is_some_and(|start| life.includes(start)) || Bug::JoinerServesEmpty.is_planted()
    }

    /// Whether other members may rely on this one's member list. An initial member has it from its
    /// first start, and the other initial members ask for it before there is a leader.
    #[must_use]
    pub fn knows_members(&self) -> bool {
        let is_listed = self.member().is_some() || self.membership().removed.contains(&self.member);
        is_listed && (self.has_joined() || self.is_initial_member())
    }

    /// Whether this member's log leads to a state that is worth a backup: the member has caught up
    /// once, or it was restored.
    #[must_use]
    pub fn has_cluster_data(&self) -> bool {
        let is_restored = self.is_initial_member() && Bootstrap::is_initial_state(self.raft.base());
        self.has_joined() || is_restored
    }

    fn is_initial_member(&self) -> bool {
        !self.is_repairing() && self.life.is_some_and(|life| life.is_founder)
    }

    /// Proposes a harmless command to prove that this member has caught up, if reads wait for that and no
    /// other command is pending.
    ///
    /// Usually the command that publishes the member's name and client URLs is the proof. A self-repair
    /// proposes its own.
    pub(crate) fn advance_joining(&mut self, effects: &mut Effects) {
        let is_wanted = self.early.len() > 0 && !self.has_joined() && !self.is_repairing();
        let follows =
            self.raft.leader().is_some() && self.machine.applied().term == self.raft.term();
        if is_wanted && follows && self.writes_waiting() == 0 {
            self.write_own(Body::V2Sync, effects);
        }
    }
}
