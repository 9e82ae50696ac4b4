//! The v3 calls that send a single request message: their encoding, their log entries, and their responses.

use bytes::Bytes;
use prost::Message;
use quorra_core::store::command::Body;
use quorra_core::store::v3::auth::Refusal;
use quorra_core::store::v3::{LeaseId, Write};
use quorra_net::api::v3::logged_write;

use quorra_net::proto::{
    self, Declared, RangeRequest, RangeResponse, RequestOpKind as Op, ResponseOpKind,
};

use super::leases::Leases;
use super::ledger::{Ledger, Sent, State};
use super::operations::Operation;
use super::query::Query;
use super::response::{Received, Response, one_of, owned};
use super::store::{COMPACTED, NO_LEASE, Store, sort_and_strip};
use super::tokens::Tokens;
use super::validation::failure;
use super::validation::{Failure, is_read_only, reject_if, validate, validate_stream};
use super::{SECOND, admin, gateway, snapshots};
use crate::chance::Chance;
use crate::check::{Verdict, Violation, require};
use crate::faults::Knobs;
use crate::http::talk::{Call, with_prefix};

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
    Snapshot,
    Browse(Query),
    Admin(admin::Request),
}

pub(super) fn grpc(target: String, body: Bytes) -> Call {
    Call { method: "POST", target, media: "application/grpc", authorization: None, body }
}

impl Request {
    /// Its gRPC method without the package, its path in the gateway if it has one, and its message.
    pub(super) fn route(&self) -> (&'static str, &'static str, &dyn Declared) {
        match self {
            Self::Op(Op::Range(it)) => ("KV/Range", "kv/range", it),
            Self::Op(Op::Put(it)) => ("KV/Put", "kv/put", it),
            Self::Op(Op::DeleteRange(it)) => ("KV/DeleteRange", "kv/deleterange", it),
            Self::Op(Op::Txn(it)) => ("KV/Txn", "kv/txn", it),
            Self::RangeStream(it) => ("KV/RangeStream", "", it),
            Self::Compact(it) => ("KV/Compact", "kv/compaction", it),
            Self::HashKv(it) => ("Maintenance/HashKV", "maintenance/hashkv", it),
            Self::Grant(it) => ("Lease/LeaseGrant", "lease/grant", it),
            Self::Revoke(it) => ("Lease/LeaseRevoke", "lease/revoke", it),
            Self::TimeToLive(it) => ("Lease/LeaseTimeToLive", "lease/timetolive", it),
            Self::Leases(it) => ("Lease/LeaseLeases", "lease/leases", it),
            Self::Snapshot => ("Maintenance/Snapshot", "", &proto::SnapshotRequest {}),
            Self::Browse(query) => query.route(),
            Self::Admin(request) => request.route(),
        }
    }

    /// Its gRPC path.
    pub(super) fn path(&self) -> String {
        let (method, route, _) = self.route();
        format!("/{}.{method}", if route.starts_with("quorra") { "quorra" } else { "etcdserverpb" })
    }

    /// Encodes the request for gRPC, or for the gateway if `json` is given and a route exists. `json`
    /// chooses among the valid JSON spellings.
    pub(super) fn call(&self, json: Option<&mut Chance>) -> Call {
        let (_, route, message) = self.route();
        let Some(chance) = json.filter(|_| !route.is_empty()) else {
            return grpc(self.path(), with_prefix(&message.protobuf()));
        };
        let body = gateway::spell(message, chance).to_string().into();
        Call { media: "application/json", ..grpc(format!("/v3/{route}"), body) }
    }

    /// Makes the checks that do not depend on the store's state.
    pub(super) fn validate(&self) -> Result<(), Failure> {
        match self {
            Self::Op(op) => validate(op),
            Self::RangeStream(range) => validate_stream(range),
            Self::Grant(grant) => {
                reject_if(grant.ttl > TTL_MAX, (11, "etcdserver: too large lease TTL"))
            }
            Self::Revoke(revoke) => reject_if(revoke.id == 0, NO_LEASE),
            Self::Admin(request) => request.command().map(drop),
            _ => Ok(()),
        }
    }

