//! The v3 store as a list of versions for each key.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorra_core::raft::Index;
use quorra_core::store::v3::{
    Answer, Compare, CompareResult, CompareTarget, Error, Interval, LeaseId, Op, Put, Range,
    RangeAnswer, Record, SortOrder, SortTarget, Txn, Write,
};

/// A version of a key; removed keys have one without a value.
#[derive(Clone, Debug)]
struct Version {
    create: i64,
    modified: i64,
    version: i64,
    value: Option<Bytes>,
    lease: i64,
}

/// A watch event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// Whether the key was deleted. The record then has only the key and the revision of the deletion.
    pub is_removal: bool,
    /// The key's record after the change.
    pub record: Record,
}

impl Change {
    /// The deletion of a key at a revision.
    #[must_use]
    pub fn removal(key: &[u8], revision: i64) -> Self {
        Self { is_removal: true, record: Record::new(0, revision, 0, 0, key, b"") }
    }
}

/// A v3 store that keeps all history. Compaction only makes it reject reads of older revisions.
#[derive(Clone, Debug)]
pub struct Model {
    revision: i64,
    /// Reads below it are refused.
    compact_revision: i64,
    keys: BTreeMap<Bytes, Vec<Version>>,
    /// By which entry each lease was granted.
    leases: BTreeMap<LeaseId, Index>,
    /// The changes of the newest revision, in order.
    newest: Vec<(Bytes, Version)>,
}

impl Default for Model {
    fn default() -> Self {
        let (keys, leases) = (BTreeMap::new(), BTreeMap::new());
        Self { revision: 1, compact_revision: -1, keys, leases, newest: Vec::new() }
    }
}

/// Whether a key lies in an interval.
#[must_use]
pub fn holds(interval: &Interval, key: &Bytes) -> bool {
    match interval {
        Interval::Key(one) => key == one,
        Interval::Between(first, end) => first <= key && key < end,
        Interval::From(first) => first <= key,
    }
}

/// Whether an operation can fail, so that partial changes may have to be rolled back.
fn can_fail(op: &Op) -> bool {
    match op {
        Op::Range(range) => range.revision != 0,
        Op::Put(put) => put.value.is_none() || put.lease != Some(None),
        Op::DeleteRange(_) => false,
        Op::Txn(txn) => txn.success.iter().chain(&txn.failure).any(can_fail),
    }
}

/// A write in progress. Its later operations see its earlier changes, at revision `coming`.
struct Step {
    coming: i64,
    changed: bool,
}

impl Step {
    fn revision(&self) -> i64 {
        if self.changed { self.coming } else { self.coming - 1 }
    }
}

impl Model {
    /// The newest revision.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// Reads below it are refused; -1 before the first compaction.
    #[must_use]
    pub fn compact_revision(&self) -> i64 {
        self.compact_revision
    }

    /// All keys at a revision, in order.
    #[must_use]
    pub fn records(&self, revision: i64) -> Vec<Record> {
        let live = self.live(&Interval::From(Bytes::new()), revision);
        live.iter().map(|(key, version)| record(key, version)).collect()
    }

    /// All leases, in order.
    pub fn leases(&self) -> impl Iterator<Item = LeaseId> {
        self.leases.keys().copied()
    }

    /// The keys of a lease, in order.
    #[must_use]
    pub fn attached(&self, lease: LeaseId) -> Vec<Bytes> {
        let live = self.live(&Interval::From(Bytes::new()), self.revision).into_iter();
        live.filter(|(_, version)| version.lease == lease.0).map(|(key, _)| key).collect()
    }

    /// The live versions at a revision, in key order.
    fn live(&self, interval: &Interval, revision: i64) -> Vec<(Bytes, Version)> {
        let mut live = Vec::new();
        for (key, versions) in self.keys.iter().filter(|(key, _)| holds(interval, key)) {
            let newest = versions.iter().rfind(|version| version.modified <= revision);
            if let Some(version) = newest.filter(|version| version.value.is_some()) {
                live.push((key.clone(), version.clone()));
            }
        }
        live
    }

