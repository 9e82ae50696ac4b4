//! Tests the v2 store against etcd's behavior, rule by rule, and compares it with a naive model.

mod authorization;
mod listing;
mod model;
mod rules;
mod watching;

use alloc::string::String;
use alloc::vec::Vec;
use std::format;

use super::*;
use crate::codec::Reader;

const SECOND: i64 = 1_000_000_000;
const NOON: WallTime = WallTime(1_700_000_000 * SECOND);

fn path(text: &str) -> Path {
    Path::clean(text.as_bytes())
}

fn at(seconds: i64) -> WallTime {
    WallTime(NOON.0 + seconds * SECOND)
}

/// Whether a test's key is written as a directory's.
fn is_directory(key: &str) -> bool {
    key.len() > 1 && key.ends_with('/')
}

/// `key=value`, or `key/` for a directory.
fn set(key: &str, ttl: Option<u64>) -> Write {
    let (key, value) = key.split_once('=').unwrap_or((key, ""));
    let value = Bytes::copy_from_slice(value.as_bytes());
    Write::Set { path: path(key), value, directory: is_directory(key), ttl, refresh: false }
}

fn refresh(key: &str, ttl: u64) -> Write {
    Write::Set {
        path: path(key),
        value: Bytes::new(),
        directory: false,
        ttl: Some(ttl),
        refresh: true,
    }
}

fn create(key: &str, in_order: bool) -> Write {
    let (key, value) = key.split_once('=').unwrap_or((key, ""));
    let value = Bytes::copy_from_slice(value.as_bytes());
    Write::Create { path: path(key), value, directory: is_directory(key), ttl: None, in_order }
}

fn update(key: &str, ttl: Option<u64>) -> Write {
    let (key, value) = key.split_once('=').unwrap_or((key, ""));
    let value = Bytes::copy_from_slice(value.as_bytes());
    Write::Update { path: path(key), value, ttl, refresh: false }
}

fn condition(value: &str, index: u64) -> Condition {
    let value = (!value.is_empty()).then(|| Bytes::copy_from_slice(value.as_bytes()));
    Condition { value, index: (index > 0).then_some(index) }
}

fn swap(key: &str, value: &str, index: u64) -> Write {
    let (key, new) = key.split_once('=').unwrap_or((key, ""));
    Write::CompareAndSwap {
        path: path(key),
        value: Bytes::copy_from_slice(new.as_bytes()),
        ttl: None,
        refresh: false,
        condition: condition(value, index),
    }
}

fn delete(key: &str, directory: bool, recursive: bool) -> Write {
    Write::Delete { path: path(key), directory, recursive }
}

fn delete_if(key: &str, value: &str, index: u64) -> Write {
    Write::CompareAndDelete { path: path(key), condition: condition(value, index) }
}

fn get(key: &str, recursive: bool) -> Get {
    Get { path: path(key), recursive, sorted: true }
}

/// Reads a node in slices of one node, and checks that an unsliced read gives the same result.
fn read(store: &mut Store, key: &str, recursive: bool) -> Result<Rc<Event>, Error> {
    let (id, get) = (ListingId(0), get(key, recursive));
    let in_one_go = store.read(id, &get, usize::MAX);
    let event = match store.get(id, &get, 1)? {
        Read::Whole(event) => event,
        Read::Large(mut listing) => {
            let mut assembly = Assembly::default();
            while store.list(&mut listing, 1, &mut assembly) == Progress::Paused {}
            store.end_listing(id);
            let node = assembly.finish().expect("the listing has ended");
            Rc::new(Event::new(Action::Get, node, store.index, None))
        }
    };
    match in_one_go {
        Ok(Read::Whole(same)) => assert_eq!(event, same),
        other => panic!("{other:?} is not {event:?}"),
    }
    Ok(event)
}

/// A store after these writes, all of which must succeed.
fn store_of(writes: &[Write]) -> Store {
    let mut store = Store::new();
    for write in writes {
        store.apply(write, NOON).expect("a test's preparation succeeds");
    }
    store
}

/// Formats a node as `key=value #modified/created !seconds`, followed by its children.
fn show(node: &NodeView) -> String {
    let mut text = String::from_utf8_lossy(node.path.as_bytes()).into_owned();
    if let Some(value) = &node.value {
        text.push_str(&format!("={}", String::from_utf8_lossy(value)));
    }
    if node.directory {
        text.push('/');
    }
    text.push_str(&format!(" #{}/{}", node.modified_index, node.created_index));
    if let Some(time) = node.expiration {
        text.push_str(&format!(" !{}", (time.0 - NOON.0) / SECOND));
    }
    if !node.nodes.is_empty() {
        let nodes: Vec<_> = node.nodes.iter().map(show).collect();
        text.push_str(&format!(" [{}]", nodes.join(", ")));
    }
    text
}

/// One line for an outcome: `Action node <- previous`, or `Kind cause @index`.
fn tell(outcome: &Result<Rc<Event>, Error>) -> String {
    match outcome {
        Ok(event) => {
            let previous = event.previous.as_ref().map(|node| format!(" <- {}", show(node)));
            format!("{:?} {}{}", event.action, show(&event.node), previous.unwrap_or_default())
        }
        Err(error) => {
            let cause = String::from_utf8_lossy(&error.cause);
            format!("{:?} {cause} @{}", error.kind, error.index)
        }
    }
}

/// The store after a checkpoint round trip in slices of this size.
fn reloaded(store: &mut Store, slice: usize) -> Store {
    store.begin_checkpoint(usize::MAX);
    let mut items = Vec::new();
    while store.next_items(slice, usize::MAX, &mut items) > 0 {}
    store.end_checkpoint();
    load(items)
}

fn load(items: Vec<u8>) -> Store {
    let mut loader = Loader::new();
    loader.load(&mut Reader::new(items.into())).expect("what was written is read");
    let store = loader.finish().expect("a whole checkpoint makes a store");
    store.check();
    store
}

/// A checkpoint can store an event's previous value as a reference to the event that wrote it. An imported
/// store has no event at its last index, only an empty history slot.
///
/// If the key written at that index is overwritten, a reference would make the checkpoint unloadable.
#[test]
fn a_key_that_was_written_last_before_an_import_and_again_is_read_back() {
    let entry = Entry {
        name: "a".into(),
        value: Some("before".into()),
        expiration: None,
        modified_index: 7,
        created_index: 7,
        entries: Vec::new(),
    };
    let mut store = Store::of(7, Vec::from([entry])).expect("a store can hold it");
    store.apply(&set("/a", None), at(0)).expect("a set succeeds");
    let watch = Watch { path: path("/a"), recursive: false, stream: false, wait_index: None };
    let loaded = reloaded(&mut store, 10);
    let event = loaded.history.find(&watch, 8, 8).expect("it is kept").expect("it is of this key");
    assert_eq!(event.previous.as_ref().and_then(|node| node.value.clone()), Some("before".into()));
}

#[test]
fn a_checkpoint_that_nothing_could_be_added_to_is_refused() {
    for (index, directory) in [(u64::MAX, 0), (0, u64::MAX)] {
        let mut items = Vec::from([1]);
        crate::codec::Write::put_u64(&mut items, index);
        crate::codec::Write::put_u64(&mut items, directory);
        let error = Loader::new().load(&mut Reader::new(items.into()));
        assert_eq!(error.map_err(|error| error.rule), Err("a v2 index or counter is out of range"));
    }
}
