//! The v2 store: a tree of files and directories under one index.
//!
//! Every successful write takes the next index and produces one [`Event`], which serves as the response, the
//! history entry and the watch notification. Rejected writes and reads take no index. Members that apply the
//! same commands have the same nodes, indexes and events. The store reads no clock: its only source of time
//! is the leader's timestamp in each command.
//!
//! | Part | Purpose |
//! | --- | --- |
//! | [`Path`] | a normalized key |
//! | [`Write`], [`Get`], [`Watch`] | the requests, see `request` |
//! | `change` | applies writes |
//! | `tree` | the nodes, in one ordered map, and their old versions for listings |
//! | `reading` | serves reads: small ones at once, large ones as a stream |
//! | `history` | the last thousand events, for watches that start at a past index |
//! | `watchers` | delivers new events to watches |
//! | `checkpoint` | writes and loads checkpoints |
//! | [`Statistics`] | counters of this member, outside the replicated state |
//!
//! Semantics are etcd 3.4's, including its quirks, which comments point out where they look like bugs.
//! **Bounded work**: a removed directory disappears at once, but its memory is freed in slices
//! ([`Store::work`]). Expiry also runs in slices ([`Store::expire`]), as do large reads, which see a
//! point-in-time view while writes continue ([`Store::list`]).
//!
//! etcd keeps users, roles, members and the cluster version in hidden v2 directories. Here they are outside
//! the tree, but changing them advances the index as in etcd. Users and roles ([`auth`]) are a field of the
//! store. Members and the cluster version are stored elsewhere, and their changes call [`Store::touch`].

pub mod auth;
mod change;
mod checkpoint;
mod dump;
mod history;
mod import;
mod path;
mod reading;
mod request;
mod statistics;
mod tree;
mod watchers;

use alloc::rc::Rc;
use alloc::vec::Vec;
use core::cell::Cell;

use bytes::Bytes;

pub use checkpoint::Loader;
pub(super) use dump::Dump;
pub use import::Entry;
pub use path::Path;
pub(super) use reading::Read;
pub use reading::{Assembly, Progress};
pub use request::{Action, Condition, Error, ErrorKind, Event, Get, NodeView, Seen, Watch, Write};
pub use statistics::{Statistics, Tally};
pub use tree::{Listing, ListingId, Visitor};
pub use watchers::{Heard, WatchId};

use crate::store::state::difference::first_difference;
use crate::time::WallTime;
use auth::{Access, Auth, Claim};
use change::Change;
use checkpoint::Cursor;
use history::History;
use tree::{Content, Tree, Walk};
use watchers::Watchers;

/// The v2 nodes, their event history and their watchers.
///
/// # Invariants
/// - The index only grows, by one for each slot of the history.
/// - Nodes, history and index depend on the applied commands alone: not on reads, watchers, the
///   size of slices, or checkpoints. Only where the history begins may differ.
#[derive(Debug)]
pub struct Store {
    index: u64,
    tree: Tree,
    history: History,
    auth: Auth,
    watchers: Watchers,
    statistics: Statistics,
    /// Separate from `statistics`, so that a read can be counted through a shared reference.
    gets: Cell<Tally>,
    cursor: Option<Cursor>,
}

impl Default for Store {
    fn default() -> Self {
        Self::new()
    }
}

impl Store {
    /// An empty store at index 0.
    #[must_use]
    pub fn new() -> Self {
        Self::loaded(0, Tree::new(), History::default(), Auth::default())
    }

    /// A copy of the store with only its index, users and roles.
    pub(super) fn without_nodes(&self) -> Self {
        Self::loaded(self.index, Tree::new(), History::default(), self.auth.clone())
    }

    fn loaded(index: u64, tree: Tree, history: History, auth: Auth) -> Self {
        let watchers = Watchers::default();
        let statistics = Statistics::default();
        Self {
            index,
            tree,
            history,
            auth,
            watchers,
            statistics,
            gets: Cell::default(),
            cursor: None,
        }
    }

    /// How many changes there have been (`X-Etcd-Index`).
    #[must_use]
    pub fn index(&self) -> u64 {
        self.index
    }

    /// A digest of the nodes, the index, users and roles: equal on members that applied the same
    /// commands.
    #[must_use]
    pub fn hash(&self) -> u64 {
        let nodes = self.tree.totals().hash;
        nodes.wrapping_add(tree::fingerprint::of_index(self.index)).wrapping_add(self.auth.hash())
    }

