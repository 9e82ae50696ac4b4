//! Deletes files from a backup target that may protect some of them, or may be full.
//!
//! A *series* is a chain of backups without gaps. Its *label* file names the cluster history that it belongs
//! to. Its *floor* file records that the files before some entry were deleted on purpose. A *unit* is a file
//! together with the marker files that vouch for it, which are deleted first.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::note::{Fact, Note};
use super::piece::MARKER_SUFFIX;
use super::retention::Plan;
use super::{Fault, Piece, Series, Store};

/// After this many failed deletions in a row, only a sample of the following files is tried.
const REFUSALS_MAX: usize = 4;

/// Deletes the files that retention has found obsolete, as far as the target allows, and writes the plan's
/// new marker files. Returns the first failure.
pub(super) fn prune(plan: &Plan, store: &mut dyn Store) -> Option<String> {
    let mut deletion = Deletion { store, failure: None, incomplete: BTreeSet::new() };
    let mut postponed = Vec::new();
    for floor in &plan.floors {
        match deletion.store.touch(&floor.to_string()) {
            Ok(()) => {}
            // The target is full, so write the floor after the deletions have made room.
            Err(Fault::Full(_)) => postponed.push(floor),
            Err(fault) => return Some(format!("cannot write {floor}: {fault}")),
        }
    }
    let units = Vec::from_iter(plan.obsolete.chunk_by(|name, next| describes(name, next)));
    for run in units.chunk_by(|one, other| kind(one).eq(kind(other))) {
        try_each(run, |unit| deletion.delete(unit));
    }
    for note in postponed.into_iter().chain(&plan.kept_notes) {
        if let Err(fault) = deletion.store.touch(&note.to_string()) {
            deletion.failure.get_or_insert_with(|| format!("cannot write {note}: {fault}"));
        }
    }
    deletion.failure
}

/// Whether the file `name` says that the file `next` exists, and so has to go first.
fn describes(name: &str, next: &str) -> bool {
    let marked = next.strip_suffix(MARKER_SUFFIX).and_then(Piece::parse);
    name.strip_suffix(MARKER_SUFFIX) == Some(next)
        || marked.is_some_and(|full| Note::keeping(&full).to_string() == name)
}

/// The fields of a unit's last file name that give its series and its kind, such as `full` or `log`.
fn kind(unit: &[String]) -> impl Iterator<Item = &str> {
    unit.last().into_iter().flat_map(|name| name.split('-').take(4))
}

/// Deletes items that are ordered by age.
///
/// A bucket may refuse to delete a long run of files, such as all from the last week. So after repeated
/// failures this skips ahead in growing steps. After a success, the skipped items are tried in reverse order.
pub(super) fn try_each<T>(items: &[T], mut delete: impl FnMut(&T) -> bool) {
    let (mut next, mut refused) = (0, 0_usize);
    while next < items.len() {
        let at = (next + refused.saturating_sub(REFUSALS_MAX)).min(items.len() - 1);
        refused += at + 1 - next;
        if delete(&items[at]) {
            refused = 0;
            for skipped in items[next..at].iter().rev() {
                if !delete(skipped) {
                    break;
                }
            }
        }
        next = at + 1;
    }
}

struct Deletion<'a> {
    store: &'a mut dyn Store,
    failure: Option<String>,
    /// These series keep their labels, because some of their other files stay.
    incomplete: BTreeSet<Series>,
}

impl Deletion<'_> {
    /// Deletes files in order, up to the first that cannot be deleted. Returns whether all are gone.
    fn delete(&mut self, unit: &[String]) -> bool {
        for name in unit {
            let label = Note::parse(name).filter(|note| matches!(note.fact, Fact::Label(_)));
            if label.is_some_and(|note| self.incomplete.contains(&note.series)) {
                return false;
            }
            if let Err(fault) = self.store.delete(name) {
                self.failure.get_or_insert_with(|| format!("cannot delete {name}: {fault}"));
                self.incomplete.extend(Series::parse(&mut name.split('-')));
                return false;
            }
        }
        true
    }
}
