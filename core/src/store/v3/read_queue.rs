//! A queue of long range reads of similar size that wait to begin. One request, a transaction, can have
//! several.
//!
//! Clients take turns: a request is ranked one round later for each request of its client that already
//! waits. Once a request has begun, its other reads come first.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};

use super::Queued;
use super::assembly::Hole;
use super::evaluation::Task;
use super::reading::Reading;
use crate::store::WorkId;

/// # Invariants
/// - `order` holds each of `requests` under its rank, and each has at least one read.
/// - `clients` counts the requests that were assigned to each client.
#[derive(Debug, Default)]
pub(super) struct ReadQueue {
    requests: BTreeMap<WorkId, Request>,
    order: BTreeSet<(u64, WorkId)>,
    clients: BTreeMap<u64, u64>,
    round: u64,
    reads: usize,
    /// The request of each read that is running.
    pub(super) running: VecDeque<WorkId>,
    /// The request whose read began last.
    pub(super) begun: Option<WorkId>,
}

#[derive(Debug)]
struct Request {
    rank: u64,
    client: Option<u64>,
    reads: VecDeque<(Hole, Reading)>,
}

impl ReadQueue {
    pub(super) fn push(&mut self, work: WorkId, hole: Hole, reading: Reading) {
        let new =
            || Request { rank: self.round + 1, client: None, reads: VecDeque::with_capacity(1) };
        let request = self.requests.entry(work).or_insert_with(new);
        request.reads.push_back((hole, reading));
        self.order.insert((request.rank, work));
        self.reads += 1;
    }

    /// Records a request's client, and ranks the request after that client's other waiting requests.
    pub(super) fn assign(&mut self, work: WorkId, client: u64) {
        if let Some(request) = self.requests.get_mut(&work).filter(|it| it.client.is_none()) {
            let ahead = self.clients.entry(client).or_default();
            self.order.remove(&(request.rank, work));
            (request.rank, request.client) = (request.rank + *ahead, Some(client));
            self.order.insert((request.rank, work));
            *ahead += 1;
        }
    }

    /// The request that has begun, if it has more to read.
    pub(super) fn unfinished(&self) -> Option<WorkId> {
        self.begun.filter(|begun| self.requests.contains_key(begun))
    }

    pub(super) fn first(&self) -> Option<WorkId> {
        let (_, first) = self.order.first()?;
        Some(self.unfinished().unwrap_or(*first))
    }

    pub(super) fn start(&mut self, work: WorkId) {
        self.running.push_back(work);
        self.begun = Some(work);
    }

    /// Starts the next read.
    pub(super) fn pop(&mut self) -> Option<Queued> {
        let work = self.first()?;
        let request = self.requests.get_mut(&work)?;
        let ((hole, reading), client) = (request.reads.pop_front()?, request.client.unwrap_or(0));
        self.reads -= 1;
        self.round = self.round.max(self.order.first()?.0);
        if request.reads.is_empty() {
            self.remove(work);
        }
        self.start(work);
        Some(Queued { work, hole, task: Task::Read(reading), client })
    }

    pub(super) fn remove(&mut self, work: WorkId) {
        let Some(request) = self.requests.remove(&work) else { return };
        self.order.remove(&(request.rank, work));
        self.reads -= request.reads.len();
        if let Some(client) = request.client
            && let Some(count @ 2..) = self.clients.remove(&client)
        {
            self.clients.insert(client, count - 1);
        }
    }

    /// The number of waiting reads.
    pub(super) fn len(&self) -> usize {
        self.reads
    }

    pub(super) fn readings(&self) -> impl Iterator<Item = &Reading> {
        self.requests.values().flat_map(|request| &request.reads).map(|(_, reading)| reading)
    }
}
