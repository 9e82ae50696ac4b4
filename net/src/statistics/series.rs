//! Time series of a member's metrics, so that they can be plotted without Prometheus.
//!
//! They are sampled once a second from existing counters, so they add no cost to a request. Two ring buffers
//! hold 15 minutes at 1-second resolution and 24 hours at 30-second resolution, in at most 317,520 bytes.

use std::collections::VecDeque;
use std::ops::Range;

use quorra_core::time::Instant;

use super::ring::push;

const SECONDS_MAX: usize = 900;
/// Seconds per sample in the 24-hour ring.
const DAY_INTERVAL: usize = 30;
const DAY_MAX: usize = 2_880;
/// The limits on the number of points of a plotted metric, and on each value. They are chosen so that all
/// metrics fit a 256 KiB response, even as JSON.
const POINTS_MAX: usize = 960;
const VALUE_MAX: f64 = 999_999_999.0;
const FIGURES: usize = Figure::ALL.len();

/// What is sampled. Each is in the unit of its [`Plot`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "`PLOTS` has the words for each")]
pub enum Figure {
    Changes,
    ChangesFailed,
    Reads,
    ReadsFailed,
    Answer,
    AnswerMedian,
    Sync,
    SyncMedian,
    Events,
    Size,
    DiskSize,
    Waiting,
    Lag,
    RoundTrip,
    Clients,
    Watchers,
    Sent,
    Received,
    Keys,
    Leases,
    Memory,
}

impl Figure {
    /// All metrics, in their order within a sample.
    pub(crate) const ALL: [Self; 21] = [
        Self::Changes,
        Self::ChangesFailed,
        Self::Reads,
        Self::ReadsFailed,
        Self::Answer,
        Self::AnswerMedian,
        Self::Sync,
        Self::SyncMedian,
        Self::Events,
        Self::Size,
        Self::DiskSize,
        Self::Waiting,
        Self::Lag,
        Self::RoundTrip,
        Self::Clients,
        Self::Watchers,
        Self::Sent,
        Self::Received,
        Self::Keys,
        Self::Leases,
        Self::Memory,
    ];

    /// Whether the metric is the per-second rate of a counter.
    fn is_rate(self) -> bool {
        use Figure::{Changes, ChangesFailed, Events, Reads, ReadsFailed, Received, Sent};
        matches!(self, Changes | ChangesFailed | Reads | ReadsFailed | Events | Sent | Received)
    }

    /// Downsamples: takes the mean of a rate, and otherwise the maximum, so that no peak is lost.
    fn merge<'a>(self, samples: impl ExactSizeIterator<Item = &'a Sample>) -> f32 {
        let count = samples.len() as f32;
        let values = samples.map(|sample| sample[self as usize]);
        if self.is_rate() { values.sum::<f32>() / count } else { values.fold(0.0, f32::max) }
    }
}

/// One or two metrics that share an axis.
#[derive(Clone, Copy, Debug)]
pub struct Plot {
    /// The title.
    pub name: &'static str,
    /// Empty for a count.
    pub unit: &'static str,
    /// The number of decimal places to show.
    pub digits: u8,
    /// Each metric with its label, which is empty if the title is enough.
    pub lines: &'static [(&'static str, Figure)],
}

const fn plot(
    name: &'static str,
    unit: &'static str,
    digits: u8,
    lines: &'static [(&'static str, Figure)],
) -> Plot {
    Plot { name, unit, digits, lines }
}

/// All plots, the most important first. Each metric appears once.
pub const PLOTS: [Plot; 13] = [
    plot(
        "Writes",
        "writes/s",
        0,
        &[("cluster", Figure::Changes), ("failed on this member", Figure::ChangesFailed)],
    ),
    plot("Reads", "reads/s", 0, &[("all", Figure::Reads), ("failed", Figure::ReadsFailed)]),
    plot(
        "Write latency, p99",
        "ms",
        1,
        &[("p99", Figure::Answer), ("median", Figure::AnswerMedian)],
    ),
    plot("WAL fsync, p99", "ms", 1, &[("p99", Figure::Sync), ("median", Figure::SyncMedian)]),
    plot("Watch events", "events/s", 0, &[("", Figure::Events)]),
    plot("Data size", "MB", 1, &[("data", Figure::Size), ("on disk", Figure::DiskSize)]),
    plot("Pending writes", "writes", 0, &[("", Figure::Waiting)]),
    plot("Replication lag, highest", "entries", 0, &[("", Figure::Lag)]),
    plot("Peer round trip, highest", "ms", 1, &[("", Figure::RoundTrip)]),
    plot("Clients", "", 0, &[("connections", Figure::Clients), ("watchers", Figure::Watchers)]),
    plot("Client traffic", "kB/s", 1, &[("sent", Figure::Sent), ("received", Figure::Received)]),
    plot("v3 keys", "", 0, &[("keys", Figure::Keys), ("leases", Figure::Leases)]),
    plot("Memory", "MB", 1, &[("resident", Figure::Memory)]),
];

type Sample = [f32; FIGURES];

/// The rings, each with its latest sample last.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Series {
    seconds: VecDeque<Sample>,
    day: VecDeque<Sample>,
    /// Seconds since the last sample in the 24-hour ring.
    unmerged: usize,
    /// The last reading, and when it was taken.
    before: Option<(Instant, [f64; FIGURES])>,
}

// `Eq` holds because no sample is NaN: a rate is divided by the time between two readings, which is at least
// a second.
impl Eq for Series {}