    /// Answers a read.
    ///
    /// # Errors
    /// When its revision has not happened yet, or was compacted.
    pub fn range(&self, range: &Range) -> Result<Answer, Error> {
        self.range_at(range, self.revision).map(Answer::Range)
    }

    fn range_at(&self, range: &Range, present: i64) -> Result<RangeAnswer, Error> {
        if range.revision > present {
            return Err(Error::FutureRevision);
        }
        if range.revision != 0 && range.revision < self.compact_revision {
            return Err(Error::Compacted);
        }
        let at = if range.revision > 0 { range.revision } else { present };
        let live = self.live(&range.interval, at);
        let mut records: Vec<Record> = live.iter().map(|(key, v)| record(key, v)).collect();
        let count = records.len() as u64;
        let within = |(least, most): (i64, i64), revision: i64| {
            revision >= least && (most == 0 || revision <= most)
        };
        records.retain(|record| {
            within(range.mod_revisions, record.mod_revision())
                && within(range.create_revisions, record.create_revision())
        });
        let limit = if range.limit == 0 { usize::MAX } else { range.limit as usize };
        // Without a sort order or a revision filter, etcd applies the limit first, and then sorts the
        // remaining keys by `sort_target`.
        let is_filtered = (range.mod_revisions, range.create_revisions) != ((0, 0), (0, 0));
        if range.order == SortOrder::None && !is_filtered {
            records.truncate(limit.saturating_add(1));
        }
        records.sort_by(|a, b| {
            let order = match range.target {
                SortTarget::Key => a.key().cmp(b.key()),
                SortTarget::Version => a.version().cmp(&b.version()),
                SortTarget::Create => a.create_revision().cmp(&b.create_revision()),
                SortTarget::Mod => a.mod_revision().cmp(&b.mod_revision()),
                SortTarget::Value => a.value().cmp(b.value()),
            };
            if range.order == SortOrder::Descend { order.reverse() } else { order }
        });
        let more = !range.count_only && records.len() > limit;
        records.truncate(if range.count_only { 0 } else { limit });
        Ok(RangeAnswer {
            revision: present,
            records: records.into_iter().collect(),
            detail: range.detail(),
            more,
            count,
        })
    }

    /// Grants a lease, unless its ID is in use.
    pub fn grant(&mut self, lease: LeaseId, at: Index) {
        self.leases.entry(lease).or_insert(at);
    }

    /// Which entry granted a lease, if it is there.
    #[must_use]
    pub fn granted_at(&self, lease: LeaseId) -> Option<Index> {
        self.leases.get(&lease).copied()
    }

    /// Revokes a lease, and deletes its keys.
    pub fn revoke(&mut self, lease: LeaseId) {
        self.leases.remove(&lease);
        let all = Interval::From(Bytes::from_static(b"\0"));
        let mut attached = self.live(&all, self.revision);
        attached.retain(|(_, version)| version.lease == lease.0);
        let coming = self.revision + 1;
        for (key, version) in &attached {
            self.add(key, Version { modified: coming, value: None, lease: 0, ..*version });
            self.revision = coming;
        }
    }

    /// Carries out a write.
    ///
    /// # Errors
    /// When it is refused; nothing has changed then.
    pub fn apply(&mut self, write: &Write) -> Result<Answer, Error> {
        let mut step = Step { coming: self.revision + 1, changed: false };
        let op = match write.clone() {
            Write::Put(put) => Op::Put(put),
            Write::DeleteRange(delete) => Op::DeleteRange(delete),
            Write::Txn(txn) => Op::Txn(txn),
            Write::Compact { revision, .. } => return self.compact(revision),
        };
        let before = can_fail(&op).then(|| self.clone());
        let answer = self.perform(&op, &mut step);
        match (&answer, before) {
            (Err(_), Some(before)) => *self = before,
            _ => self.revision = step.revision(),
        }
        answer
    }

