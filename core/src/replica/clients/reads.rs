//! Linearizable reads. The reads of a turn (one event-loop iteration) share one read-index round, and are
//! served once its index is applied (Raft thesis, section 6.4).
//!
//! Every attempt has its own context, so that a response to an earlier round can never confirm a later read.
//! If a round fails because the leader changed, its reads are retried until their deadlines. That is safe
//! because reads are idempotent.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;

use crate::identity::MemberId;
use crate::raft::{Index, ReadContext, ReadReady};
use crate::replica::{Asker, Credential, Password, Read, Request, RequestId};
use crate::store::v2::auth::Claim;
use crate::store::v3::LeaseId;
use crate::store::v3::auth::Caller;
use crate::time::Instant;

/// Who waits for a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AskedBy {
    /// One of this member's clients.
    Client(RequestId),
    /// Another member, with the number that it gave to the forwarded request.
    Member(MemberId, u64),
}

/// On whose behalf a read is answered.
pub(crate) enum Principal {
    /// The request needed no credentials when it arrived.
    Unasked,
    V2(Claim),
    V3(Caller),
}

impl Principal {
    pub(crate) fn claim(&self) -> Option<&Claim> {
        match self {
            Self::V2(claim) => Some(claim),
            Self::Unasked | Self::V3(_) => None,
        }
    }

    /// The v3 caller. A request that arrived before v3 auth was enabled counts as unauthenticated.
    pub(crate) fn caller(&self) -> &Caller {
        match self {
            Self::V3(caller) => caller,
            Self::Unasked | Self::V2(_) => &Caller::Nobody,
        }
    }
}

/// What is done once this member's state is new enough.
pub(crate) enum Purpose {
    Read(Read, Principal),
    /// See [`Request::LeaseTime`].
    LeaseTime {
        lease: LeaseId,
        renews: bool,
    },
    /// Identifies the client of a request. `is_late` means that a read-index round will have completed by
    /// then, so the local auth state is current.
    Identify {
        credential: Credential,
        request: Box<Request>,
        is_late: bool,
    },
    /// See [`Request::V3LogIn`].
    LogIn(String, Password, Asker),
    /// Confirms to the backup schedule that this member is still the leader.
    Backup,
}

/// A pending read.
pub(crate) struct Pending {
    pub(crate) asked_by: AskedBy,
    pub(crate) purpose: Purpose,
    pub(crate) since: Instant,
    pub(crate) deadline: Instant,
}

impl Pending {
    /// The lease that it renews, if it is a renewal.
    pub(crate) fn renewed_lease(&self) -> Option<LeaseId> {
        match self.purpose {
            Purpose::LeaseTime { lease, renews: true } => Some(lease),
            _ => None,
        }
    }
}

/// # Invariants
/// - A read is in exactly one of `gathered`, `rounds` and `confirmed`.
/// - Contexts are never reused.
/// - In each list the first deadline comes first.
pub(crate) struct Reads {
    gathered: Vec<Pending>,
    rounds: BTreeMap<ReadContext, Vec<Pending>>,
    confirmed: BTreeMap<Index, Vec<Pending>>,
    next_context: u64,
    count: usize,
    /// A round with a renewal was confirmed since [`Self::take_new_renewals`].
    has_new_renewals: bool,
}

impl Reads {
    /// `incarnation` numbers this start of the member. Its low bits go into each context, to keep the context
    /// distinct from those of recent restarts.
    pub(crate) fn new(incarnation: crate::identity::Incarnation) -> Self {
        Self {
            gathered: Vec::new(),
            rounds: BTreeMap::new(),
            confirmed: BTreeMap::new(),
            next_context: incarnation.0 << 40,
            count: 0,
            has_new_renewals: false,
        }
    }

    /// The number of pending reads.
    pub(crate) fn len(&self) -> usize {
        self.count
    }

    /// Adds a read to this turn's round.
    pub(crate) fn gather(&mut self, read: Pending) {
        self.gathered.push(read);
        self.count += 1;
    }

