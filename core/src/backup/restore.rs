//! Rebuilds the state at a point of one history, from a full backup and the log after it.
//!
//! A *history* is a cluster's log since a bootstrap, a restore or `--force-new-cluster`. A *piece* is a
//! backup file: a full backup, or a run of log entries. A *series* is a chain of pieces without gaps.

use alloc::boxed::Box;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::reading::{read_full, read_log};
use super::store::Backoff;
use super::timeline::Timeline;
use super::{Fault, Fetch, Hole, Omitted, Overview, Piece, Point, PointName, Series};
use crate::plant::Bug;
use crate::raft::{Entry, Index};
use crate::store::State;
use crate::time::WallTime;

/// The maximum number of points offered for an ambiguous time. Each one costs a replay.
const OFFERS_MAX: usize = 4;

/// The restore point that is wanted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    /// The end of the backup.
    Latest,
    /// The state before the first write that is later than this.
    Time(WallTime),
    /// The state right after the write that made this v3 revision.
    Revision(i64),
    /// The state after exactly this log entry.
    Point(PointName),
}

/// A piece that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damaged {
    /// The unusable piece.
    pub piece: Piece,
    /// Why it cannot be used.
    pub reason: String,
}

/// The state at a restore point.
#[derive(Debug)]
pub struct Restored {
    /// The restored state, with no unfinished work.
    pub state: State,
    /// The point that was restored.
    pub point: Point,
    /// False if the backup ends before the wanted time, and so may lack writes.
    pub is_exact: bool,
    /// Damaged pieces that other pieces have made up for.
    pub damaged: Vec<Damaged>,
}

/// Why a goal cannot be restored from the pieces in a target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RestoreError {
    /// The goal precedes this full backup, which is the oldest. None if there is no full backup.
    TooEarly(Option<Piece>),
    /// Two clusters wrote these series at the same time.
    Ambiguous(Series, Series),
    /// The usable pieces end before the goal.
    Unreached {
        /// The last point before the goal that can be restored, and its revision.
        last: Option<(Point, i64)>,
        /// The pieces that could not be used.
        damaged: Vec<Damaged>,
        /// The entries that no piece has.
        hole: Option<Box<Hole>>,
    },
}

/// Why a restore is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Refusal {
    /// The target cannot be listed.
    Unlisted(Fault),
    /// A piece that is needed cannot be read or decrypted. It may well be intact.
    Unreadable(Damaged),
    /// The target has no series of the given name.
    NoSuchSeries,
    /// More than one history could be meant. These are their series.
    Ambiguous(Vec<Overview>),
    /// Two clusters have written different entries to one series. This piece is one of them.
    Mixed(Piece),
    /// Two copies of a cluster have written to this series, so the wanted point may belong to either copy.
    Contested(Series),
    /// The timestamps jump around the wanted time. These points and revisions could be meant.
    ClockJump(Vec<(Point, i64)>),
    /// The backup ends before the wanted time.
    Uncovered {
        /// It holds every write until then.
        until: WallTime,
        /// Its last revision.
        revision: i64,
    },
    /// No client has written to the newest history, and it lacks these writes of the history that it was
    /// restored from. It may be a test restore that was discarded.
    Unused(Series, Omitted),
    /// Pieces are missing or damaged.
    Incomplete(RestoreError),
}

/// Where a replay ends.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stop {
    Entry(Index),
    Revision(i64),
}

/// A state onto which log entries are being replayed.
pub(super) struct Replay {
    pub(super) state: State,
    pub(super) point: Point,
    /// The full backup that it began with.
    pub(super) base: Piece,
    /// Whether any piece that it has used is not encrypted.
    pub(super) has_plaintext: bool,
    /// False if the backup ends before the wanted time.
    pub(super) is_exact: bool,
    /// The latest command timestamp among the applied entries.
    latest: WallTime,
    /// The checksums of the entries that were applied after `base`.
    checksums: Vec<u32>,
}

