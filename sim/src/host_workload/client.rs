//! Workload clients: each sends requests over a connection to one member, and records the outcomes in
//! the history.
//!
//! The history is the list of all operations, for the checkers. An actor is a simulated client of any kind. A
//! seat is a machine's index.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::BytesMut;
use quorra_core::replica::{Read, Request, Response};
use quorra_core::store::command::Body;
use quorra_core::store::v2::ErrorKind;
use quorra_net::host::Listener;

use super::liveness::FAST_SILENCE;
use super::{Actor, HostWorld, leases, v2, v3 as words};
use crate::callers;
use crate::chance::{Chance, nanos};
use crate::check::refusals::{self, Failed};
use crate::check::{Rule, Verdict};
use crate::coverage::Rare;
use crate::disturbances;
use crate::fleet::step::Traffic;
use crate::history::{Operation, Outcome};
use crate::http::habits::Habits;
use crate::http::http1;
use crate::http::protocol::{Exchanged, Talk};
use crate::http::talk::{Call, Fields, Heard, Token};
use crate::remedy;
use crate::wires::{Owner, WireId};
use crate::world::{Step, World};

/// Which API a client speaks, and over which protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dialect {
    /// Keys, members and health over HTTP/1.1.
    V2,
    /// gRPC over HTTP/2.
    V3,
    /// The v3 API's JSON gateway over HTTP/1.1.
    Gateway,
}

impl Dialect {
    /// Encodes the request, or returns `None` if this dialect does not support it.
    fn call(self, request: &Request) -> Option<Call> {
        let v3 = matches!(
            request,
            Request::Read(Read::V3Range { .. })
                | Request::Read(Read::V3ReadTxn { .. })
                | Request::Write(Body::V3(_))
        );
        match self {
            Self::V2 => {
                let said = !v3 && leases::question(request).is_none();
                said.then(|| v2::call(request))
            }
            Self::V3 => {
                let is_lease = leases::question(request).is_some();
                let said = v3 || is_lease || matches!(request, Request::Read(Read::Members { .. }));
                said.then(|| words::call(request))
            }
            Self::Gateway => words::gateway_call(request),
        }
    }
}

/// A call that is not answered yet.
#[derive(Debug)]
struct Open {
    operation: usize,
    request: Request,
    /// The client's deadline. Without faults there is none, and it waits as long as bytes keep flowing.
    until: Option<u64>,
    is_streamed: bool,
    /// The highest v3 revision and v2 index that the member had returned before this call began.
    told: (i64, u64),
    status: u16,
    fields: Fields,
    body: BytesMut,
}

/// A connection from a client's side.
#[derive(Debug)]
pub(super) struct Line {
    pub(super) seat: usize,
    pub(super) wire: WireId,
    pub(super) talk: Talk,
    /// The member accepts no more calls on this connection.
    last: bool,
    calls: BTreeMap<Token, Open>,
    /// When a byte last went either way, or a call began on the idle connection.
    active_at: u64,
}

/// A client of one dialect.
#[derive(Debug)]
pub(super) struct Client {
    pub(super) dialect: Dialect,
    /// How many responses showed that the member serves requests.
    pub(super) served: usize,
    /// The maximum number of calls in flight.
    depth: usize,
    pub(super) line: Option<Line>,
    /// If set, the client only connects to this seat, and only sends requests that must succeed.
    pub(super) probes: Option<usize>,
    /// The client only sends the leader the requests that free space or disarm an alarm.
    frees_space: bool,
    asked: Token,
}

impl Client {
    pub(super) fn draw(chance: &mut Chance) -> Self {
        let dialects = [Dialect::V2, Dialect::V2, Dialect::V3, Dialect::V3, Dialect::Gateway];
        let (dialect, depth) = (chance.pick(&dialects), chance.pick(&[1, 1, 2, 5]));
        Self { dialect, served: 0, depth, line: None, probes: None, frees_space: false, asked: 0 }
    }

    /// A client that checks whether the member at `seat` serves writes.
    pub(super) fn probing(seat: usize, dialect: Dialect) -> Self {
        let (probes, frees_space) = (Some(seat), false);
        Self { dialect, served: 0, depth: 1, line: None, probes, frees_space, asked: 0 }
    }

    pub(super) fn freeing_space() -> Self {
        Self { probes: None, frees_space: true, ..Self::probing(0, Dialect::V3) }
    }
}

