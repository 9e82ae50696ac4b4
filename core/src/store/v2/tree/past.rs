//! Old versions of nodes, which give listings and snapshots a point-in-time view.
//!
//! A listing *pins* the moment at which it starts. After that, the first change of each map key saves the old
//! node as a *preimage*, which all listings share. To read a key at a moment, take the first preimage saved
//! after that moment or, if there is none, the current node.
//!
//! ```text
//! moments       1       2       3
//! /a          "x" ... "y" ... "z"     preimages of /a: "x" until 2, "y" until 3
//! pinned by    A       B              A sees "x", B sees "y"
//! ```
//!
//! **A write never waits for a reader.** The size of the preimages and the number of pins are limited. When a
//! limit is exceeded, the oldest listing loses its pin, and fails when it next tries to continue.
//!
//! A snapshot uses a [`Hold`] instead of a pin. A hold is taken through a shared reference, and released by
//! dropping it. It has its own, lower limit on the preimages saved since it was taken.

use alloc::collections::btree_map::{self, BTreeMap};
use alloc::collections::vec_deque::VecDeque;
use alloc::rc::{Rc, Weak};
use core::cell::{Cell, RefCell};
use core::iter::Peekable;
use core::ops::Bound;

use bytes::Bytes;

use super::node::{Key, Node, split};
use crate::limits::{LONG_READS_MAX, V2_PREIMAGES_BYTES_MAX, V2_SNAPSHOT_PREIMAGES_BYTES_MAX};

/// The approximate memory overhead of a preimage, excluding its key and value.
const PREIMAGE_BYTES: usize = 320;

/// Identifies a listing. The caller assigns increasing IDs and never reuses one, even for another store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ListingId(pub u64);

/// A logical time between two changes. It advances with each pin or hold.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::store::v2) struct Moment(u64);

/// Retains a point-in-time view until the hold is dropped, or too much has changed.
#[derive(Debug)]
pub(in crate::store::v2) struct Hold(Rc<Moment>);

/// The tree's side of a [`Hold`].
#[derive(Debug)]
struct Held {
    moment: Moment,
    hold: Weak<Moment>,
    /// The hold is revoked when `Past::total_bytes` exceeds this.
    total_bytes_max: u64,
}

#[derive(Debug)]
struct Preimage {
    /// The preimage is valid before this moment, back to the `until` of the key's previous preimage.
    until: Moment,
    /// None if the key did not exist.
    node: Option<Node>,
}

/// Locates a preimage. Entries are queued in the order in which the preimages were saved.
#[derive(Debug)]
struct Entry {
    until: Moment,
    place: Rc<[u8]>,
    bytes: usize,
}

/// # Invariants
/// - `entries` has one entry per preimage. Those of one key are in the same order as in `preimages`.
/// - No pin or hold needs the first `unwanted` entries. `bytes` is the size of the others, and is bounded.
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

    /// Pins the present moment for a listing. If there are too many pins, the oldest listing loses its own.
    pub(in crate::store::v2) fn pin(&mut self, id: ListingId) {
        if self.pins.len() >= LONG_READS_MAX {
            self.give_up_oldest_listing();
        }
        let moment = self.end_moment();
        let old = self.pins.insert(id, moment);
        assert!(old.is_none(), "ids of listings are never reused");
        self.pinned.insert(moment, id);
    }

    /// Returns the present moment and advances it, so that later changes are not visible at the returned one.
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

    /// Whether a hold belongs to this tree and has not been revoked.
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

    /// The moment that a listing has pinned. None if it has lost its pin.
    pub(in crate::store::v2) fn pinned_by(&self, id: ListingId) -> Option<Moment> {
        self.pins.get(&id).copied()
    }

    /// Releases a listing's pin. An unknown ID is ignored.
    pub(in crate::store::v2) fn unpin(&mut self, id: ListingId) {
        if let Some(moment) = self.pins.remove(&id) {
            self.pinned.remove(&moment);
            self.find_unwanted();
        }
    }

    /// The number of listings that have a pin.
    pub(in crate::store::v2) fn pins(&self) -> usize {
        self.pins.len()
    }

    /// Whether any listing or snapshot reads a moment before this one.
    pub(super) fn is_held_before(&self, moment: Moment) -> bool {
        self.oldest().is_some_and(|oldest| oldest < moment)
    }

    /// Saves the old node of a key that changes, if a listing or snapshot may need it.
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
        // Holds have a lower limit than this one, so the excess is kept for a listing that is older than
        // every hold. Unpinning the oldest listings is therefore enough.
        while self.bytes > V2_PREIMAGES_BYTES_MAX {
            self.give_up_oldest_listing();
        }
        // Free two preimages for each one saved, so that the backlog of unneeded ones shrinks under any load.
        self.sweep(2);
    }

    fn give_up_oldest_listing(&mut self) {
        let (_, oldest) = self.pinned.first_key_value().expect("only pins want preimages");
        self.unpin(*oldest);
    }

    /// Advances `unwanted` past the preimages that no pin or hold needs. Each is counted only once.
    fn find_unwanted(&mut self) {
        let oldest = self.oldest();
        while let Some(entry) = self.entries.get(self.unwanted)
            && oldest.is_none_or(|oldest| entry.until <= oldest)
        {
            self.unwanted += 1;
            self.bytes -= entry.bytes;
        }
    }

    /// Whether there are unneeded preimages or dropped holds to clean up.
    pub(in crate::store::v2) fn has_unwanted(&self) -> bool {
        self.unwanted > 0 || self.has_dropped_hold()
    }

    /// Frees up to `budget` unneeded preimages.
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

    /// Releases all pins and holds.
    pub(super) fn unpin_all(&mut self) {
        self.holds.get_mut().clear();
        self.pins.clear();
        self.pinned.clear();
        self.find_unwanted();
    }

    /// The entries that a directory had at `moment`, starting at the map key `place`.
    pub(super) fn places<'a>(
        &'a self,
        live: &'a BTreeMap<Key, Node>,
        moment: Moment,
        place: &[u8],
    ) -> Places<'a> {
        let end = split(place).0.next().0.to_be_bytes();
        self.places_within(live, moment, (Bound::Included(place), Bound::Excluded(&end[..])))
    }

    /// The entries of all directories at the hold's moment, starting after the map key `place`.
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

/// Iterates over map keys in order, each with the node that it had at one moment, if any.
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
