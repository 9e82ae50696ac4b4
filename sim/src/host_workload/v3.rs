//! The client side of the v3 API: encodes requests as protobuf or JSON, and decodes the responses.
//!
//! It uses the server's own message types, which a separate test compares with etcd's definitions.

use bytes::{Bytes, BytesMut};
use prost::Message;
use quorra_core::identity::MemberId;
use quorra_core::replica::{Failure, Read, Request, Response};
use quorra_core::store::alarm;
use quorra_core::store::command::Body;
use quorra_core::store::v3::{
    Answer, Compare, CompareResult, CompareTarget, DeleteRange, Error, Interval, Op, Put, Range,
    RangeAnswer, Record, SortOrder, SortTarget, Txn, Write,
};
use quorra_net::json;
use quorra_net::proto::{
    self, AlarmAction, AlarmType, CompactionResponse, Declared, DeleteRangeResponse, KeyValue,
    PutResponse, RangeResponse, ResponseHeader, ResponseOpKind, TxnResponse,
};
use serde_json::Value;

use super::leases;
use crate::check::{Violation, require};
use crate::history::Outcome;
use crate::http::talk::{Call, Fields, field, take_message, with_prefix};

/// Encodes a request as a gRPC call.
pub(super) fn call(request: &Request) -> Call {
    let (method, message) = match request {
        Request::Read(Read::V3Range { range, serializable }) => {
            ("KV/Range", range_request(range, *serializable).encode_to_vec())
        }
        Request::Read(Read::V3ReadTxn { txn, serializable }) => {
            ("KV/Txn", txn_request(txn, *serializable).encode_to_vec())
        }
        Request::Write(Body::V3(Write::Put(put))) => ("KV/Put", put_request(put).encode_to_vec()),
        Request::Write(Body::V3(Write::DeleteRange(delete))) => {
            ("KV/DeleteRange", delete_request(delete).encode_to_vec())
        }
        Request::Write(Body::V3(Write::Txn(txn))) => {
            ("KV/Txn", txn_request(txn, false).encode_to_vec())
        }
        &Request::Write(Body::V3(Write::Compact { revision, physical })) => {
            ("KV/Compact", proto::CompactionRequest { revision, physical }.encode_to_vec())
        }
        Request::Write(Body::Alarm(alarm::Change::Disarm(alarm))) => {
            let (action, member_id) = (AlarmAction::DEACTIVATE, alarm.member.0);
            let is_corrupt = alarm.kind == alarm::Kind::Corrupt;
            let alarm = if is_corrupt { AlarmType::CORRUPT } else { AlarmType::NOSPACE };
            ("Maintenance/Alarm", proto::AlarmRequest { action, member_id, alarm }.encode_to_vec())
        }
        &Request::Read(Read::Members { linearizable }) => {
            ("Cluster/MemberList", proto::MemberListRequest { linearizable }.encode_to_vec())
        }
        other => leases::question(other).expect("it can be asked over gRPC"),
    };
    grpc_call(format!("/etcdserverpb.{method}"), &message)
}

/// Encodes a request as a `RangeStream` call, if it is a read that this RPC supports.
pub(super) fn stream_call(request: &Request) -> Option<Call> {
    let Request::Read(Read::V3Range { range, serializable }) = request else { return None };
    let is_plain = range.order != SortOrder::Descend
        && range.target == SortTarget::Key
        && (range.mod_revisions, range.create_revisions) == ((0, 0), (0, 0));
    let message = range_request(range, *serializable).encode_to_vec();
    is_plain.then(|| grpc_call("/etcdserverpb.KV/RangeStream".into(), &message))
}

/// Merges the messages of a `RangeStream` into one outcome, and also returns their number.
pub(super) fn stream_outcome(
    request: &Request,
    mut body: BytesMut,
    trailers: &Fields,
) -> Result<(Outcome, usize), Violation> {
    let (mut whole, mut count) = (proto::RangeStreamResponse::default(), 0);
    while let Some(message) = take_message(&mut body) {
        whole.merge(message).map_err(|error| Violation(error.to_string()))?;
        count += 1;
    }
    // A stream that reads the current revision can fail too, if a compaction passes that revision meanwhile.
    let is_current =
        matches!(request, Request::Read(Read::V3Range { range, .. }) if range.revision == 0);
    if is_current && field(trailers, "grpc-message").is_some_and(|it| it.ends_with("compacted")) {
        return Ok((Outcome::Lost, count));
    }
    let merged = with_prefix(&whole.range_response.unwrap_or_default().encode_to_vec());
    Ok((outcome(request, &merged, trailers)?, count))
}

