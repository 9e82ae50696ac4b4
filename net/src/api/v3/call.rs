//! One call, from its request to its answer.

use std::cell::Cell;

use bytes::Bytes;
use quorra_core::identity::MemberId;
use quorra_core::replica::{self, Credential, Failure, Read, Reply, Response as Content};
use quorra_core::store::Maintenance;
use quorra_core::store::command::Body;
use quorra_core::store::membership::Change;
use quorra_core::store::v3::{self, Write};
use quorra_core::time::{Duration, Instant};

use super::begin::{Begin, Then, check_metadata, deadline_exceeded};
use super::errors::{self, Denial, Nonsense};
use super::format::Format;
use super::rights::{self, Held};
use super::traced::Traced;
use super::{
    Method, auth, cluster, contest, downgrade, health, keep_alive, lease, listing, maintenance,
    parse, snapshot, watch,
};
use crate::api::{Begun, Exchange, Left, Outcome, View, respond};
use crate::grpc::{Code, Status};
use crate::http::{Request, Response};
use crate::proto;

/// A call that waits for the replica.
#[derive(Debug)]
struct Call {
    format: Format,
    /// The method's place among those that are counted.
    place: usize,
    began: Instant,
    traced: Traced,
    method: Method,
    /// The member that it adds.
    adds: Option<MemberId>,
    deadline: Option<Instant>,
    /// What it asks once its caller is known, if that matters.
    held: Option<Held>,
    /// What its client shows of who he is, if he has to.
    credential: Credential,
    /// Its answer, or what is wrong with the request, if its client may have that.
    answer: Option<Result<Response, Status>>,
    /// Who makes something of the reply.
    then: Option<Box<dyn Then>>,
    /// It was counted what came of it.
    is_counted: Cell<bool>,
}

/// Begins a call of this method.
pub(in crate::api) fn begin_as(
    format: Format,
    method: Method,
    request: &Request,
    view: View<'_>,
) -> Begun {
    match method {
        Method::Watch => return watch::begin(format, request, view),
        Method::RangeStream => return listing::begin(format, request, view),
        Method::LeaseKeepAlive => return keep_alive::begin(format, request, view),
        Method::Snapshot => return snapshot::begin(format, request, view),
        Method::Lock | Method::Campaign => return contest::begin(format, method, request, view),
        Method::Observe => return contest::observe(format, request, view),
        Method::HealthWatch => return health::watch(request, view),
        _ => {}
    }
    let place = method.place();
    let counted = &view.statistics.requests.calls[place];
    counted.begun();
    let traced = Traced::begin(format, place, &request.headers, view);
    let is_known = !matches!(method, Method::Missing(_));
    if is_known && view.replica.status().is_learner && !is_told_by_learners(method) {
        let status = errors::of_replica(Failure::Learner);
        counted.ended(status.code, Duration::ZERO);
        traced.end(status.code, Duration::ZERO, view);
        return respond(format.failed(&status));
    }
    let begun = check_metadata(format, method, &request.headers, view).and_then(|deadline| {
        begin(format, method, &request.body, view).map(|begun| (begun, deadline))
    });
    let refused = |status: Status| {
        counted.ended(status.code, Duration::ZERO);
        traced.end(status.code, Duration::ZERO, view);
        respond(format.failed(&status))
    };
    let credential = || match rights::are_open(view) {
        true => Credential::None,
        false => rights::credential(format, &request.headers, view),
    };
    let call = Call {
        format,
        place,
        began: view.now.monotonic,
        traced: traced.clone(),
        method,
        adds: None,
        deadline: None,
        held: None,
        credential: Credential::None,
        answer: None,
        then: None,
        is_counted: Cell::new(false),
    };
    match begun {
        Ok((Begin::Ask(mut question, then), deadline)) => {
            let adds = match &question {
                replica::Request::Write(Body::Membership(Change::Add(member))) => Some(member.id),
                _ => None,
            };
            let credential = credential();
            let held;
            match rights::check(question, &credential, &request.headers, view) {
                Ok(next) => (question, held) = next,
                Err(status) => return refused(status),
            }
            let call = Call { adds, deadline, held, then, credential, ..call };
            (Outcome::Ask(Box::new(question)), Some(Box::new(call)))
        }
        Ok((Begin::Answer(response), deadline)) => {
            let Some(need) = rights::need(method, view) else {
                counted.ended(Code::Ok, Duration::ZERO);
                traced.end(Code::Ok, Duration::ZERO, view);
                return respond(response);
            };
            let question = rights::by_client(&credential(), replica::Request::Permission(need));
            let call = Call { deadline, answer: Some(Ok(response)), ..call };
            (Outcome::Ask(Box::new(question)), Some(Box::new(call)))
        }
        Err(status) if tells_rights_first(method) && !rights::are_open(view) => {
            let need = rights::need(method, view);
            let Some(need) = need else { return refused(status) };
            let question = rights::by_client(&credential(), replica::Request::Permission(need));
            let call = Call { answer: Some(Err(status)), ..call };
            (Outcome::Ask(Box::new(question)), Some(Box::new(call)))
        }
        Err(status) => refused(status),
    }
}