    fn compact(&mut self, revision: i64) -> Result<Answer, Error> {
        if revision <= self.compact_revision {
            return Err(Error::Compacted);
        }
        if revision > self.revision {
            return Err(Error::FutureRevision);
        }
        self.compact_revision = revision;
        Ok(Answer::Compact { revision: self.revision })
    }

    /// Carries out a transaction that only reads.
    ///
    /// # Errors
    /// As the reads in it.
    pub fn read_txn(&self, txn: &Txn) -> Result<Answer, Error> {
        let mut step = Step { coming: self.revision + 1, changed: false };
        let answer = self.clone().txn(txn, &mut step);
        assert!(!step.changed, "a transaction that only reads changes nothing");
        answer
    }

    fn perform(&mut self, op: &Op, step: &mut Step) -> Result<Answer, Error> {
        match op {
            // As in etcd, the revision is validated against the state before the transaction.
            Op::Range(range) if range.revision >= step.coming => Err(Error::FutureRevision),
            Op::Range(range) => self.range_at(range, step.revision()).map(Answer::Range),
            Op::Put(put) => self.put(put, step),
            Op::DeleteRange(delete) => {
                let live = self.live(&delete.interval, step.coming);
                let mut removed = Vec::new();
                for (key, version) in &live {
                    removed.push(record(key, version));
                    self.add(key, Version { modified: step.coming, value: None, ..*version });
                    step.changed = true;
                }
                let deleted = removed.len() as u64;
                let previous = removed.into_iter().filter(|_| delete.previous).collect();
                Ok(Answer::DeleteRange { revision: step.revision(), deleted, previous })
            }
            Op::Txn(txn) => self.txn(txn, step),
        }
    }

    fn put(&mut self, put: &Put, step: &mut Step) -> Result<Answer, Error> {
        if put.lease.flatten().is_some_and(|lease| !self.leases.contains_key(&lease)) {
            return Err(Error::LeaseNotFound);
        }
        let key = Interval::Key(put.key.clone());
        if (put.value.is_none() || put.lease.is_none()) && self.live(&key, self.revision).is_empty()
        {
            return Err(Error::KeyNotFound);
        }
        let old = self.live(&key, step.coming).pop();
        let value = put.value.clone().or_else(|| old.as_ref()?.1.value.clone()).unwrap_or_default();
        let (create, count) =
            old.as_ref().map_or((step.coming, 0), |(_, version)| (version.create, version.version));
        let lease = match put.lease {
            Some(lease) => lease.map_or(0, |lease| lease.0),
            None => old.as_ref().map_or(0, |(_, version)| version.lease),
        };
        let (modified, version) = (step.coming, count + 1);
        let version = Version { create, modified, version, value: Some(value), lease };
        self.add(&put.key, version);
        step.changed = true;
        let previous = old.filter(|_| put.previous).map(|(key, version)| record(&key, &version));
        Ok(Answer::Put { revision: step.coming, previous })
    }

    /// What the newest revision has changed, in order.
    pub fn newest_changes(&self) -> impl Iterator<Item = Change> {
        self.newest.iter().map(|(key, version)| match version.value {
            Some(_) => Change { is_removal: false, record: record(key, version) },
            None => Change::removal(key, version.modified),
        })
    }

    fn add(&mut self, key: &Bytes, version: Version) {
        if self.newest.first().is_some_and(|(_, changed)| changed.modified < version.modified) {
            self.newest.clear();
        }
        self.newest.push((key.clone(), version.clone()));
        self.keys.entry(key.clone()).or_default().push(version);
    }

    fn txn(&mut self, txn: &Txn, step: &mut Step) -> Result<Answer, Error> {
        // Nested comparisons too see the store as it was before the transaction (etcd).
        let succeeded = txn.compares.iter().all(|compare| self.compare(compare, step.coming - 1));
        let mut answers = Vec::new();
        for op in if succeeded { &txn.success } else { &txn.failure } {
            answers.push(self.perform(op, step)?);
        }
        Ok(Answer::Txn { revision: step.revision(), succeeded, answers })
    }

