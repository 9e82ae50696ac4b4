//! Damages backup files (pieces) soon after their upload, and checks that retention does not delete older
//! files that are still needed because of the damage.

use std::ops::RangeInclusive;

use quorra_core::backup::{Catalog, Done, Piece};
use quorra_core::raft::Index;

use super::BackupWorld;
use crate::backup_target::Change;
use crate::check::{Rule, Verdict};

/// The log indexes to which one cluster can be restored from a given set of backup files.
#[derive(Debug)]
struct Restorable(Vec<RangeInclusive<Index>>);

impl Restorable {
    fn has(&self, index: Index) -> bool {
        self.0.iter().any(|span| span.contains(&index))
    }

    fn last(&self) -> Option<Index> {
        self.0.iter().map(|span| *span.end()).max()
    }
}

impl BackupWorld {
    /// Sometimes truncates a full backup that was just uploaded. Such damage matters most, because retention
    /// is about to delete the older pieces that this backup replaces.
    pub(super) fn damage_new_full(&mut self, piece: Piece) {
        if self.damage_rate == 0 || piece.taken().is_none() {
            return;
        }
        let name = piece.to_string();
        if self.chance.per_mille(self.damage_rate)
            && let Some(object) = self.target.objects.get_mut(&name)
        {
            object.bytes.truncate(self.chance.pick(&[0, object.bytes.len() / 2]));
            self.note(format!("the target damages {name}"));
            self.model.harmed.insert(name);
        }
    }

    /// Checks the files that one backup task of cluster `number` has deleted. The newest restorable index,
    /// and every restorable write within `--backup-keep`, must remain restorable.
    ///
    /// The task is not blamed for damage that it could not see. So a remaining damaged file counts as intact
    /// if it is not empty and no warning names it.
    pub(super) fn check_kept_points(
        &self,
        number: usize,
        done: &Done,
        changes: &[Change],
    ) -> Verdict {
        let deleted = Vec::from_iter(changes.iter().filter_map(|change| match change {
            Change::Deleted(name) if !name.ends_with(".meta") => Some(name),
            _ => None,
        }));
        if deleted.is_empty() {
            return Ok(());
        }
        let (model, objects, warnings) = (&self.model, &self.target.objects, done.warnings());
        let is_known_damage = |name: &String| {
            model.harmed.contains(name)
                && Piece::parse(name).is_some()
                && (objects[name].bytes.is_empty() || warnings.iter().any(|it| it.contains(name)))
        };
        let before = objects.keys().chain(deleted.iter().copied());
        let before = self.restorable(number, before.filter(|it| !model.harmed.contains(*it)));
        let after = self.restorable(number, objects.keys().filter(|it| !is_known_damage(it)));
        let writes = model.histories[number].writes.iter();
        let mut window = writes.filter(|it| it.committed + model.window > self.now);
        let is_kept = after.last() >= before.last()
            && window.all(|write| after.has(write.index) || !before.has(write.index));
        Rule::Retention.require(is_kept, || {
            format!("c{number} deletes {deleted:?}, which reduces {before:?} to {after:?}")
        })
    }

    fn restorable<'a>(&self, number: usize, names: impl Iterator<Item = &'a String>) -> Restorable {
        let catalog = Catalog::of(names.map(String::as_str).filter(|it| !it.ends_with(".meta")));
        let is_own = |writer: &usize| self.model.original(*writer) == self.model.original(number);
        let own = catalog.series().filter(|it| self.model.writers[it].iter().any(is_own));
        let spans = own.flat_map(|series| catalog.spans(series));
        Restorable(spans.map(|span| span.first.end.index..=span.end.index).collect())
    }
}
