//! Encodes the tenants' requests as gRPC calls, and decodes the responses.
//!
//! A tenant is a stateful simulated client of v3 authentication, locks, elections or snapshots.

use bytes::Bytes;
use prost::Message;
use quorra_core::replica::{Request, Response};
use quorra_core::store::command::Body;
use quorra_core::store::v3::auth::{Access, Change, Refusal};
use quorra_core::store::v3::{
    Compare, CompareResult, CompareTarget, Error, Interval, Op, Put, Txn, Write,
};
use quorra_net::proto::{self, LeaderKey, PermissionType};

use super::v3::{self, Form, record, revision};
use crate::check::Violation;
use crate::history::Outcome;
use crate::http::talk::Call;
use crate::model::contest::Contender;
use crate::tenants::{Ask, Told};

/// The suffix of each error message, and the error that it stands for.
const REFUSALS: [(&str, Error); 19] = [
    ("permission denied", Error::Auth(Refusal::NotPermitted)),
    ("user name is empty", Error::Auth(Refusal::Nameless)),
    ("invalid auth token", Error::Auth(Refusal::UnknownToken)),
    ("revision of auth store is old", Error::Auth(Refusal::OldRevision)),
    ("authentication is not enabled", Error::Auth(Refusal::NotEnabled)),
    ("invalid user ID or password", Error::Auth(Refusal::WrongPassword)),
    ("invalid auth management", Error::Auth(Refusal::InvalidManagement)),
    ("root user does not exist", Error::Auth(Refusal::NoRootUser)),
    ("root user does not have root role", Error::Auth(Refusal::NoRootRole)),
    ("user name already exists", Error::Auth(Refusal::UserExists)),
    ("user name not found", Error::Auth(Refusal::NoSuchUser)),
    ("role name already exists", Error::Auth(Refusal::RoleExists)),
    ("role name not found", Error::Auth(Refusal::NoSuchRole)),
    ("role is not granted to the user", Error::Auth(Refusal::RoleNotGranted)),
    ("permission is not granted to the role", Error::Auth(Refusal::PermissionNotGranted)),
    ("requested lease not found", Error::LeaseNotFound),
    ("lease already exists", Error::LeaseExists),
    ("required revision has been compacted", Error::Compacted),
    ("required revision is a future revision", Error::FutureRevision),
];
const GONE: [&str; 3] =
    ["mutex: session is expired", "election: not leader", "election: no leader"];
/// Substrings of the errors of a member that cannot serve a request now. Status codes cannot be used
/// instead, because the Lock service does not preserve them.
const UNAVAILABLE: [&str; 15] = [
    "has not yet caught up",
    "has not found a leader yet",
    "corrupt cluster",
    "format level",
    "request timed out",
    "leader changed",
    "etcdserver: no leader",
    "this member is stalled",
    "this member is cut off",
    "there is no connection available",
    "server stopped",
    "too many requests",
    "database space exceeded",
    "not supported for learner",
    "snapshot download was aborted",
];

fn grpc(service: &str, method: &str, message: &impl Message) -> Call {
    v3::grpc_call(format!("/{service}/{method}"), &message.encode_to_vec())
}

