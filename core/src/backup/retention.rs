//! Which pieces may be deleted.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::{Catalog, Piece, Series};
use crate::identity::ClusterId;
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
    /// The files of a cluster that no kept restore point needs. Deleting them in this order leaves a
    /// valid backup after each step. The newest full backup is always kept.
    #[must_use]
    pub fn obsolete(&self, cluster: ClusterId, retention: Retention) -> Vec<String> {
        let own = || self.pieces().iter().filter(|piece| piece.series.cluster == cluster);
        let Some(newest) = own().filter_map(Piece::taken).max() else { return Vec::new() };
        let cutoff = newest - retention.window;
        let mut kept = BTreeSet::<&Piece>::new();
        for (period, count) in [(DAY, retention.days), (WEEK, retention.weeks)] {
            kept.extend(first_of_each(own(), period).rev().take(count));
        }
        let mut obsolete = Vec::new();
        for series in self.series().filter(|series| series.cluster == cluster) {
            let base = self.window_start(series, cutoff);
            if let Some(base) = base {
                let later = self.fulls(series).filter(|full| *full >= base);
                kept.extend(first_of_each(later, HOUR).chain([base]));
                kept.extend(self.spans(series).iter().filter_map(|span| {
                    self.fulls(series).find(|full| **full == span.first && *full > base)
                }));
                kept.extend(self.fulls(series).next_back());
            }
            let needed = base.map_or(Index(u64::MAX), |base| base.end.index);
            for full in self.fulls(series).filter(|full| !kept.contains(full)) {
                obsolete.extend([full.marker(), full.to_string()]);
            }
            let logs = self.logs_after(series, Index(0)).map(|(_, piece)| piece);
            obsolete.extend(logs.filter(|log| log.end.index <= needed).map(Piece::to_string));
        }
        let is_abandoned =
            |it: &Piece| it.series.cluster == cluster && it.made() <= newest - UPLOAD_TIME;
        let abandoned = self.unfinished.iter().filter(|(piece, _)| is_abandoned(piece));
        obsolete.extend(abandoned.map(|(_, name)| name.clone()));
        obsolete
    }

    /// The oldest full backup of a series that the window needs. None if the series had ended, and
    /// another one had begun, before the window. So a long outage deletes nothing.
    fn window_start(&self, series: Series, cutoff: WallTime) -> Option<&Piece> {
        let is_old = |piece: &Piece| piece.made() < cutoff;
        let succeeds = |other: Series| {
            other.cluster == series.cluster && series.begun < other.begun && other.begun <= cutoff
        };
        if self.pieces_of(series).iter().all(is_old) && self.series().any(succeeds) {
            return None;
        }
        let before = self.fulls(series).rfind(|full| full.taken() <= Some(cutoff));
        before.or_else(|| self.fulls(series).next())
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
