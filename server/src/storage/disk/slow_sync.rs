//! Logs slow fsyncs, at a bounded rate.

use std::io;
use std::time::{Duration, Instant};

use quorra_core::disk::File;

/// A slower fsync is logged, as in etcd.
const EXPECTED: Duration = Duration::from_secs(1);
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The slow fsyncs of one disk thread.
#[derive(Debug, Default)]
pub(super) struct SlowSyncs {
    logged_at: Option<Instant>,
    unlogged: u64,
}

impl SlowSyncs {
    /// Runs an fsync of a file or of its directory.
    pub(super) fn time(
        &mut self,
        file: File,
        sync: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        let begun = Instant::now();
        let synced = sync();
        let took = begun.elapsed();
        if let Some(count) = self.count(begun + took, took) {
            // The message and the first two fields are etcd's. Support scripts search for them.
            log::warn!(
                took:? = took, "expected-duration":? = EXPECTED, file:% = file, count = count;
                "slow fdatasync"
            );
        }
        synced
    }

    /// Counts an fsync if it was slow. If a warning is due, returns the number of slow fsyncs since the last
    /// warning.
    fn count(&mut self, now: Instant, took: Duration) -> Option<u64> {
        if took <= EXPECTED {
            return None;
        }
        self.unlogged += 1;
        if self.logged_at.is_some_and(|at| now - at < LOG_INTERVAL) {
            return None;
        }
        self.logged_at = Some(now);
        Some(std::mem::take(&mut self.unlogged))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_syncs_are_counted_and_logged_every_ten_seconds() {
        let (mut syncs, start) = (SlowSyncs::default(), Instant::now());
        assert_eq!(syncs.count(start, EXPECTED), None);
        let slow = |number| syncs.count(start + 2 * EXPECTED * number, 2 * EXPECTED);
        assert_eq!(Vec::from_iter((0..12).filter_map(slow)), [1, 5, 5]);
    }
}