pub(super) fn call(ask: &Ask) -> Call {
    let (lock, election) = ("v3lockpb.Lock", "v3electionpb.Election");
    let leader = |who: Contender, rev| {
        Some(LeaderKey { name: who.name.into(), key: who.key(), rev, lease: who.lease })
    };
    match ask.clone() {
        Ask::Store(request) => v3::call(&request),
        Ask::LeaseKeys(lease) => {
            let request = proto::LeaseTimeToLiveRequest { id: lease.0, keys: true };
            grpc("etcdserverpb.Lease", "LeaseTimeToLive", &request)
        }
        Ask::Watch(interval) => {
            let (key, range_end) = v3::ends(&interval);
            let create = proto::WatchCreateRequest { key, range_end, ..Default::default() };
            let request = Some(proto::WatchRequestKind::Create(create));
            grpc("etcdserverpb.Watch", "Watch", &proto::WatchRequest { request })
        }
        Ask::Change(change, password) => change_call(change, password),
        Ask::LogIn { user, password } => {
            auth("Authenticate", &proto::AuthenticateRequest { name: user.into(), password })
        }
        Ask::Snapshot => grpc("etcdserverpb.Maintenance", "Snapshot", &proto::SnapshotRequest {}),
        Ask::Lock(Contender { name, lease }) => {
            grpc(lock, "Lock", &proto::LockRequest { name: name.into(), lease })
        }
        Ask::Fenced(who) => v3::call(&fenced(who)),
        Ask::Unlock(who) => grpc(lock, "Unlock", &proto::UnlockRequest { key: who.key() }),
        Ask::Campaign(who) => {
            let (name, lease, value) = (who.name.into(), who.lease, who.key());
            grpc(election, "Campaign", &proto::CampaignRequest { name, lease, value })
        }
        Ask::Proclaim(who, rev, value) => {
            grpc(election, "Proclaim", &proto::ProclaimRequest { leader: leader(who, rev), value })
        }
        Ask::Resign(who, rev) => {
            grpc(election, "Resign", &proto::ResignRequest { leader: leader(who, rev) })
        }
        Ask::Leader(name) => grpc(election, "Leader", &proto::LeaderRequest { name: name.into() }),
        Ask::Observe(name) => {
            grpc(election, "Observe", &proto::LeaderRequest { name: name.into() })
        }
    }
}

fn fenced(who: Contender) -> Request {
    let (target, result) = (CompareTarget::Create(0), CompareResult::Greater);
    let compares = vec![Compare { interval: Interval::Key(who.key()), target, result }];
    let put =
        Put { key: "guarded".into(), value: Some(who.key()), lease: Some(None), previous: false };
    let txn = Txn { compares, success: vec![Op::Put(put)], failure: Vec::new() };
    Request::Write(Body::V3(Write::Txn(txn)))
}

fn auth(method: &str, message: &impl Message) -> Call {
    grpc("etcdserverpb.Auth", method, message)
}

fn change_call(change: Change, password: String) -> Call {
    match change {
        Change::Enable => auth("AuthEnable", &proto::AuthEnableRequest {}),
        Change::Disable => auth("AuthDisable", &proto::AuthDisableRequest {}),
        Change::AddUser { name, .. } => {
            auth("UserAdd", &proto::AuthUserAddRequest { name, password, ..Default::default() })
        }
        Change::DeleteUser(name) => auth("UserDelete", &proto::AuthUserDeleteRequest { name }),
        Change::ChangePassword { name, .. } => auth(
            "UserChangePassword",
            &proto::AuthUserChangePasswordRequest { name, password, ..Default::default() },
        ),
        Change::GrantRole { user, role } => {
            auth("UserGrantRole", &proto::AuthUserGrantRoleRequest { user, role })
        }
        Change::RevokeRole { user: name, role } => {
            auth("UserRevokeRole", &proto::AuthUserRevokeRoleRequest { name, role })
        }
        Change::AddRole(name) => auth("RoleAdd", &proto::AuthRoleAddRequest { name }),
        Change::DeleteRole(role) => auth("RoleDelete", &proto::AuthRoleDeleteRequest { role }),
        Change::Grant { role: name, permission } => {
            let perm_type = match permission.access {
                Access::Read => PermissionType::READ,
                Access::Write => PermissionType::WRITE,
                Access::ReadWrite => PermissionType::READWRITE,
            };
            let (key, range_end) = (permission.key().clone(), permission.end().clone());
            let perm = Some(proto::Permission { perm_type, key, range_end });
            auth("RoleGrantPermission", &proto::AuthRoleGrantPermissionRequest { name, perm })
        }
        Change::Revoke { role, key, end: range_end } => auth(
            "RoleRevokePermission",
            &proto::AuthRoleRevokePermissionRequest { role, key, range_end },
        ),
    }
}

