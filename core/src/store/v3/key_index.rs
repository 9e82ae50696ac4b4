//! Maps each key to the places (revision and sub-revision) of its changes.
//!
//! A key's changes are one ascending list of places. A tombstone ends a *generation*: the next put starts
//! again with version 1 and a new `create_revision`.
//!
//! ```text
//! put a, put a, put b, delete [a, z), put a      at revisions 2, 3, 4, 5, 6
//!
//! a    2 3 5 | 6        two generations, the second alive
//! b    4 5              one, ended
//! ```
//!
//! Almost every key has one version, whose place is stored in the entry itself. Entries are grouped in pages
//! of a few dozen adjacent keys. An entry holds its key as a handle to the key's first version, so that the
//! bytes are stored once. When compaction frees that version, it substitutes a newer one.

mod page;
mod versions;

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use core::cell::Cell;
use core::ops::{Bound, Deref, Range};

use self::page::{PAGE_ENTRIES, Page, Summary};
pub(super) use self::versions::Versions;
use super::cleanup_cost::KeyCount;
use super::history::Moved;
use super::{Interval, Record, Revision};

/// Skipping this many pages of deleted keys takes about as long as visiting one key.
const SKIPPED_PAGES_PER_KEY: usize = if cfg!(test) { 2 } else { 16 };

/// Mutable access to the changes of one key, which keeps its page's summary up to date.
#[derive(Debug)]
pub(super) struct Changes<'a> {
    versions: &'a mut Versions,
    summary: &'a Cell<Summary>,
}

impl<'a> Changes<'a> {
    fn new(versions: &'a mut Versions, summary: &'a Cell<Summary>) -> Self {
        Self { versions, summary }
    }

    /// See [`Versions::put`].
    pub(super) fn put(&mut self, place: Revision) {
        let revived = usize::from(self.versions.is_ended());
        self.summary.update(|page| Summary { alive: page.alive + revived, ..page });
        self.versions.put(place);
    }

    /// See [`Versions::end`].
    pub(super) fn end(&mut self, place: Revision) {
        self.versions.end(place);
        self.summary.update(|Summary { alive, last_deletion }| Summary {
            alive: alive - 1,
            last_deletion: last_deletion.max(Some(place)),
        });
    }

    /// See [`Versions::move_places`].
    pub(super) fn move_places(&mut self, moved: &Moved) {
        self.versions.move_places(moved);
    }
}

impl Deref for Changes<'_> {
    type Target = Versions;

    fn deref(&self) -> &Versions {
        self.versions
    }
}

/// The result of a search for a key that is about to be put.
pub(super) enum Lookup<'a> {
    Found(Changes<'a>),
    /// The key is new. `None` means that its page is full, so it must be added with [`KeyIndex::insert`].
    Absent(Option<Vacancy<'a>>),
}

/// Where a new key belongs, so that adding it needs no second search.
pub(super) struct Vacancy<'a> {
    page: &'a mut Page,
    at: usize,
    keys: &'a mut KeyCount,
}

impl Vacancy<'_> {
    /// `version` must have the key that was searched for.
    pub(super) fn fill(self, version: Record, versions: Versions) {
        *self.keys += KeyCount::of(&version);
        self.page.insert(self.at, version, versions);
    }
}

/// All keys that have a change in the history.
///
/// # Invariants
/// - A page's map key is at most its first key, and greater than the last key of the previous page. The first
///   page has the empty map key, so it can take a new lowest key without moving.
/// - No page is empty.
#[derive(Debug, Default)]
pub(super) struct KeyIndex {
    pages: BTreeMap<Box<[u8]>, Page>,
    keys: KeyCount,
}

impl KeyIndex {
    fn page(&self, key: &[u8]) -> Option<&Page> {
        self.pages
            .range::<[u8], _>((Bound::Unbounded, Bound::Included(key)))
            .next_back()
            .map(second)
    }

    /// The changes of a key.
    pub(super) fn versions(&self, key: &[u8]) -> Option<&Versions> {
        self.entry(key).map(|(_, versions)| versions)
    }

    /// The record that holds a key's bytes, and the key's changes.
    pub(super) fn entry(&self, key: &[u8]) -> Option<(&Record, &Versions)> {
        let page = self.page(key)?;
        let entry = &page.entries()[page.search(key).ok()?];
        Some((&entry.version, &entry.versions))
    }