impl Replay {
    /// Whether another entry was applied at this index. Equal terms and timestamps do not rule that out.
    fn contradicts(&self, entry: &Entry) -> bool {
        let offset = entry.index.0.checked_sub(self.base.end.index.next().0);
        let applied = offset.and_then(|it| self.checksums.get(usize::try_from(it).ok()?));
        applied.is_some_and(|it| *it != entry.checksum)
    }

    fn has_reached(&self, stop: Stop) -> bool {
        stop == Stop::Entry(self.point.index) || stop == Stop::Revision(self.state.revision())
    }

    fn apply(&mut self, entries: &[Entry], stop: Stop) -> Result<(), Fault> {
        for entry in &entries[entries.partition_point(|it| it.index <= self.point.index)..] {
            if self.has_reached(stop) {
                break;
            }
            let unknown = |_| Fault::Damaged("it needs a newer version of Quorra".into());
            self.state.apply(entry).map_err(unknown)?;
            self.state.finish_work();
            self.checksums.push(entry.checksum);
            self.point = self.point.after(entry);
            self.latest = self.latest.max(self.point.time);
        }
        Ok(())
    }
}

/// Restores points of one history. Another piece may stand in for one that has failed, but only to
/// reach the very same point.
pub(super) struct Restorer<'a> {
    timeline: &'a Timeline,
    source: &'a mut dyn Fetch,
    backoff: Backoff,
    faults: Vec<(Piece, Fault)>,
}

impl<'a> Restorer<'a> {
    pub(super) fn new(timeline: &'a Timeline, source: &'a mut dyn Fetch) -> Self {
        Self { timeline, source, backoff: Backoff::default(), faults: Vec::new() }
    }

    /// Restores a goal. For a time after the end of the backup, it restores the end and clears `is_exact`.
    pub(super) fn restore(&mut self, goal: Goal) -> Result<Replay, Refusal> {
        match goal {
            Goal::Latest => self.restore_entry(self.timeline.last),
            Goal::Time(time) => self.restore_time(time),
            Goal::Revision(revision) => self.restore_revision(revision),
            Goal::Point(name) => self.restore_entry(name.index),
        }
    }

    pub(super) fn finish(&self, Replay { state, point, is_exact, .. }: Replay) -> Restored {
        Restored { state, point, is_exact, damaged: self.faults.iter().map(damage).collect() }
    }

    fn restore_entry(&mut self, index: Index) -> Result<Replay, Refusal> {
        let fulls = self.timeline.fulls().rev().filter(|full| full.end.index <= index);
        self.replay(fulls, Stop::Entry(index))
    }

    /// Restores the state right after the write that made `revision`.
    ///
    /// A full backup at exactly this revision may also hold later changes of users, leases and v2 keys. So it
    /// is used only if the log that leads to the revision is gone.
    fn restore_revision(&mut self, revision: i64) -> Result<Replay, Refusal> {
        let (timeline, stop) = (self.timeline, Stop::Revision(revision));
        let before = timeline.fulls().rev().filter(|full| full.revision() < Some(revision));
        let at = || timeline.fulls().filter(|full| full.revision() == Some(revision));
        let before =
            before.filter(|full| at().next().is_none() || timeline.may_lead_to(full, revision));
        match self.replay(before, stop) {
            Err(Refusal::Incomplete(_)) if at().next().is_some() => self.replay(at(), stop),
            result => result,
        }
    }

    fn restore_time(&mut self, time: WallTime) -> Result<Replay, Refusal> {
        let timeline = self.timeline;
        let cuts = timeline.cuts(time, &mut |piece| self.read(piece, read_log));
        let cut = match cuts[..] {
            [] => return Err(self.too_early()),
            [cut] if !timeline.jumps_around(time) => cut,
            _ => return Err(self.offer(cuts.iter().map(|cut| cut.index))),
        };
        let replay = self.restore_entry(cut.index)?;
        // The restored state must hold no write stamped after `time`, which a clock that was ahead can cause.
        // The log before the full backup may have gaps, so also check the times of its revisions.
        let v3 = replay.state.v3();
        let first = timeline.first_revision_around(time).unwrap_or(0).max(v3.compact_revision());
        let mut unseen = (first..replay.base.revision().unwrap_or(0)).map(|before| before + 1);
        let is_later = |revision| v3.authorship(revision).is_some_and(|it| it.time > time);
        if replay.latest > time || unseen.any(is_later) {
            return Err(Refusal::ClockJump([(replay.point, replay.state.revision())].into()));
        }
        if !cut.is_certain && cut.index < timeline.last {
            return Err(self.unreached(Some(&replay)));
        }
        Ok(Replay { is_exact: cut.is_certain, ..replay })
    }

