//! Checks that no v2 node expires before its TTL.
//!
//! The TTL counts from the request that set it, on the fastest member clock. Wall-clock skew is tolerated in
//! one case only: after all members have restarted, only wall clocks can measure the downtime. Separate
//! checks ensure that nodes do expire (a settled leader holds no overdue node), and in the same order on
//! every member (the state hashes match).

use std::collections::BTreeMap;

use quorra_core::raft::Index;
use quorra_core::store::v2::{Event, Store, Write};
use quorra_core::time::WallTime;

use super::{Rule, Verdict};

/// Relates log entries and members' clocks to the simulation's true time.
#[derive(Clone, Copy, Debug)]
pub struct Times<'a> {
    /// When each entry was first seen applied on any member, in nanoseconds.
    pub applied_at: &'a BTreeMap<Index, u64>,
    /// How fast members' clocks run at most, in thousandths of true time.
    pub clock_speed: u64,
    /// The times at which a leader fell back to its wall clock, because no member knew the cluster time, the
    /// shared clock by which v2 nodes expire.
    pub forgotten: &'a [u64],
    /// The largest skew of wall clocks, against true time or each other, in nanoseconds.
    pub clock_spread: u64,
}

/// How long a node may be overdue on a settled leader, in nanoseconds. The leader checks twice a second.
const SOON: i64 = 2_000_000_000;
/// An upper limit for the remaining TTL, in nanoseconds. Clients set TTLs of a few seconds only.
const LONGEST: i64 = 100_000_000_000;

/// Describes a settled leader's next deadline if it is overdue or implausibly far away. Empty otherwise.
/// `time` is the leader's view of the cluster time.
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

/// The start time and the TTL of each write that set a TTL, by v2 index.
#[derive(Debug, Default)]
pub(super) struct Lifetimes {
    given: BTreeMap<u64, (u64, u64)>,
}

impl Lifetimes {
    /// Records the TTL of the write at this v2 index, whose request was sent at `started`.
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

    /// Checks the expiry of a node by the entry at `at`.
    ///
    /// # Errors
    ///
    /// When the node expired too early.
    pub(super) fn ended(&self, times: Times<'_>, at: Index, event: &Event) -> Verdict {
        // Directories are skipped. As in etcd, they keep their index when they get a new TTL, so the index
        // does not identify the write that set it.
        let file = event.previous.as_ref().filter(|node| !node.directory);
        let given = file.and_then(|node| self.given.get(&node.modified_index));
        let (Some((started, lifetime)), Some(applied)) = (given, times.applied_at.get(&at)) else {
            return Ok(());
        };
        let counted = (applied - started) * times.clock_speed / 1_000;
        let was_forgotten = times.forgotten.iter().any(|at| (started..=applied).contains(&at));
        let spread = if was_forgotten { times.clock_spread } else { 0 };
        // A leader slews the cluster time towards its wall clock by up to 0.1%, and each leader rounds.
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
