//! What the clients send. They do not wait for responses, and their streams stay open.

use bytes::Bytes;
use quorra_core::replica::AutoCompaction;
use quorra_core::store::command::Body;
use quorra_net::proto::{self, Declared, RequestOpKind as Op, WatchRequest, WatchRequestKind};

use super::browsing::Query;
use super::checker::Request;
use super::counters::PAGES;
use super::session::Session;
use super::validation::TXN_OPS_MAX;
use super::watches::WatchStream;
use super::{MILLISECOND, SECOND, v2, v3};
use crate::chance::nanos;
use crate::faults::Part;
use crate::host_world::http2::Habits;
use crate::host_world::process::host_options;
use crate::host_world::protocol::Talk;
use crate::host_world::talk::{Call, Token};

/// So many connections speak gRPC, and as many after them speak HTTP/1.1.
const CONNECTIONS: usize = 2;
/// Below the member's `--max-request-bytes`.
const REQUEST_BYTES_MAX: usize = 60_000;

#[derive(Clone, Copy, Debug)]
pub(super) enum Activity {
    Put,
    /// Puts many keys, so that later requests take several slices.
    Fill,
    Range,
    RangeStream,
    Delete,
    Txn,
    Compact,
    Hash,
    Browse,
    Lease,
    KeepAlive,
    Watch,
    V2,
    Cancel,
    /// Stops reading from a connection for a while.
    Stall,
}

impl Activity {
    /// Each with its usual weight.
    pub(super) const ALL: [(Self, usize); 15] = [
        (Self::Put, 5),
        (Self::Fill, 2),
        (Self::Range, 4),
        (Self::RangeStream, 2),
        (Self::Delete, 2),
        (Self::Txn, 8),
        (Self::Compact, 2),
        (Self::Hash, 1),
        (Self::Browse, 4),
        (Self::Lease, 6),
        (Self::KeepAlive, 1),
        (Self::Watch, 5),
        (Self::V2, 10),
        (Self::Cancel, 1),
        (Self::Stall, 1),
    ];

    fn part(self) -> Option<Part> {
        match self {
            Self::Compact => Some(Part::Compaction),
            Self::Lease | Self::KeepAlive => Some(Part::Leases),
            Self::Watch => Some(Part::V3Watchers),
            _ => None,
        }
    }
}