impl HostWorld {
    /// Sets the actor's timer to a random delay of at most `most`.
    pub(super) fn rest(&mut self, actor: usize, most: Duration) {
        let wait = self.fleet.chance.between(1, nanos(most).max(1));
        self.wait(actor, self.fleet.now + wait);
    }

    /// Sets the actor's timer, and invalidates its previous one.
    pub(super) fn wait(&mut self, actor: usize, until: u64) {
        self.epochs[actor] += 1;
        self.fleet.set_timer(until, actor, self.epochs[actor]);
    }

    /// Handles the expiry of an actor's timer.
    pub(super) fn on_actor(&mut self, actor: usize) -> Verdict {
        match &self.actors[actor] {
            Actor::Client(_) => self.on_client(actor),
            Actor::Watcher(_) => self.on_watcher(actor),
            Actor::V3Watcher(_) => self.on_v3_watcher(actor),
            Actor::Tenant(_) => self.on_tenant(actor),
            Actor::Administrator(_) => self.on_administrator(actor),
            Actor::Hostile(_) => {
                self.on_hostile(actor);
                Ok(())
            }
            Actor::Operator(_) => {
                self.on_operator(actor);
                Ok(())
            }
        }
    }

    /// Handles an actor's connection becoming established, readable, writable or broken.
    pub(super) fn on_actor_wire(&mut self, actor: usize, wire: WireId) -> Verdict {
        match &self.actors[actor] {
            Actor::Client(client) => {
                if client.line.as_ref().is_some_and(|line| line.wire == wire) {
                    self.converse(actor)?;
                }
                Ok(())
            }
            Actor::Watcher(_) | Actor::V3Watcher(_) | Actor::Administrator(_) => self.listen(actor),
            Actor::Tenant(_) => self.on_tenant_wire(actor),
            Actor::Hostile(_) => {
                self.on_hostile_wire(actor, wire);
                Ok(())
            }
            Actor::Operator(_) => {
                self.on_operator_wire(actor, wire);
                Ok(())
            }
        }
    }

    /// Begins a connection to a member.
    pub(super) fn call_up(&mut self, actor: usize, seat: usize, listener: Listener) -> WireId {
        let place = self.fleet.machines.len() + actor;
        let owner = Owner::Client(actor);
        let wire = self.fleet.wires.dial((place, owner), (seat, Owner::Member(seat, 0)), listener);
        self.fleet.trace.record(self.fleet.now, &Traffic::Calls { client: actor, seat, wire });
        wire
    }

    fn client(&mut self, actor: usize) -> &mut Client {
        match &mut self.actors[actor] {
            Actor::Client(client) => client,
            _ => unreachable!("actors keep their kind"),
        }
    }

    /// The leader's seat, and the next request that frees space or disarms an alarm, if one is needed.
    pub(super) fn next_remedy(&self) -> Option<(usize, Request)> {
        let leader = self.fleet.leader().filter(|_| self.tenants.is_none())?;
        let step = remedy::next_step(
            self.fleet.machines[leader].replica()?,
            self.fleet.swarm.knobs.quota_bytes,
        )?;
        Some((leader, step))
    }

    fn on_client(&mut self, actor: usize) -> Verdict {
        let now = self.fleet.now;
        self.check_line(actor)?;
        let frees_space = self.client(actor).frees_space;
        // While faults are injected, space is freed slowly, so that stores stay full for a while.
        if frees_space && self.open_calls(actor) == 0 {
            self.leave(actor);
            if self.next_remedy().is_none()
                || self.fleet.troubled && self.fleet.chance.per_mille(700)
            {
                self.rest(actor, Duration::from_millis(300));
                return Ok(());
            }
            self.open_line(actor);
        }
        let client = self.client(actor);
        if client.line.is_none() {
            if !self.fleet.troubled && self.client(actor).probes.is_none() {
                return Ok(());
            }
            self.open_line(actor);
            self.rest(actor, Duration::from_secs(3));
            return Ok(());
        }
        let late: Vec<Token> = client
            .line
            .iter()
            .flat_map(|line| &line.calls)
            .filter(|(_, open)| open.until.is_some_and(|until| until <= now))
            .map(|(token, _)| *token)
            .collect();
        for token in late {
            self.give_up(actor, token);
        }
        self.ask_more(actor);
        self.converse(actor)?;
        if self.client(actor).line.is_some()
            && self.fleet.troubled
            && self.fleet.chance.per_mille(15)
        {
            self.leave(actor);
        }
        self.plan(actor);
        Ok(())
    }

