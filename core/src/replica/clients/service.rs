//! What clients ask: admitted, then proposed as a command, read, or given to a job.

use alloc::boxed::Box;

use bytes::Bytes;

use super::admission::Shortage;
use super::credentials::Unhashed;
use super::proposals::{self, Proposals, Way};
use super::reads::{AskedBy, Read};
use super::{admission, watches};
use crate::identity::MemberId;
use crate::raft::RoleName;
use crate::replica::life::duties;
use crate::replica::{
    Credential, Effect, Effects, Failure, Job, JobId, JobResult, Replica, Request, RequestId,
    Response,
};
use crate::store::alarm::{self, Alarm};
use crate::store::command::Body;
use crate::store::v3;
use crate::store::v3::auth::{Caller, Information, Refusal};
use crate::time::WallTime;

impl Replica {
    pub(crate) fn on_request(&mut self, id: RequestId, request: Request, effects: &mut Effects) {
        if let Request::V3Unwatch(number) = request {
            return watches::unwatch(id, number, self.machine.state_mut());
        }
        let reads = self.reads.len() + self.early.len() + self.leases.waiting();
        let works = self.machine.works() + self.jobs.len() + self.alarming.len();
        let waiting = self.proposals.writes.len() + reads + works;
        self.count_v2(&request);
        if let Some(failure) = admission::refuse_any(&self.admission_view(waiting), &request) {
            return self.reply(id, Err(failure), effects);
        }
        match request {
            Request::ByClient { credential, request } => {
                self.on_call(id, (credential, *request), false, effects);
            }
            login @ Request::V3LogIn { .. } => self.on_log_in(id, login),
            request => self.admit(id, request, None, effects),
        }
    }

