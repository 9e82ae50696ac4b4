//! Enforces `--memory-limit`. During a *shortage*, when memory is *short*, writes that add data are rejected.
//!
//! The allocator keeps freed memory for seconds or longer, and reuses it before it takes more from
//! the system. So a shortage ends either when resident memory falls, or when enough data was
//! deleted. In the second case, writes are admitted until the process grows again. That allowance
//! has a ceiling, because something other than the stores may be growing.
//!
//! A *cleanup* (deleting keys and compacting) takes memory before it frees any, so that memory is reserved in
//! advance.

use quorra_core::replica;
use quorra_core::time::{Duration, Instant, Now};

use super::{Host, Level};
use crate::statistics::MemoryUse;

/// A shortage can end once the stores have shrunk by a twentieth, or memory use is a twentieth below the
/// limit.
const FREED_PART: u64 = 20;
/// A deletion ends a shortage only if memory use exceeds the limit by at most 1/32.
const EXCESS_PART: u64 = 32;
/// The container is assumed to have 25% more memory than the limit. A cleanup may use half of that margin
/// (1/8 of the limit), less `BUFFER_BYTES` for a snapshot or a restart.
const CLEANUP_PART: u64 = 8;
const BUFFER_BYTES: u64 = 16 << 20;
/// How long a shortage lasts before slow clients lose their buffers.
pub(super) const GRACE: Duration = Duration::from_secs(10);

/// How much of the limit must stay free: the part of `cleanup_bytes` that does not fit in the container's
/// margin above the limit.
#[must_use]
pub fn reserved_bytes(cleanup_bytes: u64, bytes_max: u64) -> u64 {
    cleanup_bytes.saturating_sub((bytes_max / CLEANUP_PART).saturating_sub(BUFFER_BYTES))
}

/// Decides from successive measurements whether memory is short.
#[derive(Debug, Default)]
pub(super) struct Shortage {
    /// The size of the stores when memory ran short; none while it is not.
    full_bytes: Option<u64>,
    /// The memory use that is tolerated after a deletion, even if it is above the limit.
    granted_bytes: u64,
    /// The largest `full_bytes` of any shortage that was ended by deleting data. The compaction that follows
    /// takes memory and can cause a second shortage, which must end without a further deletion.
    former_full_bytes: Option<u64>,
    /// Since when writes are rejected.
    since: Option<Instant>,
    /// Since when the backlog of v2 events that watchers have not read has been large, without a break.
    backlog_since: Option<Instant>,
}

impl Shortage {
    /// Whether writes have been rejected for so long that slow clients must give up their memory.
    pub(super) fn is_lasting(&self, now: Instant) -> bool {
        self.since.is_some_and(|since| since + GRACE <= now)
    }

    /// Whether both the shortage and a large backlog of v2 events have lasted for `GRACE`. Watchers get that
    /// time to read a burst.
    pub(super) fn has_lasting_backlog(&mut self, now: Instant, is_large: bool) -> bool {
        self.backlog_since = is_large.then(|| self.backlog_since.unwrap_or(now));
        self.is_lasting(now) && self.backlog_since.is_some_and(|since| since + GRACE <= now)
    }

    /// Whether memory is short, by what is in use, the limit, and the size of the stores.
    pub(super) fn is_there(&mut self, resident: u64, bytes_max: u64, stored_bytes: u64) -> bool {
        let below = |bytes: u64| bytes - bytes / FREED_PART;
        if resident <= below(bytes_max) {
            *self = Self::default();
        } else if self.full_bytes.is_some_and(|full| stored_bytes <= below(full))
            && resident <= bytes_max.saturating_add(bytes_max / EXCESS_PART)
        {
            self.former_full_bytes = self.former_full_bytes.max(self.full_bytes.take());
            self.granted_bytes = resident + bytes_max / 100;
        } else if self.former_full_bytes.is_some_and(|full| stored_bytes <= below(full))
            && resident <= bytes_max - bytes_max / 100
        {
            self.full_bytes = None;
        } else if self.full_bytes.is_none() && resident > bytes_max.max(self.granted_bytes) {
            self.full_bytes = Some(stored_bytes);
        }
        self.full_bytes.is_some()
    }
}

