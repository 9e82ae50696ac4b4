//! Passes requests from a connection's events to the replica, and its replies back as responses.
//!
//! A *call* is a client's RPC or HTTP request. A *turn* is one iteration of the event loop. A *pulled*
//! response is produced one piece at a time, whenever its connection has room for more output.

use std::collections::VecDeque;

use quorra_core::replica::{self, Reply, RequestId, Response};
use quorra_core::store::v3::{self, auth};
use quorra_core::time::{Duration, Now};

use super::accesses::Operation;
use super::account::{Account, Origin};
use super::audit::Record;
use super::cost::Cost;
use super::crowd::CALL_BYTES;
use super::waiting::{PendingRequests, Waiting};
use super::{Action, ConnectionId, Host, Level, Listener, Measured, Owner, traffic};
use crate::api::{Errand, Outcome, View};
use crate::clients::{Clients, Connection, Server};
use crate::http::{Body, Event, Request, StreamId};

/// Work is measured in request bytes. Visiting one key in the store counts as this many.
const KEY_WORK: usize = 64;
/// How many call deadlines one turn handles. A hundred thousand calls may expire at the same moment.
const EXPIRED_PER_TURN: usize = 1_000;
/// How many bytes of pulled responses one turn produces in total.
const PULLED_BYTES_PER_TURN: usize = 512 << 10;
/// The minimum cost of a pull that leaves more to send. A small piece may have needed a scan of
/// much data that was filtered out.
const PULL_BYTES_MIN: usize = 16 << 10;
/// The minimum cost of a pull after which the call has nothing more to send.
const LAST_PULL_BYTES_MIN: usize = 1 << 10;

/// A read that waits this long for the leader's confirmation counts as slow in the metrics, as in etcd.
pub(super) const SLOW_READ: Duration = Duration::from_millis(500);

impl Server for Host {
    type Call = Box<Waiting>;

    fn parts(&mut self) -> (&mut Clients<Self::Call>, &mut VecDeque<Action>) {
        (&mut self.clients, &mut self.actions)
    }

    fn serve(&mut self, now: Now, id: ConnectionId, event: Event) -> usize {
        let visited_before = self.visited();
        self.on_event(now, id, event);
        self.drain(now);
        let visited = self.visited().saturating_sub(visited_before);
        usize::try_from(visited).unwrap_or(usize::MAX / 2 / KEY_WORK) * KEY_WORK
    }

    fn abandon(&mut self, now: Now, id: ConnectionId, stream: StreamId) {
        self.end_call(now, id, stream);
    }
}

impl Host {
    /// The total number of keys that requests have visited.
    fn visited(&self) -> u64 {
        self.replica.state().v3().visited() + self.statistics.requests.looked.get()
    }

    fn on_event(&mut self, now: Now, id: ConnectionId, event: Event) {
        match event {
            Event::Request(stream, request) => self.begin(now, id, stream, &request),
            Event::Message(stream, message) => {
                self.tell(now, id, stream, |call, view| {
                    let outcome = call.call.on_message(message, view);
                    call.is_held = !call.call.takes_messages();
                    outcome
                });
            }
            Event::End(stream) => self.tell(now, id, stream, |call, view| call.call.on_end(view)),
            Event::Cancelled(stream) => self.end_call(now, id, stream),
        }
    }