    /// Mutable access to the changes of a key.
    pub(super) fn changes(&mut self, key: &[u8]) -> Option<Changes<'_>> {
        match self.lookup(key) {
            Lookup::Found(changes) => Some(changes),
            Lookup::Absent(_) => None,
        }
    }

    /// Like `entry`, but the record may be replaced by another version of the same key.
    pub(super) fn entry_mut(&mut self, key: &[u8]) -> Option<(&mut Record, &Versions)> {
        let below = (Bound::Unbounded, Bound::Included(key));
        self.pages.range_mut::<[u8], _>(below).next_back()?.1.entry_mut(key)
    }

    pub(super) fn lookup(&mut self, key: &[u8]) -> Lookup<'_> {
        let below = (Bound::Unbounded, Bound::Included(key));
        let Some((_, page)) = self.pages.range_mut::<[u8], _>(below).next_back() else {
            return Lookup::Absent(None);
        };
        match page.search(key) {
            Ok(at) => Lookup::Found(page.changes(at..at + 1).next().expect("it was found").1),
            Err(_) if page.is_full() => Lookup::Absent(None),
            Err(at) => Lookup::Absent(Some(Vacancy { page, at, keys: &mut self.keys })),
        }
    }

    /// Adds a new key, whose bytes `version` holds.
    pub(super) fn insert(&mut self, version: Record, versions: Versions) {
        self.keys += KeyCount::of(&version);
        let below = (Bound::Unbounded, Bound::Included(version.key()));
        let Some((_, page)) = self.pages.range_mut::<[u8], _>(below).next_back() else {
            assert!(self.pages.is_empty(), "the first page lies under the lowest key there is");
            self.pages.insert(Box::default(), Page::of(version, versions));
            return;
        };
        let at = page.search(version.key()).expect_err("only a new key is inserted");
        if !page.is_full() {
            return page.insert(at, version, versions);
        }
        let is_behind = at == page.entries().len();
        let last = self.pages.last_key_value().expect("a page was found");
        if is_behind && last.0.as_ref() <= version.key() {
            // Start a new page instead of splitting, so that ascending inserts leave full pages.
            let place = version.key().into();
            self.pages.insert(place, Page::of(version, versions));
            return;
        }
        let (_, page) = self.pages.range_mut::<[u8], _>(below).next_back().expect("it was found");
        let mut upper = page.split();
        let middle: Box<[u8]> = upper.entries()[0].version.key().into();
        let half = if version.key() < &middle[..] { page } else { &mut upper };
        let at = half.search(version.key()).expect_err("only a new key is inserted");
        half.insert(at, version, versions);
        self.pages.insert(middle, upper);
    }

    /// The number of keys, including deleted ones that are not compacted yet.
    pub(super) fn len(&self) -> usize {
        self.keys.count
    }

    pub(super) fn keys(&self) -> KeyCount {
        self.keys
    }

    /// The page that a key belongs in, and where the next page begins.
    pub(super) fn page_and_next(&mut self, key: &[u8]) -> Option<(&mut Page, Option<Box<[u8]>>)> {
        let mut above = self.pages.range::<[u8], _>((Bound::Excluded(key), Bound::Unbounded));
        let next = above.next().map(|(next, _)| next.clone());
        let below = (Bound::Unbounded, Bound::Included(key));
        Some((self.pages.range_mut::<[u8], _>(below).next_back()?.1, next))
    }

    /// The keys of an interval after `last`, each as a record that holds the key, with its changes.
    pub(super) fn range<'a>(
        &'a self,
        interval: &'a Interval,
        last: Option<&'a Record>,
    ) -> impl Iterator<Item = (&'a Record, &'a Versions)> {
        self.range_at(interval, last, Revision { main: 0, sub: 0 })
    }

    /// Like `range`, but skips most keys that were deleted before `at`. It yields one of them now and then,
    /// so that a caller with a budget of keys can pause in a long run of them.
    pub(super) fn range_at<'a>(
        &'a self,
        interval: &'a Interval,
        last: Option<&'a Record>,
        at: Revision,
    ) -> impl Iterator<Item = (&'a Record, &'a Versions)> {
        let bounds = bounds(interval, last);
        let first = bounds.map(|(start, _)| self.first_page(start));
        let pages = first.map(|first| self.pages.range::<[u8], _>((first, Bound::Unbounded)));
        let pages = pages.into_iter().flatten().enumerate();
        let entries = pages.map_while(move |(number, (_, page))| {
            Some(&page.entries()[visited(page, number, bounds?, at)?])
        });
        entries.flatten().map(|entry| (&entry.version, &entry.versions))
    }

    /// [`Self::range_at`], with mutable access to the changes of each key.
    pub(super) fn range_mut<'a>(
        &'a mut self,
        interval: &'a Interval,
        last: Option<&'a Record>,
        at: Revision,
    ) -> impl Iterator<Item = (&'a Record, Changes<'a>)> {
        let bounds = bounds(interval, last);
        let first: Option<Bound<Box<[u8]>>> =
            bounds.map(|(start, _)| self.first_page(start).map(Into::into));
        let pages = first.map(|first| self.pages.range_mut((first, Bound::Unbounded)));
        let changes =
            pages.into_iter().flatten().enumerate().map_while(move |(number, (_, page))| {
                let visited = visited(page, number, bounds?, at)?;
                Some(page.changes(visited))
            });
        changes.flatten()
    }

    /// The number of keys in an interval whose newest change is a put, and the number of pages read. `None`
    /// if that takes more than `pages_max` pages.
    pub(super) fn count(&self, interval: &Interval, pages_max: usize) -> Option<(usize, usize)> {
        self.sum(interval, pages_max, Page::alive_among, Page::alive)
    }

    /// Like `count`, for the keys that a read at an older revision visits, which include deleted ones.
    pub(super) fn count_visited(
        &self,
        interval: &Interval,
        pages_max: usize,
        at: Revision,
    ) -> Option<(usize, usize)> {
        let whole = |page: &Page| if page.is_deleted_before(at) { 0 } else { page.entries().len() };
        self.sum(interval, pages_max, |_, part| part.len(), whole)
    }

    fn sum(
        &self,
        interval: &Interval,
        pages_max: usize,
        of_part: impl Fn(&Page, Range<usize>) -> usize,
        of_whole: impl Fn(&Page) -> usize,
    ) -> Option<(usize, usize)> {
        let Some((start, end)) = bounds(interval, None) else { return Some((0, 0)) };
        let last = match end {
            Bound::Included(key) | Bound::Excluded(key) => self.first_page(Bound::Included(key)),
            Bound::Unbounded => Bound::Unbounded,
        };
        let mut pages = self.pages.range::<[u8], _>((self.first_page(start), last)).map(second);
        let edges = [pages.next(), pages.next_back()].into_iter().flatten();
        let mut count =
            edges.filter_map(|page| Some(of_part(page, within(page, start, end)?))).sum::<usize>();
        let mut asked = 2;
        for page in pages {
            asked += 1;
            if asked > pages_max {
                return None;
            }
            count += of_whole(page);
        }
        Some((count, asked))
    }

    /// The number of keys whose newest change is a put.
    pub(super) fn alive(&self) -> usize {
        self.pages.values().map(Page::alive).sum()
    }

    /// The map key of the page in which a range from `start` begins.
    fn first_page(&self, start: Bound<&[u8]>) -> Bound<&[u8]> {
        let (Bound::Included(key) | Bound::Excluded(key)) = start else { return Bound::Unbounded };
        let mut below = self.pages.range::<[u8], _>((Bound::Unbounded, Bound::Included(key)));
        below.next_back().map_or(Bound::Unbounded, |(place, _)| Bound::Included(place))
    }

    /// Every key, with its changes.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&Record, &Versions)> {
        let entries = self.pages.values().flat_map(Page::entries);
        entries.map(|entry| (&entry.version, &entry.versions))
    }

    /// Adds a key above all others.
    pub(super) fn push(&mut self, version: Record, versions: Versions) {
        let mut last = self.pages.last_entry();
        match &mut last {
            Some(last) if !last.get().is_full() => {
                self.keys += KeyCount::of(&version);
                last.get_mut().push(version, versions);
            }
            _ => self.insert(version, versions),
        }
    }

    /// Removes the keys that `keeps` rejects from the page that covers the key `place`. Returns the map key
    /// of the next page, or `None` after the last.
    pub(super) fn sweep(
        &mut self,
        place: &[u8],
        keeps: impl FnMut(&mut Record, &mut Versions) -> bool,
    ) -> Option<Box<[u8]>> {
        let below = (Bound::Unbounded, Bound::Included(place));
        let (place, page) = self.pages.range_mut::<[u8], _>(below).next_back()?;
        let place = place.clone();
        self.keys -= page.retain(keeps);
        let entries = page.entries().len();
        let mut behind = self.pages.range::<[u8], _>((Bound::Excluded(&*place), Bound::Unbounded));
        let next = behind.next().map(|(next, _)| next.clone());
        if entries == 0 {
            self.pages.remove(&place);
            // The first page must have the empty map key, so the next page takes it over.
            if place.is_empty()
                && let Some(page) = next.as_deref().and_then(|next| self.pages.remove(next))
            {
                self.pages.insert(place.clone(), page);
                return Some(place);
            }
            return next;
        }
        let below = (Bound::Unbounded, Bound::Excluded(&*place));
        let before = self.pages.range::<[u8], _>(below).next_back();
        if before.is_some_and(|(_, before)| before.entries().len() + entries <= PAGE_ENTRIES / 2)
            && let Some(page) = self.pages.remove(&place)
            && let Some((_, before)) = self.pages.range_mut::<[u8], _>(below).next_back()
        {
            before.append(page);
        }
        next
    }

    /// Drops pages with about `keys` keys. Whether none is left.
    pub(super) fn dismantle(&mut self, keys: usize) -> bool {
        let mut pages = 0..keys.div_ceil(PAGE_ENTRIES);
        pages.all(|_| self.pages.pop_first().is_some());
        self.pages.is_empty()
    }

    /// Panics if an invariant is broken.
    pub(super) fn check(&self) {
        let mut last: Option<&Record> = None;
        for (place, page) in &self.pages {
            page.check();
            let first = page.entries().first().expect("no page is empty");
            assert!(place.as_ref() <= first.version.key(), "a page lies below its first key");
            assert!(last.is_none_or(|last| last.key() < &place[..]), "pages do not overlap");
            last = page.entries().last().map(|entry| &entry.version);
        }
        assert!(self.iter().count() == self.len(), "every key is counted");
    }
}

