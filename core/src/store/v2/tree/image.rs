//! The nodes as they were at one moment, for a checkpoint that is written while they change.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Bound;

use super::{Key, Node};

/// A view of a tree's nodes as they were at one moment.
///
/// # Invariants
/// - A preimage is kept only for a key that the cursor has not reached.
#[derive(Debug, Default)]
pub(super) struct Image {
    /// All keys before this one have been visited.
    cursor: Key,
    /// The original node at each key that has changed since the image began. None if the key did not exist.
    preimages: BTreeMap<Key, Option<Node>>,
}

impl Image {
    /// Saves the old node of a key that changes, if the image still needs it.
    pub(super) fn keep(&mut self, key: &[u8], node: Option<&Node>) {
        if key >= &self.cursor[..] && !self.preimages.contains_key(key) {
            self.preimages.insert(key.into(), node.cloned());
        }
    }

    /// Visits up to `limit` keys in order, and passes their original nodes to `each` until it returns false.
    /// Returns the number of keys visited, which is zero at the end.
    pub(super) fn advance(
        &mut self,
        nodes: &BTreeMap<Key, Node>,
        limit: usize,
        mut each: impl FnMut(&[u8], &Node) -> bool,
    ) -> usize {
        let from = (Bound::Included(&self.cursor[..]), Bound::Unbounded);
        let mut live = nodes.range::<[u8], _>(from).peekable();
        let mut last_live: Option<&Key> = None;
        let mut last_kept: Option<Key> = None;
        let (mut visited, mut goes_on) = (0, true);
        while visited < limit && goes_on {
            let kept = self.preimages.first_key_value().map(|(key, _)| key);
            let next = live.peek().map(|(key, _)| *key);
            if let Some(key) = kept.filter(|kept| next.is_none_or(|next| *kept <= next)) {
                if next == Some(key) {
                    live.next();
                }
                let (key, node) = self.preimages.pop_first().expect("the first was just seen");
                goes_on = node.as_ref().is_none_or(|node| each(&key, node));
                last_kept = Some(key);
            } else if let Some((key, node)) = live.next() {
                goes_on = each(key, node);
                last_live = Some(key);
            } else {
                break;
            }
            visited += 1;
        }
        let last = last_kept.as_ref().max(last_live);
        if let Some(last) = last {
            let mut cursor = Vec::with_capacity(last.len() + 1);
            cursor.extend_from_slice(last);
            cursor.push(0);
            self.cursor = cursor.into_boxed_slice();
        }
        visited
    }
}
