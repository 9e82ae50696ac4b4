//! The table of all v3 methods, and their lookup by gRPC or gateway path.
//!
//! A unary method is three things: its messages in [`crate::proto`], its function in its service's
//! module, and its row here.

use std::sync::LazyLock;

use super::call::Unary;
use super::format::Format;
use super::method::Flow::{self, BidiStream, ServerStream};
use super::method::{Method, Route, Service, changes, reads};
use super::reflection::{self, Catalog};
use super::stream::lasting;
use super::{
    admin, auth, cluster, concurrency, downgrade, health, insight, keep_alive, kv, lease, listing,
    maintenance, snapshot, watch,
};
use crate::grpc::{Code, Status};
use crate::proto::reflection::{ServerReflectionRequest, ServerReflectionResponse};
use crate::proto::*;
use crate::statistics::{Histogram, Requests};

/// Lookups search in this order, so the most frequently called services come first.
static SERVICES: &[Service] = &[
    Service { name: "etcdserverpb.KV", methods: KV },
    Service { name: "etcdserverpb.Cluster", methods: CLUSTER },
    Service { name: "etcdserverpb.Maintenance", methods: MAINTENANCE },
    Service { name: "grpc.health.v1.Health", methods: HEALTH },
    Service { name: "etcdserverpb.Watch", methods: WATCH },
    Service { name: "etcdserverpb.Lease", methods: LEASE },
    Service { name: "etcdserverpb.Auth", methods: AUTH },
    Service { name: "v3lockpb.Lock", methods: LOCK },
    Service { name: "v3electionpb.Election", methods: ELECTION },
    Service { name: "quorra.Insight", methods: insight::METHODS },
    Service { name: "quorra.Admin", methods: admin::METHODS },
    Service { name: "grpc.reflection.v1.ServerReflection", methods: REFLECTION },
    Service { name: "grpc.reflection.v1alpha.ServerReflection", methods: REFLECTION },
];

const KV: &[Method] = &[
    // On a learner, the replica itself refuses linearizable ranges.
    reads("Range", &Unary(kv::range))
        .at(&["/kv/range"])
        .on_learners()
        .timed(|counted, code| &counted.ranges[usize::from(code == Code::Ok)]),
    changes("Put", &Unary(kv::put)).at(&["/kv/put"]).timed(writes),
    changes("DeleteRange", &Unary(kv::delete_range)).at(&["/kv/deleterange"]).timed(writes),
    changes("Txn", &Unary(kv::transaction)).at(&["/kv/txn"]).timed(writes),
    changes("Compact", &Unary(kv::compact)).at(&["/kv/compaction"]),
    reads(
        "RangeStream",
        &lasting::<RangeRequest, RangeStreamResponse>(ServerStream, listing::begin),
    ),
];

const CLUSTER: &[Method] = &[
    reads("MemberList", &Unary(cluster::list)).at(&["/cluster/member/list"]).for_any_user(),
    changes("MemberAdd", &Unary(cluster::add)).at(&["/cluster/member/add"]),
    changes("MemberRemove", &Unary(cluster::remove)).at(&["/cluster/member/remove"]),
    changes("MemberUpdate", &Unary(cluster::update)).at(&["/cluster/member/update"]),
    changes("MemberPromote", &Unary(cluster::promote)).at(&["/cluster/member/promote"]),
];

const MAINTENANCE: &[Method] = &[
    reads("Status", &Unary(maintenance::status))
        .at(&["/maintenance/status"])
        .diagnostic()
        .on_learners()
        .for_any_user(),
    changes("Alarm", &Unary(maintenance::alarm)).at(&["/maintenance/alarm"]),
    reads("Defragment", &Unary(maintenance::defragment)).at(&["/maintenance/defragment"]),
    reads("Hash", &Unary(maintenance::hash))
        .at(&["/maintenance/hash"])
        .timed(|counted, _| &counted.hashes[0]),
    reads("HashKV", &Unary(maintenance::hash_kv))
        .at(&["/maintenance/hashkv"])
        .timed(|counted, _| &counted.hashes[1]),
    reads("Snapshot", &lasting::<SnapshotRequest, SnapshotResponse>(ServerStream, snapshot::begin))
        .at(&["/maintenance/snapshot"])
        .on_learners(),
    changes("MoveLeader", &Unary(maintenance::move_leader))
        .at(&["/maintenance/transfer-leadership"]),
    changes("Downgrade", &Unary(downgrade::downgrade))
        .at(&["/maintenance/downgrade"])
        .authorize_first(),
];

const HEALTH: &[Method] = &[
    reads("Check", &Unary(health::check)).diagnostic().for_anybody(),
    reads("List", &Unary(health::list)).diagnostic().for_anybody(),
    reads(
        "Watch",
        &lasting::<HealthCheckRequest, HealthCheckResponse>(ServerStream, health::watch),
    )
    .diagnostic(),
];

const WATCH: &[Method] =
    &[reads("Watch", &lasting::<WatchRequest, WatchResponse>(BidiStream, watch::begin))
        .at(&["/watch"])];