fn second<A, B>((_, second): (A, B)) -> B {
    second
}

/// The entries of `page` that a range read at `at` visits, or None if the range has ended. `number` counts
/// the pages since the start of the range.
fn visited(page: &Page, number: usize, bounds: Bounds<'_>, at: Revision) -> Option<Range<usize>> {
    if !page.is_deleted_before(at) {
        return within(page, bounds.0, bounds.1);
    }
    if !(number + 1).is_multiple_of(SKIPPED_PAGES_PER_KEY) {
        return Some(0..0);
    }
    within(page, bounds.0, bounds.1).map(|all| all.start.max(all.end - 1)..all.end)
}

/// The entries of a page between two bounds. `None` if the page begins after `end`.
fn within(page: &Page, start: Bound<&[u8]>, end: Bound<&[u8]>) -> Option<Range<usize>> {
    let above = |key: &[u8]| page.search(key).map_or_else(|at| at, |at| at + 1);
    let from = |key: &[u8]| page.search(key).unwrap_or_else(|at| at);
    let first = match start {
        Bound::Included(key) => from(key),
        Bound::Excluded(key) => above(key),
        Bound::Unbounded => 0,
    };
    let behind = match end {
        Bound::Included(key) => above(key),
        Bound::Excluded(key) => from(key),
        Bound::Unbounded => page.entries().len(),
    };
    (behind > 0).then(|| first.min(behind)..behind)
}

/// Whether a key lies in an interval.
pub(super) fn contains(interval: &Interval, key: &[u8]) -> bool {
    match interval {
        Interval::Key(only) => only == key,
        Interval::Between(start, end) => start <= key && key < end,
        Interval::From(start) => start <= key,
    }
}

/// Where a range begins and ends.
type Bounds<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);

/// The bounds of an interval, resumed after `last`. `None` for an empty interval.
fn bounds<'a>(interval: &'a Interval, last: Option<&'a Record>) -> Option<Bounds<'a>> {
    let (start, end): (&[u8], _) = match interval {
        Interval::Key(key) => (key, Bound::Included(key.as_ref())),
        Interval::Between(start, end) if start < end => (start, Bound::Excluded(end.as_ref())),
        Interval::Between(..) => return None,
        Interval::From(start) => (start, Bound::Unbounded),
    };
    let start = last.map_or(Bound::Included(start), |last| Bound::Excluded(last.key()));
    Some((start, end))
}

#[cfg(test)]
mod tests;
