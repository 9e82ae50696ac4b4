//! The nodes: one ordered map for all directories.
//!
//! Each directory gets a unique number when it is created. A node's key in the map (its *place*) is its
//! directory's number in big-endian, followed by its name. So a directory's entries are adjacent and sorted
//! by name, resolving a path takes one lookup per component, and nothing needs recursion.
//!
//! **Removing a directory is immediate, whatever its size.** Its number is retired, which makes the subtree
//! unreachable. The memory is freed later, in slices ([`Tree::sweep`]). A new directory at the same path gets
//! a new number.
//!
//! A [`Listing`] sees a point-in-time view while the tree changes: see `past`.
//!
//! Each directory keeps the [`Totals`] of its subtree, so a removed subtree is subtracted from the state's
//! hash and size in one step. Every change updates the totals of all ancestors.
//!
//! ```text
//! /a/b = "x"      (0, "a") -> directory 1      1: parent 0, name "a"
//!                 (1, "b") -> file "x"
//! ```

mod builder;
mod defragmentation;
pub(super) mod fingerprint;
mod image;
mod listing;
mod node;
mod past;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::ops::Bound;

use bytes::Bytes;

use super::{Path, Seen};
use crate::store::fragmentation::Passes;
use crate::time::WallTime;
pub(super) use builder::Builder;
use image::Image;
pub use listing::{Listing, Visitor};
pub(super) use node::{Content, DirectoryId, Key, Node, Totals, key, split};
pub(super) use past::Hold;
pub use past::ListingId;
use past::{Moment, Past, Places};

/// The additional memory per node while a checkpoint is loaded.
const LOADED_NODE_BYTES: usize = 96;
/// The memory per directory, excluding its name, while a checkpoint is verified.
const VERIFIED_DIRECTORY_BYTES: usize = 160;

#[derive(Clone, Debug)]
struct Directory {
    parent: DirectoryId,
    name: Box<[u8]>,
    below: Totals,
}

/// The result of resolving a path.
#[derive(Debug)]
pub(super) enum Walk<'a> {
    /// The path is the root's.
    Root,
    /// The node exists in this directory.
    Found(DirectoryId, &'a Node),
    /// A component is missing from this directory. `path[..end]` ends with that component.
    Missing(DirectoryId, usize),
    /// A component before the last one is a file. `path[..end]` is that file's path.
    Blocked(usize),
}

/// All nodes of a store.
///
/// # Invariants
/// - Every directory that can be reached has a record, whose totals are the sums over all nodes
///   below it.
/// - Every node with an expiration that can be reached is in `deadlines`.
/// - What cannot be reached is below a directory in `detached`.
#[derive(Debug)]
pub(super) struct Tree {
    nodes: BTreeMap<Key, Node>,
    directories: BTreeMap<DirectoryId, Directory>,
    deadlines: BTreeSet<(WallTime, Key)>,
    /// Removed directories whose entries are not freed yet, each with the moment of its removal.
    detached: VecDeque<(DirectoryId, Moment)>,
    last: DirectoryId,
    past: Past,
    image: Option<Image>,
    passes: Passes,
    /// The size of the names in `directories`.
    directory_name_bytes: usize,
}

impl Tree {
    pub(super) fn new() -> Self {
        let root =
            Directory { parent: DirectoryId::ROOT, name: Box::default(), below: Totals::default() };
        Self {
            nodes: BTreeMap::new(),
            directories: BTreeMap::from([(DirectoryId::ROOT, root)]),
            deadlines: BTreeSet::new(),
            detached: VecDeque::new(),
            last: DirectoryId::ROOT,
            past: Past::default(),
            image: None,
            passes: Passes::default(),
            directory_name_bytes: 0,
        }
    }

    /// Sums over all nodes.
    pub(super) fn totals(&self) -> Totals {
        self.directory(DirectoryId::ROOT).below
    }

