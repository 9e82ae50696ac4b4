//! Drives the state machine: applies committed entries, collects their outcomes, and runs long work in
//! slices.
//!
//! A *turn* is one event-loop iteration, and a *slice* is the part of a long operation that runs in one turn.
//! A *placeholder* is a state without keys, used while a received snapshot is loaded.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::clients::writes::Writes;
use super::life::reports::Hashes;
use super::long_reads::LongReads;
use super::{Failure, LeaseTime, RequestId, Response};
use crate::limits;
use crate::raft::{Index, Position, Raft};
use crate::store::alarm;
use crate::store::command::Body;
use crate::store::v2::ListingId;
use crate::store::v3::LeaseId;
use crate::store::{Outcome, Session, State, WorkId};
use crate::time::{Duration, Instant};

/// A finished request and its result.
pub(super) type Settled = (RequestId, Result<Response, Failure>);

/// The requests that wait for sliced work.
///
/// # Invariants
/// - `requests` and `works` are inverses of each other.
#[derive(Default)]
struct Works {
    requests: BTreeMap<WorkId, RequestId>,
    works: BTreeMap<RequestId, WorkId>,
    /// The first work ID that `take_new_work` has not returned yet, so that no client is assigned to it.
    unassigned: u64,
    reads: LongReads,
}

impl Works {
    fn add(&mut self, work: WorkId, request: RequestId) {
        self.requests.insert(work, request);
        self.works.insert(request, work);
    }

    /// Removes finished work, and returns the request that waited for it.
    fn finish(&mut self, work: WorkId) -> Option<RequestId> {
        let request = self.requests.remove(&work)?;
        self.works.remove(&request);
        self.reads.remove(request);
        Some(request)
    }

    /// Removes a cancelled request, and returns its work.
    fn cancel(&mut self, request: RequestId) -> Option<WorkId> {
        let work = self.works.remove(&request)?;
        self.requests.remove(&work);
        self.reads.remove(request);
        Some(work)
    }
}

/// # Invariants
/// - `applied` never decreases, and never passes what is committed and durable here.
/// - All unfinished work that a request waits for is in `works`.
pub(super) struct Machine {
    state: State,
    applied: Position,
    /// Bounds what this member may have served before its restart. The state has caught up once it has
    /// applied this index, or any entry of a later term.
    recovered: Position,
    caught_up: bool,
    hashes: Hashes,
    works: Works,
    /// States that snapshots have replaced. They are freed one slice at a time.
    replaced: Vec<State>,
    /// Leases granted or revoked since the last `take_changed_leases`, in the term of the last applied entry.
    changed_leases: Vec<LeaseId>,
    /// Logins and token invalidations since the last `take_sessions`.
    sessions: Vec<Session>,
    /// The v3 operations that completed in the last turn.
    operations: Vec<Operation>,
    administered: Vec<Body>,
    /// The name and start time of each operation that spans several turns.
    begun: BTreeMap<WorkId, (&'static str, Instant)>,
}

/// A v3 command that this member has applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Operation {
    /// etcd's name for the operation.
    pub name: &'static str,
    /// Whether it succeeded. A compacted-revision error also counts as success.
    pub succeeded: bool,
    /// How long it took. Zero if it finished in the turn in which it began.
    pub took: Duration,
}

impl Machine {
    /// `recovered` combines the index of the last entry on disk that may have changed the state with the
    /// member's newest term.
    pub(super) fn new(state: State, applied: Position, recovered: Position) -> Self {
        let caught_up = applied.index >= recovered.index;
        Self {
            state,
            applied,
            recovered,
            caught_up,
            hashes: Hashes::default(),
            works: Works::default(),
            replaced: Vec::new(),
            changed_leases: Vec::new(),
            sessions: Vec::new(),
            operations: Vec::new(),
            administered: Vec::new(),
            begun: BTreeMap::new(),
        }
    }

    pub(super) fn state(&self) -> &State {
        &self.state
    }

    pub(super) fn into_state(self) -> State {
        self.state
    }

    pub(super) fn state_mut(&mut self) -> &mut State {
        &mut self.state
    }

    pub(super) fn applied(&self) -> Position {
        self.applied
    }

    /// The number of requests that wait for sliced work, plus the open v2 listings.
    pub(super) fn works(&self) -> usize {
        self.works.requests.len() + self.state.v2().listings()
    }

    pub(super) fn take_new_work(&mut self) -> Vec<RequestId> {
        let new = self.works.requests.range(WorkId(self.works.unassigned)..);
        if let Some((last, _)) = new.clone().next_back() {
            self.works.unassigned = last.0 + 1;
        }
        new.map(|(_, request)| *request).collect()
    }

    pub(super) fn assign_work(&mut self, request: RequestId, client: u64) {
        if let Some(work) = self.works.works.get(&request) {
            self.state.v3_mut().assign(*work, client);
            self.works.reads.assign(request, client);
        }
    }

    /// The highest index that reads can see. An entry that is still being applied in slices is not visible.
    pub(super) fn readable_index(&self) -> Index {
        let applied = self.applied.index;
        if self.state.is_blocked() { applied.previous() } else { applied }
    }

