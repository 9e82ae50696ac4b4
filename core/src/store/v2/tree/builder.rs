//! Bulk loading of a tree.

use alloc::vec::Vec;

use super::super::Path;
use super::node::{Content, DirectoryId, Key, Node, Totals, split};
use super::{Directory, Tree};

/// Builds a tree from nodes in ascending order of their map keys, as a checkpoint has them. In that order a
/// directory precedes its entries.
#[derive(Debug)]
pub(in crate::store::v2) struct Builder {
    nodes: Vec<(Key, Node)>,
    tree: Tree,
    /// The last node's directory and its path. Cached because a directory's entries are consecutive.
    current: (DirectoryId, Path),
    /// The directory that was added last, and its path. In a deep tree it is often the next node's parent.
    opened: (DirectoryId, Path),
    /// Set by `forgetting`: each added node is dropped when the next one is added.
    forgets: bool,
}

impl Builder {
    /// A tree whose directories have numbers up to `last`.
    pub(in crate::store::v2) fn new(last: DirectoryId) -> Self {
        let mut tree = Tree::new();
        tree.last = last;
        let root = (DirectoryId::ROOT, Path::root());
        let (current, opened) = (root.clone(), root);
        Self { nodes: Vec::new(), tree, current, opened, forgets: false }
    }

    /// Makes the builder keep only the directories and the totals (hash and size of all nodes), which is
    /// enough to verify a checkpoint.
    pub(in crate::store::v2) fn forgetting(self) -> Self {
        Self { forgets: true, ..self }
    }

    /// Adds a node. It is skipped if its directory is unknown, which means that the directory was already
    /// removed when the checkpoint began.
    ///
    /// # Errors
    /// If the node is out of order, or has an invalid name or directory number.
    pub(in crate::store::v2) fn add(&mut self, key: Key, node: Node) -> Result<(), &'static str> {
        if self.nodes.last().is_some_and(|(last, _)| *last >= key) {
            return Err("v2 nodes are out of order");
        }
        let (parent, name) = split(&key);
        if name.is_empty() || name.contains(&b'/') {
            return Err("a v2 node name is not a single path component");
        }
        if self.opened.0 == parent {
            self.current = self.opened.clone();
        } else if self.current.0 != parent {
            match self.tree.path(parent) {
                Some(path) => self.current = (parent, path),
                None => return Ok(()),
            }
        }
        let path = self.current.1.child(name);
        if let Content::Directory(id) = node.content {
            if id <= parent || id > self.tree.last || self.tree.directories.contains_key(&id) {
                return Err("v2 directory numbers are out of order");
            }
            let record = Directory { parent, name: name.into(), below: Totals::default() };
            self.tree.directories.insert(id, record);
            self.tree.directory_name_bytes += name.len();
            self.opened = (id, path.clone());
        }
        if let Some(time) = node.expiration.filter(|_| !self.forgets) {
            self.tree.deadlines.insert((time, key.clone()));
        }
        let sum = if self.forgets { DirectoryId::ROOT } else { parent };
        let sum = &mut self.tree.directory_mut(sum).below;
        *sum = sum.plus(node.totals(path.as_bytes(), name));
        if self.forgets {
            self.nodes.clear();
        }
        self.nodes.push((key, node));
        Ok(())
    }

    /// Returns the tree. After `forgetting`, only its totals are valid.
    pub(in crate::store::v2) fn finish(mut self) -> Tree {
        self.tree.nodes = self.nodes.into_iter().collect();
        if !self.forgets {
            self.tree.sum_up();
        }
        self.tree
    }
}