    /// Handles a connection that has been silent for too long during a call. That breaks a rule if the member
    /// still has it open. Otherwise the client disconnects.
    fn check_line(&mut self, actor: usize) -> Verdict {
        let Some((operation, seat, wire, since)) = self.patient_call(actor) else { return Ok(()) };
        let Operation { call, request, .. } = &self.history.operations()[operation];
        if self.may_await_download(request, since) {
            return Ok(());
        }
        self.check_silence((*call, seat, wire), since)?;
        if self.fleet.now >= self.silence_ends(since) {
            self.leave(actor);
        }
        Ok(())
    }

    /// The oldest call without a deadline: its operation, seat, connection, and time of last activity.
    fn patient_call(&mut self, actor: usize) -> Option<(usize, usize, WireId, u64)> {
        let line = self.client(actor).line.as_ref()?;
        let open = line.calls.values().find(|open| open.until.is_none())?;
        Some((open.operation, line.seat, line.wire, line.active_at))
    }

    /// Schedules the client's next timer.
    fn plan(&mut self, actor: usize) {
        let think =
            self.fleet.now + self.fleet.chance.between(1, nanos(self.fleet.swarm.think_max));
        let look = self.fleet.now + FAST_SILENCE / 4;
        let client = self.client(actor);
        let full = client.line.as_ref().filter(|line| line.calls.len() >= client.depth);
        let due =
            full.and_then(|line| line.calls.values().map(|it| it.until.unwrap_or(look)).min());
        self.wait(actor, due.unwrap_or(think).max(self.fleet.now + 1));
    }

    fn open_line(&mut self, actor: usize) {
        let seat = if self.client(actor).frees_space {
            self.fleet.leader()
        } else {
            self.client(actor).probes
        };
        let seat = seat.unwrap_or_else(|| self.fleet.chance.index(self.fleet.machines.len()));
        let wire = self.call_up(actor, seat, Listener::Client);
        let (habits, active_at) = (Habits::draw(&mut self.fleet.chance), self.fleet.now);
        let client = self.client(actor);
        let talk = match client.dialect {
            Dialect::V3 => Talk::http2(habits),
            _ => Talk::Http1(http1::Talk::default()),
        };
        client.line =
            Some(Line { seat, wire, talk, last: false, calls: BTreeMap::new(), active_at });
    }

    /// Sends requests until the client has `depth` calls in flight.
    fn ask_more(&mut self, actor: usize) {
        loop {
            let probes = self.client(actor).probes.is_some();
            let frees_space = self.client(actor).frees_space;
            if !self.fleet.troubled && !probes && !frees_space {
                return;
            }
            let client = self.client(actor);
            if probes && client.served > 0 {
                return;
            }
            let (dialect, depth) = (client.dialect, client.depth);
            let Some(line) = &client.line else { return };
            if line.calls.len() >= depth || line.last {
                return;
            }
            let (seat, token) = (line.seat, client.asked);
            client.asked += 1;
            let (request, call) = match self.next_remedy().filter(|_| frees_space) {
                Some((_, request)) => (request.clone(), words::call(&request)),
                None if frees_space => return,
                None => self.question(dialect, probes),
            };
            if matches!(request, Request::Write(Body::Alarm(_))) {
                self.fleet.trace.sometimes(Rare::QuotaFreed);
            }
            let stream = words::stream_call(&request)
                .filter(|_| dialect == Dialect::V3 && self.fleet.chance.per_mille(400));
            let (is_streamed, call) = (stream.is_some(), stream.unwrap_or(call));
            let operation = self.history.begin(seat, self.fleet.now, request.clone());
            let number = self.history.operations()[operation].call;
            self.fleet
                .trace
                .record(self.fleet.now, &Step::Asked { seat, call: number, request: &request });
            let (now, patience) =
                (self.fleet.now, self.fleet.chance.between(300_000_000, 12_000_000_000));
            let open = Open {
                operation,
                request,
                until: (!self.is_undisturbed()).then_some(now + patience),
                is_streamed,
                told: self.fleet.machines[seat].told,
                status: 0,
                fields: Vec::new(),
                body: BytesMut::new(),
            };
            if let Some(line) = &mut self.client(actor).line {
                if line.calls.is_empty() {
                    line.active_at = now;
                }
                line.talk.ask(token, &call);
                line.calls.insert(token, open);
            }
        }
    }