impl Series {
    /// Records a reading of [`Figure::ALL`], at least a second after the last one. For a rate, pass the
    /// counter's value.
    pub(crate) fn record(&mut self, now: Instant, reading: [f64; FIGURES]) {
        let Some((then, before)) = self.before.replace((now, reading)) else { return };
        let sample = Figure::ALL.map(|figure| {
            let (value, was) = (reading[figure as usize], before[figure as usize]);
            let rate = (value - was).max(0.0) / now.since(then).as_secs_f64();
            (if figure.is_rate() { rate } else { value }) as f32
        });
        // A sample's position implies its time, so a late reading is repeated for every second that it
        // covers.
        let second = |time: Instant| time.since(Instant(0)).as_secs();
        let covered = second(then)..second(now);
        for _ in covered.clone().skip(SECONDS_MAX).step_by(DAY_INTERVAL).take(DAY_MAX) {
            push(&mut self.day, DAY_MAX, sample);
        }
        for _ in covered.take(SECONDS_MAX) {
            push(&mut self.seconds, SECONDS_MAX, sample);
            self.unmerged = (self.unmerged + 1) % DAY_INTERVAL;
            if self.unmerged == 0 {
                let last = self.seconds.iter().rev().take(DAY_INTERVAL);
                push(&mut self.day, DAY_MAX, Figure::ALL.map(|figure| figure.merge(last.clone())));
            }
        }
    }

    /// The samples of the period that began `ago` milliseconds ago, and ended `before` milliseconds ago. An
    /// `ago` of zero means 15 minutes.
    ///
    /// The resolution is the finest that 960 points allow: 1 second within the last 15 minutes, 30 seconds
    /// for any 8 hours, and 90 seconds for the whole day.
    #[must_use]
    pub fn window(&self, ago: i64, before: i64) -> Window<'_> {
        let seconds = |millis: i64| (millis.clamp(0, 86_400_000) as usize).div_ceil(1_000);
        let ago = if ago > 0 { seconds(ago) } else { SECONDS_MAX };
        let (ring, interval) =
            if ago > SECONDS_MAX { (&self.day, DAY_INTERVAL) } else { (&self.seconds, 1) };
        let (oldest, newest) = (ago.div_ceil(interval), seconds(before).min(ago) / interval);
        let merged = (oldest - newest).div_ceil(POINTS_MAX).max(1);
        let places = ring.len().saturating_sub(oldest)..ring.len().saturating_sub(newest);
        Window { interval: (interval * merged) as u32, ring, places, merged }
    }
}

/// A time range of all metrics.
#[derive(Clone, Debug)]
pub struct Window<'a> {
    /// Seconds from one value to the next.
    pub interval: u32,
    ring: &'a VecDeque<Sample>,
    places: Range<usize>,
    /// The number of samples merged into one value.
    merged: usize,
}

impl Window<'_> {
    /// A metric's values, oldest first, rounded to two decimal places.
    pub fn values(&self, figure: Figure) -> impl Iterator<Item = f64> {
        self.places.clone().step_by(self.merged).map(move |first| {
            let value =
                figure.merge(self.ring.range(first..self.places.end.min(first + self.merged)));
            (f64::from(value).min(VALUE_MAX) * 100.0).round() / 100.0
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;

    fn at(second: u32) -> Instant {
        Instant(u64::from(second) * 1_000_000_000)
    }

    fn line(series: &Series, figure: Figure, ago: i64, before: i64) -> (u32, Vec<f64>) {
        let window = series.window(ago, before);
        (window.interval, window.values(figure).collect())
    }

    #[test]
    fn every_figure_has_its_place_and_is_plotted_once() {
        let plotted = PLOTS.iter().flat_map(|plot| plot.lines).map(|(_, figure)| *figure);
        assert!(plotted.eq(Figure::ALL));
        assert!(Figure::ALL.into_iter().map(|figure| figure as usize).eq(0..FIGURES));
    }

    #[test]
    fn a_day_keeps_mean_rates_and_peaks_in_320_kilobytes() {
        let mut series = Series::default();
        for second in 0..=90_000 {
            let mut reading = [0.0; FIGURES];
            reading[Figure::Reads as usize] = f64::from(second / 30 * 120);
            reading[Figure::Sync as usize] = if second % 30 == 7 { 120.0 } else { 0.0 };
            reading[Figure::Keys as usize] = f64::from(second);
            series.record(at(second), reading);
        }
        let room = series.seconds.capacity() + series.day.capacity();
        assert_eq!(room * size_of::<Sample>(), 317_520);
        assert_eq!(
            line(&series, Figure::Keys, 0, 0),
            (1, (89_101..=90_000).map(f64::from).collect())
        );
        assert_eq!(line(&series, Figure::Reads, 8 * HOUR, 0), (30, vec![4.0; 960]));
        assert_eq!(line(&series, Figure::Sync, i64::MAX, -1), (90, vec![120.0; 960]));
        let oldest = line(&series, Figure::Keys, 24 * HOUR, 24 * HOUR - 60_000);
        assert_eq!(oldest, (30, vec![3_630.0, 3_660.0]));
        assert_eq!(line(&series, Figure::Keys, 1, i64::MAX), (1, vec![]));
    }

    #[test]
    fn a_pause_of_two_hours_is_two_hours_of_the_day() {
        let mut series = Series::default();
        series.record(at(0), [0.0; FIGURES]);
        series.record(at(7_200), [0.0; FIGURES]);
        assert_eq!(series.day.len() * DAY_INTERVAL, 7_200);
    }

    #[test]
    fn a_member_that_was_frozen_keeps_its_time_axis() {
        let mut series = Series::default();
        for (second, count) in [(5, 1_000.0), (6, 1_010.0), (9, 1_016.0)] {
            series.record(at(second), [count; FIGURES]);
        }
        assert_eq!(line(&series, Figure::Changes, 0, 0).1, [10.0, 2.0, 2.0, 2.0]);
    }
}
