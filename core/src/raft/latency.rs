//! How long a follower takes to store an entry, as its leader sees it.
//!
//! One entry is timed at a time, from the flush that appends it to its acknowledgement.

use super::Index;
use crate::time::{Duration, Instant};

/// The estimated append latency of one follower.
#[derive(Debug, Default)]
pub(super) struct Latency {
    /// The entry that is being timed, and when the timing began.
    timed: Option<(Index, Instant)>,
    /// At most halved by each sample, so that one fast write does not make a slow disk look fast.
    measured: Duration,
}

impl Latency {
    /// Starts timing an unacknowledged entry, unless another is already being timed.
    pub(super) fn start(&mut self, index: Index, now: Instant) {
        self.timed.get_or_insert((index, now));
    }

    /// Takes a sample if the acknowledged `index` covers the timed entry.
    pub(super) fn acknowledged(&mut self, index: Index, now: Instant) {
        if let Some((_, since)) = self.timed.take_if(|(timed, _)| *timed <= index) {
            self.measured = now.since(since).max(self.measured / 2);
        }
    }

    /// The measured latency, or the age of the timed entry if that is longer.
    pub(super) fn estimate(&self, now: Instant) -> Duration {
        self.timed.map_or(self.measured, |(_, since)| now.since(since).max(self.measured))
    }
}