    /// Draws a request that the dialect supports.
    fn question(&mut self, dialect: Dialect, probes: bool) -> (Request, Call) {
        let newest = self.fleet.machines.iter().map(|member| member.told.0).max().unwrap_or(0);
        loop {
            let request = match (probes, dialect) {
                (true, Dialect::V2) => self.workload.v2_probe(),
                (true, _) => self.workload.probe(),
                (false, _) => self.workload.draw(newest),
            };
            if let Some(call) = dialect.call(&request) {
                return match &mut self.callers {
                    Some(callers) if dialect == Dialect::V2 => {
                        let request = match probes {
                            true => callers::as_root(request),
                            false => callers.speak_over_http(request),
                        };
                        let authorization = callers.authorization(&request);
                        let call = Call { authorization, ..v2::call(&request) };
                        (request, call)
                    }
                    _ => (request, call),
                };
            }
        }
    }

    /// Writes pending output, and handles all available input.
    fn converse(&mut self, actor: usize) -> Verdict {
        while let Actor::Client(Client { line: Some(line), .. }) = &mut self.actors[actor] {
            let unsent = line.talk.output().len();
            let exchanged = line.talk.exchange(
                line.wire,
                &mut self.fleet.wires,
                &mut self.fleet.trace.coverage,
            )?;
            if matches!(exchanged, Exchanged::Heard(_)) || line.talk.output().len() < unsent {
                line.active_at = self.fleet.now;
            }
            match exchanged {
                Exchanged::Heard(parts) => {
                    for heard in parts {
                        self.on_heard(actor, heard)?;
                    }
                }
                Exchanged::Nothing => return Ok(()),
                Exchanged::Over => {
                    self.check_dropped(actor, None)?;
                    self.hang_up(actor);
                }
            }
        }
        Ok(())
    }

    fn on_heard(&mut self, actor: usize, heard: Heard) -> Verdict {
        let Some(line) = &mut self.client(actor).line else { return Ok(()) };
        match heard {
            Heard::Head(token, status, fields) => {
                if let Some(open) = line.calls.get_mut(&token) {
                    (open.status, open.fields) = (status, fields);
                }
            }
            Heard::Body(token, bytes) => {
                if let Some(open) = line.calls.get_mut(&token) {
                    open.body.extend_from_slice(&bytes);
                }
            }
            Heard::End(token, trailers) => return self.on_answer(actor, token, &trailers),
            Heard::Cancelled(token) => {
                self.check_dropped(actor, Some(token))?;
                self.give_up(actor, token);
            }
            Heard::Last => line.last = true,
        }
        Ok(())
    }

    fn on_answer(&mut self, actor: usize, token: Token, trailers: &Fields) -> Verdict {
        let client = self.client(actor);
        let dialect = client.dialect;
        let Some(line) = &mut client.line else { return Ok(()) };
        let Some(open) = line.calls.remove(&token) else { return Ok(()) };
        let seat = line.seat;
        let fields = if trailers.is_empty() { &open.fields } else { trailers };
        let outcome = match dialect {
            Dialect::V2 => v2::outcome(&open.request, open.status, &open.fields, &open.body)?,
            Dialect::Gateway => words::gateway_outcome(&open.request, open.status, &open.body)?,
            Dialect::V3 if open.is_streamed => {
                let (outcome, messages) = words::stream_outcome(&open.request, open.body, fields)?;
                if messages > 1 {
                    self.fleet.trace.sometimes(Rare::LongRangeStream);
                }
                outcome
            }
            Dialect::V3 => words::outcome(&open.request, &open.body.freeze(), fields)?,
        };
        let (operation, call) = (open.operation, self.history.operations()[open.operation].call);
        self.fleet.trace.record(self.fleet.now, &Step::Told { call, outcome: &outcome });
        self.keeps_up((call, seat), open.told, &outcome)?;
        self.client(actor).served += usize::from(Self::serves(&outcome));
        self.history.end(operation, self.fleet.now, outcome);
        if let Some(failed) = Failed::of(&self.history.operations()[operation]) {
            failed.check(&mut self.fleet)?;
        }
        if self.epochs[actor] > 0 {
            self.plan(actor);
        }
        Ok(())
    }

