//! The queue under a name, in the layout of etcd's clients: each contender has a key named after
//! its lease, and the oldest key wins.

use bytes::Bytes;
use quorra_core::plant::Bug;
use quorra_core::store::v3::{
    Compare, CompareResult, CompareTarget, DeleteRange, Interval, LeaseId, Op, Put, Range,
    SortOrder, SortTarget, Txn,
};

/// The key of a contender.
pub(super) fn key(name: &[u8], lease: i64) -> Bytes {
    let sign = if lease < 0 { "-" } else { "" };
    [name, format!("/{sign}{:x}", lease.unsigned_abs()).as_bytes()].concat().into()
}

/// The keys of all contenders.
pub(super) fn all(name: &[u8]) -> Interval {
    let with = |last: u8| [name, &[last]].concat().into();
    Interval::Between(with(b'/'), with(b'/' + 1))
}

/// The range that finds the oldest key, which is the winner.
pub(super) fn first(name: &[u8]) -> Range {
    Range { limit: 1, order: SortOrder::Ascend, target: SortTarget::Create, ..Range::of(all(name)) }
}

/// The range that finds the predecessor of the key created at revision `created`.
pub(super) fn before(name: &[u8], created: i64) -> Range {
    assert!(created > 1, "the first change makes revision 2");
    Range { order: SortOrder::Descend, create_revisions: (0, created - 1), ..first(name) }
}

/// Puts a contender's key, or reads it if it exists. Then reads the winner.
pub(super) fn enter(name: &[u8], key: &Bytes, value: &Bytes, lease: i64) -> Txn {
    let first = || Op::Range(first(name));
    Txn {
        compares: vec![created(key, 0)],
        success: vec![put(key, value, Some(lease)), first()],
        failure: vec![Op::Range(Range::of(Interval::Key(key.clone()))), first()],
    }
}

/// Sets the value of a contender's key, if its create revision is still `revision`.
pub(super) fn proclaim(key: &Bytes, revision: i64, value: &Bytes, lease: i64) -> Txn {
    let lease = (lease != 0).then_some(lease);
    let success = vec![put(key, value, lease)];
    let compares =
        if Bug::DeposedLeader.is_planted() { Vec::new() } else { vec![created(key, revision)] };
    Txn { compares, success, failure: Vec::new() }
}

/// Deletes a contender's key, if its create revision is still `revision`.
pub(super) fn leave(key: &Bytes, revision: i64) -> Txn {
    let removal = DeleteRange { interval: Interval::Key(key.clone()), previous: false };
    let success = vec![Op::DeleteRange(removal)];
    Txn { compares: vec![created(key, revision)], success, failure: Vec::new() }
}

/// Writes an existing key again, if it still has this mod revision.
pub(super) fn adopt(key: &Bytes, revision: i64, value: &Bytes, lease: i64) -> Txn {
    Txn { compares: vec![modified(key, revision)], ..proclaim(key, 0, value, lease) }
}

/// Deletes the key of a call that has ended, unless another call has rewritten (adopted) the key since
/// `revision`.
pub(super) fn abandon(key: &Bytes, revision: i64) -> Txn {
    Txn { compares: vec![modified(key, revision)], ..leave(key, 0) }
}

/// If `lease` is none, the key keeps its current lease.
fn put(key: &Bytes, value: &Bytes, lease: Option<i64>) -> Op {
    Op::Put(Put {
        key: key.clone(),
        value: Some(value.clone()),
        lease: lease.map(|lease| Some(LeaseId(lease))),
        previous: false,
    })
}

fn modified(key: &Bytes, revision: i64) -> Compare {
    Compare { target: CompareTarget::Mod(revision), ..created(key, 0) }
}

fn created(key: &Bytes, revision: i64) -> Compare {
    Compare {
        interval: Interval::Key(key.clone()),
        target: CompareTarget::Create(revision),
        result: CompareResult::Equal,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_named_as_go_prints_leases() {
        assert_eq!(key(b"mtx", 7937), "mtx/1f01");
        assert_eq!(key(b"", -1), "/-1");
        assert_eq!(key(b"a", i64::MIN), "a/-8000000000000000");
        assert_eq!(all(b"a"), Interval::Between("a/".into(), "a0".into()));
    }
}
