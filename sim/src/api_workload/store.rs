//! A model of the v3 store that maps protobuf requests to whole protobuf responses.
//!
//! [`crate::model::v3`] starts from the core's requests, so it cannot see a mistake in parsing or encoding.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use prost::Message;
use quorra_core::raft::Index;
use quorra_net::proto::{
    Compare, CompareResult, CompareTarget, ComparedField, DeleteRangeResponse, Event, EventType,
    KeyValue, PutRequest, PutResponse, RangeRequest, RangeResponse, RequestOp, RequestOpKind as Op,
    ResponseHeader, ResponseOp, ResponseOpKind, SortOrder, SortTarget, TxnRequest, TxnResponse,
};

pub(super) use super::validation::contains;
use super::validation::{Failure, KEY_NOT_FOUND, has_filter, ops, reject_if};

pub(super) const COMPACTED: Failure =
    (11, "etcdserver: mvcc: required revision has been compacted");
const FUTURE: Failure = (11, "etcdserver: mvcc: required revision is a future revision");
pub(super) const NO_LEASE: Failure = (5, "etcdserver: requested lease not found");

/// The header of an operation within a transaction.
fn header(revision: i64) -> Option<ResponseHeader> {
    Some(ResponseHeader { revision, ..Default::default() })
}

/// When a write was made, why, and by whom.
#[derive(Clone, Default)]
pub(super) struct Origin {
    pub(super) milliseconds: i64,
    /// A lease has expired, or a member has cleaned up after an abandoned call.
    pub(super) is_by_cluster: bool,
    pub(super) user: Option<Rc<str>>,
}

/// All keys at one revision, and the events that led to it.
#[derive(Clone, Default)]
pub(super) struct Revision {
    pub(super) keys: BTreeMap<Bytes, Rc<KeyValue>>,
    pub(super) events: Vec<Event>,
    pub(super) origin: Origin,
}

impl Revision {
    fn within(&self, start: &[u8], end: &[u8]) -> Vec<KeyValue> {
        let found = self.keys.values().filter(|kv| contains(start, end, &kv.key));
        found.map(|kv| KeyValue::clone(kv)).collect()
    }

    fn get(&self, key: &[u8]) -> Option<KeyValue> {
        self.keys.get(key).map(|kv| KeyValue::clone(kv))
    }
}

#[derive(Clone)]
pub(super) struct Store {
    /// Every revision, even if compacted. Revision 1 is at index 0.
    revisions: Vec<Rc<Revision>>,
    /// The revision of every compaction so far. The first element is -1, which stands for no compaction.
    pub(super) compactions: Vec<i64>,
    /// The entry that granted each lease.
    pub(super) leases: BTreeMap<i64, Index>,
    /// The origin to record for the next write.
    pub(super) origin: Origin,
}

impl Default for Store {
    fn default() -> Self {
        Self {
            revisions: vec![Rc::default()],
            compactions: vec![-1],
            leases: BTreeMap::new(),
            origin: Origin::default(),
        }
    }
}

impl Store {
    pub(super) fn revision(&self) -> i64 {
        self.revisions.len() as i64
    }

    pub(super) fn compacted(&self) -> i64 {
        self.compactions[self.compactions.len() - 1]
    }

    pub(super) fn at(&self, revision: i64) -> &Revision {
        &self.revisions[revision as usize - 1]
    }

    pub(super) fn newest(&self) -> &Revision {
        self.at(self.revision())
    }

    pub(super) fn attached(&self, lease: i64) -> Vec<Bytes> {
        self.newest()
            .keys
            .values()
            .filter(|kv| kv.lease == lease)
            .map(|kv| kv.key.clone())
            .collect()
    }

    pub(super) fn check_revision(&self, revision: i64) -> Result<(), Failure> {
        reject_if(revision > self.revision(), FUTURE)?;
        reject_if(revision != 0 && revision < self.compacted(), COMPACTED)
    }

    pub(super) fn compact(&mut self, revision: i64) -> Result<(), Failure> {
        reject_if(revision <= self.compacted(), COMPACTED)?;
        self.check_revision(revision)?;
        self.compactions.push(revision);
        Ok(())
    }

