//! The sparse changes that survive in compacted revisions.
//!
//! They are sorted by place, in one list for each chunk of the history, so that a lookup is a short search
//! and freeing a change moves few others.
//!
//! The *place* of a change is its `Revision`: the main revision and the operation within it. A *chunk* is a
//! fixed-size range of main revisions. A revision is *settled* once compaction has moved its surviving
//! changes here.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::{CHUNK_REVISIONS, Slot, Tombstones, offset};
use crate::store::v3::{Record, Revision};

/// A change that has survived compaction.
#[derive(Debug)]
struct Change {
    /// The offset of its main revision within the chunk.
    offset: u16,
    sub: u32,
    /// How many changes its transaction had made before it.
    before: u32,
    slot: Slot,
}

/// The surviving changes of one chunk.
///
/// # Invariants
/// - Places ascend.
/// - `forgotten` counts the changes that have been freed since, and now hold the empty record.
#[derive(Debug, Default)]
struct List {
    changes: Vec<Change>,
    forgotten: usize,
}

/// The surviving changes of all settled revisions.
///
/// # Invariants
/// - No list is empty.
#[derive(Debug, Default)]
pub(super) struct Remains {
    /// By the number of the chunk.
    lists: BTreeMap<i64, List>,
}

impl List {
    fn search(&self, place: Revision) -> usize {
        let wanted = (offset(place.main), place.sub);
        let found = self.changes.binary_search_by_key(&wanted, Change::place);
        found.unwrap_or_else(|_| panic!("what is asked for was not let go: {place:?}"))
    }

    fn of_revision(&self, main: i64) -> &[Change] {
        let first = self.changes.partition_point(|change| change.place().0 < offset(main));
        let behind = self.changes.partition_point(|change| change.place().0 <= offset(main));
        &self.changes[first..behind]
    }
}

impl Change {
    fn place(&self) -> (usize, u32) {
        (usize::from(self.offset), self.sub)
    }
}

impl Remains {
    /// Appends a change, which must be later than all others.
    pub(super) fn push(&mut self, place: Revision, before: u32, slot: Slot) {
        let offset = u16::try_from(offset(place.main)).expect("a chunk has few revisions");
        let changes = &mut self.lists.entry(place.main / CHUNK_REVISIONS).or_default().changes;
        let change = Change { offset, sub: place.sub, before, slot };
        assert!(
            changes.last().is_none_or(|last| last.place() < change.place()),
            "what is left stays in order"
        );
        changes.push(change);
    }

    /// The place of the last change.
    pub(super) fn last_place(&self) -> Option<Revision> {
        let (number, list) = self.lists.last_key_value()?;
        let last = list.changes.last()?;
        Some(Revision { main: number * CHUNK_REVISIONS + i64::from(last.offset), sub: last.sub })
    }

    fn change(&self, place: Revision) -> &Change {
        let list = self.lists.get(&(place.main / CHUNK_REVISIONS));
        let list = list.unwrap_or_else(|| panic!("a chunk of which something is left: {place:?}"));
        &list.changes[list.search(place)]
    }

    /// The change at a place that is known to exist.
    pub(super) fn slot(&self, place: Revision) -> &Slot {
        &self.change(place).slot
    }

    /// Like `slot`, but mutable. A put must stay a put, and a removal a removal.
    pub(super) fn slot_mut(&mut self, place: Revision) -> &mut Slot {
        let list = self.lists.get_mut(&(place.main / CHUNK_REVISIONS));
        let list = list.unwrap_or_else(|| panic!("a chunk of which something is left: {place:?}"));
        let at = list.search(place);
        &mut list.changes[at].slot
    }

    /// How many changes the same transaction had made before the change at `place`.
    pub(super) fn changes_before(&self, place: Revision) -> u32 {
        self.change(place).before
    }

