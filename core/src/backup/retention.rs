//! Which pieces may be deleted.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::ops::Range;

use super::{Catalog, Piece, Series};
use crate::raft::Index;
use crate::time::{Duration, WallTime};

const HOUR: i64 = 3_600_000_000_000;
const DAY: i64 = 24 * HOUR;
const WEEK: i64 = 7 * DAY;
/// A file that is unfinished for longer has been abandoned.
const UPLOAD_TIME: Duration = Duration::from_secs(3_600);

/// `--backup-keep`
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    /// Every point in this time before the newest full backup stays restorable.
    pub window: Duration,
    /// The first full backup of so many days is kept. Days without a backup do not count.
    pub days: usize,
    /// The same for weeks.
    pub weeks: usize,
}

impl Catalog {
    /// The files of a cluster that no kept restore point needs, now that its leader has stored the
    /// full backup `stored`. Deleting them in this order leaves a valid backup after each step.
    ///
    /// Ages count from `stored`, and not from the latest time in the target: a leader with a wrong
    /// clock may have written that.
    #[must_use]
    pub fn obsolete(&self, stored: &Piece, retention: Retention) -> Vec<String> {
        let (cluster, Some(now)) = (stored.series.cluster, stored.taken()) else {
            return Vec::new();
        };
        let own = || self.pieces().iter().filter(|piece| piece.series.cluster == cluster);
        let window = now - retention.window..now;
        let mut kept = BTreeSet::<&Piece>::new();
        for (period, count) in [(DAY, retention.days), (WEEK, retention.weeks)] {
            kept.extend(first_of_each(own(), period).rev().take(count));
        }
        let mut obsolete = Vec::new();
        for series in self.series().filter(|series| series.cluster == cluster) {
            let base = self
                .window_start(series, &window)
                .filter(|_| !self.has_expired(series, stored, &window));
            if let Some(base) = base {
                let later = self.fulls(series).filter(|full| *full >= base);
                kept.extend(first_of_each(later, HOUR).chain([base]));
                kept.extend(self.spans(series).iter().filter_map(|span| {
                    self.fulls(series).find(|full| **full == span.first && *full > base)
                }));
                kept.extend(self.fulls(series).next_back());
            }
            let fulls = self.fulls(series).filter(|full| !kept.contains(full));
            let fulls = fulls.flat_map(|full| [full.marker(), full.to_string()]);
            let needed = base.map_or(Index(u64::MAX), |base| base.end.index);
            let logs = self.logs_after(series, Index(0)).map(|(_, piece)| piece);
            let logs = logs.filter(|log| log.end.index <= needed).map(Piece::to_string);
            match base {
                Some(_) => obsolete.extend(fulls.chain(logs)),
                // From its end, so that no log piece is left without the pieces before it.
                None => obsolete.extend(logs.rev().chain(fulls)),
            }
        }
        let is_abandoned =
            |it: &Piece| it.series.cluster == cluster && it.made() <= now - UPLOAD_TIME;
        let abandoned = self.unfinished.iter().filter(|(piece, _)| is_abandoned(piece));
        obsolete.extend(abandoned.map(|(_, name)| name.clone()));
        obsolete
    }

    /// Whether a series had ended, and another one had begun, before the window. So a long outage
    /// deletes nothing. Whatever the clocks say, a series that this leader or a later one writes to
    /// has not ended.
    fn has_expired(&self, series: Series, stored: &Piece, window: &Range<WallTime>) -> bool {
        let is_old = |it: &Piece| it.made() < window.start && it.end.term <= stored.end.term;
        // A series cannot replace another with its first full backup: the next leader may have
        // listed the target before that arrived, and continue the older series.
        let succeeds = |other: Series| {
            other.cluster == series.cluster
                && series.begun < other.begun
                && other.begun <= window.start
                && other.begun < window.end
        };
        series != stored.series
            && self.pieces_of(series).iter().all(is_old)
            && self.series().any(succeeds)
    }

    /// The oldest full backup of a series that the window needs.
    fn window_start(&self, series: Series, window: &Range<WallTime>) -> Option<&Piece> {
        let fulls = self.fulls(series).filter_map(|full| Some((full, full.taken()?)));
        // A time in the future, or an old time after a recent one, comes from a wrong clock.
        let plausible = fulls.filter(|(_, taken)| *taken <= window.end);
        let before = plausible.take_while(|(_, taken)| *taken <= window.start).last();
        before.map(|(full, _)| full).or_else(|| self.fulls(series).next())
    }
}

/// The first full backup of each period that has one, oldest first.
fn first_of_each<'a>(
    pieces: impl Iterator<Item = &'a Piece>,
    period: i64,
) -> impl DoubleEndedIterator<Item = &'a Piece> {
    let mut firsts = BTreeMap::new();
    for (piece, taken) in pieces.filter_map(|piece| Some((piece, piece.taken()?))) {
        let first = firsts.entry(taken.0.div_euclid(period)).or_insert(piece);
        if Some(taken) < first.taken() {
            *first = piece;
        }
    }
    firsts.into_values()
}
