//! How much a request and its response count against a client's rate limit.

use quorra_core::replica::{Read, Reply, Request, Response};
use quorra_core::store::command::Body;
use quorra_core::store::v2;
use quorra_core::store::v3::{self, Answer, Detail, Interval};

use super::accesses::{self, Operation};
use crate::api::{Call, Scan};
use crate::statistics::KEYS_PER_REQUEST;

/// In a response that is streamed, this many bytes count as one visited key.
const STREAMED_KEY_BYTES: u64 = 100;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Cost {
    /// The number of visited keys, but at least [`KEYS_PER_REQUEST`] for a request.
    pub(super) keys: u64,
    /// The total size of the keys and values that are written or returned.
    pub(super) bytes: u64,
}

impl Cost {
    /// The estimated cost of a request before it runs. Both branches of a transaction count.
    pub(super) fn of_request(request: &Request, store: &v3::Store) -> Self {
        let (mut estimator, mut cost) = (store.estimator(), Self::default());
        accesses::for_each(request, &mut |operation, _| {
            cost.bytes +=
                operation.written().map_or(0, |it| it + operation.bounds().0.len()) as u64;
            cost.keys += match operation {
                Operation::Range(range) => estimator.range(range) as u64,
                Operation::Delete(keys) | Operation::Compare(keys) => {
                    estimator.interval(keys) as u64
                }
                _ => 1,
            };
        });
        Self { keys: cost.keys.max(KEYS_PER_REQUEST), ..cost }
    }

    /// The additional cost that only the reply shows, such as the size of the returned data.
    pub(super) fn of_reply(reply: &Reply) -> Self {
        match &reply.outcome {
            Ok(Response::V3(Ok(answer))) => Self { keys: 0, bytes: answer_bytes(answer) as u64 },
            Ok(Response::V2(Ok(event))) if event.action == v2::Action::Get => of_node(&event.node),
            Ok(Response::Leases(leases)) => Self { keys: leases.len() as u64, bytes: 0 },
            _ => Self::default(),
        }
    }

    /// The cost of a scan by the diagnostics API, less the minimum that was charged before it began.
    pub(super) fn of_scan(Scan { keys, bytes }: Scan) -> Self {
        Self { keys: keys.saturating_sub(KEYS_PER_REQUEST), bytes }
    }

    /// The cost of sending `bytes` more of a streamed response: a `RangeStream` or a large v2 listing.
    pub(super) fn of_piece(bytes: usize) -> Self {
        Self { keys: bytes as u64 / STREAMED_KEY_BYTES, bytes: bytes as u64 }
    }
}

/// Whether limits apply to a request. Keep-alives, revocations, logins, compaction, health checks and
/// administration are exempt.
pub(super) fn is_limited(call: &Call, request: &Request, store: &v3::Store) -> bool {
    use v2::Write::{CompareAndSwap, Set, Update};
    match request.asked() {
        // etcdctl and Kubernetes check health by reading such a key, which does not exist.
        Request::Read(Read::V3Range {
            range: v3::Range { interval: Interval::Key(key), revision: 0, .. },
            ..
        }) => !(key == "health" || key.ends_with(b"/health")) || store.value_bytes(key) > 0,
        Request::Read(Read::CaughtUp) => call.scan().is_some(),
        Request::Read(read) => matches!(
            read,
            Read::V3Range { .. }
                | Read::V3ReadTxn { .. }
                | Read::V3Watch { .. }
                | Read::V2Get { .. }
                | Read::V2Watch(_)
                | Read::Leases
                | Read::LeaseKeys(_)
        ),
        Request::Write(Body::V3(write)) => !matches!(write, v3::Write::Compact { .. }),
        Request::Write(Body::V2(
            Set { refresh, .. } | Update { refresh, .. } | CompareAndSwap { refresh, .. },
        )) => !refresh,
        Request::Write(Body::V2(_)) | Request::LeaseGrant { .. } => true,
        Request::LeaseTime { renews, .. } => !renews,
        Request::Permission(need) => matches!(need, quorra_core::replica::Need::Keys(_)),
        _ => false,
    }
}

fn answer_bytes(answer: &Answer) -> usize {
    match answer {
        Answer::Range(range) => range.records.message_bytes(range.detail),
        Answer::Put { previous: Some(record), .. } => record.value().len(),
        Answer::DeleteRange { previous, .. } => previous.message_bytes(Detail::Whole),
        Answer::Txn { answers, .. } => answers.iter().map(answer_bytes).sum(),
        _ => 0,
    }
}

fn of_node(node: &v2::NodeView) -> Cost {
    let bytes = node.path.as_bytes().len() + node.value.as_ref().map_or(0, |value| value.len());
    let own = Cost { keys: node.nodes.len() as u64, bytes: bytes as u64 };
    let add = |sum: Cost, it: Cost| Cost { keys: sum.keys + it.keys, bytes: sum.bytes + it.bytes };
    node.nodes.iter().map(of_node).fold(own, add)
}
