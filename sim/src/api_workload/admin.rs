//! The calls about users, roles, alarms and client limits: their log entries, and their responses.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorra_core::identity::MemberId;
use quorra_core::store::alarm::{self, Alarm, Kind};
use quorra_core::store::client_limits::{self, Limit};
use quorra_core::store::command::Body;
use quorra_core::store::v2::auth::PasswordHash;
use quorra_core::store::v3::auth::{Access, Caller, Change, Permission, Refusal};
use quorra_net::proto::admin::{LimitDeleteRequest, LimitListRequest, LimitSetRequest};
use quorra_net::proto::insight::TopRequest;
use quorra_net::proto::{self, AlarmAction, AlarmType, Declared, PermissionType};

use super::validation::failure;
use super::validation::{Failure, reject_if};
use crate::model::rights::{self, Need};
use crate::tenants::hash;

pub(super) const ACCESSES: [(i32, Access); 3] = [
    (PermissionType::READ, Access::Read),
    (PermissionType::WRITE, Access::Write),
    (PermissionType::READWRITE, Access::ReadWrite),
];
pub(super) const ALARMS: [(i32, Kind); 2] =
    [(AlarmType::NOSPACE, Kind::NoSpace), (AlarmType::CORRUPT, Kind::Corrupt)];

/// The model of the replicated state other than keys and leases: v3 auth, alarms and client limits.
#[derive(Clone, Default)]
pub(super) struct Admin {
    pub(super) v3_auth: rights::Model,
    pub(super) alarms: BTreeSet<Alarm>,
    pub(super) limits: BTreeMap<String, Limit>,
}

impl Admin {
    /// Applies a command that has already been authorized.
    pub(super) fn apply(&mut self, body: &Body) -> Result<(), Refusal> {
        match body {
            Body::V3Auth(change) => return self.v3_auth.apply(change),
            Body::Alarm(alarm::Change::Raise(alarm)) => _ = self.alarms.insert(*alarm),
            Body::Alarm(alarm::Change::Disarm(alarm)) => _ = self.alarms.remove(alarm),
            Body::ClientLimit(client_limits::Change { identity, limit }) => {
                self.limits.remove(identity);
                self.limits.extend(limit.map(|limit| (identity.clone(), limit)));
            }
            _ => unreachable!("{body:?} is for the stores"),
        }
        Ok(())
    }

    /// Whether the alarms let a change of keys or leases pass.
    pub(super) fn check_alarms(&self, grows: bool) -> Result<(), Failure> {
        let has = |kind| self.alarms.iter().any(|alarm| alarm.kind == kind);
        reject_if(has(Kind::Corrupt), (15, "etcdserver: corrupt cluster"))?;
        reject_if(grows && has(Kind::NoSpace), (8, "etcdserver: mvcc: database space exceeded"))
    }

    pub(super) fn check_password(&self, login: &proto::AuthenticateRequest) -> Result<(), Refusal> {
        let rules = &self.v3_auth.rules;
        if rules.enabled && rules.users.get(&login.name).is_some_and(|(hash, _)| hash.is_none()) {
            return Err(Refusal::NoPassword);
        }
        self.v3_auth.authenticate(&login.name, &hash(&login.password))
    }
}

#[derive(Debug)]
pub(super) enum Request {
    Enable,
    Disable,
    Status,
    LogIn(proto::AuthenticateRequest),
    AddUser(proto::AuthUserAddRequest),
    GetUser(proto::AuthUserGetRequest),
    ListUsers,
    DeleteUser(proto::AuthUserDeleteRequest),
    ChangePassword(proto::AuthUserChangePasswordRequest),
    GrantRole(proto::AuthUserGrantRoleRequest),
    RevokeRole(proto::AuthUserRevokeRoleRequest),
    AddRole(proto::AuthRoleAddRequest),
    GetRole(proto::AuthRoleGetRequest),
    ListRoles,
    DeleteRole(proto::AuthRoleDeleteRequest),
    GrantPermission(proto::AuthRoleGrantPermissionRequest),
    RevokePermission(proto::AuthRoleRevokePermissionRequest),
    Alarm(proto::AlarmRequest),
    SetLimit(LimitSetRequest),
    DeleteLimit(LimitDeleteRequest),
    ListLimits,
    /// The content of this response is checked in `scenes/top.rs`, not by `check_admin`.
    Top(TopRequest),
}

