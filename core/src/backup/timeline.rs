//! Orders the pieces of one history by log index, and finds the entry to restore for a given time.
//!
//! A *history* is a cluster's log since a bootstrap, a restore or `--force-new-cluster`. A *piece* is a
//! backup file: a full backup, or a run of log entries. A *series* is a chain of pieces without gaps. A
//! *heartbeat* is a file in which a leader records that the series was complete at some time.

use alloc::vec::Vec;

use super::note::{EXPIRED, Fact, Heartbeat, Jump};
use super::{Catalog, Hole, Piece, Point, PointName, Series};
use crate::plant::Bug;
use crate::raft::{Entry, Index};
use crate::time::WallTime;

/// The limit on log pieces that are read to locate a time. Several are needed only if the clock jumped.
const SEARCHED_MAX: usize = 16;

/// Reads a log piece, if that is possible.
type ReadLog<'a> = &'a mut dyn FnMut(&Piece) -> Option<(Point, Vec<Entry>)>;

/// The pieces, heartbeats and clock jumps of one history, merged from its series.
pub(super) struct Timeline {
    /// Sorted by last entry. Full backups without a `.verified` marker file are included, because a restore
    /// verifies them anyway.
    pieces: Vec<Piece>,
    heartbeats: Vec<Heartbeat>,
    jumps: Vec<Jump>,
    /// Before this entry, retention keeps only single full backups.
    floor: Index,
    /// The last entry that any file mentions.
    pub(super) last: Index,
}

/// Where a restore to some time could stop: an entry stamped at or before that time, whose successor is
/// stamped later or is not in the backup.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cut {
    pub(super) index: Index,
    /// False if entries that the backup lacks could also precede that time.
    pub(super) is_certain: bool,
}

impl Timeline {
    pub(super) fn of(catalog: &Catalog, series: &[Series]) -> Self {
        let pieces = catalog.pieces().iter().chain(&catalog.unmarked);
        let mut pieces = Vec::from_iter(pieces.filter(|it| series.contains(&it.series)).copied());
        pieces.sort_by_key(|piece| (piece.end.index, catalog.has(piece), piece.content));
        let all = || series.iter().copied();
        let jumps = all().flat_map(|it| catalog.notes_of(it)).filter_map(|note| match note.fact {
            Fact::Clock(_, jump) => Some(jump),
            _ => None,
        });
        let floors = all().map(|it| catalog.floor(it).unwrap_or_default());
        Self {
            pieces,
            heartbeats: all().flat_map(|it| catalog.heartbeats(it)).collect(),
            jumps: jumps.collect(),
            floor: floors.min().unwrap_or(EXPIRED),
            last: all().map(|it| catalog.extent(it).index).max().unwrap_or_default(),
        }
    }

    pub(super) fn fulls(&self) -> impl DoubleEndedIterator<Item = &Piece> {
        self.pieces.iter().filter(|piece| piece.taken().is_some())
    }

    /// The name of the point after an entry, unless that precedes all full backups.
    pub(super) fn name(&self, index: Index) -> Option<PointName> {
        let base = self.fulls().rfind(|full| full.end.index <= index)?;
        Some(PointName::new(base.series, index))
    }

    fn after(&self, index: Index) -> &[Piece] {
        &self.pieces[self.pieces.partition_point(|piece| piece.end.index <= index)..]
    }

    /// The log pieces that end after an index, each with the index before its first entry.
    pub(super) fn logs_after(&self, index: Index) -> impl Iterator<Item = (Index, &Piece)> {
        self.after(index).iter().filter_map(|piece| Some((piece.log_start()?, piece)))
    }

    /// Whether the gapless log after `full` has enough entries to reach `revision`. An entry adds at most one
    /// revision.
    pub(super) fn may_lead_to(&self, full: &Piece, revision: i64) -> bool {
        let start = full.end.index;
        let end = self
            .logs_after(start)
            .fold(start, |end, (after, piece)| if after <= end { piece.end.index } else { end });
        full.revision()
            .is_some_and(|first| first.saturating_add_unsigned(end.0 - start.0) >= revision)
    }

    /// The revision of the oldest full backup among the pieces that are searched for `time`. The timestamps
    /// of earlier revisions are ignored.
    pub(super) fn first_revision_around(&self, time: WallTime) -> Option<i64> {
        self.around(time).iter().find_map(Piece::revision)
    }

