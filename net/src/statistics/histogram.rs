//! Histograms of durations.

use std::cell::Cell;

use quorra_core::time::Duration;

/// A histogram of durations with fixed buckets.
///
/// An observation costs a binary search of the bounds and two counter updates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Histogram {
    /// Ascending, in nanoseconds.
    bounds: &'static [u64],
    /// The count of each bucket: one per bound, and a last one for durations above all bounds.
    counts: Vec<Cell<u64>>,
    total_nanos: Cell<u64>,
}

impl Histogram {
    /// An empty histogram with these upper bounds, in nanoseconds.
    #[must_use]
    pub fn new(bounds: &'static [u64]) -> Self {
        let counts = vec![Cell::new(0); bounds.len() + 1];
        Self { bounds, counts, total_nanos: Cell::new(0) }
    }

    /// For writes to a disk: 1 ms to 8.2 s (etcd).
    #[must_use]
    pub fn of_disk() -> Self {
        static BOUNDS: [u64; 14] = doubling(1_000_000);
        Self::new(&BOUNDS)
    }

    /// For store operations: 100 us to 52 s (etcd).
    #[must_use]
    pub fn of_operations() -> Self {
        static BOUNDS: [u64; 20] = doubling(100_000);
        Self::new(&BOUNDS)
    }

    /// For hashing the store: 10 ms to 164 s (etcd).
    #[must_use]
    pub fn of_hashing() -> Self {
        static BOUNDS: [u64; 15] = doubling(10_000_000);
        Self::new(&BOUNDS)
    }

    /// For sending a snapshot: 10 ms to 655 s (etcd).
    #[must_use]
    pub fn of_snapshots() -> Self {
        static BOUNDS: [u64; 17] = doubling(10_000_000);
        Self::new(&BOUNDS)
    }

    /// For defragmentation: 100 ms to 410 s (etcd).
    #[must_use]
    pub fn of_defragmentation() -> Self {
        static BOUNDS: [u64; 13] = doubling(100_000_000);
        Self::new(&BOUNDS)
    }

    /// For lease TTLs: 1 s to 97 days (etcd).
    #[must_use]
    pub fn of_leases() -> Self {
        static BOUNDS: [u64; 24] = doubling(1_000_000_000);
        Self::new(&BOUNDS)
    }

    /// Records one observation.
    pub fn count(&self, took: Duration) {
        let nanos = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        let place = self.bounds.partition_point(|bound| *bound < nanos);
        let count = &self.counts[place];
        count.set(count.get() + 1);
        self.total_nanos.set(self.total_nanos.get().saturating_add(nanos));
    }

    /// Each upper bound in seconds, with its cumulative count.
    pub fn buckets(&self) -> impl Iterator<Item = (f64, u64)> + '_ {
        let mut below = 0;
        self.bounds.iter().zip(&self.counts).map(move |(bound, count)| {
            below += count.get();
            // Divide once: adding whole seconds and a fraction rounds differently, and would not print as
            // 1.6384.
            (*bound as f64 / 1e9, below)
        })
    }

    /// The number of observations above `seconds`, which is rounded down to a bucket bound.
    #[must_use]
    pub fn above(&self, seconds: f64) -> u64 {
        let within = self.buckets().take_while(|(bound, _)| *bound <= seconds).last();
        self.total() - within.map_or(0, |(_, count)| count)
    }

    /// The quantile in seconds, interpolated linearly within its bucket. Zero if the histogram is empty.
    #[must_use]
    pub fn quantile(&self, share: f64) -> f64 {
        let wanted = self.total() as f64 * share;
        let (mut from, mut below) = (0.0, 0);
        for (bound, count) in self.buckets() {
            if count as f64 >= wanted && count > below {
                return from + (bound - from) * (wanted - below as f64) / (count - below) as f64;
            }
            (from, below) = (bound, count);
        }
        if self.total() > below { from } else { 0.0 }
    }

    /// Moves all observations from `other`, which must have the same bounds.
    pub(crate) fn absorb(&self, other: &Self) {
        for (count, more) in self.counts.iter().zip(&other.counts) {
            count.set(count.get() + more.take());
        }
        self.total_nanos.set(self.total_nanos.get().saturating_add(other.total_nanos.take()));
    }

    /// Resets all counts.
    pub fn clear(&mut self) {
        self.counts.iter().for_each(|count| count.set(0));
        self.total_nanos.set(0);
    }

    /// The number of observations.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.counts.iter().map(Cell::get).sum()
    }

    /// The sum of all observations, in seconds.
    #[must_use]
    pub fn seconds(&self) -> f64 {
        Duration::from_nanos(self.total_nanos.get()).as_secs_f64()
    }
}

/// `COUNT` bounds, each twice the previous one.
#[must_use]
pub(super) const fn doubling<const COUNT: usize>(first_nanos: u64) -> [u64; COUNT] {
    let mut bounds = [first_nanos; COUNT];
    let mut place = 1;
    while place < COUNT {
        bounds[place] = bounds[place - 1] * 2;
        place += 1;
    }
    bounds
}

#[cfg(test)]
mod tests {
    use super::*;

    static BOUNDS: [u64; 3] = doubling(1_000_000);

    #[test]
    fn a_duration_counts_for_every_bound_that_it_keeps() {
        let histogram = Histogram::new(&BOUNDS);
        for nanos in [1, 1_000_000, 1_000_001, 4_000_000, 4_000_001] {
            histogram.count(Duration::from_nanos(nanos));
        }
        let buckets: Vec<_> = histogram.buckets().collect();
        assert_eq!(buckets, [(0.001, 2), (0.002, 3), (0.004, 4)]);
        assert_eq!(histogram.total(), 5);
        assert_eq!(histogram.quantile(0.2), 0.0005);
        assert_eq!(histogram.quantile(0.99), 0.004, "what is above all bounds is at the last one");
        assert!((histogram.seconds() - 0.010_000_003).abs() < 1e-12);
    }
}
