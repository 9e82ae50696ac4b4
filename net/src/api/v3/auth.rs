//! The calls of `Auth`: users, roles and the switch that makes them count, and logging in.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use quorra_core::replica::{Password, Read, Request as Question};
use quorra_core::store::v2::auth::PasswordHash;
use quorra_core::store::v3::auth::{self, Access, Change, Information, Query, Refusal};

use super::errors::{self, Nonsense};
use super::format::{Format, framed, message, of_member};
use crate::api::View;
use crate::grpc::{Code, Status};
use crate::http::{Body, Response};
use crate::json::{self, AuthAnswer};
use crate::proto::{self, NamesResponse};

/// What is called.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::api) enum Verb {
    /// `AuthEnable`
    Enable,
    /// `AuthDisable`
    Disable,
    /// `AuthStatus`
    Status,
    /// `Authenticate`
    Authenticate,
    /// `UserAdd`
    UserAdd,
    /// `UserGet`
    UserGet,
    /// `UserList`
    UserList,
    /// `UserDelete`
    UserDelete,
    /// `UserChangePassword`
    UserChangePassword,
    /// `UserGrantRole`
    UserGrantRole,
    /// `UserRevokeRole`
    UserRevokeRole,
    /// `RoleAdd`
    RoleAdd,
    /// `RoleGet`
    RoleGet,
    /// `RoleList`
    RoleList,
    /// `RoleDelete`
    RoleDelete,
    /// `RoleGrantPermission`
    RoleGrantPermission,
    /// `RoleRevokePermission`
    RoleRevokePermission,
}

impl Verb {
    /// Whether it changes something.
    pub(super) fn changes(self) -> bool {
        !matches!(
            self,
            Self::Status | Self::UserGet | Self::UserList | Self::RoleGet | Self::RoleList
        )
    }
}

/// What a call asks of the replica.
pub(super) fn question(
    format: Format,
    verb: Verb,
    body: &Bytes,
    view: View<'_>,
) -> Result<Question, Status> {
    let plain = |change| Question::V3Auth { change, password: None };
    let query = |query| Question::Read(Read::V3AuthQuery(query));
    Ok(match verb {
        Verb::Enable => empty(format, body, plain(Change::Enable))?,
        Verb::Disable => empty(format, body, plain(Change::Disable))?,
        Verb::Status => empty(format, body, query(Query::Status))?,
        Verb::UserList => empty(format, body, query(Query::Users))?,
        Verb::RoleList => empty(format, body, query(Query::Roles))?,
        Verb::Authenticate => {
            let proto::PasswordRequest { name: user, password, .. } = format.read(body)?;
            let password = Password(password.into());
            Question::V3LogIn { user, password, asker: view.asker }
        }
        Verb::UserAdd => add_user(format.read(body)?)?,
        Verb::UserChangePassword => change_password(format.read(body)?)?,
        Verb::UserGet => query(Query::User(name(format, body)?)),
        Verb::UserDelete => plain(Change::DeleteUser(name(format, body)?)),
        Verb::UserGrantRole => {
            let proto::GrantRoleRequest { user, role } = format.read(body)?;
            plain(Change::GrantRole { user, role })
        }
        Verb::UserRevokeRole => {
            let proto::RevokeRoleRequest { name: user, role } = format.read(body)?;
            plain(Change::RevokeRole { user, role })
        }
        Verb::RoleAdd => plain(Change::AddRole(name(format, body)?)),
        Verb::RoleGet => query(Query::Role(role(format, body)?)),
        Verb::RoleDelete => plain(Change::DeleteRole(role(format, body)?)),
        Verb::RoleGrantPermission => plain(grant(format.read(body)?)?),
        Verb::RoleRevokePermission => {
            let request: proto::RevokePermissionRequest = format.read(body)?;
            let proto::RevokePermissionRequest { role, key, range_end: end } = request;
            plain(Change::Revoke { role, key, end })
        }
    })
}

fn empty(format: Format, body: &Bytes, question: Question) -> Result<Question, Status> {
    let proto::Empty {} = format.read(body)?;
    Ok(question)
}

fn name(format: Format, body: &Bytes) -> Result<String, Status> {
    format.read(body).map(|request: proto::NameRequest| request.name)
}