/// A gRPC call with a single request message.
pub(super) fn grpc_call(target: String, message: &[u8]) -> Call {
    let (method, media, authorization) = ("POST", "application/grpc", None);
    Call { method, target, media, authorization, body: with_prefix(message) }
}

pub(super) fn ends(interval: &Interval) -> (Bytes, Bytes) {
    match interval {
        Interval::Key(key) => (key.clone(), Bytes::new()),
        Interval::Between(first, end) => (first.clone(), end.clone()),
        Interval::From(first) => (first.clone(), Bytes::from_static(b"\0")),
    }
}

fn range_request(range: &Range, serializable: bool) -> proto::RangeRequest {
    let (key, range_end) = ends(&range.interval);
    proto::RangeRequest {
        key,
        range_end,
        limit: i64::try_from(range.limit).expect("limits are small"),
        revision: range.revision,
        sort_order: order_number(range.order),
        serializable,
        keys_only: range.keys_only,
        count_only: range.count_only,
        sort_target: match range.target {
            SortTarget::Key => 0,
            SortTarget::Version => 1,
            SortTarget::Create => 2,
            SortTarget::Mod => 3,
            SortTarget::Value => 4,
        },
        min_mod_revision: range.mod_revisions.0,
        max_mod_revision: range.mod_revisions.1,
        min_create_revision: range.create_revisions.0,
        max_create_revision: range.create_revisions.1,
    }
}

fn order_number(order: SortOrder) -> i32 {
    match order {
        SortOrder::None => 0,
        SortOrder::Ascend => 1,
        SortOrder::Descend => 2,
    }
}

fn put_request(put: &Put) -> proto::PutRequest {
    let (key, value) = (put.key.clone(), put.value.clone().unwrap_or_default());
    let lease = put.lease.flatten().map_or(0, |lease| lease.0);
    let (ignore_value, ignore_lease) = (put.value.is_none(), put.lease.is_none());
    proto::PutRequest { key, value, lease, prev_kv: put.previous, ignore_value, ignore_lease }
}

fn delete_request(delete: &DeleteRange) -> proto::DeleteRangeRequest {
    let (key, range_end) = ends(&delete.interval);
    proto::DeleteRangeRequest { key, range_end, prev_kv: delete.previous }
}

fn txn_request(txn: &Txn, serializable: bool) -> proto::TxnRequest {
    let ops = |ops: &[Op]| ops.iter().map(|op| op_request(op, serializable)).collect();
    let compare = txn.compares.iter().map(compare_request).collect();
    proto::TxnRequest { compare, success: ops(&txn.success), failure: ops(&txn.failure) }
}

fn op_request(op: &Op, serializable: bool) -> proto::RequestOp {
    use proto::RequestOpKind as Kind;
    let kind = match op {
        Op::Range(range) => Kind::Range(range_request(range, serializable)),
        Op::Put(put) => Kind::Put(put_request(put)),
        Op::DeleteRange(delete) => Kind::DeleteRange(delete_request(delete)),
        Op::Txn(txn) => Kind::Txn(txn_request(txn, serializable)),
    };
    proto::RequestOp { request: Some(kind) }
}

fn compare_request(compare: &Compare) -> proto::Compare {
    use proto::CompareTarget as Given;
    let (key, range_end) = ends(&compare.interval);
    let (target, given) = match &compare.target {
        CompareTarget::Version(version) => (0, Given::Version(*version)),
        CompareTarget::Create(revision) => (1, Given::CreateRevision(*revision)),
        CompareTarget::Mod(revision) => (2, Given::ModRevision(*revision)),
        CompareTarget::Value(value) => (3, Given::Value(value.clone())),
        CompareTarget::Lease(lease) => (4, Given::Lease(*lease)),
    };
    let result = match compare.result {
        CompareResult::Equal => 0,
        CompareResult::Greater => 1,
        CompareResult::Less => 2,
        CompareResult::NotEqual => 3,
    };
    proto::Compare { result, target, key, target_union: Some(given), range_end }
}

