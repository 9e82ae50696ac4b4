//! Builds a v2 store from imported nodes, preserving their indexes and expiration times.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::rc::Rc;
use alloc::vec::Vec;

use bytes::Bytes;

use super::auth::Auth;
use super::history::History;
use super::tree::{Builder, Content, DirectoryId, Node, key};
use super::{Event, Store};
use crate::limits::V2_HISTORY_EVENTS;
use crate::time::WallTime;

/// A node to import, with its subtree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Its name in its directory.
    pub name: Bytes,
    /// None for a directory.
    pub value: Option<Bytes>,
    /// When the node expires.
    pub expiration: Option<WallTime>,
    /// The index that last changed it.
    pub modified_index: u64,
    /// The index that created it.
    pub created_index: u64,
    /// What a directory holds.
    pub entries: Vec<Self>,
}

impl Store {
    /// Builds a store at `index` that holds these nodes and has no past events.
    ///
    /// # Errors
    /// If an index is out of range, or a name is invalid or duplicated.
    pub fn of(index: u64, entries: Vec<Entry>) -> Result<Self, &'static str> {
        if index > u64::MAX / 2 {
            return Err("a v2 index or counter is out of range");
        }
        let mut tree = Builder::new(DirectoryId(directories(&entries)));
        // Number the directories breadth-first, so that map keys ascend as the builder requires.
        let (mut waiting, mut last) = (VecDeque::from([(DirectoryId::ROOT, entries)]), 0);
        while let Some((parent, mut entries)) = waiting.pop_front() {
            entries.sort_by(|one, other| one.name.cmp(&other.name));
            for entry in entries {
                let Entry { name, value, expiration, modified_index, created_index, entries } =
                    entry;
                if modified_index > index || created_index > modified_index {
                    return Err("a v2 node has an index that is out of range");
                }
                let content = value.map_or_else(
                    || {
                        last += 1;
                        waiting.push_back((DirectoryId(last), entries));
                        Content::Directory(DirectoryId(last))
                    },
                    Content::File,
                );
                let node = Node { content, expiration, modified_index, created_index };
                tree.add(key(parent, &name).into(), node)?;
            }
        }
        let mut history = History::default();
        if index > 0 {
            history.push(index, None);
        }
        Ok(Self::loaded(index, tree.finish(), history, Auth::default()))
    }

    /// Sets the past events that a watch can start from, by index. `None` is an index that was spent on
    /// something other than a key.
    pub fn import_events(&mut self, mut events: BTreeMap<u64, Option<Event>>) {
        let Some(oldest) = events.keys().next().filter(|oldest| **oldest <= self.index) else {
            return;
        };
        let oldest = self.index.saturating_sub(V2_HISTORY_EVENTS as u64).max(*oldest);
        self.history = History::default();
        for index in oldest..=self.index {
            self.history.push(index, events.remove(&index).flatten().map(Rc::new));
        }
    }

    /// Drops the times of all past events, which etcd's WAL does not record. Their TTLs then count from
    /// the time of the response.
    pub fn forget_event_times(&mut self) {
        let undated = |event: Rc<Event>| Event { at: None, ..Event::clone(&event) };
        let slots = self.history.newest(usize::MAX).into_iter();
        self.import_events(slots.map(|(index, event)| (index, event.map(undated))).collect());
    }

    /// Sets users and roles without spending an index.
    pub fn import_auth(&mut self, auth: Auth) {
        self.auth = auth;
    }
}

/// How many directories there are.
fn directories(entries: &[Entry]) -> u64 {
    let (mut waiting, mut count) = (Vec::from([entries]), 0);
    while let Some(entries) = waiting.pop() {
        for entry in entries.iter().filter(|entry| entry.value.is_none()) {
            count += 1;
            waiting.push(&entry.entries);
        }
    }
    count
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::v2::{Path, Write};

    fn entry(name: &'static str, value: Option<&'static str>, entries: Vec<Entry>) -> Entry {
        Entry {
            name: Bytes::from_static(name.as_bytes()),
            value: value.map(|value| Bytes::from_static(value.as_bytes())),
            expiration: None,
            modified_index: 7,
            created_index: 5,
            entries,
        }
    }

    #[test]
    fn nodes_keep_their_places_and_indices() {
        let deep = entry("c", None, Vec::from([entry("d", Some("4"), Vec::new())]));
        let below = Vec::from([deep, entry("b", Some("2"), Vec::new())]);
        let root = Vec::from([entry("z", Some("1"), Vec::new()), entry("a", None, below)]);
        let mut store = Store::of(9, root.clone()).expect("a store can hold them");
        store.check();
        assert_eq!(store.index(), 9);
        let path = Path::clean(b"/a/c/d");
        let set = Write::Update { path, value: Bytes::new(), ttl: None, refresh: false };
        let event = store.apply(&set, WallTime(0)).expect("it is there");
        assert_eq!((event.node.created_index, event.node.modified_index), (5, 10));
        assert!(Store::of(6, root).is_err(), "nothing is newer than its store");
    }
}
