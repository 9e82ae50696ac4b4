//! v2 nodes live as long as they were promised.
//!
//! A node may not go before its time to live has passed since the request that gave it, by the
//! fastest clock that counted it. Wall clocks are no excuse, but for one moment: when all members
//! have started anew, only they can tell how long that took. That nodes do go, and in the same order
//! everywhere, is shown elsewhere: by what a settled leader still holds, and by the states' hashes.

use std::collections::BTreeMap;

use quorra_core::raft::Index;
use quorra_core::store::v2::{Event, Store, Write};
use quorra_core::time::WallTime;

use super::{Rule, Verdict};

/// What true time has to do with the log.
#[derive(Clone, Copy, Debug)]
pub struct Times<'a> {
    /// When some member first showed each entry applied, in nanoseconds.
    pub applied_at: &'a BTreeMap<Index, u64>,
    /// How fast members' clocks run at most, in thousandths of true time.
    pub clock_speed: u64,
    /// When a leader found nobody who could tell it the time, and read its wall clock.
    pub forgotten: &'a [u64],
    /// How far wall clocks were ever apart from true time and from each other, in nanoseconds.
    pub clock_spread: u64,
}

/// A settled leader expires what is overdue by its clock soon: it looks twice a second.
const SOON: i64 = 2_000_000_000;
/// No client gives a node more than a few seconds.
const LONGEST: i64 = 100_000_000_000;

/// What a settled leader should have expired already, or never will; empty if nothing. `time` is
/// what it takes for the cluster's.
#[must_use]
pub fn overdue(store: &Store, time: WallTime) -> String {
    match store.next_deadline() {
        Some(deadline) if deadline.0 + SOON < time.0 => {
            format!("a node whose time was up at {deadline} is still there at {time}")
        }
        Some(deadline) if deadline.0 - LONGEST > time.0 => {
            format!("at {time}, each node is to stay until {deadline} at least")
        }
        _ => String::new(),
    }
}

const ROUNDING: u64 = 1_000;

/// When each node was given its time, and how much.
#[derive(Debug, Default)]
pub(super) struct Lifetimes {
    given: BTreeMap<u64, (u64, u64)>,
}

impl Lifetimes {
    /// The change of that index was asked for at `started`.
    pub(super) fn given(&mut self, index: u64, started: u64, write: &Write) {
        let (Write::Set { ttl, .. }
        | Write::Create { ttl, .. }
        | Write::Update { ttl, .. }
        | Write::CompareAndSwap { ttl, .. }) = write
        else {
            return;
        };
        if let Some(seconds) = *ttl {
            self.given.insert(index, (started, seconds * 1_000_000_000));
        }
    }

    /// The entry at `at` ended a node.
    ///
    /// # Errors
    /// When that was too early.
    pub(super) fn ended(&self, times: Times<'_>, at: Index, event: &Event) -> Verdict {
        // A directory keeps its index when it gets a new TTL (etcd).
        let file = event.previous.as_ref().filter(|node| !node.directory);
        let given = file.and_then(|node| self.given.get(&node.modified_index));
        let (Some((started, lifetime)), Some(applied)) = (given, times.applied_at.get(&at)) else {
            return Ok(());
        };
        let counted = (applied - started) * times.clock_speed / 1_000;
        let was_forgotten = times.forgotten.iter().any(|at| (started..=applied).contains(&at));
        let spread = if was_forgotten { times.clock_spread } else { 0 };
        // Leaders lean on their wall clocks by a thousandth, and each of them rounds.
        let has_lived = counted + counted / 1_000 + ROUNDING + spread >= *lifetime;
        Rule::KeyTtl.require_at(*applied, has_lived, || {
            let path = String::from_utf8_lossy(event.node.path.as_bytes());
            format!("{path} ended after {counted} of {lifetime} ns, by clocks {spread} ns apart")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use quorra_core::store::v2::{Action, NodeView, Path};

    #[test]
    fn a_node_that_goes_early_is_caught_whatever_wall_clocks_say() {
        let path = Path::clean(b"/a");
        let value = Bytes::new();
        let write = Write::Set {
            path: path.clone(),
            value,
            directory: false,
            ttl: Some(3),
            refresh: false,
        };
        let node = NodeView {
            path,
            value: None,
            directory: false,
            expiration: None,
            nodes: Vec::new(),
            modified_index: 7,
            created_index: 7,
        };
        let (previous, at) = (Some(Box::new(node.clone())), None);
        let (action, created, refresh) = (Action::Expire, false, false);
        let event = Event { action, node, previous, index: 8, at, created, refresh };
        let mut lifetimes = Lifetimes::default();
        lifetimes.given(7, 1_000_000_000, &write);
        for (applied, clock_speed, forgotten, fine) in [
            (4_000_000_000, 1_000, 0, true),
            (3_990_000_000, 1_000, 0, false),
            (3_410_000_000, 1_250, 0, true),
            (3_390_000_000, 1_250, 0, false),
            (3_500_000_000, 1_000, 900_000_000, false),
            (3_500_000_000, 1_000, 2_000_000_000, true),
        ] {
            let applied_at = [(Index(9), applied)].into();
            let (forgotten, clock_spread) = (&[forgotten][..], 500_000_000);
            let times = Times { applied_at: &applied_at, clock_speed, forgotten, clock_spread };
            assert_eq!(lifetimes.ended(times, Index(9), &event).is_ok(), fine, "{applied}");
        }
    }
}