/// Decodes the gRPC response to `request`.
///
/// # Errors
/// If no correct member could send this response.
pub(super) fn outcome(
    request: &Request,
    body: &Bytes,
    trailers: &Fields,
) -> Result<Outcome, Violation> {
    let status = field(trailers, "grpc-status");
    let text = field(trailers, "grpc-message").unwrap_or_default();
    if status != Some("0") {
        return refusal(status.unwrap_or("no status"), text);
    }
    let prefix = body.get(..5).ok_or_else(|| Violation("an answer without a message".into()))?;
    let length = u32::from_be_bytes([prefix[1], prefix[2], prefix[3], prefix[4]]);
    require(prefix[0] == 0 && body.len() == 5 + length as usize, || {
        format!("a message of {length} bytes in a body of {}", body.len())
    })?;
    let message = body.slice(5..);
    if leases::question(request).is_some() {
        return leases::answer(request, message);
    }
    answered(request, Form::Protobuf, &message)
}

/// The encoding of a message.
#[derive(Clone, Copy)]
pub(super) enum Form {
    Protobuf,
    Json,
}

impl Form {
    /// Decodes a message. The JSON parser is lenient, so JSON must also re-encode to the same bytes.
    pub(super) fn read<M: Declared + Default>(self, bytes: &[u8]) -> Result<M, String> {
        match self {
            Self::Protobuf => M::decode(bytes).map_err(|error| error.to_string()),
            Self::Json => json::read(bytes)
                .ok()
                .filter(|read: &M| text(read) == bytes)
                .ok_or_else(|| format!("not as declared: {}", String::from_utf8_lossy(bytes))),
        }
    }
}

pub(super) fn text(message: &dyn Declared) -> BytesMut {
    let mut out = BytesMut::new();
    json::put(&mut out, message);
    out
}

/// Decodes a response message of the `KV` service.
pub(super) fn answered(
    request: &Request,
    form: Form,
    message: &[u8],
) -> Result<Outcome, Violation> {
    let read = match request {
        Request::Read(Read::V3Range { range, .. }) => {
            form.read(message).map(|answer| range_answer(range, answer))
        }
        Request::Read(Read::V3ReadTxn { txn, .. }) | Request::Write(Body::V3(Write::Txn(txn))) => {
            form.read(message).map(|answer| txn_answer(txn, answer))
        }
        Request::Write(Body::V3(Write::Put(_))) => form.read(message).map(put_answer),
        Request::Write(Body::V3(Write::DeleteRange(_))) => form.read(message).map(delete_answer),
        Request::Write(Body::V3(Write::Compact { .. })) => {
            form.read(message).map(|answer: CompactionResponse| Answer::Compact {
                revision: revision(answer.header),
            })
        }
        _ => return Ok(Outcome::Answered(Default::default(), Box::new(Response::Done))),
    };
    let answer = read.map_err(|error| Violation(format!("{request:?}: {error}")))?;
    Ok(Outcome::Answered(Default::default(), Box::new(Response::V3(Ok(answer)))))
}

/// Converts a gRPC status code and error message into an outcome.
pub(super) fn refusal(status: &str, text: &str) -> Result<Outcome, Violation> {
    if let Some(outcome) = leases::refusal(status, text) {
        return Ok(outcome);
    }
    let of_past = match text {
        "etcdserver: mvcc: required revision has been compacted" => Some(Error::Compacted),
        "etcdserver: mvcc: required revision is a future revision" => Some(Error::FutureRevision),
        _ => None,
    };
    let missing =
        ((status, text) == ("3", "etcdserver: key not found")).then_some(Error::KeyNotFound);
    if let Some(error) = of_past.filter(|_| status == "11").or(missing) {
        return Ok(Outcome::Answered(Default::default(), Box::new(Response::V3(Err(error)))));
    }
    let failure = match (status, text) {
        ("3", "etcdserver: request is too large") => Failure::TooLarge,
        ("2", "etcdserver: too many requests") => Failure::TooManyRequests,
        ("8", "etcdserver: mvcc: database space exceeded") => Failure::NoSpace,
        ("9", "etcdserver: rpc not supported for learner") => Failure::Learner,
        ("8", _) if text.contains("memory limit") => Failure::MemoryLimit(MemberId(0)),
        ("15", "etcdserver: corrupt cluster") => Failure::Corrupt,
        ("14", "etcdserver: no leader" | "there is no connection available") => Failure::NoLeader,
        ("14", _) | ("4", _) => Failure::Timeout,
        _ => return Err(Violation(format!("a good request is refused: {status} {text}"))),
    };
    Ok(Outcome::Refused(failure))
}