    /// Checks that a member's revision and v2 index never fall below what it has returned to any client
    /// before, even across restarts.
    fn keeps_up(
        &mut self,
        (call, seat): (usize, usize),
        before: (i64, u64),
        outcome: &Outcome,
    ) -> Verdict {
        let Outcome::Answered(_, response) = outcome else { return Ok(()) };
        let (revision, index) = match &**response {
            Response::V3(Ok(answer)) => (answer.revision(), u64::MAX),
            Response::V2(Ok(event)) => (i64::MAX, event.index),
            // A permission error does not carry the store's index.
            Response::V2(Err(error)) if error.kind == ErrorKind::Unauthorized => return Ok(()),
            Response::V2(Err(error)) => (i64::MAX, error.index),
            _ => return Ok(()),
        };
        Rule::MonotonicRead.require(
            revision >= before.0 && index >= before.1,
            || match revision {
                i64::MAX => {
                    format!("m{seat} answers call {call} at v2 index {index}, after {}", before.1)
                }
                _ => format!(
                    "m{seat} answers call {call} at revision {revision}, after {}",
                    before.0
                ),
            },
        )?;
        let told = &mut self.fleet.machines[seat].told;
        told.0 = if revision < i64::MAX { told.0.max(revision) } else { told.0 };
        told.1 = if index < u64::MAX { told.1.max(index) } else { told.1 };
        Ok(())
    }

    /// Checks a stream reset or a closed connection: if it drops an open call, a recorded disturbance
    /// must explain that.
    fn check_dropped(&mut self, actor: usize, token: Option<Token>) -> Verdict {
        let Actor::Client(Client { line: Some(line), .. }) = &self.actors[actor] else {
            return Ok(());
        };
        let dropped = line.calls.iter().find(|(own, _)| token.is_none_or(|token| token == **own));
        let Some((_, open)) = dropped else { return Ok(()) };
        let Operation { call, seat, started, .. } = self.history.operations()[open.operation];
        disturbances::explain(&mut self.fleet, (seat, started), &refusals::UNAVAILABLE, || {
            format!("m{seat} drops call {call} without a response")
        })
    }

    /// Abandons a call. If the protocol cannot cancel it, the client disconnects.
    fn give_up(&mut self, actor: usize, token: Token) {
        let Some(line) = &mut self.client(actor).line else { return };
        if line.talk.cancel(token) {
            if let Some(open) = line.calls.remove(&token) {
                self.lose(open.operation);
            }
        } else if line.calls.contains_key(&token) {
            self.leave(actor);
        }
    }

    fn lose(&mut self, operation: usize) {
        let (call, outcome) = (self.history.operations()[operation].call, Outcome::Lost);
        self.fleet.trace.record(self.fleet.now, &Step::Told { call, outcome: &outcome });
        self.history.end(operation, self.fleet.now, outcome);
    }

    /// Disconnects the client, and records its open calls as lost.
    pub(super) fn leave(&mut self, actor: usize) {
        let Some(wire) = self.client(actor).line.as_ref().map(|line| line.wire) else { return };
        let how = self.disconnect(wire);
        self.forget_line(actor, how);
    }

    /// Cleans up after a connection that the member or the network has ended.
    fn hang_up(&mut self, actor: usize) {
        if let Some(wire) = self.client(actor).line.as_ref().map(|line| line.wire) {
            self.fleet.wires.close(wire, 0);
            self.forget_line(actor, "ended");
        }
    }

    fn forget_line(&mut self, actor: usize, how: &'static str) {
        let Some(line) = self.client(actor).line.take() else { return };
        self.fleet.trace.record(self.fleet.now, &Traffic::Leaves { client: actor, how });
        for open in line.calls.into_values() {
            self.lose(open.operation);
        }
        self.rest(actor, self.fleet.swarm.think_max);
    }

    /// The number of calls that the actor has in flight.
    pub(super) fn open_calls(&self, actor: usize) -> usize {
        match &self.actors[actor] {
            Actor::Client(client) => client.line.as_ref().map_or(0, |line| line.calls.len()),
            Actor::Tenant(tenant) => tenant.is_waiting().into(),
            Actor::Administrator(administrator) => administrator.is_waiting().into(),
            _ => 0,
        }
    }
}
