//! A point-in-time copy of the v2 store as a byte stream, for snapshot files.
//!
//! ```text
//! version (1)  the store's hash (8)  items as in a checkpoint, without past events
//! ```
//!
//! Unlike a checkpoint, a dump needs only a shared reference to the store, and several can run at once.
//! **Invariant**: every read from the start yields the same bytes, whatever has changed in the store since.

use alloc::borrow::ToOwned;
use alloc::vec::Vec;

use bytes::Bytes;

use super::Store;
use super::checkpoint::{Cursor, Loader, put_node_head};
use super::tree::Hold;
use crate::codec::{DecodeError, Reader, Write};
use crate::format::V2_DUMP_VERSION as VERSION;

/// A point-in-time view of a store, with a read position.
#[derive(Debug)]
pub(in crate::store) struct Dump {
    hold: Hold,
    /// All that comes before the first node.
    head: Bytes,
    /// The map key that was visited last. Empty before the first.
    place: Vec<u8>,
    /// Output that is pending before the next node. A value is shared with the store rather than copied.
    unread: [Bytes; 2],
}

impl Dump {
    /// Begins a dump of the store as it is now. Returns None while a removed directory is still being freed,
    /// so try again later.
    pub(in crate::store) fn of(store: &Store) -> Option<Self> {
        let hold = store.tree.hold()?;
        let mut head = Vec::from([VERSION]);
        head.put_u64(store.hash());
        // The loader requires the event history, which has one slot per index, to end at the store's index.
        // So write one slot without an event.
        let slots = (store.index > 0).then_some((store.index, None)).into_iter().collect();
        let mut cursor = Cursor::new(store.index, store.tree.last_directory(), &store.auth, slots);
        while cursor.next_item(&mut head) {}
        let head = Bytes::from(head);
        Some(Self { hold, unread: [head.clone(), Bytes::new()], head, place: Vec::new() })
    }

    /// Whether the store still retains this dump's view. If not, reading cannot continue.
    pub(in crate::store) fn is_of(&self, store: &Store) -> bool {
        store.tree.past().is_held_by(&self.hold)
    }

    /// The size of the data that the dump has copied, which is mostly users and roles.
    pub(in crate::store) fn held_bytes(&self) -> usize {
        self.head.len()
    }

    /// Goes back to its start.
    pub(in crate::store) fn rewind(&mut self) {
        self.place.clear();
        self.unread = [self.head.clone(), Bytes::new()];
    }

    /// Appends the next bytes until `out` has `bytes_max`, or `visits` are used up. True at its end.
    pub(in crate::store) fn read(
        &mut self,
        store: &Store,
        visits: &mut usize,
        bytes_max: usize,
        out: &mut Vec<u8>,
    ) -> bool {
        let mut places = store.tree.held_behind(&self.hold, &self.place);
        loop {
            for unread in &mut self.unread {
                out.put_bytes(&unread.split_to(unread.len().min(bytes_max - out.len())));
            }
            if out.len() == bytes_max || *visits == 0 {
                return false;
            }
            let Some((place, node)) = places.next() else { return true };
            *visits -= 1;
            place.clone_into(&mut self.place);
            if let Some(node) = node {
                let mut head = Vec::new();
                put_node_head(place, node, &mut head);
                self.unread = [head.into(), node.value().cloned().unwrap_or_default()];
            }
        }
    }

    /// Loads a store from a complete dump.
    ///
    /// # Errors
    /// If the dump is corrupt or has an unknown version.
    pub(in crate::store) fn load(bytes: Bytes) -> Result<Store, DecodeError> {
        let (mut reader, mut loader) = (Reader::new(bytes), Loader::new());
        if reader.u8()? != VERSION {
            return Err(reader.error("a v2 store of an unknown version"));
        }
        let hash = reader.u64()?;
        loader.load(&mut reader)?;
        let store = loader.finish()?;
        match store.hash() == hash {
            true => Ok(store),
            false => Err(reader.error("the hash of the v2 store does not match")),
        }
    }
}