/// Whether who may not call this is told so whatever is wrong with his request (etcd).
fn tells_rights_first(method: Method) -> bool {
    matches!(
        method,
        Method::Downgrade
            | Method::LeaseGrant
            | Method::LeaseRevoke
            | Method::Auth(auth::Verb::RoleGrantPermission)
    )
}

/// A read is looked at again: it must not ask for the newest state.
fn is_told_by_learners(method: Method) -> bool {
    matches!(method, Method::Status | Method::Range)
}

fn begin(format: Format, method: Method, body: &Bytes, view: View<'_>) -> Result<Begin, Status> {
    let question = match method {
        Method::Range => {
            let (range, serializable) = parse::range(format.read(body)?)?;
            replica::Request::Read(Read::V3Range { range, serializable })
        }
        Method::Put => {
            let request: proto::PutRequest = format.read(body)?;
            let bytes = format.message_bytes(body, &request, view)?;
            let put = parse::put(request)?;
            write(Write::Put(put), bytes, view)?
        }
        Method::DeleteRange => {
            let request: proto::DeleteRangeRequest = format.read(body)?;
            let bytes = format.message_bytes(body, &request, view)?;
            write(Write::DeleteRange(parse::delete_range(request)?), bytes, view)?
        }
        Method::Txn => transaction(format, body, view)?,
        Method::Compact => {
            let proto::CompactionRequest { revision, physical } = format.read(body)?;
            replica::Request::Write(Body::V3(Write::Compact { revision, physical }))
        }
        Method::MemberList => return cluster::list(format, body, view),
        Method::MemberAdd => change(cluster::add(format, body, view)?),
        Method::MemberRemove => change(cluster::remove(format, body)?),
        Method::MemberUpdate => change(cluster::update(format, body, view)?),
        Method::MemberPromote => change(cluster::promote(format, body)?),
        Method::LeaseGrant => return lease::grant(format, body),
        Method::LeaseRevoke => return lease::revoke(format, body),
        Method::LeaseTimeToLive => return lease::time_to_live(format, body),
        Method::LeaseLeases => return lease::list(format, body),
        Method::Status => return maintenance::status(format, body, view).map(Begin::Answer),
        Method::Defragment => return maintenance::defragment(format, body).map(Begin::Answer),
        Method::Alarm => return maintenance::alarm(format, body, view),
        Method::Hash => maintenance::hash(format, body)?,
        Method::HashKv => maintenance::hash_kv(format, body)?,
        Method::MoveLeader => maintenance::move_leader(format, body)?,
        Method::Downgrade => downgrade::question(format, body)?,
        Method::Unlock => contest::unlock(format, body)?,
        Method::Proclaim => contest::proclaim(format, body)?,
        Method::Leader => contest::leader(format, body)?,
        Method::Resign => contest::resign(format, body)?,
        Method::HealthCheck => return health::check(body).map(Begin::Answer),
        Method::HealthList => return Ok(Begin::Answer(health::list())),
        Method::Watch
        | Method::RangeStream
        | Method::LeaseKeepAlive
        | Method::Snapshot
        | Method::HealthWatch => unreachable!("streams begin elsewhere"),
        Method::Lock | Method::Campaign | Method::Observe => {
            unreachable!("who contends begins elsewhere")
        }
        Method::Auth(verb) => auth::question(format, verb, body, view)?,
        Method::Missing(name) => return Err(missing(name)),
    };
    Ok(Begin::Ask(question, None))
}

fn transaction(format: Format, body: &Bytes, view: View<'_>) -> Result<replica::Request, Status> {
    // An operation may be two bytes, and takes a hundred once it is read.
    if format.operations_min(body)? > parse::operations_max(view.options.v3.txn_ops_max) {
        return Err(Nonsense::TooManyOps.into());
    }
    let request: proto::TxnRequest = format.read(body)?;
    let bytes = format.message_bytes(body, &request, view)?;
    let read_only = parse::read_only(&request);
    let txn = parse::transaction(request, view.options.v3.txn_ops_max)?;
    match read_only {
        Some(serializable) => Ok(replica::Request::Read(Read::V3ReadTxn { txn, serializable })),
        None => write(Write::Txn(txn), bytes, view),
    }
}