    fn begin(&mut self, now: Now, id: ConnectionId, stream: StreamId, request: &Request) {
        let pushed_bytes_max = self.clients.pushed_bytes_max();
        let Some(connection) = self.clients.connections.get_mut(&id) else { return };
        let view = View {
            replica: &self.replica,
            options: &self.options,
            statistics: &self.statistics,
            backlog: &self.backlog,
            identity: connection.security.identity(),
            asker: connection.asker(id),
            room: pushed_bytes_max.saturating_sub(connection.held_bytes),
            now,
        };
        let (outcome, call) = match connection.listener {
            Listener::Rpc if !request.rpc => self.service.begin_elsewhere(),
            Listener::Http if request.rpc => self.service.begin_elsewhere(),
            Listener::Client | Listener::Rpc | Listener::Http => self.service.begin(request, view),
            Listener::Peer => self.service.begin_peer(request, view),
            Listener::Metrics => self.service.begin_metrics(request, view),
        };
        let mut audited = self.audit.as_ref().and_then(|_| {
            let serves_http = matches!(connection.listener, Listener::Client | Listener::Http);
            match self.service.http_api.describe(request, view).filter(|_| serves_http) {
                Some(description) => Some(Record::of_http_api(description, view)),
                None => Record::begin(request, view),
            }
        });
        let browsed = self.statistics.browsed.as_ref().and_then(|keys| keys.take());
        if let (Some((record, _)), Some(keys)) = (&mut audited, &browsed) {
            record.add(Operation::Browse(keys), None);
        }
        // Only `/raft/stream/` identifies an etcd member. `/raft/probing` does not, because a new Quorra
        // member also uses it, to probe the cluster that it is about to join.
        let is_etcd =
            connection.listener == Listener::Peer && request.path.starts_with(b"/raft/stream/");
        if let Some(call) = call {
            let deadline = call.deadline();
            let is_held = request.rpc && !call.takes_messages();
            let stays = request.is_conversation();
            let mut waiting = Waiting {
                call,
                requests: PendingRequests::default(),
                account: Account::new(now.monotonic, request, audited),
                deadline,
                is_held,
                bytes: CALL_BYTES + request.path.len(),
                counted_bytes: 0,
                stays,
            };
            waiting.weigh([&mut connection.calls_bytes, &mut self.calls_bytes]);
            connection.calls.insert(stream, Box::new(waiting));
            if is_held && let Some(protocol) = connection.protocol() {
                protocol.hold(stream, true);
            }
            if let Some(deadline) = deadline {
                self.call_deadlines.insert((deadline, id, stream));
            }
        } else if let (Some(_), Outcome::Respond(response)) = (&audited, &outcome) {
            let origin = Origin(&connection.security, &connection.remote, &self.replica);
            Account::new(now.monotonic, request, audited).audit(
                now,
                Some(response),
                origin,
                &mut self.audit,
            );
        }
        if is_etcd {
            let line = "an etcd member tried to connect, but etcd and Quorra members cannot be in \
                        one cluster. Stop it, or correct its peer URLs"
                .to_owned();
            self.log(Level::Warn, line);
        }
        self.carry_out(now, id, stream, outcome);
    }

