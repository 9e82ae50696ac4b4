//! Builds transactions that change thousands of keys in one revision.
//!
//! `--max-txn-ops` limits the sum of the list lengths along one path of nested transactions. So 63 nested
//! transactions of 64 operations each fit into its default of 128.

use bytes::Bytes;
use quorra_net::proto::{
    Compare, CompareTarget, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, RequestOpKind,
    ResponseOp, ResponseOpKind, TxnRequest, TxnResponse,
};

/// `Compare.CompareResult` and `Compare.CompareTarget`
const EQUAL: i32 = 0;
const LESS: i32 = 2;
const NOT_EQUAL: i32 = 3;
const MOD: i32 = 2;
const LEASE: i32 = 4;
/// Up to this many operations stay in one flat transaction, because nesting would gain nothing.
const FLAT_MAX: usize = 5;

/// A put, or without a value a deletion.
pub(crate) fn write(key: Bytes, value: Option<Bytes>, lease: i64) -> RequestOp {
    let request = match value {
        Some(value) => RequestOpKind::Put(PutRequest { key, value, lease, ..Default::default() }),
        None => RequestOpKind::DeleteRange(DeleteRangeRequest { key, ..Default::default() }),
    };
    RequestOp { request: Some(request) }
}

/// A transaction as an operation of another.
pub(crate) fn nested(transaction: TxnRequest) -> RequestOp {
    RequestOp { request: Some(RequestOpKind::Txn(transaction)) }
}

/// Performs all of `operations`.
pub(crate) fn all(operations: Vec<RequestOp>) -> TxnRequest {
    let flat = |success| TxnRequest { success, ..Default::default() };
    if operations.len() <= FLAT_MAX {
        return flat(operations);
    }
    let groups = operations.chunks((operations.len() - 1).isqrt() + 1);
    flat(groups.map(|group| nested(flat(group.to_vec()))).collect())
}

/// Performs `operation` if `key` was last modified at `revision`. Zero means that it must not exist.
pub(crate) fn if_key_at(key: Bytes, revision: i64, operation: RequestOp) -> TxnRequest {
    let compare = vec![key_at(key, revision)];
    TxnRequest { compare, success: vec![operation], failure: Vec::new() }
}

/// Holds if `key` was last modified at `revision`. Zero means that it must not exist.
pub(crate) fn key_at(key: Bytes, revision: i64) -> Compare {
    mod_revision((key, Bytes::new()), EQUAL, revision)
}

/// Holds if `key` has a lease.
pub(crate) fn has_lease(key: Bytes) -> Compare {
    let target_union = Some(CompareTarget::Lease(0));
    Compare { result: NOT_EQUAL, target: LEASE, key, range_end: Bytes::new(), target_union }
}

/// Performs `operations` unless a key of `range` was put after `revision`.
///
/// The comparison cannot see deletions, so the transaction first counts the keys: see [`count_before`].
pub(crate) fn if_range_at(
    range: (Bytes, Bytes),
    revision: i64,
    operations: Vec<RequestOp>,
) -> TxnRequest {
    let (key, range_end) = range.clone();
    let count = RangeRequest { key, range_end, count_only: true, ..Default::default() };
    let mut transaction = all(operations);
    transaction.compare.push(no_put_after(range, revision));
    transaction.success.insert(0, RequestOp { request: Some(RequestOpKind::Range(count)) });
    transaction
}

/// Holds unless a key of `range` was put after `revision`.
pub(crate) fn no_put_after(range: (Bytes, Bytes), revision: i64) -> Compare {
    mod_revision(range, LESS, revision.saturating_add(1))
}

fn mod_revision((key, range_end): (Bytes, Bytes), result: i32, revision: i64) -> Compare {
    let target_union = Some(CompareTarget::ModRevision(revision));
    Compare { result, target: MOD, key, range_end, target_union }
}

/// How many keys the range of a successful [`if_range_at`] had before its writes.
pub(crate) fn count_before(response: &TxnResponse) -> Option<i64> {
    match &response.responses.first()?.response {
        Some(ResponseOpKind::Range(range)) => Some(range.count),
        _ => None,
    }
}

/// For each write in order, whether it was performed. A transaction whose comparison failed yields a single
/// `false`: it is taken to hold one write, as those of `if_key_at` do.
pub(crate) fn performed(response: &TxnResponse) -> Vec<bool> {
    let of_one = |operation: &ResponseOp| match &operation.response {
        Some(ResponseOpKind::Txn(nested)) => performed(nested),
        Some(ResponseOpKind::Range(_)) | None => Vec::new(),
        Some(_) => vec![true],
    };
    match response.succeeded {
        true => response.responses.iter().flat_map(of_one).collect(),
        false => vec![false],
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]
        #[test]
        fn every_write_is_kept_within_the_default_limit(
            count in prop_oneof![0..20_usize, 20..4000_usize, Just(4000)],
        ) {
            let writes = Vec::from_iter((0..count).map(|it| write(it.to_string().into(), None, 0)));
            let outer = if_range_at(Default::default(), 1, writes.clone()).success;
            let mut found = Vec::new();
            for operation in &outer[1..] {
                if let Some(RequestOpKind::Txn(inner)) = &operation.request {
                    prop_assert!(outer.len() + inner.success.len() <= 128);
                    found.extend_from_slice(&inner.success);
                } else {
                    found.push(operation.clone());
                }
            }
            prop_assert_eq!(found, writes);
        }
    }
}
