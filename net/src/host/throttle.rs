//! Enforces the rate limits of clients.
//!
//! Each identity (a user, a certificate's name or an IP address) has a *meter*, which holds the time at which
//! its past requests are paid off at the allowed rate. Each request moves that time forward by its cost, and
//! the next one may begin once it is at most `BURST` away.
//!
//! Until then the request waits in a bounded queue, because etcd's Go client does not retry "too many
//! requests". A request that is refused here was never proposed.

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use quorra_core::limits::{DELAYED_BYTES_MAX, DELAYED_REQUESTS_MAX};
use quorra_core::replica::{Failure, Read, Request, RequestId};
use quorra_core::store::State;
use quorra_core::store::client_limits::Limit;
use quorra_core::time::{Duration, Instant};

use super::cost::Cost;
use crate::statistics::KEYS_PER_REQUEST;
use crate::statistics::Throttled;

/// An idle client may use the allowance of this much time in one burst.
const BURST: Duration = Duration::from_millis(100);
/// A request that has waited this long is refused.
const DELAY_MAX: Duration = Duration::from_secs(5);
/// However large a request was, it blocks its client no longer than this.
const DEBT_MAX: Duration = Duration::from_secs(60);
/// The most concurrent reads of a client whose bytes per second are limited. A read is charged only when its
/// reply shows its size, so more of them could overshoot the limit by far.
const READS_MAX: usize = 4;
const RELEASED_PER_TURN: usize = 256;
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// A request that the replica has not seen yet.
#[derive(Debug)]
pub(super) struct Held {
    pub(super) id: RequestId,
    pub(super) request: Request,
    /// The memory that it takes.
    pub(super) bytes: usize,
}

/// A request that may begin, or must be refused.
pub(super) type Verdict = (Held, Result<Charge, Failure>);

#[derive(Debug, Default)]
pub(super) struct Throttle {
    meters: BTreeMap<Box<str>, Rc<Meter>>,
    /// The delayed requests of each identity. No queue is empty.
    queues: BTreeMap<Box<str>, Queue>,
    bytes: usize,
    next_sweep: Instant,
}

#[derive(Debug, Default)]
struct Meter {
    limit: Cell<Limit>,
    /// When the past usage is paid off: under the limit on requests, and under the limit on bytes.
    paid_at: Cell<[Instant; 2]>,
    /// Counts the unanswered reads: each holds a clone of this `Rc`.
    reads: Rc<()>,
}

#[derive(Debug)]
struct Queue {
    meter: Rc<Meter>,
    /// Each with the time at which it is refused.
    requests: VecDeque<(Instant, Held)>,
    bytes: usize,
}

/// Held by an admitted request, so that the cost of its response can be added to the meter later.
#[derive(Debug)]
pub(super) struct Charge {
    meter: Rc<Meter>,
    read: Option<Rc<()>>,
}

impl Charge {
    pub(super) fn add(&mut self, now: Instant, cost: Cost) {
        self.read = None;
        self.meter.add(now, cost);
    }
}

impl Meter {
    /// Sets the limit. If it has changed, past usage is forgotten.
    fn set(&self, limit: Limit) {
        if self.limit.replace(limit) != limit {
            self.paid_at.take();
        }
    }

    fn paid_at(&self) -> Instant {
        let [requests, bytes] = self.paid_at.get();
        requests.max(bytes)
    }

    /// When the next request may begin. None while `READS_MAX` makes it wait for the reply to a read.
    fn opens_at(&self) -> Option<Instant> {
        let is_busy = self.limit.get().bytes > 0 && Rc::strong_count(&self.reads) > READS_MAX;
        (!is_busy).then(|| self.paid_at() - BURST)
    }

    fn add(&self, now: Instant, cost: Cost) {
        let pay = |paid_at: Instant, amount: u64, rate: u64| {
            let nanos = amount.saturating_mul(1_000_000_000).checked_div(rate).unwrap_or(0);
            (paid_at.max(now) + Duration::from_nanos(nanos)).min(now + DEBT_MAX)
        };
        let (limit, [requests, bytes]) = (self.limit.get(), self.paid_at.get());
        let keys = limit.requests.saturating_mul(KEYS_PER_REQUEST);
        self.paid_at.set([pay(requests, cost.keys, keys), pay(bytes, cost.bytes, limit.bytes)]);
    }

