//! The keys that a request names, in either API.

use quorra_core::replica::{Read, Request};
use quorra_core::store::command::Body;
use quorra_core::store::v2;
use quorra_core::store::v3::{self, Interval, Op};

/// One operation of a request.
#[derive(Clone, Copy, Debug)]
pub(super) enum Operation<'a> {
    Range(&'a v3::Range),
    Put(&'a v3::Put),
    Delete(&'a Interval),
    Compare(&'a Interval),
    Watch(&'a Interval),
    /// A read through the diagnostics API (`quorra.Insight`).
    Browse(&'a Interval),
    V2Get(&'a v2::Get),
    V2Watch(&'a v2::Watch),
    V2Write(&'a v2::Write),
}

impl<'a> Operation<'a> {
    pub(super) fn name(self) -> &'static str {
        use v2::Write::{CompareAndDelete, Delete};
        match self {
            Self::Range(_) | Self::Browse(_) | Self::V2Get(_) => "get",
            Self::Delete(_) | Self::V2Write(Delete { .. } | CompareAndDelete { .. }) => "delete",
            Self::Put(_) | Self::V2Write(_) => "put",
            Self::Compare(_) => "compare",
            Self::Watch(_) | Self::V2Watch(_) => "watch",
        }
    }

    /// `key` and `range_end`, as the v3 API writes them.
    pub(super) fn bounds(self) -> (&'a [u8], &'a [u8]) {
        match self {
            Self::Range(v3::Range { interval, .. })
            | Self::Delete(interval)
            | Self::Compare(interval)
            | Self::Watch(interval)
            | Self::Browse(interval) => match interval {
                Interval::Key(key) => (key, &[]),
                Interval::From(key) => (key, &[0]),
                Interval::Between(key, end) => (key, end),
            },
            Self::Put(put) => (&put.key, &[]),
            Self::V2Get(get) => (get.path.as_bytes(), &[]),
            Self::V2Watch(watch) => (watch.path.as_bytes(), &[]),
            Self::V2Write(write) => (write.path().as_bytes(), &[]),
        }
    }

    pub(super) fn is_recursive(self) -> bool {
        match self {
            Self::V2Get(get) => get.recursive,
            Self::V2Watch(watch) => watch.recursive,
            Self::V2Write(v2::Write::Delete { recursive, .. }) => *recursive,
            _ => false,
        }
    }

    /// The length of the value that the operation writes, or zero for a deletion. None if it only reads.
    pub(super) fn written(self) -> Option<usize> {
        use v2::Write::{CompareAndSwap, Create, Set, Update};
        match self {
            Self::Put(put) => Some(put.value.as_ref().map_or(0, |value| value.len())),
            Self::V2Write(
                Set { value, .. }
                | Create { value, .. }
                | Update { value, .. }
                | CompareAndSwap { value, .. },
            ) => Some(value.len()),
            Self::Delete(_) | Self::V2Write(_) => Some(0),
            _ => None,
        }
    }
}

/// Visits each operation. Within a transaction, the second argument of `visit` says which branch of the
/// outermost transaction contains it: true for success, false for failure.
pub(super) fn for_each<'a>(
    request: &'a Request,
    visit: &mut impl FnMut(Operation<'a>, Option<bool>),
) {
    let operation = match request.asked() {
        Request::Read(Read::V3Range { range, .. }) => Operation::Range(range),
        Request::Write(Body::V3(v3::Write::Put(put))) => Operation::Put(put),
        Request::Write(Body::V3(v3::Write::DeleteRange(it))) => Operation::Delete(&it.interval),
        Request::Read(Read::V3ReadTxn { txn, .. })
        | Request::Write(Body::V3(v3::Write::Txn(txn))) => return in_txn(txn, None, visit),
        Request::Read(Read::V3Watch { interval, .. }) => Operation::Watch(interval),
        Request::Permission(quorra_core::replica::Need::Keys(interval)) => {
            Operation::Browse(interval)
        }
        Request::Read(Read::V2Get { get, .. }) => Operation::V2Get(get),
        Request::Read(Read::V2Watch(watch)) => Operation::V2Watch(watch),
        Request::Write(Body::V2(write)) => Operation::V2Write(write),
        _ => return,
    };
    visit(operation, None);
}

fn in_txn<'a>(
    txn: &'a v3::Txn,
    branch: Option<bool>,
    visit: &mut impl FnMut(Operation<'a>, Option<bool>),
) {
    txn.compares.iter().for_each(|it| visit(Operation::Compare(&it.interval), branch));
    for (is_success, operations) in [(true, &txn.success), (false, &txn.failure)] {
        let branch = branch.or(Some(is_success));
        for operation in operations {
            match operation {
                Op::Range(range) => visit(Operation::Range(range), branch),
                Op::Put(put) => visit(Operation::Put(put), branch),
                Op::DeleteRange(delete) => visit(Operation::Delete(&delete.interval), branch),
                Op::Txn(txn) => in_txn(txn, branch, visit),
            }
        }
    }
}