pub(super) fn revision(header: Option<ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}

pub(super) fn record(pair: &KeyValue) -> Record {
    let KeyValue { create_revision, mod_revision, version, lease, .. } = *pair;
    Record::new(create_revision, mod_revision, version, lease, &pair.key, &pair.value)
}

fn range_answer(range: &Range, answer: RangeResponse) -> Answer {
    Answer::Range(RangeAnswer {
        revision: revision(answer.header),
        records: answer.kvs.iter().map(record).collect(),
        detail: range.detail(),
        more: answer.more,
        count: answer.count.try_into().unwrap_or(u64::MAX),
    })
}

fn put_answer(answer: PutResponse) -> Answer {
    let previous = answer.prev_kv.as_ref().map(record);
    Answer::Put { revision: revision(answer.header), previous }
}

fn delete_answer(answer: DeleteRangeResponse) -> Answer {
    Answer::DeleteRange {
        revision: revision(answer.header),
        deleted: answer.deleted.try_into().unwrap_or(u64::MAX),
        previous: answer.prev_kvs.iter().map(record).collect(),
    }
}

fn txn_answer(txn: &Txn, answer: TxnResponse) -> Answer {
    let ops = if answer.succeeded { &txn.success } else { &txn.failure };
    let answers = answer.responses.into_iter().enumerate();
    let answers = answers.filter_map(|(place, answer)| {
        Some(match (answer.response?, ops.get(place)?) {
            (ResponseOpKind::Range(answer), Op::Range(range)) => range_answer(range, answer),
            (ResponseOpKind::Put(answer), _) => put_answer(answer),
            (ResponseOpKind::DeleteRange(answer), _) => delete_answer(answer),
            (ResponseOpKind::Txn(answer), Op::Txn(txn)) => txn_answer(txn, answer),
            _ => return None,
        })
    });
    let revision = revision(answer.header);
    Answer::Txn { revision, succeeded: answer.succeeded, answers: answers.collect() }
}

/// Encodes a request for the JSON gateway, or returns `None` if the workload does not send it there.
pub(super) fn gateway_call(request: &Request) -> Option<Call> {
    let (path, body) = match request {
        Request::Read(Read::V3Range { range, serializable }) => {
            ("range", text(&range_request(range, *serializable)))
        }
        Request::Write(Body::V3(Write::Put(put))) => ("put", text(&put_request(put))),
        Request::Write(Body::V3(Write::DeleteRange(delete))) => {
            ("deleterange", text(&delete_request(delete)))
        }
        &Request::Write(Body::V3(Write::Compact { revision, physical })) => {
            ("compaction", text(&proto::CompactionRequest { revision, physical }))
        }
        _ => return None,
    };
    let target = format!("/v3/kv/{path}");
    let (method, media, authorization) = ("POST", "application/json", None);
    Some(Call { method, target, media, authorization, body: body.freeze() })
}

/// Decodes the JSON gateway's response to `request`.
///
/// # Errors
/// If no correct member could send this response.
pub(super) fn gateway_outcome(
    request: &Request,
    status: u16,
    body: &[u8],
) -> Result<Outcome, Violation> {
    match status {
        200 => answered(request, Form::Json, body),
        _ => gateway_refusal(body),
    }
}

/// Decodes a gateway error, which is either the whole body or the last line of a stream.
pub(super) fn gateway_refusal(body: &[u8]) -> Result<Outcome, Violation> {
    let value: Value = serde_json::from_slice(body)
        .map_err(|error| Violation(format!("{error} in {:?}", String::from_utf8_lossy(body))))?;
    let error = if value["error"].is_object() { &value["error"] } else { &value };
    refusal(&error["code"].to_string(), error["message"].as_str().unwrap_or_default())
}
