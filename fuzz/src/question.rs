//! Runs a request through the API layer, up to the point at which it would reach the replica.

use bytes::Bytes;
use quorra_core::replica::{self, Asker, Replica};
use quorra_core::store::command::{Body, Command, Identity};
use quorra_core::time::{Instant, Now, WallTime};
use quorra_net::api::{Backlog, Outcome, Service, View};
use quorra_net::host::{Options, Statistics};
use quorra_net::http::{Headers, Method, Request};

use crate::disk::Disk;
use crate::{command, member};

const NOW: Now = Now { monotonic: Instant(1 << 40), wall: WallTime(1_700_000_000_000_000_000) };

/// An API service whose replica never executes the requests.
pub(crate) struct Asked {
    service: Service,
    replica: Replica,
    options: Options,
    statistics: Statistics,
}

/// What the API layer does with a request.
#[derive(Debug, PartialEq)]
pub(crate) enum Answer {
    /// It passes this request to the replica.
    Question(Box<replica::Request>),
    /// It responds by itself, with this status.
    Status(u16),
}

impl Asked {
    pub(crate) fn new() -> Self {
        let options = member::options(1);
        Self {
            service: Service::new(&options),
            replica: member::replica(&mut Disk::default(), NOW),
            options,
            statistics: Statistics::default(),
        }
    }

    /// Begins a request. If it results in a key write, checks that the command survives an encoding round
    /// trip.
    pub(crate) fn begin(&self, request: &Request) -> Answer {
        let Self { service, replica, options, statistics } = self;
        let view = View {
            replica,
            options,
            statistics,
            backlog: &Backlog::default(),
            identity: None,
            asker: Asker::default(),
            room: usize::MAX,
            now: NOW,
        };
        match service.begin(request, view) {
            (Outcome::Respond(response), None) => Answer::Status(response.status),
            (Outcome::Run(_), Some(_)) => Answer::Status(200),
            (Outcome::Ask(question), Some(_)) => {
                check(&question);
                Answer::Question(question)
            }
            (outcome, call) => panic!("no request begins so: {outcome:?}, {call:?}"),
        }
    }
}

fn check(question: &replica::Request) {
    let body = match question {
        replica::Request::Write(Body::V2(write)) => Body::V2(write.clone()),
        replica::Request::Write(Body::V3(write)) => Body::V3(write.clone()),
        _ => return,
    };
    let (identity, stamp) = (Identity::default(), WallTime(0));
    command::check(&Command { identity, stamp, user: Bytes::new(), body });
}

/// Builds a parsed HTTP request. An empty `media_type` omits the `Content-Type` header.
pub(crate) fn request(method: &[u8], target: &[u8], media_type: &[u8], body: Bytes) -> Request {
    let mut headers = Headers::default();
    if !media_type.is_empty() {
        assert!(headers.push(b"Content-Type", media_type), "inputs are short");
    }
    let (path, query) = match target.iter().position(|byte| *byte == b'?') {
        Some(mark) => (&target[..mark], Some(Bytes::copy_from_slice(&target[mark + 1..]))),
        None => (target, None),
    };
    Request {
        query,
        body,
        ..Request::new(Method::of(method), Bytes::copy_from_slice(path), headers)
    }
}

/// A gRPC call with its first message.
pub(crate) fn call(path: &str, message: Bytes) -> Request {
    Request { rpc: true, ..request(b"POST", path.as_bytes(), b"application/grpc", message) }
}