impl Request {
    /// The request's gRPC method, gateway path and message, as in [`super::v3::Request::route`].
    pub(super) fn route(&self) -> (&'static str, &'static str, &dyn Declared) {
        match self {
            Self::Enable => ("Auth/AuthEnable", "auth/enable", &proto::AuthEnableRequest {}),
            Self::Disable => ("Auth/AuthDisable", "auth/disable", &proto::AuthDisableRequest {}),
            Self::Status => ("Auth/AuthStatus", "auth/status", &proto::AuthStatusRequest {}),
            Self::LogIn(it) => ("Auth/Authenticate", "auth/authenticate", it),
            Self::AddUser(it) => ("Auth/UserAdd", "auth/user/add", it),
            Self::GetUser(it) => ("Auth/UserGet", "auth/user/get", it),
            Self::ListUsers => ("Auth/UserList", "auth/user/list", &proto::AuthUserListRequest {}),
            Self::DeleteUser(it) => ("Auth/UserDelete", "auth/user/delete", it),
            Self::ChangePassword(it) => ("Auth/UserChangePassword", "auth/user/changepw", it),
            Self::GrantRole(it) => ("Auth/UserGrantRole", "auth/user/grant", it),
            Self::RevokeRole(it) => ("Auth/UserRevokeRole", "auth/user/revoke", it),
            Self::AddRole(it) => ("Auth/RoleAdd", "auth/role/add", it),
            Self::GetRole(it) => ("Auth/RoleGet", "auth/role/get", it),
            Self::ListRoles => ("Auth/RoleList", "auth/role/list", &proto::AuthRoleListRequest {}),
            Self::DeleteRole(it) => ("Auth/RoleDelete", "auth/role/delete", it),
            Self::GrantPermission(it) => ("Auth/RoleGrantPermission", "auth/role/grant", it),
            Self::RevokePermission(it) => ("Auth/RoleRevokePermission", "auth/role/revoke", it),
            Self::Alarm(it) => ("Maintenance/Alarm", "maintenance/alarm", it),
            Self::SetLimit(it) => ("Admin/LimitSet", "quorra/limit/set", it),
            Self::DeleteLimit(it) => ("Admin/LimitDelete", "quorra/limit/delete", it),
            Self::ListLimits => ("Admin/LimitList", "quorra/limit/list", &LimitListRequest {}),
            Self::Top(it) => ("Insight/Top", "quorra/top", it),
        }
    }

    /// The command that this request should append to the Raft log, if any, or why the request is invalid.
    /// Returns `None` for a login, because its log entry cannot be matched to a particular call.
    pub(super) fn command(&self) -> Result<Option<Body>, Failure> {
        let change = match self {
            Self::Enable => Change::Enable,
            Self::Disable => Change::Disable,
            Self::AddUser(add) => {
                let has_none = add.options.as_ref().is_some_and(|options| options.no_password);
                let hash = (!has_none).then(|| new_hash(&add.password)).transpose()?;
                Change::AddUser { name: add.name.clone(), hash }
            }
            Self::DeleteUser(delete) => Change::DeleteUser(delete.name.clone()),
            Self::ChangePassword(change) => {
                let hash = match STANDARD.decode(&change.hashed_password) {
                    _ if !change.password.is_empty() => new_hash(&change.password)?,
                    Ok(hash) => PasswordHash(String::from_utf8_lossy(&hash).into()),
                    Err(_) => return Err(failure(Refusal::NoPassword)),
                };
                Change::ChangePassword { name: change.name.clone(), hash: Some(hash) }
            }
            Self::GrantRole(it) => {
                Change::GrantRole { user: it.user.clone(), role: it.role.clone() }
            }
            Self::RevokeRole(it) => {
                Change::RevokeRole { user: it.name.clone(), role: it.role.clone() }
            }
            Self::AddRole(add) => Change::AddRole(add.name.clone()),
            Self::DeleteRole(delete) => Change::DeleteRole(delete.role.clone()),
            Self::GrantPermission(grant) => {
                let given = grant.perm.as_ref().ok_or((3, "etcdserver: permission not given"))?;
                Change::Grant { role: grant.name.clone(), permission: permission(given)? }
            }
            Self::RevokePermission(it) => Change::Revoke {
                role: it.role.clone(),
                key: it.key.clone(),
                end: it.range_end.clone(),
            },
            Self::Alarm(request) => return Ok(alarm_change(request).map(Body::Alarm)),
            Self::SetLimit(LimitSetRequest { identity, requests, bytes, watches }) => {
                let limit = Limit { requests: *requests, bytes: *bytes, watches: *watches };
                return limit_change(identity, Some(limit));
            }
            Self::DeleteLimit(delete) => return limit_change(&delete.identity, None),
            _ => return Ok(None),
        };
        Ok(Some(Body::V3Auth(change)))
    }

