//! The unary calls of `KV`.

use quorra_core::replica::{Read, Request as ReplicaRequest, Response as Content};
use quorra_core::store::command::Body;
use quorra_core::store::v3::Write;

use super::errors::Nonsense;
use super::format::Format;
use super::parse;
use super::unary::{Context, Next, Replied, Unread, ask, unasked, written};
use crate::{json, proto};

/// What etcd adds to a message before it compares its size with `--max-request-bytes`.
pub(super) const ENVELOPE_BYTES: usize = 18;

pub(super) fn range(
    request: Unread<'_, proto::RangeRequest>,
    _: Context<'_>,
) -> Next<proto::RangeResponse> {
    let (range, serializable) = parse::range(request.read()?)?;
    ask(ReplicaRequest::Read(Read::V3Range { range, serializable }), answer)
}

pub(super) fn put(
    request: Unread<'_, proto::PutRequest>,
    call: Context<'_>,
) -> Next<proto::PutResponse> {
    let message = request.read()?;
    let bytes = call.format.message_bytes(request.body, &message, call.view)?;
    write(Write::Put(parse::put(message)?), bytes, call)
}

pub(super) fn delete_range(
    request: Unread<'_, proto::DeleteRangeRequest>,
    call: Context<'_>,
) -> Next<proto::DeleteRangeResponse> {
    let message = request.read()?;
    let bytes = call.format.message_bytes(request.body, &message, call.view)?;
    write(Write::DeleteRange(parse::delete_range(message)?), bytes, call)
}

pub(super) fn transaction(
    request: Unread<'_, proto::TxnRequest>,
    call: Context<'_>,
) -> Next<proto::TxnResponse> {
    let ops_max = call.view.options.v3.txn_ops_max;
    // Checked before decoding: an operation may take two bytes on the wire, and a hundred in memory.
    if call.format.operations_min(request.body)? > parse::operations_max(ops_max) {
        return Err(Nonsense::TooManyOps.into());
    }
    let message = request.read()?;
    let bytes = call.format.message_bytes(request.body, &message, call.view)?;
    let read_only = parse::read_only(&message);
    let txn = parse::transaction(message, ops_max)?;
    match read_only {
        Some(serializable) => {
            ask(ReplicaRequest::Read(Read::V3ReadTxn { txn, serializable }), answer)
        }
        None => write(Write::Txn(txn), bytes, call),
    }
}

pub(super) fn compact(
    request: Unread<'_, proto::CompactionRequest>,
    _: Context<'_>,
) -> Next<proto::CompactionResponse> {
    let proto::CompactionRequest { revision, physical } = request.read()?;
    ask(ReplicaRequest::Write(Body::V3(Write::Compact { revision, physical })), answer)
}

/// Submits a write, unless etcd's log entry for it would be too large. That entry is an
/// `InternalRaftRequest` with the message and a header with a 64-bit ID.
fn write<R: 'static>(change: Write, message_bytes: usize, call: Context<'_>) -> Next<R> {
    if message_bytes + ENVELOPE_BYTES > call.view.options.request_bytes_max {
        return Err(Nonsense::TooLarge.into());
    }
    ask(ReplicaRequest::Write(Body::V3(change)), answer)
}

/// Encodes the response directly from the store's records.
fn answer<R>(reply: Replied, call: Context<'_>) -> Next<R> {
    let Content::V3(Ok(answer)) = reply? else { unasked() };
    let header = call.header_at(answer.revision());
    written(match call.format {
        Format::Grpc => proto::answer(&header, answer),
        Format::Json => json::answer(&header, answer),
    })
}
