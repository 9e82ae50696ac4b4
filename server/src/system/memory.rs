//! Measures the memory usage of this process, and determines its limit.
//!
//! The limit is `--memory-limit`, or 80% of the memory of the machine or cgroup, which leaves headroom before
//! an OOM kill. The default is recomputed every second while memory is measured, because a running container
//! can be resized.

use quorra_core::limits::{INFLIGHT_BYTES_MAX, LOG_TAIL_BYTES_MAX, SNAPSHOT_PART_BYTES};
use quorra_core::time::{Duration, Instant};

use crate::system::os::{self, ResidentMemory};

/// How often memory usage is measured. The system call takes a few microseconds.
const INTERVAL: Duration = Duration::from_millis(50);
/// The sampling interval is the limit divided by this, so that writes of 1 GB/s overshoot a small limit by
/// about 2% at most.
const LIMIT_BYTES_PER_MICROSECOND: u64 = 50_000;
const INTERVAL_MIN: Duration = Duration::from_millis(2);
/// The log entries in memory take at most the limit divided by this, or `LOG_TAIL_BYTES_MIN` if that is more.
const LOG_TAIL_PART: u64 = 32;
const LOG_TAIL_BYTES_MIN: u64 = 4 << 20;
/// The data in flight to one follower is at most the limit divided by this, or `INFLIGHT_BYTES_MIN` if that
/// is more. Reading and sending the data takes about four times its size.
const INFLIGHT_PART: u64 = 128;
const INFLIGHT_BYTES_MIN: u64 = 2 << 20;

/// How often the limit of the cgroup is read.
const LIMIT_INTERVAL: Duration = Duration::from_secs(1);

/// The memory of this process.
#[derive(Debug)]
pub struct Memory {
    resident: ResidentMemory,
    bytes_max: u64,
    next: Instant,
    /// When the limit is read again; never if the flag has set it.
    next_limit: Option<Instant>,
}

impl Memory {
    /// `bytes_max` is `--memory-limit`, where zero selects the default. Returns `None` if there is no limit,
    /// or usage cannot be measured.
    #[must_use]
    pub fn limited(bytes_max: Option<u64>) -> Option<Self> {
        let (bytes_max, next_limit) = match bytes_max? {
            0 => (suggested()?, Some(Instant(0))),
            given => (given, None),
        };
        let resident = ResidentMemory::open()?;
        Some(Self { resident, bytes_max, next: Instant(0), next_limit })
    }

    /// The limit.
    #[must_use]
    pub fn bytes_max(&self) -> u64 {
        self.bytes_max
    }

    /// Returns the resident bytes and the limit, if a measurement is due.
    pub fn measure(&mut self, now: Instant) -> Option<(u64, u64)> {
        if now < self.next {
            return None;
        }
        let interval = Duration::from_micros(self.bytes_max / LIMIT_BYTES_PER_MICROSECOND);
        self.next = now + interval.clamp(INTERVAL_MIN, INTERVAL);
        if self.next_limit.is_some_and(|next| next <= now) {
            self.next_limit = Some(now + LIMIT_INTERVAL);
            self.bytes_max = suggested().unwrap_or(self.bytes_max);
        }
        Some((self.resident.bytes()?, self.bytes_max))
    }
}

/// The limit that this value of the flag means now; `u64::MAX` if there is none.
pub(crate) fn limit_bytes(flag: Option<u64>) -> u64 {
    Memory::limited(flag).map_or(u64::MAX, |memory| memory.bytes_max())
}

/// How much of the log stays in memory for a lagging follower. It scales with the limit, because deletions
/// are still accepted at the limit, and add log entries.
pub(crate) fn log_tail_bytes(flag: Option<u64>) -> usize {
    (limit_bytes(flag) / LOG_TAIL_PART).clamp(LOG_TAIL_BYTES_MIN, LOG_TAIL_BYTES_MAX as u64)
        as usize
}

/// How much may be in flight to one follower. It scales with the limit, so that a leader at its memory limit
/// can still bring a follower up to date.
pub(crate) fn inflight_bytes(flag: Option<u64>) -> usize {
    (limit_bytes(flag) / INFLIGHT_PART).clamp(INFLIGHT_BYTES_MIN, INFLIGHT_BYTES_MAX as u64)
        as usize
}

/// The size of one part of a snapshot transfer. The transfer limits the number of parts in flight, so their
/// size must shrink with [`inflight_bytes`].
pub(crate) fn snapshot_part_bytes(flag: Option<u64>) -> usize {
    inflight_bytes(flag) / (INFLIGHT_BYTES_MAX / SNAPSHOT_PART_BYTES)
}

/// The default limit: 80% of the memory available to this process.
fn suggested() -> Option<u64> {
    os::memory_bytes().map(|bytes| bytes / 5 * 4)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_machine_tells_its_memory() {
        let suggested = suggested().expect("this machine has memory");
        let mut memory = Memory::limited(Some(0)).expect("it can be measured");
        assert_eq!(memory.bytes_max(), suggested);
        let (resident, _) = memory.measure(Instant(1)).expect("the first time is at once");
        assert!((1 << 16..suggested).contains(&resident), "{resident}");
        assert_eq!(memory.measure(Instant(2)), None);
        assert!(Memory::limited(None).is_none());
    }

    #[test]
    fn only_a_limit_that_no_flag_has_set_follows_the_system() {
        for (flag, expected) in [(0, suggested()), (7, Some(7))] {
            let mut memory = Memory::limited(Some(flag)).expect("it can be measured");
            memory.measure(Instant(1));
            memory.bytes_max = 7;
            let limit = memory.measure(Instant(1) + LIMIT_INTERVAL).map(|(_, limit)| limit);
            assert_eq!(limit, expected);
        }
    }

    #[test]
    fn a_small_limit_reduces_the_data_in_flight_to_a_follower() {
        for (limit, mebibytes, part_kibibytes) in
            [(Some(160 << 20), 2, 16), (Some(1 << 30), 8, 64), (None, 16, 128)]
        {
            assert_eq!(inflight_bytes(limit), mebibytes << 20);
            assert_eq!(snapshot_part_bytes(limit), part_kibibytes << 10);
        }
    }
}