    /// The surviving changes of a main revision.
    pub(super) fn slots_of(&self, main: i64) -> impl Iterator<Item = &Slot> {
        let list = self.lists.get(&(main / CHUNK_REVISIONS));
        let changes = list.map_or(&[][..], |list| list.of_revision(main));
        changes.iter().map(|change| &change.slot)
    }

    /// Like `slots_of`, with each slot's place and the number of earlier changes in its transaction.
    pub(super) fn changes_of(&self, main: i64) -> impl Iterator<Item = (Revision, usize, &Slot)> {
        let list = self.lists.get(&(main / CHUNK_REVISIONS));
        let changes = list.map_or(&[][..], |list| list.of_revision(main));
        changes.iter().map(move |change| {
            (Revision { main, sub: change.sub }, change.before as usize, &change.slot)
        })
    }

    /// The first main revision at or after `main` that has a surviving change.
    pub(super) fn next_revision(&self, main: i64) -> Option<i64> {
        let number = main / CHUNK_REVISIONS;
        self.lists.range(number..).find_map(|(found, list)| {
            let first = if *found == number { offset(main) } else { 0 };
            let at = list.changes.partition_point(|change| change.place().0 < first);
            let change = list.changes.get(at)?;
            Some(found * CHUNK_REVISIONS + i64::from(change.offset))
        })
    }

    /// All surviving changes.
    pub(super) fn slots(&self) -> impl Iterator<Item = &Slot> {
        self.lists.values().flat_map(|list| &list.changes).map(|change| &change.slot)
    }

    /// Frees a version, and replaces it with the empty record `gone`.
    pub(super) fn forget(&mut self, place: Revision, gone: &Record) {
        let number = place.main / CHUNK_REVISIONS;
        let list = self.lists.get_mut(&number).expect("what is forgotten was left before");
        let at = list.search(place);
        list.changes[at].slot = Slot::Put(gone.clone());
        list.forgotten += 1;
        if list.forgotten * 2 >= list.changes.len() {
            self.tidy(number);
        }
    }

    fn tidy(&mut self, number: i64) {
        let Some(list) = self.lists.get_mut(&number) else { return };
        let is_left = |slot: &Slot| !matches!(slot, Slot::Put(record) if record.is_forgotten());
        list.changes.retain(|change| is_left(&change.slot));
        list.changes.shrink_to_fit();
        list.forgotten = 0;
        if list.changes.is_empty() {
            self.lists.remove(&number);
        }
    }

    /// Removes the tombstones of a main revision, and returns their deleted versions.
    pub(super) fn forget_removals(&mut self, main: i64, gone: &Record) -> Vec<Tombstones> {
        let mut taken = Vec::new();
        let number = main / CHUNK_REVISIONS;
        let Some(list) = self.lists.get_mut(&number) else { return taken };
        let first = list.changes.partition_point(|change| change.place().0 < offset(main));
        let of_revision = |change: &&mut Change| change.place().0 == offset(main);
        for change in list.changes[first..].iter_mut().take_while(of_revision) {
            if matches!(change.slot, Slot::Removal(_))
                && let Slot::Removal(removed) =
                    core::mem::replace(&mut change.slot, Slot::Put(gone.clone()))
            {
                taken.push(removed.ended);
            }
        }
        if !taken.is_empty() {
            self.tidy(number);
        }
        taken
    }

    /// Drops lists with about `changes` changes, and moves their deleted versions to `litter`. Returns
    /// whether none is left.
    pub(super) fn dismantle(&mut self, changes: &mut usize, litter: &mut Vec<Tombstones>) -> bool {
        while let Some((_, list)) = self.lists.pop_last() {
            *changes = changes.saturating_sub(list.changes.len());
            litter.extend(list.changes.into_iter().filter_map(|change| match change.slot {
                Slot::Removal(removed) => Some(removed.ended),
                Slot::Put(_) => None,
            }));
            if *changes == 0 {
                return self.lists.is_empty() && litter.is_empty();
            }
        }
        true
    }
}