    /// Roughly what the nodes, users and roles take in memory, in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.tree.totals().bytes + self.auth.bytes() as u64
    }

    /// See [`crate::store::State::cleanup_bytes`].
    pub(super) fn cleanup_bytes(&self) -> u64 {
        self.tree.cleanup_bytes()
    }

    /// See [`State::difference`](crate::store::State::difference).
    pub(in crate::store) fn difference(&self, other: &Self) -> Option<&'static str> {
        let Self { index, tree, history, auth, watchers: _, statistics: _, gets: _, cursor: _ } =
            self;
        first_difference([
            ("v2 index", *index == other.index),
            ("v2 keys", tree.totals() == other.tree.totals()),
            ("v2 expiry order", tree.deadlines().eq(other.tree.deadlines())),
            ("v2 event history", history.ends_like(&other.history)),
            ("v2 users and roles", *auth == other.auth),
        ])
    }

    /// Whether it has no keys, users or roles.
    pub(crate) fn is_empty(&self) -> bool {
        self.bytes() == Self::new().bytes()
    }

    /// [`Self::bytes`] of all that is below a directory, hidden entries included; none if there is no
    /// such directory.
    #[must_use]
    pub fn bytes_below(&self, directory: &Path) -> Option<u64> {
        match self.tree.find(directory)?.content {
            Content::Directory(id) => Some(self.tree.totals_below(id).bytes),
            Content::File(_) => None,
        }
    }

    /// Advances the index for a change that affects no key, such as a membership change. Returns the new
    /// index.
    pub fn touch(&mut self) -> u64 {
        self.index += 1;
        self.history.push(self.index, None);
        self.index
    }

    /// Like `touch`, for a change that etcd writes to hidden nodes. The statistics count it as `action`.
    pub fn touch_as(&mut self, action: Action) -> u64 {
        self.statistics.count_own(action);
        self.touch()
    }

    /// An upper bound on the writes that have changed keys. Restarts and membership changes take indexes too,
    /// and can be subtracted only while they are still in the event history.
    pub(crate) fn key_writes(&self) -> u64 {
        self.index.saturating_sub(self.history.empty_slots())
    }

    /// Returns and resets the number of watchers that writes have visited.
    pub(crate) fn take_visited(&mut self) -> usize {
        self.watchers.take_visited()
    }

    /// Carries out a write that the leader stamped with this time.
    ///
    /// # Errors
    /// If etcd would reject the write. Only the statistics have changed then.
    pub fn apply(&mut self, write: &Write, stamp: WallTime) -> Result<Rc<Event>, Error> {
        let outcome = Change::new(self, stamp).apply(write);
        let refusal = outcome.as_ref().err().map(|error| error.kind);
        self.statistics.count_write(write, refusal);
        outcome
    }

    /// Removes nodes that have expired at `cutoff`, earliest first, each with its own index and event.
    ///
    /// Visits at most `budget` nodes, and returns whether it has finished. No other command may be applied
    /// until it has.
    pub fn expire(&mut self, cutoff: WallTime, budget: usize) -> bool {
        let mut budget = budget;
        while let Some(path) = self.tree.next_expired(cutoff, &mut budget) {
            let Walk::Found(parent, node) = self.tree.walk(&path) else {
                unreachable!("a deadline leads to its node");
            };
            let previous = node.view(path);
            self.statistics.expirations += 1;
            Change::new(self, cutoff).remove(Action::Expire, parent, previous);
        }
        self.tree.next_deadline().is_none_or(|time| time > cutoff)
    }

    /// Sets how many past events are kept for watches: see `limits`. Members with different values would
    /// respond differently to the same watch.
    pub fn keep_events(&mut self, events: usize) {
        self.history.keep(events);
    }

    /// Drops the oldest events until the rest fit in `bytes_max`. A watch that starts at a dropped event gets
    /// the error that the history was cleared.
    pub fn forget_events(&mut self, bytes_max: usize) {
        self.history.trim(bytes_max);
    }

    /// The earliest expiration time, from which the leader knows that it has to propose an expiry. It may
    /// belong to a node that was already removed with its directory.
    #[must_use]
    pub fn next_deadline(&self) -> Option<WallTime> {
        self.tree.next_deadline()
    }

    /// Runs one slice of background work, and returns whether any is left.
    ///
    /// It defragments, frees the nodes of removed directories and the old versions that no listing needs, and
    /// rechecks the permissions of watches, each for up to `budget` items. No response depends on when it
    /// runs.
    pub fn work(&mut self, budget: usize) -> bool {
        if self.tree.can_defragment() {
            self.tree.defragment(budget);
        }
        self.tree.sweep(budget);
        self.tree.past_mut().sweep(budget);
        self.watchers.judge(&self.auth, budget);
        self.has_work()
    }

    /// Whether [`Self::work`] has something to do.
    #[must_use]
    pub fn has_work(&self) -> bool {
        self.tree.has_detached()
            || self.tree.can_defragment()
            || self.tree.past().has_unwanted()
            || self.watchers.has_unjudged()
    }

    /// Frees up to `budget` nodes of a discarded store. Returns true when none is left.
    pub(super) fn dismantle(&mut self, budget: usize) -> bool {
        self.tree.dismantle(budget)
    }

    fn error(&self, kind: ErrorKind, cause: &[u8]) -> Error {
        Error { kind, cause: Bytes::copy_from_slice(cause), index: self.index }
    }

    fn read_only(&self) -> Error {
        self.error(ErrorKind::RootReadOnly, b"/")
    }

    fn not_file(&self, path: &Path) -> Error {
        self.error(ErrorKind::NotFile, path.as_bytes())
    }

    fn missing(&self, path: &Path, end: usize) -> Error {
        self.error(ErrorKind::KeyNotFound, &path.as_bytes()[..end])
    }

    fn blocked(&self, path: &Path, end: usize) -> Error {
        self.error(ErrorKind::NotDirectory, &path.as_bytes()[..end])
    }
}