    /// Whether this turn needs a round.
    pub(crate) fn has_gathered(&self) -> bool {
        !self.gathered.is_empty()
    }

    /// Begins a round for everything gathered.
    pub(crate) fn begin_round(&mut self) -> Option<ReadContext> {
        if self.gathered.is_empty() {
            return None;
        }
        let context = ReadContext(self.next_context);
        self.next_context += 1;
        self.rounds.insert(context, core::mem::take(&mut self.gathered));
        Some(context)
    }

    /// A round has ended: its reads wait for the index, or for another round.
    pub(crate) fn on_ready(&mut self, ready: ReadReady) {
        let Some(reads) = self.rounds.remove(&ready.context) else { return };
        match ready.index {
            Some(index) => {
                self.has_new_renewals |= reads.iter().any(|read| read.renewed_lease().is_some());
                self.confirmed.entry(index).or_default().extend(reads);
            }
            None => {
                let newer = core::mem::replace(&mut self.gathered, reads);
                self.gathered.extend(newer);
            }
        }
    }

    /// Makes a confirmed read wait until `index` is applied.
    pub(crate) fn wait_for(&mut self, index: Index, read: Pending) {
        let list = self.confirmed.entry(index).or_default();
        let place = list.partition_point(|other| other.deadline <= read.deadline);
        list.insert(place, read);
        self.count += 1;
    }

    /// Takes the reads that the applied state is new enough for.
    pub(crate) fn release(&mut self, applied: Index) -> Vec<Pending> {
        let mut released = Vec::new();
        while let Some(entry) = self.confirmed.first_entry() {
            if *entry.key() > applied {
                break;
            }
            released.append(&mut entry.remove());
        }
        self.count -= released.len();
        released
    }

    /// Whether renewals were confirmed since this was last asked, and any read still waits for apply.
    pub(crate) fn take_new_renewals(&mut self) -> bool {
        core::mem::take(&mut self.has_new_renewals) && !self.confirmed.is_empty()
    }

    /// Takes the confirmed renewals of the leases that are `wanted`, whatever entry they wait for.
    pub(crate) fn release_renewals(&mut self, wanted: impl Fn(LeaseId) -> bool) -> Vec<Pending> {
        let mut released = Vec::new();
        self.confirmed.retain(|_, list| {
            released.extend(list.extract_if(.., |read| read.renewed_lease().is_some_and(&wanted)));
            !list.is_empty()
        });
        self.count -= released.len();
        released
    }

    /// All that have not been answered.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Pending> {
        self.rounds.values().chain(self.confirmed.values()).flatten().chain(&self.gathered)
    }

    /// Requeues released reads that exceeded the turn's budget. They are served first in the next turn.
    pub(crate) fn put_back(&mut self, reads: impl Iterator<Item = Pending>) {
        let mut left: Vec<Pending> = reads.collect();
        if !left.is_empty() {
            left.sort_by_key(|read| read.deadline);
            self.count += left.len();
            self.confirmed.insert(Index(0), left);
        }
    }

    /// Whether `put_back` has left reads for the next turn.
    pub(crate) fn has_left_over(&self) -> bool {
        self.confirmed.contains_key(&Index(0))
    }

    /// Takes the reads whose time is up.
    pub(crate) fn expire(&mut self, now: Instant) -> Vec<Pending> {
        let mut expired: Vec<Pending> = Vec::new();
        let lists = self.rounds.values_mut().chain(self.confirmed.values_mut());
        for list in lists.chain(core::iter::once(&mut self.gathered)) {
            expired.extend(list.extract_if(.., |read| read.deadline <= now));
        }
        self.rounds.retain(|_, list| !list.is_empty());
        self.confirmed.retain(|_, list| !list.is_empty());
        self.count -= expired.len();
        expired
    }

    /// Takes all pending reads, at shutdown.
    pub(crate) fn drain(&mut self) -> Vec<Pending> {
        self.count = 0;
        let rounds = core::mem::take(&mut self.rounds).into_values();
        let confirmed = core::mem::take(&mut self.confirmed).into_values();
        rounds.chain(confirmed).flatten().chain(self.gathered.drain(..)).collect()
    }

    /// The earliest deadline of any read.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        if self.count == 0 {
            return None;
        }
        let lists = self.rounds.values().chain(self.confirmed.values());
        let all = lists.chain(core::iter::once(&self.gathered));
        all.filter_map(|list| list.first()).map(|read| read.deadline).min()
    }
}

