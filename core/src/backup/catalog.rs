//! What a backup target holds, judged by the names of its files.
//!
//! A *piece* is a backup file: a full backup, or a run of log entries. A *series* is a chain of pieces
//! without gaps. A *history* is a cluster's log since a bootstrap, a restore or `--force-new-cluster`. A
//! *note* is an empty file whose name records a fact about a series. A *heartbeat* is a file in which a
//! leader records that the series was complete at some time. The *floor* is the entry from which retention
//! keeps every restore point.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;

use super::note::{EXPIRED, Extent, Fact, Heartbeat, Label, Note};
use super::piece::{MARKER_SUFFIX, TEMPORARY_SUFFIX};
use super::{Content, Listing, Piece, Point, Series};
use crate::history::HistoryId;
use crate::raft::Index;
use crate::time::WallTime;

/// The pieces and notes in a target. Files with other names are ignored.
#[derive(Clone, Debug, Default)]
pub struct Catalog {
    /// Log pieces and verified full backups, by series and then by their end.
    pieces: Vec<Piece>,
    /// Sorted.
    notes: Vec<Note>,
    /// Full backups without a `.verified` marker file.
    pub(super) unmarked: Vec<Piece>,
    /// Full backups of which only the marker is left.
    pub(super) vanished: Vec<Piece>,
    /// Unfinished uploads: the series, the last log index in the file's name, and that name.
    pub(super) temporary: Vec<(Series, Index, String)>,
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

impl fmt::Display for Hole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (first, last) = (self.after.index.0.saturating_add(1), self.last.0);
        match first {
            1 => write!(
                f,
                "the full backup before entry {}, or its .verified file, is missing",
                last.saturating_add(1)
            ),
            _ => write!(f, "the log piece with the entries {first} to {last} is missing"),
        }
    }
}

/// The series and the last log index in the name of a temporary file. The index may be zero for a note.
fn parse_temporary(name: &str) -> Option<(Series, Index)> {
    let (stem, _) = name.strip_suffix(TEMPORARY_SUFFIX)?.rsplit_once('.')?;
    if let Some(piece) = Piece::parse(stem.strip_suffix(MARKER_SUFFIX).unwrap_or(stem)) {
        return Some((piece.series, piece.end.index));
    }
    Note::parse(stem).map(|note| match note.fact {
        Fact::Heartbeat(Heartbeat { index, .. }) | Fact::Clock(index, _) => (note.series, index),
        _ => (note.series, Index(0)),
    })
}

