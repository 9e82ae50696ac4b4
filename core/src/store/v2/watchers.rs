//! Who hears of a change while it happens.
//!
//! A watcher is registered at a path, whether or not a node is there. Events are put into its
//! queue when they are applied, as one shared pointer each, and pulled from there as far as
//! a turn allows. The rules are etcd's, in the order of etcd's list walk; they cannot be
//! said as a position in a history, which is why there are queues.
//!
//! **A stream whose queue overflows is ended.** In etcd a stream that is a hundred events behind stays open and
//! silent, and one batch of writes is enough for that.
//!
//! **Whoever may not read any more hears nothing more.** In etcd a watch outlives the rights that
//! it was opened with. Here each change of users and roles has all watches judged anew, slice by
//! slice, as if their readers asked again just then; one that was not judged yet is before it says
//! anything. Whoever watched before rules counted was not asked for a password, and is a guest,
//! unless a certificate named him. What lies below a watched directory needs no judgement of its
//! own: a pattern that covers a recursive read covers all that it shows.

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

/// Names a watch. Chosen by the caller, growing, never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WatchId(pub u64);

/// What a watch has to say.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Heard {
    /// This happened. More may follow.
    Event(Rc<Event>),
    /// Nothing will follow: a long poll had its event, or the one event of a stream came from the
    /// history. The watch is forgotten.
    End,
    /// Nothing will follow, though more has happened: too much was waiting. The watch is forgotten.
    Overflow,
    /// Nothing will follow: its reader may not read this any more. The watch is forgotten.
    Denied,
}

/// On whose behalf a watch reads.
#[derive(Debug)]
struct Reader {
    claim: Claim,
    /// Of the password that he had then: with another one he is asked for it again.
    password: u64,
}

#[derive(Debug)]
struct Watcher {
    path: Rc<[u8]>,
    recursive: bool,
    stream: bool,
    /// None for a guest of whom nothing else is known.
    reader: Option<Box<Reader>>,
    /// Its reader may not read any more: that is all that is left to say.
    denied: bool,
    /// An event has found its queue full.
    overflowed: bool,
    /// Events before this index are not for it.
    since: u64,
    queue: VecDeque<Rc<Event>>,
    /// Hears what happens; else only its queue is left.
    registered: bool,
    /// Is in the list of those that have something to say.
    listed: bool,
}

/// All watchers of a store.
///
/// # Invariants
/// - A watcher is registered exactly if `places` has it under its path, which all who watch there
///   share.
/// - A watcher with a queue, or without a registration, is in `ready` once; some there were cancelled.
/// - `queued_bytes` is the sum of [`Event::telling_bytes`] over all queues.
/// - Watches before `unjudged`, or all if there is none, were judged by the present rules.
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

    /// Remembers on whose behalf a watch was just opened.
    pub(super) fn set_reader(&mut self, id: WatchId, claim: &Claim, auth: &Auth) {
        let password = auth.password_mark(&claim.caller);
        let watcher = self.watchers.get_mut(&id).expect("the watch was just opened");
        watcher.reader = Some(Box::new(Reader { claim: claim.clone(), password }));
    }

    /// The rules have changed: all watches must be judged by them.
    pub(super) fn judge_anew(&mut self) {
        self.unjudged = self.watchers.first_key_value().map(|(id, _)| *id);
    }

    /// Whether [`Self::judge`] has something to do.
    pub(super) fn has_unjudged(&self) -> bool {
        self.unjudged.is_some()
    }

    /// Judges up to `budget` watches; those end whose readers may not read any more.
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

    /// Adds a watch that was answered from the history: it hears nothing else.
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

    /// How many were looked at since this was asked last.
    pub(super) fn take_visited(&mut self) -> usize {
        core::mem::take(&mut self.visited)
    }

    /// How many are registered.
    pub(super) fn registered(&self) -> u64 {
        self.registered
    }

    /// A watch that has something to say; it is not named again until that was pulled.
    pub(super) fn ready(&mut self) -> Option<WatchId> {
        while let Some(id) = self.ready.pop_front() {
            // One that was cancelled meanwhile has nothing to say.
            if let Some(watcher) = self.watchers.get_mut(&id) {
                watcher.listed = false;
                return Some(id);
            }
        }
        None
    }

    /// Puts a watch back among the ready ones: the turn had no time for all of it.
    pub(super) fn defer(&mut self, id: WatchId) {
        if self.watchers.get(&id).is_some_and(|watcher| !watcher.is_silent()) {
            self.list(id);
        }
    }

    /// The next thing that a watch has to say; none if it has to wait.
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

    /// Forgets a watch.
    pub(super) fn cancel(&mut self, id: WatchId) {
        self.unregister(id);
        self.queued_bytes -= self.watchers.remove(&id).map_or(0, |gone| gone.queued_bytes());
    }

    /// A watch hears no more of what happens, if it did.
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

    /// The watched paths below `path` that have a node in the tree. For etcd tells watchers of
    /// nodes that go with their directory, but not those of nodes that never were.
    pub(super) fn existing_below(&mut self, path: &Path, tree: &Tree) -> Vec<Rc<[u8]>> {
        if tree.holds_nothing(path) {
            return Vec::new();
        }
        let start = Bound::Excluded(path.as_bytes());
        let behind = self.places.range::<[u8], _>((start, Bound::Unbounded));
        let visited = &mut self.visited;
        // Names that go on behind the path's last component lie between it and its entries.
        behind
            .map(|(watched, _)| watched)
            .take_while(|watched| watched.starts_with(path.as_bytes()))
            .inspect(|_| *visited += 1)
            .filter(|watched| is_below(watched, path.as_bytes()))
            .filter(|watched| tree.find(&Path::clean(watched)).is_some())
            .cloned()
            .collect()
    }

    /// Tells the watchers at a removed node's own path, hidden or not, recursive or not. The
    /// event is that of the node whose removal was asked for: this one, or a directory above it.
    pub(super) fn notify_removed(&mut self, removed: &[u8], event: &Rc<Event>) {
        self.notify_place(removed, event, true);
    }

    /// Tells the watchers at the event's key, and recursive ones above it from where every name
    /// on the way down is visible.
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

    /// Whether its reader could open it now.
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
