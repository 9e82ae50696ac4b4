//! What people ask who look into a cluster: `/v3/quorra/`, on which the page at `/ui/` and some commands
//! of `quorractl` stand. `docs/insight.md` is the contract.
//!
//! Every call reads what this member knows by itself, within bounds; the replica is asked for
//! nothing but whether the caller may. So all of them work without a leader.

mod cluster;
mod fields;
mod findings;
mod keys;
mod standing;
mod top;

use bytes::Bytes;
use quorra_core::replica::{self, Credential, Need, Reply, Response as Content};
use quorra_core::store::v3::Interval;
use quorra_core::time::{Duration, Instant};
use serde::Deserialize;
use serde_json::Value;

use self::top::{By, Progress, Top};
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
/// How often `top` looks whether it has been permitted to begin.
const PERMISSION_POLL: Duration = Duration::from_millis(100);

/// What is asked, with what it is asked about.
#[derive(Debug)]
struct Question {
    call: Call,
    asked: Asked,
    /// Of `top`, the only call that takes time: its measurement, and when that goes on.
    top: Option<Top>,
    due: Option<Instant>,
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
    Top,
}

const CALLS: [(&str, Call); 10] = [
    ("children", Call::Children),
    ("find", Call::Find),
    ("history", Call::History),
    ("changes", Call::Changes),
    ("times", Call::Times),
    ("overview", Call::Overview),
    ("findings", Call::Findings),
    ("timeline", Call::Timeline),
    ("series", Call::Series),
    ("top", Call::Top),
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
    at: Int64,
    since: Int64,
    by: By,
    depth: Int64,
    seconds: Int64,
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
    let due = (*call == Call::Top).then(|| view.now.monotonic + top::PAUSE);
    let mut question = match json::read_any(&request.body) {
        Ok(asked) => Question { call: *call, asked, top: None, due },
        Err(text) => {
            return respond(Format::Json.failed(&Status::new(Code::InvalidArgument, text)));
        }
    };
    if question.asked.text.0.len() > TEXT_BYTES_MAX {
        let text = format!("texts of up to {TEXT_BYTES_MAX} bytes are looked for");
        return respond(Format::Json.failed(&Status::new(Code::InvalidArgument, text)));
    }
    if !view.replica.state().v3_auth().is_enabled() {
        return match question.respond(view) {
            Outcome::Wait => (Outcome::Wait, Some(Box::new(question))),
            answer => (answer, None),
        };
    }
    let credential = match rights::credential(Format::Json, &request.headers, view) {
        // The name in a certificate counts for the calls that the gateway lets pass with one.
        Credential::None if question.need() == Need::Name => {
            rights::credential(Format::Grpc, &request.headers, view)
        }
        token => token,
    };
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
            Call::Top => Need::Root,
            Call::History => Need::Keys(Interval::Key(self.asked.key.0.clone())),
            Call::Times | Call::Overview | Call::Findings | Call::Timeline | Call::Series => {
                Need::Name
            }
        }
    }

    /// What it takes is counted: a connection that asks much has to wait for its turn.
    fn respond(&mut self, view: View<'_>) -> Outcome {
        let mut visits = VISITS;
        let answer = self.answer(view, &mut visits);
        view.statistics.requests.looked.add((VISITS - visits) as u64);
        match answer {
            Ok(Some(answer)) => succeeded(answer, view),
            Ok(None) => Outcome::Wait,
            Err(status) => Outcome::Respond(Format::Json.failed(&status)),
        }
    }

    /// None if it comes later.
    fn answer(&mut self, view: View<'_>, visits: &mut usize) -> Result<Option<Value>, Status> {
        // It may not know yet who may see what; and what it has may be wrong.
        if self.need() != Need::Name && !view.replica.has_caught_up() {
            let text = "etcdserver: this member has yet to catch up with the others";
            return Err(Status::new(Code::Unavailable, text));
        }
        let asked = &self.asked;
        Ok(Some(match self.call {
            Call::Children => keys::children(asked, view, visits)?.into(),
            Call::Find => keys::find(asked, view, visits).into(),
            Call::History => keys::history(asked, view).into(),
            Call::Changes => keys::changes(asked, view, visits).into(),
            Call::Times => keys::times(asked, view, visits).into(),
            Call::Overview => cluster::overview(view),
            Call::Findings => findings::findings(view),
            Call::Timeline => cluster::timeline(asked.since.0, asked.before.0.unsigned_abs(), view),
            Call::Series => cluster::series(view, asked.ago.0, asked.before.0),
            Call::Top => {
                self.top = Some(Top::begin(asked, view)?);
                return Ok(None);
            }
        }))
    }
}

impl Exchange for Question {
    fn on_reply(&mut self, reply: Reply, view: View<'_>) -> Outcome {
        Outcome::Respond(Format::Json.failed(&match reply.outcome {
            Ok(Content::V3(Err(error))) => errors::of_store(error),
            Ok(_) => return self.respond(view),
            Err(failure) => errors::of_replica(failure),
        }))
    }

    fn deadline(&self) -> Option<Instant> {
        self.due
    }

    fn on_deadline(&mut self, view: View<'_>) -> Outcome {
        self.due = Some(match self.top.as_mut().map(|top| top.advance(self.asked.rows(), view)) {
            Some(Progress::Done(answer)) => return succeeded(answer.into(), view),
            Some(Progress::Again(due)) => due,
            None => view.now.monotonic + PERMISSION_POLL,
        });
        Outcome::Wait
    }
}

/// Every answer says whose it is: a URL may lead to another member than it seems to.
fn succeeded(mut answer: Value, view: View<'_>) -> Outcome {
    answer["member"] = view.replica.status().member.to_string().into();
    let answer = answer.to_string();
    view.statistics.requests.looked.add((answer.len() / BYTES_OF_A_VISIT) as u64);
    let response = Response::new(200, Bytes::from(answer))
        .with("Content-Type", &b"application/json"[..])
        .with("Cache-Control", &b"no-store"[..]);
    Outcome::Respond(response)
}
