//! Long-term observations: how long a condition has lasted, how fast the data grows, and what uses the space.

use std::collections::{BTreeMap, VecDeque};

use quorra_core::identity::MemberId;
use quorra_core::store::v3::Store;
use quorra_core::time::{Duration, Instant};

use super::{DiskHang, Sizes};

const HOUR: Duration = Duration::from_secs(3_600);
/// The complete hours needed to estimate growth, and the hours that are kept.
const HOURS_MIN: usize = 3;
const HOURS_MAX: usize = 48;
/// The pause between the end of one key scan and the start of the next.
const SCAN_PAUSE: Duration = Duration::from_secs(60);
const SCAN_DEPTH: usize = 2;

/// A condition that is a problem only if it persists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Condition {
    Learner,
    SlowDisk,
    /// The link to this peer is slow.
    SlowLink(MemberId),
}

/// The result of a key scan, in bytes of live keys and values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Usage {
    pub(crate) present: u64,
    pub(crate) largest_prefix: u64,
    ended: Instant,
}

/// Long-term observations, updated once a second.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Trends {
    /// `None` until a scan has finished, and while there is too little data to need one.
    pub(crate) usage: Option<Usage>,
    /// The members whose disk hangs, according to their newest report. The local member is included if its
    /// own disk hangs.
    pub(crate) disk_hangs: BTreeMap<MemberId, DiskHang>,
    scan: Option<Sizes>,
    since: BTreeMap<(MemberId, Condition), Instant>,
    /// Each hour's start and minimum data size. The minimum excludes growth that compaction reclaims.
    hours: VecDeque<(Instant, u64)>,
}

impl Trends {
    /// Records that the conditions in `holding` hold now, and that all others have ended.
    pub(crate) fn note_conditions(&mut self, now: Instant, holding: Vec<(MemberId, Condition)>) {
        let dated = |held| (held, self.since.get(&held).copied().unwrap_or(now));
        self.since = holding.into_iter().map(dated).collect();
    }

    /// How long a condition has held. Zero if it does not hold.
    pub(crate) fn lasted(&self, now: Instant, member: MemberId, condition: Condition) -> Duration {
        self.since.get(&(member, condition)).map_or(Duration::ZERO, |since| now.since(*since))
    }

    pub(crate) fn note_size(&mut self, now: Instant, bytes: u64) {
        match self.hours.back_mut() {
            Some((began, least)) if now.since(*began) < HOUR => *least = bytes.min(*least),
            _ => self.hours.push_back((now, bytes)),
        }
        if self.hours.len() > HOURS_MAX {
            self.hours.pop_front();
        }
    }

    /// The growth in bytes per hour, if any. It is the lower rate of the period's two halves, so that a
    /// single import is not taken for a trend.
    pub(crate) fn growth(&self) -> Option<u64> {
        let last = self.hours.len().checked_sub(2).filter(|last| last + 1 >= HOURS_MIN)?;
        let slope = |from: usize, to: usize| {
            self.hours[to].1.saturating_sub(self.hours[from].1) / (to - from) as u64
        };
        Some(slope(0, last / 2).min(slope(last / 2, last))).filter(|bytes| *bytes > 0)
    }

    /// Advances the key scan by a limited number of keys, if one is due. Unless `wanted`, discards the scan
    /// and its result instead.
    pub(crate) fn scan(&mut self, now: Instant, store: &Store, wanted: bool) {
        if !wanted {
            (self.scan, self.usage) = (None, None);
        } else if self.usage.is_none_or(|usage| now.since(usage.ended) >= SCAN_PAUSE) {
            let scan = self.scan.get_or_insert_with(|| Sizes::new(SCAN_DEPTH));
            if scan.advance(store) {
                let largest_prefix = scan.largest.last().map_or(0, |size| size.bytes);
                self.usage = Some(Usage { present: scan.bytes, largest_prefix, ended: now });
                self.scan = None;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_an_import_nor_what_is_compacted_again_is_growth() {
        let growth = |size: fn(u64) -> u64| {
            let mut trends = Trends::default();
            for minute in 0..600 {
                trends.note_size(Instant(minute * 60_000_000_000), size(minute));
            }
            trends.growth()
        };
        assert_eq!(growth(|minute| minute * 10), Some(600));
        assert_eq!(growth(|minute| minute % 45 * 1_000), None);
        assert_eq!(growth(|minute| if minute < 400 { 0 } else { 1 << 30 }), None);
    }
}