const LEASE: &[Method] = &[
    changes("LeaseGrant", &Unary(lease::grant))
        .at(&["/lease/grant"])
        .for_any_user()
        .authorize_first(),
    changes("LeaseRevoke", &Unary(lease::revoke))
        .at(&["/lease/revoke", "/kv/lease/revoke"])
        .for_any_user()
        .authorize_first(),
    changes(
        "LeaseKeepAlive",
        &lasting::<LeaseKeepAliveRequest, LeaseKeepAliveResponse>(BidiStream, keep_alive::begin),
    )
    .at(&["/lease/keepalive"]),
    reads("LeaseTimeToLive", &Unary(lease::time_to_live))
        .at(&["/lease/timetolive", "/kv/lease/timetolive"]),
    reads("LeaseLeases", &Unary(lease::list)).at(&["/lease/leases", "/kv/lease/leases"]),
];

const AUTH: &[Method] = &[
    changes("AuthEnable", &Unary(auth::enable)).at(&["/auth/enable"]),
    changes("AuthDisable", &Unary(auth::disable)).at(&["/auth/disable"]),
    reads("AuthStatus", &Unary(auth::status)).at(&["/auth/status"]).diagnostic(),
    changes("Authenticate", &Unary(auth::log_in)).at(&["/auth/authenticate"]).diagnostic(),
    changes("UserAdd", &Unary(auth::add_user)).at(&["/auth/user/add"]),
    reads("UserGet", &Unary(auth::user)).at(&["/auth/user/get"]),
    reads("UserList", &Unary(auth::users)).at(&["/auth/user/list"]),
    changes("UserDelete", &Unary(auth::delete_user)).at(&["/auth/user/delete"]),
    changes("UserChangePassword", &Unary(auth::change_password)).at(&["/auth/user/changepw"]),
    changes("UserGrantRole", &Unary(auth::grant_role)).at(&["/auth/user/grant"]),
    changes("UserRevokeRole", &Unary(auth::revoke_role)).at(&["/auth/user/revoke"]),
    changes("RoleAdd", &Unary(auth::add_role)).at(&["/auth/role/add"]),
    reads("RoleGet", &Unary(auth::role)).at(&["/auth/role/get"]),
    reads("RoleList", &Unary(auth::roles)).at(&["/auth/role/list"]),
    changes("RoleDelete", &Unary(auth::delete_role)).at(&["/auth/role/delete"]),
    changes("RoleGrantPermission", &Unary(auth::grant)).at(&["/auth/role/grant"]).authorize_first(),
    changes("RoleRevokePermission", &Unary(auth::revoke)).at(&["/auth/role/revoke"]),
];

const LOCK: &[Method] = &[
    changes("Lock", &lasting::<LockRequest, LockResponse>(Flow::Unary, concurrency::lock))
        .at(&["/lock/lock"]),
    changes("Unlock", &Unary(concurrency::unlock)).at(&["/lock/unlock"]),
];

const ELECTION: &[Method] = &[
    changes(
        "Campaign",
        &lasting::<CampaignRequest, CampaignResponse>(Flow::Unary, concurrency::campaign),
    )
    .at(&["/election/campaign"]),
    changes("Proclaim", &Unary(concurrency::proclaim)).at(&["/election/proclaim"]),
    reads("Leader", &Unary(concurrency::leader)).at(&["/election/leader"]),
    reads("Observe", &lasting::<LeaderRequest, LeaderResponse>(ServerStream, concurrency::observe))
        .at(&["/election/observe"]),
    changes("Resign", &Unary(concurrency::resign)).at(&["/election/resign"]),
];

/// gRPC reflection, which etcd lacks. Its versions `v1` and `v1alpha` differ only in their names.
const REFLECTION: &[Method] = &[reads(
    "ServerReflectionInfo",
    &lasting::<ServerReflectionRequest, ServerReflectionResponse>(BidiStream, |stream, _, _| {
        static CATALOG: LazyLock<Catalog> = LazyLock::new(|| Catalog::of(SERVICES));
        reflection::begin(stream, &CATALOG)
    }),
)
.on_learners()];

fn writes(counted: &Requests, _: Code) -> &Histogram {
    &counted.changes
}

/// The service, name and gRPC type of every method, in the order of `Route::place`.
pub(crate) fn methods() -> impl Iterator<Item = (&'static str, &'static str, &'static str)> {
    let kind = |method: &Method| match method.handler.signature().flow {
        Flow::Unary => "unary",
        ServerStream => "server_stream",
        BidiStream => "bidi_stream",
    };
    rows().map(move |(service, method)| (service.name, method.name, kind(method)))
}

/// Every method's gRPC path, and the declaration of its request.
pub fn requests() -> impl Iterator<Item = (String, &'static schema::Descriptor)> {
    rows().map(|(service, method)| {
        (format!("/{}/{}", service.name, method.name), (method.handler.signature().request)())
    })
}

fn rows() -> impl Iterator<Item = (&'static Service, &'static Method)> {
    SERVICES.iter().flat_map(|service| service.methods.iter().map(move |method| (service, method)))
}

