//! Copies nodes, their names and small values to new allocations, so that the allocator can release sparsely
//! used pages: see [`crate::store::fragmentation`].

use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;

use super::{Content, Key, Node, Tree};
use crate::store::fragmentation::{BYTES_PER_KEY, CacheBypass, SHARED_PAGE_BYTES_MAX};

/// About the size of a leaf of the standard library's B-tree, which has 11 entries.
const LEAF_BYTES: usize = 11 * size_of::<(Key, Node)>() + 16;

impl Tree {
    /// Whether a defragmentation pass has work to do now. It waits until removed directories are freed.
    pub(in crate::store::v2) fn can_defragment(&self) -> bool {
        self.passes.has_work() && !self.has_detached()
    }

    /// Continues the pass with at most `budget` nodes.
    pub(in crate::store::v2) fn defragment(&mut self, mut budget: usize) {
        let Some(from) = self.passes.resume() else { return };
        // Taking the nodes out of the map frees its leaves, so those move too.
        let (mut old, mut rest) = (Vec::new(), self.nodes.extract_if(from.., |_, _| true));
        while budget > 0
            && let Some((key, node)) = rest.next()
        {
            let bytes = key.len() + movable_value(&node).map_or(0, Bytes::len);
            budget = budget.saturating_sub(1 + bytes / BYTES_PER_KEY);
            old.push((key, node));
        }
        self.passes.pause(old.last().map(|(last, _)| [last, &[0][..]].concat().into()));
        let (mut cache, mut old_names) = (CacheBypass::default(), Vec::new());
        cache.prepare(LEAF_BYTES);
        for (key, node) in &mut old {
            let content = match movable_value(node) {
                Some(value) => Content::File(cache.copy(value).into()),
                None => mem::replace(&mut node.content, Content::File(Bytes::new())),
            };
            if let Content::Directory(id) = content
                && let Some(directory) = self.directories.get_mut(&id)
            {
                let name = cache.copy(&directory.name);
                old_names.push(mem::replace(&mut directory.name, name));
            }
            if let Some(time) = node.expiration {
                old_names.extend(self.deadlines.replace((time, cache.copy(key))).map(|it| it.1));
            }
            self.nodes.insert(cache.copy(key), Node { content, ..*node });
        }
    }
}

/// The node's value, if it is small and unshared. Copying a value that an event or a reader still holds would
/// take memory and free none.
fn movable_value(node: &Node) -> Option<&Bytes> {
    node.value().filter(|value| value.len() <= SHARED_PAGE_BYTES_MAX && value.is_unique())
}
