//! How many v3 watches have events that they could not send yet, and since when.

use std::cell::RefCell;
use std::collections::BTreeMap;

use quorra_core::time::{Duration, Instant};

/// A watch is slow if its stream has had unsent events for this long.
const SLOW: Duration = Duration::from_millis(100);

/// The number of waiting watches, by the time since which their stream has been behind.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WatchBacklog(RefCell<BTreeMap<Instant, usize>>);

/// What one stream has added to the [`WatchBacklog`].
#[derive(Debug, Default)]
pub(crate) struct BacklogShare(Option<(Instant, usize)>);

impl WatchBacklog {
    /// Records that a stream now has `watches` watches with unsent events.
    pub(crate) fn set(&self, share: &mut BacklogShare, watches: usize, now: Instant) {
        let (since, before) = share.0.unwrap_or((now, 0));
        if watches == before {
            return;
        }
        let mut all = self.0.borrow_mut();
        let count = all.entry(since).or_default();
        *count = *count + watches - before;
        if *count == 0 {
            all.remove(&since);
        }
        share.0 = (watches > 0).then_some((since, watches));
    }

    pub(crate) fn waiting(&self) -> usize {
        self.0.borrow().values().sum()
    }

    pub(crate) fn slow(&self, now: Instant) -> usize {
        let all = self.0.borrow();
        all.iter().filter(|(since, _)| now.since(**since) >= SLOW).map(|(_, count)| count).sum()
    }
}
