//! Dispatches client requests: each is admitted, and then proposed as a command, served as a read, or run as
//! a job.

use bytes::Bytes;

use super::admission::Shortage;
use super::credentials::Unhashed;
use super::proposals::{self, Forwarded, Proposals, Way};
use super::reads::{AskedBy, Pending, Principal, Purpose};
use super::{admission, watches};
use crate::identity::{Incarnation, MemberId};
use crate::raft::{RoleName, Term};
use crate::replica::{
    Credential, Effect, Effects, Failure, Job, JobId, JobResult, LeaderReason, Read, Replica,
    Request, RequestId, Response,
};
use crate::store::alarm::{self, Alarm};
use crate::store::command::{Body, Guard};
use crate::store::v2::{Event, ListingId, Path};
use crate::store::v3::auth::{Caller, Information, Refusal};
use crate::store::{Maintenance, Outcome, v3};
use crate::time::WallTime;

impl Replica {
    pub(crate) fn on_request(&mut self, id: RequestId, request: Request, effects: &mut Effects) {
        let reads =
            self.reads.len() + self.early.len() + self.leases.waiting() + self.source_reads.len();
        let works = self.machine.works() + self.jobs.len() + self.alarming.len();
        let waiting = self.proposals.writes.len() + reads + works + self.levels.waiting();
        self.count_v2(&request);
        if let Some(failure) = admission::refuse_any(&self.admission_view(waiting), &request) {
            return self.reply(id, Err(failure), effects);
        }
        if self.is_stalled() && request.needs_new_entries() && !request.is_own_revocation() {
            return self.reply(id, Err(Failure::NoLeader), effects);
        }
        self.admit(id, request, None, effects);
    }

    /// Admits and dispatches a request. `caller` is the v3 caller, if the client had to be identified.
    pub(crate) fn admit(
        &mut self,
        id: RequestId,
        request: Request,
        caller: Option<Caller>,
        effects: &mut Effects,
    ) {
        if let Some(failure) = admission::refuse(&self.admission_view(0), &request) {
            if failure == Failure::NoSpace {
                return self.raise_no_space(id, effects);
            }
            return self.reply(id, Err(failure), effects);
        }
        let user = caller.as_ref().map_or_else(Bytes::new, Caller::encode);
        match request {
            Request::Read(read) => {
                self.read(id, read, caller.map_or(Principal::Unasked, Principal::V3), effects);
            }
            Request::Write(body) => self.write(Some(id), user, body, effects),
            Request::ByClient { credential, request } => {
                self.on_call(id, (credential, *request), false, effects);
            }
            Request::OnBehalf { claim, request } => self.on_behalf(id, claim, *request, effects),
            Request::V2Auth { change, password } => {
                self.change_auth(id, change, password, None, effects);
            }
            Request::V3Auth { change, password } => {
                let unhashed = Unhashed { body: Body::V3Auth(change), user };
                self.hash_and_write(id, unhashed, password, effects);
            }
            Request::Authenticate { user, password, asker } => {
                self.authenticate(id, user, password, asker, effects);
            }
            Request::Publish { name, client_urls } => {
                let body = Body::Publish { member: self.member, name, client_urls };
                self.write(Some(id), user, body, effects);
            }
            Request::LeaseGrant { lease, ttl } => {
                let grant = self.lease_grant(lease, ttl);
                self.write(Some(id), user, grant, effects);
            }
            Request::TransferLeadership(target) => self.transfer(id, target, effects),
            Request::Secret(length) => {
                effects.push(Effect::Job(self.jobs.begin(id), Job::Secret(length)));
            }
            Request::FinalizeUpgrade => self.finalize_upgrade(id, effects),
            Request::Backup => {
                let is_due = self.backups.as_mut().is_some_and(|backups| backups.hurry());
                self.reply(id, is_due.then_some(Response::Done).ok_or(Failure::NotLeader), effects);
            }
            Request::LeaseTime { .. } if self.is_importing() => {
                self.reply(id, Err(Failure::Importing), effects);
            }
            Request::LeaseTime { lease, renews } => {
                let question = Purpose::LeaseTime { lease, renews };
                self.ask_lease(self.new_read(AskedBy::Client(id), question));
            }
            Request::V3LogIn { user, password, asker } => {
                self.on_log_in(id, Purpose::LogIn(user, password, asker));
            }
            Request::V3Unwatch(number) => watches::unwatch(id, number, self.machine.state_mut()),
            // A request with a caller has already passed the permission check in `judge_early`.
            Request::Permission(_) if caller.is_some() => {
                self.reply(id, Ok(Response::Done), effects);
            }
            Request::Permission(_) => self.on_call(id, (Credential::None, request), false, effects),
        }
    }