    /// Begins what is asked, on behalf of a caller of v3 if one had to say who he is.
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
            Request::V2Write(write) => self.write(Some(id), user, Body::V2(write), effects),
            Request::V3Write(write) => self.write(Some(id), user, Body::V3(write), effects),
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
            Request::ChangeAlarm(change) => {
                self.write(Some(id), user, Body::Alarm(change), effects);
            }
            Request::ChangeDowngrade(change) => {
                self.write(Some(id), user, Body::Downgrade(change), effects);
            }
            Request::LeaseGrant { lease, ttl } => {
                let grant = self.lease_grant(lease, ttl);
                self.write(Some(id), user, grant, effects);
            }
            Request::LeaseRevoke(lease) => {
                let revocation = Body::LeaseRevoke { lease, expired: None };
                self.write(Some(id), user, revocation, effects);
            }
            Request::ShareKey(key) => self.write(Some(id), user, Body::ClusterKey(key), effects),
            Request::ChangeMembership(change) => {
                self.write(Some(id), user, Body::Membership(change), effects);
            }
            Request::TransferLeadership(target) => self.transfer(id, target, effects),
            Request::Secret(length) => {
                effects.push(Effect::Job(self.jobs.begin(id), Job::Secret(length)));
            }
            // The leader is asked for the time alone.
            question @ Request::LeaseTime { .. } => self.read(id, question, effects),
            read => match caller {
                None => self.read(id, read, effects),
                Some(caller) => {
                    let (credential, request) = (Credential::Known(caller), Box::new(read));
                    self.read(id, Request::ByClient { credential, request }, effects);
                }
            },
        }
    }

    /// Answers when the target leads.
    fn transfer(&mut self, id: RequestId, target: MemberId, effects: &mut Effects) {
        let now = self.now.monotonic;
        match self.raft.transfer(now, Some(target), &mut self.out) {
            Err(_) => self.reply(id, Err(Failure::BadTransferee), effects),
            Ok(()) if target == self.member => self.reply(id, Ok(Response::Done), effects),
            Ok(()) => {
                let until = proposals::deadline(self.now, &self.options);
                self.handovers.push((id, target, until));
            }
        }
    }

    /// The quota is used up: the whole cluster takes nothing that grows until somebody has made room
    /// and says so (etcd). Whoever asked is told so once all can see the alarm.
    fn raise_no_space(&mut self, id: RequestId, effects: &mut Effects) {
        self.alarming.push((id, proposals::deadline(self.now, &self.options)));
        self.tell_no_space(effects);
    }

    /// Raises the alarm, if somebody waits for it; and tells them when it is raised.
    pub(crate) fn tell_no_space(&mut self, effects: &mut Effects) {
        if self.alarming.is_empty() {
            return;
        }
        let alarm = Alarm { kind: alarm::Kind::NoSpace, member: self.member };
        if self.machine.state().alarms().iter().any(|raised| raised == alarm) {
            self.duties.alarm_raised();
            for (request, _) in core::mem::take(&mut self.alarming) {
                self.reply(request, Err(Failure::NoSpace), effects);
            }
        } else if self.duties.raises_alarm(self.now.monotonic) {
            self.write_own(Body::Alarm(alarm::Change::Raise(alarm)), effects);
        }
    }

    /// etcd looks up its auth switch in the store for each keys request, and counts that.
    fn count_v2(&mut self, request: &Request) {
        let asked = request.asked();
        if matches!(asked, Request::V2Write(_) | Request::V2Get { .. } | Request::V2Watch(_)) {
            self.machine.state_mut().v2_mut().count_auth_read();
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

    /// The cluster's time: a leader makes it, everybody else only reads it.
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

    /// The table of waiting clients, and what proposing needs beside it.
    pub(crate) fn way<'a>(&'a mut self, effects: &'a mut Effects) -> (&'a mut Proposals, Way<'a>) {
        let time = self.keep_time();
        let Self { now, member, options, raft, peers, proposals, machine, storage, .. } = self;
        let shortage = Shortage {
            log_is_full: storage.is_full(),
            space_is_short: storage.is_short(),
            memory_is_short: self.memory_is_short,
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
            shortage,
            has_waited,
            effects,
        };
        (proposals, way)
    }

    /// Proposes a command, or passes it on, on behalf of a user as a command has it. Without a request
    /// nobody waits for it.
    pub(crate) fn write(
        &mut self,
        request: Option<RequestId>,
        user: Bytes,
        body: Body,
        effects: &mut Effects,
    ) {
        let (proposals, mut way) = self.way(effects);
        if let Some((request, failure)) = proposals.begin(request, user, body, &mut way) {
            self.reply(request, Err(failure), effects);
        }
    }

    /// The same on the member's own behalf.
    pub(crate) fn write_own(&mut self, body: Body, effects: &mut Effects) {
        let is_judged = matches!(body, Body::V3(_) | Body::Alarm(_));
        let user = if is_judged { Caller::Member.encode() } else { Bytes::new() };
        self.write(None, user, body, effects);
    }

    pub(crate) fn read(&mut self, id: RequestId, request: Request, effects: &mut Effects) {
        let linearizable = admission::is_linearizable(&request);
        if !linearizable && self.shows_state() {
            return self.answer(id, &request, effects);
        }
        let read = self.new_read(AskedBy::Client(id), request);
        if matches!(read.request, Request::LeaseTime { .. }) {
            self.ask_lease(read);
        } else if linearizable {
            self.reads.gather(read);
        } else {
            self.early.push(read);
        }
    }

    /// A read that begins now.
    pub(crate) fn new_read(&self, asked_by: AskedBy, request: Request) -> Read {
        let deadline = proposals::deadline(self.now, &self.options);
        Read { asked_by, request, since: self.now.monotonic, deadline }
    }

    /// Answers a read whose round is over, and that the state is new enough for.
    pub(crate) fn answer_read(&mut self, read: Read, effects: &mut Effects) {
        match read.asked_by {
            AskedBy::Client(id) if !read.is_of_known() => {
                self.begin_late(id, read.request, effects);
            }
            AskedBy::Client(id) if !matches!(read.request, Request::LeaseTime { .. }) => {
                self.answer(id, &read.request, effects);
            }
            _ => self.answer_lease(read, effects),
        }
    }

    /// Answers a read from the applied state.
    pub(crate) fn answer(&mut self, id: RequestId, request: &Request, effects: &mut Effects) {
        if let Err(refusal) = self.judge_read(request) {
            return self.refuse(id, request, refusal, effects);
        }
        let claim = request.claim();
        let outcome = match request.asked() {
            Request::V2Watch(watch) => Ok(self.watch(id, watch, claim)),
            Request::V3Watch { number, interval } => {
                let caller = request.caller().unwrap_or(&Caller::Nobody);
                let watched = (*number, interval.clone());
                Ok(self.watches.watch(id, watched, caller, self.machine.state_mut()))
            }
            Request::V3AuthQuery(query) => {
                let caller = request.caller().unwrap_or(&Caller::Nobody);
                let answer = self.machine.state().v3_auth().answer(caller, query);
                if let Ok(answer) = &answer {
                    self.machine.state_mut().v3_mut().visit(answer.len());
                }
                let refused = |refusal| Response::V3(Err(v3::Error::Auth(refusal)));
                Ok(answer.map_or_else(refused, Response::V3Auth))
            }
            Request::Permission(_) => Ok(Response::Done),
            Request::Members { .. } => {
                let members = self.machine.state().membership().members.values();
                Ok(Response::Members(members.cloned().collect()))
            }
            Request::Alarms(kind) => {
                let alarms = self.machine.state().alarms().iter();
                let wanted = alarms.filter(|alarm| kind.is_none_or(|kind| alarm.kind == kind));
                Ok(Response::Alarms(wanted.collect()))
            }
            Request::CheckDowngrade(target) => {
                // A cluster that has just begun is about to be told its version: this one.
                let own = duties::cluster_version_of(&self.options.version);
                let state = self.machine.state();
                let version = state.cluster_version().unwrap_or(&own);
                Ok(Response::Downgrade(state.downgrade().check(Some(version), target)))
            }
            Request::Leases => {
                let leases = self.list_leases();
                self.machine.state_mut().v3_mut().visit(leases.len());
                Ok(Response::Leases(leases))
            }
            Request::Barrier | Request::CaughtUp => Ok(Response::Done),
            store_read => match self.machine.read(id, store_read, claim) {
                Some(outcome) => outcome,
                None => return,
            },
        };
        self.reply(id, outcome, effects);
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
            (_, JobResult::Bearer(bearer)) => self.on_bearer(id, bearer, effects),
            (_, result) => self.on_credentials(id, result, effects),
        }
    }

    pub(crate) fn on_cancel(&mut self, id: RequestId) {
        self.jobs.cancel(id);
        self.handovers.retain(|(waiting, ..)| *waiting != id);
        self.alarming.retain(|(waiting, _)| *waiting != id);
        self.watches.close(id, self.machine.state_mut());
        self.machine.cancel(id);
        self.credentials.cancel(id);
        self.sessions.cancel(id);
    }
}
