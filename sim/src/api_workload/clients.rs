//! What the clients send. They do not wait for responses, and their streams stay open.

use bytes::Bytes;
use quorra_core::replica::AutoCompaction;
use quorra_core::store::command::Body;
use quorra_net::proto::{self, Declared, RequestOpKind as Op, WatchRequest, WatchRequestKind};

use super::activity::{Activity, Client};
use super::call::Request;
use super::counters::PAGES;
use super::query::Query;

use super::session::Session;
use super::tokens::Credential;
use super::v2_watches::V2Watch;
use super::validation::TXN_OPS_MAX;
use super::watches::WatchStream;
use super::{MILLISECOND, SECOND, v2, v3};
use crate::chance::nanos;
use crate::fleet::machine::host_options;
use crate::http::habits::Habits;
use crate::http::http1;
use crate::http::protocol::Talk;
use crate::http::talk::{Call, Token};

/// The number of HTTP/2 connections, which are numbered first. As many HTTP/1.1 connections follow.
pub(super) const CONNECTIONS: usize = 2;
/// Larger v3 requests are not sent, so that none exceeds the member's `--max-request-bytes`.
const REQUEST_BYTES_MAX: usize = 60_000;

impl Session<'_> {
    pub(super) fn connect(&mut self) {
        for connection in 0..2 * CONNECTIONS {
            let mut habits = Habits::draw(&mut self.world.chance);
            // Send no HTTP/2 pings: a client that delays its reads could exceed the member's limit on them.
            habits.pings = false;
            (habits.compresses, habits.has_no_table) =
                (self.world.chance.per_mille(200), self.world.chance.per_mille(200));
            let chunk_bytes = self.world.chance.pick(&[None, None, Some(10), Some(3_000)]);
            let talk = match connection < CONNECTIONS {
                true => Talk::http2(habits),
                false => Talk::Http1(http1::Talk::with_chunks(chunk_bytes)),
            };
            self.server.connect(talk, self.world.setup.certificate.filter(|_| connection == 1));
        }
    }

    pub(super) fn act(&mut self, activity: Activity) {
        let is_missing = activity.part().is_some_and(|part| !self.world.swarm.has(part));
        if is_missing || !self.world.setup.allows(activity) {
            return;
        }
        match activity {
            Activity::KeepAlive => self.renew(),
            Activity::Watch => self.watch(),
            Activity::V2 => {
                let request = v2::Request::draw(
                    &mut self.world.generator,
                    &self.world.checker.ledger.newest().v2,
                );
                self.send_v2(request);
            }
            Activity::V2Watch => {
                let request =
                    v2::Request::draw_watch(&mut self.world.generator, &self.world.checker.ledger);
                self.send_v2(request);
            }
            Activity::Cancel => self.cancel(),
            Activity::Stall => self.stall(),
            _ => {
                let Some(request) = self.draw_v3(activity) else { return };
                let client = self.draw_client(matches!(request, v3::Request::Admin(_)));
                self.send_v3_as(client, request);
            }
        }
    }

    /// The request of an activity that makes one v3 call.
    pub(super) fn draw_v3(&mut self, activity: Activity) -> Option<v3::Request> {
        Some(match activity {
            Activity::Put => v3::Request::Op(Op::Put(self.draw())),
            Activity::Fill => v3::Request::Op(Op::Txn(self.fill())),
            Activity::Range => v3::Request::Op(Op::Range(self.draw())),
            Activity::RangeStream => v3::Request::RangeStream(self.draw()),
            Activity::Delete => v3::Request::Op(Op::DeleteRange(self.draw())),
            Activity::Txn => v3::Request::Op(Op::Txn(self.draw())),
            // A manual compaction would hide whether automatic compaction works.
            Activity::Compact if self.world.swarm.knobs.auto_compaction != AutoCompaction::Off => {
                return None;
            }
            Activity::Compact => v3::Request::Compact(self.draw()),
            Activity::Hash => v3::Request::HashKv(self.draw()),
            // Snapshots are rare, because restoring one for the check is slow.
            Activity::Snapshot if self.world.chance.per_mille(250) => v3::Request::Snapshot,
            Activity::Browse => v3::Request::Browse(match self.world.chance.index(4) {
                0 => Query::Children(self.draw()),
                1 => Query::Find(self.draw()),
                2 => Query::History(self.draw()),
                _ => Query::Changes(self.draw()),
            }),
            Activity::Lease => match self.world.chance.index(9) {
                0..4 => v3::Request::Grant(self.draw()),
                4..6 => v3::Request::Revoke(self.draw()),
                6..8 => v3::Request::TimeToLive(self.draw()),
                _ => v3::Request::Leases(self.draw()),
            },
            Activity::Auth => v3::Request::Admin(self.draw_auth()),
            Activity::LogIn => v3::Request::Admin(self.draw_login()),
            Activity::Alarm => v3::Request::Admin(self.draw_alarm()),
            Activity::Limit => v3::Request::Admin(self.draw_limit()),
            _ => return None,
        })
    }

    pub(super) fn draw<M: Declared + Default>(&mut self) -> M {
        self.world.generator.message(&self.world.checker.ledger.newest().v3)
    }

    fn fill(&mut self) -> proto::TxnRequest {
        let proto::PutRequest { lease, value, .. } = self.draw();
        let success = (self.world.generator.aim.key..).take(TXN_OPS_MAX).map(|number| {
            let (key, value) = (format!("k{number}").into(), value.clone());
            let put = proto::PutRequest { key, lease, value, ..Default::default() };
            proto::RequestOp { request: Some(Op::Put(put)) }
        });
        proto::TxnRequest { success: success.collect(), ..Default::default() }
    }

    fn draw_client(&mut self, prefers_root: bool) -> Client {
        let prefers_json = self.world.chance.per_mille(200);
        let connection = self.world.chance.index(CONNECTIONS * (1 + usize::from(prefers_json)));
        Client { connection, token: self.draw_token(prefers_root), prefers_json }
    }

    /// Sends a v3 request. Returns `None` instead if it is too large, or if an identical write is still
    /// waiting, so that their log entries could not be told apart.
    pub(super) fn send_v3_as(&mut self, client: Client, request: v3::Request) -> Option<Token> {
        // etcd's shortest TTL is one and a half election timeouts, rounded up.
        let ttl_min = (nanos(self.world.swarm.knobs.election_timeout) * 3 / 2).div_ceil(SECOND);
        let call = request.call(client.prefers_json.then_some(&mut self.world.chance));
        let command = request.command(ttl_min as i64);
        self.send(client, call, Request::V3(request), command)
    }

    pub(super) fn send_v2(&mut self, request: v2::Request) {
        let connection = self.world.chance.index(2 * CONNECTIONS);
        self.send_v2_on(connection, request);
    }

    pub(super) fn send_v2_on(&mut self, connection: usize, request: v2::Request) -> Option<Token> {
        let (call, command) =
            (request.call(self.world.chance.per_mille(500)), request.write().map(Body::V2));
        let request = match request.is_watch() {
            true => Request::V2Watch(V2Watch::new(request)),
            false => Request::V2(request),
        };
        self.send(Client { connection, ..Client::default() }, call, request, command)
    }

    /// Sends a call that is not compared with the models. The caller checks its response and its effects.
    pub(super) fn send_scripted(&mut self, call: Call) -> Token {
        self.world.checker.is_scripted = true;
        let method = match call.target.starts_with("/v2/") {
            true => format!("{} {}", call.method, call.target),
            false => call.target.clone(),
        };
        self.send(Client::default(), call, Request::Scripted(method), None)
            .expect("it has no command")
    }

    pub(super) fn scrape(&mut self) {
        for page in PAGES {
            let call = Call {
                method: "GET",
                target: page.into(),
                media: "text/plain",
                authorization: None,
                body: Bytes::new(),
            };
            let connection = self.world.chance.index(2 * CONNECTIONS);
            self.send(
                Client { connection, ..Client::default() },
                call,
                Request::Scrape(page),
                None,
            );
        }
    }

    fn send(
        &mut self,
        client: Client,
        mut call: Call,
        request: Request,
        command: Option<Body>,
    ) -> Option<Token> {
        let is_ambiguous =
            command.is_some() && self.world.checker.calls.values().any(|it| it.awaits == command);
        if is_ambiguous || matches!(request, Request::V3(_)) && call.body.len() > REQUEST_BYTES_MAX
        {
            return None;
        }
        let is_grpc = call.media == "application/grpc";
        // A watch would block all later requests of an HTTP/1.1 connection.
        let needs_http2 = is_grpc || matches!(request, Request::V2Watch(_));
        let is_http1 = matches!(self.server.connections[client.connection].talk, Talk::Http1(_));
        let connection = client.connection - if needs_http2 && is_http1 { CONNECTIONS } else { 0 };
        let (token, peer) = (self.world.next_token(), self.server.connections[connection].peer);
        let credential =
            Credential { token: client.token, is_expired: false, certificate: peer.certificate };
        if let Some(token) = client.token {
            let scheme = self.world.chance.pick(&["", "", "Bearer "]);
            call.authorization =
                Some(format!("{scheme}{}", self.world.checker.tokens.issued[token].text));
        }
        match &request {
            Request::V3(request) => self.note(token, &(peer, &call.authorization, request)),
            _ => self.note(token, &(peer, &call)),
        }
        self.server.fleet.trace.count("generated calls");
        match (&mut self.server.connections[connection].talk, &request) {
            (Talk::Http2(talk), Request::Watch(_) | Request::KeepAlive) => talk.open(token, &call),
            (talk, _) => talk.ask(token, &call),
        }
        self.world.checker.open(token, (peer, credential), request, command);
        Some(token)
    }

    pub(super) fn open_watch_stream(&mut self, client: Client) -> Token {
        let interval = host_options(0, 0, &self.world.swarm.knobs).v3.progress_interval;
        self.open_stream(client, "Watch/Watch", Request::Watch(WatchStream::new(nanos(interval))))
    }

    fn open_stream(&mut self, client: Client, method: &str, request: Request) -> Token {
        let call = v3::grpc(format!("/etcdserverpb.{method}"), Bytes::new());
        self.send(client, call, request, None).expect("a stream has no command")
    }

    fn say(&mut self, token: Token, message: &impl Declared) {
        self.note(token, message);
        let connection = self.world.checker.calls[&token].peer.connection;
        if let Talk::Http2(talk) = &mut self.server.connections[connection].talk {
            talk.say(token, &message.protobuf());
        }
    }

    pub(super) fn tokens(&self, is_wanted: impl Fn(&Request) -> bool) -> Vec<Token> {
        let calls = self.world.checker.calls.iter();
        calls.filter(|(_, call)| is_wanted(&call.request)).map(|(token, _)| *token).collect()
    }

    /// Draws how many messages to send on a stream at once. Rarely, this exceeds what the member reads ahead.
    fn batch(&mut self) -> u64 {
        if self.world.chance.per_mille(5) { 150 } else { self.world.chance.between(1, 3) }
    }

    fn renew(&mut self) {
        let client = self.draw_client(false);
        for _ in 0..self.batch() {
            let request = self.draw();
            self.renew_as(client, &request);
        }
    }

    /// Sends a renewal on the keep-alive stream. `client` is only used if a new stream has to be
    /// opened, for example after a denial has ended the last one.
    pub(super) fn renew_as(&mut self, client: Client, request: &proto::LeaseKeepAliveRequest) {
        let open = self.tokens(|it| matches!(it, Request::KeepAlive)).pop();
        let token = open.unwrap_or_else(|| {
            self.open_stream(client, "Lease/LeaseKeepAlive", Request::KeepAlive)
        });
        self.say(token, request);
        let checker = &mut self.world.checker;
        checker.leases.on_request(request.id, &checker.ledger);
    }

    fn watch(&mut self) {
        let mut streams = self.tokens(|it| matches!(it, Request::Watch(_)));
        // A stream keeps the auth token that it was opened with. To vary the tokens, runs with users open
        // additional streams.
        if streams.len() < CONNECTIONS
            || self.world.setup.has_users && self.world.chance.per_mille(150)
        {
            let client = self.draw_client(false);
            streams = vec![self.open_watch_stream(client)];
        }
        let token = self.world.chance.pick(&streams);
        for _ in 0..self.batch() {
            let request = self.draw();
            self.send_watch(token, request);
        }
    }

    pub(super) fn request_progress(&mut self) {
        for token in self.tokens(|it| matches!(it, Request::Watch(_))) {
            self.send_watch(
                token,
                WatchRequest { request: Some(WatchRequestKind::Progress(Default::default())) },
            );
        }
    }

    pub(super) fn send_watch(&mut self, token: Token, request: WatchRequest) {
        self.say(token, &request);
        let checker = &mut self.world.checker;
        if let Some(Request::Watch(stream)) =
            checker.calls.get_mut(&token).map(|it| &mut it.request)
        {
            stream.on_request(request, checker.ledger.sent_now());
        }
    }

    /// Cancels a read, a login, a write that is being applied, or a watch.
    fn cancel(&mut self) {
        let tokens = self
            .tokens(|it| matches!(it, Request::V3(_) | Request::Watch(_) | Request::V2Watch(_)));
        if !tokens.is_empty() {
            let token = self.world.chance.pick(&tokens);
            self.cancel_call(token);
        }
    }

    pub(super) fn cancel_call(&mut self, token: Token) {
        let call = &self.world.checker.calls[&token];
        if call.awaits.is_none() && self.server.connections[call.peer.connection].talk.cancel(token)
        {
            self.note(token, &format_args!("canceled"));
            self.world.checker.abandon(token);
        }
    }

    fn stall(&mut self) {
        let until = self.now() + self.world.chance.between(1, 200) * MILLISECOND;
        self.server.connections[self.world.chance.index(2 * CONNECTIONS)].stalled_until = until;
    }
}
