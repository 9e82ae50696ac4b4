//! Paces the transactions that compare many keys and write.
//!
//! No later entry is applied while such a transaction is evaluated. So a member proposes only a few at a
//! time, and other clients' writes enter the log between them, not behind all of them.

use std::collections::VecDeque;

use quorra_core::limits::{DELAYED_BYTES_MAX, LONG_READS_MAX};
use quorra_core::replica::{Request, RequestId};
use quorra_core::store::v3::Store;
use quorra_core::time::{Duration, Instant};

use super::accesses::{self, Operation};
use super::throttle::Held;

/// A transaction that compares fewer keys is not paced.
const KEYS_MIN: usize = 2_000;
/// No further transaction is proposed while those in flight compare this many keys in total.
const PROPOSED_KEYS_MAX: usize = 50_000;
/// A transaction that has waited this long is refused. The value is etcd's default request timeout.
const DELAY_MAX: Duration = Duration::from_secs(7);

#[derive(Debug, Default)]
pub(super) struct LongCompares {
    proposed: Vec<(RequestId, usize)>,
    /// In the order of arrival.
    waiting: VecDeque<Waiting>,
    bytes: usize,
    round: usize,
}

#[derive(Debug)]
struct Waiting {
    held: Held,
    keys: usize,
    client: u64,
    /// The lowest round is proposed first. A client's waiting transactions get successive rounds, so that
    /// clients take turns.
    round: usize,
    until: Instant,
}

/// How many keys a write compares, if it has to be paced.
pub(super) fn keys_of(request: &Request, store: &Store) -> Option<usize> {
    let (mut estimator, mut keys) = (store.estimator(), 0);
    if matches!(request.asked(), Request::Write(_)) {
        accesses::for_each(request, &mut |operation, _| {
            if let Operation::Compare(interval) = operation {
                keys += estimator.interval(interval);
            }
        });
    }
    (keys >= KEYS_MIN).then_some(keys)
}

impl LongCompares {
    /// Returns false if the queue is full.
    pub(super) fn push(&mut self, now: Instant, client: u64, keys: usize, held: Held) -> bool {
        let ahead = self.waiting.iter().filter(|it| it.client == client).count();
        if self.waiting.len() + ahead >= LONG_READS_MAX || self.bytes >= DELAYED_BYTES_MAX {
            return false;
        }
        self.bytes += held.bytes;
        let (round, until) = (self.round + ahead + 1, now + DELAY_MAX);
        self.waiting.push_back(Waiting { held, keys, client, round, until });
        true
    }

    /// The next transaction whose wait is over, and whether it may be proposed.
    pub(super) fn pop(
        &mut self,
        now: Instant,
        is_wanted: impl Fn(RequestId) -> bool,
    ) -> Option<(Held, bool)> {
        let oldest = self.waiting.front()?;
        self.proposed.retain(|(id, _)| is_wanted(*id));
        let has_room =
            self.proposed.iter().map(|(_, keys)| keys).sum::<usize>() < PROPOSED_KEYS_MAX;
        let position = match has_room {
            true => self.waiting.iter().enumerate().min_by_key(|(_, it)| it.round)?.0,
            false if oldest.until <= now => 0,
            false => return None,
        };
        let Waiting { held, keys, round, .. } = self.waiting.remove(position)?;
        self.bytes -= held.bytes;
        if has_room {
            self.round = round;
            self.proposed.push((held.id, keys));
        }
        Some((held, has_room))
    }

    /// Takes all waiting transactions, for a member that stops.
    pub(super) fn drain(&mut self) -> impl Iterator<Item = RequestId> + use<> {
        std::mem::take(self).waiting.into_iter().map(|it| it.held.id)
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.waiting.front().map(|oldest| oldest.until)
    }
}