    /// Starts a leadership transfer. The reply is sent once the target leads.
    fn transfer(&mut self, id: RequestId, target: MemberId, effects: &mut Effects) {
        match self.hand_over_to(Some(target), LeaderReason::Operator, effects) {
            Err(_) => self.reply(id, Err(Failure::BadTransferee), effects),
            Ok(()) if target == self.member => self.reply(id, Ok(Response::Done), effects),
            Ok(()) => {
                let until = proposals::deadline(self.now, &self.options);
                self.handovers.push((id, target, until));
            }
        }
    }

    /// Handles a request that exceeds the quota. As in etcd, the NOSPACE alarm makes the whole cluster refuse
    /// to add data until it is disarmed. The request fails once the alarm is applied.
    fn raise_no_space(&mut self, id: RequestId, effects: &mut Effects) {
        self.alarming.push((id, proposals::deadline(self.now, &self.options)));
        self.tell_no_space(effects);
    }

    /// Proposes the NOSPACE alarm if requests wait for it, and fails them once it is applied.
    pub(crate) fn tell_no_space(&mut self, effects: &mut Effects) {
        if self.alarming.is_empty() {
            return;
        }
        let alarm = Alarm { kind: alarm::Kind::NoSpace, member: self.member };
        if self.machine.state().alarms().iter().any(|raised| raised == alarm) {
            self.periodic_proposals.alarm_raised();
            for (request, _) in core::mem::take(&mut self.alarming) {
                self.reply(request, Err(Failure::NoSpace), effects);
            }
        } else if self.periodic_proposals.raises_alarm(self.now.monotonic) {
            self.write_own(Body::Alarm(alarm::Change::Raise(alarm)), effects);
        }
    }

    /// Counts one extra read in the v2 statistics for each keys request. That matches etcd, which reads its
    /// auth-enabled flag from the v2 store each time.
    fn count_v2(&self, request: &Request) {
        if let Request::Write(Body::V2(_)) | Request::Read(Read::V2Get { .. } | Read::V2Watch(_)) =
            request.asked()
        {
            self.machine.state().v2().count_auth_read();
        }
    }