/// Serializable reads that wait until this member has caught up with what it may have served before its
/// restart, so that a restart never exposes an older revision.
#[derive(Default)]
pub(crate) struct EarlyReads {
    waiting: VecDeque<Pending>,
}

impl EarlyReads {
    pub(crate) fn push(&mut self, read: Pending) {
        self.waiting.push_back(read);
    }

    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Takes all of them.
    pub(crate) fn release(&mut self) -> impl Iterator<Item = Pending> + use<> {
        core::mem::take(&mut self.waiting).into_iter()
    }

    /// Takes the next one whose time is up.
    pub(crate) fn expire(&mut self, now: Instant) -> Option<Pending> {
        self.waiting.pop_front_if(|read| read.deadline <= now)
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.waiting.front().map(|read| read.deadline)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::Incarnation;

    fn read(id: u64, deadline: u64) -> Pending {
        Pending {
            asked_by: AskedBy::Client(RequestId(id)),
            purpose: Purpose::Read(Read::Barrier, Principal::Unasked),
            since: Instant(0),
            deadline: Instant(deadline),
        }
    }

    fn ids(reads: &[Pending]) -> Vec<u64> {
        let id = |read: &Pending| match read.asked_by {
            AskedBy::Client(id) => id.0,
            AskedBy::Member(..) => panic!("no member asks here"),
        };
        reads.iter().map(id).collect()
    }

    #[test]
    fn one_round_confirms_what_was_gathered_before_it() {
        let mut reads = Reads::new(Incarnation(1));
        reads.gather(read(1, 9));
        reads.gather(read(2, 9));
        let first = reads.begin_round().expect("two reads wait");
        reads.gather(read(3, 9));
        let second = reads.begin_round().expect("one read waits");
        assert_ne!(first, second);
        reads.on_ready(ReadReady { context: first, index: Some(Index(7)) });
        assert!(reads.release(Index(6)).is_empty());
        assert_eq!(ids(&reads.release(Index(7))), [1, 2]);
        reads.on_ready(ReadReady { context: first, index: Some(Index(7)) });
        assert_eq!(reads.len(), 1, "an old context confirms nothing");
    }

    #[test]
    fn what_there_was_no_time_for_comes_first_next_time() {
        let mut reads = Reads::new(Incarnation(1));
        (1..=4).for_each(|id| reads.gather(read(id, 10 - id)));
        let round = reads.begin_round().expect("four reads wait");
        reads.on_ready(ReadReady { context: round, index: Some(Index(7)) });
        let mut released = reads.release(Index(7)).into_iter();
        assert_eq!(released.next().map(|read| read.deadline), Some(Instant(9)));
        reads.put_back(released);
        assert!(reads.has_left_over() && reads.len() == 3);
        assert_eq!(reads.deadline(), Some(Instant(6)));
        assert_eq!(ids(&reads.release(Index(0))), [4, 3, 2]);
        assert!(!reads.has_left_over() && reads.len() == 0);
    }

    #[test]
    fn a_failed_round_is_tried_again_until_time_is_up() {
        let mut reads = Reads::new(Incarnation(1));
        reads.gather(read(1, 9));
        let first = reads.begin_round().expect("a read waits");
        reads.gather(read(2, 11));
        reads.on_ready(ReadReady { context: first, index: None });
        assert!(reads.has_gathered());
        assert_eq!(reads.deadline(), Some(Instant(9)), "the older read is the first to give up");
        assert!(reads.expire(Instant(8)).is_empty());
        assert_eq!(ids(&reads.expire(Instant(9))), [1]);
        assert_eq!(ids(&reads.expire(Instant(11))), [2]);
        assert_eq!((reads.len(), reads.deadline()), (0, None));
    }
}
