//! The request checks that etcd makes without reading its store, in etcd's order.

use bytes::Bytes;
use quorra_core::store::v3::auth::Refusal;
use quorra_net::proto::{
    DeleteRangeRequest, RangeRequest, RequestOp, RequestOpKind as Op, SortOrder, SortTarget,
    TxnRequest,
};

/// `--max-txn-ops`, low enough for generated nested transactions to exceed it.
pub(super) const TXN_OPS_MAX: usize = 8;

/// A gRPC status code and its message.
pub(super) type Failure = (u64, &'static str);

pub(super) const KEY_NOT_FOUND: Failure = (3, "etcdserver: key not found");
pub(super) const THROTTLED: Failure = (2, "etcdserver: too many requests");
const NO_KEY: Failure = (3, "etcdserver: key is not provided");
const DUPLICATE_KEY: Failure = (3, "etcdserver: duplicate key given in txn request");

pub(super) fn reject_if(condition: bool, failure: Failure) -> Result<(), Failure> {
    if condition { Err(failure) } else { Ok(()) }
}

pub(super) fn validate(op: &Op) -> Result<(), Failure> {
    validate_fields(op, TXN_OPS_MAX)?;
    if let Op::Txn(txn) = op {
        Written::of(&txn.success)?;
        Written::of(&txn.failure)?;
    }
    Ok(())
}

pub(super) fn validate_stream(range: &RangeRequest) -> Result<(), Failure> {
    validate(&Op::Range(range.clone()))?;
    let is_by_key = matches!(
        (range.sort_order, range.sort_target),
        (SortOrder::NONE, _) | (SortOrder::ASCEND, SortTarget::KEY)
    );
    reject_if(!is_by_key, (12, "RangeStream does not support custom sort orders"))?;
    reject_if(has_filter(range), (12, "RangeStream does not support revision filters"))
}

pub(super) fn has_filter(range: &RangeRequest) -> bool {
    [
        range.min_mod_revision,
        range.max_mod_revision,
        range.min_create_revision,
        range.max_create_revision,
    ] != [0; 4]
}

pub(super) fn is_read_only(txn: &TxnRequest) -> bool {
    ops(&txn.success).chain(ops(&txn.failure)).all(|op| matches!(op, Op::Range(_)))
}

pub(super) fn ops(list: &[RequestOp]) -> impl Iterator<Item = &Op> {
    list.iter().filter_map(|op| op.request.as_ref())
}

fn validate_fields(op: &Op, ops_max: usize) -> Result<(), Failure> {
    match op {
        Op::Range(range) => {
            reject_if(range.key.is_empty(), NO_KEY)?;
            let is_known =
                range.sort_order <= SortOrder::DESCEND && range.sort_target <= SortTarget::VALUE;
            reject_if(!is_known, (3, "etcdserver: invalid sort option"))
        }
        Op::Put(put) => {
            reject_if(put.key.is_empty(), NO_KEY)?;
            reject_if(
                put.ignore_value && !put.value.is_empty(),
                (3, "etcdserver: value is provided"),
            )?;
            reject_if(put.ignore_lease && put.lease != 0, (3, "etcdserver: lease is provided"))
        }
        Op::DeleteRange(delete) => reject_if(delete.key.is_empty(), NO_KEY),
        Op::Txn(txn) => {
            let longest = txn.compare.len().max(txn.success.len()).max(txn.failure.len());
            reject_if(longest > ops_max, (3, "etcdserver: too many operations in txn request"))?;
            reject_if(txn.compare.iter().any(|compare| compare.key.is_empty()), NO_KEY)?;
            txn.success.iter().chain(&txn.failure).try_for_each(|op| {
                validate_fields(op.request.as_ref().ok_or(KEY_NOT_FOUND)?, ops_max - longest)
            })
        }
    }
}

/// What a branch of a transaction may write.
#[derive(Default)]
struct Written<'a> {
    puts: Vec<&'a Bytes>,
    deletes: Vec<&'a DeleteRangeRequest>,
}

impl<'a> Written<'a> {
    /// etcd looks at deletes first, then at nested transactions, then at puts.
    fn of(branch: &'a [RequestOp]) -> Result<Self, Failure> {
        let mut ordered = Vec::from_iter(ops(branch));
        ordered.sort_by_key(|op| (matches!(op, Op::Put(_)), matches!(op, Op::Txn(_))));
        let mut all = Self::default();
        for op in ordered {
            match op {
                // etcd's duplicate-key check treats an open-ended range as empty.
                Op::DeleteRange(delete) if delete.range_end != "\0" => all.deletes.push(delete),
                Op::Txn(txn) => {
                    let (success, failure) = (Self::of(&txn.success)?, Self::of(&txn.failure)?);
                    all.put(&[success.puts, failure.puts].concat())?;
                    all.deletes.extend([success.deletes, failure.deletes].concat());
                }
                Op::Put(put) => all.put(&[&put.key])?,
                Op::Range(_) | Op::DeleteRange(_) => {}
            }
        }
        Ok(all)
    }

    fn put(&mut self, keys: &[&'a Bytes]) -> Result<(), Failure> {
        let is_deleted = |key| self.deletes.iter().any(|it| contains(&it.key, &it.range_end, key));
        reject_if(
            keys.iter().any(|key| self.puts.contains(key) || is_deleted(key)),
            DUPLICATE_KEY,
        )?;
        self.puts.extend(keys);
        Ok(())
    }
}

pub(super) fn contains(start: &[u8], end: &[u8], key: &[u8]) -> bool {
    match end {
        [] => key == start,
        [0] => key >= start,
        _ => key >= start && key < end,
    }
}

pub(super) fn failure(refusal: Refusal) -> Failure {
    match refusal {
        Refusal::NoRootUser => (9, "etcdserver: root user does not exist"),
        Refusal::NoRootRole => (9, "etcdserver: root user does not have root role"),
        Refusal::UserExists => (9, "etcdserver: user name already exists"),
        Refusal::NoSuchUser => (9, "etcdserver: user name not found"),
        Refusal::Nameless => (3, "etcdserver: user name is empty"),
        Refusal::RoleExists => (9, "etcdserver: role name already exists"),
        Refusal::NoSuchRole => (9, "etcdserver: role name not found"),
        Refusal::NamelessRole => (3, "etcdserver: role name is empty"),
        Refusal::RoleNotGranted => (9, "etcdserver: role is not granted to the user"),
        Refusal::PermissionNotGranted => (9, "etcdserver: permission is not granted to the role"),
        Refusal::InvalidManagement => (3, "etcdserver: invalid auth management"),
        Refusal::WrongPassword => {
            (3, "etcdserver: authentication failed, invalid user ID or password")
        }
        Refusal::NoPassword => {
            (2, "auth: authentication failed, password was given for no password user")
        }
        Refusal::NotEnabled => (9, "etcdserver: authentication is not enabled"),
        Refusal::UnknownToken => (16, "etcdserver: invalid auth token"),
        Refusal::OldRevision => (3, "etcdserver: revision of auth store is old"),
        Refusal::NotPermitted => (7, "etcdserver: permission denied"),
        Refusal::NoSigningKey | Refusal::TooLarge => unreachable!("no model gives {refusal:?}"),
    }
}