    fn admit(self: &Rc<Self>, now: Instant, held: Held, state: &State) -> Verdict {
        self.add(now, Cost::of_request(&held.request, state.v3()));
        let is_read = matches!(
            held.request.asked(),
            Request::Read(Read::V3Range { .. } | Read::V3ReadTxn { .. } | Read::V2Get { .. })
        );
        (held, Ok(Charge { meter: Rc::clone(self), read: is_read.then(|| Rc::clone(&self.reads)) }))
    }
}

impl Throttle {
    /// Admits or refuses a request of an identity that has a limit. None if the request was queued instead.
    pub(super) fn offer(
        &mut self,
        now: Instant,
        (identity, limit): (&str, Limit),
        held: Held,
        state: &State,
    ) -> Option<Verdict> {
        let meter = self.meters.entry(identity.into()).or_default();
        meter.set(limit);
        let (count, bytes) =
            self.queues.get(identity).map_or((0, 0), |it| (it.requests.len(), it.bytes));
        if count == 0 && meter.opens_at().is_some_and(|at| at <= now) {
            return Some(meter.admit(now, held, state));
        }
        // An identity's waiting requests may take at most half of the queue memory that other identities
        // leave free.
        if count >= DELAYED_REQUESTS_MAX || self.bytes + bytes + 2 * held.bytes > DELAYED_BYTES_MAX
        {
            return Some((held, Err(Failure::TooManyRequests)));
        }
        let new = || Queue { meter: Rc::clone(meter), requests: VecDeque::new(), bytes: 0 };
        let queue = self.queues.entry(identity.into()).or_insert_with(new);
        queue.bytes += held.bytes;
        self.bytes += held.bytes;
        queue.requests.push_back((now + DELAY_MAX, held));
        None
    }

    /// Takes the requests whose wait is over, and drops those that are no longer wanted.
    pub(super) fn release(
        &mut self,
        now: Instant,
        state: &State,
        counts: &mut Throttled,
        is_wanted: impl Fn(RequestId) -> bool,
    ) -> Vec<Verdict> {
        let mut released = Vec::new();
        if self.meters.is_empty() {
            return released;
        }
        self.queues.retain(|identity, Queue { meter, requests, bytes }| {
            let (name, limit) = state.client_limits().applying_to(identity).unwrap_or_default();
            meter.set(limit);
            while released.len() < RELEASED_PER_TURN {
                let is_open = meter.opens_at().is_some_and(|at| at <= now);
                let next = requests
                    .pop_front_if(|(until, it)| is_open || *until <= now || !is_wanted(it.id));
                let Some((_, held)) = next else { break };
                *bytes -= held.bytes;
                self.bytes -= held.bytes;
                match is_wanted(held.id) {
                    true if is_open => released.push(meter.admit(now, held, state)),
                    true => {
                        counts.count_refusal(now, name);
                        released.push((held, Err(Failure::TooManyRequests)));
                    }
                    false => {}
                }
            }
            !requests.is_empty()
        });
        if self.next_sweep <= now {
            self.next_sweep = now + SWEEP_INTERVAL;
            self.meters.retain(|_, meter| Rc::strong_count(meter) > 1 || meter.paid_at() > now);
        }
        released
    }

    /// Takes all waiting requests, for a member that stops.
    pub(super) fn drain(&mut self) -> impl Iterator<Item = RequestId> + use<> {
        std::mem::take(self)
            .queues
            .into_values()
            .flat_map(|it| it.requests)
            .map(|(_, held)| held.id)
    }

    /// When [`Self::release`] has something to do.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let of = |it: &Queue| Some(it.requests.front()?.0.or_earlier(&[it.meter.opens_at()]));
        self.queues.values().filter_map(of).min()
    }
}