/// The method that a gRPC path names.
///
/// # Errors
/// grpc-go's error for an unknown service or method.
pub(in crate::api) fn route_of_call(path: &[u8]) -> Result<Route, Status> {
    let unknown = |reason: String| Status::new(Code::Unimplemented, reason);
    let text = String::from_utf8_lossy;
    let (Some(b'/'), Some(slash @ 1..)) = (path.first(), path.iter().rposition(|it| *it == b'/'))
    else {
        return Err(unknown(format!("malformed method name: {:?}", text(path))));
    };
    let (service, name) = (&path[1..slash], &path[slash + 1..]);
    let at = SERVICES.iter().position(|known| known.name.as_bytes() == service);
    let at = at.ok_or_else(|| unknown(format!("unknown service {}", text(service))))?;
    let first: usize = SERVICES[..at].iter().map(|before| before.methods.len()).sum();
    match (first..).zip(SERVICES[at].methods).find(|(_, known)| known.name.as_bytes() == name) {
        Some((place, method)) => {
            Ok(Route { service: &SERVICES[at], method, place, format: Format::Grpc })
        }
        None => {
            Err(unknown(format!("unknown method {} for service {}", text(name), text(service))))
        }
    }
}

/// The method that a path of the gateway names; the path begins below `/v3`.
pub(in crate::api) fn route_of_path(path: &[u8]) -> Option<Route> {
    let (place, (service, method)) = rows()
        .enumerate()
        .find(|(_, (_, known))| known.paths.iter().any(|it| it.as_bytes() == path))?;
    Some(Route { service, method, place, format: Format::Json })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::{Map, Value, json};

    use super::*;
    use crate::http::{self, Headers, Request};
    use crate::proto::schema::{Descriptor, FieldKind};
    use crate::statistics::METHODS_MAX;

    #[test]
    fn calls_and_paths_lead_to_the_place_where_a_method_is_counted() {
        assert!(methods().count() <= METHODS_MAX);
        for (place, (service, name, kind)) in methods().enumerate() {
            let path = format!("/{service}/{name}");
            let route = route_of_call(path.as_bytes()).expect(name);
            assert_eq!((route.place, route.method.name), (place, name));
            for path in route.method.paths {
                assert_eq!(route_of_path(path.as_bytes()).expect(path).place, place);
            }
            let call =
                Request { rpc: true, ..Request::new(http::Method::Post, path, Headers::default()) };
            assert_eq!(call.is_conversation(), kind == "bidi_stream", "{name}");
        }
    }

    #[test]
    fn what_is_unknown_is_named() {
        for (path, text) in [
            ("/a.B/C", "unknown service a.B"),
            ("/etcdserverpb.KV/Read", "unknown method Read for service etcdserverpb.KV"),
            ("/nothing", r#"malformed method name: "/nothing""#),
            ("no/thing", r#"malformed method name: "no/thing""#),
        ] {
            assert_eq!(route_of_call(path.as_bytes()).expect_err(path).message, text);
        }
        assert!(route_of_path(b"").is_none() && route_of_path(b"/kv/nothing").is_none());
    }

    /// Members, quorractl and the simulator share the message declarations, so only a comparison with etcd's
    /// schema can reveal a mistake in them.
    #[test]
    fn every_method_message_and_enum_is_as_in_etcds_contract() {
        let contract = include_str!("../../../../conformance/wire_v3.json");
        let contract: Value = serde_json::from_str(contract).expect("JSON");
        let mut seen = BTreeSet::new();
        for (service, methods) in contract["services"].as_object().expect("services") {
            for (name, expected) in methods.as_object().expect("methods") {
                let route = route_of_call(format!("/{service}/{name}").as_bytes()).expect(name);
                let signature = route.method.handler.signature();
                let [request, response] = [signature.request, signature.response]
                    .map(|message| checked(message(), &contract, &mut seen));
                let flow = ["unary", "server_stream", "bidi"][signature.flow as usize];
                let path = route.method.paths.first().map(|path| format!("/v3{path}"));
                assert_eq!(&json!([request, response, flow, path]), expected);
            }
        }
    }

    /// Asserts that a message and its nested types match the contract, and returns its name.
    fn checked(message: &Descriptor, contract: &Value, seen: &mut BTreeSet<String>) -> String {
        let name = format!("{}.{}", message.package, message.name);
        if !seen.insert(name.clone()) {
            return name;
        }
        let fields = message.fields.iter().map(|field| {
            let kind = match field.kind {
                FieldKind::Message(within) => checked(within(), contract, seen),
                FieldKind::Enum(names) => {
                    let name = format!("{}.{}", names.package, names.name);
                    assert_eq!(
                        Value::from_iter(names.values.iter().copied()),
                        contract["enums"][&name]
                    );
                    name
                }
                scalar => format!("{scalar:?}").to_lowercase(),
            };
            let mut row = vec![json!(field.number), json!(kind)];
            row.extend(field.is_repeated.then(|| json!("repeated")));
            row.extend(field.oneof.map(|oneof| json!(format!("oneof:{oneof}"))));
            (field.name.to_string(), row.into())
        });
        assert_eq!(Value::from(Map::from_iter(fields)), contract["messages"][&name], "{name}");
        name
    }
}
