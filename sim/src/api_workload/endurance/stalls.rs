//! Clients stall in the middle of a response or a request, for a little less or more than each of the
//! member's time limits.
//!
//! Within its limit, such a client loses nothing. Beyond it, the member ends the call. Other clients
//! are served meanwhile, and a compaction waits no longer than the limit of a snapshot download.

use bytes::BytesMut;
use quorra_net::proto::{CompactionRequest, RangeRequest, RequestOpKind as Op, SnapshotResponse};

use super::clients::{Clients, Exchange, Progress, put};
use crate::api_workload::peer::clock;
use crate::api_workload::{SECOND, v3};
use crate::chance::Chance;
use crate::check::{Rule, Verdict};
use crate::http::habits::Habits;
use crate::http::http1;
use crate::http::protocol::Talk;
use crate::http::talk::Token;
use crate::restore::restore;

/// How long a stalled snapshot download may block a compaction.
const DOWNLOAD_LIMIT: u64 = 10 * SECOND;
/// How long an HTTP/1 client may pause within a request.
const SEND_LIMIT: u64 = 30 * SECOND;
/// How long a client may read nothing. The member looks for stalled HTTP/2 streams only every 15 seconds, so
/// it may end those later.
const READ_LIMIT: u64 = 60 * SECOND;
/// The lengths of a stall, in seconds.
const STALLS: [u64; 6] = [8, 14, 28, 33, 58, 78];
/// Together, these values exceed what a member buffers for a connection.
const VALUES: usize = 14;
const VALUE_BYTES: usize = 50_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Subject {
    Snapshot,
    Range,
    RangeStream,
    /// A range through the gateway, over HTTP/1.
    Json,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Manner {
    /// The client does not read its socket.
    Socket,
    /// It reads, but does not open the window of its HTTP/2 stream.
    Window,
    /// It sends only a part of its request.
    Request,
}

struct StalledClient {
    subject: Subject,
    manner: Manner,
    token: Token,
    unsent: BytesMut,
}

pub(super) fn run(clients: &mut Clients<'_>, chance: &mut Chance) -> Verdict {
    clients.server.fleet.trace.count("trials with stalled clients");
    for number in 0..VALUES {
        clients.require_success(&put(format!("stall/{number}"), VALUE_BYTES).call(None))?;
    }
    let (start, stall) = (clients.now(), chance.pick(&STALLS) * SECOND);
    let stalled = [Subject::Snapshot, Subject::Range, Subject::RangeStream, Subject::Json]
        .map(|subject| StalledClient::begin(subject, clients, chance));
    let compacted = clients.server.replica().state().v3().compact_revision();
    clients.wait(chance.between(SECOND, stall - 3 * SECOND))?;
    if chance.per_mille(800) {
        compact(clients)?;
        if stall > DOWNLOAD_LIMIT {
            await_compaction(clients, (start + DOWNLOAD_LIMIT).saturating_sub(clients.now()))?;
        }
    }
    clients.wait((start + stall).saturating_sub(clients.now()))?;
    stalled.iter().for_each(|client| client.resume(clients));
    for client in &stalled {
        clients.finish(client.token)?;
        let is_compacted = clients.server.replica().state().v3().compact_revision() > compacted;
        client.check(clients, stall, is_compacted)?;
    }
    await_compaction(clients, 0)?;
    // An idle connection has no time limit.
    clients.require_success(&put("stall/0", 1).call(None))
}

fn compact(clients: &mut Clients<'_>) -> Verdict {
    clients.require_success(&put("stall/0", VALUE_BYTES).call(None))?;
    let revision = clients.server.replica().state().revision();
    let request = CompactionRequest { revision, physical: false };
    clients.require_success(&v3::Request::Compact(request).call(None))
}

/// Requires the member to free the compacted history within `time` plus two seconds.
fn await_compaction(clients: &mut Clients<'_>, time: u64) -> Verdict {
    let is_done = |it: &Clients<'_>| !it.server.replica().state().v3().is_compacting();
    Rule::Bounded.require(clients.wait_until(time + 2 * SECOND, is_done)?, || {
        "a stalled client keeps m0 from freeing compacted revisions".into()
    })
}

impl StalledClient {
    fn begin(subject: Subject, clients: &mut Clients<'_>, chance: &mut Chance) -> Self {
        let is_json = subject == Subject::Json;
        let manner =
            chance.pick(&[Manner::Socket, if is_json { Manner::Request } else { Manner::Window }]);
        let connection = clients.connect(match manner {
            _ if is_json => Talk::Http1(http1::Talk::default()),
            Manner::Window => Talk::http2(Habits::withholding()),
            _ => Talk::http2(Habits::plain()),
        });
        let range =
            RangeRequest { key: "stall/".into(), range_end: "stall0".into(), ..Default::default() };
        let request = match subject {
            Subject::Snapshot => v3::Request::Snapshot,
            Subject::RangeStream => v3::Request::RangeStream(range),
            Subject::Range | Subject::Json => v3::Request::Op(Op::Range(range)),
        };
        let token = clients.send(connection, &request.call(is_json.then_some(&mut *chance)));
        let mut unsent = BytesMut::new();
        match manner {
            Manner::Socket => clients.server.connections[connection].stalled_until = u64::MAX,
            Manner::Window => {}
            Manner::Request => {
                // Send at least two bytes, which the member needs to tell HTTP/1 from the HTTP/2 preface.
                let output = clients.talk(connection).output();
                unsent = output.split_off(2 + chance.index(output.len() - 2));
            }
        }
        Self { subject, manner, token, unsent }
    }

    fn resume(&self, clients: &mut Clients<'_>) {
        let connection = clients.calls[&self.token].connection;
        clients.server.connections[connection].stalled_until = 0;
        match clients.talk(connection) {
            Talk::Http2(talk) if self.manner == Manner::Window => talk.open_windows(),
            talk => talk.output().extend_from_slice(&self.unsent),
        }
    }

    fn check(&self, clients: &Clients<'_>, stall: u64, is_compacted: bool) -> Verdict {
        let (Self { subject, manner, .. }, call) = (self, &clients.calls[&self.token]);
        let is_aborted = |text| is_compacted && call.response.has_error(text);
        let (rule, holds) = match (subject, manner) {
            (_, Manner::Request) if stall > SEND_LIMIT => {
                (Rule::Bounded, call.response.status == 408)
            }
            // If a client only keeps its stream's flow-control window closed, the member drops just a unary
            // range. A streamed response is produced as it is read, so it buffers little and may keep
            // waiting.
            (_, Manner::Socket) | (Subject::Range, _) if stall > READ_LIMIT => {
                (Rule::Bounded, call.progress == Progress::Dropped)
            }
            (Subject::Snapshot, _) if is_aborted("blocks a compaction") => {
                (Rule::Refusal, stall > DOWNLOAD_LIMIT)
            }
            (Subject::RangeStream, _) if is_aborted("has been compacted") => return Ok(()),
            _ => {
                let is_complete = call.response.body.len() > VALUES * VALUE_BYTES;
                (Rule::Answered, call.has_succeeded() && is_complete)
            }
        };
        rule.require(holds, || {
            let (seconds, result) = (stall / SECOND, call.describe());
            format!("a {subject:?} at m0 whose {manner:?} has stalled for {seconds} s is {result}")
        })?;
        if *subject == Subject::Snapshot && call.has_succeeded() {
            check_snapshot(call, clients)?;
        }
        Ok(())
    }
}

/// A download that succeeds can be restored, whatever was compacted meanwhile.
fn check_snapshot(call: &Exchange, clients: &Clients<'_>) -> Verdict {
    let mut file = BytesMut::new();
    for part in call.response.clone().messages::<SnapshotResponse>()? {
        file.extend_from_slice(&part.blob);
    }
    let (knobs, now) = (&clients.server.fleet.swarm.knobs, clients.now());
    let restored = restore(file.freeze(), knobs, clock(now), Chance::new(now))?;
    let found = restored.keys[1].iter().filter(|it| it.key().starts_with(b"stall/")).count();
    Rule::Checkpoint.require(found == VALUES, || {
        format!("a stalled download from m0 has {found} of {VALUES} keys")
    })
}
