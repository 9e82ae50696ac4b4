//! An ordered map that is cheap to copy, and to drop.
//!
//! A checkpoint or a listing needs the leases of one moment, and there may be millions. So entries lie
//! in pages that copies share: a copy costs a handle for each page, and a page is copied when it is
//! changed.

use alloc::collections::BTreeMap;
use alloc::rc::Rc;
use alloc::vec::Vec;

/// A page that has so many entries is cut in two.
const PAGE_ENTRIES_MAX: usize = 256;
/// One that has fewer gives them to the page before it.
const PAGE_ENTRIES_MIN: usize = PAGE_ENTRIES_MAX / 4;

/// # Invariants
/// - A page has the entries from its own name up to that of the next page, in their order.
/// - The first page has no name; all others have `PAGE_ENTRIES_MIN` entries or more.
#[derive(Clone, Debug)]
pub(crate) struct PagedMap<K, V> {
    pages: BTreeMap<Option<K>, Rc<Vec<(K, V)>>>,
    len: usize,
}

impl<K, V> Default for PagedMap<K, V> {
    fn default() -> Self {
        Self { pages: BTreeMap::new(), len: 0 }
    }
}

impl<K: Copy + Ord, V: Copy> PagedMap<K, V> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// What its entries take: a copy keeps as much if all of them change.
    pub(crate) fn bytes(&self) -> usize {
        self.len * size_of::<(K, V)>()
    }

    pub(crate) fn get(&self, key: K) -> Option<&V> {
        let (_, page) = self.pages.range(..=Some(key)).next_back()?;
        place(page, key).ok().map(|at| &page[at].1)
    }

    /// The least key.
    pub(crate) fn first(&self) -> Option<K> {
        self.pages.values().find_map(|page| page.first()).map(|(key, _)| *key)
    }

    /// The entries behind a key, in their order; all of them if there is none.
    pub(crate) fn behind(&self, last: Option<K>) -> impl Iterator<Item = (K, &V)> {
        let pages = self.pages.range(self.page_of(last)..);
        let entries = pages.flat_map(|(_, page)| page.iter().map(|(key, value)| (*key, value)));
        entries.skip_while(move |(key, _)| Some(*key) <= last)
    }

    /// All keys in their order. Each page is let go of when it was read.
    pub(crate) fn into_keys(self) -> impl Iterator<Item = K> {
        self.pages.into_values().flat_map(|page| (0..page.len()).map(move |at| page[at].0))
    }

    /// Adds an entry, and returns the value that it replaces.
    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<V> {
        let page = Rc::make_mut(self.pages.entry(self.page_of(Some(key))).or_default());
        match place(page, key) {
            Ok(at) => return Some(core::mem::replace(&mut page[at].1, value)),
            Err(at) => page.insert(at, (key, value)),
        }
        self.len += 1;
        if page.len() >= PAGE_ENTRIES_MAX {
            let upper = page.split_off(PAGE_ENTRIES_MAX / 2);
            // Where keys only grow, as times do, the lower half never does again.
            page.shrink_to_fit();
            self.pages.insert(Some(upper[0].0), Rc::new(upper));
        }
        None
    }

    pub(crate) fn remove(&mut self, key: K) -> Option<V> {
        let (&name, page) = self.pages.range_mut(..=Some(key)).next_back()?;
        let at = place(page, key).ok()?;
        let (_, removed) = Rc::make_mut(page).remove(at);
        self.len -= 1;
        if page.len() < PAGE_ENTRIES_MIN && name.is_some() {
            let page = self.pages.remove(&name).expect("it was just found");
            self.len -= page.len();
            for (key, value) in page.iter() {
                self.insert(*key, *value);
            }
        }
        Some(removed)
    }

    /// Drops as many pages. Whether none is left.
    pub(crate) fn dismantle(&mut self, limit: usize) -> bool {
        for _ in 0..limit {
            let Some((_, page)) = self.pages.pop_last() else { return true };
            self.len -= page.len();
        }
        false
    }

    fn page_of(&self, key: Option<K>) -> Option<K> {
        self.pages.range(..=key).next_back().and_then(|(name, _)| *name)
    }
}

fn place<K: Copy + Ord, V>(page: &[(K, V)], key: K) -> Result<usize, usize> {
    page.binary_search_by_key(&key, |(key, _)| *key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_stays_as_it_was_while_pages_are_cut_and_joined() {
        let (mut map, mut model) = (PagedMap::default(), BTreeMap::new());
        let mut copies = Vec::new();
        for step in 0..6_000_i64 {
            let key = step * 617 % 2_003 - 1_000;
            if (2_400..4_600).contains(&step) {
                assert_eq!(map.remove(key), model.remove(&key));
            } else {
                assert_eq!(map.insert(key, step), model.insert(key, step));
            }
            if step % 100 == 0 {
                copies.push((map.clone(), model.clone(), key));
            }
        }
        for (map, model, last) in copies {
            let all = || model.iter().map(|(key, value)| (*key, value));
            assert!(map.behind(None).eq(all()));
            assert!(map.behind(Some(last)).eq(all().filter(|(key, _)| *key > last)));
            assert!((-1_001..1_010).all(|key| map.get(key) == model.get(&key)));
            assert_eq!((map.len(), map.first()), (model.len(), model.keys().next().copied()));
            assert!(map.pages.len() <= 1 + model.len() / PAGE_ENTRIES_MIN);
            assert!(map.into_keys().eq(model.into_keys()));
        }
    }
}