/// Users and roles.
impl Store {
    /// The v2 users, roles and permissions.
    #[must_use]
    pub fn auth(&self) -> &Auth {
        &self.auth
    }

    /// Changes users or roles, or enables or disables authentication.
    ///
    /// # Errors
    /// If etcd would reject the change. The index may have advanced even so.
    pub fn change_auth(
        &mut self,
        change: &auth::Change,
    ) -> Result<auth::Changed, auth::ChangeError> {
        let (touches, outcome) = self.auth.apply(change);
        (0..touches).for_each(|_| {
            self.touch();
        });
        if self.auth.is_enabled() {
            self.watchers.judge_anew();
        }
        outcome
    }

    /// Checks that the caller may do this with a key.
    ///
    /// # Errors
    /// [`ErrorKind::Unauthorized`].
    pub fn authorize(
        &self,
        claim: Option<&Claim>,
        path: &Path,
        access: Access,
    ) -> Result<(), Error> {
        if self.auth.permits(claim, path, access) {
            return Ok(());
        }
        Err(self.error(ErrorKind::Unauthorized, b"Insufficient credentials"))
    }
}

/// Watching.
impl Store {
    /// Opens a watch for a caller that has passed [`Self::authorize`]. The watch is canceled if the caller
    /// loses read permission. [`Self::ready`] reports when it has output.
    ///
    /// # Errors
    /// [`ErrorKind::EventIndexCleared`] if the requested index precedes the history.
    pub fn watch(
        &mut self,
        id: WatchId,
        watch: &Watch,
        claim: Option<&Claim>,
    ) -> Result<(), Error> {
        let since = watch.wait_index.filter(|index| *index > 0).unwrap_or(self.index + 1);
        match self.history.find(watch, since, self.index)? {
            Some(event) => self.watchers.answer(id, watch, Rc::clone(event)),
            None => self.watchers.register(id, watch, since),
        }
        if let Some(claim) = claim {
            self.watchers.set_reader(id, claim, &self.auth);
        }
        Ok(())
    }

    /// The next watch with pending output. Drain it with [`Self::next_heard`], or [`Self::defer`] it.
    pub fn ready(&mut self) -> Option<WatchId> {
        self.watchers.ready()
    }

    /// A watch's next output, if it has any now. After anything but an event, the watch is removed.
    pub fn next_heard(&mut self, id: WatchId) -> Option<Heard> {
        self.watchers.next(id, &self.auth)
    }

    /// Puts a watch that was not drained back in the ready queue.
    pub fn defer(&mut self, id: WatchId) {
        self.watchers.defer(id);
    }

    /// Removes a watch whose client is gone. An unknown ID is ignored.
    pub fn cancel(&mut self, id: WatchId) {
        self.watchers.cancel(id);
    }
}

/// Checkpoints, statistics and checks.
impl Store {
    /// Begins a checkpoint of the current store. Only one may run at a time. It includes the newest events
    /// that fit in `events_bytes`, but at least one.
    pub fn begin_checkpoint(&mut self, events_bytes: usize) {
        assert!(self.cursor.is_none(), "one checkpoint at a time");
        let last_directory = self.tree.last_directory();
        let slots = self.history.newest(events_bytes);
        self.cursor = Some(Cursor::new(self.index, last_directory, &self.auth, slots));
        self.tree.begin_image();
    }

    /// Appends up to `limit` checkpoint items, and stops once `out` reaches `bytes_max`. `out` must start out
    /// shorter. Returns the number of items visited, which is zero at the end.
    pub fn next_items(&mut self, limit: usize, bytes_max: usize, out: &mut Vec<u8>) -> usize {
        let cursor = self.cursor.as_mut().expect("the checkpoint was begun");
        checkpoint::next_items(cursor, &mut self.tree, (limit, bytes_max), out)
    }

    /// Ends the checkpoint, complete or not.
    pub fn end_checkpoint(&mut self) {
        self.cursor = None;
        self.tree.end_image();
    }

    /// The counters of this member, by etcd's rules.
    #[must_use]
    pub fn statistics(&self) -> Statistics {
        let (gets, watchers) = (self.gets.get(), self.watchers.registered());
        Statistics { gets, watchers, ..self.statistics.clone() }
    }

    /// Counts the internal read of the auth-enabled flag that etcd makes for every valid keys request. That
    /// read counts as failed until auth is first changed.
    pub fn count_auth_read(&self) {
        self.count_get(self.auth.is_prepared());
    }

    fn count_get(&self, success: bool) {
        let mut gets = self.gets.get();
        gets.count(success);
        self.gets.set(gets);
    }

    /// Panics if an invariant is broken.
    pub fn check(&self) {
        self.tree.check();
        self.auth.check();
        self.watchers.check();
    }
}

#[cfg(test)]
mod tests;
