//! What a target holds, judged by the names of its files.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;

use super::piece::{MARKER_SUFFIX, TEMPORARY_SUFFIX};
use super::{Content, Goal, Piece, Point, RestoreError, Series};
use crate::identity::ClusterId;
use crate::raft::Index;
use crate::time::WallTime;

/// The pieces in a target. Files with other names are ignored.
#[derive(Clone, Debug, Default)]
pub struct Catalog {
    /// Log pieces and verified full backups, by series and then by their end.
    pieces: Vec<Piece>,
    /// Temporary files, full backups without a marker, and markers without a full backup.
    pub(super) unfinished: Vec<(Piece, String)>,
}

/// Where a series ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tip {
    /// The piece that reaches furthest.
    pub piece: Piece,
    /// When the newest full backup of the series was taken.
    pub last_full: WallTime,
}

/// A range of a series in which every entry can be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    /// The full backup that it starts with.
    pub first: Piece,
    /// Its last point.
    pub end: Point,
    /// It holds every write up to this time, which may be later than its last write.
    pub until: WallTime,
}

/// Entries that a series should have, and does not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hole {
    /// The last point before them.
    pub after: Point,
    /// The last of them.
    pub last: Index,
}

impl Catalog {
    /// From a listing in any order.
    pub fn of<'a>(names: impl IntoIterator<Item = &'a str>) -> Self {
        let names = BTreeSet::from_iter(names);
        let mut catalog = Self::default();
        for name in &names {
            if let Some((stem, _)) =
                name.strip_suffix(TEMPORARY_SUFFIX).and_then(|it| it.rsplit_once('.'))
            {
                let piece = Piece::parse(stem.strip_suffix(MARKER_SUFFIX).unwrap_or(stem));
                catalog.unfinished.extend(piece.map(|piece| (piece, String::from(*name))));
                continue;
            }
            let marked = name.strip_suffix(MARKER_SUFFIX);
            let Some(piece) = Piece::parse(marked.unwrap_or(name)) else { continue };
            match (piece.content, marked) {
                (Content::Log { .. }, None) => catalog.pieces.push(piece),
                (Content::Log { .. }, Some(_)) => {}
                (_, None) if names.contains(&*piece.marker()) => catalog.pieces.push(piece),
                (_, Some(full)) if names.contains(full) => {}
                _ => catalog.unfinished.push((piece, String::from(*name))),
            }
        }
        catalog.pieces.sort_unstable();
        catalog
    }

    /// All pieces that count.
    #[must_use]
    pub fn pieces(&self) -> &[Piece] {
        &self.pieces
    }

    /// Forgets the series that `keeps` rejects.
    pub fn retain(&mut self, keeps: impl Fn(&Series) -> bool) {
        self.pieces.retain(|piece| keeps(&piece.series));
    }

    /// All series, oldest first.
    pub fn series(&self) -> impl Iterator<Item = Series> {
        self.pieces.chunk_by(|a, b| a.series == b.series).map(|pieces| pieces[0].series)
    }

    /// The pieces of a series, in the order of their ends.
    #[must_use]
    pub fn pieces_of(&self, series: Series) -> &[Piece] {
        let start = self.pieces.partition_point(|piece| piece.series < series);
        &self.pieces[start..self.pieces.partition_point(|piece| piece.series <= series)]
    }

    /// The full backups of a series, oldest first.
    pub fn fulls(&self, series: Series) -> impl DoubleEndedIterator<Item = &Piece> {
        self.pieces_of(series).iter().filter(|piece| piece.taken().is_some())
    }

    /// The log pieces of a series that end after an index, each with the index before its first entry.
    pub(super) fn logs_after(
        &self,
        series: Series,
        index: Index,
    ) -> impl DoubleEndedIterator<Item = (Index, &Piece)> {
        let pieces = self.pieces_of(series);
        let later = &pieces[pieces.partition_point(|piece| piece.end.index <= index)..];
        later.iter().filter_map(|piece| match piece.content {
            Content::Log { after } => Some((after, piece)),
            Content::Full { .. } => None,
        })
    }

    /// The end of the cluster's most recent series, unless a piece that leads there is missing.
    #[must_use]
    pub fn tip(&self, cluster: ClusterId) -> Option<Tip> {
        let own = self.series().filter(|series| series.cluster == cluster);
        let last = own.filter_map(|series| self.pieces_of(series).last());
        let series = last.max_by_key(|piece| (piece.end.time, piece.end.index))?.series;
        let last_full = self.fulls(series).filter_map(Piece::taken).max()?;
        // The log may lag behind the newest full backup, and is continued from its own end.
        let newest_log = self.logs_after(series, Index(0)).next_back().map(|(_, piece)| piece);
        let piece = *newest_log.or_else(|| self.fulls(series).next_back())?;
        self.reaches(series, piece.end.index).then_some(Tip { piece, last_full })
    }

    /// Whether a series has all pieces that restore this entry or a later one.
    #[must_use]
    pub fn reaches(&self, series: Series, index: Index) -> bool {
        self.spans(series).last().is_some_and(|span| span.end.index >= index)
    }

    /// The ranges of a series that can be restored if their pieces are intact, oldest first.
    #[must_use]
    pub fn spans(&self, series: Series) -> Vec<Span> {
        let mut spans: Vec<Span> = Vec::new();
        for full in self.fulls(series) {
            let taken = full.taken().unwrap_or_default();
            if let Some(span) = spans.last_mut().filter(|span| span.end.index >= full.end.index) {
                span.until = span.until.max(taken);
                continue;
            }
            let mut end = full.end;
            for (after, piece) in self.logs_after(series, end.index) {
                if after <= end.index {
                    end = piece.end;
                }
            }
            spans.push(Span { first: *full, end, until: end.time.max(taken) });
        }
        spans
    }

    /// The first entries that are missing after a point, if a later piece shows that there are any.
    pub(super) fn hole_after(&self, series: Series, after: Point) -> Option<Hole> {
        let starts = self.logs_after(series, after.index).map(|(start, _)| start);
        let fulls = self.fulls(series).map(|full| full.end.index);
        let last = starts.chain(fulls).filter(|index| *index > after.index).min()?;
        Some(Hole { after, last })
    }

    /// The log pieces that a series has lost. Retention leaves no such holes. A former leader's upload
    /// that arrives after its neighbours were deleted shows as one, until it is deleted too.
    #[must_use]
    pub fn holes(&self, series: Series) -> Vec<Hole> {
        let logs = Vec::from_iter(self.logs_after(series, Index(0)));
        let mut start = Index(u64::MAX);
        let mut holes = Vec::new();
        for pair in logs.windows(2).rev() {
            start = start.min(pair[1].0);
            holes.extend(
                (start > pair[0].1.end.index).then(|| Hole { after: pair[0].1.end, last: start }),
            );
        }
        let start = logs.first().map_or(Index(0), |(first, _)| start.min(*first));
        let newest = self.fulls(series).next_back().map_or_else(Point::default, |full| full.end);
        holes.extend((start > newest.index).then_some(Hole { after: newest, last: start }));
        holes.reverse();
        holes
    }

    /// No revision in the target is higher: an entry adds at most one.
    #[must_use]
    pub fn revision_bound(&self) -> i64 {
        self.series().map(|series| self.revision_bound_of(series)).max().unwrap_or(0)
    }

    fn revision_bound_of(&self, series: Series) -> i64 {
        let last = self.pieces_of(series).last().map_or(0, |piece| piece.end.index.0);
        match self.fulls(series).next_back() {
            Some(Piece { end, content: Content::Full { revision, .. }, .. }) => {
                revision.saturating_add_unsigned(last - end.index.0)
            }
            _ => 0,
        }
    }

    /// The series that was current at a goal.
    ///
    /// # Errors
    /// If no full backup is old enough, or two clusters wrote to the target at that time.
    pub fn choose(&self, goal: Goal) -> Result<Series, RestoreError> {
        let end = |series| self.pieces_of(series).last().map(|it| it.end.time).unwrap_or_default();
        let reached = |series| match goal {
            Goal::Time(time) => end(series).min(time),
            Goal::Latest | Goal::Revision(_) => end(series),
        };
        // Among equals the oldest wins, because a later one started from a state that is older still.
        let rank = |series: &Series| {
            let may_have = match goal {
                Goal::Revision(revision) => self.revision_bound_of(*series) >= revision,
                Goal::Latest | Goal::Time(_) => true,
            };
            (may_have, reached(*series), core::cmp::Reverse(series.begun))
        };
        let usable =
            || self.series().filter(|series| self.fulls(*series).any(|it| goal.follows(it)));
        let Some(chosen) = usable().max_by_key(rank) else {
            let fulls = self.pieces.iter().filter(|piece| piece.taken().is_some());
            return Err(RestoreError::TooEarly(fulls.min_by_key(|piece| piece.end.time).copied()));
        };
        let overlaps = |other: &Series| {
            other.cluster != chosen.cluster
                && other.begun.max(chosen.begun) < end(*other).min(reached(chosen))
        };
        usable()
            .find(overlaps)
            .map_or(Ok(chosen), |other| Err(RestoreError::Ambiguous(chosen, other)))
    }
}
