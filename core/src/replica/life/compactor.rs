//! Automatic compaction: `--auto-compaction-mode` and `--auto-compaction-retention`.
//!
//! Every member samples its revision over time, so that a new leader need not restart the retention period.
//! Only the leader proposes compactions.

use alloc::collections::VecDeque;

use crate::plant::Bug;
use crate::time::{Duration, Instant};

/// How many times the revision is sampled per compaction interval (as in etcd).
const PARTS: u32 = 10;
const HOUR: Duration = Duration::from_secs(3600);
/// The interval between compactions in revision mode (as in etcd).
const COUNT_INTERVAL: Duration = Duration::from_secs(300);

/// How much history automatic compaction retains.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AutoCompaction {
    /// All history is retained.
    #[default]
    Off,
    /// The revisions of this most recent period are retained.
    Periodic(Duration),
    /// This number of revisions is retained.
    Revision(i64),
}

/// # Invariants
/// - `noted` is sorted by time, and at most one of its samples is older than the retention period.
pub(crate) struct Compactor {
    mode: AutoCompaction,
    noted: VecDeque<(Instant, i64)>,
    next_look: Instant,
    next_compaction: Instant,
}

impl Compactor {
    pub(crate) fn new(mode: AutoCompaction, now: Instant) -> Self {
        Self { mode, noted: VecDeque::new(), next_look: now, next_compaction: now }
    }

    /// The revision to compact to, if a compaction is due. `revision` is the current revision.
    pub(crate) fn due(&mut self, now: Instant, revision: i64) -> Option<i64> {
        if now < self.next_look {
            return None;
        }
        match self.mode {
            AutoCompaction::Off => None,
            AutoCompaction::Revision(kept) => {
                self.next_look = now + COUNT_INTERVAL;
                Some(revision.saturating_sub(kept))
            }
            AutoCompaction::Periodic(kept) => {
                let interval = kept.min(HOUR);
                self.next_look = now + interval / PARTS;
                self.noted.push_back((now, revision));
                while self.noted.get(1).is_some_and(|(at, _)| *at + kept <= now) {
                    self.noted.pop_front();
                }
                let (_, old) = self.noted.front().filter(|(at, _)| *at + kept <= now)?;
                if now < self.next_compaction {
                    return None;
                }
                self.next_compaction = now + interval;
                Some(if Bug::IgnoredRetention.is_planted() { revision } else { *old })
            }
        }
    }

    /// When [`Self::due`] should be called next.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        (self.mode != AutoCompaction::Off).then_some(self.next_look)
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    /// The minute and the revision of each compaction, if one revision is written per minute.
    fn compactions(mode: AutoCompaction, minutes: i64) -> Vec<(i64, i64)> {
        let at =
            |minute: i64| Instant(0) + Duration::from_secs(60) * minute.try_into().expect("few");
        let mut compactor = Compactor::new(mode, at(0));
        let due = |minute| Some((minute, compactor.due(at(minute), minute)?));
        (0..minutes).filter_map(due).collect()
    }

    #[test]
    fn what_is_older_than_it_is_kept_goes() {
        let minutes = |minutes: u64| AutoCompaction::Periodic(Duration::from_secs(60 * minutes));
        assert_eq!(compactions(minutes(30), 100), [(30, 0), (60, 30), (90, 60)]);
        assert_eq!(compactions(minutes(120), 250), [(120, 0), (180, 60), (240, 120)]);
        assert_eq!(compactions(AutoCompaction::Revision(7), 11), [(0, -7), (5, -2), (10, 3)]);
        assert_eq!(compactions(AutoCompaction::Off, 100), []);
    }
}
