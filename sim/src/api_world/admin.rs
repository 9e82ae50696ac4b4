//! The calls about users, roles, alarms and client limits: their log entries, and their responses.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorra_core::identity::MemberId;
use quorra_core::store::alarm::{self, Alarm, Kind};
use quorra_core::store::client_limits::{self, Limit};
use quorra_core::store::command::Body;
use quorra_core::store::v2::auth::PasswordHash;
use quorra_core::store::v3::auth::{Access, Caller, Change, Permission, ROOT, Refusal};
use quorra_net::proto::admin::{
    ClientLimit, LimitDeleteRequest, LimitListRequest, LimitSetRequest, LimitsResponse,
};
use quorra_net::proto::insight::TopRequest;
use quorra_net::proto::{self, AlarmAction, AlarmType, Declared, PermissionType};

use super::ledger::State;
use super::permissions::failure;
use super::response::{Received, Response, one_of, owned};
use super::tokens::{jwt, read_jwt};
use super::v3::Oracle;
use super::validation::{Failure, reject_if};
use crate::check::{Verdict, require};
use crate::model::rights::{self, Need};
use crate::tenants::hash;

const ACCESSES: [(i32, Access); 3] = [
    (PermissionType::READ, Access::Read),
    (PermissionType::WRITE, Access::Write),
    (PermissionType::READWRITE, Access::ReadWrite),
];
const ALARMS: [(i32, Kind); 2] =
    [(AlarmType::NOSPACE, Kind::NoSpace), (AlarmType::CORRUPT, Kind::Corrupt)];

/// The replicated state beside the stores.
#[derive(Clone, Default)]
pub(super) struct Admin {
    pub(super) rights: rights::Model,
    pub(super) alarms: BTreeSet<Alarm>,
    pub(super) limits: BTreeMap<String, Limit>,
}

