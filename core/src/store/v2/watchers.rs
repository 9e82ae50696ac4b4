//! Delivers v2 events to watchers.
//!
//! A watcher is registered at a path, whether or not a node exists there. Applying a write pushes a shared
//! pointer to its event into each matching watcher's queue, and each event-loop iteration drains a bounded
//! amount. Matching and order follow etcd's walk of its watcher lists. Those rules cannot be expressed as a
//! cursor into the history, which is why there are queues.
//!
//! **A stream whose queue overflows is ended.** In etcd a stream that is a hundred events behind stays open and
//! silent, and one batch of writes is enough for that.
//!
//! **A watch ends when its user loses read permission.** In etcd it stays open. Here every change of users
//! and roles causes all watches to be authorized again, in slices. A watch that has not been rechecked yet is
//! checked before it delivers anything. A watch opened before authentication was enabled has the guest role,
//! unless a client certificate named its user. Keys below a watched directory need no separate check, because
//! a pattern that permits a recursive read covers all of them.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::rc::Rc;
use alloc::vec::Vec;
use core::ops::Bound;

use super::auth::{Access, Auth, Claim};
use super::history::is_below;
use super::request::{Event, Watch};
use super::{Path, Tree};
use crate::limits::{V2_QUEUED_BYTES_MAX, V2_WATCHER_EVENTS};

/// Identifies a watch. The caller assigns increasing IDs and never reuses one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WatchId(pub u64);

/// The next output of a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Heard {
    /// An event. More may follow.
    Event(Rc<Event>),
    /// The watch is complete and was removed. Either a long poll has had its event, or a stream was served
    /// one event from the history.
    End,
    /// The watch has missed events because its queue was full, and was removed.
    Overflow,
    /// The watch's user has lost read permission, and the watch was removed.
    Denied,
}

/// The credentials with which a watch was opened.
#[derive(Debug)]
struct Reader {
    claim: Claim,
    /// The fingerprint of the user's password at that time. A password change ends the watch.
    password: u64,
}

#[derive(Debug)]
struct Watcher {
    path: Rc<[u8]>,
    recursive: bool,
    stream: bool,
    /// None if the watch was opened without credentials. It then has the guest role.
    reader: Option<Box<Reader>>,
    /// The user has lost read permission. The only remaining output is `Heard::Denied`.
    denied: bool,
    /// An event was dropped because the queue was full.
    overflowed: bool,
    /// Events before this index are skipped.
    since: u64,
    queue: VecDeque<Rc<Event>>,
    /// Whether the watcher receives new events. If not, it only drains its queue.
    registered: bool,
    /// Whether the watcher is in `Watchers::ready`.
    listed: bool,
}

/// All watchers of a store.
///
/// # Invariants
/// - A watcher is registered exactly if `places` has it under its path. Watchers of one path share its
///   memory.
/// - A watcher that has queued events or is unregistered is in `ready` once. `ready` may also hold canceled
///   IDs.
/// - `queued_bytes` is the sum of [`Event::telling_bytes`] over all queues.
/// - Watches before `unjudged`, or all if it is None, were checked against the current permissions.
#[derive(Debug, Default)]
pub(super) struct Watchers {
    watchers: BTreeMap<WatchId, Watcher>,
    places: BTreeMap<Rc<[u8]>, BTreeSet<WatchId>>,
    ready: VecDeque<WatchId>,
    registered: u64,
    queued_bytes: usize,
    unjudged: Option<WatchId>,
    /// See [`Self::take_visited`].
    visited: usize,
}

impl Watchers {
    /// Adds a watch for what happens from `since` on.
    pub(super) fn register(&mut self, id: WatchId, watch: &Watch, since: u64) {
        let watched = self.places.get_key_value(watch.path.as_bytes());
        let path =
            watched.map_or_else(|| watch.path.as_bytes().into(), |(path, _)| Rc::clone(path));
        self.places.entry(Rc::clone(&path)).or_default().insert(id);
        self.registered += 1;
        self.add(id, path, watch, since, None);
    }

    /// Records the credentials of a watch that was just opened.
    pub(super) fn set_reader(&mut self, id: WatchId, claim: &Claim, auth: &Auth) {
        let password = auth.password_mark(&claim.caller);
        let watcher = self.watchers.get_mut(&id).expect("the watch was just opened");
        watcher.reader = Some(Box::new(Reader { claim: claim.clone(), password }));
    }

    /// Schedules a permission check of all watches, after users or roles have changed.
    pub(super) fn judge_anew(&mut self) {
        self.unjudged = self.watchers.first_key_value().map(|(id, _)| *id);
    }

    /// Whether [`Self::judge`] has something to do.
    pub(super) fn has_unjudged(&self) -> bool {
        self.unjudged.is_some()
    }