    pub(super) fn operations(&self) -> Vec<Operation> {
        match self {
            Self::Op(op) => Operation::all(op),
            Self::RangeStream(range) => vec![Operation::read("get", &range.key, &range.range_end)],
            Self::Browse(query) => vec![query.operation()],
            _ => Vec::new(),
        }
    }

    /// The command that a valid write must put in the log. It serves only to find the write's entry: the
    /// model executes the original request.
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
            Self::Admin(request) => request.command().unwrap_or_default(),
            _ => None,
        }
    }
}

/// Reads the response to an operation.
pub(super) fn result(
    op: &Op,
    response: &mut Response,
) -> Result<Received<ResponseOpKind>, Violation> {
    Ok(match op {
        Op::Range(_) => response.unary()?.map(ResponseOpKind::Range),
        Op::Put(_) => response.unary()?.map(ResponseOpKind::Put),
        Op::DeleteRange(_) => response.unary()?.map(ResponseOpKind::DeleteRange),
        Op::Txn(_) => response.unary()?.map(ResponseOpKind::Txn),
    })
}

pub(super) fn header(result: &mut ResponseOpKind) -> &mut Option<proto::ResponseHeader> {
    match result {
        ResponseOpKind::Range(it) => &mut it.header,
        ResponseOpKind::Put(it) => &mut it.header,
        ResponseOpKind::DeleteRange(it) => &mut it.header,
        ResponseOpKind::Txn(it) => &mut it.header,
    }
}

/// What is known about a call when its response arrives.
pub(super) struct Oracle<'a> {
    pub(super) ledger: &'a Ledger,
    pub(super) leases: &'a Leases,
    pub(super) tokens: &'a Tokens,
    pub(super) knobs: &'a Knobs,
    pub(super) sent: Sent,
    /// For a write, the state before its entry. For a read, each state while the call was open in
    /// which it was permitted.
    pub(super) states: &'a [State],
    /// The command in a write's entry.
    pub(super) command: Option<&'a Body>,
}

impl Oracle<'_> {
    /// Compares the response to a valid request with the model.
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
            Request::Admin(request) => self.check_admin(request, response),
            Request::Snapshot => {
                snapshots::check(response, (self.ledger, self.sent), self.knobs, true)
            }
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
        self.compare(&result(op, response)?, |store| {
            let mut expected = store.execute(op)?;
            *header(&mut expected) = self.ledger.header(store.revision());
            Ok(expected)
        })
    }

    fn check_stream(&self, range: &RangeRequest, response: &mut Response) -> Verdict {
        let messages = response.messages::<proto::RangeStreamResponse>()?.into_iter();
        let parts = Vec::from_iter(messages.map(|it| it.range_response.unwrap_or_default()));
        let received = (parts, response.failure()?);
        // The member aborts the stream if users or roles change while it is sent.
        let old = owned(failure(Refusal::OldRevision));
        let is_outdated =
            received.1.as_ref() == Some(&old) && self.ledger.have_rules_changed(self.sent);
        let allowed = self.states.iter().map(|State { v3: store, .. }| {
            if let Err(failure) = store.check_revision(range.revision.max(0)) {
                return (Vec::new(), Some(owned(failure)));
            }
            // The messages are in key order, and the sort target applies within each.
            let mut rest =
                store.range(&RangeRequest { sort_target: 0, keys_only: false, ..range.clone() });
            let pinned = if range.revision > 0 { range.revision } else { store.revision() };
            let is_cut =
                is_outdated || received.1.is_some() && pinned < self.ledger.newest().v3.compacted();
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
            (parts, is_cut.then(|| if is_outdated { old.clone() } else { owned(COMPACTED) }))
        });
        one_of(&received, allowed)
    }

    fn check_hash(&self, revision: i64, received: &Received<proto::HashKvResponse>) -> Verdict {
        self.compare(received, |store| {
            // If `revision` (even 0) was the target of a compaction, the member may return the hash that it
            // computed then. The response then names the compaction before that one.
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
                unreachable!("a valid grant has an entry");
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
            // As in etcd, some time counts as passed even right after a renewal.
            let ttl = ttl.clamp(seconds(now + 1, earliest), seconds(self.sent.time, latest));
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
