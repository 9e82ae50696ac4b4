//! Watches of this member's clients. Local: they are no part of the replicated state.
//!
//! A v2 watch is told its events. An event is shared until it is told; then each client gets a copy
//! of his own. So a turn tells only so much, and what is left stays where it is shared: one change of
//! a large value that thousands watch would fill the memory otherwise, before the first of them could
//! take his copy.
//!
//! v3's watches are only told where there is something to read, all of a request together and once a
//! turn. When users or roles have changed, all of them are judged anew, some each turn; whoever may not
//! read there any more hears so, and nobody hears of anything new before that is done.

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

/// v3 watches that are judged anew in one turn.
const REVIEWED_PER_TURN: usize = 1_000;

/// # Invariants
/// - `open` are the requests whose watch the store knows, under the request's own number.
#[derive(Default)]
pub(crate) struct Watches {
    open: BTreeSet<RequestId>,
    /// There was more to tell than a turn allows.
    are_behind: bool,
    /// Requests with v3 watches, which the store knows under the request's own number, and whose they
    /// are.
    streams: BTreeMap<RequestId, Caller>,
    review: Review,
}

/// Which v3 watches were judged by the rules as they are.
#[derive(Default)]
struct Review {
    /// Whether the rules counted, and their revision.
    rules: (bool, u64),
    /// Not all were judged by them.
    is_due: bool,
    /// Those up to this one were.
    last: Option<v3::Watcher>,
}

impl Watches {
    /// Whether the next turn has something to tell, whatever happens.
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

    /// Registers a watch; the response says so, or why not.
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

    /// Passes on what watches have heard, as far as a turn allows.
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

    /// Judges v3 watches anew if users or roles have changed. Whether all were judged.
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
                // It counts who he is, not when that was found out.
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

    /// Ends all v2 watches of a store that stays.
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

/// Tells v3 watches where they have something to read.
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

    /// A value of half a megabyte, changed while one client watched it 16,000 times: 8 GB were made
    /// in one turn.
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
