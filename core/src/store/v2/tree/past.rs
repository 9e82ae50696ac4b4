//! What nodes were, for listings that began before they changed.
//!
//! A listing shows one moment, however long its reader takes. It *pins* that moment, and from then
//! on the first change of a place leaves behind what was there: a *preimage*, one for all listings
//! that may want it. At any moment a place held its first preimage behind that moment or, if there
//! is none, what it holds now.
//!
//! ```text
//! moments       1       2       3
//! /a          "x" ... "y" ... "z"     preimages of /a: "x" until 2, "y" until 3
//! pinned by    A       B              A sees "x", B sees "y"
//! ```
//!
//! **No change ever waits for a reader.** Preimages and pins have a bound; when it is passed, the
//! oldest listing loses its pin, and finds out when it is to go on.
//!
//! A snapshot does the same by a [`Hold`], which is taken of a store that is only read, and ends by
//! being dropped. What is kept since it began has a tighter bound of its own.

use alloc::collections::btree_map::{self, BTreeMap};
use alloc::collections::vec_deque::VecDeque;
use alloc::rc::{Rc, Weak};
use core::cell::{Cell, RefCell};
use core::iter::Peekable;
use core::ops::Bound;

use bytes::Bytes;

use super::node::{Key, Node, split};
use crate::limits::{LONG_READS_MAX, V2_PREIMAGES_BYTES_MAX, V2_SNAPSHOT_PREIMAGES_BYTES_MAX};

/// What a preimage costs in memory beside its place and value, roughly.
const PREIMAGE_BYTES: usize = 320;

/// Names a listing. Chosen by the caller, growing, never reused: also not for another store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ListingId(pub u64);

/// A point between two changes. Grows with each pin.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::store::v2) struct Moment(u64);

/// Keeps a moment until it is dropped, or until too much has changed.
#[derive(Debug)]
pub(in crate::store::v2) struct Hold(Rc<Moment>);

/// The tree's side of a [`Hold`].
#[derive(Debug)]
struct Held {
    moment: Moment,
    hold: Weak<Moment>,
    /// It is given up when `Past::total_bytes` passes this.
    total_bytes_max: u64,
}

#[derive(Debug)]
struct Preimage {
    /// What was there was so at every earlier moment, as far back as another preimage.
    until: Moment,
    /// None if nothing was there.
    node: Option<Node>,
}

/// Where a preimage is to be found, in the order in which they were made.
#[derive(Debug)]
struct Entry {
    until: Moment,
    place: Rc<[u8]>,
    bytes: usize,
}

/// # Invariants
/// - `entries` names each preimage once; those of a place are in the same order.
/// - The first `unwanted` of them are of no use to any pin; `bytes` is the size of the others, and
///   bounded.
#[derive(Debug, Default)]
pub(in crate::store::v2) struct Past {
    present: Cell<Moment>,
    /// Oldest first.
    holds: RefCell<VecDeque<Held>>,
    pins: BTreeMap<ListingId, Moment>,
    pinned: BTreeMap<Moment, ListingId>,
    preimages: BTreeMap<Rc<[u8]>, VecDeque<Preimage>>,
    entries: VecDeque<Entry>,
    unwanted: usize,
    bytes: usize,
    /// The size of all preimages that were ever made.
    total_bytes: u64,
}

impl Past {
    /// The moment that shows what is there now, until the next change.
    pub(in crate::store::v2) fn present(&self) -> Moment {
        self.present.get()
    }

    /// Holds the present moment. If too many do, the oldest listing is given up.
    pub(in crate::store::v2) fn pin(&mut self, id: ListingId) {
        if self.pins.len() >= LONG_READS_MAX {
            self.give_up_oldest_listing();
        }
        let moment = self.end_moment();
        let old = self.pins.insert(id, moment);
        assert!(old.is_none(), "ids of listings are never reused");
        self.pinned.insert(moment, id);
    }

    /// The present moment; whatever changes from now on comes after it.
    fn end_moment(&self) -> Moment {
        self.present.replace(Moment(self.present().0 + 1))
    }

