//! Measures memory only while it can change, so that an idle member reads nothing from `/proc` or its cgroup.

use quorra_core::time::{Duration, Instant};

use crate::system::memory::Memory;

/// How long sampling continues after the last activity. The allocator returns freed pages with a delay.
const SETTLING_TIME: Duration = Duration::from_secs(5);
/// A change of the resident memory by this much counts as activity.
const CHANGE_BYTES: u64 = 1 << 20;

#[derive(Debug)]
pub(super) struct MemorySampler {
    pub(super) memory: Memory,
    active_at: Instant,
    /// The resident memory at the last change.
    resident_bytes: u64,
}

impl MemorySampler {
    pub(super) fn new(memory: Memory, now: Instant) -> Self {
        Self { memory, active_at: now, resident_bytes: 0 }
    }

    pub(super) fn note_activity(&mut self, now: Instant) {
        self.active_at = now;
    }

    /// The resident bytes and the limit, if a measurement is due. Sampling never pauses while the member is
    /// short of memory (`is_short`), because only a new measurement can end that state.
    pub(super) fn sample(&mut self, now: Instant, is_short: bool) -> Option<(u64, u64)> {
        if !is_short && self.active_at + SETTLING_TIME < now {
            return None;
        }
        let (resident_bytes, bytes_max) = self.memory.measure(now)?;
        if resident_bytes.abs_diff(self.resident_bytes) >= CHANGE_BYTES {
            (self.resident_bytes, self.active_at) = (resident_bytes, now);
        }
        Some((resident_bytes, bytes_max))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_member_is_measured_only_during_a_shortage() {
        let at = |seconds| Instant(0) + Duration::from_secs(seconds);
        let memory = Memory::limited(Some(0)).expect("it can be measured");
        let mut sampler = MemorySampler::new(memory, at(0));
        assert!(sampler.sample(at(4), false).is_some());
        assert!(sampler.sample(at(8), false).is_some(), "the first sample was a change");
        assert!(sampler.sample(at(30), false).is_none());
        assert!(sampler.sample(at(31), true).is_some());
        sampler.note_activity(at(60));
        assert!(sampler.sample(at(60), false).is_some());
    }
}
