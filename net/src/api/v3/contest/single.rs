//! The calls of `Lock` and `Election` that ask one thing.

use bytes::{Bytes, BytesMut};
use quorra_core::replica::{self, Read, Request as Question};
use quorra_core::store::command;
use quorra_core::store::v3::{Answer, DeleteRange, Interval, RangeAnswer, Record, Write};

use super::{queue, write};
use crate::api::View;
use crate::api::v3::Method;
use crate::api::v3::errors::{self, Nonsense};
use crate::api::v3::format::{Format, of_member};
use crate::grpc::{Code, Status};
use crate::http::{Body, Response};
use crate::json;
use crate::proto::{self, Header, LeaderKey};

/// `Unlock`. Whose key it is is not asked.
pub(in crate::api::v3) fn unlock(format: Format, body: &Bytes) -> Result<Question, Status> {
    let request: proto::UnlockRequest = format.read(body)?;
    let interval = Interval::Key(given(request.key)?);
    Ok(Question::Write(command::Body::V3(Write::DeleteRange(DeleteRange {
        interval,
        previous: false,
    }))))
}

/// `Proclaim`
pub(in crate::api::v3) fn proclaim(format: Format, body: &Bytes) -> Result<Question, Status> {
    let request: proto::ProclaimRequest = format.read(body)?;
    let LeaderKey { key, rev, lease, .. } = leader_of(request.leader)?;
    Ok(write(queue::proclaim(&key, rev, &request.value, lease)))
}

/// `Resign`
pub(in crate::api::v3) fn resign(format: Format, body: &Bytes) -> Result<Question, Status> {
    let request: proto::ProclaimRequest = format.read(body)?;
    let LeaderKey { key, rev, .. } = leader_of(request.leader)?;
    Ok(write(queue::leave(&key, rev)))
}

/// `Leader`
pub(in crate::api::v3) fn leader(format: Format, body: &Bytes) -> Result<Question, Status> {
    let request: proto::LeaderRequest = format.read(body)?;
    Ok(Question::Read(Read::V3Range { range: queue::first(&request.name), serializable: false }))
}

fn leader_of(leader: Option<LeaderKey>) -> Result<LeaderKey, Status> {
    let missing = || Status::new(Code::Unknown, "\"leader\" field must be provided");
    let leader = leader.ok_or_else(missing)?;
    Ok(LeaderKey { key: given(leader.key)?, ..leader })
}

fn given(key: Bytes) -> Result<Bytes, Status> {
    if key.is_empty() {
        return Err(errors::without_code(Nonsense::KeyMissing.into()));
    }
    Ok(key)
}

/// What these calls are answered.
pub(in crate::api::v3) fn answer(
    format: Format,
    method: Method,
    header: &replica::Header,
    answer: Answer,
    view: View<'_>,
) -> Result<Response, Status> {
    match (method, answer) {
        (Method::Leader, Answer::Range(RangeAnswer { records, revision, .. })) => {
            match records.first() {
                Some(record) => {
                    let term = header.term.0;
                    Ok(told(format, &Header { revision, term, ..of_member(view) }, record))
                }
                None => Err(Status::new(Code::Unknown, "election: no leader")),
            }
        }
        (Method::Proclaim, Answer::Txn { succeeded: false, .. }) => Err(not_leader()),
        // The others say nothing but that they are done.
        (_, answer) => {
            let done = Answer::Compact { revision: answer.revision() };
            Ok(format.answer(header, done, view))
        }
    }
}

/// Somebody wants to speak for an election that he has not won, or not any more.
pub(super) fn not_leader() -> Status {
    Status::new(Code::Unknown, "election: not leader")
}

fn told(format: Format, header: &Header, record: &Record) -> Response {
    let mut out = BytesMut::new();
    match format {
        Format::Grpc => proto::put_leader(&mut out, header, record),
        Format::Json => json::put_leader(&mut out, header, record),
    }
    format.succeeded(Body::Full(out.freeze()))
}