fn role(format: Format, body: &Bytes) -> Result<String, Status> {
    format.read(body).map(|request: proto::RoleRequest| request.role)
}

fn add_user(request: proto::UserAddRequest) -> Result<Question, Status> {
    let has_none = request.options.is_some_and(|options| options.no_password);
    let password = (!has_none).then(|| new_password(request.password)).transpose()?;
    Ok(Question::V3Auth { change: Change::AddUser { name: request.name, hash: None }, password })
}

/// bcrypt would pass over what is behind its length: who has set a long password could log in with its beginning.
fn new_password(text: String) -> Result<Password, Status> {
    const BCRYPT_BYTES_MAX: usize = 72;
    if text.len() > BCRYPT_BYTES_MAX {
        return Err(Status::new(Code::Unknown, "bcrypt: password length exceeds 72 bytes"));
    }
    Ok(Password(text.into()))
}

/// Who sends no password sends its hash; one that is missing, too, fits no password (etcd).
fn change_password(request: proto::PasswordRequest) -> Result<Question, Status> {
    let proto::PasswordRequest { name, password, hashed_password } = request;
    if !password.is_empty() {
        let change = Change::ChangePassword { name, hash: None };
        return Ok(Question::V3Auth { change, password: Some(new_password(password)?) });
    }
    let hash = STANDARD.decode(hashed_password).ok().and_then(|hash| String::from_utf8(hash).ok());
    let hash = hash.ok_or_else(|| errors::of_auth(Refusal::NoPassword))?;
    let change = Change::ChangePassword { name, hash: Some(PasswordHash(hash)) };
    Ok(Question::V3Auth { change, password: None })
}

fn grant(request: proto::GrantPermissionRequest) -> Result<Change, Status> {
    let given = request.perm.ok_or(Nonsense::PermissionMissing)?;
    let access = match given.perm_type {
        0 => Some(Access::Read),
        1 => Some(Access::Write),
        2 => Some(Access::ReadWrite),
        _ => None,
    };
    let permission =
        access.and_then(|access| auth::Permission::new(access, given.key, given.range_end));
    let permission = permission.ok_or_else(|| errors::of_auth(Refusal::InvalidManagement))?;
    Ok(Change::Grant { role: request.name, permission })
}

/// The answer to a call.
pub(super) fn answer(format: Format, verb: Verb, answer: Information, view: View<'_>) -> Response {
    let header = of_member(view);
    let permissions = match &answer {
        Information::Role(permissions) => told(permissions.as_deref()),
        _ => Vec::new(),
    };
    if format == Format::Json {
        let field = if verb == Verb::UserList { "users" } else { "roles" };
        let answer = match &answer {
            Information::Done => AuthAnswer::Done,
            Information::Token(token) => AuthAnswer::Token(token),
            Information::Status { enabled, revision } => AuthAnswer::Status(*enabled, *revision),
            Information::Names(names) => AuthAnswer::Names(field, names),
            Information::Role(_) => AuthAnswer::Role(&permissions),
        };
        return format.succeeded(Body::Full(json::auth(&header, answer)));
    }
    let header = message(&header);
    match answer {
        Information::Done => framed(&NamesResponse { header, names: Vec::new() }),
        Information::Token(token) => framed(&proto::AuthenticateResponse { header, token }),
        Information::Status { enabled, revision: auth_revision } => {
            framed(&proto::AuthStatusResponse { header, enabled, auth_revision })
        }
        Information::Names(names) => framed(&NamesResponse { header, names }),
        Information::Role(_) => framed(&proto::RoleGetResponse { header, perm: permissions }),
    }
}

/// Permissions as they were granted; the role `root` has all keys from the empty one on.
fn told(permissions: Option<&[auth::Permission]>) -> Vec<proto::Permission> {
    const EVERYTHING: &[u8] = &[0];
    let Some(permissions) = permissions else {
        let range_end = Bytes::from_static(EVERYTHING);
        return vec![proto::Permission { perm_type: 2, key: Bytes::new(), range_end }];
    };
    let told = permissions.iter().map(|permission| proto::Permission {
        perm_type: match permission.access {
            Access::Read => 0,
            Access::Write => 1,
            Access::ReadWrite => 2,
        },
        key: permission.key().clone(),
        range_end: permission.end().clone(),
    });
    told.collect()
}
