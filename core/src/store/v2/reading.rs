//! v2 reads. A small response is built at once, and a large one is streamed as the client consumes it.
//!
//! A large read needs only a pinned point-in-time view and a [`Listing`] as its cursor, whatever its size and
//! duration. Writes continue meanwhile, and are not visible to it.

use alloc::rc::Rc;
use alloc::vec::Vec;

use super::request::{Action, Error, Event, Get, NodeView, Seen};
use super::tree::{Content, DirectoryId, Listing, ListingId, Node, Visitor, Walk};
use super::{Path, Store};
use crate::limits::V2_WHOLE_ANSWER_BYTES_MAX;

/// The approximate size of a node in a response, excluding its path and value.
const NODE_BYTES: usize = 100;

/// The result of starting a read.
#[derive(Debug)]
pub(in crate::store) enum Read {
    /// The complete response.
    Whole(Rc<Event>),
    /// The response is large. Stream it with [`Store::list`], then call [`Store::end_listing`].
    Large(Listing),
}

/// How far a listing has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// There is more.
    Paused,
    /// All nodes were visited.
    Ended,
    /// The listing has lost its pin, because too much has changed or too many listings are open. It cannot
    /// continue.
    Lost,
}

impl Store {
    /// Reads a node and its visible entries, and updates the statistics. Visits at most `budget` nodes.
    ///
    /// # Errors
    /// [`ErrorKind::KeyNotFound`], [`ErrorKind::NotDirectory`].
    ///
    /// [`ErrorKind::KeyNotFound`]: super::ErrorKind::KeyNotFound
    /// [`ErrorKind::NotDirectory`]: super::ErrorKind::NotDirectory
    pub(in crate::store) fn get(
        &mut self,
        id: ListingId,
        get: &Get,
        budget: usize,
    ) -> Result<Read, Error> {
        let read = self.read(id, get, budget);
        self.count_get(read.is_ok());
        if let Ok(Read::Large(_)) = &read {
            self.tree.past_mut().pin(id);
        }
        read
    }

    /// Like `get`, but neither updates the statistics nor pins a view.
    pub(super) fn read(&self, id: ListingId, get: &Get, budget: usize) -> Result<Read, Error> {
        let above = match self.tree.walk(&get.path) {
            Walk::Root => DirectoryId::ROOT,
            Walk::Found(_, node) if is_small_file(node) => {
                return Ok(self.whole(node.view(get.path.clone())));
            }
            Walk::Found(above, _) => above,
            Walk::Missing(_, end) => return Err(self.missing(&get.path, end)),
            Walk::Blocked(end) => return Err(self.blocked(&get.path, end)),
        };
        let (present, mut small) = (self.tree.past().present(), Small::default());
        if self.tree.list(&mut Listing::new(id, get, above), present, budget, &mut small) {
            let node = small.assembly.finish();
            return Ok(self.whole(node.expect("a listing that has ended is whole")));
        }
        Ok(Read::Large(Listing::new(id, get, above)))
    }

    /// The fast path for reading a small file while authentication is disabled. It updates all statistics for
    /// the request. In any other case it returns None and counts nothing.
    pub(crate) fn get_file(&self, path: &Path) -> Option<Event> {
        match self.tree.walk(path) {
            Walk::Found(_, node) if is_small_file(node) && !self.auth.is_enabled() => {
                self.count_auth_read();
                self.count_get(true);
                Some(Event::new(Action::Get, node.view(path.clone()), self.index, None))
            }
            _ => None,
        }
    }

    fn whole(&self, node: NodeView) -> Read {
        Read::Whole(Rc::new(Event::new(Action::Get, node, self.index, None)))
    }

    /// The visible entries of a directory, in order, starting at the name `from`. Each has its name in place
    /// of its path. Empty if there is no such directory.
    pub fn children<'a>(
        &'a self,
        directory: &Path,
        from: &[u8],
    ) -> impl Iterator<Item = Seen<'a>> + use<'a> {
        let directory = match self.tree.walk(directory) {
            Walk::Root => Some(DirectoryId::ROOT),
            Walk::Found(_, Node { content: Content::Directory(id), .. }) => Some(*id),
            _ => None,
        };
        directory.map(|id| self.tree.visible_entries(id, from)).into_iter().flatten()
    }

    /// Continues a listing, visiting at most `budget` more nodes.
    pub fn list(
        &self,
        listing: &mut Listing,
        budget: usize,
        visitor: &mut impl Visitor,
    ) -> Progress {
        match self.tree.past().pinned_by(listing.id()) {
            None => Progress::Lost,
            Some(moment) if self.tree.list(listing, moment, budget, visitor) => Progress::Ended,
            Some(_) => Progress::Paused,
        }
    }

    /// Releases a listing that has ended or whose client is gone. An unknown ID is ignored.
    pub fn end_listing(&mut self, id: ListingId) {
        self.tree.past_mut().unpin(id);
    }

    /// How many listings have not ended.
    #[must_use]
    pub fn listings(&self) -> usize {
        self.tree.past().pins()
    }
}

fn is_small_file(node: &Node) -> bool {
    node.value().is_some_and(|value| value.len() <= V2_WHOLE_ANSWER_BYTES_MAX)
}

/// Builds a response until it exceeds the size limit. Most responses stay below it, so their nodes are
/// visited only once.
#[derive(Default)]
struct Small {
    bytes: usize,
    assembly: Assembly,
}

impl Visitor for Small {
    fn begin(&mut self, node: Seen<'_>) -> bool {
        self.bytes += NODE_BYTES + node.path.len() + node.value.map_or(0, |value| value.len());
        self.bytes <= V2_WHOLE_ANSWER_BYTES_MAX && self.assembly.begin(node)
    }

    fn end(&mut self, node: Seen<'_>) {
        self.assembly.end(node);
    }
}

/// A visitor that builds a tree of `NodeView`s from a listing.
#[derive(Debug, Default)]
pub struct Assembly {
    /// Nodes that have not ended, outermost first.
    open: Vec<NodeView>,
    whole: Option<NodeView>,
}

impl Assembly {
    /// The node that was asked for, with all that it lists; none before the listing has ended.
    #[must_use]
    pub fn finish(self) -> Option<NodeView> {
        self.whole
    }
}

impl Visitor for Assembly {
    fn begin(&mut self, node: Seen<'_>) -> bool {
        self.open.push(node.view());
        true
    }

    fn end(&mut self, _node: Seen<'_>) {
        let node = self.open.pop().expect("a node ends once, after it has begun");
        match self.open.last_mut() {
            Some(parent) => parent.nodes.push(node),
            None => self.whole = Some(node),
        }
    }
}
