//! A listing: a resumable depth-first walk over a point-in-time view of a directory.
//!
//! It can pause between any two nodes. Its only state is its position: the stack of open directories, and one
//! path buffer that grows and shrinks at its end. So a slow client costs little memory, and the time for a
//! deep tree is proportional to the size of the response.

use alloc::vec::Vec;

use super::super::request::{Get, Seen};
use super::Tree;
use super::node::{Content, DirectoryId, Key, Node, key, split};
use super::past::{ListingId, Moment, Places};

/// Receives the nodes of a listing.
pub trait Visitor {
    /// Called for a node, before its children and its `end`. Return false if there is no room for it. The
    /// listing then pauses, and resumes with the same node.
    fn begin(&mut self, node: Seen<'_>) -> bool;

    /// Called after all listed children of the node.
    fn end(&mut self, node: Seen<'_>);
}

/// The position of a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listing {
    id: ListingId,
    recursive: bool,
    /// The parent of the requested node. The root is its own parent.
    above: DirectoryId,
    /// The directories that the listing is in, outermost first; none before it has begun.
    open: Vec<DirectoryId>,
    /// The path of the innermost open directory, or else of the requested node. Empty for the root.
    path: Vec<u8>,
    /// The key at which to resume in the innermost open directory. None after its last entry.
    next: Option<Key>,
}

impl Listing {
    /// A listing that has not begun. The node is an entry of `above`.
    pub(in crate::store::v2) fn new(id: ListingId, get: &Get, above: DirectoryId) -> Self {
        let path = if get.path.is_root() { &[] } else { get.path.as_bytes() };
        let (recursive, open) = (get.recursive, Vec::new());
        Self { id, recursive, above, open, path: path.to_vec(), next: None }
    }

    /// The listing's ID.
    pub(in crate::store::v2) fn id(&self) -> ListingId {
        self.id
    }

    /// Where the last component of the path begins, its slash included.
    fn last_component(&self) -> usize {
        let slash = self.path.iter().rposition(|byte| *byte == b'/');
        slash.expect("only the root has no name, and it is in no directory")
    }
}

impl Tree {
    /// Continues a listing, visiting at most `budget` more nodes. Returns whether it is complete.
    pub(in crate::store::v2) fn list(
        &self,
        listing: &mut Listing,
        moment: Moment,
        budget: usize,
        visitor: &mut impl Visitor,
    ) -> bool {
        if listing.open.is_empty() {
            let top = self.top(listing, moment);
            let shown = seen(&listing.path, top);
            if !visitor.begin(shown) {
                return false;
            }
            let id = match top.map(|node| &node.content) {
                None => DirectoryId::ROOT,
                Some(Content::Directory(id)) => *id,
                Some(Content::File(_)) => {
                    visitor.end(shown);
                    return true;
                }
            };
            listing.open.push(id);
            listing.next = Some(id.0.to_be_bytes().into());
        }
        let mut entries = listing.next.take().map(|place| self.places_at(moment, &place));
        for _ in 0..budget {
            let Some((place, node)) = entries.as_mut().and_then(Iterator::next) else {
                entries = self.leave(listing, moment, visitor);
                if entries.is_none() {
                    return true;
                }
                continue;
            };
            let name = split(place).1;
            let Some(node) = node.filter(|_| !name.starts_with(b"_")) else { continue };
            let parent_end = listing.path.len();
            listing.path.push(b'/');
            listing.path.extend_from_slice(name);
            if !visitor.begin(seen(&listing.path, Some(node))) {
                listing.path.truncate(parent_end);
                listing.next = Some(place.into());
                return false;
            }
            match node.content {
                Content::Directory(id) if listing.recursive => {
                    listing.open.push(id);
                    entries = Some(self.places_at(moment, &id.0.to_be_bytes()));
                }
                _ => {
                    visitor.end(seen(&listing.path, Some(node)));
                    listing.path.truncate(parent_end);
                }
            }
        }
        let next = entries.and_then(|mut entries| entries.next());
        listing.next = next.map(|(place, _)| place.into());
        false
    }

    /// Closes the innermost directory, and returns its remaining siblings. None if it was the requested node.
    fn leave(
        &self,
        listing: &mut Listing,
        moment: Moment,
        visitor: &mut impl Visitor,
    ) -> Option<Places<'_>> {
        listing.open.pop();
        let Some(parent) = listing.open.last() else {
            visitor.end(seen(&listing.path, self.top(listing, moment)));
            return None;
        };
        let end = listing.last_component();
        let mut entries = self.places_at(moment, &key(*parent, &listing.path[end + 1..]));
        let node = entries.next().and_then(|(_, node)| node);
        visitor.end(seen(&listing.path, Some(node.expect("a directory does not leave a moment"))));
        listing.path.truncate(end);
        Some(entries)
    }

    /// The node that was asked for; none for the root.
    fn top(&self, listing: &Listing, moment: Moment) -> Option<&Node> {
        if listing.path.is_empty() {
            return None;
        }
        let place = key(listing.above, &listing.path[listing.last_component() + 1..]);
        let node = self.places_at(moment, &place).next().and_then(|(_, node)| node);
        Some(node.expect("a listing is of a node that is there"))
    }

    /// The entries that a directory had at `moment`, starting at the map key `place`.
    fn places_at(&self, moment: Moment, place: &[u8]) -> Places<'_> {
        self.past.places(&self.nodes, moment, place)
    }
}

/// A node as it is passed to a visitor. None stands for the root.
fn seen<'a>(path: &'a [u8], node: Option<&'a Node>) -> Seen<'a> {
    match node {
        Some(node) => node.seen(path),
        None => Seen::ROOT,
    }
}
