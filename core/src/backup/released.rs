//! The public backup API of version 0.2.0, kept for compatibility and implemented with the current code.
//!
//! A *piece* is a backup file: a full backup, or a run of log entries. A *series* is a chain of pieces
//! without gaps. A *history* is a cluster's log since a bootstrap, a restore or `--force-new-cluster`.

use alloc::string::{String, ToString};
use alloc::vec::Vec;

use bytes::Bytes;

use super::choice::candidates;
use super::restore::Restorer;
use super::retention::Planner;
use super::timeline::Timeline;
use super::{
    Catalog, Damaged, Fault, Fetch, Goal, Piece, Refusal, RestoreError, Restored, Retention,
    Series, Take, reading,
};
use crate::identity::ClusterId;
use crate::store::State;
use crate::time::{Duration, WallTime};

/// Where pieces are read from. Unlike [`Fetch`], its errors do not distinguish a damaged piece from an
/// unreachable target.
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

struct Adapter<'a>(&'a mut dyn Source);

impl Fetch for Adapter<'_> {
    fn fetch(&mut self, piece: &Piece, take: Take<'_>) -> Result<(), Fault> {
        self.0.read(piece, take).map_err(Fault::Damaged)
    }

    fn pause(&mut self, _: Duration) {}
}

/// Checks a piece by the code that a restore uses, without keeping its keys and values.
///
/// # Errors
/// Why it cannot be restored.
pub fn verify(piece: &Piece, source: &mut dyn Source) -> Result<(), String> {
    reading::check(piece, &mut Adapter(source)).map(drop).map_err(|fault| fault.to_string())
}

/// Loads a full backup.
///
/// # Errors
/// Why it cannot be restored.
pub fn load(piece: &Piece, source: &mut dyn Source) -> Result<State, String> {
    reading::read_full(piece, &mut Adapter(source)).map_err(|fault| fault.to_string())
}

/// Restores a goal from a series. [`Request::restore`](super::Request::restore) also chooses the series.
///
/// # Errors
/// See [`RestoreError`].
pub fn restore(
    catalog: &Catalog,
    series: Series,
    goal: Goal,
    source: &mut dyn Source,
) -> Result<Restored, RestoreError> {
    let (timeline, mut source) = (Timeline::of(catalog, &[series]), Adapter(source));
    let mut restorer = Restorer::new(&timeline, &mut source);
    let (last, damaged) = match restorer.restore(goal) {
        Ok(replay) => return Ok(restorer.finish(replay)),
        Err(Refusal::Incomplete(error)) => return Err(error),
        Err(Refusal::ClockJump(offers)) => (offers.first().copied(), Vec::new()),
        Err(Refusal::Mixed(piece)) => {
            (None, [Damaged { piece, reason: "it belongs to another history".into() }].into())
        }
        Err(_) => (None, Vec::new()),
    };
    Err(RestoreError::Unreached { last, damaged, hole: None })
}

/// Where a series ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tip {
    /// The piece that reaches furthest.
    pub piece: Piece,
    /// When the newest full backup of the series was taken.
    pub last_full: WallTime,
}

impl Catalog {
    /// The end of the most advanced series of this cluster. None if a piece needed to restore that end is
    /// missing.
    #[must_use]
    pub fn tip(&self, cluster: ClusterId) -> Option<Tip> {
        let own = self.series().filter(|series| series.cluster == cluster);
        let series = own.max_by_key(|series| self.extent(*series))?;
        Some(Tip {
            piece: self.tip_of(series)?,
            last_full: self.fulls(series).next_back()?.taken()?,
        })
    }

    /// The series that was current at a goal, by the names of the files alone.
    ///
    /// # Errors
    /// If no full backup is old enough, or more than one history could be meant.
    pub fn choose(&self, goal: Goal) -> Result<Series, RestoreError> {
        let precedes = |full: &Piece| match goal {
            Goal::Latest => true,
            Goal::Time(time) => full.start_time() <= time,
            Goal::Revision(revision) => full.revision() <= Some(revision),
            Goal::Point(name) => full.series == name.series && full.end.index <= name.index,
        };
        let groups = self.groups();
        let chosen = match candidates(self, &groups, goal)[..] {
            [] => None,
            [group] => group.series.iter().rfind(|series| self.fulls(**series).any(precedes)),
            [one, other, ..] => return Err(RestoreError::Ambiguous(one.newest(), other.newest())),
        };
        chosen.copied().ok_or_else(|| RestoreError::TooEarly(self.oldest_full()))
    }

    /// The files of a history that no kept restore point needs, now that its leader has stored the
    /// full backup `stored`. Deleting them in this order leaves a valid backup after each step.
    #[must_use]
    pub fn obsolete(&self, stored: &Piece, retention: Retention) -> Vec<String> {
        let (current, stored_until, latest) = (stored.series, stored.end.index, Some(*stored));
        let planner = Planner {
            catalog: self,
            intact: self,
            current,
            stored_until,
            latest,
            retention,
            stalled_at: None,
        };
        planner.plan().obsolete
    }
}