    pub(super) fn revoke(&mut self, lease: i64) -> Result<(), Failure> {
        self.leases.remove(&lease).ok_or(NO_LEASE)?;
        let before = self.revision();
        for key in self.attached(lease) {
            self.record(before, EventType::DELETE, KeyValue { key, ..Default::default() });
        }
        Ok(())
    }

    /// Runs a valid request. Only the revision is set in the response's header, and for a transaction the
    /// header is empty.
    pub(super) fn execute(&mut self, op: &Op) -> Result<ResponseOpKind, Failure> {
        match op {
            // A negative revision is checked only within a transaction.
            Op::Range(range) => self.check_revision(range.revision.max(0))?,
            _ => self.check(op)?,
        }
        Ok(self.perform(op, self.revision()))
    }

    /// Everything that can fail is checked before anything is written.
    fn check(&self, op: &Op) -> Result<(), Failure> {
        match op {
            Op::Range(range) => self.check_revision(range.revision),
            Op::Put(put) => {
                reject_if(put.lease != 0 && !self.leases.contains_key(&put.lease), NO_LEASE)?;
                let needs_key = put.ignore_value || put.ignore_lease;
                reject_if(needs_key && !self.newest().keys.contains_key(&put.key), KEY_NOT_FOUND)
            }
            Op::DeleteRange(_) => Ok(()),
            Op::Txn(txn) => ops(branch(txn, self.newest()).1).try_for_each(|op| self.check(op)),
        }
    }

    /// `before` is the revision at which the request began.
    fn perform(&mut self, op: &Op, before: i64) -> ResponseOpKind {
        match op {
            Op::Range(range) => ResponseOpKind::Range(self.range(range)),
            Op::Put(put) => ResponseOpKind::Put(self.put(put, before)),
            Op::DeleteRange(delete) => {
                let found = self.newest().within(&delete.key, &delete.range_end);
                for key in found.iter().map(|kv| kv.key.clone()) {
                    self.record(before, EventType::DELETE, KeyValue { key, ..Default::default() });
                }
                ResponseOpKind::DeleteRange(DeleteRangeResponse {
                    header: header(self.revision()),
                    deleted: found.len() as i64,
                    prev_kvs: if delete.prev_kv { found } else { Vec::new() },
                })
            }
            Op::Txn(txn) => {
                let (succeeded, taken) = branch(txn, self.at(before));
                let respond = |op| ResponseOp { response: Some(self.perform(op, before)) };
                let responses = ops(taken).map(respond).collect();
                ResponseOpKind::Txn(TxnResponse { header: header(0), succeeded, responses })
            }
        }
    }

    fn put(&mut self, put: &PutRequest, before: i64) -> PutResponse {
        let previous = self.newest().get(&put.key);
        let absent = KeyValue { create_revision: before + 1, ..Default::default() };
        let old = previous.clone().unwrap_or(absent);
        let kv = KeyValue {
            key: put.key.clone(),
            version: old.version + 1,
            value: if put.ignore_value { old.value } else { put.value.clone() },
            lease: if put.ignore_lease { old.lease } else { put.lease },
            ..old
        };
        self.record(before, EventType::PUT, kv);
        PutResponse { header: header(before + 1), prev_kv: previous.filter(|_| put.prev_kv) }
    }

    /// Adds an event to the revision after `before`.
    fn record(&mut self, before: i64, kind: i32, mut kv: KeyValue) {
        if self.revision() == before {
            let keys = self.newest().keys.clone();
            self.revisions.push(Rc::new(Revision {
                keys,
                events: Vec::new(),
                origin: self.origin.clone(),
            }));
        }
        kv.mod_revision = before + 1;
        let prev_kv = self.at(before).get(&kv.key).filter(|_| kv.version != 1);
        let open = Rc::make_mut(&mut self.revisions[before as usize]);
        match kind {
            EventType::PUT => open.keys.insert(kv.key.clone(), Rc::new(kv.clone())),
            _ => open.keys.remove(&kv.key),
        };
        open.events.push(Event { kind, kv: Some(kv), prev_kv });
    }

