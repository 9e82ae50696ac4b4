//! The store of one moment as a stream of bytes, for a snapshot.
//!
//! ```text
//! version (1)  the store's hash (8)  items as in a checkpoint, without past events
//! ```
//!
//! Unlike a checkpoint it only reads the store, and there may be many at a time. **The invariant**: it
//! gives the same bytes each time that it is read from its start, whatever has changed since.

use alloc::borrow::ToOwned;
use alloc::vec::Vec;

use bytes::Bytes;

use super::Store;
use super::checkpoint::{Cursor, Loader, put_node_head};
use super::tree::Hold;
use crate::codec::{DecodeError, Reader, Write};
use crate::format::V2_DUMP_VERSION as VERSION;

/// A store as it was, and how far it was read.
#[derive(Debug)]
pub(in crate::store) struct Dump {
    hold: Hold,
    /// All that comes before the first node.
    head: Bytes,
    /// The place that was visited last; empty before the first.
    place: Vec<u8>,
    /// What comes before the next place. A value is shared with the store, however large it is.
    unread: [Bytes; 2],
}

impl Dump {
    /// Of a store as it is now. None for the moment, while a removed directory is being swept.
    pub(in crate::store) fn of(store: &Store) -> Option<Self> {
        let hold = store.tree.hold()?;
        let mut head = Vec::from([VERSION]);
        head.put_u64(store.hash());
        // A history ends at its store's index.
        let slots = (store.index > 0).then_some((store.index, None)).into_iter().collect();
        let mut cursor = Cursor::new(store.index, store.tree.last_directory(), &store.auth, slots);
        while cursor.next_item(&mut head) {}
        let head = Bytes::from(head);
        Some(Self { hold, unread: [head.clone(), Bytes::new()], head, place: Vec::new() })
    }

    /// Whether the store still knows its moment. If not, it cannot be read on.
    pub(in crate::store) fn is_of(&self, store: &Store) -> bool {
        store.tree.past().is_held_by(&self.hold)
    }

    /// What it has copied, in bytes: users and roles.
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

    /// The store that a whole dump is of.
    ///
    /// # Errors
    /// When the bytes are not those that were written.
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