    /// See [`crate::store::State::cleanup_bytes`]. Deleting a node takes no memory.
    pub(super) fn cleanup_bytes(&self) -> u64 {
        let directories = self.directories.len().saturating_sub(1) * VERIFIED_DIRECTORY_BYTES;
        let names = self.directory_name_bytes + self.directory_name_bytes / 4;
        (self.nodes.len() * LOADED_NODE_BYTES + directories + names) as u64
    }

    /// Sums over all nodes below a directory.
    pub(super) fn totals_below(&self, directory: DirectoryId) -> Totals {
        self.directory(directory).below
    }

    /// The highest number that was given to a directory.
    pub(super) fn last_directory(&self) -> DirectoryId {
        self.last
    }

    /// Follows a path as far as it goes.
    pub(super) fn walk(&self, path: &Path) -> Walk<'_> {
        let mut directory = DirectoryId::ROOT;
        let mut key = Vec::with_capacity(8 + path.as_bytes().len());
        let mut end = 0;
        let mut found: Option<&Node> = None;
        for name in path.components() {
            if let Some(node) = found {
                match node {
                    Node { content: Content::Directory(id), .. } => directory = *id,
                    Node { content: Content::File(_), .. } => return Walk::Blocked(end),
                }
            }
            end += 1 + name.len();
            key.clear();
            key.extend_from_slice(&directory.0.to_be_bytes());
            key.extend_from_slice(name);
            match self.nodes.get(&key[..]) {
                Some(node) => found = Some(node),
                None => return Walk::Missing(directory, end),
            }
        }
        found.map_or(Walk::Root, |node| Walk::Found(directory, node))
    }

    /// The node at a path, if there is one; none for the root.
    pub(super) fn find(&self, path: &Path) -> Option<&Node> {
        match self.walk(path) {
            Walk::Found(_, node) => Some(node),
            _ => None,
        }
    }

    /// Whether there is no directory at a path, or one without entries.
    pub(super) fn holds_nothing(&self, path: &Path) -> bool {
        match self.find(path).map(|node| &node.content) {
            Some(Content::Directory(id)) => self.is_empty(*id),
            _ => true,
        }
    }

    /// Whether a directory holds nothing, hidden entries included.
    pub(super) fn is_empty(&self, directory: DirectoryId) -> bool {
        self.entries(directory).next().is_none()
    }

    /// The entries of a directory, in the order of their names.
    pub(super) fn entries(&self, directory: DirectoryId) -> impl Iterator<Item = (&[u8], &Node)> {
        let (start, end) = (directory.0.to_be_bytes(), directory.next().0.to_be_bytes());
        let range = (Bound::Included(&start[..]), Bound::Excluded(&end[..]));
        self.nodes.range::<[u8], _>(range).map(|(key, node)| (split(key).1, node))
    }

    /// The entries that are not hidden, starting at the name `from`. Each has its name in place of its path.
    pub(super) fn visible_entries<'a>(
        &'a self,
        directory: DirectoryId,
        from: &[u8],
    ) -> impl Iterator<Item = Seen<'a>> + use<'a> {
        let place = |name: &[u8]| Key::from(key(directory, name.max(from)));
        // Hidden names start with `_`, so they are adjacent and one lookup skips them all.
        let before = self.nodes.range(place(b"")..place(b"_"));
        let behind = self.nodes.range(place(&[b'_' + 1])..key(directory.next(), b"").into());
        before.chain(behind).map(|(key, node)| node.seen(split(key).1))
    }

    /// Makes a node where a walk found none, and the directories missing above it.
    ///
    /// `reached` and `end` are the fields of the walk's `Walk::Missing`. A new directory is given its number
    /// here.
    pub(super) fn create(
        &mut self,
        path: &Path,
        (reached, end): (DirectoryId, usize),
        value: Option<Bytes>,
        expiration: Option<WallTime>,
        index: u64,
    ) {
        let bytes = path.as_bytes();
        let mut value = value;
        let mut made = Vec::new();
        let mut way = fingerprint::Way::new();
        let mut parent = reached;
        let mut end = end;
        loop {
            let is_last = end == bytes.len();
            let file = if is_last { value.take() } else { None };
            let node = Node {
                content: file.map_or_else(|| Content::Directory(self.last.next()), Content::File),
                expiration: expiration.filter(|_| is_last),
                modified_index: index,
                created_index: index,
            };
            let here = &bytes[..end];
            let name = name_of(here);
            made.push((parent, node.totals_at(way.go_on(here), name)));
            if let Content::Directory(id) = node.content {
                self.open_directory(id, parent, name);
                self.insert(key(parent, name), node);
                parent = id;
            } else {
                self.insert(key(parent, name), node);
            }
            if is_last {
                break;
            }
            let rest = bytes[end + 1..].iter().position(|byte| *byte == b'/');
            end = rest.map_or(bytes.len(), |length| end + 1 + length);
        }
        self.add_branch(&made);
    }

    /// Updates the totals for a chain of new nodes. `made` has each node's parent and totals, outermost
    /// first. Only the first parent existed before.
    fn add_branch(&mut self, made: &[(DirectoryId, Totals)]) {
        let mut sum = Totals::default();
        for (parent, totals) in made.iter().skip(1).rev() {
            sum = sum.plus(*totals);
            self.directory_mut(*parent).below = sum;
        }
        let (first, totals) = made.first().expect("a branch has at least one node");
        self.change_totals(*first, Totals::default(), sum.plus(*totals));
    }

    /// Puts another node in the place of one that is there. A directory keeps its number, unless
    /// it replaces a file.
    pub(super) fn replace(&mut self, path: &Path, parent: DirectoryId, node: Node) {
        let key = key(parent, path.name());
        let is = node.totals(path.as_bytes(), path.name());
        let expiration = node.expiration;
        let slot = self.nodes.get_mut(&key[..]).expect("only a node that is there is replaced");
        assert!(
            !slot.is_directory() || slot.content == node.content,
            "nothing takes the place of a directory"
        );
        let old = core::mem::replace(slot, node);
        self.keep(&key, Some(&old));
        let was = old.totals(path.as_bytes(), path.name());
        self.change_deadline(key, old.expiration, expiration);
        self.change_totals(parent, was, is);
    }

    /// Turns the file at a path into an empty directory.
    pub(super) fn replace_by_directory(
        &mut self,
        path: &Path,
        parent: DirectoryId,
        expiration: Option<WallTime>,
        index: u64,
    ) {
        let id = self.last.next();
        let content = Content::Directory(id);
        let node = Node { content, expiration, modified_index: index, created_index: index };
        self.open_directory(id, parent, path.name());
        self.replace(path, parent, node);
    }

    /// Removes a node, and with a directory all that is below it.
    pub(super) fn remove(&mut self, path: &Path, parent: DirectoryId) {
        let now = self.past.present();
        let node = self.remove_node(&key(parent, path.name()), now);
        let mut was = node.totals(path.as_bytes(), path.name());
        if let Content::Directory(id) = node.content {
            was = was.plus(self.directory(id).below);
            self.close_directory(id);
            if !self.is_empty(id) {
                self.detached.push_back((id, now));
            }
        }
        self.change_totals(parent, was, Totals::default());
    }

    /// Whether some nodes cannot be reached any more.
    pub(super) fn has_detached(&self) -> bool {
        !self.detached.is_empty()
    }

    /// Removes up to `budget` nodes that cannot be reached any more.
    pub(super) fn sweep(&mut self, budget: usize) {
        for _ in 0..budget {
            let Some((directory, since)) = self.detached.front().copied() else { return };
            let Some(name) = self.entries(directory).next().map(|(name, _)| name.to_vec()) else {
                self.detached.pop_front();
                continue;
            };
            let node = self.remove_node(&key(directory, &name), since);
            if let Content::Directory(id) = node.content {
                self.close_directory(id);
                self.detached.push_back((id, since));
            }
        }
    }

    /// Takes a point-in-time view for a snapshot. Returns None while a removed directory is being freed.
    ///
    /// That directory's nodes are dropped without saving their old versions. A snapshot reads the view twice,
    /// and could get different nodes each time.
    pub(super) fn hold(&self) -> Option<Hold> {
        (!self.has_detached()).then(|| self.past.hold())
    }

    /// The map keys after `place`, with the nodes that they had when the hold was taken.
    pub(super) fn held_behind(&self, hold: &Hold, place: &[u8]) -> Places<'_> {
        self.past.places_behind(&self.nodes, hold, place)
    }

    /// The old versions of nodes that listings and snapshots read.
    pub(super) fn past(&self) -> &Past {
        &self.past
    }

    /// Mutable access to the old versions, to pin, unpin or free them.
    pub(super) fn past_mut(&mut self) -> &mut Past {
        &mut self.past
    }

    /// Frees up to `budget` nodes of a discarded tree. Returns true when none is left.
    pub(super) fn dismantle(&mut self, budget: usize) -> bool {
        self.past.unpin_all();
        self.past.sweep(budget);
        if self.past.has_unwanted() {
            return false;
        }
        for _ in 0..budget {
            let had_node = self.nodes.pop_first().is_some();
            let had_directory = self.directories.pop_first().is_some();
            let had_deadline = self.deadlines.pop_first().is_some();
            if !(had_node || had_directory || had_deadline) {
                return true;
            }
        }
        false
    }

    /// Begins a copy-on-write view of the current nodes, which [`Self::next_imaged`] reads.
    pub(super) fn begin_image(&mut self) {
        assert!(self.image.is_none(), "one image at a time");
        self.image = Some(Image::default());
    }

    /// Passes up to `limit` further nodes of the image to `each`, until it returns false, and returns the
    /// number of keys visited.
    ///
    /// The nodes may include those of a directory that was removed before the image began.
    pub(super) fn next_imaged(
        &mut self,
        limit: usize,
        each: impl FnMut(&[u8], &Node) -> bool,
    ) -> usize {
        let image = self.image.as_mut().expect("the image was begun");
        image.advance(&self.nodes, limit, each)
    }

    /// Lets go of the image.
    pub(super) fn end_image(&mut self) {
        self.image = None;
    }

    /// The earliest expiration.
    pub(super) fn next_deadline(&self) -> Option<WallTime> {
        self.deadlines.first().map(|(time, _)| *time)
    }

    /// The nodes that will expire, in that order.
    pub(super) fn deadlines(&self) -> impl Iterator<Item = (WallTime, Path)> {
        self.deadlines.iter().filter_map(|(time, key)| {
            let (directory, name) = split(key);
            Some((*time, self.path(directory)?.child(name)))
        })
    }

    /// The path of the node that expires first, unless it expires after `cutoff`. Deadlines of nodes in
    /// removed directories are dropped on the way. Each visited deadline uses one unit of `budget`.
    pub(super) fn next_expired(&mut self, cutoff: WallTime, budget: &mut usize) -> Option<Path> {
        while *budget > 0 {
            let (time, key) = self.deadlines.first()?;
            if *time > cutoff {
                return None;
            }
            *budget -= 1;
            let (directory, name) = split(key);
            if let Some(path) = self.path(directory) {
                return Some(path.child(name));
            }
            self.deadlines.pop_first();
        }
        None
    }

    /// The path of a directory; none if it cannot be reached any more.
    fn path(&self, directory: DirectoryId) -> Option<Path> {
        let mut names = Vec::new();
        let mut id = directory;
        while id != DirectoryId::ROOT {
            let record = self.directories.get(&id)?;
            names.push(&record.name);
            id = record.parent;
        }
        let length = names.iter().map(|name| name.len() + 1).sum();
        let mut path = Vec::with_capacity(length);
        for name in names.into_iter().rev() {
            path.push(b'/');
            path.extend_from_slice(name);
        }
        Some(Path::clean(&path))
    }

    /// Panics if an invariant is broken. Visits every node.
    pub(super) fn check(&self) {
        let mut below: BTreeMap<DirectoryId, Totals> = BTreeMap::new();
        for (key, node) in self.nodes.iter().rev() {
            let (directory, name) = split(key);
            let Some(path) = self.path(directory) else { continue };
            let mut totals = node.totals(path.child(name).as_bytes(), name);
            if let Content::Directory(id) = node.content {
                let record = self.directory(id);
                assert_eq!(record.parent, directory, "a directory knows its parent");
                totals = totals.plus(below.remove(&id).unwrap_or_default());
                assert!(id <= self.last, "numbers are given in order");
            }
            if let Some(time) = node.expiration {
                let deadline = (time, key.clone());
                assert!(self.deadlines.contains(&deadline), "every expiration has a deadline");
            }
            let sum = below.entry(directory).or_default();
            *sum = sum.plus(totals);
        }
        let root = below.remove(&DirectoryId::ROOT).unwrap_or_default();
        assert_eq!(root, self.totals(), "the root's totals are the sums over all nodes");
        assert!(below.is_empty(), "all that can be reached is below the root");
        self.past.check();
    }

    fn open_directory(&mut self, id: DirectoryId, parent: DirectoryId, name: &[u8]) {
        assert!(id > parent && id > self.last, "numbers grow downwards and are never reused");
        self.last = id;
        let record = Directory { parent, name: name.into(), below: Totals::default() };
        self.directories.insert(id, record);
        self.directory_name_bytes += name.len();
    }

    fn close_directory(&mut self, id: DirectoryId) {
        self.directory_name_bytes -= self.directories.remove(&id).map_or(0, |it| it.name.len());
    }

    fn insert(&mut self, key: Vec<u8>, node: Node) {
        self.keep(&key, None);
        if let Some(time) = node.expiration {
            self.deadlines.insert((time, key.as_slice().into()));
        }
        let old = self.nodes.insert(key.into_boxed_slice(), node);
        assert!(old.is_none(), "a node is inserted where none is");
    }

    /// Removes a node that became unreachable at the moment `since`.
    fn remove_node(&mut self, key: &[u8], since: Moment) -> Node {
        let (key, node) = self.nodes.remove_entry(key).expect("a node is removed where one is");
        if self.past.is_held_before(since) {
            self.past.keep(&key, Some(&node));
        }
        if let Some(image) = &mut self.image {
            image.keep(&key, Some(&node));
        }
        if let Some(time) = node.expiration {
            self.deadlines.remove(&(time, key));
        }
        node
    }

    /// Saves the old node of a changed key for any listing, snapshot or checkpoint that needs it.
    fn keep(&mut self, key: &[u8], node: Option<&Node>) {
        self.past.keep(key, node);
        if let Some(image) = &mut self.image {
            image.keep(key, node);
        }
    }

    fn change_deadline(&mut self, key: Vec<u8>, was: Option<WallTime>, is: Option<WallTime>) {
        if was == is {
            return;
        }
        let key = key.into_boxed_slice();
        if let Some(time) = is {
            self.deadlines.insert((time, key.clone()));
        }
        if let Some(time) = was {
            self.deadlines.remove(&(time, key));
        }
    }

    fn change_totals(&mut self, directory: DirectoryId, was: Totals, is: Totals) {
        let mut id = directory;
        loop {
            let record = self.directory_mut(id);
            let before = record.below.bytes;
            record.below = record.below.plus(is).minus(was);
            if id == DirectoryId::ROOT {
                let after = record.below.bytes;
                return self.passes.resized(before, after);
            }
            id = record.parent;
        }
    }

    /// Turns the totals of each directory's direct entries into totals of its subtree. A child has a higher
    /// number than its parent, so descending order completes each child first.
    fn sum_up(&mut self) {
        let ids: Vec<DirectoryId> = self.directories.keys().skip(1).rev().copied().collect();
        for id in ids {
            let &Directory { parent, below, .. } = self.directory(id);
            let above = self.directory_mut(parent);
            above.below = above.below.plus(below);
        }
    }

    fn directory(&self, id: DirectoryId) -> &Directory {
        self.directories.get(&id).expect("a directory that can be reached has a record")
    }

    fn directory_mut(&mut self, id: DirectoryId) -> &mut Directory {
        self.directories.get_mut(&id).expect("a directory that can be reached has a record")
    }
}

fn name_of(path: &[u8]) -> &[u8] {
    path.rsplit(|byte| *byte == b'/').next().unwrap_or_default()
}
