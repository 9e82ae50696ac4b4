//! A member's own clocks: they run at their own speed, and the wall clock jumps.
//!
//! "True time" is the simulator's own clock, which no member can read.

use std::collections::BTreeMap;

use quorra_core::raft::Index;
use quorra_core::time::{Instant, Now, WallTime};

use crate::chance::Chance;
use crate::check::lifetimes::Times;
use crate::faults::Fault;

/// Where wall clocks stand when a world begins: 2023-11-14.
const EPOCH: i64 = 1_700_000_000_000_000_000;
const SECOND: i64 = 1_000_000_000;
const HOUR: i64 = 3_600 * SECOND;
const YEAR: i64 = 8_766 * HOUR;

/// A member's monotonic clock and wall clock.
#[derive(Clone, Debug)]
pub(crate) struct Clock {
    /// The clock's rate, in thousandths of true time.
    speed: u64,
    /// The rate that the checkers assume. It differs from `speed` only after `hasty`.
    known_speed: u64,
    /// How far the wall clock was off when its pace changed last, in nanoseconds.
    offset: i64,
    pace: Pace,
    /// Local time when the pace changed.
    since: u64,
}

/// How a wall clock moves while the monotonic clock advances.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pace {
    /// It advances at the same rate.
    Steady,
    /// It stands still.
    Frozen,
    /// It runs back.
    Backwards,
}

impl Clock {
    pub(crate) fn new(speed: u64) -> Self {
        Self { speed, known_speed: speed, offset: 0, pace: Pace::Steady, since: 0 }
    }

    /// The same clock, running twice as fast as the checkers assume. This deliberate bug tests the checkers.
    pub(crate) fn hasty(self) -> Self {
        Self { speed: 2 * self.speed, ..self }
    }

    fn local(&self, time: u64) -> u64 {
        time * self.speed / 1_000
    }

    /// How far the wall clock is off the monotonic one.
    fn offset(&self, local: u64) -> i64 {
        let passed = i64::try_from(local - self.since).expect("virtual time is short");
        match self.pace {
            Pace::Steady => self.offset,
            Pace::Frozen => self.offset - passed,
            Pace::Backwards => self.offset - 2 * passed,
        }
    }

    /// What the member reads at a true time, in nanoseconds.
    pub(crate) fn read(&self, time: u64) -> Now {
        let local = self.local(time);
        let passed = i64::try_from(local).expect("virtual time is short");
        Now { monotonic: Instant(local), wall: WallTime(EPOCH + passed + self.offset(local)) }
    }

    /// Whether the wall clock differs from the true time.
    pub(crate) fn is_wrong(&self, time: u64) -> bool {
        self.read(time).wall != Self::new(1_000).read(time).wall
    }

    /// Changes the wall clock's pace from `time` on, without a jump.
    pub(crate) fn set_pace(&mut self, time: u64, pace: Pace) {
        let local = self.local(time);
        (self.offset, self.since, self.pace) = (self.offset(local), local, pace);
    }

    /// The wall clock jumps by so many nanoseconds.
    pub(crate) fn jump(&mut self, by: i64) {
        self.offset += by;
    }

    /// The wall clock jumps by up to ten seconds.
    fn jump_a_little(&mut self, chance: &mut Chance) {
        let jump = chance.between(0, 20 * SECOND.unsigned_abs());
        self.jump(i64::try_from(jump).expect("a jump is short") - 10 * SECOND);
    }

    /// The wall clock leaps by hours or years, stands still, or runs back.
    fn go_wrong(&mut self, time: u64, chance: &mut Chance) {
        match chance.between(0, 5) {
            0 => self.set_pace(time, Pace::Frozen),
            1 => self.set_pace(time, Pace::Backwards),
            drawn => {
                let leap = chance.pick(&[HOUR, YEAR, 10 * YEAR, 50 * YEAR]);
                self.jump(if drawn % 2 == 0 { leap } else { -leap });
            }
        }
    }

    /// Removes the wall clock's offset, and restores its normal pace.
    pub(crate) fn correct(&mut self) {
        (self.offset, self.pace) = (0, Pace::Steady);
    }

    /// The true time at which the member's monotonic clock reaches `point`.
    pub(crate) fn time_of(&self, point: Instant) -> u64 {
        point.0.min(u64::MAX / 2_000).saturating_mul(1_000).div_ceil(self.speed)
    }
}

/// The range of wall-clock errors during a run.
#[derive(Debug, Default)]
pub(crate) struct Skew {
    low: i64,
    high: i64,
    /// The times at which a leader fell back to its wall clock, because no member knew the cluster time (the
    /// shared clock by which v2 keys expire).
    forgotten: Vec<u64>,
}

impl Skew {
    /// Records the clock's current error. The error changes linearly between calls, so no extreme is
    /// missed.
    pub(crate) fn note(&mut self, clock: &Clock, time: u64) {
        let true_wall = EPOCH + i64::try_from(time).expect("virtual time is short");
        let error = clock.read(time).wall.0 - true_wall;
        (self.low, self.high) = (self.low.min(error), self.high.max(error));
    }

    /// Changes a clock, and notes how far it was off before and is off now.
    pub(crate) fn around(&mut self, clock: &mut Clock, time: u64, change: impl FnOnce(&mut Clock)) {
        self.note(clock, time);
        change(clock);
        self.note(clock, time);
    }

    /// Injects a clock fault. Returns whether the caller must correct the clock later.
    pub(crate) fn harm(
        &mut self,
        clock: &mut Clock,
        fault: Fault,
        time: u64,
        chance: &mut Chance,
    ) -> bool {
        let goes_wrong = fault == Fault::WrongClock;
        self.around(clock, time, |clock| match goes_wrong {
            true => clock.go_wrong(time, chance),
            false => clock.jump_a_little(chance),
        });
        goes_wrong
    }

    /// Records that a leader has fallen back to its wall clock.
    pub(crate) fn counts(&mut self, time: u64) {
        self.forgotten.push(time);
    }

    /// The timing bounds with which TTLs are checked, given the clocks of all members.
    pub(crate) fn times<'a>(
        &'a self,
        applied_at: &'a BTreeMap<Index, u64>,
        clocks: impl Iterator<Item = &'a Clock>,
    ) -> Times<'a> {
        let clock_speed = clocks.map(|clock| clock.known_speed).max().unwrap_or(0);
        let clock_spread = self.high.abs_diff(self.low);
        Times { applied_at, clock_speed, forgotten: &self.forgotten, clock_spread }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wall_clock_stands_still_runs_back_and_is_set_right() {
        let mut clock = Clock::new(1_000);
        let wall = |clock: &Clock, time| clock.read(time).wall.0 - EPOCH;
        clock.jump(500);
        clock.set_pace(10, Pace::Frozen);
        assert_eq!((wall(&clock, 10), wall(&clock, 30)), (510, 510));
        clock.set_pace(30, Pace::Backwards);
        assert_eq!(wall(&clock, 35), 505);
        clock.set_pace(35, Pace::Steady);
        assert_eq!(wall(&clock, 45), 515);
        clock.correct();
        assert_eq!(wall(&clock, 45), 45);
    }

    #[test]
    fn a_deadline_has_passed_when_its_time_comes() {
        for speed in [800, 1_000, 1_001, 1_250] {
            let clock = Clock::new(speed);
            for point in [0, 1, 7, 1_000_000_007] {
                let time = clock.time_of(Instant(point));
                assert!(clock.read(time).monotonic >= Instant(point));
            }
        }
    }
}