impl Catalog {
    /// Builds a catalog from file names in any order.
    pub fn of<'a>(names: impl IntoIterator<Item = &'a str>) -> Self {
        let names = BTreeSet::from_iter(names);
        let mut catalog = Self::default();
        for name in &names {
            let temporary = parse_temporary(name);
            catalog.temporary.extend(temporary.map(|(series, at)| (series, at, (*name).into())));
            catalog.notes.extend(Note::parse(name));
            let marked = name.strip_suffix(MARKER_SUFFIX);
            let Some(piece) = Piece::parse(marked.unwrap_or(name)) else { continue };
            match (piece.content, marked) {
                (Content::Log { .. }, None) => catalog.pieces.push(piece),
                (Content::Log { .. }, Some(_)) => {}
                (_, None) if names.contains(&*piece.marker()) => catalog.pieces.push(piece),
                (_, None) => catalog.unmarked.push(piece),
                (_, Some(full)) if names.contains(full) => {}
                (_, Some(_)) => catalog.vanished.push(piece),
            }
        }
        catalog.pieces.sort_unstable();
        catalog.notes.sort_unstable();
        catalog
    }

    /// Builds a catalog from a target's listing.
    #[must_use]
    pub fn of_listing(files: &Listing) -> Self {
        Self::of(files.keys().map(String::as_str))
    }

    /// The same catalog without some pieces.
    pub(super) fn without(&self, is_left_out: impl Fn(&Piece) -> bool) -> Self {
        let mut catalog = self.clone();
        catalog.pieces.retain(|piece| !is_left_out(piece));
        catalog
    }

    /// Whether the target has this piece. A full backup also needs its `.verified` marker.
    #[must_use]
    pub fn has(&self, piece: &Piece) -> bool {
        self.pieces.binary_search(piece).is_ok()
    }

    /// All log pieces and verified full backups.
    #[must_use]
    pub fn pieces(&self) -> &[Piece] {
        &self.pieces
    }

    /// Forgets the series that `keeps` rejects.
    pub fn retain(&mut self, keeps: impl Fn(&Series) -> bool) {
        for pieces in [&mut self.pieces, &mut self.unmarked, &mut self.vanished] {
            pieces.retain(|piece| keeps(&piece.series));
        }
        self.notes.retain(|note| keeps(&note.series));
        self.temporary.retain(|(series, ..)| keeps(series));
    }

    /// The series that any file belongs to, including those without a piece.
    #[must_use]
    pub fn all_series(&self) -> BTreeSet<Series> {
        let others = self.unmarked.iter().chain(&self.vanished).map(|piece| piece.series);
        self.series().chain(others).chain(self.notes.iter().map(|note| note.series)).collect()
    }

    /// All files of a series, in a safe order for deletion. If the deletion is interrupted, the remaining
    /// files still name their history, and are not mistaken for a complete series.
    #[must_use]
    pub fn files_of(&self, series: Series) -> Vec<String> {
        let is_own = |piece: &&Piece| piece.series == series;
        let temporary = self.temporary.iter().filter(|it| it.0 == series).map(|it| it.2.clone());
        let pieces = self.pieces_of(series).iter().flat_map(|piece| {
            piece.taken().map(|_| piece.marker()).into_iter().chain([piece.to_string()])
        });
        temporary
            .chain(self.unmarked.iter().filter(is_own).map(Piece::to_string))
            .chain(pieces)
            .chain(self.vanished.iter().filter(is_own).map(Piece::marker))
            .chain(self.notes_of(series).iter().rev().map(Note::to_string))
            .collect()
    }

    pub(super) fn notes_of(&self, series: Series) -> &[Note] {
        let start = self.notes.partition_point(|note| note.series < series);
        &self.notes[start..self.notes.partition_point(|note| note.series <= series)]
    }

    pub(super) fn has_note(&self, note: &Note) -> bool {
        self.notes.binary_search(note).is_ok()
    }

    pub(super) fn change_notes(&mut self, added: &[Note], removed: &[Note]) {
        self.notes.retain(|note| !removed.contains(note));
        self.notes.extend(added);
        self.notes.sort_unstable();
    }

    /// The daily and weekly full backups of which only a note is left. Only their indexes and the times
    /// at which they were taken are known.
    pub(super) fn lost_fulls(&self, series: Series) -> Vec<Piece> {
        let present = BTreeSet::from_iter(self.fulls(series).map(Note::keeping));
        let lost = self.notes_of(series).iter().filter_map(|note| match note.fact {
            Fact::Kept(index, taken) if !present.contains(note) => {
                let end = Point { index, ..Point::default() };
                let content = Content::Full { taken, revision: 0 };
                Some(Piece { series, end, content, is_encrypted: false })
            }
            _ => None,
        });
        lost.collect()
    }

    pub(super) fn label(&self, series: Series) -> Option<Label> {
        match self.notes_of(series).first()?.fact {
            Fact::Label(label) => Some(label),
            _ => None,
        }
    }

    /// The history of a series, and its parent. None if the series does not name them.
    #[must_use]
    pub fn history(&self, series: Series) -> Option<(HistoryId, Option<HistoryId>)> {
        self.label(series).map(|it| (it.branch.history, it.parent.map(|parent| parent.history)))
    }

    /// The heartbeats of a series, oldest first.
    pub(super) fn heartbeats(&self, series: Series) -> impl DoubleEndedIterator<Item = Heartbeat> {
        self.notes_of(series).iter().filter_map(Note::heartbeat)
    }

    pub(super) fn floor(&self, series: Series) -> Option<Index> {
        self.notes_of(series).iter().rev().find_map(|note| match note.fact {
            Fact::Floor(index) => Some(index),
            _ => None,
        })
    }

    /// The furthest position that any file of a series mentions. Its pieces may no longer reach that far.
    pub(super) fn extent(&self, series: Series) -> Extent {
        let others = self.unmarked.iter().chain(&self.vanished).filter(|it| it.series == series);
        let pieces = self.pieces_of(series).iter().chain(others);
        let pieces = pieces.map(|it| Extent { index: it.end.index, term: it.end.term, uptime: 0 });
        let heartbeats = self.heartbeats(series);
        let heartbeats =
            heartbeats.map(|Heartbeat { index, term, uptime, .. }| Extent { index, term, uptime });
        let floor = self.floor(series).filter(|floor| *floor != EXPIRED).unwrap_or_default();
        pieces.chain(heartbeats).fold(Extent { index: floor, ..Extent::default() }, Extent::join)
    }

    pub(super) fn oldest_full(&self) -> Option<Piece> {
        self.pieces.iter().filter(|it| it.taken().is_some()).copied().min_by_key(Piece::start_time)
    }

    /// The series that have pieces, by the time at which they began.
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
        later.iter().filter_map(|piece| Some((piece.log_start()?, piece)))
    }

    /// The piece that the next log piece of a series must follow. None if the state at the end of that piece
    /// cannot be restored, because an earlier piece is missing.
    pub(super) fn tip_of(&self, series: Series) -> Option<Piece> {
        let floor = self.floor(series).unwrap_or_default();
        // Prefer the newest log piece even if a full backup is newer, so that the log continues without a
        // gap.
        let newest_log = self.logs_after(series, floor).next_back().map(|(_, piece)| piece);
        let first_full = || self.fulls(series).find(|full| full.end.index >= floor);
        // A series with neither a label nor a floor is from version 0.2.0, which deletes the log between
        // older full backups, so its newest one counts. Later versions write the label first: if only the
        // floor is missing, the leader stopped between the two writes.
        let piece = match self.floor(series).is_some() || self.label(series).is_some() {
            true => newest_log.or_else(first_full),
            false => newest_log.or_else(|| self.fulls(series).next_back()),
        };
        piece.copied().filter(|piece| self.reaches(series, piece.end.index))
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
        if let Some((span, heartbeat)) = spans.last_mut().zip(self.heartbeats(series).next_back())
            && heartbeat.stamp == span.end.time
        {
            span.until = span.until.max(heartbeat.time);
        }
        spans
    }

    /// Describes, for the operator, each part of a series that is missing although retention should keep it.
    #[must_use]
    pub fn losses(&self, series: Series) -> Vec<String> {
        self.losses_until(series, Index(u64::MAX))
    }

    /// Like `losses`, but ignores entries after `last`, which may have been uploaded during the listing.
    pub(super) fn losses_until(&self, series: Series, last: Index) -> Vec<String> {
        let vanished = self.vanished.iter().filter(|full| full.series == series);
        let mut losses = Vec::from_iter(vanished.map(|full| format!("{full} is missing")));
        let notes = self.lost_fulls(series).into_iter().map(|full| Note::keeping(&full));
        losses.extend(notes.map(|note| format!("the full backup that {note} records is missing")));
        let mut ends =
            self.logs_after(series, Index(0)).map(|(_, piece)| piece.end.index).peekable();
        let heartbeat = self.heartbeats(series).map(|heartbeat| heartbeat.index).max();
        // Version 0.2.0 writes no floor note. But it keeps a log piece only if a full backup precedes that
        // piece's end, so the end of the oldest log piece serves as the floor.
        let floor = self.floor(series).or_else(|| ends.peek().copied()).or(heartbeat);
        let Some(floor) = floor.filter(|floor| *floor != EXPIRED) else { return losses };
        let last = ends.chain(heartbeat).fold(floor, Index::max).min(last);
        let spans = self.spans(series);
        if !spans.iter().any(|span| (span.first.end.index..=span.end.index).contains(&floor)) {
            losses.push(Hole { after: Point::default(), last: floor }.to_string());
        }
        for span in spans.iter().filter(|span| (floor..last).contains(&span.end.index)) {
            let starts = self.logs_after(series, span.end.index).map(|(start, _)| start);
            losses.push(Hole { after: span.end, last: starts.min().unwrap_or(last) }.to_string());
        }
        losses
    }

    /// The gaps between the log pieces of a series. [`Self::losses`] also finds what is missing at the start
    /// and the end of the series.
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

    /// An upper bound on the revisions in the target. It relies on each entry adding at most one revision.
    #[must_use]
    pub fn revision_bound(&self) -> i64 {
        let unmarked = self.unmarked.iter().chain(&self.vanished).filter_map(Piece::revision);
        let bounds = self.series().filter_map(|series| self.revision_bound_of(series));
        bounds.chain(unmarked).max().unwrap_or(0)
    }

    /// An upper bound on the revisions in one series. None if it has no full backup.
    pub(super) fn revision_bound_of(&self, series: Series) -> Option<i64> {
        let full = self.fulls(series).next_back()?;
        let entries = self.extent(series).index.0 - full.end.index.0;
        Some(full.revision()?.saturating_add_unsigned(entries))
    }
}