impl Host {
    /// Handles a memory measurement. While memory is short, writes that add data are rejected.
    pub(super) fn on_memory(&mut self, now: Now, resident_bytes: u64, bytes_max: u64) {
        let stored_bytes = self.replica.state().bytes();
        let reserved = reserved_bytes(self.replica.state().cleanup_bytes(), bytes_max);
        // While a snapshot is loaded, the stores look empty although memory grows.
        let is_short = match self.replica.is_fenced() && self.replica.state().is_blocked() {
            true => self.clients.budget.is_short,
            false => self.shortage.is_there(resident_bytes + reserved, bytes_max, stored_bytes),
        };
        // Report the limit less the reserve, so that memory warnings appear before writes are rejected.
        let limit_bytes = bytes_max.saturating_sub(reserved).max(1);
        let memory = MemoryUse { resident_bytes, limit_bytes, is_short };
        self.statistics.vitals.memory = Some(memory);
        if is_short == self.clients.budget.is_short {
            return;
        }
        self.clients.budget.is_short = is_short;
        self.shortage.since = is_short.then_some(now.monotonic);
        self.step(now, replica::Input::Memory { is_short });
        self.broadcast_vitals(now.monotonic);
        let (level, line) = match is_short {
            true => (
                Level::Warn,
                "--memory-limit is reached, so writes that add data are rejected. Delete keys and \
                 compact, or raise the limit",
            ),
            false => (Level::Info, "--memory-limit no longer rejects writes"),
        };
        let figures = format!(
            "{line} ({resident_bytes} of {bytes_max} bytes are in use, and {reserved} are reserved \
             for deleting and compacting)"
        );
        self.log(level, figures);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_ends_when_memory_is_back_or_enough_was_deleted() {
        let mut shortage = Shortage::default();
        let rows = [
            ((1_000, 500), false),
            ((1_001, 500), true),
            // A slight decrease does not end the shortage.
            ((990, 490), true),
            ((950, 490), false),
            ((1_001, 490), true),
            // After a deletion the process keeps the freed memory, and reuses it for new data.
            ((1_001, 400), false),
            ((1_011, 460), false),
            ((1_012, 460), true),
            ((1_012, 450), true),
            ((1_012, 430), false),
            ((900, 430), false),
            ((1_001, 430), true),
        ];
        for ((resident, stored), expected) in rows {
            let found = shortage.is_there(resident, 1_000, stored);
            assert_eq!(found, expected, "{resident} in use, {stored} stored");
        }
    }

    #[test]
    fn a_shortage_that_a_compaction_causes_ends_with_it() {
        let mut shortage = Shortage::default();
        let measured = [(1_001, 500), (1_010, 470), (1_025, 420), (1_200, 420), (960, 420)];
        let found = measured.map(|(resident, stored)| shortage.is_there(resident, 1_000, stored));
        assert_eq!(found, [true, false, true, true, false]);
    }

    #[test]
    fn a_cleanup_is_reserved_as_far_as_it_exceeds_the_margin() {
        for (cleanup, limit, reserved) in [(60, 100, 60), (60, 160, 56), (1_000, 8_192, 0)] {
            assert_eq!(reserved_bytes(cleanup << 20, limit << 20), reserved << 20);
        }
    }

    /// Putting and deleting one key alternately must not raise the allowance without bound.
    #[test]
    fn deletions_do_not_raise_the_limit_for_ever() {
        let (mut shortage, limit) = (Shortage::default(), 100 << 20);
        let mut growing = (limit + 1..10 * limit).step_by(2 << 20);
        let stays_short = growing.find(|&resident| {
            assert!(shortage.is_there(resident, limit, 100));
            shortage.is_there(resident, limit, 0)
        });
        assert_eq!(stays_short, Some(limit + 1 + (4 << 20)));
        assert!(!shortage.is_there(limit + 1, limit, 0), "the system counts less again");
    }
}
