//! Tracks the data that is missing from a state salvaged from a damaged checkpoint, and decides which later
//! entries can still be applied to it.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::ops::Bound;

use bytes::Bytes;

use crate::store::command::Body;
use crate::store::v3::{Compare, CompareTarget, Interval, Op, Put, Txn, Write};
use crate::store::{State, v2};

/// What is missing or unreliable in a partially salvaged state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Gaps {
    /// In these ranges, only the v3 keys that were put after the checkpoint exist.
    pub missing: Vec<Interval>,
    /// A skipped write may have changed or deleted these keys.
    pub outdated: BTreeSet<Bytes>,
    /// A skipped write may have deleted the keys in these ranges.
    pub outdated_ranges: Vec<Interval>,
    /// The writes after the checkpoint that were skipped, because their results depend on what is lost.
    pub skipped: u64,
    /// The last revision known to match the original cluster's. Later writes may have lower revisions than
    /// they had there. None if all match.
    pub exact_until: Option<i64>,
    /// Leases may be lost. A lost lease that a key refers to is recreated with [`Self::LEASE_TTL`].
    pub lacks_leases: bool,
    /// The v3 users and roles may be lost, and with them whether authentication was enabled.
    pub lacks_v3_users: bool,
    /// The v2 users and roles may be lost. In that case all v2 keys of the checkpoint are dropped too.
    pub lacks_v2_users: bool,
    /// Some v2 keys may be missing or outdated.
    pub lacks_v2_keys: bool,
}

fn start(interval: &Interval) -> &Bytes {
    let (Interval::Key(start) | Interval::Between(start, _) | Interval::From(start)) = interval;
    start
}

fn contains(interval: &Interval, key: &Bytes) -> bool {
    match interval {
        Interval::Key(only) => only == key,
        Interval::Between(start, end) => (start..end).contains(&key),
        Interval::From(start) => start <= key,
    }
}

impl Gaps {
    /// The TTL that replaces a lost one, in seconds.
    pub const LEASE_TTL: u64 = 3_600;

    /// Whether a command has the same effect on this state as it had on the complete one, and so can be
    /// applied. If not, this records the consequences of skipping it.
    pub(crate) fn admits(&mut self, body: &Body, state: &State) -> bool {
        let is_known = match body {
            // The checkpoint's older revisions were not salvaged, and skipped writes may have shifted the
            // newer ones.
            Body::V3(Write::Compact { .. }) => return false,
            Body::V3(Write::Put(put)) => self.admits_op(&Op::Put(put.clone()), state),
            Body::V3(Write::DeleteRange(it)) => self.admits_op(&Op::DeleteRange(it.clone()), state),
            Body::V3(Write::Txn(txn)) => self.admits_op(&Op::Txn(txn.clone()), state),
            Body::LeaseRevoke { .. } if self.lacks_leases || !self.missing.is_empty() => {
                self.exact_until.get_or_insert_with(|| state.revision());
                true
            }
            Body::V3Auth(_) => !self.lacks_v3_users,
            Body::V2Auth(_) => !self.lacks_v2_users,
            Body::V2(v2::Write::Set { .. } | v2::Write::Delete { recursive: true, .. }) => true,
            Body::V2(_) => !self.lacks_v2_keys,
            _ => true,
        };
        self.skipped += u64::from(!is_known);
        is_known
    }

    fn admits_op(&mut self, op: &Op, state: &State) -> bool {
        let mut ops = Vec::new();
        flatten(op, &mut ops);
        let is_known = ops.iter().all(|op| match op {
            Op::Put(put) => self.knows_put(put, state),
            Op::Txn(txn) => txn.compares.iter().all(|compare| self.knows_result(compare)),
            Op::Range(range) => range.revision <= 0,
            Op::DeleteRange(_) => true,
        });
        // A deletion takes a revision only if it finds a key. If that is unknown, later revisions may be off.
        let deletes_unknown =
            |op: &&Op| matches!(op, Op::DeleteRange(it) if !self.knows(&it.interval));
        if !is_known || ops.iter().any(deletes_unknown) {
            self.exact_until.get_or_insert_with(|| state.revision());
        }
        for op in ops.into_iter().filter(|_| !is_known) {
            let written = match op {
                Op::Put(put) => Interval::Key(put.key.clone()),
                Op::DeleteRange(delete) => delete.interval.clone(),
                Op::Range(_) | Op::Txn(_) => continue,
            };
            match written.detached() {
                Interval::Key(key) => _ = self.outdated.insert(key),
                range if self.outdated_ranges.contains(&range) => {}
                range => self.outdated_ranges.push(range),
            }
        }
        is_known
    }

    fn knows(&self, keys: &Interval) -> bool {
        let overlaps = |it: &Interval| contains(it, start(keys)) || contains(keys, start(it));
        let mut later =
            self.outdated.range::<Bytes, _>((Bound::Included(start(keys)), Bound::Unbounded));
        !self.missing.iter().chain(&self.outdated_ranges).any(overlaps)
            && later.next().is_none_or(|key| !contains(keys, key))
    }

    fn knows_put(&self, put: &Put, state: &State) -> bool {
        let replaces_all = put.value.is_some() && put.lease.is_some();
        let has_lease = put.lease.flatten().is_none_or(|id| state.v3().lease(id).is_some());
        (replaces_all || self.knows(&Interval::Key(put.key.clone())))
            && (has_lease || !self.lacks_leases)
    }

    fn knows_result(&self, compare: &Compare) -> bool {
        let is_exact = match compare.target {
            CompareTarget::Create(revision) | CompareTarget::Mod(revision) => {
                self.exact_until.is_none_or(|last| revision <= last)
            }
            _ => true,
        };
        is_exact && self.knows(&compare.interval)
    }
}

/// Adds an operation, and those in both branches of its transactions.
fn flatten<'a>(op: &'a Op, all: &mut Vec<&'a Op>) {
    all.push(op);
    if let Op::Txn(Txn { success, failure, .. }) = op {
        success.iter().chain(failure).for_each(|op| flatten(op, all));
    }
}