    /// Whether the state is at least as new as anything this member served before its restart.
    pub(super) fn has_caught_up(&self) -> bool {
        self.caught_up && !self.state.is_blocked()
    }

    /// The state's hashes at the newest indexes where members compare them.
    pub(super) fn hashes(&self) -> Vec<(Index, u64)> {
        let index = self.applied.index;
        self.hashes.with(self.state.hash().map(|hash| (index, hash)))
    }

    /// Like `has_caught_up`, but also true while the newest entry is still being applied in slices.
    pub(super) fn has_applied_enough(&self) -> bool {
        self.caught_up
    }

    /// Whether there are entries to apply or slices to run.
    pub(super) fn has_work(&self, raft: &Raft) -> bool {
        self.state.has_work()
            || !self.replaced.is_empty()
            || self.applied.index < raft.applicable_index()
    }

    /// Applies committed, durable entries up to the turn's budget, and runs one slice of long work. Returns
    /// whether the membership changed.
    ///
    /// # Errors
    /// The index of an entry that this version cannot decode.
    pub(super) fn apply(
        &mut self,
        now: Instant,
        raft: &mut Raft,
        writes: &mut Writes,
        settled: &mut Vec<Settled>,
    ) -> Result<bool, Index> {
        // Entries that a leader has truncated were never committed, so no client has seen them.
        self.recovered.index = self.recovered.index.min(raft.last().index);
        self.caught_up |= self.applied.index >= self.recovered.index;
        if self.caught_up {
            self.state.v3_mut().remember_hashes();
        }
        self.operations.clear();
        self.administered.clear();
        let mut membership_changed = false;
        let (mut bytes, mut directories) = (0, 0);
        let until = self.state.v3().visited() + limits::APPLY_KEYS_PER_TURN;
        // A put with `ignore_value` copies more bytes than its entry has, so the store's growth is limited
        // too.
        let grown = self.state.v3().bytes() + limits::APPLY_BYTES_PER_TURN as u64;
        for _ in 0..limits::APPLY_ENTRIES_PER_TURN {
            self.note_hash();
            let next = self.applied.index.next();
            let stop = next > raft.applicable_index()
                || bytes >= limits::APPLY_BYTES_PER_TURN
                || self.state.v3().bytes() >= grown
                || directories >= limits::APPLY_DIRECTORIES_PER_TURN
                || self.state.v3().visited() >= until
                || self.state.is_blocked();
            if stop {
                break;
            }
            let entry = raft.entry(next).expect("what is not applied stays in memory").clone();
            if self.state.has_to_wait(&entry.payload) {
                break;
            }
            let applied = self.state.apply(&entry).map_err(|_| next)?;
            bytes += entry.payload.len() + applied.outcome.quoted_bytes();
            directories += applied.directories;
            // Forget lease changes of earlier terms. A new leader must treat those leases as inherited, not
            // as just granted, even if it applies their grants only now.
            if entry.term != self.applied.term {
                self.changed_leases.clear();
            }
            self.changed_leases.extend(applied.lease);
            // Replayed logins create no tokens: as in etcd, clients must authenticate again after a restart.
            self.sessions.extend(applied.session.filter(|_| next > self.recovered.index));
            if let Some(body) = applied.administered.filter(|_| next > self.recovered.index) {
                self.administered.push(*body);
            }
            self.applied = Position { term: entry.term, index: next };
            let in_later_term = entry.term > self.recovered.term;
            self.caught_up |= next >= self.recovered.index || in_later_term;
            membership_changed |= applied.configuration.is_some();
            raft.applied(next, applied.configuration);
            let request = applied.identity.and_then(|identity| writes.applied(identity)).flatten();
            if let Some(name) = applied.operation {
                self.note(now, name, &applied.outcome, request.is_some());
            }
            self.settle(request, applied.outcome, settled);
        }
        self.work(now, settled);
        Ok(membership_changed)
    }

    /// The v3 operations that completed in the last turn.
    pub(super) fn operations(&self) -> &[Operation] {
        &self.operations
    }

    /// See [`super::Replica::administered`].
    pub(super) fn administered(&self) -> &[Body] {
        &self.administered
    }

    fn note(&mut self, now: Instant, name: &'static str, outcome: &Outcome, is_waited_for: bool) {
        match outcome {
            Outcome::Later(work) if is_waited_for => drop(self.begun.insert(*work, (name, now))),
            outcome => {
                let (succeeded, took) = (outcome.has_succeeded(), Duration::ZERO);
                self.operations.push(Operation { name, succeeded, took });
            }
        }
    }

    /// Takes the leases that were granted or revoked since the last call.
    pub(super) fn take_changed_leases(&mut self) -> Vec<LeaseId> {
        core::mem::take(&mut self.changed_leases)
    }

    /// Takes the logins and token invalidations since the last call.
    pub(super) fn take_sessions(&mut self) -> Vec<Session> {
        core::mem::take(&mut self.sessions)
    }

    fn note_hash(&mut self) {
        let index = self.applied.index;
        if self.hashes.lack(index)
            && let Some(hash) = self.state.hash()
        {
            self.hashes.note(index, hash);
        }
    }

