//! The monotonic and wall-clock times that the driver (the I/O event loop or the simulator) passes to the
//! core with every input.
//!
//! Monotonic time drives timeouts and never reaches the state machine. Wall-clock time reaches it only
//! as a timestamp that the leader put in a log entry, so that every member sees the same value.

use core::fmt;
use core::ops::{Add, Sub};
pub use core::time::Duration;

use serde::{Deserialize, Serialize};

/// A point on the driver's monotonic clock, in nanoseconds since an arbitrary start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instant(pub u64);

impl Instant {
    /// The time from `earlier` to here, or zero if `earlier` is later.
    #[must_use]
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }

    /// When a periodic timer that has fired now is due again: after `period`, or up to an eighth sooner.
    ///
    /// Firing early lets the timer drift to a multiple of its period and stay there. All periodic timers of a
    /// member then fire together, and share their wake-ups and their writes to each peer.
    #[must_use]
    pub fn next_period(self, period: Duration) -> Self {
        let Self(nanos) = Self(0) + period;
        let lead = self.0.checked_rem(nanos).unwrap_or(0).min(nanos / 8);
        Self(self.0.saturating_add(nanos - lead))
    }

    /// The earliest of the given times. `None` and `Instant(u64::MAX)` both mean never, and are
    /// ignored.
    #[inline]
    #[must_use]
    pub fn earliest(times: &[Option<Self>]) -> Option<Self> {
        let never = Self(u64::MAX);
        Some(never.or_earlier(times)).filter(|earliest| *earliest != never)
    }

    /// The earliest of `self` and the times in `others`.
    #[inline]
    #[must_use]
    pub fn or_earlier(self, others: &[Option<Self>]) -> Self {
        others.iter().fold(self, |earliest, other| earliest.min(other.unwrap_or(self)))
    }
}

impl Add<Duration> for Instant {
    type Output = Self;

    /// Saturates at `u64::MAX`.
    fn add(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)))
    }
}

impl Sub<Duration> for Instant {
    type Output = Self;

    /// Saturates at zero.
    fn sub(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)))
    }
}

/// Wall-clock time in nanoseconds since 1970-01-01 UTC, as etcd's log entries carry it.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct WallTime(pub i64);

impl Add<Duration> for WallTime {
    type Output = Self;

    /// Saturates at `i64::MAX`.
    fn add(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)))
    }
}

impl Sub<Duration> for WallTime {
    type Output = Self;

    /// Saturates at `i64::MIN`.
    fn sub(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)))
    }
}

impl fmt::Display for WallTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:09}s", self.0.div_euclid(1_000_000_000), self.0.rem_euclid(1_000_000_000))
    }
}

/// Both clocks, read once for each turn of the driver's loop.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    /// For timeouts. Never goes back.
    pub monotonic: Instant,
    /// May jump, stop or run backwards, so the timestamps in log entries use it only as a guide.
    pub wall: WallTime,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_periodic_timer_moves_to_a_multiple_of_its_period() {
        for (now, next) in [(25, 95), (95, 165), (165, 240), (240, 320), (321, 400), (399, 469)] {
            assert_eq!(Instant(now).next_period(Duration::from_nanos(80)), Instant(next));
        }
        assert_eq!(Instant(7).next_period(Duration::ZERO), Instant(7));
    }
}
