//! An ordered map that is cheap to copy, and to drop.
//!
//! A checkpoint or a listing needs a point-in-time view of the leases, and there may be millions. So
//! entries are stored in copy-on-write pages, and a clone costs only one reference per page.

use alloc::collections::BTreeMap;
use alloc::rc::Rc;
use alloc::vec::Vec;

/// A page that reaches this many entries is split in two.
const PAGE_ENTRIES_MAX: usize = 256;
/// A page with fewer entries is merged into the previous page.
const PAGE_ENTRIES_MIN: usize = PAGE_ENTRIES_MAX / 4;

/// # Invariants
/// - A page is keyed by its lower bound, and holds the sorted entries below the next page's bound.
/// - The first page has the key `None`. All others have at least `PAGE_ENTRIES_MIN` entries.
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

    /// The size of the entries. A clone retains this much memory if every page changes.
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

    /// The entries after `last` in key order, or all entries if it is `None`.
    pub(crate) fn behind(&self, last: Option<K>) -> impl Iterator<Item = (K, &V)> {
        let pages = self.pages.range(self.page_of(last)..);
        let entries = pages.flat_map(|(_, page)| page.iter().map(|(key, value)| (*key, value)));
        entries.skip_while(move |(key, _)| Some(*key) <= last)
    }

    /// All keys in order. Each page is released once it has been read.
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
            // With ascending keys, such as timestamps, the lower half never grows again.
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

    /// Drops up to `limit` pages, so that a large map can be freed in steps. Returns true once it finds
    /// no page left.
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
