//! Detects clock jumps, which make a range of times unreliable for a point-in-time restore.

use crate::backup::Point;
use crate::backup::note::{CLOCK_TOLERANCE, Jump};
use crate::raft::Entry;
use crate::time::{Duration, Now, WallTime};

/// The time range over which timestamps go backwards in the entries after `start`, if they do.
pub(super) fn repeated_times(start: Point, entries: &[Entry]) -> Option<Jump> {
    let steps = entries.iter().scan(start, |point, entry| {
        let to = point.time;
        *point = point.after(entry);
        Some(Jump { from: point.time, to })
    });
    steps.filter(|step| step.from < step.to).reduce(Jump::join)
}

/// Compares the leader's wall clock with its monotonic clock, and with the timestamps of commands.
///
/// The timestamps can differ from the wall clock: while v2 keys have a TTL, they follow a clock correction
/// only gradually.
#[derive(Default)]
pub(super) struct ClockWatch {
    /// The last reading of a leader's wall clock.
    last: Option<Now>,
    /// The unreliable time range that is not yet recorded in the backup target. `noted` is the range that was
    /// recorded last.
    unnoted: Option<Jump>,
    noted: Option<Jump>,
}

impl ClockWatch {
    /// Records the wall clock of another leader. If this member takes over, a difference between the two
    /// clocks counts as a jump.
    pub(super) fn follow(&mut self, leader: Now) {
        self.last = Some(leader);
    }

    /// Checks for a jump on the leader. `stamp` is the timestamp that a command would get now.
    pub(super) fn observe(&mut self, now: Now, stamp: WallTime) {
        if let Some(last) = self.last.replace(now) {
            let passed = now.monotonic.since(last.monotonic);
            let drift = passed / 1_000;
            self.compare(last.wall + passed, now.wall, CLOCK_TOLERANCE + drift);
        }
        self.compare(stamp, now.wall, CLOCK_TOLERANCE);
    }

    fn compare(&mut self, one: WallTime, other: WallTime, tolerance: Duration) {
        if Duration::from_nanos(one.0.abs_diff(other.0)) > tolerance {
            let jump = Jump { from: one.min(other), to: one.max(other) };
            let touched = self.noted.filter(|noted| noted.from <= jump.to && jump.from <= noted.to);
            self.unnoted = Some(self.unnoted.into_iter().chain(touched).fold(jump, Jump::join));
        }
    }

    pub(super) fn unnoted(&self) -> Option<Jump> {
        self.unnoted
    }

    pub(super) fn on_noted(&mut self, jump: Jump) {
        self.noted = Some(jump);
        self.unnoted.take_if(|unnoted| *unnoted == jump);
    }
}
