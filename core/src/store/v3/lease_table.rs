//! All leases by their names, in a table that is cheap to copy.
//!
//! A checkpoint needs the leases of one moment, and there may be millions. So they lie in pages that
//! copies share: a copy costs a handle for each page, and a page is copied when it is changed.

use alloc::collections::BTreeMap;
use alloc::rc::Rc;
use alloc::vec::Vec;

use super::LeaseId;
use crate::raft::Index;

/// A page that has so many leases is cut in two.
const PAGE_LEASES_MAX: usize = 128;
/// One that has fewer gives them to the page before it.
const PAGE_LEASES_MIN: usize = PAGE_LEASES_MAX / 4;
const LEAST: LeaseId = LeaseId(i64::MIN);

/// A lease, but for its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// How long it lives after it was granted or kept alive, in seconds.
    pub ttl: u64,
    /// What it had left at its last checkpoint, in seconds, rounded up. Zero if there was none since
    /// it was granted or kept alive.
    pub remaining: u64,
    /// The entry that granted it: tells it from another one that had the same name.
    pub granted_at: Index,
}

type Page = Vec<(LeaseId, Lease)>;

/// # Invariants
/// - A page has the leases from its own name up to that of the next page, in their order.
/// - The first page has the least name there is; all others have `PAGE_LEASES_MIN` leases or more.
#[derive(Clone, Debug, Default)]
pub(in crate::store) struct LeaseTable {
    pages: BTreeMap<LeaseId, Rc<Page>>,
}

impl LeaseTable {
    pub(super) fn get(&self, id: LeaseId) -> Option<&Lease> {
        let (_, page) = self.pages.range(..=id).next_back()?;
        place(page, id).ok().map(|at| &page[at].1)
    }

    /// Those behind a name, by their names; all of them if there is none.
    pub(in crate::store) fn behind(
        &self,
        last: Option<LeaseId>,
    ) -> impl Iterator<Item = (LeaseId, &Lease)> {
        let pages = self.pages.range(self.page_of(last.unwrap_or(LEAST))..);
        let leases = pages.flat_map(|(_, page)| page.iter().map(|(id, lease)| (*id, lease)));
        leases.skip_while(move |(id, _)| Some(*id) <= last)
    }

    /// Adds a lease, or replaces the one of that name.
    pub(super) fn insert(&mut self, id: LeaseId, lease: Lease) {
        let page = Rc::make_mut(self.pages.entry(self.page_of(id)).or_default());
        match place(page, id) {
            Ok(at) => page[at].1 = lease,
            Err(at) => page.insert(at, (id, lease)),
        }
        if page.len() >= PAGE_LEASES_MAX {
            let upper = page.split_off(PAGE_LEASES_MAX / 2);
            self.pages.insert(upper[0].0, Rc::new(upper));
        }
    }

    pub(super) fn remove(&mut self, id: LeaseId) -> Option<Lease> {
        let (&name, page) = self.pages.range_mut(..=id).next_back()?;
        let at = place(page, id).ok()?;
        let (_, removed) = Rc::make_mut(page).remove(at);
        if page.len() < PAGE_LEASES_MIN && name != LEAST {
            let page = self.pages.remove(&name).expect("it was just found");
            page.iter().for_each(|(id, lease)| self.insert(*id, *lease));
        }
        Some(removed)
    }

    /// Drops as many pages. Whether none is left.
    pub(super) fn dismantle(&mut self, limit: usize) -> bool {
        (0..limit).any(|_| self.pages.pop_last().is_none())
    }

    fn page_of(&self, id: LeaseId) -> LeaseId {
        self.pages.range(..=id).next_back().map_or(LEAST, |(name, _)| *name)
    }
}

fn place(page: &Page, id: LeaseId) -> Result<usize, usize> {
    page.binary_search_by_key(&id, |(id, _)| *id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_stays_as_it_was_while_pages_are_cut_and_joined() {
        let (mut table, mut model) = (LeaseTable::default(), BTreeMap::new());
        let mut copies = Vec::new();
        for step in 0..3_000_i64 {
            let id = LeaseId(step * 617 % 1_009 - 500);
            if (1_200..2_300).contains(&step) {
                assert_eq!(table.remove(id), model.remove(&id));
            } else {
                let lease = Lease { ttl: step.unsigned_abs(), remaining: 0, granted_at: Index(1) };
                table.insert(id, lease);
                model.insert(id, lease);
            }
            if step % 100 == 0 {
                copies.push((table.clone(), model.clone(), id));
            }
        }
        for (table, model, last) in copies {
            let all = || model.iter().map(|(id, lease)| (*id, lease));
            assert!(table.behind(None).eq(all()));
            assert!(table.behind(Some(last)).eq(all().filter(|(id, _)| *id > last)));
            assert!((-501..510).map(LeaseId).all(|id| table.get(id) == model.get(&id)));
            assert!(table.pages.len() <= 1 + model.len() / PAGE_LEASES_MIN);
        }
    }
}
