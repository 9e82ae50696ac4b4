//! Large requests compete for buffer space, which is smallest at the memory limit.
//!
//! Every connection and stream has to wait several times, and each of its requests must be served.

use quorra_net::host::Input;
use quorra_net::proto::{
    Declared, LeaseKeepAliveRequest, LeaseKeepAliveResponse, RangeRequest, RequestOpKind as Op,
};

use super::clients::{Clients, PATIENCE};
use crate::api_workload::v3;
use crate::chance::Chance;
use crate::check::{Rule, Verdict};
use crate::fleet::calls::grpc;
use crate::http::habits::Habits;
use crate::http::http1;
use crate::http::protocol::Talk;
use crate::http::talk::Token;

const MEMORY_LIMIT: u64 = 1 << 30;
const ROUNDS: usize = 7;
/// Request sizes below and above the initial flow-control window of an HTTP/2 stream. At its memory limit, a
/// member buffers only that much per connection.
const LENGTHS: [usize; 4] = [40_000, 70_000, 70_000, 140_000];
/// No message has a field with this number, so a member skips it.
const UNKNOWN_FIELD: u32 = 1_000;

/// A client that sends large requests on one connection.
struct Uploader {
    connection: usize,
    /// Its keep-alive stream, unless it speaks HTTP/1.
    stream: Option<Token>,
    messages: usize,
    calls: Vec<Token>,
}

pub(super) fn run(clients: &mut Clients<'_>, chance: &mut Chance) -> Verdict {
    clients.server.fleet.trace.count("trials with large uploads");
    let count = chance.between(1, 3);
    let mut uploaders = Vec::from_iter((0..count).map(|_| Uploader::connect(clients, chance)));
    for _ in 0..ROUNDS {
        let resident_bytes = if chance.per_mille(850) { 2 * MEMORY_LIMIT } else { 0 };
        clients.server.signal(Input::Memory { resident_bytes, bytes_max: MEMORY_LIMIT });
        for uploader in &mut uploaders {
            (0..chance.between(1, 2)).for_each(|_| uploader.send(clients, chance));
        }
        uploaders.iter_mut().try_for_each(|it| it.await_responses(clients))?;
    }
    Ok(())
}

impl Uploader {
    fn connect(clients: &mut Clients<'_>, chance: &mut Chance) -> Self {
        let connection = clients.connect(match chance.index(4) {
            0 => Talk::Http1(http1::Talk::with_chunks(chance.pick(&[None, Some(3_000)]))),
            _ => Talk::http2(Habits { pings: false, ..Habits::draw(chance) }),
        });
        let (token, mut stream) = (clients.begin(connection), None);
        if let Talk::Http2(talk) = clients.talk(connection) {
            talk.open(token, &grpc("etcdserverpb.Lease/LeaseKeepAlive", &[]));
            stream = Some(token);
        }
        Self { connection, stream, messages: 0, calls: Vec::new() }
    }

    /// Sends a large request that adds no data, so that the memory limit is no reason to reject it.
    fn send(&mut self, clients: &mut Clients<'_>, chance: &mut Chance) {
        let filler = vec![b'k'; chance.pick(&LENGTHS)];
        if let Some(stream) = self.stream.filter(|_| chance.per_mille(600))
            && let Talk::Http2(talk) = clients.talk(self.connection)
        {
            let mut message = LeaseKeepAliveRequest { id: 1 }.protobuf();
            prost::encoding::bytes::encode(UNKNOWN_FIELD, &filler, &mut message);
            talk.say(stream, &message);
            self.messages += 1;
            return;
        }
        let range = RangeRequest { key: filler.into(), ..Default::default() };
        let is_json = self.stream.is_none() || chance.per_mille(300);
        let call = v3::Request::Op(Op::Range(range)).call(is_json.then_some(chance));
        self.calls.push(clients.send(self.connection, &call));
    }

    fn await_responses(&mut self, clients: &mut Clients<'_>) -> Verdict {
        for token in self.calls.drain(..) {
            let call = clients.finish(token)?;
            Rule::Answered.require(call.has_succeeded(), || {
                format!("a large read that waits for buffer space at m0 is {}", call.describe())
            })?;
        }
        let Some(stream) = self.stream else { return Ok(()) };
        let is_served = clients.wait_until(PATIENCE, |it| {
            let responses = it.calls[&stream].response.clone().messages::<LeaseKeepAliveResponse>();
            responses.is_ok_and(|it| it.len() == self.messages)
        })?;
        Rule::Answered.require(is_served, || {
            let state = clients.calls[&stream].describe();
            format!("m0 does not serve all {} large messages of a stream: {state}", self.messages)
        })
    }
}