    fn compare(&self, compare: &Compare, revision: i64) -> bool {
        let mut live: Vec<Version> = self
            .live(&compare.interval, revision)
            .into_iter()
            .map(|(_, version)| version)
            .collect();
        if live.is_empty() {
            live.push(Version { create: 0, modified: 0, version: 0, value: None, lease: 0 });
        }
        live.iter().all(|version| {
            let order = match &compare.target {
                CompareTarget::Version(given) => version.version.cmp(given),
                CompareTarget::Create(given) => version.create.cmp(given),
                CompareTarget::Mod(given) => {
                    let live = if version.value.is_some() { version.modified } else { 0 };
                    live.cmp(given)
                }
                CompareTarget::Value(given) => match &version.value {
                    Some(value) => value.cmp(given),
                    None => return false,
                },
                CompareTarget::Lease(given) => version.lease.cmp(given),
            };
            match compare.result {
                CompareResult::Equal => order.is_eq(),
                CompareResult::Greater => order.is_gt(),
                CompareResult::Less => order.is_lt(),
                CompareResult::NotEqual => order.is_ne(),
            }
        })
    }
}

fn record(key: &Bytes, version: &Version) -> Record {
    let value = version.value.as_ref().map_or(&[][..], |value| value);
    Record::new(version.create, version.modified, version.version, version.lease, key, value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorra_core::store::v3::{DeleteRange, Records};

    fn put(key: &'static str, value: &'static str) -> Put {
        let value = Some(Bytes::from_static(value.as_bytes()));
        Put { key: Bytes::from_static(key.as_bytes()), value, lease: Some(None), previous: true }
    }

    fn all() -> Interval {
        Interval::From(Bytes::from_static(b"\0"))
    }

    /// Follows the example in etcd's documentation: a key is created, changed, deleted and created again.
    #[test]
    fn a_key_counts_its_versions_from_each_creation() {
        let mut model = Model::default();
        model.apply(&Write::Put(put("a", "1"))).expect("a put succeeds");
        model.apply(&Write::Put(put("a", "2"))).expect("a put succeeds");
        let removal = Write::DeleteRange(DeleteRange { interval: all(), previous: true });
        let previous = [Record::new(2, 3, 2, 0, b"a", b"2")].into_iter().collect();
        let removed = Answer::DeleteRange { revision: 4, deleted: 1, previous };
        assert_eq!(model.apply(&removal), Ok(removed));
        let nothing = Answer::DeleteRange { revision: 4, deleted: 0, previous: Records::default() };
        assert_eq!(model.apply(&removal), Ok(nothing));
        let answer = model.apply(&Write::Put(put("a", "3")));
        assert_eq!(answer, Ok(Answer::Put { revision: 5, previous: None }));
        assert_eq!(model.live(&all(), 5)[0].1.create, 5);
        assert_eq!(model.live(&all(), 3)[0].1.version, 2);
        assert!(model.live(&all(), 4).is_empty());
    }

    #[test]
    fn a_transaction_sees_its_own_writes_under_one_revision() {
        let mut model = Model::default();
        let absent = Compare {
            interval: Interval::Key(Bytes::from_static(b"a")),
            target: CompareTarget::Create(0),
            result: CompareResult::Equal,
        };
        let success = vec![Op::Put(put("a", "1")), Op::Put(put("b", "2"))];
        let txn = Txn { compares: vec![absent], success, failure: Vec::new() };
        for (succeeded, count) in [(true, 2), (false, 0)] {
            let answer = model.apply(&Write::Txn(txn.clone())).expect("it cannot fail");
            let Answer::Txn { revision, succeeded: did, answers } = answer else {
                panic!("a transaction's answer is one");
            };
            assert_eq!((revision, did, answers.len()), (2, succeeded, count));
        }
    }
}
