//! What people ask who look into a cluster: `/v3/quorra/`, on which the page at `/ui/` and some commands
//! of `quorractl` stand. `docs/insight.md` is the contract.
//!
//! Every call reads what this member knows by itself, at once and within bounds; the replica is asked for
//! nothing but whether the caller may. So all of them work without a leader.

mod cluster;
mod fields;
mod findings;
mod keys;
mod standing;

use bytes::Bytes;
use quorra_core::replica::{self, Need, Reply, Response as Content};
use quorra_core::store::v3::Interval;
use serde::Deserialize;
use serde_json::Value;

use super::errors;
use super::format::Format;
use super::rights;
use crate::api::{Begun, Exchange, Outcome, View, respond};
use crate::go::http::plain_error;
use crate::grpc::{Code, Status};
use crate::http::{Request, Response};
use crate::json::{self, Base64, Int64};

/// Rows of one answer.
const ROWS_MAX: i64 = 1_000;
const ROWS: i64 = 200;
/// Keys that one call may visit: a few milliseconds.
const VISITS: usize = 10_000;
/// So many bytes of an answer take as long to write as a key to visit.
const BYTES_OF_A_VISIT: usize = 64;
/// The longest text that is looked for.
const TEXT_BYTES_MAX: usize = 1_024;

/// What is asked, with what it is asked about.
#[derive(Debug)]
struct Question {
    call: Call,
    asked: Asked,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Call {
    Children,
    Find,
    History,
    Changes,
    Times,
    Overview,
    Findings,
    Timeline,
    Series,
}

const CALLS: [(&str, Call); 9] = [
    ("children", Call::Children),
    ("find", Call::Find),
    ("history", Call::History),
    ("changes", Call::Changes),
    ("times", Call::Times),
    ("overview", Call::Overview),
    ("findings", Call::Findings),
    ("timeline", Call::Timeline),
    ("series", Call::Series),
];

/// The fields of all calls; what a call does not know it passes over.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Asked {
    prefix: Base64,
    key: Base64,
    after: Base64,
    text: Base64,
    in_values: bool,
    values: bool,
    revision: Int64,
    before: Int64,
    from: Int64,
    told: Int64,
    to: Int64,
    limit: Int64,
    count: Int64,
    ago: Int64,
}

impl Asked {
    /// How many rows are wanted.
    fn rows(&self) -> usize {
        let rows = if self.limit.0 <= 0 { ROWS } else { self.limit.0.min(ROWS_MAX) };
        usize::try_from(rows).expect("it is between 1 and the most")
    }
}

/// Begins the call of that name.
pub(in crate::api) fn begin(name: &[u8], request: &Request, view: View<'_>) -> Begun {
    let Some((_, call)) = CALLS.iter().find(|(known, _)| known.as_bytes() == name) else {
        return respond(plain_error(404, "Not Found"));
    };
    let question = match json::read_any(&request.body) {
        Ok(asked) => Question { call: *call, asked },
        Err(text) => {
            return respond(Format::Json.failed(&Status::new(Code::InvalidArgument, text)));
        }
    };
    if question.asked.text.0.len() > TEXT_BYTES_MAX {
        let text = format!("texts of up to {TEXT_BYTES_MAX} bytes are looked for");
        return respond(Format::Json.failed(&Status::new(Code::InvalidArgument, text)));
    }
    if !view.replica.state().v3_auth().is_enabled() {
        return respond(question.respond(view));
    }
    let credential = rights::credential(Format::Json, &request.headers, view);
    let may = rights::by_client(&credential, replica::Request::Permission(question.need()));
    (Outcome::Ask(Box::new(may)), Some(Box::new(question)))
}

impl Question {
    /// What it takes to be told.
    fn need(&self) -> Need {
        match self.call {
            Call::Children | Call::Find | Call::Changes => {
                Need::Keys(Interval::of_prefix(&self.asked.prefix.0))
            }
            Call::History => Need::Keys(Interval::Key(self.asked.key.0.clone())),
            Call::Times | Call::Overview | Call::Findings | Call::Timeline | Call::Series => {
                Need::Name
            }
        }
    }

    /// What it takes is counted: a connection that asks much has to wait for its turn.
    fn respond(&self, view: View<'_>) -> Response {
        let mut visits = VISITS;
        let answer = self.answer(view, &mut visits).map(|answer| answer.to_string());
        let written = answer.as_ref().map_or(0, |answer| answer.len() / BYTES_OF_A_VISIT);
        view.statistics.requests.looked.add((VISITS - visits + written) as u64);
        match answer {
            Ok(answer) => Response::new(200, Bytes::from(answer))
                .with("Content-Type", &b"application/json"[..])
                .with("Cache-Control", &b"no-store"[..]),
            Err(status) => Format::Json.failed(&status),
        }
    }

    fn answer(&self, view: View<'_>, visits: &mut usize) -> Result<Value, Status> {
        let Self { call, asked } = self;
        // It may not know yet who may see what; and what it has may be wrong.
        if matches!(self.need(), Need::Keys(_)) && !view.replica.has_caught_up() {
            let text = "etcdserver: this member has yet to catch up with the others";
            return Err(Status::new(Code::Unavailable, text));
        }
        let answer = match call {
            Call::Children => keys::children(asked, view, visits)?,
            Call::Find => keys::find(asked, view, visits),
            Call::History => keys::history(asked, view),
            Call::Changes => keys::changes(asked, view, visits),
            Call::Times => keys::times(asked, view, visits),
            Call::Overview => return Ok(cluster::overview(view)),
            Call::Findings => return Ok(findings::findings(view)),
            Call::Timeline => return Ok(cluster::timeline(view)),
            Call::Series => return Ok(cluster::series(view)),
        };
        Ok(answer.into())
    }
}

impl Exchange for Question {
    fn on_reply(&mut self, reply: Reply, view: View<'_>) -> Outcome {
        Outcome::Respond(match reply.outcome {
            Ok(Content::V3(Err(error))) => Format::Json.failed(&errors::of_store(error)),
            Ok(_) => self.respond(view),
            Err(failure) => Format::Json.failed(&errors::of_replica(failure)),
        })
    }
}