    /// Checks up to `budget` watches, and ends those whose users have lost read permission.
    pub(super) fn judge(&mut self, auth: &Auth, budget: usize) {
        let Some(first) = self.unjudged else { return };
        let mut behind = self.watchers.range(first..);
        let slice = behind.by_ref().take(budget);
        let denied = slice.filter(|(_, watcher)| !watcher.may_read(auth)).map(|(id, _)| *id);
        let denied: Vec<WatchId> = denied.collect();
        self.unjudged = behind.next().map(|(id, _)| *id);
        denied.into_iter().for_each(|id| self.deny(id));
    }

    fn deny(&mut self, id: WatchId) {
        self.unregister(id);
        if let Some(watcher) = self.watchers.get_mut(&id) {
            self.queued_bytes -= watcher.queued_bytes();
            watcher.queue.clear();
            watcher.denied = true;
            self.list(id);
        }
    }

    /// Adds a watch that is served one event from the history, and receives no others.
    pub(super) fn answer(&mut self, id: WatchId, watch: &Watch, event: Rc<Event>) {
        self.add(id, watch.path.as_bytes().into(), watch, 0, Some(event));
        self.list(id);
    }

    fn add(
        &mut self,
        id: WatchId,
        path: Rc<[u8]>,
        watch: &Watch,
        since: u64,
        answer: Option<Rc<Event>>,
    ) {
        let (recursive, stream) = (watch.recursive, watch.stream);
        let registered = answer.is_none();
        let watcher = Watcher {
            path,
            recursive,
            stream,
            reader: None,
            denied: false,
            overflowed: false,
            since,
            queue: answer.into_iter().collect(),
            registered,
            listed: false,
        };
        self.queued_bytes += watcher.queued_bytes();
        let old = self.watchers.insert(id, watcher);
        assert!(old.is_none(), "watch ids are never reused");
    }

    /// Returns and resets the number of watchers that writes have visited.
    pub(super) fn take_visited(&mut self) -> usize {
        core::mem::take(&mut self.visited)
    }

    /// How many are registered.
    pub(super) fn registered(&self) -> u64 {
        self.registered
    }

    /// Takes the next watch with pending output off the ready queue. The caller must drain or defer it.
    pub(super) fn ready(&mut self) -> Option<WatchId> {
        while let Some(id) = self.ready.pop_front() {
            // Skip watches that were canceled after they were queued.
            if let Some(watcher) = self.watchers.get_mut(&id) {
                watcher.listed = false;
                return Some(id);
            }
        }
        None
    }

    /// Puts a watch back in the ready queue, because this event-loop iteration could not drain it.
    pub(super) fn defer(&mut self, id: WatchId) {
        if self.watchers.get(&id).is_some_and(|watcher| !watcher.is_silent()) {
            self.list(id);
        }
    }

    /// A watch's next output, if it has any now.
    pub(super) fn next(&mut self, id: WatchId, auth: &Auth) -> Option<Heard> {
        let is_unjudged = self.unjudged.is_some_and(|first| id >= first);
        let watcher = self.watchers.get_mut(&id)?;
        if watcher.denied || (is_unjudged && !watcher.may_read(auth)) {
            self.cancel(id);
            return Some(Heard::Denied);
        }
        if let Some(event) = watcher.queue.pop_front() {
            self.queued_bytes -= event.telling_bytes();
            if watcher.queue.is_empty() {
                watcher.queue.shrink_to(V2_WATCHER_EVENTS);
            }
            return Some(Heard::Event(event));
        }
        if watcher.registered {
            return None;
        }
        let last = if watcher.overflowed { Heard::Overflow } else { Heard::End };
        self.cancel(id);
        Some(last)
    }

    /// Removes a watch and its queued events.
    pub(super) fn cancel(&mut self, id: WatchId) {
        self.unregister(id);
        self.queued_bytes -= self.watchers.remove(&id).map_or(0, |gone| gone.queued_bytes());
    }

    /// Stops delivering new events to a watch. Its queued events remain.
    fn unregister(&mut self, id: WatchId) {
        let Some(watcher) = self.watchers.get_mut(&id) else { return };
        if !core::mem::take(&mut watcher.registered) {
            return;
        }
        self.registered -= 1;
        let place = self.places.get_mut(&watcher.path).expect("a registered watch has a place");
        place.remove(&id);
        if place.is_empty() {
            self.places.remove(&watcher.path);
        }
    }

    /// The watched paths below `path` at which a node exists. When a directory is removed, etcd notifies the
    /// watchers of its descendants, but not those of paths that do not exist.
    pub(super) fn existing_below(&mut self, path: &Path, tree: &Tree) -> Vec<Rc<[u8]>> {
        if tree.holds_nothing(path) {
            return Vec::new();
        }
        let start = Bound::Excluded(path.as_bytes());
        let behind = self.places.range::<[u8], _>((start, Bound::Unbounded));
        let visited = &mut self.visited;
        // A sibling such as `/a-b` sorts between `/a` and `/a/b`, so scan the whole prefix and filter.
        behind
            .map(|(watched, _)| watched)
            .take_while(|watched| watched.starts_with(path.as_bytes()))
            .inspect(|_| *visited += 1)
            .filter(|watched| is_below(watched, path.as_bytes()))
            .filter(|watched| tree.find(&Path::clean(watched)).is_some())
            .cloned()
            .collect()
    }