    /// Invokes a handler of a call, updates the accounting, and carries out the outcome.
    pub(super) fn tell(
        &mut self,
        now: Now,
        id: ConnectionId,
        stream: StreamId,
        tell: impl FnOnce(&mut Waiting, View<'_>) -> Outcome,
    ) {
        let pushed_bytes_max = self.clients.pushed_bytes_max();
        let Some(connection) = self.clients.connections.get_mut(&id) else { return };
        let asker = connection.asker(id);
        let Some(call) = connection.calls.get_mut(&stream) else { return };
        let view = View {
            replica: &self.replica,
            options: &self.options,
            statistics: &self.statistics,
            backlog: &self.backlog,
            identity: connection.security.identity(),
            asker,
            room: pushed_bytes_max.saturating_sub(connection.held_bytes),
            now,
        };
        let was_held = call.is_held;
        let outcome = tell(call, view);
        if let Some(counted) = &mut call.account.watches {
            counted.set(call.call.watches().unwrap_or(1));
        }
        let cost = match outcome {
            _ if call.account.streams_keys => Some(Cost::of_piece(outcome.body_bytes())),
            Outcome::Respond(_) => call.call.scan().map(Cost::of_scan),
            _ => None,
        };
        if let Some(cost) = cost {
            call.account.charge.iter_mut().for_each(|charge| charge.add(now.monotonic, cost));
            let origin = Origin(&connection.security, &connection.remote, &self.replica);
            traffic::count_piece(&self.statistics.top, call.account.client(origin).identity, cost);
        }
        if was_held {
            call.is_held = !call.call.takes_messages();
        }
        let is_held = call.is_held;
        call.weigh([&mut connection.calls_bytes, &mut self.calls_bytes]);
        if was_held != is_held
            && let Some(protocol) = connection.protocol()
        {
            protocol.hold(stream, is_held);
        }
        self.carry_out(now, id, stream, outcome);
    }

    fn carry_out(&mut self, now: Now, id: ConnectionId, stream: StreamId, outcome: Outcome) {
        let Some(connection) = self.clients.connections.get_mut(&id) else { return };
        if let (Some(_), Outcome::Respond(response)) = (&self.audit, &outcome)
            && let Some(call) = connection.calls.get_mut(&stream)
        {
            let origin = Origin(&connection.security, &connection.remote, &self.replica);
            call.account.audit(now, Some(response), origin, &mut self.audit);
        }
        let Some(protocol) = connection.protocol() else { return };
        match outcome {
            Outcome::Respond(response) => {
                let (stays, is_pulled) =
                    (matches!(response.body, Body::Stream), matches!(response.body, Body::Pulled));
                protocol.respond(now, stream, response);
                if stays {
                    self.keep_call(id, stream);
                } else if !is_pulled {
                    self.end_call(now, id, stream);
                }
            }
            Outcome::Data(bytes) => protocol.data(stream, bytes),
            Outcome::Said(bytes) => {
                protocol.sleep(stream);
                protocol.data(stream, bytes);
                self.keep_call(id, stream);
            }
            Outcome::Last(bytes) => {
                protocol.data(stream, bytes);
                protocol.end(stream, Vec::new());
                self.end_call(now, id, stream);
            }
            Outcome::End(trailers) => {
                protocol.end(stream, trailers);
                self.end_call(now, id, stream);
            }
            Outcome::Abort => {
                protocol.abort(stream);
                self.end_call(now, id, stream);
            }
            Outcome::GiveUp => self.give_up_watcher(now, id),
            Outcome::Speak => protocol.wake(stream),
            Outcome::Ask(request) => self.ask_for_call(now, (id, stream), *request, false),
            Outcome::Add(request) => self.ask_for_call(now, (id, stream), *request, true),
            Outcome::Run(errand) => self.run(now, id, stream, errand),
            Outcome::Wait => {}
            Outcome::All(outcomes) => {
                for outcome in outcomes {
                    self.carry_out(now, id, stream, outcome);
                }
            }
        }
    }

    /// Closes the connection of a watcher that does not read its events.
    pub(super) fn give_up_watcher(&mut self, now: Now, id: ConnectionId) {
        let line =
            "closed the connection of a slow watcher that did not read its events".to_owned();
        self.complain(now, "slow watchers", line);
        self.close_at_once(now, id);
    }

    /// Asks the driver, which does the I/O, to set the log level or to measure the process. Then resumes the
    /// call.
    fn run(&mut self, now: Now, id: ConnectionId, stream: StreamId, errand: Errand) {
        match errand {
            Errand::LogLevel(level) => {
                self.actions.push_back(Action::LogLevel(level));
                self.tell(now, id, stream, |call, view| call.call.on_errand(view));
            }
            Errand::Measure => {
                if self.measuring.is_empty() {
                    self.actions.push_back(Action::Measure);
                }
                self.measuring.push((id, stream));
            }
        }
    }

    pub(super) fn on_measured(&mut self, now: Now, measured: Measured) {
        self.statistics.measured = measured;
        for (id, stream) in std::mem::take(&mut self.measuring) {
            self.tell(now, id, stream, |call, view| call.call.on_errand(view));
            self.look_after(now, id);
        }
        self.statistics.page.take();
    }

    /// Hands a request to the replica. The reply arrives later, as an `Effect::Reply`.
    pub(super) fn ask(&mut self, now: Now, owner: Owner, request: replica::Request) -> RequestId {
        self.requests += 1;
        let id = RequestId(self.requests);
        self.owners.insert(id, owner);
        self.has_asked = true;
        self.step(now, replica::Input::Request(id, request));
        id
    }

    pub(super) fn on_reply(&mut self, now: Now, request: RequestId, reply: Reply) {
        if self.statistics.top.may_wait_for(request) {
            traffic::count_reply(&self.statistics.top, request, &reply);
        }
        match self.owners.get(&request).copied() {
            Some(Owner::Publish) => {
                self.owners.swap_remove(&request);
                if self.on_published(now.monotonic, reply.outcome.is_ok()) {
                    self.is_ready_due = true;
                    self.report_ready();
                }
            }
            Some(Owner::Key) => {
                self.owners.swap_remove(&request);
                self.on_key_reply(reply);
            }
            Some(Owner::Call(id, stream)) => self.on_call_reply(now, request, id, stream, reply),
            Some(Owner::Identify) => self.on_identified(now, request, &reply),
            Some(Owner::Left) => self.on_left_reply(now, request, reply),
            // The request was canceled in flight. Close the watch or listing that it has opened anyway.
            None if reply.outcome.as_ref().is_ok_and(Response::is_open) => {
                self.step(now, replica::Input::Cancel(request));
            }
            None => {}
        }
    }

    fn on_call_reply(
        &mut self,
        now: Now,
        request: RequestId,
        id: ConnectionId,
        stream: StreamId,
        reply: Reply,
    ) {
        let Some(connection) = self.clients.connections.get_mut(&id) else { return };
        match &reply.outcome {
            Ok(Response::Authenticated(right)) => connection.remember_login(*right),
            Ok(Response::V3Auth(auth::Information::Token(_))) => connection.remember_login(true),
            Ok(Response::V3(Err(v3::Error::Auth(auth::Refusal::WrongPassword)))) => {
                connection.remember_login(false);
            }
            _ => {}
        }
        let Some(call) = connection.calls.get_mut(&stream) else { return };
        let pending = call.requests.find(request).expect("its owner waits for the reply");
        if !pending.is_watch && self.startup_gate.delays(&reply, &self.replica) {
            return self.put_off(now, request, reply);
        }
        let origin = Origin(&connection.security, &connection.remote, &self.replica);
        let observers = (&self.statistics.top, &self.admission.watches, &mut self.audit);
        call.account.on_reply(now, &reply, origin, observers);
        if let Ok(Response::V3Auth(auth::Information::Token(_))) = reply.outcome {
            let user = call.account.client(origin).identity;
            traffic::count_login(&self.statistics.top, request, user);
        }
        let number = pending.number;
        // A failure to add a watch leaves the stream's existing watches open.
        let stays = reply.outcome.as_ref().map_or(pending.is_watch, Response::is_open);
        pending.is_watch = stays && !matches!(reply.outcome, Ok(Response::V2Listing(_)));
        if pending.is_watch && connection.half_closed {
            return self.close(now, id);
        }
        let (is_watch, reads_since) = (pending.is_watch, pending.reads_since);
        match (reads_since, reply.outcome.is_err()) {
            // A request that was merely refused was never proposed, so it is no failed proposal.
            (None, true) => {
                let is_lost = reply.outcome.as_ref().is_err_and(|failure| failure.is_of_cluster());
                self.statistics.proposals_failed += u64::from(is_lost);
            }
            (Some(_), true) if !matches!(reply.outcome, Err(replica::Failure::TooManyRequests)) => {
                self.statistics.reads_failed += 1;
            }
            (Some(since), false) if now.monotonic.since(since) >= SLOW_READ => {
                self.statistics.reads_slow += 1;
            }
            _ => {}
        }
        if !stays {
            call.requests.close(request);
            self.owners.swap_remove(&request);
        }
        let may_move_deadline = call.account.is_http_api && call.call.watches().is_some();
        // From now on the call may wait indefinitely, whether or not its response has begun.
        if is_watch {
            self.keep_call(id, stream);
        }
        self.tell(now, id, stream, |call, view| call.call.on_reply_to(number, reply, view));
        if may_move_deadline {
            self.update_deadline(id, stream);
        }
        // A pipelined request may proceed now, and its response joins this turn's batch.
        if self.clients.advancing != Some(id) {
            self.look_after(now, id);
        }
    }

    /// Asks a call for its deadline again.
    fn update_deadline(&mut self, id: ConnectionId, stream: StreamId) {
        let connection = self.clients.connections.get_mut(&id);
        let Some(call) = connection.and_then(|it| it.calls.get_mut(&stream)) else { return };
        if let Some(old) = std::mem::replace(&mut call.deadline, call.call.deadline()) {
            self.call_deadlines.remove(&(old, id, stream));
        }
        self.call_deadlines.extend(call.deadline.map(|at| (at, id, stream)));
    }

    /// Pulls response data for connections that have room, one piece each in round robin, until the
    /// turn's budget is spent.
    pub(super) fn pull_answers(&mut self, now: Now) {
        let mut bytes = 0;
        while bytes < PULLED_BYTES_PER_TURN
            && let Some(id) = self.clients.pullable.pop_front()
        {
            bytes += self.pull_answer(now, id);
            self.look_after(now, id);
        }
        self.backlog.encoded.get_mut().clear();
    }

    /// Pulls one piece, and returns its cost in bytes.
    fn pull_answer(&mut self, now: Now, id: ConnectionId) -> usize {
        let Some(connection) = self.clients.connections.get_mut(&id) else { return 0 };
        connection.pullable = false;
        let room = connection.protocol().and_then(|protocol| protocol.next_pull());
        let Some((stream, room)) = room else { return 0 };
        let (mut bytes, mut sleeps, mut announced) = (PULL_BYTES_MIN, false, None);
        self.tell(now, id, stream, |call, view| {
            let outcome = call.call.on_pull(room, view);
            match &outcome {
                Outcome::Data(piece) | Outcome::Last(piece) => bytes = bytes.max(piece.len()),
                Outcome::Said(piece) => bytes = LAST_PULL_BYTES_MIN.max(piece.len()),
                Outcome::Wait | Outcome::Ask(_) => (bytes, sleeps) = (LAST_PULL_BYTES_MIN, true),
                _ => {}
            }
            let preparation = call.call.take_preparation();
            bytes += preparation.measured_bytes;
            announced = preparation.message_bytes;
            outcome
        });
        if let Some(message_bytes) = announced
            && let Some(protocol) =
                self.clients.connections.get_mut(&id).and_then(Connection::protocol)
        {
            protocol.announce(stream, message_bytes);
        }
        let connection = self.clients.connections.get_mut(&id).filter(|_| sleeps);
        if let Some(protocol) = connection.and_then(Connection::protocol) {
            protocol.sleep(stream);
            self.keep_call(id, stream);
        }
        bytes
    }

    /// Notifies the calls whose deadline has passed.
    pub(super) fn expire_calls(&mut self, now: Now) {
        for _ in 0..EXPIRED_PER_TURN {
            let due = self.call_deadlines.first().copied().filter(|(at, ..)| *at <= now.monotonic);
            let Some((at, id, stream)) = due else { return };
            self.call_deadlines.remove(&(at, id, stream));
            self.tell(now, id, stream, |call, view| {
                let outcome = call.call.on_deadline(view);
                call.deadline = call.call.deadline().filter(|next| *next > at);
                outcome
            });
            let connection = self.clients.connections.get(&id);
            match connection.and_then(|found| found.calls.get(&stream)).map(Box::as_ref) {
                Some(Waiting { deadline: None, .. }) => {
                    self.close_at_once(now, id);
                    continue;
                }
                Some(Waiting { deadline: Some(next), .. }) => {
                    self.call_deadlines.insert((*next, id, stream));
                }
                None => {}
            }
            self.look_after(now, id);
        }
    }
}