impl Session<'_> {
    pub(super) fn connect(&mut self) {
        for _ in 0..CONNECTIONS {
            let mut habits = Habits::draw(&mut self.world.chance);
            // The pings of a client that reads late would count as too many.
            habits.pings = false;
            self.server.connect(Talk::http2(habits));
        }
        (0..CONNECTIONS).for_each(|_| self.server.connect(Talk::Http1(Default::default())));
        self.open_stream("Lease/LeaseKeepAlive", Request::KeepAlive);
        (0..CONNECTIONS).for_each(|_| self.open_watch_stream());
    }

    pub(super) fn act(&mut self, activity: Activity) {
        if activity.part().is_some_and(|part| !self.world.swarm.has(part)) {
            return;
        }
        let request = match activity {
            Activity::Put => v3::Request::Op(Op::Put(self.draw())),
            Activity::Fill => v3::Request::Op(Op::Txn(self.fill())),
            Activity::Range => v3::Request::Op(Op::Range(self.draw())),
            Activity::RangeStream => v3::Request::RangeStream(self.draw()),
            Activity::Delete => v3::Request::Op(Op::DeleteRange(self.draw())),
            Activity::Txn => v3::Request::Op(Op::Txn(self.draw())),
            // It would hide whether the member compacts by itself.
            Activity::Compact if self.world.swarm.knobs.auto_compaction != AutoCompaction::Off => {
                return;
            }
            Activity::Compact => v3::Request::Compact(self.draw()),
            Activity::Hash => v3::Request::HashKv(self.draw()),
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
            Activity::KeepAlive => return self.renew(),
            Activity::Watch => return self.watch(),
            Activity::V2 => {
                let request = v2::Request::draw(
                    &mut self.world.generator,
                    &self.world.checker.ledger.newest().v2,
                );
                return self.send_v2(request);
            }
            Activity::Cancel => return self.cancel(),
            Activity::Stall => return self.stall(),
        };
        self.send_v3(request);
    }

    fn draw<M: Declared + Default>(&mut self) -> M {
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

    pub(super) fn send_v3(&mut self, request: v3::Request) {
        // etcd's shortest TTL is one and a half election timeouts, rounded up.
        let ttl_min = (nanos(self.world.swarm.knobs.election_timeout) * 3 / 2).div_ceil(SECOND);
        let (call, command) =
            (request.call(self.world.chance.per_mille(200)), request.command(ttl_min as i64));
        self.send(&call, Request::V3(request), command);
    }

    pub(super) fn send_v2(&mut self, request: v2::Request) {
        let (call, command) =
            (request.call(self.world.chance.per_mille(500)), request.write().map(Body::V2));
        self.send(&call, Request::V2(request), command);
    }

    pub(super) fn scrape(&mut self) {
        for target in PAGES.map(String::from) {
            let call = Call {
                method: "GET",
                target,
                media: "text/plain",
                authorization: None,
                body: Bytes::new(),
            };
            self.send(&call, Request::Scrape, None);
        }
    }

    fn send(&mut self, call: &Call, request: Request, command: Option<Body>) {
        let is_ambiguous =
            command.is_some() && self.world.checker.calls.values().any(|it| it.awaits == command);
        if is_ambiguous || call.body.len() > REQUEST_BYTES_MAX {
            return;
        }
        let first = if call.media == "application/grpc" { 0 } else { CONNECTIONS };
        let (token, connection) =
            (self.world.next_token(), first + self.world.chance.index(CONNECTIONS));
        match &request {
            Request::V3(request) => self.world.note(token, request),
            _ => self.world.note(token, call),
        }
        self.world.trace.count("generated calls");
        self.server.connections[connection].talk.ask(token, call);
        self.world.checker.open(token, connection, request, command);
    }

    fn open_watch_stream(&mut self) {
        let interval = host_options(0, 0, &self.world.swarm.knobs).v3.progress_interval;
        self.open_stream("Watch/Watch", Request::Watch(WatchStream::new(nanos(interval))));
    }

    fn open_stream(&mut self, method: &str, request: Request) {
        let (token, connection) = (self.world.next_token(), self.world.chance.index(CONNECTIONS));
        if let Talk::Http2(talk) = &mut self.server.connections[connection].talk {
            talk.open(token, &v3::grpc(method, Bytes::new()));
        }
        self.world.checker.open(token, connection, request, None);
    }

    fn say(&mut self, token: Token, message: &impl Declared) {
        self.world.note(token, message);
        let connection = self.world.checker.calls[&token].connection;
        if let Talk::Http2(talk) = &mut self.server.connections[connection].talk {
            talk.say(token, &message.protobuf());
        }
    }

    fn tokens(&self, is_wanted: impl Fn(&Request) -> bool) -> Vec<Token> {
        let calls = self.world.checker.calls.iter();
        calls.filter(|(_, call)| is_wanted(&call.request)).map(|(token, _)| *token).collect()
    }

    /// How many messages a stream gets at once. Rarely, more than the member reads ahead.
    fn batch(&mut self) -> u64 {
        if self.world.chance.per_mille(5) { 150 } else { self.world.chance.between(1, 3) }
    }

    fn renew(&mut self) {
        let token = self.tokens(|it| matches!(it, Request::KeepAlive))[0];
        for _ in 0..self.batch() {
            let request: proto::LeaseKeepAliveRequest = self.draw();
            self.say(token, &request);
            let checker = &mut self.world.checker;
            checker.leases.renewals.push_back((request.id, checker.ledger.sent_now()));
        }
    }

    fn watch(&mut self) {
        let streams = self.tokens(|it| matches!(it, Request::Watch(_)));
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

    fn send_watch(&mut self, token: Token, request: WatchRequest) {
        self.say(token, &request);
        let checker = &mut self.world.checker;
        if let Some(Request::Watch(stream)) =
            checker.calls.get_mut(&token).map(|it| &mut it.request)
        {
            stream.on_request(request, checker.ledger.sent_now());
        }
    }

    /// Cancels a read, a write that is being applied, or a watch stream.
    fn cancel(&mut self) {
        let tokens = self.tokens(|it| matches!(it, Request::V3(_) | Request::Watch(_)));
        let token = self.world.chance.pick(&tokens);
        let call = &self.world.checker.calls[&token];
        if call.awaits.is_none() && self.server.connections[call.connection].talk.cancel(token) {
            self.world.note(token, &format_args!("canceled"));
            if self.world.checker.calls.remove(&token).is_some_and(|call| call.is_stream()) {
                self.open_watch_stream();
            }
        }
    }

    fn stall(&mut self) {
        let until = self.now() + self.world.chance.between(1, 200) * MILLISECOND;
        self.server.connections[self.world.chance.index(2 * CONNECTIONS)].stalled_until = until;
    }
}