    /// Notifies all watchers of a removed node's own path, even if the node is hidden. The event is that of
    /// the requested removal, which may be of an ancestor.
    pub(super) fn notify_removed(&mut self, removed: &[u8], event: &Rc<Event>) {
        self.notify_place(removed, event, true);
    }

    /// Notifies the watchers of the event's key, and the recursive watchers of each ancestor that has no
    /// hidden name on the way down to the key.
    pub(super) fn notify(&mut self, event: &Rc<Event>) {
        if self.places.is_empty() {
            return;
        }
        let key = event.node.path.as_bytes();
        let last_hidden = key.windows(2).rposition(|pair| pair == b"/_");
        for place in event.node.path.lineage() {
            let exact = place.len() == key.len();
            let end = if place == b"/" { 0 } else { place.len() };
            if exact || last_hidden.is_none_or(|hidden| hidden < end) {
                self.notify_place(place, event, exact);
            }
        }
    }

    /// Offers an event to the watchers at one path: to all of them if it `concerns` the path
    /// itself, else to the recursive ones.
    fn notify_place(&mut self, place: &[u8], event: &Rc<Event>, concerns: bool) {
        let Some(ids) = self.places.get_mut(place) else { return };
        let (watchers, ready) = (&mut self.watchers, &mut self.ready);
        let (before, bytes) = (ids.len(), event.telling_bytes());
        self.visited += before;
        ids.retain(|id| {
            let watcher = watchers.get_mut(id).expect("who has a place is known");
            if !(watcher.recursive || concerns) || event.index < watcher.since {
                return true;
            }
            let is_full = watcher.queue.len() >= V2_WATCHER_EVENTS
                && self.queued_bytes + bytes > V2_QUEUED_BYTES_MAX;
            if !is_full {
                watcher.queue.push_back(Rc::clone(event));
                self.queued_bytes += bytes;
            }
            // A long poll is done with one event.
            (watcher.registered, watcher.overflowed) = (watcher.stream && !is_full, is_full);
            if !watcher.listed {
                watcher.listed = true;
                ready.push_back(*id);
            }
            watcher.registered
        });
        self.registered -= (before - ids.len()) as u64;
        if ids.is_empty() {
            self.places.remove(place);
        }
    }

    fn list(&mut self, id: WatchId) {
        let watcher = self.watchers.get_mut(&id).expect("only a known watch is listed");
        if !watcher.listed {
            watcher.listed = true;
            self.ready.push_back(id);
        }
    }

    /// Panics if an invariant is broken.
    pub(super) fn check(&self) {
        assert!(self.places.values().all(|ids| !ids.is_empty()), "no empty place is kept");
        let placed: usize = self.places.values().map(BTreeSet::len).sum();
        assert_eq!(placed as u64, self.registered, "the count is of those with a place");
        let queued_bytes: usize = self.watchers.values().map(Watcher::queued_bytes).sum();
        assert_eq!(queued_bytes, self.queued_bytes, "what waits is counted");
        let beyond = self.watchers.values().flat_map(|it| it.queue.iter().skip(V2_WATCHER_EVENTS));
        let beyond_bytes: usize = beyond.map(|event| event.telling_bytes()).sum();
        assert!(beyond_bytes <= V2_QUEUED_BYTES_MAX, "queues are bounded");
        for (id, watcher) in &self.watchers {
            let place = self.places.get(&watcher.path);
            let has_place = place.is_some_and(|ids| ids.contains(id));
            assert_eq!(has_place, watcher.registered, "registered is who has a place");
            let listed = self.ready.iter().filter(|ready| *ready == id).count();
            assert_eq!(listed, usize::from(watcher.listed), "ready names each watch once");
        }
    }
}

impl Watcher {
    fn queued_bytes(&self) -> usize {
        self.queue.iter().map(|event| event.telling_bytes()).sum()
    }

    /// Whether the watch's credentials are still valid and still permit reading its path.
    fn may_read(&self, auth: &Auth) -> bool {
        let reader = self.reader.as_deref();
        let claim = reader.map(|reader| &reader.claim);
        auth.permits_key(claim, &self.path, Access::Read)
            && reader.is_none_or(|reader| {
                !auth.is_enabled() || auth.password_mark(&reader.claim.caller) == reader.password
            })
    }

    fn is_silent(&self) -> bool {
        self.registered && self.queue.is_empty()
    }
}
