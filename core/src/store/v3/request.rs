//! The requests and responses of the v3 store. Requests are already validated, and the types rule out invalid
//! combinations.

use alloc::vec::Vec;
use core::cmp::Ordering;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::records::Detail;
use super::{Hashed, Record, Records};

/// A set of keys: the meaning of etcd's `key` and `range_end`. Keys are never empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Interval {
    /// Exactly this key.
    Key(Bytes),
    /// From the first key up to, and without, the second. Empty when they are not ascending.
    Between(Bytes, Bytes),
    /// This key and all above it.
    From(Bytes),
}

impl Interval {
    /// All keys with this prefix. The empty prefix matches every key.
    #[must_use]
    pub fn of_prefix(prefix: &Bytes) -> Self {
        match Self::behind_prefix(prefix) {
            Some(end) => Self::Between(prefix.clone(), end),
            None if prefix.is_empty() => Self::From(Bytes::from_static(&[0])),
            None => Self::From(prefix.clone()),
        }
    }

    /// The smallest key that is greater than all keys with this prefix, if there is one.
    pub(super) fn behind_prefix(prefix: &[u8]) -> Option<Bytes> {
        let last = prefix.iter().rposition(|byte| *byte != u8::MAX)?;
        let mut behind = prefix[..=last].to_vec();
        behind[last] += 1;
        Some(behind.into())
    }

    /// The total length of its bounds, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        match self {
            Self::Key(key) | Self::From(key) => key.len(),
            Self::Between(start, end) => start.len() + end.len(),
        }
    }

    /// A copy with its own allocations, because a `Bytes` slice keeps its whole source buffer alive.
    #[must_use]
    pub fn detached(&self) -> Self {
        let copied = |key: &Bytes| Bytes::copy_from_slice(key);
        match self {
            Self::Key(key) => Self::Key(copied(key)),
            Self::From(key) => Self::From(copied(key)),
            Self::Between(start, end) => Self::Between(copied(start), copied(end)),
        }
    }
}

/// A lease's id; never zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LeaseId(pub i64);

/// In which order a range answers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SortOrder {
    /// Key order. With a target other than the key, the result is sorted ascending *after* the limit is
    /// applied.
    #[default]
    None,
    /// Smallest first; the limit acts after sorting.
    Ascend,
    /// Largest first; the limit acts after sorting.
    Descend,
}

/// By what a range is sorted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SortTarget {
    /// The key's bytes.
    #[default]
    Key,
    /// How often the key was put since it was created.
    Version,
    /// The revision that created it.
    Create,
    /// The revision that last changed it.
    Mod,
    /// The value's bytes.
    Value,
}

impl SortTarget {
    /// How two versions compare, the smaller one first.
    #[must_use]
    pub fn compare(self, a: &Record, b: &Record) -> Ordering {
        match self {
            Self::Key => a.key().cmp(b.key()),
            Self::Version => a.version().cmp(&b.version()),
            Self::Create => a.create_revision().cmp(&b.create_revision()),
            Self::Mod => a.mod_revision().cmp(&b.mod_revision()),
            Self::Value => a.value().cmp(b.value()),
        }
    }
}

/// A read of an interval at one revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Range {
    /// Which keys.
    pub interval: Interval,
    /// The most records to answer; zero is no limit.
    pub limit: u64,
    /// At which revision; zero is the present.
    pub revision: i64,
    /// The sort direction.
    pub order: SortOrder,
    /// The field to sort by.
    pub target: SortTarget,
    /// Leave the values out of the answer.
    pub keys_only: bool,
    /// Answer nothing but the number of keys.
    pub count_only: bool,
    /// Inclusive bounds on `mod_revision`; zero is none.
    pub mod_revisions: (i64, i64),
    /// Inclusive bounds on `create_revision`; zero is none.
    pub create_revisions: (i64, i64),
}

/// A write of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Put {
    /// Not empty.
    pub key: Bytes,
    /// The new value; none keeps the old one (`ignore_value`).
    pub value: Option<Bytes>,
    /// The lease to attach; `Some(None)` attaches none, `None` keeps the old one (`ignore_lease`).
    pub lease: Option<Option<LeaseId>>,
    /// Return the previous key-value pair (`prev_kv`).
    pub previous: bool,
}

impl Put {
    /// Whether the key must exist, because the put keeps its value or lease.
    pub(super) fn needs_key(&self) -> bool {
        self.value.is_none() || self.lease.is_none()
    }
}

/// A removal of an interval.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeleteRange {
    /// Which keys.
    pub interval: Interval,
    /// Return the deleted key-value pairs (`prev_kv`).
    pub previous: bool,
}

/// What a comparison looks at, and the value it compares with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CompareTarget {
    /// The number of puts since creation; 0 for an absent key.
    Version(i64),
    /// The creating revision; 0 for an absent key.
    Create(i64),
    /// The last changing revision; 0 for an absent key.
    Mod(i64),
    /// The value. An absent key fails every such comparison.
    Value(Bytes),
    /// The attached lease; 0 for none.
    Lease(i64),
}

