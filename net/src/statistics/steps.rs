//! The durations of the event loop's phases. A slow phase stalls all clients and peers.

use quorra_core::time::Duration;

/// A separately timed phase of the event loop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Peer input, disk completions and finished jobs.
    Members,
    /// Timers and new connections.
    Tick,
    /// The input and output of one client.
    Client,
    /// The iteration's batch: applying entries, serving reads, and one slice of long-running work.
    Flush,
    /// Writing output and submitting disk operations.
    Actions,
}

impl Step {
    /// All of them, in order, with their names.
    pub const ALL: [(Self, &'static str); 5] = [
        (Self::Members, "members"),
        (Self::Tick, "tick"),
        (Self::Client, "client"),
        (Self::Flush, "flush"),
        (Self::Actions, "actions"),
    ];
    /// A phase that takes longer than this counts as slow.
    pub const LONGEST: Duration = Duration::from_millis(5);

    /// The name used in logs and metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        Self::ALL[self as usize].1
    }
}

/// The statistics of one phase.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Seen {
    /// How many runs of the phase took longer than [`Step::LONGEST`].
    pub slow: u64,
    /// The duration of the longest run.
    pub longest: Duration,
}

/// The statistics of all phases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Steps([Seen; Step::ALL.len()]);

impl Steps {
    /// Records a phase's duration. Returns whether it was slow.
    pub fn count(&mut self, step: Step, took: Duration) -> bool {
        let seen = &mut self.0[step as usize];
        let is_slow = took > Step::LONGEST;
        seen.slow += u64::from(is_slow);
        seen.longest = seen.longest.max(took);
        is_slow
    }

    /// The statistics of this phase.
    #[must_use]
    pub fn seen(&self, step: Step) -> Seen {
        self.0[step as usize]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_step_is_counted_under_its_name() {
        let mut steps = Steps::default();
        for (place, (step, name)) in Step::ALL.into_iter().enumerate() {
            assert_eq!((step as usize, step.name()), (place, name));
            assert!(!steps.count(step, Step::LONGEST));
        }
        let slow = Step::LONGEST * 2;
        assert!(steps.count(Step::Flush, slow));
        assert!(!steps.count(Step::Flush, Duration::ZERO));
        assert_eq!(steps.seen(Step::Flush), Seen { slow: 1, longest: slow });
        assert_eq!(steps.seen(Step::Client), Seen { slow: 0, longest: Step::LONGEST });
    }
}
