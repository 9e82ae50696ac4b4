//! The keys that a v3 request names. The models of permissions, the audit log and `top` all use them.

use bytes::Bytes;
use quorra_core::store::v3::auth::Access;
use quorra_core::store::v3::{Interval, LeaseId};
use quorra_net::proto::RequestOpKind as Op;

use super::validation::ops;
use crate::model::rights::Need;

#[derive(Default)]
pub(super) struct Operation {
    /// The operation's name in the audit log.
    pub(super) name: &'static str,
    pub(super) key: Bytes,
    pub(super) end: Bytes,
    /// Whether the operation is in the success or the failure branch of the outermost transaction. `None`
    /// outside of both.
    pub(super) branch: Option<bool>,
    pub(super) lease: i64,
    /// The length of the value that it writes. None if it only reads.
    pub(super) written: Option<usize>,
    wants_previous: bool,
}

impl Operation {
    pub(super) fn read(name: &'static str, key: &Bytes, end: &Bytes) -> Self {
        Self { name, key: key.clone(), end: end.clone(), ..Self::default() }
    }

    pub(super) fn of_prefix(prefix: &Bytes) -> Self {
        let mut end = prefix.to_vec();
        end.last_mut().into_iter().for_each(|last| *last += 1);
        match prefix.is_empty() {
            true => Self::read("get", &"\0".into(), &"\0".into()),
            false => Self::read("get", prefix, &end.into()),
        }
    }

    /// Flattens a request. A transaction yields its compares first, and then both of its branches.
    pub(super) fn all(op: &Op) -> Vec<Self> {
        let mut all = Vec::new();
        Self::collect(op, None, &mut all);
        all
    }

    fn collect(op: &Op, branch: Option<bool>, all: &mut Vec<Self>) {
        let operation = match op {
            Op::Range(range) => Self::read("get", &range.key, &range.range_end),
            Op::Put(put) => Self {
                lease: put.lease,
                written: Some(put.value.len()),
                wants_previous: put.prev_kv,
                ..Self::read("put", &put.key, &Bytes::new())
            },
            Op::DeleteRange(delete) => Self {
                written: Some(0),
                wants_previous: delete.prev_kv,
                ..Self::read("delete", &delete.key, &delete.range_end)
            },
            Op::Txn(txn) => {
                for compare in &txn.compare {
                    all.push(Self {
                        branch,
                        ..Self::read("compare", &compare.key, &compare.range_end)
                    });
                }
                for (is_success, list) in [(true, &txn.success), (false, &txn.failure)] {
                    ops(list).for_each(|op| Self::collect(op, branch.or(Some(is_success)), all));
                }
                return;
            }
        };
        all.push(Self { branch, ..operation });
    }

    /// The permissions that the operation requires, in the order in which etcd checks them.
    pub(super) fn needs(&self) -> Vec<Need> {
        if self.written.is_none() {
            return vec![self.need(Access::Read)];
        }
        let mut needs = vec![self.need(Access::Write)];
        needs.extend((self.lease != 0).then_some(Need::Lease(LeaseId(self.lease), Access::Write)));
        needs.extend(self.wants_previous.then(|| self.need(Access::Read)));
        needs
    }

    fn need(&self, access: Access) -> Need {
        let (key, end) = (self.key.clone(), self.end.clone());
        let interval = match end[..] {
            [] => Interval::Key(key),
            [0] => Interval::From(key),
            _ if key < end => Interval::Between(key, end),
            // A reversed range requires permission for all keys between its two ends.
            _ => Interval::Between(end, [&key[..], b"\0"].concat().into()),
        };
        Need::Keys(interval, access)
    }
}
