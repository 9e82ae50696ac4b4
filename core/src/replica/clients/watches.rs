//! The watches of this member's clients. They are local, and not part of the replicated state.
//!
//! A *turn* is one event-loop iteration.
//!
//! A v2 watch is sent its events. An event is shared until delivery, when each client gets a copy. A turn
//! therefore delivers a limited number of bytes, and the rest stays shared. Otherwise one change of a large
//! value with thousands of watchers would exhaust memory before any client had read its copy.
//!
//! A v3 watch is only notified that the history has new events for it, in one reply per request and turn.
//! When users or roles change, all v3 watches are authorized again, a batch in each turn. Those that have
//! lost read permission are cancelled, and no watch is notified until all are checked.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::limits::WATCHED_BYTES_PER_TURN;
use crate::plant::Bug;
use crate::replica::{RequestId, Response};
use crate::store::State;
use crate::store::v2::auth::Claim;
use crate::store::v3::auth::{Access, Caller};
use crate::store::{v2, v3};

/// The most v3 watches that are reauthorized in one turn.
const REVIEWED_PER_TURN: usize = 1_000;

/// # Invariants
/// - `open` has the requests with a watch in the v2 store. The watch ID is the request ID.
#[derive(Default)]
pub(crate) struct Watches {
    open: BTreeSet<RequestId>,
    /// The last turn's budget ran out with work left.
    are_behind: bool,
    /// The requests with v3 watches, and their callers. The store's stream ID is the request ID.
    streams: BTreeMap<RequestId, Caller>,
    review: Review,
}

/// The progress of reauthorizing v3 watches after an auth change.
#[derive(Default)]
struct Review {
    /// Whether auth was enabled, and the auth revision.
    rules: (bool, u64),
    /// Some watches are not checked against `rules` yet.
    is_due: bool,
    /// The last watch that was checked.
    last: Option<v3::Watcher>,
}

impl Watches {
    /// Whether work is left for the next turn, even if no input arrives.
    pub(crate) fn are_behind(&self) -> bool {
        self.are_behind
    }

    /// Registers a v3 watch.
    pub(crate) fn watch(
        &mut self,
        id: RequestId,
        (number, interval): (i64, Arc<v3::Interval>),
        caller: &Caller,
        state: &mut State,
    ) -> Response {
        self.streams.entry(id).or_insert_with(|| caller.clone());
        state.v3_mut().watch(v3::Watcher { stream: id.0, number }, interval);
        Response::V3Watching(number)
    }

    /// Registers a v2 watch, and returns the confirmation or the error.
    pub(crate) fn open(
        &mut self,
        id: RequestId,
        watch: &v2::Watch,
        claim: Option<&Claim>,
        state: &mut State,
    ) -> Response {
        match state.v2_mut().watch(v2::WatchId(id.0), watch, claim) {
            Ok(()) => {
                self.open.insert(id);
                Response::V2Watching
            }
            Err(error) => Response::V2(Err(error)),
        }
    }

    /// The client is gone.
    pub(crate) fn close(&mut self, id: RequestId, state: &mut State) {
        if self.open.remove(&id) {
            state.v2_mut().cancel(v2::WatchId(id.0));
        }
        if self.streams.remove(&id).is_some() {
            state.v3_mut().unwatch_all(id.0);
        }
    }

    /// Delivers pending v2 events, up to the turn's budget.
    pub(crate) fn deliver(&mut self, state: &mut State, mut tell: impl FnMut(RequestId, Response)) {
        let mut bytes = 0;
        self.are_behind = false;
        while let Some(watch) = state.v2_mut().ready() {
            let id = RequestId(watch.0);
            while bytes < WATCHED_BYTES_PER_TURN
                && let Some(heard) = state.v2_mut().next_heard(watch)
            {
                let response = match heard {
                    v2::Heard::Event(event) => {
                        bytes += event.telling_bytes();
                        Response::V2Event(event)
                    }
                    v2::Heard::End => Response::V2WatchEnd,
                    v2::Heard::Denied | v2::Heard::Overflow => Response::V2WatchCut,
                };
                if !matches!(response, Response::V2Event(_)) {
                    self.open.remove(&id);
                }
                tell(id, response);
            }
            if bytes >= WATCHED_BYTES_PER_TURN {
                state.v2_mut().defer(watch);
                self.are_behind = true;
                return;
            }
        }
    }

