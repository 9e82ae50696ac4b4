//! Writes the v2 store to a checkpoint while it accepts writes, and loads it back.
//!
//! A checkpoint holds the store as of the call to [`Store::begin_checkpoint`]. It is produced item by item,
//! as fast as the disk accepts it. Nodes are copied on write: if one changes before the cursor has passed it,
//! its old state (a *preimage*) is saved, and the cursor reads that instead.
//!
//! Values may be large, and an event in the history has two: the new value and the previous one. The previous
//! value usually belongs to an earlier event, and is then written as a reference to that event's index. After
//! loading, events and nodes share the memory of their values again.
//!
//! [`Store::begin_checkpoint`]: super::Store::begin_checkpoint

use alloc::boxed::Box;
use alloc::collections::{BTreeSet, VecDeque};
use alloc::rc::Rc;
use alloc::vec::Vec;

use bytes::Bytes;

use super::auth::{Auth, record};
use super::history::History;
use super::request::{Action, Event, NodeView};
use super::tree::{self, Builder, Content, DirectoryId, Key, Node};
use super::{Path, Store};
use crate::codec::{DecodeError, Reader, Write};
use crate::time::WallTime;

const ITEM_HEADER: u8 = 1;
const ITEM_SLOT: u8 = 2;
const ITEM_NODE: u8 = 3;
/// A user, a role, or whether authentication is enabled. Checkpoints that predate v2 auth have none.
const ITEM_AUTH: u8 = 4;

/// How the value of an event's node is stored: not at all, inline, or as a reference to the event at the
/// node's modified index. Checkpoints of version 1 have no references.
const VALUE_NONE: u8 = 0;
const VALUE_HERE: u8 = 1;
const VALUE_KNOWN: u8 = 2;

/// The largest index or directory number that is accepted. No real store comes near it, and the margin keeps
/// later increments from overflowing.
const NUMBER_MAX: u64 = u64::MAX / 2;

/// The progress through the items that precede the nodes: header, users and roles, and event history.
#[derive(Debug)]
pub(super) struct Cursor {
    index: u64,
    last_directory: DirectoryId,
    records: VecDeque<Vec<u8>>,
    /// The indices of the events that were written with a value.
    known: BTreeSet<u64>,
    slots: VecDeque<(u64, Option<Rc<Event>>)>,
    begun: bool,
}

impl Cursor {
    pub(super) fn new(
        index: u64,
        last_directory: DirectoryId,
        auth: &Auth,
        slots: VecDeque<(u64, Option<Rc<Event>>)>,
    ) -> Self {
        let records = record::all(auth).collect();
        Self { index, last_directory, records, known: BTreeSet::new(), slots, begun: false }
    }

    /// Writes one item, or returns false if none is left. The header comes first, then users and roles, then
    /// the slots of the history.
    pub(super) fn next_item(&mut self, out: &mut impl Write) -> bool {
        if !self.begun {
            self.begun = true;
            out.put_byte(ITEM_HEADER);
            out.put_u64(self.index);
            out.put_u64(self.last_directory.0);
        } else if let Some(record) = self.records.pop_front() {
            out.put_byte(ITEM_AUTH);
            out.put_bytes(&record);
        } else if let Some((index, event)) = self.slots.pop_front() {
            out.put_byte(ITEM_SLOT);
            out.put_u64(index);
            out.put_flag(event.is_some());
            if let Some(event) = event {
                put_event(&event, &self.known, out);
                self.known.extend(event.node.value.is_some().then_some(index));
            }
        } else {
            return false;
        }
        true
    }
}

/// Writes a node and its key in the tree's map.
pub(super) fn put_node(key: &[u8], node: &Node, out: &mut impl Write) {
    put_node_head(key, node, out);
    if let Some(value) = node.value() {
        out.put_bytes(value);
    }
}

/// Like `put_node`, but without the bytes of a file's value, which the caller must append.
pub(super) fn put_node_head(key: &[u8], node: &Node, out: &mut impl Write) {
    out.put_byte(ITEM_NODE);
    out.put_block(key);
    put_time(node.expiration, out);
    out.put_varint(node.modified_index);
    out.put_varint(node.created_index);
    match &node.content {
        Content::File(value) => {
            out.put_flag(false);
            out.put_count(value.len());
        }
        Content::Directory(id) => {
            out.put_flag(true);
            out.put_varint(id.0);
        }
    }
}

/// Reads a store back from the items of a checkpoint, in their order.
#[derive(Debug, Default)]
pub struct Loader {
    index: u64,
    auth: Auth,
    history: History,
    last_slot: Option<u64>,
    tree: Option<Builder>,
    verifies: bool,
}