/// How the stored value relates to the given one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompareResult {
    /// stored = given
    Equal,
    /// stored > given
    Greater,
    /// stored < given
    Less,
    /// stored != given
    NotEqual,
}

/// A condition of a transaction; it must hold for every key of the interval.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Compare {
    /// Which keys.
    pub interval: Interval,
    /// What is compared.
    pub target: CompareTarget,
    /// The comparison operator.
    pub result: CompareResult,
}

/// One step of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    /// A read.
    Range(Range),
    /// A write.
    Put(Put),
    /// A removal.
    DeleteRange(DeleteRange),
    /// A transaction within the transaction.
    Txn(Txn),
}

/// Conditions and two lists of operations, one of which is carried out.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Txn {
    /// All must hold for `success`.
    pub compares: Vec<Compare>,
    /// Executed if all conditions hold.
    pub success: Vec<Op>,
    /// Executed otherwise.
    pub failure: Vec<Op>,
}

/// A change of the v3 store that goes through the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Write {
    /// Writes one key.
    Put(Put),
    /// Deletes an interval of keys.
    DeleteRange(DeleteRange),
    /// Executes a transaction.
    Txn(Txn),
    /// Compacts the history.
    Compact {
        /// Reads below it fail from now on.
        revision: i64,
        /// Whether the response waits until the compacted versions are freed.
        physical: bool,
    },
}

impl Write {
    /// Whether it has a put, in any branch.
    #[must_use]
    pub fn has_put(&self) -> bool {
        match self {
            Self::Put(_) => true,
            Self::DeleteRange(_) | Self::Compact { .. } => false,
            Self::Txn(txn) => txn.success.iter().chain(&txn.failure).any(Op::has_put),
        }
    }
}

impl Op {
    fn has_put(&self) -> bool {
        match self {
            Self::Put(_) => true,
            Self::Range(_) | Self::DeleteRange(_) => false,
            Self::Txn(txn) => txn.success.iter().chain(&txn.failure).any(Self::has_put),
        }
    }
}

impl Range {
    /// A plain read of the whole interval at the current revision, with values, in key order.
    #[must_use]
    pub fn of(interval: Interval) -> Self {
        Self {
            interval,
            limit: 0,
            revision: 0,
            order: SortOrder::None,
            target: SortTarget::Key,
            keys_only: false,
            count_only: false,
            mod_revisions: (0, 0),
            create_revisions: (0, 0),
        }
    }

    /// Which fields the response includes. With `keys_only` it still has the leases, as in etcd up to 3.6.
    #[must_use]
    pub fn detail(&self) -> Detail {
        if self.keys_only { Detail::Valueless } else { Detail::Whole }
    }
}

/// The answer to a [`Range`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RangeAnswer {
    /// The store's revision when it was read (not the revision asked for).
    pub revision: i64,
    /// The records; empty with `count_only`. Cheap handles that keep their record alive.
    pub records: Records,
    /// Which fields of the records to send.
    pub detail: Detail,
    /// Whether the limit has cut off further keys.
    pub more: bool,
    /// How many keys the interval has, whatever the limit and the filters.
    pub count: u64,
}

/// The answer to one operation. `revision` is the store's after it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// To a range.
    Range(RangeAnswer),
    /// To a put.
    Put {
        /// The store's revision after the operation.
        revision: i64,
        /// The pair before, if asked for and there was one.
        previous: Option<Record>,
    },
    /// To a removal.
    DeleteRange {
        /// The store's revision after the operation.
        revision: i64,
        /// How many keys were removed.
        deleted: u64,
        /// The pairs before, in key order, if asked for.
        previous: Records,
    },
    /// To a transaction.
    Txn {
        /// The store's revision after the operation.
        revision: i64,
        /// Whether the conditions held.
        succeeded: bool,
        /// One answer for each operation of the list that was carried out.
        answers: Vec<Self>,
    },
    /// To a compaction.
    Compact {
        /// The store's current revision.
        revision: i64,
    },
    /// To a hash request.
    Hash {
        /// The store's current revision.
        revision: i64,
        /// The hash, and the revisions that it covers.
        hashed: Hashed,
    },
}

impl Answer {
    /// The store's revision after the operation.
    #[must_use]
    pub fn revision(&self) -> i64 {
        match self {
            Self::Range(RangeAnswer { revision, .. })
            | Self::Put { revision, .. }
            | Self::DeleteRange { revision, .. }
            | Self::Txn { revision, .. }
            | Self::Compact { revision }
            | Self::Hash { revision, .. } => *revision,
        }
    }
}

/// Why a request changed nothing. Part of the replicated outcome: every member finds the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Error {
    /// `ignore_value` or `ignore_lease` on an absent key.
    KeyNotFound,
    /// The lease that the request names does not exist.
    LeaseNotFound,
    /// The lease to grant exists.
    LeaseExists,
    /// The revision asked for is below the compact revision.
    Compacted,
    /// The revision asked for has not happened yet.
    FutureRevision,
    /// The response would take too much memory. The request's writes have still been applied.
    AnswerTooLarge,
    /// Authentication or authorization failed, or an auth request was refused.
    Auth(super::auth::Refusal),
}