    /// Reauthorizes a batch of v3 watches if users or roles have changed. Returns whether all are checked.
    pub(crate) fn review(
        &mut self,
        state: &mut State,
        mut tell: impl FnMut(RequestId, Response),
    ) -> bool {
        let auth = state.v3_auth();
        let rules = (auth.is_enabled(), auth.revision());
        let review = &mut self.review;
        if rules != review.rules {
            *review = Review { rules, is_due: rules.0, last: None };
        }
        if !review.is_due || Bug::UnreviewedWatch.is_planted() {
            return true;
        }
        let mut denied = Vec::new();
        let mut judged = 0;
        for (watcher, interval) in state.v3().watchers_behind(review.last).take(REVIEWED_PER_TURN) {
            (judged, review.last) = (judged + 1, Some(watcher));
            let caller = match self.streams.get(&RequestId(watcher.stream)) {
                // Use the current auth revision: a watch must not be cancelled just because its login is
                // older.
                Some(Caller::User { name, .. }) => {
                    Caller::User { name: name.clone(), revision: rules.1 }
                }
                Some(caller) => caller.clone(),
                None => continue,
            };
            if let Err(refusal) = auth.check_keys(&caller, interval, Access::Read) {
                denied.push((watcher, refusal));
            }
        }
        review.is_due = judged == REVIEWED_PER_TURN;
        self.are_behind |= review.is_due;
        for (watcher, refusal) in denied {
            state.v3_mut().unwatch(watcher);
            let number = watcher.number;
            tell(RequestId(watcher.stream), Response::V3WatchDenied { number, refusal });
        }
        !self.review.is_due
    }

    /// Forgets all v3 watches, and returns their requests.
    pub(crate) fn end_streams(&mut self, state: &mut State) -> Vec<RequestId> {
        let streams = core::mem::take(&mut self.streams).into_keys();
        streams.inspect(|id| state.v3_mut().unwatch_all(id.0)).collect()
    }

    /// Cancels all v2 watches in the store, and returns their requests.
    pub(crate) fn cut_all(&mut self, state: &mut State) -> Vec<RequestId> {
        for id in &self.open {
            state.v2_mut().cancel(v2::WatchId(id.0));
        }
        self.end_all()
    }

    /// Forgets all v2 watches: the store that they watched is replaced.
    pub(crate) fn end_all(&mut self) -> Vec<RequestId> {
        core::mem::take(&mut self.open).into_iter().collect()
    }
}

/// Notifies the v3 watches that have new events.
pub(crate) fn tell_hits(state: &mut State, mut tell: impl FnMut(RequestId, Response)) {
    let hits = state.v3_mut().take_hits();
    for hits in hits.chunk_by(|a, b| a.watcher.stream == b.watcher.stream) {
        tell(RequestId(hits[0].watcher.stream), Response::V3Hits(hits.to_vec()));
    }
}

/// Ends a v3 watch.
pub(crate) fn unwatch(id: RequestId, number: i64, state: &mut State) {
    state.v3_mut().unwatch(v3::Watcher { stream: id.0, number });
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::time::WallTime;

    /// Without a limit per event-loop iteration, one write of 0.5 MB to a key with 16,000 watches would
    /// produce 8 GB of events at once.
    #[test]
    fn a_turn_tells_so_much_and_the_next_one_goes_on() {
        let mut state = State::new(10);
        let mut watches = Watches::default();
        let path = v2::Path::clean(b"/a");
        for id in 1..=20 {
            let path = path.clone();
            let watch = v2::Watch { path, recursive: false, stream: id > 10, wait_index: None };
            watches.open(RequestId(id), &watch, None, &mut state);
        }
        let value = Bytes::from(alloc::vec![b'x'; WATCHED_BYTES_PER_TURN / 4]);
        let set = v2::Write::Set { path, value, directory: false, ttl: None, refresh: false };
        state.v2_mut().apply(&set, WallTime(0)).expect("a set succeeds");
        let (mut turns, mut heard, mut ended) = (0, Vec::new(), Vec::new());
        while turns == 0 || watches.are_behind() {
            let before = heard.len();
            watches.deliver(&mut state, |id, response| match response {
                Response::V2Event(_) => heard.push(id.0),
                _ => ended.push(id.0),
            });
            assert!(heard.len() - before <= 4, "a turn is bounded");
            turns += 1;
        }
        assert!(turns >= 5, "{turns}");
        assert_eq!(heard, (1..=20).collect::<Vec<_>>(), "everybody hears it once, in order");
        ended.sort_unstable();
        assert_eq!(ended, (1..=10).collect::<Vec<_>>(), "long polls end with it");
        assert_eq!(watches.open.len(), 10);
    }
}
