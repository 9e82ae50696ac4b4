//! Rebuilds the state at a restore point from a full backup and the log after it.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::{Catalog, Content, Hole, Piece, Point, Series, log_piece};
use crate::codec::DecodeError;
use crate::limits;
use crate::raft::{Entry, Index};
use crate::store::State;
use crate::store::checkpoint::{Loader, Verifier};
use crate::time::WallTime;

/// No log piece is larger: it is closed after the read that fills it.
const LOG_BYTES_MAX: usize = 4 * limits::UNCOMMITTED_BYTES_MAX;

/// The restore point that is wanted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    /// The end of the backup.
    Latest,
    /// The state before the first write that is later than this.
    Time(WallTime),
    /// The state right after the write that made this v3 revision.
    Revision(i64),
}

impl Goal {
    /// Whether a restore can start from this full backup.
    pub(super) fn follows(self, full: &Piece) -> bool {
        match (self, full.content) {
            (Self::Time(time), _) => full.end.time <= time,
            (Self::Revision(wanted), Content::Full { revision, .. }) => revision <= wanted,
            _ => true,
        }
    }
}

/// Where pieces are read from.
pub trait Source {
    /// Passes the decrypted bytes of a piece to `take`, in parts of any size.
    ///
    /// # Errors
    /// Why the piece cannot be read, or the first error of `take`.
    fn read(
        &mut self,
        piece: &Piece,
        take: &mut dyn FnMut(Bytes) -> Result<(), String>,
    ) -> Result<(), String>;
}

/// A piece that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damaged {
    /// Which.
    pub piece: Piece,
    /// Why.
    pub reason: String,
}

/// The state at a restore point.
#[derive(Debug)]
pub struct Restored {
    /// It has no unfinished work.
    pub state: State,
    /// The point that it stands at.
    pub point: Point,
    /// False if the backup ends before the wanted time, and so may lack writes.
    pub is_exact: bool,
    /// Damaged pieces that other pieces have made up for.
    pub damaged: Vec<Damaged>,
}

/// Why a goal cannot be restored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RestoreError {
    /// It lies before this full backup, which is the oldest; none if there is no full backup.
    TooEarly(Option<Piece>),
    /// Two clusters wrote these series at the same time.
    Ambiguous(Series, Series),
    /// The pieces do not reach it.
    Unreached {
        /// The last point before it that can be restored, and its revision.
        last: Option<(Point, i64)>,
        /// The pieces that could not be used.
        damaged: Vec<Damaged>,
        /// The entries that no piece has.
        hole: Option<Box<Hole>>,
    },
}

fn reason(error: DecodeError) -> String {
    error.rule.into()
}

/// Checks a piece by the code that a restore uses, without keeping its keys and values.
///
/// # Errors
/// Why it cannot be restored.
pub fn verify(piece: &Piece, source: &mut dyn Source) -> Result<(), String> {
    if piece.taken().is_none() {
        return read_log(piece, source).map(drop);
    }
    let mut verifier = Verifier::new();
    source.read(piece, &mut |bytes| verifier.feed(bytes).map_err(reason))?;
    let (at, remains) = verifier.finish().map_err(reason)?;
    check_name(piece, Point { index: at.index, term: at.term, time: remains.stamp() })
}

/// Loads a full backup.
///
/// # Errors
/// Why it cannot be restored.
pub fn load(piece: &Piece, source: &mut dyn Source) -> Result<State, String> {
    let mut loader = Loader::new(limits::SLICE_KEYS);
    source.read(piece, &mut |bytes| loader.feed(bytes).map_err(reason))?;
    let (at, mut state) = loader.finish().map_err(reason)?;
    check_name(piece, Point { index: at.index, term: at.term, time: state.stamp() })?;
    state.finish_work();
    Ok(state)
}

fn check_name(piece: &Piece, found: Point) -> Result<(), String> {
    if found == piece.end { Ok(()) } else { Err("its content does not match its name".into()) }
}

fn read_log(piece: &Piece, source: &mut dyn Source) -> Result<(Point, Vec<Entry>), String> {
    let mut all = BytesMut::new();
    source.read(piece, &mut |bytes| {
        all.extend_from_slice(&bytes);
        if all.len() > LOG_BYTES_MAX { Err("it is too large".into()) } else { Ok(()) }
    })?;
    log_piece::decode(piece, &all.freeze()).map_err(reason)
}

/// Restores a goal from a series. An older full backup stands in for a damaged one, and overlapping
/// log pieces stand in for each other.
///
/// # Errors
/// See [`RestoreError`].
pub fn restore(
    catalog: &Catalog,
    series: Series,
    goal: Goal,
    source: &mut dyn Source,
) -> Result<Restored, RestoreError> {
    let mut damaged = Vec::new();
    let loaded = catalog.fulls(series).rev().filter(|full| goal.follows(full)).find_map(|full| {
        let failed = |reason| damaged.push(Damaged { piece: *full, reason });
        Some((full, load(full, source).map_err(failed).ok()?))
    });
    let Some((full, state)) = loaded else {
        return Err(RestoreError::Unreached { last: None, damaged, hole: None });
    };
    let mut replay = Replay { state, point: full.end, goal, has_arrived: false };
    replay.has_arrived = goal == Goal::Revision(replay.state.revision());
    let mut is_cut = false;
    for (after, piece) in catalog.logs_after(series, full.end.index) {
        if !replay.has_arrived && (after..piece.end.index).contains(&replay.point.index) {
            let applied = read_log(piece, source).and_then(|read| replay.apply(read));
            is_cut = applied.is_err();
            damaged.extend(applied.err().map(|reason| Damaged { piece: *piece, reason }));
        }
    }
    let Replay { state, point, has_arrived, .. } = replay;
    let complete_until = point.time.max(full.made());
    let is_exact = has_arrived || matches!(goal, Goal::Time(time) if time <= complete_until);
    let end = catalog.pieces_of(series).last().map_or(Index(0), |piece| piece.end.index);
    if is_exact || point.index == end && !matches!(goal, Goal::Revision(_)) {
        return Ok(Restored { state, point, is_exact: is_exact || goal == Goal::Latest, damaged });
    }
    let hole = catalog.hole_after(series, point).filter(|_| !is_cut).map(Box::new);
    Err(RestoreError::Unreached { last: Some((point, state.revision())), damaged, hole })
}

/// A state on its way to a goal.
struct Replay {
    state: State,
    point: Point,
    goal: Goal,
    has_arrived: bool,
}

impl Replay {
    /// Applies the entries of a log piece that are new, up to the goal.
    fn apply(&mut self, (start, entries): (Point, Vec<Entry>)) -> Result<(), String> {
        let (known, new) =
            entries.split_at(entries.partition_point(|it| it.index <= self.point.index));
        if known.iter().fold(start, Point::after) != self.point {
            return Err("it belongs to another history than the piece before it".into());
        }
        for entry in new {
            let next = self.point.after(entry);
            self.has_arrived |= matches!(self.goal, Goal::Time(time) if next.time > time);
            if self.has_arrived {
                break;
            }
            self.state.apply(entry).map_err(|_| "it needs a newer version of Quorra")?;
            self.state.finish_work();
            self.point = next;
            self.has_arrived = self.goal == Goal::Revision(self.state.revision());
        }
        Ok(())
    }
}