impl Admin {
    /// Applies a command that its caller may give.
    pub(super) fn apply(&mut self, body: &Body) -> Result<(), Refusal> {
        match body {
            Body::V3Auth(change) => return self.rights.apply(change),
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

    fn check_password(&self, login: &proto::AuthenticateRequest) -> Result<(), Refusal> {
        let rules = &self.rights.rules;
        if rules.enabled && rules.users.get(&login.name).is_some_and(|(hash, _)| hash.is_none()) {
            return Err(Refusal::NoPassword);
        }
        self.rights.authenticate(&login.name, &hash(&login.password))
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
    /// The scene that sends it compares its response.
    Top(TopRequest),
}

impl Request {
    /// See [`super::v3::Request::route`].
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

    /// The command of a change, or why the request is invalid. A login is left out: its entry does not
    /// say which call it is for.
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

    pub(super) fn needs(&self, caller: &Caller, state: &State) -> Vec<Need> {
        let user = caller.name().and_then(|name| state.admin.rights.rules.users.get(name));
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

fn alarm_kind(request: &proto::AlarmRequest) -> Option<Kind> {
    ALARMS.into_iter().find(|it| it.0 == request.alarm).map(|it| it.1)
}

fn alarm_change(request: &proto::AlarmRequest) -> Option<alarm::Change> {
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

impl Oracle<'_> {
    /// The request is valid and permitted, and its entry, if it has one, has taken effect.
    pub(super) fn check_admin(&self, request: &Request, response: &mut Response) -> Verdict {
        match request {
            Request::LogIn(login) => self.check_login(login, &response.unary()?),
            Request::Status => self.show(response.unary()?, |admin, header| {
                let (enabled, auth_revision) =
                    (admin.rights.rules.enabled, admin.rights.revision());
                Ok(proto::AuthStatusResponse { header, enabled, auth_revision })
            }),
            Request::GetUser(get) => self.show(response.unary()?, |admin, header| {
                let user = admin.rights.rules.users.get(&get.name).ok_or(Refusal::NoSuchUser)?;
                Ok(proto::AuthUserGetResponse { header, roles: user.1.iter().cloned().collect() })
            }),
            Request::ListUsers => self.show(response.unary()?, |admin, header| {
                let users = admin.rights.rules.users.keys().cloned().collect();
                Ok(proto::AuthUserListResponse { header, users })
            }),
            Request::GetRole(get) => self.check_role(&get.role, response.unary()?),
            Request::ListRoles => self.show(response.unary()?, |admin, header| {
                let roles = admin.rights.rules.roles.keys().cloned().collect();
                Ok(proto::AuthRoleListResponse { header, roles })
            }),
            Request::Alarm(request) => self.show(response.unary()?, |admin, header| {
                let alarms = match alarm_change(request) {
                    Some(alarm::Change::Raise(alarm)) => vec![alarm_member(&alarm)],
                    Some(alarm::Change::Disarm(alarm)) => {
                        admin.alarms.get(&alarm).into_iter().map(alarm_member).collect()
                    }
                    None if is_change(request) => Vec::new(),
                    None => {
                        let is_wanted =
                            |it: &&Alarm| alarm_kind(request).is_none_or(|kind| kind == it.kind);
                        admin.alarms.iter().filter(is_wanted).map(alarm_member).collect()
                    }
                };
                Ok(proto::AlarmResponse { header, alarms })
            }),
            Request::SetLimit(_) | Request::DeleteLimit(_) => {
                self.check_limits(&self.ledger.since(self.sent)[1..], &response.unary()?)
            }
            Request::ListLimits => self.check_limits(self.states, &response.unary()?),
            Request::Top(_) => one_of(&response.error(), [None]),
            _ => self.show(response.unary()?, |_, header| Ok(proto::AuthEnableResponse { header })),
        }
    }

    /// Compares a response whose first field is a header.
    fn show<M: Declared + PartialEq>(
        &self,
        received: Received<M>,
        model: impl Fn(&Admin, Option<proto::ResponseHeader>) -> Result<M, Refusal>,
    ) -> Verdict {
        let header = self.header_of(&received);
        let expected = |state: &State| model(&state.admin, header.clone());
        one_of(&received, self.states.iter().map(|it| expected(it).map_err(failure).map_err(owned)))
    }

    fn header_of<M: Declared>(&self, received: &Received<M>) -> Option<proto::ResponseHeader> {
        let bytes = received.as_ref().map(Declared::protobuf).unwrap_or_default();
        let start: proto::AuthEnableResponse = prost::Message::decode(&bytes[..]).ok()?;
        self.ledger.header_since(self.sent, start.header.as_ref())
    }

    fn check_login(
        &self,
        login: &proto::AuthenticateRequest,
        received: &Received<proto::AuthenticateResponse>,
    ) -> Verdict {
        let (text, header) =
            (received.as_ref().map_or("", |it| &it.token), self.header_of(received));
        let entry = self.tokens.logins.get(text).filter(|it| it.user == login.name);
        let mut was_right = false;
        let allowed = (self.sent.state..).zip(self.states).map(|(position, state)| {
            let verdict = state.admin.check_password(login);
            was_right |= verdict.is_ok();
            let token = match read_jwt(text) {
                Some((.., signed)) => jwt(&login.name, state.admin.rights.revision(), signed),
                None if entry.is_some_and(|it| it.state == position) => text.to_owned(),
                None => "the token of a login entry".into(),
            };
            // A JWT is still signed if authentication is disabled while the password is checked.
            let is_signed = self.tokens.are_signed && was_right && received.is_ok();
            match verdict {
                Err(Refusal::NotEnabled) if is_signed => {}
                _ => verdict.map_err(failure).map_err(owned)?,
            }
            Ok(proto::AuthenticateResponse { header: header.clone(), token })
        });
        one_of(received, allowed)
    }

    fn check_role(
        &self,
        role: &str,
        mut received: Received<proto::AuthRoleGetResponse>,
    ) -> Verdict {
        if let Ok(proto::AuthRoleGetResponse { perm, .. }) = &mut received {
            require(perm.is_sorted_by_key(|it| &it.key), || format!("{perm:?} is not sorted"))?;
            perm.sort_by_key(|it| (it.key.clone(), it.range_end.clone()));
        }
        self.show(received, |admin, header| {
            let granted = admin.rights.rules.roles.get(role).ok_or(Refusal::NoSuchRole)?;
            let everything = BTreeMap::from([(("".into(), "\0".into()), Access::ReadWrite)]);
            let shown = if role == ROOT { &everything } else { granted };
            let perm = shown.iter().map(|((key, end), access)| proto::Permission {
                perm_type: ACCESSES.into_iter().find(|it| it.1 == *access).map_or(0, |it| it.0),
                key: key.clone(),
                range_end: end.clone(),
            });
            Ok(proto::AuthRoleGetResponse { header, perm: perm.collect() })
        })
    }

    /// The scene about limits compares `delayed` and `refused`.
    fn check_limits(&self, states: &[State], received: &Received<LimitsResponse>) -> Verdict {
        let shown = received.as_ref().map_or(&[][..], |it| &it.limits);
        let allowed = states.iter().map(|state| {
            let limits = state.admin.limits.iter().enumerate().map(|(row, (identity, limit))| {
                let Limit { requests, bytes, watches } = *limit;
                let counts = shown.get(row).cloned().unwrap_or_default();
                ClientLimit { identity: identity.clone(), requests, bytes, watches, ..counts }
            });
            Ok(LimitsResponse { member: self.member(), limits: limits.collect() })
        });
        one_of(received, allowed)
    }
}
