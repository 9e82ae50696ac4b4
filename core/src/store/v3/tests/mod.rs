//! Tests the store against a naive model, against etcd's rules, and for its guarantees about sliced work.

mod browsing;
mod layout;
mod model;
mod packing;
mod rules;
mod slices;
mod watching;

use super::*;
use alloc::borrow::ToOwned;
use alloc::string::String;
use alloc::{format, vec};
use bytes::Bytes;

use crate::time::WallTime;

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn put(key: &str, value: &str) -> Put {
    Put { key: bytes(key), value: Some(bytes(value)), lease: Some(None), previous: false }
}

fn everything() -> Interval {
    Interval::From(Bytes::from_static(&[0]))
}

fn range(interval: Interval) -> Range {
    Range::of(interval)
}

fn delete(interval: Interval) -> DeleteRange {
    DeleteRange { interval, previous: false }
}

fn then(success: Vec<Op>) -> Txn {
    Txn { success, ..Txn::default() }
}

/// A store with these pairs, whose slices are large enough for every request to finish at once.
fn store_of(pairs: &[(&str, &str)]) -> Store {
    let mut store = Store::new(1_000_000);
    for (key, value) in pairs {
        apply(&mut store, Write::Put(put(key, value))).expect("a put succeeds");
    }
    store
}

fn apply(store: &mut Store, write: Write) -> Finished {
    let outcome = store.apply(write, WorkId(0)).expect("the slice suffices");
    store.check();
    outcome
}

fn read(store: &mut Store, range: &Range) -> Result<RangeAnswer, Error> {
    match store.range(range, WorkId(0)).expect("the slice suffices")? {
        Answer::Range(answer) => Ok(answer),
        other => panic!("a range is answered by a range: {other:?}"),
    }
}

/// An answer's records as text: `key=value`, or the keys alone.
fn texts(answer: &RangeAnswer) -> Vec<String> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let records = answer.records.iter();
    records.map(|record| text(record.key()) + "=" + &text(record.value())).collect()
}