/// A change, if the entry that etcd would make of it is not too large: the message within an
/// `InternalRaftRequest`, beside a header with a 64-bit id.
fn write(change: Write, message_bytes: usize, view: View<'_>) -> Result<replica::Request, Status> {
    const ENVELOPE_BYTES: usize = 18;
    if message_bytes + ENVELOPE_BYTES > view.options.request_bytes_max {
        return Err(Nonsense::TooLarge.into());
    }
    Ok(replica::Request::Write(Body::V3(change)))
}

fn change(change: Change) -> replica::Request {
    replica::Request::Write(Body::Membership(change))
}

fn missing(name: &str) -> Status {
    Status::new(Code::Unimplemented, format!("etcdserver: {name} is not served by this release"))
}

impl Exchange for Call {
    fn on_reply(&mut self, reply: Reply, view: View<'_>) -> Outcome {
        if let Some(held) = self.held.take() {
            return match held.go_on(reply.outcome, view) {
                Ok((question, held)) => {
                    self.held = held;
                    Outcome::Ask(Box::new(question))
                }
                Err(status) => self.end(Err(status), view),
            };
        }
        if let Some(then) = self.then.take() {
            let said = reply.outcome.map_err(errors::of_replica);
            return match said.and_then(|said| then.go_on(self.format, said, view)) {
                Ok(Begin::Ask(question, then)) => {
                    self.then = then;
                    let question = match rights::are_open(view) {
                        true => question,
                        false => rights::by_client(&self.credential, question),
                    };
                    Outcome::Ask(Box::new(question))
                }
                Ok(Begin::Answer(response)) => self.end(Ok(response), view),
                Err(status) => self.end(Err(status), view),
            };
        }
        let answered = match reply.outcome {
            Ok(Content::Done) if self.answer.is_some() => {
                self.answer.take().expect("it was looked for")
            }
            Ok(Content::V3Auth(answer)) => match self.method {
                Method::Auth(verb) => Ok(auth::answer(self.format, verb, answer, view)),
                other => unreachable!("{other:?} asks nothing about users"),
            },
            Ok(Content::V3(Ok(v3::Answer::Hash { hashed, .. }))) => {
                Ok(maintenance::hashed(self.format, hashed, self.method, view))
            }
            Ok(Content::Maintenance(Maintenance::Alarms(alarms))) => {
                Ok(maintenance::alarms(self.format, &alarms, view))
            }
            Ok(Content::Maintenance(Maintenance::Downgrade(outcome))) => {
                downgrade::answer(self.format, outcome, view)
            }
            Ok(Content::Done) => Ok(maintenance::empty(self.format)),
            Ok(Content::V3(Ok(answer))) if self.method.is_contest() => {
                contest::answer(self.format, self.method, &reply.header, answer, view)
            }
            Ok(Content::V3(Ok(answer))) => Ok(self.format.answer(&reply.header, answer, view)),
            Ok(Content::V3(Err(error))) => Err(errors::of_store(error)),
            Ok(Content::Members(members)) => {
                Ok(cluster::answer(self.format, view, self.adds, members.iter()))
            }
            Ok(Content::V2Auth(Err(_))) => Err(Denial::NotPermitted.into()),
            Err(failure) => Err(errors::of_replica(failure)),
            Ok(_) => unreachable!("the replica answers what it was asked"),
        };
        if self.method.is_contest() {
            return self.end(answered.map_err(errors::without_code), view);
        }
        self.end(answered, view)
    }

    fn on_left(&mut self, _reply: Option<Reply>, view: View<'_>) -> Left {
        if !self.is_counted.get() {
            self.count(Code::Canceled, view);
        }
        Left::Nothing
    }

    fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    fn on_deadline(&mut self, view: View<'_>) -> Outcome {
        self.end(Err(deadline_exceeded()), view)
    }
}

impl Call {
    fn end(&self, answered: Result<Response, Status>, view: View<'_>) -> Outcome {
        self.count(answered.as_ref().map_or_else(|status| status.code, |_| Code::Ok), view);
        Outcome::Respond(answered.unwrap_or_else(|status| self.format.failed(&status)))
    }

    fn count(&self, code: Code, view: View<'_>) {
        self.is_counted.set(true);
        let took = view.now.monotonic.since(self.began);
        let requests = &view.statistics.requests;
        requests.calls[self.place].ended(code, took);
        self.traced.end(code, took, view);
        match self.method {
            Method::Put | Method::DeleteRange | Method::Txn => requests.changes.count(took),
            Method::Range => requests.ranges[usize::from(code == Code::Ok)].count(took),
            Method::Hash => requests.hashes[0].count(took),
            Method::HashKv => requests.hashes[1].count(took),
            _ => {}
        }
    }
}