impl Loader {
    /// Creates a loader that expects the first item.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Like `new`, but the loader keeps neither files nor values. The resulting store has the right index and
    /// hash, but cannot serve keys.
    #[must_use]
    pub fn verifying() -> Self {
        Self { verifies: true, ..Self::default() }
    }

    /// Takes items up to the end of the block. Values are copied out of it.
    ///
    /// # Errors
    /// When a block is not what [`Store::next_items`] wrote.
    pub fn load(&mut self, items: &mut Reader) -> Result<(), DecodeError> {
        while items.remaining() > 0 {
            match (items.u8()?, &mut self.tree) {
                (ITEM_HEADER, None) => {
                    self.index = number(items)?;
                    let builder = Builder::new(DirectoryId(number(items)?));
                    self.tree = Some(if self.verifies { builder.forgetting() } else { builder });
                }
                (ITEM_AUTH, Some(_)) => record::load(&mut self.auth, items)?,
                (ITEM_SLOT, Some(_)) => self.load_slot(items)?,
                (ITEM_NODE, Some(tree)) => {
                    let (key, node) = node(items, &self.history)?;
                    tree.add(key, node).map_err(|rule| items.error(rule))?;
                }
                _ => return Err(items.error("a v2 snapshot item has an unexpected type")),
            }
        }
        Ok(())
    }

    fn load_slot(&mut self, items: &mut Reader) -> Result<(), DecodeError> {
        let index = items.u64()?;
        if self.last_slot.is_some_and(|last| last.checked_add(1) != Some(index)) {
            return Err(items.error("the indexes of the v2 history are not consecutive"));
        }
        if index > self.index {
            return Err(items.error("the v2 history extends beyond the store's index"));
        }
        self.last_slot = Some(index);
        let mut event = if items.flag()? { Some(event(items, &self.history)?) } else { None };
        if let Some(event) = event.as_mut().filter(|_| self.verifies) {
            event.node.value = event.node.value.take().map(|_| Bytes::new());
            event.node.path = Path::root();
            event.previous = None;
        }
        let event = event.map(Rc::new);
        self.history.load(index, event);
        Ok(())
    }

    /// Whether all users and roles were read. They precede the event history, so this is true once a history
    /// slot was read, or if the store was never changed.
    pub(in crate::store) fn has_all_users(&self) -> bool {
        self.tree.is_some() && (self.last_slot.is_some() || self.index == 0)
    }

    /// Like `finish`, for a damaged checkpoint: tolerates missing items, and drops the event history.
    pub(in crate::store) fn finish_partial(self) -> Result<Store, DecodeError> {
        let mut history = History::default();
        if self.index > 0 {
            history.load(self.index, None);
        }
        Self { history, last_slot: Some(self.index), ..self }.finish()
    }

    /// Returns the loaded store.
    ///
    /// # Errors
    /// When items are missing.
    pub fn finish(self) -> Result<Store, DecodeError> {
        let error = |rule| DecodeError { rule, offset: 0 };
        let tree = self.tree.ok_or_else(|| error("the v2 snapshot has no header"))?;
        if self.last_slot.unwrap_or(0) != self.index {
            return Err(error("the v2 history ends before the store's index"));
        }
        record::finish(&self.auth)?;
        Ok(Store::loaded(self.index, tree.finish(), self.history, self.auth))
    }
}

/// Reads an index or directory number that the store will continue to increment.
fn number(items: &mut Reader) -> Result<u64, DecodeError> {
    match items.u64()? {
        number if number <= NUMBER_MAX => Ok(number),
        _ => Err(items.error("a v2 index or counter is out of range")),
    }
}

fn node(items: &mut Reader, history: &History) -> Result<(Key, Node), DecodeError> {
    let key: Box<[u8]> = Box::from(&items.block()?[..]);
    if key.len() < 8 {
        return Err(items.error("a v2 node has no parent directory"));
    }
    let expiration = time(items)?;
    let modified_index = items.varint()?;
    let created_index = items.varint()?;
    let content = if items.flag()? {
        Content::Directory(DirectoryId(items.varint()?))
    } else {
        let value = items.block()?;
        let shared = history.value_at(modified_index).filter(|known| *known == value);
        Content::File(shared.unwrap_or_else(|| Bytes::copy_from_slice(&value)))
    };
    Ok((key, Node { content, expiration, modified_index, created_index }))
}

