//! Large reads, which are streamed while the store accepts writes.
//!
//! Such a read is a *listing*. A *preimage* is the old version of a changed node, which the store keeps so
//! that a listing sees the tree as it was when the listing began.

use proptest::prelude::*;

use super::model::{paths, perform, steps};
use super::*;

/// A client that accepts only `room` nodes at a time.
struct Reader {
    id: ListingId,
    listing: Listing,
    assembly: Assembly,
    room: usize,
    /// The result of the same read at the time when the listing began.
    expected: NodeView,
}

impl Visitor for Reader {
    fn begin(&mut self, node: Seen<'_>) -> bool {
        let has_room = self.room > 0;
        if has_room {
            self.room -= 1;
            self.assembly.begin(node);
        }
        has_room
    }

    fn end(&mut self, node: Seen<'_>) {
        self.assembly.end(node);
    }
}

impl Reader {
    fn begin(store: &mut Store, id: u64, path: Path, recursive: bool) -> Option<Self> {
        let (id, get) = (ListingId(id), Get { path, recursive, sorted: true });
        let Ok(Read::Whole(event)) = store.read(id, &get, usize::MAX) else { return None };
        let Ok(Read::Large(listing)) = store.get(id, &get, 0) else { return None };
        let (assembly, expected) = (Assembly::default(), event.node.clone());
        Some(Self { id, listing, assembly, room: 0, expected })
    }

    fn go_on(&mut self, store: &Store, budget: usize, room: usize) -> Progress {
        let mut listing = self.listing.clone();
        self.room = room;
        let progress = store.list(&mut listing, budget, self);
        self.listing = listing;
        progress
    }
}

proptest! {
    #[test]
    fn a_listing_is_of_its_beginning_whatever_happens_meanwhile(
        before in steps(),
        during in steps(),
        places in proptest::collection::vec((paths(), any::<bool>()), 1..6),
        (slice, budget, room) in (1..9_usize, 1..5_usize, 1..4_usize),
    ) {
        let (mut store, mut clock) = (Store::new(), 0);
        for step in &before {
            perform(&mut store, &mut clock, step, slice);
        }
        let mut places = places.into_iter().zip(1_u64..);
        let mut readers = Vec::new();
        for step in &during {
            if let Some(((path, recursive), id)) = places.next() {
                readers.extend(Reader::begin(&mut store, id, path, recursive));
            }
            perform(&mut store, &mut clock, step, slice);
            store.work(slice);
            store.check();
            // Advance the newest reader first, so that the oldest needs its preimages longest.
            if let Some(reader) = readers.last_mut()
                && reader.go_on(&store, budget, room) == Progress::Ended
            {
                let Reader { id, assembly, expected, .. } = readers.pop().expect("it is there");
                prop_assert_eq!(assembly.finish(), Some(expected));
                store.end_listing(id);
            }
        }
        for mut reader in readers {
            while reader.go_on(&store, budget, room) == Progress::Paused {}
            prop_assert_eq!(reader.assembly.finish(), Some(reader.expected));
            store.end_listing(reader.id);
        }
        while store.work(slice) {}
        store.check();
        prop_assert_eq!((store.listings(), store.has_work()), (0, false));
    }
}

fn keys(range: std::ops::Range<u32>) -> impl Iterator<Item = String> {
    range.map(|key| format!("/d/{key}"))
}

fn put(key: &str, value: &Bytes) -> Write {
    let (path, value) = (path(key), value.clone());
    Write::Set { path, value, directory: false, ttl: None, refresh: false }
}

/// Nine keys whose values together exceed the limit on preimages.
fn large_store() -> (Store, Bytes) {
    let value = Bytes::from(std::vec![b'x'; crate::limits::V2_PREIMAGES_BYTES_MAX / 8]);
    (store_of(&keys(0..9).map(|key| put(&key, &value)).collect::<Vec<_>>()), value)
}

fn begin(store: &mut Store, id: u64, key: &str) -> Listing {
    match store.get(ListingId(id), &get(key, false), 1) {
        Ok(Read::Large(listing)) => listing,
        other => panic!("{other:?} is too large to be told at once"),
    }
}

/// Writes never wait for a slow listing. Old nodes are kept for it up to a limit, and then only that listing
/// is aborted.
#[test]
fn whoever_reads_too_slowly_is_given_up_before_any_writer_waits() {
    let (mut store, value) = large_store();
    let begin = |store: &mut Store, id| begin(store, id, "/d");
    let mut slow = begin(&mut store, 1);
    let write = |store: &mut Store, range| {
        for key in keys(range) {
            store.apply(&put(&key, &Bytes::new()), NOON).expect("a write never waits for a reader");
            store.check();
        }
    };
    write(&mut store, 0..5);
    let mut later = begin(&mut store, 2);
    assert_eq!(store.list(&mut slow, 2, &mut Assembly::default()), Progress::Paused);
    write(&mut store, 5..9);
    assert_eq!(store.list(&mut slow, 2, &mut Assembly::default()), Progress::Lost);
    let mut assembly = Assembly::default();
    while store.list(&mut later, 2, &mut assembly) == Progress::Paused {}
    let nodes = assembly.finish().expect("it has ended").nodes;
    let lengths = nodes.iter().map(|node| node.value.as_ref().map_or(0, Bytes::len));
    assert_eq!(lengths.sum::<usize>(), 4 * value.len(), "what was there when it began");
    store.end_listing(ListingId(2));
    while store.work(1) {}
    assert!(!store.has_work());
}

#[test]
fn what_was_removed_before_a_listing_began_is_not_kept_for_it() {
    let (mut store, _) = large_store();
    for write in [put("/e/1", &Bytes::new()), put("/e/2", &Bytes::new()), delete("/d", true, true)]
    {
        store.apply(&write, NOON).expect("it is permitted");
    }
    let mut listing = begin(&mut store, 1, "/e");
    while store.work(1) {}
    assert_eq!(store.list(&mut listing, 9, &mut Assembly::default()), Progress::Ended);
}
