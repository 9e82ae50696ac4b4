//! The v3 calls with one request: how they are sent, their log entries, and their responses.

use bytes::{Bytes, BytesMut};
use prost::Message;
use quorra_core::store::command::Body;
use quorra_core::store::v3::{LeaseId, Write};
use quorra_net::api::v3::logged_write;
use quorra_net::json;
use quorra_net::proto::{
    self, Declared, RangeRequest, RangeResponse, RequestOpKind as Op, ResponseOpKind,
};

use super::SECOND;
use super::browsing::Query;
use super::leases::Leases;
use super::ledger::{Ledger, Sent, State};
use super::response::{Received, Response, one_of, owned};
use super::store::{COMPACTED, Store, sort_and_strip};
use super::validation::{Failure, is_read_only, reject_if, validate, validate_stream};
use crate::check::{Verdict, require};
use crate::host_world::talk::{Call, with_prefix};

const TTL_MAX: i64 = 9_000_000_000;

#[derive(Debug)]
pub(super) enum Request {
    Op(Op),
    RangeStream(RangeRequest),
    Compact(proto::CompactionRequest),
    HashKv(proto::HashKvRequest),
    Grant(proto::LeaseGrantRequest),
    Revoke(proto::LeaseRevokeRequest),
    TimeToLive(proto::LeaseTimeToLiveRequest),
    Leases(proto::LeaseLeasesRequest),
    Browse(Query),
}

pub(super) fn grpc(method: &str, body: Bytes) -> Call {
    let target = format!("/etcdserverpb.{method}");
    Call { method: "POST", target, media: "application/grpc", authorization: None, body }
}

fn encode(message: &impl Declared, method: &str, route: &str, is_json: bool) -> Call {
    if !is_json {
        return grpc(method, with_prefix(&message.protobuf()));
    }
    let (target, mut body) = (format!("/v3/{route}"), BytesMut::new());
    json::put(&mut body, message);
    Call {
        method: "POST",
        target,
        media: "application/json",
        authorization: None,
        body: body.freeze(),
    }
}

impl Request {
    pub(super) fn call(&self, is_json: bool) -> Call {
        match self {
            Self::Op(Op::Range(it)) => encode(it, "KV/Range", "kv/range", is_json),
            Self::Op(Op::Put(it)) => encode(it, "KV/Put", "kv/put", is_json),
            Self::Op(Op::DeleteRange(it)) => {
                encode(it, "KV/DeleteRange", "kv/deleterange", is_json)
            }
            Self::Op(Op::Txn(it)) => encode(it, "KV/Txn", "kv/txn", is_json),
            Self::RangeStream(it) => grpc("KV/RangeStream", with_prefix(&it.protobuf())),
            Self::Compact(it) => encode(it, "KV/Compact", "kv/compaction", is_json),
            Self::HashKv(it) => encode(it, "Maintenance/HashKV", "maintenance/hashkv", is_json),
            Self::Grant(it) => encode(it, "Lease/LeaseGrant", "lease/grant", is_json),
            Self::Revoke(it) => encode(it, "Lease/LeaseRevoke", "lease/revoke", is_json),
            Self::TimeToLive(it) => {
                encode(it, "Lease/LeaseTimeToLive", "lease/timetolive", is_json)
            }
            Self::Leases(it) => encode(it, "Lease/LeaseLeases", "lease/leases", is_json),
            Self::Browse(query) => query.call(),
        }
    }

    /// The command by which a valid write is recognized in the log. The model runs the request itself.
    pub(super) fn command(&self, ttl_min: i64) -> Option<Body> {
        match self {
            Self::Op(op) if validate(op).is_ok() => {
                let mut parts = <[Bytes; 3]>::default();
                match op {
                    Op::Put(put) => parts[0] = put.encode_to_vec().into(),
                    Op::DeleteRange(delete) => parts[1] = delete.encode_to_vec().into(),
                    Op::Txn(txn) if !is_read_only(txn) => parts[2] = txn.encode_to_vec().into(),
                    _ => return None,
                }
                logged_write(parts).map(Body::V3)
            }
            &Self::Compact(proto::CompactionRequest { revision, physical }) => {
                Some(Body::V3(Write::Compact { revision, physical }))
            }
            Self::Grant(grant) if grant.ttl <= TTL_MAX => Some(Body::LeaseGrant {
                lease: LeaseId(grant.id),
                ttl: grant.ttl.max(ttl_min) as u64,
            }),
            Self::Revoke(revoke) if revoke.id != 0 => {
                Some(Body::LeaseRevoke { lease: LeaseId(revoke.id), expired: None })
            }
            _ => None,
        }
    }
}