    /// Reads a range. The request's revision must have passed `check_revision`.
    pub(super) fn range(&self, range: &RangeRequest) -> RangeResponse {
        let source = if range.revision > 0 { self.at(range.revision) } else { self.newest() };
        let mut kvs = source.within(&range.key, &range.range_end);
        let count = kvs.len() as i64;
        let passes = |value, min, max| value >= min && (max == 0 || value <= max);
        kvs.retain(|kv| {
            !range.count_only
                && passes(kv.mod_revision, range.min_mod_revision, range.max_mod_revision)
                && passes(kv.create_revision, range.min_create_revision, range.max_create_revision)
        });
        let limit = if range.limit > 0 { range.limit as usize } else { kvs.len() };
        // Without an order or a filter, etcd applies the limit before it sorts by the target.
        if range.sort_order == SortOrder::NONE && !has_filter(range) {
            kvs.truncate(limit + 1);
        }
        let more = kvs.len() > limit;
        sort_and_strip(&mut kvs, range);
        kvs.truncate(limit);
        RangeResponse { header: header(self.revision()), kvs, more, count }
    }

    /// What `HashKV` gives: a checksum of the records that etcd's file would have.
    pub(super) fn hash(&self, revision: i64, compacted: i64) -> u32 {
        let mut bytes = b"key".to_vec();
        for main in 1..=revision {
            for (sub, event) in (0_u64..).zip(&self.at(main).events) {
                let Some(kv) = &event.kv else { continue };
                if main <= compacted && self.at(revision).get(&kv.key) != event.kv {
                    continue;
                }
                bytes.extend([&main.to_be_bytes()[..], b"_", &sub.to_be_bytes()].concat());
                if event.kind == EventType::DELETE {
                    bytes.push(b't');
                    bytes.extend(KeyValue { mod_revision: 0, ..kv.clone() }.encode_to_vec());
                } else {
                    bytes.extend(kv.encode_to_vec());
                }
            }
        }
        crc32c::crc32c(&bytes)
    }
}

/// Applies a request's sort options, and then `keys_only`.
pub(super) fn sort_and_strip(kvs: &mut [KeyValue], range: &RangeRequest) {
    kvs.sort_by(|a, b| {
        let order = match range.sort_target {
            SortTarget::VERSION => a.version.cmp(&b.version),
            SortTarget::CREATE => a.create_revision.cmp(&b.create_revision),
            SortTarget::MOD => a.mod_revision.cmp(&b.mod_revision),
            SortTarget::VALUE => a.value.cmp(&b.value),
            _ => a.key.cmp(&b.key),
        };
        if range.sort_order == SortOrder::DESCEND { order.reverse() } else { order }
    });
    for kv in kvs.iter_mut().filter(|_| range.keys_only) {
        kv.value.clear();
    }
}

fn branch<'a>(txn: &'a TxnRequest, state: &Revision) -> (bool, &'a [RequestOp]) {
    let succeeded =
        txn.compare.iter().all(
            |compare| match &state.within(&compare.key, &compare.range_end)[..] {
                [] => {
                    compare.target != ComparedField::VALUE && holds(compare, &KeyValue::default())
                }
                kvs => kvs.iter().all(|kv| holds(compare, kv)),
            },
        );
    (succeeded, if succeeded { &txn.success } else { &txn.failure })
}

fn holds(compare: &Compare, kv: &KeyValue) -> bool {
    let mut given = KeyValue::default();
    match compare.target_union.clone() {
        Some(CompareTarget::Version(version)) => given.version = version,
        Some(CompareTarget::CreateRevision(revision)) => given.create_revision = revision,
        Some(CompareTarget::ModRevision(revision)) => given.mod_revision = revision,
        Some(CompareTarget::Value(value)) => given.value = value,
        Some(CompareTarget::Lease(lease)) => given.lease = lease,
        None => {}
    }
    let order = match compare.target {
        ComparedField::VERSION => kv.version.cmp(&given.version),
        ComparedField::CREATE => kv.create_revision.cmp(&given.create_revision),
        ComparedField::MOD => kv.mod_revision.cmp(&given.mod_revision),
        ComparedField::VALUE => kv.value.cmp(&given.value),
        ComparedField::LEASE => kv.lease.cmp(&given.lease),
        _ => Ordering::Equal,
    };
    match compare.result {
        CompareResult::EQUAL => order.is_eq(),
        CompareResult::GREATER => order.is_gt(),
        CompareResult::LESS => order.is_lt(),
        CompareResult::NOT_EQUAL => order.is_ne(),
        _ => true,
    }
}