    fn offer(&mut self, indices: impl Iterator<Item = Index>) -> Refusal {
        let replays = indices.take(OFFERS_MAX).filter_map(|index| self.restore_entry(index).ok());
        Refusal::ClockJump(replays.map(|it| (it.point, it.state.revision())).collect())
    }

    /// Starts from the first of `fulls` that can be loaded.
    fn replay(
        &mut self,
        fulls: impl Iterator<Item = &'a Piece>,
        stop: Stop,
    ) -> Result<Replay, Refusal> {
        let mut fulls = fulls.peekable();
        if fulls.peek().is_none() {
            return Err(self.too_early());
        }
        let loaded = fulls.find_map(|full| Some((*full, self.read(full, read_full)?)));
        let (base, state) = loaded.ok_or_else(|| self.unreached(None))?;
        let (point, has_plaintext) = (base.end, !base.is_encrypted);
        let (latest, checksums) = (point.time, Vec::new());
        let mut replay =
            Replay { state, point, base, has_plaintext, is_exact: true, latest, checksums };
        for (after, piece) in self.timeline.logs_after(point.index) {
            // Pieces that overlap with the last entry are read too, because all must agree on it.
            let (index, is_done) = (replay.point.index, replay.has_reached(stop));
            if after > index || piece.end.index <= index || is_done && after == index {
                continue;
            }
            let Some((start, entries)) = self.read(piece, read_log) else { continue };
            let known = entries.iter().take_while(|entry| entry.index <= index);
            if known.clone().any(|it| replay.contradicts(it))
                || known.fold(start, Point::after) != replay.point
            {
                return Err(Refusal::Mixed(*piece));
            }
            replay.has_plaintext |= !is_done && !piece.is_encrypted;
            self.faults.extend(replay.apply(&entries, stop).err().map(|fault| (*piece, fault)));
        }
        if let Some(piece) = self.timeline.contradiction(replay.point) {
            return Err(Refusal::Mixed(*piece));
        }
        let gives_up = Bug::UnreadableIsAbsent.is_planted() && self.unreadable().is_some();
        match replay.has_reached(stop) || gives_up {
            true => Ok(replay),
            false => Err(self.unreached(Some(&replay))),
        }
    }

    fn read<T>(
        &mut self,
        piece: &Piece,
        read: fn(&Piece, &mut dyn Fetch) -> Result<T, Fault>,
    ) -> Option<T> {
        if self.faults.iter().any(|(failed, _)| failed == piece) {
            return None;
        }
        let result = self.backoff.run(self.source, |source| read(piece, source));
        result.map_err(|fault| self.faults.push((*piece, fault))).ok()
    }

    fn unreadable(&self) -> Option<Damaged> {
        let is_unknown =
            |it: &&(_, Fault)| matches!(it.1, Fault::Unavailable(_) | Fault::Locked(_));
        self.faults.iter().find(is_unknown).map(damage)
    }

    fn too_early(&self) -> Refusal {
        Refusal::Incomplete(RestoreError::TooEarly(self.timeline.fulls().next().copied()))
    }

    fn unreached(&self, replay: Option<&Replay>) -> Refusal {
        if let Some(damage) = self.unreadable() {
            return Refusal::Unreadable(damage);
        }
        Refusal::Incomplete(RestoreError::Unreached {
            last: replay.map(|replay| (replay.point, replay.state.revision())),
            damaged: self.faults.iter().map(damage).collect(),
            hole: replay.and_then(|replay| self.timeline.hole_after(replay.point)).map(Box::new),
        })
    }
}

fn damage((piece, fault): &(Piece, Fault)) -> Damaged {
    Damaged { piece: *piece, reason: fault.to_string() }
}
