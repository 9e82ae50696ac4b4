//! Counts the backed-up writes that a restore leaves out, or that deleting a series would lose.
//!
//! A *piece* is a backup file: a full backup, or a run of log entries. A *series* is a chain of pieces
//! without gaps. A *history* is a cluster's log since a bootstrap, a restore or `--force-new-cluster`. It is
//! a *child* of the history that it was restored or forced from.

use alloc::vec::Vec;
use core::fmt;

use super::reading::{read_full, read_log};
use super::timeline::Timeline;
use super::{Catalog, Fault, Fetch, PointName, Series};
use crate::history::{Fork, HistoryId};
use crate::raft::{Entry, Index};
use crate::store::State;
use crate::store::command::Command;

/// Limits on how much of the log is read to count writes. For the rest, the names of the pieces give an upper
/// bound.
const PIECES_MAX: usize = 360;
const BYTES_MAX: usize = 256 << 20;

/// What a history holds after some entry. It displays as a number of writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Omitted {
    /// The requests of clients to change keys, users or leases, whether or not their conditions held.
    pub writes: u64,
    /// The entries that were not read. Each may be another write.
    pub unread: u64,
    /// The restore point that includes all these writes.
    pub last: PointName,
}

impl fmt::Display for Omitted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let most = self.writes.saturating_add(self.unread);
        match (self.writes, self.unread) {
            (_, 0) => {}
            (0, _) => f.write_str("up to ")?,
            (least, _) => write!(f, "{least} to ")?,
        }
        write!(f, "{most} acknowledged {}", if most == 1 { "write" } else { "writes" })
    }
}

impl Omitted {
    /// Counts the writes that follow `point` in its history. None if there are none.
    pub fn after(catalog: &Catalog, point: PointName, source: &mut dyn Fetch) -> Option<Self> {
        Self::count(catalog, &catalog.related(point.series), point.index, source)
    }

    /// Counts the writes of `series` that neither a later series of its history nor a child history has.
    pub fn only_in(catalog: &Catalog, series: Series, source: &mut dyn Fetch) -> Option<Self> {
        let (related, mut shared) = (catalog.related(series), Index(0));
        let own = catalog.history(series).map(|(id, _)| id);
        for other in catalog.series().filter(|other| *other != series) {
            let parent = catalog.history(other).and_then(|(_, parent)| parent);
            let Some(span) = catalog.spans(other).pop() else { continue };
            if related.contains(&other) {
                shared = shared.max(span.end.index);
            } else if own.is_some() && parent == own {
                let fork = read_full(&span.first, source).ok().and_then(|state| state.parent());
                shared = fork.map_or(shared, |fork| shared.max(fork.index));
            }
        }
        Self::count(catalog, &[series], shared, source)
    }

    /// The writes of a parent that its child lacks.
    pub(super) fn by_child(catalog: &Catalog, fork: Fork, source: &mut dyn Fetch) -> Option<Self> {
        let series = *catalog.series_of(fork.id).last().filter(|_| fork.index > Index(0))?;
        Self::after(catalog, PointName::new(series, fork.index), source)
    }

    fn count(
        catalog: &Catalog,
        series: &[Series],
        start: Index,
        source: &mut dyn Fetch,
    ) -> Option<Self> {
        let timeline = Timeline::of(catalog, series);
        let newest = PointName::new(*series.last()?, timeline.last);
        let last = timeline.name(timeline.last).unwrap_or(newest);
        let mut unread = timeline.last.0.saturating_sub(start.0);
        let (mut writes, mut bytes, mut counted) = (0, 0, start);
        for (_, piece) in timeline.logs_after(start).take(PIECES_MAX) {
            let entries = match read_log(piece, source) {
                Ok((_, entries)) => entries,
                Err(Fault::Unavailable(_)) => break,
                Err(_) => continue,
            };
            for entry in entries.iter().filter(|entry| entry.index > counted) {
                writes += u64::from(is_write(entry));
                bytes += entry.payload.len();
                unread -= 1;
            }
            counted = piece.end.index;
            if bytes > BYTES_MAX {
                break;
            }
        }
        (writes + unread > 0).then_some(Self { writes, unread, last })
    }
}

fn is_write(entry: &Entry) -> bool {
    Command::decode(entry.payload.clone()).is_ok_and(|command| command.body.proves_client())
}

/// Whether a client is known to have written to a child history since it began. `state` is the state at the
/// end of that history.
pub(super) fn is_used(
    catalog: &Catalog,
    series: Series,
    state: &State,
    source: &mut dyn Fetch,
) -> bool {
    let inherited = state.parent().map_or(0, |fork| fork.revision);
    let start = PointName::new(series, Index(0));
    state.v3().records_at(state.revision()).any(|record| record.mod_revision() > inherited)
        || Omitted::after(catalog, start, source).is_some_and(|all| all.writes > 0)
}

impl Catalog {
    /// The series of a history that have pieces. The one that reaches furthest is the last.
    #[must_use]
    pub fn series_of(&self, history: HistoryId) -> Vec<Series> {
        let is_meant = |it: &Series| self.history(*it).is_some_and(|(id, _)| id == history);
        let mut series = Vec::from_iter(self.series().filter(is_meant));
        series.sort_by_cached_key(|it| self.extent(*it));
        series
    }
}
