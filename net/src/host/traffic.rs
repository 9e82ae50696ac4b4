//! Counts the requests of all APIs for `quorractl top`, which shows the busiest keys, prefixes or clients.
//! Each run of `top` is a *measurement*, and may count only a weighted sample of the requests.
//!
//! Nothing here runs for a request unless a measurement is active.

use std::cell::RefCell;
use std::rc::{Rc, Weak};

use quorra_core::replica::{Reply, Request, RequestId};
use quorra_core::store::command::Body;
use quorra_core::store::v3::Store;

use super::accesses::{self, Operation};
use super::cost::{self, Cost};
use super::watch_counts::WatchCounts;
use crate::api::Call;
use crate::statistics::{Access, Measurements, Phase, Traffic};

const WATCHERS_PER_TICK: usize = 1_000;
/// Operations of one transaction that are counted.
const OPERATIONS_MAX: usize = 128;

/// What was counted for a request, so that it can be recounted as denied if authorization fails.
#[derive(Debug, Default)]
pub(super) struct Samples {
    counted: Vec<Sample>,
    /// The request has operations that `top` counts, even if sampling has skipped it.
    has_operations: bool,
}

#[derive(Debug)]
struct Sample {
    traffic: Weak<RefCell<Traffic>>,
    name: Box<[u8]>,
    written: Option<usize>,
    weight: u64,
}

impl Samples {
    #[cold]
    pub(super) fn count(
        top: &Measurements,
        (id, call, request): (RequestId, &Call, &Request),
        client: &str,
        store: &Store,
    ) -> Self {
        let accesses = accesses_of(request);
        let without_keys =
            changes_no_keys(request).then_some(Access { key: &[], written: Some(0) });
        let written: usize =
            accesses.iter().filter_map(|it| Some(it.key.len() + it.written?)).sum();
        let mut counted = Vec::new();
        for shared in top.traffic.borrow().iter() {
            let mut traffic = shared.borrow_mut();
            let Some(weight) = traffic.sample() else { continue };
            let without_keys = without_keys.filter(|_| traffic.is_by_client());
            for access in accesses.iter().chain(&without_keys) {
                traffic.count(id, client, *access, weight);
                let name = traffic.name(client, access.key).into();
                counted.push(Sample {
                    traffic: Rc::downgrade(shared),
                    name,
                    written: access.written,
                    weight,
                });
            }
            if cost::is_limited(call, request, store)
                && let Some(load) = traffic.load_of_client(client)
            {
                let cost = Cost::of_request(request, store);
                load.cost += weight * cost.keys;
                // Only one branch of a transaction was counted above. Add the other's bytes, so that the
                // client's load matches what a rate limit would charge.
                load.bytes += weight * cost.bytes.saturating_sub(written as u64);
            }
        }
        top.note_reads();
        Self { counted, has_operations: !accesses.is_empty() || without_keys.is_some() }
    }

    #[cold]
    pub(super) fn deny(self, top: &Measurements, client: &str) {
        if !self.has_operations {
            top.traffic.borrow().iter().for_each(|it| it.borrow_mut().count_denial(client));
        }
        for Sample { traffic, name, written, weight } in self.counted {
            if let Some(traffic) = traffic.upgrade() {
                traffic.borrow_mut().deny(client, Access { key: &name, written }, weight);
            }
        }
    }
}

#[cold]
pub(super) fn count_reply(top: &Measurements, id: RequestId, reply: &Reply) {
    for traffic in top.traffic.borrow().iter() {
        traffic.borrow_mut().count_answer(id, || Cost::of_reply(reply).bytes as usize);
    }
    top.note_reads();
}

/// Counts a login as a write of its user, who is known only once it has succeeded.
#[cold]
pub(super) fn count_login(top: &Measurements, id: RequestId, user: &str) {
    for traffic in top.traffic.borrow().iter() {
        let mut traffic = traffic.borrow_mut();
        if traffic.is_by_client()
            && let Some(weight) = traffic.sample()
        {
            traffic.count(id, user, Access { key: &[], written: Some(0) }, weight);
        }
    }
}

/// Adds the cost of one part of a streamed list of keys to the load of its client.
#[cold]
pub(super) fn count_piece(top: &Measurements, client: &str, cost: Cost) {
    for traffic in top.traffic.borrow().iter() {
        if let Some(load) = traffic.borrow_mut().load_of_client(client) {
            load.cost += cost.keys;
            load.bytes += cost.bytes;
        }
    }
}

/// For each measurement that has finished counting requests, counts the next batch of watchers.
pub(super) fn count_watchers(top: &Measurements, by_client: &WatchCounts, store: &Store) {
    top.forget_ended();
    for traffic in top.traffic.borrow().iter() {
        let mut traffic = traffic.borrow_mut();
        let Phase::Watchers(last) = traffic.phase else { continue };
        traffic.phase = Phase::Done;
        if traffic.is_by_client() {
            by_client.for_each(|client, watches| traffic.count_watchers(client, &[], watches));
            continue;
        }
        for (watcher, interval) in store.watchers_behind(last).take(WATCHERS_PER_TICK) {
            traffic.count_watchers("", Operation::Watch(interval).bounds().0, 1);
            traffic.phase = Phase::Watchers(Some(watcher));
        }
    }
}

/// Whether a request takes a log entry without naming keys. It counts as a write of its client.
fn changes_no_keys(request: &Request) -> bool {
    matches!(
        request.asked(),
        Request::LeaseGrant { .. }
            | Request::Write(Body::LeaseRevoke { .. })
            | Request::V3Auth { .. }
    )
}

/// The key accesses to count. A transaction's outcome is not known yet, so its first non-empty branch counts.
/// If both are empty, its comparisons count as reads.
fn accesses_of(request: &Request) -> Vec<Access<'_>> {
    let mut lists: [Vec<_>; 3] = Default::default();
    accesses::for_each(request, &mut |operation, branch| {
        let list = match operation {
            Operation::Watch(_) | Operation::V2Watch(_) | Operation::Browse(_) => return,
            Operation::Compare(_) => &mut lists[2],
            _ => &mut lists[usize::from(branch == Some(false))],
        };
        if list.len() < OPERATIONS_MAX {
            list.push(Access { key: operation.bounds().0, written: operation.written() });
        }
    });
    lists.into_iter().find(|list| !list.is_empty()).unwrap_or_default()
}
