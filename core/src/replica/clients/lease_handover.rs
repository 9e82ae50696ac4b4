//! After a leadership transfer, the old leader sends its successor the remaining TTL of each lease.
//!
//! **A lease never expires early.** The times are read after the old leader has stepped down, so they include
//! every renewal that it confirmed. They are valid only in the very next term, so no other leader has
//! confirmed a renewal in between. The successor counts them from their arrival, and only for leases that it
//! has not renewed itself.
//!
//! The transfer does not wait for the times. A lease whose time does not arrive gets its full TTL, as after
//! any election.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::lease_clock::LeaseClock;
use crate::identity::MemberId;
use crate::raft::{Index, Term};
use crate::replica::{Effect, Effects, Message};
use crate::store::v3::{self, LeaseId};
use crate::time::{Duration, Instant};

/// The most leases in one message, and in one event-loop iteration on either side.
const BATCH_LEASES: usize = 2_048;
/// The messages that may wait at the successor.
const BATCHES_MAX: usize = 1_024;

/// The remaining times of some leases, at the end of a term.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LeaseTimes {
    /// The term that has ended.
    pub term: Term,
    /// The sender's applied index. A lease granted after it is a different lease, even if the ID is the same.
    applied: Index,
    /// Each lease, and its time.
    pub leases: Vec<(LeaseId, Duration)>,
}

/// A transfer that this leader has begun.
#[derive(Clone, Copy)]
struct Transfer {
    to: MemberId,
    term: Term,
    /// An election after this time is not considered a result of the transfer.
    until: Instant,
}

struct Sending {
    to: MemberId,
    clock: LeaseClock,
    last: Option<LeaseId>,
}

struct Receiving {
    from: MemberId,
    term: Term,
    /// The minimum time that each lease gets, because its holder could not renew it during the transfer.
    least: Duration,
    batches: VecDeque<LeaseTimes>,
}

/// Both sides of a handover.
#[derive(Default)]
pub(crate) struct LeaseHandover {
    transfer: Option<Transfer>,
    sending: Option<Sending>,
    receiving: Option<Receiving>,
}

impl LeaseHandover {
    /// This member, the leader of `term`, has begun a transfer.
    pub(crate) fn begin(&mut self, to: MemberId, term: Term, until: Instant) {
        self.transfer = Some(Transfer { to, term, until });
    }

    /// Takes the clock of a member that has stopped tracking leases and is now in `term`. Starts sending its
    /// times if a transfer was the cause.
    pub(super) fn on_clock_stopped(&mut self, now: Instant, term: Term, clock: LeaseClock) {
        let is_done =
            |it: &Transfer| it.term == clock.term() && it.term.next() == term && now < it.until;
        let transfer = self.transfer.take().filter(is_done);
        self.sending = transfer.map(|it| Sending { to: it.to, clock, last: None });
    }

    pub(super) fn is_sending(&self) -> bool {
        self.sending.is_some()
    }

    /// Sends the next batch, if there is one.
    pub(super) fn send(&mut self, effects: &mut Effects) {
        let Some(Sending { to, clock, last }) = &mut self.sending else { return };
        let leases = Vec::from_iter(clock.times(*last).take(BATCH_LEASES));
        let is_complete = leases.len() < BATCH_LEASES;
        if let Some((id, _)) = leases.last() {
            *last = Some(*id);
            let times = LeaseTimes { term: clock.term(), applied: clock.applied, leases };
            effects.push(Effect::Send(*to, Message::LeaseTimes(times)));
        }
        self.sending.take_if(|_| is_complete);
    }

    /// Prepares to receive times from the leader of `term`, which is about to transfer leadership here.
    pub(crate) fn expect(&mut self, from: MemberId, term: Term, least: Duration) {
        self.receiving = Some(Receiving { from, term, least, batches: VecDeque::new() });
    }

    /// Forgets a transfer that is too old for `term`. Returns whether lease times are expected in `term`.
    pub(super) fn is_expected_in(&mut self, term: Term) -> bool {
        self.receiving.take_if(|it| it.term.next() < term);
        self.receiving.as_ref().is_some_and(|it| it.term.next() == term)
    }

    pub(crate) fn receive(&mut self, from: MemberId, times: LeaseTimes) {
        if let Some(receiving) = &mut self.receiving
            && (receiving.from, receiving.term) == (from, times.term)
            && receiving.batches.len() < BATCHES_MAX
            && times.leases.len() <= BATCH_LEASES
        {
            receiving.batches.push_back(times);
        }
    }

    pub(super) fn has_received(&self) -> bool {
        self.receiving.as_ref().is_some_and(|it| !it.batches.is_empty())
    }

    /// Gives the new leader's clock the next batch that has arrived.
    pub(super) fn deliver(&mut self, clock: &mut LeaseClock, store: &v3::Store) {
        let Some(Receiving { least, batches, .. }) = &mut self.receiving else { return };
        let Some(times) = batches.pop_front().filter(|it| it.term.next() == clock.term()) else {
            return;
        };
        for (id, left) in times.leases {
            if let Some(lease) = store.lease(id).filter(|it| it.granted_at <= times.applied) {
                clock.inherit(id, lease, left.max(*least));
            }
        }
    }
}