    fn settle(&mut self, request: Option<RequestId>, outcome: Outcome, settled: &mut Vec<Settled>) {
        match (request, outcome) {
            (Some(request), Outcome::Later(work)) => {
                self.works.add(work, request);
            }
            (None, Outcome::Later(work)) => self.state.cancel(work),
            (Some(request), outcome) => settled.push((request, response(outcome))),
            (None, _) => {}
        }
    }

    /// Runs one slice of long work.
    fn work(&mut self, now: Instant, settled: &mut Vec<Settled>) {
        self.replaced.pop_if(State::dismantle);
        if !self.state.has_work() && !self.state.has_lent() {
            return;
        }
        while (self.works.requests.len() > limits::LONG_READS_MAX
            || self.state.v3().reads_waiting() >= limits::LONG_READS_WITHIN_MAX)
            && let Some(read) = self.works.reads.next_to_refuse()
        {
            self.cancel(read);
            settled.push((read, Err(Failure::TooManyRequests)));
        }
        for (work, outcome) in self.state.work() {
            if let Some((name, since)) = self.begun.remove(&work) {
                let (succeeded, took) = (outcome.has_succeeded(), now.since(since));
                self.operations.push(Operation { name, succeeded, took });
            }
            if let Some(request) = self.works.finish(work) {
                settled.push((request, response(outcome)));
            }
        }
    }

    /// Converts a read's outcome to its result. Returns `None` if the read continues in slices.
    pub(super) fn settle_read(
        &mut self,
        id: RequestId,
        outcome: Outcome,
    ) -> Option<Result<Response, Failure>> {
        // Admit more than the limit for now. The next slice refuses the excess fairly, once the clients of
        // these reads are known.
        let factor = if self.works.reads.has_clients() { 2 } else { 1 };
        match outcome {
            Outcome::Later(work)
                if self.works.requests.len() >= factor * limits::LONG_READS_MAX
                    || self.state.v3().reads_waiting()
                        >= factor * limits::LONG_READS_WITHIN_MAX =>
            {
                self.state.cancel(work);
                Some(Err(Failure::TooManyRequests))
            }
            Outcome::Later(work) => {
                self.works.add(work, id);
                self.works.reads.add(id);
                None
            }
            outcome => Some(response(outcome)),
        }
    }

    /// Releases the work or listing of a request whose client has gone, or has its whole response.
    pub(super) fn cancel(&mut self, request: RequestId) {
        self.state.v2_mut().end_listing(ListingId(request.0));
        if let Some(work) = self.works.cancel(request) {
            self.begun.remove(&work);
            self.state.cancel(work);
        }
    }

    /// Whether a received snapshot can be loaded now: the state is a placeholder, and the old state is freed.
    pub(super) fn awaits_load(&self) -> bool {
        self.state.is_placeholder() && self.replaced.is_empty()
    }

    /// Replaces the placeholder by the state that it stood for.
    pub(super) fn on_loaded(&mut self, mut state: State) {
        assert!(self.awaits_load() && self.works() == 0, "nothing is read from a placeholder");
        state.succeed(&mut self.state);
        self.state = state;
    }

    /// Replaces the state with a snapshot. Returns the requests whose work on the old state is lost.
    pub(super) fn replace(&mut self, mut state: State, at: Position) -> Vec<RequestId> {
        assert!(at.index > self.applied.index, "a snapshot only moves the state forward");
        state.succeed(&mut self.state);
        self.replaced.push(core::mem::replace(&mut self.state, state));
        self.applied = at;
        self.hashes = Hashes::default();
        self.begun.clear();
        self.caught_up |= at.index >= self.recovered.index || at.term > self.recovered.term;
        core::mem::take(&mut self.works).requests.into_values().collect()
    }
}

fn response(outcome: Outcome) -> Result<Response, Failure> {
    match outcome {
        Outcome::V2(outcome) => Ok(Response::V2(outcome)),
        Outcome::V2Listing(listing) => Ok(Response::V2Listing(listing)),
        Outcome::V2Auth(outcome) => Ok(Response::V2Auth(outcome)),
        Outcome::V3(outcome) => Ok(Response::V3(outcome)),
        Outcome::V3Auth(answer) => Ok(Response::V3Auth(answer)),
        Outcome::Alarmed(alarm::Kind::NoSpace) => Err(Failure::NoSpace),
        Outcome::Alarmed(alarm::Kind::Corrupt) => Err(Failure::Corrupt),
        Outcome::Importing => Err(Failure::Importing),
        Outcome::Maintenance(told) => Ok(Response::Maintenance(told)),
        Outcome::LeaseGranted { lease, ttl } => {
            let remaining = i64::try_from(ttl).unwrap_or(i64::MAX);
            Ok(Response::Lease(Some(LeaseTime { lease, ttl, remaining })))
        }
        Outcome::Members(Ok(members)) => Ok(Response::Members(members)),
        Outcome::Members(Err(refusal)) => Err(Failure::Membership(refusal)),
        Outcome::Done => Ok(Response::Done),
        Outcome::Later(_) => unreachable!("unfinished work has no outcome yet"),
    }
}