    pub(super) fn needs(&self, caller: &Caller, admin: &Admin) -> Vec<Need> {
        let user = caller.name().and_then(|name| admin.v3_auth.rules.users.get(name));
        match self {
            Self::Status => Vec::new(),
            Self::GetUser(get) if caller.name() == Some(&get.name) => Vec::new(),
            Self::GetRole(get) if user.is_some_and(|(_, roles)| roles.contains(&get.role)) => {
                Vec::new()
            }
            Self::Alarm(request) if !is_change(request) => vec![Need::Name],
            _ => vec![Need::Root],
        }
    }
}

fn new_hash(password: &str) -> Result<PasswordHash, Failure> {
    reject_if(password.len() > 72, (2, "bcrypt: password length exceeds 72 bytes"))?;
    Ok(hash(password))
}

fn permission(given: &proto::Permission) -> Result<Permission, Failure> {
    let (key, end, invalid) = (&given.key, &given.range_end, failure(Refusal::InvalidManagement));
    let (_, access) = ACCESSES.into_iter().find(|it| it.0 == given.perm_type).ok_or(invalid)?;
    reject_if(key.is_empty() || !(end.is_empty() || end == "\0" || end > key), invalid)?;
    Ok(Permission::new(access, key.clone(), end.clone()).expect("it is an interval"))
}

pub(super) fn is_change(request: &proto::AlarmRequest) -> bool {
    matches!(request.action, AlarmAction::ACTIVATE | AlarmAction::DEACTIVATE)
}

pub(super) fn alarm_kind(request: &proto::AlarmRequest) -> Option<Kind> {
    ALARMS.into_iter().find(|it| it.0 == request.alarm).map(|it| it.1)
}

pub(super) fn alarm_change(request: &proto::AlarmRequest) -> Option<alarm::Change> {
    let alarm = Alarm { kind: alarm_kind(request)?, member: MemberId(request.member_id) };
    let raises = request.action == AlarmAction::ACTIVATE;
    let change = if raises { alarm::Change::Raise(alarm) } else { alarm::Change::Disarm(alarm) };
    is_change(request).then_some(change)
}

pub(super) fn alarm_member(alarm: &Alarm) -> proto::AlarmMember {
    let kind = ALARMS.into_iter().find(|it| it.1 == alarm.kind).map_or(0, |it| it.0);
    proto::AlarmMember { member_id: alarm.member.0, alarm: kind }
}

fn limit_change(identity: &str, limit: Option<Limit>) -> Result<Option<Body>, Failure> {
    let text = "the identity must have 1 to 512 bytes: give a name that \"quorractl top --by \
                client\" shows";
    reject_if(!(1..=512).contains(&identity.len()), (3, text))?;
    Ok(Some(Body::ClientLimit(client_limits::Change { identity: identity.into(), limit })))
}