    /// Holds the present moment for a snapshot.
    pub(super) fn hold(&self) -> Hold {
        let (moment, mut holds) = (Rc::new(self.end_moment()), self.holds.borrow_mut());
        holds.retain(|held| held.hold.strong_count() > 0);
        let total_bytes_max = self.total_bytes + V2_SNAPSHOT_PREIMAGES_BYTES_MAX as u64;
        holds.push_back(Held { moment: *moment, hold: Rc::downgrade(&moment), total_bytes_max });
        Hold(moment)
    }

    /// Whether a hold is of this tree, and was not given up.
    pub(in crate::store::v2) fn is_held_by(&self, hold: &Hold) -> bool {
        self.holds.borrow().iter().any(|held| held.hold.as_ptr() == Rc::as_ptr(&hold.0))
    }

    /// Whether the oldest hold was dropped.
    fn has_dropped_hold(&self) -> bool {
        self.holds.borrow().front().is_some_and(|held| held.hold.strong_count() == 0)
    }

    fn release_dropped_holds(&mut self) {
        while self.has_dropped_hold() {
            self.holds.get_mut().pop_front();
        }
        self.find_unwanted();
    }

    /// The earliest moment that a listing or a snapshot shows.
    fn oldest(&self) -> Option<Moment> {
        let held = self.holds.borrow().front().map(|held| held.moment);
        self.pinned.keys().next().copied().into_iter().chain(held).min()
    }

    /// The moment that a listing holds; none if it had to let go.
    pub(in crate::store::v2) fn pinned_by(&self, id: ListingId) -> Option<Moment> {
        self.pins.get(&id).copied()
    }

    /// Lets go of a moment. Unknown listings are ignored.
    pub(in crate::store::v2) fn unpin(&mut self, id: ListingId) {
        if let Some(moment) = self.pins.remove(&id) {
            self.pinned.remove(&moment);
            self.find_unwanted();
        }
    }

    /// How many moments are held.
    pub(in crate::store::v2) fn pins(&self) -> usize {
        self.pins.len()
    }

    /// Whether somebody holds an earlier moment than this.
    pub(super) fn is_held_before(&self, moment: Moment) -> bool {
        self.oldest().is_some_and(|oldest| oldest < moment)
    }

    /// A place is about to change, or just did: keeps what was there if somebody may want it.
    pub(super) fn keep(&mut self, place: &[u8], node: Option<&Node>) {
        if !self.holds.get_mut().is_empty() {
            self.release_dropped_holds();
        }
        if self.pins.is_empty() && self.holds.get_mut().is_empty() {
            return;
        }
        let (until, known) = (self.present(), self.preimages.get_key_value(place));
        if known.is_some_and(|(_, all)| all.back().is_some_and(|last| last.until == until)) {
            return;
        }
        let place = known.map_or_else(|| place.into(), |(known, _)| Rc::clone(known));
        let value = node.and_then(Node::value).map_or(0, Bytes::len);
        let bytes = PREIMAGE_BYTES + place.len() + value;
        let all = self.preimages.entry(Rc::clone(&place));
        let preimage = Preimage { until, node: node.cloned() };
        all.or_insert_with(|| VecDeque::with_capacity(1)).push_back(preimage);
        self.entries.push_back(Entry { until, place, bytes });
        self.bytes += bytes;
        self.total_bytes += bytes as u64;
        let total_bytes = self.total_bytes;
        while self.holds.get_mut().pop_front_if(|it| total_bytes > it.total_bytes_max).is_some() {
            self.find_unwanted();
        }
        // No hold wants so much: a listing is older than all of them.
        while self.bytes > V2_PREIMAGES_BYTES_MAX {
            self.give_up_oldest_listing();
        }
        // Two for one: whatever is asked of it, the unwanted rest gets smaller.
        self.sweep(2);
    }

    fn give_up_oldest_listing(&mut self) {
        let (_, oldest) = self.pinned.first_key_value().expect("only pins want preimages");
        self.unpin(*oldest);
    }