fn read<M: proto::Declared + Default>(message: &[u8]) -> Result<M, Violation> {
    Form::Protobuf.read(message).map_err(Violation)
}

/// Decodes one response message, or returns `None` if it carries no result. Snapshot chunks are
/// appended to `file`.
///
/// # Errors
/// If no correct member could send this response.
pub(super) fn told(
    ask: &Ask,
    message: &Bytes,
    file: &mut Vec<u8>,
) -> Result<Option<Told>, Violation> {
    let wrong = || Violation(format!("{ask:?} is answered {message:?}"));
    Ok(Some(match ask {
        Ask::Store(request) => match v3::answered(request, Form::Protobuf, message)? {
            Outcome::Answered(_, response) => match *response {
                Response::V3(Ok(answer)) => Told::Answer(answer),
                _ => Told::Done,
            },
            _ => return Err(wrong()),
        },
        Ask::LeaseKeys(_) => {
            let answer: proto::LeaseTimeToLiveResponse = read(message)?;
            Told::Keys((answer.granted_ttl > 0).then_some(answer.keys))
        }
        Ask::Watch(_) => {
            let mut answer: proto::WatchResponse = read(message)?;
            match answer.events.pop() {
                Some(event) => Told::At(event.kv.ok_or_else(wrong)?.mod_revision),
                None if answer.compact_revision > 0 => return Ok(None),
                None if answer.canceled => return refusal(&answer.cancel_reason),
                None => Told::Done,
            }
        }
        Ask::Change(..) => Told::Done,
        Ask::LogIn { .. } => Told::Token(read::<proto::AuthenticateResponse>(message)?.token),
        Ask::Snapshot => {
            file.extend_from_slice(&read::<proto::SnapshotResponse>(message)?.blob);
            return Ok(None);
        }
        Ask::Lock(who) => match read(message)? {
            proto::LockResponse { header, key } if key == who.key() => Told::At(revision(header)),
            _ => return Err(wrong()),
        },
        Ask::Fenced(_) => match read(message)? {
            proto::TxnResponse { header, succeeded: true, .. } => Told::At(revision(header)),
            _ => Told::Gone,
        },
        Ask::Campaign(who) => {
            let leader = read::<proto::CampaignResponse>(message)?.leader;
            let own = leader.filter(|it| it.key == who.key() && it.lease == who.lease);
            Told::At(own.ok_or_else(wrong)?.rev)
        }
        // All three responses consist of only a header.
        Ask::Unlock(_) | Ask::Proclaim(..) | Ask::Resign(..) => {
            Told::At(revision(read::<proto::UnlockResponse>(message)?.header))
        }
        Ask::Leader(_) | Ask::Observe(_) => {
            let proto::LeaderResponse { header, kv } = read(message)?;
            Told::Leader(revision(header), record(&kv.ok_or_else(wrong)?))
        }
    }))
}

/// Decodes an error message. Returns `None` if the member was unavailable, so the outcome is unknown.
///
/// # Errors
/// If no correct member could send this response.
pub(super) fn refusal(text: &str) -> Result<Option<Told>, Violation> {
    match REFUSALS.iter().find(|(end, _)| text.ends_with(end)) {
        Some((_, error)) => Ok(Some(Told::Refused(*error))),
        None if GONE.contains(&text) => Ok(Some(Told::Gone)),
        None if is_unavailable(text) => Ok(None),
        None => Err(Violation(format!("a tenant's good request is refused: {text}"))),
    }
}

/// Whether an error says that the member cannot serve the request now.
pub(super) fn is_unavailable(text: &str) -> bool {
    UNAVAILABLE.iter().any(|part| text.contains(part))
}
