//! Builds a bucket's B+ tree bottom-up from sorted pairs.

use alloc::vec::Vec;

use super::page::{ELEMENT_BYTES, HEADER_BYTES, PAGE_BYTES, Pages, kind, put_header};
use crate::codec::Write;

/// bbolt requires a branch to have at least this many children when it modifies a page below it.
const CHILDREN_MIN: usize = 2;
/// The leaf element flag that marks a value as a bucket.
pub(super) const IS_BUCKET: u32 = 1;

/// Turns pairs in ascending order into pages.
///
/// # Invariants
/// - The items of the open leaf fit in one page, unless there is only one item.
/// - Each level above the leaves has one open branch, which collects the closed pages of the level below.
#[derive(Debug, Default)]
pub struct Tree {
    leaf: Leaf,
    branches: Vec<Branch>,
}

/// A leaf that is being filled.
#[derive(Debug, Default)]
struct Leaf {
    first_key: Vec<u8>,
    items: Vec<Item>,
    /// The total size of elements, keys and values.
    bytes: usize,
    /// Keys and values. Empty if pages are only counted.
    content: Vec<u8>,
}

#[derive(Clone, Copy, Debug)]
struct Item {
    flags: u32,
    key_bytes: usize,
    value_bytes: usize,
}

/// A branch that is being filled.
#[derive(Debug, Default)]
struct Branch {
    /// The first key and the page ID of each child.
    children: Vec<(Vec<u8>, u64)>,
    bytes: usize,
}

impl Leaf {
    fn push(&mut self, item: Item, key: &[u8]) {
        if self.items.is_empty() {
            self.first_key = key.to_vec();
        }
        self.items.push(item);
        self.bytes += ELEMENT_BYTES + item.key_bytes + item.value_bytes;
    }

    fn put(&self, pages: &mut Pages) -> u64 {
        let Self { items, content, .. } = self;
        pages.put(kind::LEAF, items.len(), HEADER_BYTES + self.bytes, |out| {
            // Each position counts from the start of its own element.
            let mut position = items.len() * ELEMENT_BYTES;
            for Item { flags, key_bytes, value_bytes } in items {
                out.put_u32(*flags);
                [position, *key_bytes, *value_bytes].into_iter().for_each(|n| out.put_u32(size(n)));
                position = position + key_bytes + value_bytes - ELEMENT_BYTES;
            }
            out.put_bytes(content);
        })
    }
}

impl Branch {
    /// How many of the children fit into a page.
    fn fitting(&self) -> usize {
        let mut bytes = HEADER_BYTES;
        let fitting = self.children.iter().take_while(|(key, _)| {
            bytes += ELEMENT_BYTES + key.len();
            bytes <= PAGE_BYTES
        });
        fitting.count().max(CHILDREN_MIN)
    }

    /// Writes the first `count` children as a branch page. Returns its first key and its page ID.
    fn put(&mut self, count: usize, pages: &mut Pages) -> (Vec<u8>, u64) {
        let children: Vec<_> = self.children.drain(..count).collect();
        let bytes = children.iter().map(|(key, _)| ELEMENT_BYTES + key.len()).sum::<usize>();
        self.bytes -= bytes;
        let id = pages.put(kind::BRANCH, count, HEADER_BYTES + bytes, |out| {
            let mut position = count * ELEMENT_BYTES;
            for (key, child) in &children {
                out.put_u32(size(position));
                out.put_u32(size(key.len()));
                out.put_u64(*child);
                position = position + key.len() - ELEMENT_BYTES;
            }
            children.iter().for_each(|(key, _)| out.put_bytes(key));
        });
        let (first_key, _) = children.into_iter().next().expect("a branch leads somewhere");
        (first_key, id)
    }
}

impl Tree {
    /// Appends a pair. `value` must append exactly `value_bytes` bytes. It is not called if pages are only
    /// counted.
    pub fn push(
        &mut self,
        pages: &mut Pages,
        key: &[u8],
        value_bytes: usize,
        value: impl FnOnce(&mut Vec<u8>),
    ) {
        let item = Item { flags: 0, key_bytes: key.len(), value_bytes };
        let bytes = HEADER_BYTES + self.leaf.bytes + ELEMENT_BYTES + key.len() + value_bytes;
        if !self.leaf.items.is_empty() && bytes > PAGE_BYTES {
            self.close_leaf(pages);
        }
        self.leaf.push(item, key);
        if pages.are_written() {
            let content = &mut self.leaf.content;
            content.put_bytes(key);
            let before = content.len();
            value(content);
            assert!(content.len() - before == value_bytes, "a value is as long as was said");
        }
    }

    fn close_leaf(&mut self, pages: &mut Pages) {
        let leaf = core::mem::take(&mut self.leaf);
        let id = leaf.put(pages);
        self.lead_to(0, (leaf.first_key, id), pages);
    }

    /// Adds a child to the open branch of a level. A full branch is written only once `CHILDREN_MIN` children
    /// would remain for the next branch.
    fn lead_to(&mut self, level: usize, child: (Vec<u8>, u64), pages: &mut Pages) {
        if self.branches.len() == level {
            self.branches.push(Branch::default());
        }
        let branch = &mut self.branches[level];
        branch.bytes += ELEMENT_BYTES + child.0.len();
        branch.children.push(child);
        if HEADER_BYTES + branch.bytes <= PAGE_BYTES {
            return;
        }
        let fitting = branch.fitting();
        if branch.children.len() >= fitting + CHILDREN_MIN {
            let closed = branch.put(fitting, pages);
            self.lead_to(level + 1, closed, pages);
        }
    }

    /// Writes all open pages and returns the root's page ID, or None if the tree is empty.
    pub fn finish(mut self, pages: &mut Pages) -> Option<u64> {
        if self.leaf.items.is_empty() {
            return None;
        }
        self.close_leaf(pages);
        let mut level = 0;
        loop {
            let is_top = level + 1 == self.branches.len();
            let branch = &mut self.branches[level];
            if let ([(_, root)], true) = (&branch.children[..], is_top) {
                return Some(*root);
            }
            let count = branch.children.len();
            // The remaining children do not fit in one page, so split off the last two.
            let first = count - CHILDREN_MIN;
            if branch.fitting() < count && first >= CHILDREN_MIN {
                let closed = branch.put(first, pages);
                self.lead_to(level + 1, closed, pages);
            }
            let branch = &mut self.branches[level];
            let closed = branch.put(branch.children.len(), pages);
            level += 1;
            self.lead_to(level, closed, pages);
        }
    }
}

/// Writes the file's root page and returns its ID. `buckets` must be sorted by name, and gives the root page
/// of each bucket that is not empty.
pub fn put_root(pages: &mut Pages, buckets: &[(&str, Option<u64>)]) -> u64 {
    let mut leaf = Leaf::default();
    for (name, root) in buckets {
        let mut value = Vec::new();
        value.put_u64(root.unwrap_or(0));
        value.put_u64(0);
        if root.is_none() {
            // An empty bucket is stored inline, as an empty leaf.
            put_header(&mut value, 0, kind::LEAF, 0, 0);
        }
        let (key_bytes, value_bytes) = (name.len(), value.len());
        leaf.push(Item { flags: IS_BUCKET, key_bytes, value_bytes }, name.as_bytes());
        leaf.content.put_bytes(name.as_bytes());
        leaf.content.put_bytes(&value);
    }
    leaf.put(pages)
}

fn size(bytes: usize) -> u32 {
    u32::try_from(bytes).expect("what a page holds is smaller than a few entries")
}