    /// Finds out which preimages have lost their last pin. Each is passed once.
    fn find_unwanted(&mut self) {
        let oldest = self.oldest();
        while let Some(entry) = self.entries.get(self.unwanted)
            && oldest.is_none_or(|oldest| entry.until <= oldest)
        {
            self.unwanted += 1;
            self.bytes -= entry.bytes;
        }
    }

    /// Whether preimages are left that nobody wants.
    pub(in crate::store::v2) fn has_unwanted(&self) -> bool {
        self.unwanted > 0 || self.has_dropped_hold()
    }

    /// Drops up to `budget` preimages that nobody wants.
    pub(in crate::store::v2) fn sweep(&mut self, budget: usize) {
        self.release_dropped_holds();
        for _ in 0..budget.min(self.unwanted) {
            let Entry { until, place, .. } = self.entries.pop_front().expect("it was counted");
            let all = self.preimages.get_mut(&place).expect("an entry names a preimage");
            let first = all.pop_front().expect("no place is kept without a preimage");
            assert_eq!(first.until, until, "the oldest preimage of a place goes first");
            if all.is_empty() {
                self.preimages.remove(&place);
            }
            self.unwanted -= 1;
        }
    }

    /// Lets go of everything.
    pub(super) fn unpin_all(&mut self) {
        self.holds.get_mut().clear();
        self.pins.clear();
        self.pinned.clear();
        self.find_unwanted();
    }

    /// What was in a directory from a place on.
    pub(super) fn places<'a>(
        &'a self,
        live: &'a BTreeMap<Key, Node>,
        moment: Moment,
        place: &[u8],
    ) -> Places<'a> {
        let end = split(place).0.next().0.to_be_bytes();
        self.places_within(live, moment, (Bound::Included(place), Bound::Excluded(&end[..])))
    }

    /// What was in all directories behind a place.
    pub(super) fn places_behind<'a>(
        &'a self,
        live: &'a BTreeMap<Key, Node>,
        hold: &Hold,
        place: &[u8],
    ) -> Places<'a> {
        self.places_within(live, *hold.0, (Bound::Excluded(place), Bound::Unbounded))
    }

    fn places_within<'a>(
        &'a self,
        live: &'a BTreeMap<Key, Node>,
        moment: Moment,
        range: (Bound<&[u8]>, Bound<&[u8]>),
    ) -> Places<'a> {
        Places {
            live: live.range::<[u8], _>(range).peekable(),
            preimages: self.preimages.range::<[u8], _>(range).peekable(),
            moment,
        }
    }

    /// Panics if an invariant is broken.
    pub(super) fn check(&self) {
        assert_eq!(self.pins.len(), self.pinned.len(), "each listing holds its own moment");
        let preimages: usize = self.preimages.values().map(VecDeque::len).sum();
        assert_eq!(preimages, self.entries.len(), "every preimage has an entry");
        let wanted = self.entries.iter().skip(self.unwanted);
        assert_eq!(wanted.map(|entry| entry.bytes).sum::<usize>(), self.bytes, "bytes are a sum");
        assert!(self.bytes <= V2_PREIMAGES_BYTES_MAX, "preimages are bounded");
    }
}

/// Places in their order, and what was there at one moment; none where nothing was.
#[derive(Debug)]
pub(in crate::store::v2) struct Places<'a> {
    live: Peekable<btree_map::Range<'a, Key, Node>>,
    preimages: Peekable<btree_map::Range<'a, Rc<[u8]>, VecDeque<Preimage>>>,
    moment: Moment,
}

impl<'a> Iterator for Places<'a> {
    type Item = (&'a [u8], Option<&'a Node>);

    fn next(&mut self) -> Option<Self::Item> {
        let live = self.live.peek().map(|(place, _)| &***place);
        let is_changed = |place: &[u8]| live.is_none_or(|live| place <= live);
        let Some((place, all)) = self.preimages.next_if(|(place, _)| is_changed(place)) else {
            return self.live.next().map(|(place, node)| (&**place, Some(node)));
        };
        let live = self.live.next_if(|(live, _)| ***live == **place).map(|(_, node)| node);
        let behind = all.partition_point(|preimage| preimage.until <= self.moment);
        Some((place, all.get(behind).map_or(live, |preimage| preimage.node.as_ref())))
    }
}