    /// The entries right after a point that no piece holds, if there are any.
    pub(super) fn hole_after(&self, after: Point) -> Option<Hole> {
        let starts =
            self.after(after.index).iter().map(|it| it.log_start().unwrap_or(it.end.index));
        let last = starts.min().unwrap_or(self.last);
        (last > after.index).then_some(Hole { after, last })
    }

    /// A piece that ends at the index of this point, but with another entry.
    pub(super) fn contradiction(&self, point: Point) -> Option<&Piece> {
        self.pieces.iter().find(|piece| piece.end.index == point.index && piece.end != point)
    }

    /// The time up to which the cluster is known to have been idle after this point.
    pub(super) fn idle_until(&self, point: Point) -> WallTime {
        let is_there = |it: &&Heartbeat| it.index <= point.index && it.stamp == point.time;
        let heartbeat = self.heartbeats.iter().filter(is_there).max().map(|it| it.time);
        let taken = self.fulls().filter(|full| full.end == point).filter_map(Piece::taken);
        taken.chain(heartbeat).fold(point.time, WallTime::max)
    }

    /// Until when the history is known to have run.
    pub(super) fn until(&self) -> Option<WallTime> {
        let heartbeat = self.heartbeats.iter().max().map(|heartbeat| heartbeat.time);
        self.pieces.last().map(|piece| self.idle_until(piece.end)).max(heartbeat)
    }

    /// The pieces in which `time` is searched: those from `floor` on if they reach back to `time`, and
    /// otherwise all. So a wrong clock in an old daily backup cannot affect a recent time.
    fn around(&self, time: WallTime) -> &[Piece] {
        let window = &self.pieces[self.pieces.partition_point(|it| it.end.index < self.floor)..];
        if window.iter().any(|piece| piece.start_time() <= time) { window } else { &self.pieces }
    }

    /// Whether a leader has recorded a clock jump over `time`, or the timestamps of successive pieces go
    /// backwards across it.
    pub(super) fn jumps_around(&self, time: WallTime) -> bool {
        let stamped = self.around(time).iter().filter(|piece| piece.end.time.0 > 0);
        self.jumps.iter().any(|jump| (jump.from..=jump.to).contains(&time))
            || !stamped.is_sorted_by_key(|piece| piece.end.time > time)
    }

    /// The positions at which the log's timestamps cross `time`. With a correct clock there is at most one.
    pub(super) fn cuts(&self, time: WallTime, read: ReadLog<'_>) -> Vec<Cut> {
        let pieces = self.around(time);
        let next = pieces.iter().skip(1).map(|piece| Some(piece.end)).chain([None]);
        let (mut cuts, mut searched) = (Vec::new(), 0);
        for (piece, next) in pieces.iter().zip(next) {
            let start = piece.end;
            let passes = piece.start_time() <= time && next.is_none_or(|next| next.time > time);
            // A clock that has gone back may have passed the time within this piece.
            let goes_back = next.is_some_and(|next| next.time < start.time);
            let is_searched =
                passes && cuts.len() < SEARCHED_MAX || goes_back && searched < SEARCHED_MAX;
            if !is_searched {
                continue;
            }
            searched += 1;
            let mut logs = self.logs_after(start.index).filter(|(after, _)| *after <= start.index);
            match logs.find_map(|(_, piece)| read(piece)).zip(next) {
                Some(((_, entries), next)) => {
                    cuts.extend(cuts_in(&entries, start, next.index, time));
                }
                None if passes => {
                    cuts.push(Cut {
                        index: start.index,
                        is_certain: time <= self.idle_until(start),
                    });
                }
                None => {}
            }
        }
        cuts
    }
}

/// The cuts among the entries after `start`, up to `last`.
fn cuts_in(entries: &[Entry], start: Point, last: Index, time: WallTime) -> Vec<Cut> {
    let (mut point, mut cuts) = (start, Vec::new());
    let is_later = |point: Point| match Bug::RestoreTimeOffByOne.is_planted() {
        true => point.time >= time,
        false => point.time > time,
    };
    for entry in entries.iter().filter(|entry| start.index < entry.index && entry.index <= last) {
        let next = point.after(entry);
        if !is_later(point) && is_later(next) {
            cuts.push(Cut { index: point.index, is_certain: true });
        }
        point = next;
    }
    cuts
}
