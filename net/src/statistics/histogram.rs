//! How often something took how long.

use std::cell::Cell;

use quorra_core::time::Duration;

/// Durations, counted by upper bounds.
///
/// Counting touches two cells of memory and searches a dozen bounds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Histogram {
    /// Ascending, in nanoseconds.
    bounds: &'static [u64],
    /// One for each bound, and one for what is above all of them.
    counts: Vec<Cell<u64>>,
    total_nanos: Cell<u64>,
}

impl Histogram {
    /// Nothing counted yet.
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

    /// For what takes no longer than a turn, unless it is large: 100 us to 52 s (etcd).
    #[must_use]
    pub fn of_operations() -> Self {
        static BOUNDS: [u64; 20] = doubling(100_000);
        Self::new(&BOUNDS)
    }

    /// For what reads a whole store: 10 ms to 164 s (etcd).
    #[must_use]
    pub fn of_hashing() -> Self {
        static BOUNDS: [u64; 15] = doubling(10_000_000);
        Self::new(&BOUNDS)
    }

    /// For what sends one: 10 ms to 655 s (etcd).
    #[must_use]
    pub fn of_snapshots() -> Self {
        static BOUNDS: [u64; 17] = doubling(10_000_000);
        Self::new(&BOUNDS)
    }

    /// For what writes one anew: 100 ms to 410 s (etcd).
    #[must_use]
    pub fn of_defragmentation() -> Self {
        static BOUNDS: [u64; 13] = doubling(100_000_000);
        Self::new(&BOUNDS)
    }

    /// For times to live: 1 s to 97 days (etcd).
    #[must_use]
    pub fn of_leases() -> Self {
        static BOUNDS: [u64; 24] = doubling(1_000_000_000);
        Self::new(&BOUNDS)
    }

    /// It took that long.
    pub fn count(&self, took: Duration) {
        let nanos = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        let place = self.bounds.partition_point(|bound| *bound < nanos);
        let count = &self.counts[place];
        count.set(count.get() + 1);
        self.total_nanos.set(self.total_nanos.get().saturating_add(nanos));
    }

    /// Each bound in seconds, with how often it was kept.
    pub fn buckets(&self) -> impl Iterator<Item = (f64, u64)> + '_ {
        let mut below = 0;
        self.bounds.iter().zip(&self.counts).map(move |(bound, count)| {
            below += count.get();
            // In one division: seconds and a fraction, added, do not print as 1.6384.
            (*bound as f64 / 1e9, below)
        })
    }

    /// How often it took longer than so many seconds, to the next bound.
    #[must_use]
    pub fn above(&self, seconds: f64) -> u64 {
        let within = self.buckets().take_while(|(bound, _)| *bound <= seconds).last();
        self.total() - within.map_or(0, |(_, count)| count)
    }

    /// In this share of all cases it was quicker, in seconds, if what is between two bounds lies there
    /// evenly; zero if there is no case.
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

    /// Takes over what another one with the same bounds has counted, which is empty afterwards.
    pub(crate) fn absorb(&self, other: &Self) {
        for (count, more) in self.counts.iter().zip(&other.counts) {
            count.set(count.get() + more.take());
        }
        self.total_nanos.set(self.total_nanos.get().saturating_add(other.total_nanos.take()));
    }

    /// Nothing is counted any more.
    pub fn clear(&mut self) {
        self.counts.iter().for_each(|count| count.set(0));
        self.total_nanos.set(0);
    }

    /// How often in all.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.counts.iter().map(Cell::get).sum()
    }

    /// All together, in seconds.
    #[must_use]
    pub fn seconds(&self) -> f64 {
        Duration::from_nanos(self.total_nanos.get()).as_secs_f64()
    }
}

/// As many bounds, each twice the one before.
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
