//! Packed tombstones must read like ordinary ones: during the sweep, after it, and after a checkpoint.
//!
//! The *sweep* is the work of a compaction, done in small *slices*. It *packs* the tombstones of the
//! compacted revision: each *removal* (delete operation) is reduced to a list of its keys.

use super::*;
use crate::codec::Reader;
use crate::store::v3::{Loader, Snapshot};

const KEYS: [&str; 9] = ["a", "b", "c", "d", "e", "f", "g", "h", "i"];

fn write(store: &mut Store, write: Write) {
    store.apply(write, WorkId(0));
    finish(store, |_| {});
}

/// Calls `inspect` before and after each slice of work.
fn finish(store: &mut Store, inspect: impl Fn(&Store)) {
    drop(store.take_hits());
    inspect(store);
    while store.has_work() {
        drop(store.work());
        inspect(store);
    }
    store.check();
}

/// The last revision deletes all keys but "a". The keys of its first removal lie among those of the second.
fn store_with_deletions(slice_keys: usize) -> Store {
    let mut store = Store::new(slice_keys);
    store.drop_deleted_values();
    // Give "b" many versions, so that a slice of the sweep ends in the middle of that key's index page.
    for key in KEYS.into_iter().chain(["b"; 5]) {
        write(&mut store, Write::Put(put(key, "value")));
    }
    let removal = |start, end| Op::DeleteRange(delete(Interval::Between(bytes(start), bytes(end))));
    write(&mut store, Write::Txn(then(vec![removal("d", "g"), removal("b", "z")])));
    store
}

fn expect_deletions(store: &Store, revision: i64) {
    let all = everything();
    let keys = store.changes(&all, revision, 0).map(|it| it.record.key()[0]);
    assert_eq!(Vec::from_iter(keys), b"defbcghi");
    for key in &KEYS[1..] {
        let next = store.next_change(&Interval::Key(bytes(key)), revision, &mut 9);
        assert_eq!(next, Reached::Change(revision), "{key}");
        let (past, _) = store.past(key.as_bytes(), 0, 20);
        let deletions =
            past.iter().filter(|it| matches!(it, Version::Deletion(at, _) if *at == revision));
        assert_eq!(deletions.count(), 1, "{key}");
    }
}

fn reloaded(store: &Store, slice_keys: usize, block_bytes: usize) -> Store {
    let mut snapshot = Snapshot::of(store);
    let mut loader =
        Loader::new(store.revision(), store.compact_revision(), 5).expect("they are valid");
    let mut is_complete = false;
    while !is_complete {
        let load = if snapshot.has_rest() { Loader::load_rest } else { Loader::load };
        let mut block = Vec::new();
        is_complete = snapshot.advance(store, slice_keys, block_bytes, &mut block);
        load(&mut loader, &mut Reader::new(block.into())).expect("the block is valid");
    }
    assert_eq!((loader.keys(), Some(snapshot.hash())), (snapshot.keys(), store.hash()));
    loader.finish(slice_keys).expect("the snapshot is complete").0
}

#[test]
fn packed_deletions_stay_readable_and_survive_a_checkpoint() {
    for (slice_keys, block_bytes) in [(1, 1), (2, 60), (3, 1_000), (1_000, 1), (1_000, 1_000)] {
        let mut store = store_with_deletions(slice_keys);
        let revision = store.revision();
        write(&mut store, Write::Put(put("c", "before the sweep")));
        store.apply(Write::Compact { revision, physical: false }, WorkId(1));
        finish(&mut store, |it| expect_deletions(it, revision));
        write(&mut store, Write::Put(put("e", "after the sweep")));
        assert_eq!(store.keys(), 3);

        let mut loaded = reloaded(&store, slice_keys, block_bytes);
        finish(&mut loaded, |it| expect_deletions(it, revision));
        assert_eq!((loaded.keys(), loaded.difference(&store)), (3, None));

        write(&mut loaded, Write::Compact { revision: revision + 1, physical: false });
        let live = store_of(&[("a", "value"), ("c", "before the sweep"), ("e", "after the sweep")]);
        assert_eq!(loaded.bytes(), live.bytes());
    }
}
