//! The parts of the replica that the backup schedule uses.

use alloc::boxed::Box;

use super::peers::PeerReports;
use crate::backup::work::Step;
use crate::backup::{Policy, Safeguards, Task, Work};
use crate::history::History;
use crate::identity::MemberId;
use crate::raft::Index;
use crate::replica::clients::jobs::Jobs;
use crate::replica::storage::Storage;
use crate::replica::{Effect, Effects, Job, JobId};
use crate::store::State;
use crate::time::{Duration, Instant, Now, WallTime};

/// The longest wait before a failed task is repeated.
const RETRY_MAX: Duration = Duration::from_secs(10);
/// A read-index round that takes longer is presumed lost, and is retried.
const BARRIER_RETRY: Duration = Duration::from_secs(2);
/// Each member checks the backup target once per this many log upload intervals.
const INTERVALS_PER_CHECK: u32 = 6;

pub(super) fn check_interval(policy: &Policy) -> Duration {
    policy.log_interval * INTERVALS_PER_CHECK
}

/// How long a short task may take before it is reported as stuck.
pub(super) fn patience(policy: &Policy) -> Duration {
    check_interval(policy) + RETRY_MAX
}

/// What the backup schedule borrows from the replica for one call.
pub(super) struct Context<'a> {
    pub(super) now: Now,
    pub(super) member: MemberId,
    /// The applied state. It always has a cluster key (the secret that the first leader commits, which
    /// identifies this cluster's log), because backups do not start before that key is applied.
    pub(super) state: &'a State,
    pub(super) applied: Index,
    pub(super) policy: &'a Policy,
    pub(super) safeguards: &'a Safeguards,
    pub(super) peers: &'a PeerReports,
    /// The member is about to exit, and only uploads the rest of its log.
    pub(super) is_stopping: bool,
    pub(super) barrier: &'a mut Barrier,
    pub(super) storage: &'a mut Storage,
    pub(super) jobs: &'a mut Jobs,
    pub(super) effects: &'a mut Effects,
}

impl Context<'_> {
    pub(super) fn history(&self) -> History {
        self.state.history().expect("the state has a cluster key")
    }

    pub(super) fn begin(&mut self, step: Step) -> JobId {
        let id = self.jobs.next_id();
        self.effects.push(Effect::Job(id, Job::Backup(Task::Perform(Box::new(Work(step))))));
        id
    }

    /// When to retry a task after this number of consecutive failures.
    pub(super) fn retry_at(&self, failures: u32) -> Instant {
        let pause = Duration::from_millis(250) * (1 << failures.min(6));
        self.now.monotonic + pause.min(RETRY_MAX).min(self.policy.log_interval * 2)
    }
}

/// A point in time for a `Barrier` to confirm: this member was still the leader then, and has applied every
/// write that was acknowledged before.
#[derive(Clone, Copy, Debug)]
pub(super) struct Moment {
    pub(super) now: Now,
    /// The cluster time, which commands are stamped with.
    pub(super) time: WallTime,
    pub(super) applied: Index,
}

/// Confirms moments with read-index rounds.
///
/// Without that, a deposed leader would record that the backup is complete, and would mistake its successor's
/// uploads for those of another cluster.
#[derive(Default)]
pub(super) struct Barrier {
    /// The number of the last round that was begun, and the highest one that is waited for.
    begun: u64,
    wanted: u64,
    /// The moment that awaits confirmation. Any round with at least this number confirms it.
    pending: Option<(u64, Moment)>,
    retry: Instant,
    passed: Option<(u64, Moment)>,
}

impl Barrier {
    /// Requests a confirmed moment no earlier than now. Returns the round number to give to `passed`.
    pub(super) fn ask(&mut self) -> u64 {
        self.wanted = self.begun + 1;
        self.wanted
    }

    pub(super) fn passed(&self, number: u64) -> Option<Moment> {
        self.passed.filter(|(passed, _)| *passed >= number).map(|(_, moment)| moment)
    }

    pub(super) fn cancel(&mut self) {
        *self = Self { begun: self.begun, ..Self::default() };
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        match self.pending {
            Some(_) => Some(self.retry),
            None => (self.wanted > self.passed.map_or(0, |it| it.0)).then_some(Instant(0)),
        }
    }

    /// The number of a round that is to begin now.
    pub(super) fn due(&mut self, moment: Moment) -> Option<u64> {
        self.deadline().filter(|due| *due <= moment.now.monotonic)?;
        (self.begun, self.retry) = (self.begun + 1, moment.now.monotonic + BARRIER_RETRY);
        self.pending.get_or_insert((self.begun, moment));
        Some(self.begun)
    }

    pub(super) fn confirm(&mut self, number: u64) {
        self.passed = self.pending.take_if(|(first, _)| *first <= number).or(self.passed);
    }
}