    pub(crate) fn admission_view(&self, waiting: usize) -> admission::View<'_> {
        admission::View {
            now: self.now.monotonic,
            options: &self.options,
            state: self.machine.state(),
            member: self.member,
            peers: &self.peers,
            raft: &self.raft,
            waiting,
            memory_is_short: self.memory_is_short,
            stopping: self.stopping_since.is_some(),
        }
    }

    /// The cluster time: the clock that timestamps commands and expires v2 TTLs. The leader maintains it, and
    /// other members only read it.
    pub(crate) fn keep_time(&mut self) -> WallTime {
        let Self { now, raft, machine, clock, .. } = self;
        if raft.role() != RoleName::Leader {
            return clock.read(*now);
        }
        clock.keep(*now, || {
            let is_applied = machine.applied().index == raft.last().index;
            is_applied && machine.state().v2().next_deadline().is_none()
        })
    }

    /// Splits the replica into its pending proposals and the context needed to propose.
    pub(crate) fn way<'a>(&'a mut self, effects: &'a mut Effects) -> (&'a mut Proposals, Way<'a>) {
        let (time, short_of_memory) = (self.keep_time(), self.short_of_memory().next());
        let (awaits_import, awaits_key) = (self.awaits_import(), self.awaits_key());
        let names_term = self.raft.leader().is_some_and(|it| self.shares_level_four(it));
        let Self { now, member, options, raft, peers, proposals, machine, storage, .. } = self;
        let shortage = Shortage {
            spare_log_bytes: storage.spare_log_bytes(),
            space_is_short: storage.is_short(),
            short_of_memory,
        };
        let (now, member, membership) = (*now, *member, machine.state().membership());
        let has_waited = false;
        let way = Way {
            now,
            time,
            member,
            options,
            raft,
            peers,
            membership,
            level: machine.state().level(),
            store: machine.state().v3(),
            shortage,
            awaits_import,
            awaits_key,
            has_waited,
            names_term,
            effects,
        };
        (proposals, way)
    }

    /// Proposes or forwards a command. `user` is the encoded caller, and `request` is `None` if no client
    /// waits for the outcome.
    pub(crate) fn write(
        &mut self,
        request: Option<RequestId>,
        user: Bytes,
        body: Body,
        effects: &mut Effects,
    ) {
        let is_closed = self.is_importing() && body.is_client_write();
        let refusal = self.levels.refuse(&body, self.machine.state());
        let told = match refusal.or_else(|| is_closed.then_some(Failure::Importing)) {
            Some(failure) => request.map(|request| (request, failure)),
            None => {
                let (proposals, mut way) = self.way(effects);
                proposals.begin(request, user, body, &mut way)
            }
        };
        if let Some((request, failure)) = told {
            self.reply(request, Err(failure), effects);
        }
    }

    /// Proposes or forwards a command on the member's own behalf.
    pub(crate) fn write_own(&mut self, body: Body, effects: &mut Effects) {
        let is_judged = !matches!(body.guard(), Guard::Open);
        let user = if is_judged { Caller::Member.encode() } else { Bytes::new() };
        self.write(None, user, body, effects);
    }

    /// Handles a command that a follower has forwarded. If `term` is set, it may be appended only in that
    /// term.
    pub(crate) fn on_forward(
        &mut self,
        from: MemberId,
        term: Option<Term>,
        payload: Bytes,
        effects: &mut Effects,
    ) {
        let until = proposals::deadline(self.now, &self.options);
        let (proposals, mut way) = self.way(effects);
        proposals.on_forward(Forwarded { from, term, payload, until }, &mut way);
    }

    /// A command that this member forwarded was refused.
    pub(crate) fn on_refusal(
        &mut self,
        from: MemberId,
        term: Option<Term>,
        (incarnation, counter): (Incarnation, u64),
        failure: Failure,
        effects: &mut Effects,
    ) {
        let writes = &mut self.proposals.writes;
        if incarnation != writes.incarnation() || !writes.was_submitted_in(counter, term) {
            return;
        }
        let again_at = self.now.monotonic + self.options.raft.heartbeat_interval;
        if let Some((request, failure)) =
            self.proposals.on_refusal(from, (counter, failure), again_at)
        {
            self.reply(request, Err(failure), effects);
        }
    }

    /// Answers a read as soon as the state is new enough for it.
    pub(crate) fn read(&mut self, id: RequestId, read: Read, by: Principal, effects: &mut Effects) {
        let linearizable = read.is_linearizable();
        if !linearizable && self.shows_state() {
            return self.answer(id, &read, &by, effects);
        }
        let read = self.new_read(AskedBy::Client(id), Purpose::Read(read, by));
        if linearizable { self.reads.gather(read) } else { self.early.push(read) }
    }

    /// The fast path of a [`Read::V2Get`] without quorum, for a small file while v2 auth is disabled. If it
    /// returns `None`, the caller must send an ordinary request.
    #[must_use]
    pub fn v2_file(&self, path: &Path) -> Option<Event> {
        let runs = self.stopping_since.is_none() && !self.stopped;
        let serves = runs && self.shows_state();
        serves.then(|| self.machine.state().v2().get_file(path)).flatten()
    }

    /// A read that begins now.
    pub(crate) fn new_read(&self, asked_by: AskedBy, purpose: Purpose) -> Pending {
        let deadline = proposals::deadline(self.now, &self.options);
        Pending { asked_by, purpose, since: self.now.monotonic, deadline }
    }

    /// Continues a pending read, now that the applied state is new enough for it.
    pub(crate) fn answer_read(&mut self, pending: Pending, effects: &mut Effects) {
        if let Some(pending) = self.await_source(pending) {
            self.answer_current_read(pending, effects);
        }
    }

    /// Like `answer_read`, but does not wait for a live import to catch up with the etcd cluster that it
    /// copies.
    pub(crate) fn answer_current_read(&mut self, pending: Pending, effects: &mut Effects) {
        use AskedBy::Client;
        match pending {
            Pending { purpose: Purpose::LeaseTime { lease, renews }, .. } => {
                self.answer_lease(pending, lease, renews, effects);
            }
            Pending { asked_by: AskedBy::Member(_, number), purpose: Purpose::Backup, .. } => {
                self.on_backup_barrier(number, effects);
            }
            // Unreachable in practice: peers forward only lease requests.
            Pending { asked_by: AskedBy::Member(..), .. }
            | Pending { purpose: Purpose::Backup, .. } => {}
            Pending { asked_by: Client(id), purpose: Purpose::Read(read, by), .. } => {
                self.answer(id, &read, &by, effects);
            }
            Pending {
                asked_by: Client(id),
                purpose: Purpose::Identify { credential, request, is_late },
                ..
            } => {
                if !request.is_write() || self.proposals.unidentified.remove(&id) {
                    self.on_call(id, (credential, *request), is_late, effects);
                }
            }
            Pending {
                asked_by: Client(id), purpose: Purpose::LogIn(user, given, asker), ..
            } => {
                // The login may have been cancelled.
                if let Some(wanted) = self.sessions.end_wait(id) {
                    self.log_in(id, (user, given, asker), wanted, effects);
                }
            }
        }
    }

    /// Answers a read from the applied state.
    fn answer(&mut self, id: RequestId, read: &Read, by: &Principal, effects: &mut Effects) {
        assert!(!self.is_loading_snapshot(), "reads wait until the state has its keys");
        if let Err(refusal) = self.judge_read(read, by.caller()) {
            return self.refuse_read(id, read, refusal, effects);
        }
        if self.import_forbids(read) {
            return self.reply(id, Err(Failure::Importing), effects);
        }
        let state = self.machine.state_mut();
        let outcome = match read {
            Read::V3Range { range, .. } => state.range(range),
            Read::V3ReadTxn { txn, .. } => state.read_txn(txn),
            Read::V3Hash { revision } => state.hash_history(*revision),
            Read::V2Get { get, .. } => state.v2_get(ListingId(id.0), get, by.claim()),
            Read::LeaseKeys(lease) => state.lease_keys(*lease),
            Read::V3AuthQuery(query) => match state.v3_auth().answer(by.caller(), query) {
                Ok(answer) => {
                    state.v3_mut().visit(answer.len());
                    Outcome::V3Auth(answer)
                }
                Err(refusal) => Outcome::V3(Err(v3::Error::Auth(refusal))),
            },
            Read::Members { .. } => {
                Outcome::Members(Ok(state.membership().members.values().cloned().collect()))
            }
            Read::Alarms(kind) => {
                let alarms = self.alarms().into_iter();
                let wanted = alarms.filter(|alarm| kind.is_none_or(|kind| alarm.kind == kind));
                Outcome::Maintenance(Maintenance::Alarms(wanted.collect()))
            }
            Read::CheckDowngrade(target) => {
                let version = self.spoken_version();
                let checked = self.machine.state().downgrade().check(Some(&version), target);
                Outcome::Maintenance(Maintenance::Downgrade(checked))
            }
            Read::Barrier | Read::CaughtUp => Outcome::Done,
            Read::V2Watch(watch) => {
                let opened = self.watch(id, watch, by.claim());
                return self.reply(id, Ok(opened), effects);
            }
            Read::V3Watch { number, interval } => {
                let opened =
                    self.watches.watch(id, (*number, interval.clone()), by.caller(), state);
                return self.reply(id, Ok(opened), effects);
            }
            Read::Leases => {
                let leases = self.list_leases();
                self.machine.state_mut().v3_mut().visit(leases.len());
                return self.reply(id, Ok(Response::Leases(leases)), effects);
            }
        };
        if let Some(told) = self.machine.settle_read(id, outcome) {
            self.reply(id, told, effects);
        }
    }

    pub(crate) fn on_job(&mut self, id: JobId, result: JobResult, effects: &mut Effects) {
        match (self.jobs.finish(id), result) {
            (Some(request), JobResult::Secret(secret)) => {
                self.reply(request, Ok(Response::Secret(secret)), effects);
            }
            (Some(request), JobResult::Token(token)) => {
                let signed = token.ok_or(v3::Error::Auth(Refusal::NoSigningKey));
                let told = signed.map(|token| Response::V3Auth(Information::Token(token)));
                let told = told.unwrap_or_else(|error| Response::V3(Err(error)));
                self.reply(request, Ok(told), effects);
            }
            (_, JobResult::Backup(done)) => self.on_backup_done(id, done, effects),
            (_, JobResult::Import(next)) => self.on_import_next(id, next, effects),
            (_, JobResult::Bearer(bearer)) => self.on_bearer(id, bearer, effects),
            (_, result) => self.on_credentials(id, result, effects),
        }
    }

    pub(crate) fn on_cancel(&mut self, id: RequestId) {
        self.jobs.cancel(id);
        self.proposals.writes.withdraw(id);
        self.proposals.unidentified.remove(&id);
        self.levels.cancel(id);
        self.handovers.retain(|(waiting, ..)| *waiting != id);
        self.alarming.retain(|(waiting, _)| *waiting != id);
        self.watches.close(id, self.machine.state_mut());
        self.machine.cancel(id);
        self.credentials.cancel(id);
        self.sessions.cancel(id);
    }
}
