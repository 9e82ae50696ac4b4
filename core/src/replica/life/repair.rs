//! The end of a self-repair, in which a member has *set aside* its damaged files (moved them to `set-aside/`)
//! and fetches the data from the leader. See `recovery::repair` for the beginning.
//!
//! The member cannot know how much it had acknowledged. So it proposes a command of its own: once that
//! is applied, the member has everything that was committed before. Until then it neither votes nor
//! serves reads.

use crate::plant::Bug;
use crate::raft::{self, Notice};
use crate::replica::{Effect, Effects, Replica};
use crate::store::command::Body;
use crate::time::{Duration, Instant};

/// After this long without a leader, the operator is told how to continue without one.
const PATIENCE: Duration = Duration::from_secs(10);

/// A self-repair that is not complete.
pub(crate) struct Repair {
    /// When the command is proposed again. It may have been lost, or have arrived unnoticed inside a
    /// snapshot.
    next_attempt: Instant,
    /// When the lack of a leader is reported. None once it was.
    stalls_at: Option<Instant>,
}

impl Repair {
    pub(crate) fn begin(now: Instant, raft: &mut raft::Raft) -> Self {
        if !Bug::EarlyRepairVote.is_planted() {
            // Discard Raft's notice, which would suggest an outdated data directory. The driver reports the
            // repair itself.
            raft.lost_everything(now, &mut raft::Output::default());
        }
        Self { next_attempt: now, stalls_at: Some(now + PATIENCE) }
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.stalls_at
    }
}

impl Replica {
    /// Whether this member has set damaged files aside, and has not fetched all its data yet.
    #[must_use]
    pub fn is_repairing(&self) -> bool {
        self.repair.is_some()
    }

    /// Records which states are in `set-aside/`, by their file numbers. Call it before the replica's first
    /// step, and whenever an operator may have removed a state.
    pub fn note_set_aside(&mut self, numbers: impl IntoIterator<Item = u64>) {
        self.storage.outvoted.note(numbers.into_iter().collect());
    }

    /// The numbers of the set-aside states that are kept only as a precaution. For the simulator.
    #[doc(hidden)]
    pub fn precautionary_copies(&self) -> impl Iterator<Item = u64> {
        self.storage.outvoted.precautions().numbers()
    }

    /// Why this member, whose state differs from the quorum's, cannot set that state aside and install the
    /// leader's snapshot.
    #[must_use]
    pub fn repair_obstacle(&self) -> Option<&'static str> {
        self.storage.outvoted.obstacle(&self.raft)
    }

    /// Whether reads must wait for a self-repair.
    pub(crate) fn awaits_repair(&self) -> bool {
        self.is_repairing() && !Bug::EarlyRepairRead.is_planted()
    }

    pub(crate) fn advance_repair(&mut self, effects: &mut Effects) {
        let Some(repair) = &mut self.repair else { return };
        let now = self.now.monotonic;
        if self.raft.leader().is_some() {
            repair.stalls_at = Some(now + PATIENCE);
        } else if repair.stalls_at.take_if(|at| now >= *at).is_some() {
            effects.push(Effect::Notice(Notice::RepairStalled));
        }
        let follows =
            self.raft.leader().is_some() && self.machine.applied().term == self.raft.term();
        if self.life.is_none() {
            self.repair = None;
            effects.push(Effect::Notice(Notice::Repaired));
        } else if follows && now >= repair.next_attempt {
            repair.next_attempt = now + self.options.raft.election_timeout;
            self.write_own(Body::V2Sync, effects);
        }
    }
}