/// Writes an event. `known` holds the indexes of the events already written with a value.
fn put_event(event: &Event, known: &BTreeSet<u64>, out: &mut impl Write) {
    out.put_byte(action_number(event.action));
    out.put_varint(event.index);
    put_time(event.at, out);
    out.put_flag(event.created);
    out.put_flag(event.refresh);
    put_view(&event.node, false, out);
    out.put_flag(event.previous.is_some());
    if let Some(previous) = &event.previous {
        put_view(previous, known.contains(&previous.modified_index), out);
    }
}

fn event(items: &mut Reader, history: &History) -> Result<Event, DecodeError> {
    let number = items.u8()?;
    let action = action(number).ok_or_else(|| items.error("a v2 event has an unknown action"))?;
    let index = items.varint()?;
    let at = time(items)?;
    let created = items.flag()?;
    let refresh = items.flag()?;
    let node = view(items, history)?;
    let mut previous = if items.flag()? { Some(Box::new(view(items, history)?)) } else { None };
    // Share one copy of the path between both nodes, as the original event did.
    if let Some(previous) = previous.as_mut().filter(|previous| previous.path == node.path) {
        previous.path = node.path.clone();
    }
    Ok(Event { action, node, previous, index, at, created, refresh })
}

/// Writes an event's node, which never lists children. If `is_known`, the event that set its value was
/// already written, so the value is stored as a reference.
fn put_view(view: &NodeView, is_known: bool, out: &mut impl Write) {
    assert!(view.nodes.is_empty(), "events show no entries");
    out.put_block(view.path.as_bytes());
    match &view.value {
        None => out.put_byte(VALUE_NONE),
        Some(_) if is_known => out.put_byte(VALUE_KNOWN),
        Some(value) => {
            out.put_byte(VALUE_HERE);
            out.put_block(value);
        }
    }
    out.put_flag(view.directory);
    put_time(view.expiration, out);
    out.put_varint(view.modified_index);
    out.put_varint(view.created_index);
}

fn view(items: &mut Reader, history: &History) -> Result<NodeView, DecodeError> {
    let path = Path::clean(&items.block()?);
    let place = items.u8()?;
    let value = match place {
        VALUE_NONE | VALUE_KNOWN => None,
        VALUE_HERE => Some(Bytes::copy_from_slice(&items.block()?)),
        _ => return Err(items.error("a v2 event has an invalid value reference")),
    };
    let mut view = NodeView {
        path,
        value,
        directory: items.flag()?,
        expiration: time(items)?,
        nodes: Vec::new(),
        modified_index: items.varint()?,
        created_index: items.varint()?,
    };
    if place == VALUE_KNOWN {
        view.value = history.value_at(view.modified_index);
        if view.value.is_none() {
            return Err(items.error("a v2 event refers to an event that has no value"));
        }
    }
    Ok(view)
}

fn put_time(time: Option<WallTime>, out: &mut impl Write) {
    out.put_flag(time.is_some());
    if let Some(time) = time {
        out.put_i64(time.0);
    }
}

fn time(items: &mut Reader) -> Result<Option<WallTime>, DecodeError> {
    Ok(if items.flag()? { Some(WallTime(items.i64()?)) } else { None })
}

fn action_number(action: Action) -> u8 {
    match action {
        Action::Get => 0,
        Action::Set => 1,
        Action::Create => 2,
        Action::Update => 3,
        Action::CompareAndSwap => 4,
        Action::Delete => 5,
        Action::CompareAndDelete => 6,
        Action::Expire => 7,
    }
}

fn action(number: u8) -> Option<Action> {
    Some(match number {
        1 => Action::Set,
        2 => Action::Create,
        3 => Action::Update,
        4 => Action::CompareAndSwap,
        5 => Action::Delete,
        6 => Action::CompareAndDelete,
        7 => Action::Expire,
        _ => return None,
    })
}

/// Writes the next items of a checkpoint: first the header and the history, then the nodes. At
/// most `limit` of them, and none more once `out` holds `bytes_max`.
pub(super) fn next_items(
    cursor: &mut Cursor,
    tree: &mut tree::Tree,
    (limit, bytes_max): (usize, usize),
    out: &mut Vec<u8>,
) -> usize {
    assert!(limit > 0 && out.len() < bytes_max, "there is room for an item");
    let mut count = 0;
    while count < limit && out.len() < bytes_max {
        if !cursor.next_item(out) {
            return count
                + tree.next_imaged(limit - count, |key, node| {
                    put_node(key, node, out);
                    out.len() < bytes_max
                });
        }
        count += 1;
    }
    count
}