/// What is known about a call when its response arrives.
pub(super) struct Oracle<'a> {
    pub(super) ledger: &'a Ledger,
    pub(super) leases: &'a Leases,
    pub(super) sent: Sent,
    /// For a write, the state before its entry. For a read, each state while the call was open.
    pub(super) states: &'a [State],
    /// The command in a write's entry.
    pub(super) command: Option<&'a Body>,
}

impl Oracle<'_> {
    pub(super) fn check(&self, request: &Request, response: &mut Response) -> Verdict {
        match request {
            Request::Op(op) => self.check_op(op, response),
            Request::RangeStream(range) => self.check_stream(range, response),
            Request::Compact(compact) => self.compare(&response.unary()?, |store| {
                store.compact(compact.revision)?;
                Ok(proto::CompactionResponse { header: self.ledger.header(store.revision()) })
            }),
            Request::Revoke(revoke) => self.compare(&response.unary()?, |store| {
                store.revoke(revoke.id)?;
                Ok(proto::LeaseRevokeResponse { header: self.ledger.header(store.revision()) })
            }),
            Request::HashKv(hash) => self.check_hash(hash.revision, &response.unary()?),
            Request::Grant(_) => self.check_grant(&response.unary()?),
            Request::TimeToLive(request) => self.check_time_to_live(request, &response.unary()?),
            Request::Browse(query) => self.check_query(query, response),
            Request::Leases(_) => self.check_leases(response.unary()?),
        }
    }

    pub(super) fn compare<M: std::fmt::Debug + PartialEq>(
        &self,
        received: &Received<M>,
        model: impl Fn(&mut Store) -> Result<M, Failure>,
    ) -> Verdict {
        one_of(
            received,
            self.states.iter().map(|it| model(&mut Store::clone(&it.v3)).map_err(owned)),
        )
    }

    fn check_op(&self, op: &Op, response: &mut Response) -> Verdict {
        let received = match op {
            Op::Range(_) => response.unary()?.map(ResponseOpKind::Range),
            Op::Put(_) => response.unary()?.map(ResponseOpKind::Put),
            Op::DeleteRange(_) => response.unary()?.map(ResponseOpKind::DeleteRange),
            Op::Txn(_) => response.unary()?.map(ResponseOpKind::Txn),
        };
        self.compare(&received, |store| {
            validate(op)?;
            let mut expected = store.execute(op)?;
            let header = match &mut expected {
                ResponseOpKind::Range(it) => &mut it.header,
                ResponseOpKind::Put(it) => &mut it.header,
                ResponseOpKind::DeleteRange(it) => &mut it.header,
                ResponseOpKind::Txn(it) => &mut it.header,
            };
            *header = self.ledger.header(store.revision());
            Ok(expected)
        })
    }

    fn check_stream(&self, range: &RangeRequest, response: &mut Response) -> Verdict {
        let messages = response.messages::<proto::RangeStreamResponse>()?.into_iter();
        let parts = Vec::from_iter(messages.map(|it| it.range_response.unwrap_or_default()));
        let received = (parts, response.failure()?);
        let allowed = self.states.iter().map(|State { v3: store, .. }| {
            if let Err(failure) =
                validate_stream(range).and_then(|()| store.check_revision(range.revision.max(0)))
            {
                return (Vec::new(), Some(owned(failure)));
            }
            // The messages are in key order, and the sort target applies within each.
            let mut rest =
                store.range(&RangeRequest { sort_target: 0, keys_only: false, ..range.clone() });
            let pinned = if range.revision > 0 { range.revision } else { store.revision() };
            let is_cut = received.1.is_some() && pinned < self.ledger.newest().v3.compacted();
            let (mut parts, mut keys_max) = (Vec::new(), 10_usize);
            for part in received.0.iter().take_while(|part| part.header.is_none()) {
                let kvs =
                    rest.kvs.drain(..part.kvs.len().min(keys_max).min(rest.kvs.len())).collect();
                parts.push(RangeResponse { kvs, ..Default::default() });
                keys_max = keys_max.saturating_mul(2);
            }
            rest.header = self.ledger.header(store.revision());
            parts.extend((!is_cut).then_some(rest));
            parts.iter_mut().for_each(|part| sort_and_strip(&mut part.kvs, range));
            (parts, is_cut.then(|| owned(COMPACTED)))
        });
        one_of(&received, allowed)
    }

    fn check_hash(&self, revision: i64, received: &Received<proto::HashKvResponse>) -> Verdict {
        self.compare(received, |store| {
            // A member may remember the hash that it computed for a compaction to this revision, even 0.
            let remembered = received.as_ref().ok().map(|it| it.compact_revision);
            let remembered = remembered.filter(|before| {
                store.compactions.windows(2).any(|pair| pair == [*before, revision])
            });
            if remembered.is_none() {
                store.check_revision(revision.max(0))?;
            }
            let compact_revision = remembered.unwrap_or_else(|| store.compacted());
            let hash_revision =
                if revision == 0 && remembered.is_none() { store.revision() } else { revision };
            let header = self.header(received.as_ref().map(|it| &it.header));
            Ok(proto::HashKvResponse {
                header,
                hash: store.hash(hash_revision, compact_revision),
                compact_revision,
                hash_revision,
            })
        })
    }

    fn header<E>(
        &self,
        received: Result<&Option<proto::ResponseHeader>, E>,
    ) -> Option<proto::ResponseHeader> {
        self.ledger.header_since(self.sent, received.ok().and_then(Option::as_ref))
    }

    fn check_grant(&self, received: &Received<proto::LeaseGrantResponse>) -> Verdict {
        self.compare(received, |store| {
            let Some(&Body::LeaseGrant { lease: LeaseId(id), ttl }) = self.command else {
                return Err((11, "etcdserver: too large lease TTL"));
            };
            reject_if(store.leases.contains_key(&id), (9, "etcdserver: lease already exists"))?;
            let header = self.header(received.as_ref().map(|it| &it.header));
            Ok(proto::LeaseGrantResponse { header, id, ttl: ttl as i64, error: String::new() })
        })
    }

    fn check_time_to_live(
        &self,
        request: &proto::LeaseTimeToLiveRequest,
        received: &Received<proto::LeaseTimeToLiveResponse>,
    ) -> Verdict {
        let (id, now) = (request.id, self.ledger.now);
        let seconds = |from: u64, to: u64| (to as i64 - from as i64) / SECOND as i64;
        self.compare(received, |store| {
            let header = self.header(received.as_ref().map(|it| &it.header));
            let Some(&lease) = store.leases.get(&id) else {
                return Ok(proto::LeaseTimeToLiveResponse {
                    header,
                    id,
                    ttl: -1,
                    ..Default::default()
                });
            };
            let (earliest, latest) = self.leases.ends(lease, self.sent, now);
            let ttl = received.as_ref().map_or(0, |it| it.ttl);
            let ttl = ttl.clamp(seconds(now, earliest), seconds(self.sent.time, latest));
            let keys = if request.keys { store.attached(id) } else { Vec::new() };
            Ok(proto::LeaseTimeToLiveResponse {
                header,
                id,
                ttl,
                granted_ttl: self.leases.ttl(lease),
                keys,
            })
        })
    }

    fn check_leases(&self, mut received: Received<proto::LeaseLeasesResponse>) -> Verdict {
        let order = Vec::from_iter(received.iter().flat_map(|it| &it.leases).map(|it| it.id));
        received.iter_mut().for_each(|it| it.leases.sort_by_key(|lease| lease.id));
        self.compare(&received, |store| {
            let header = self.header(received.as_ref().map(|it| &it.header));
            let leases = store.leases.keys().map(|&id| proto::LeaseStatus { id }).collect();
            Ok(proto::LeaseLeasesResponse { header, leases })
        })?;
        let now = self.ledger.now;
        let is_by_expiry = self.states.iter().any(|state| {
            let leases = order.iter().filter_map(|id| state.v3.leases.get(id));
            let ends = leases.map(|lease| self.leases.ends(*lease, self.sent, now));
            ends.is_sorted_by(|(earliest, _), (_, latest)| *earliest <= now.max(*latest))
        });
        require(is_by_expiry, || {
            format!("the leases {order:?} are not in the order of their expiry")
        })
    }
}
