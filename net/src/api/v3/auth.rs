//! The RPCs of the `Auth` service: users, roles, enabling and disabling authentication, and logging in.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use quorra_core::replica::{Password, Read, Request as ReplicaRequest, Response as Content};
use quorra_core::store::v2::auth::PasswordHash;
use quorra_core::store::v3::auth::{self, Access, Change, Information, Query, Refusal};

use super::errors::{self, Nonsense};
use super::unary::{Context, Next, Unread, ask, unasked};
use crate::grpc::{Code, Status};
use crate::proto::{self, Declared, PermissionType, ResponseHeader};

pub(super) fn enable(
    request: Unread<'_, proto::AuthEnableRequest>,
    _: Context<'_>,
) -> Next<proto::AuthEnableResponse> {
    request.read()?;
    apply(Change::Enable, None, |header| proto::AuthEnableResponse { header })
}

pub(super) fn disable(
    request: Unread<'_, proto::AuthDisableRequest>,
    _: Context<'_>,
) -> Next<proto::AuthDisableResponse> {
    request.read()?;
    apply(Change::Disable, None, |header| proto::AuthDisableResponse { header })
}

pub(super) fn status(
    request: Unread<'_, proto::AuthStatusRequest>,
    _: Context<'_>,
) -> Next<proto::AuthStatusResponse> {
    request.read()?;
    ask(query(Query::Status), |reply, call| {
        let Content::V3Auth(Information::Status { enabled, revision }) = reply? else { unasked() };
        call.answer(proto::AuthStatusResponse {
            header: call.header(),
            enabled,
            auth_revision: revision,
        })
    })
}

pub(super) fn log_in(
    request: Unread<'_, proto::AuthenticateRequest>,
    call: Context<'_>,
) -> Next<proto::AuthenticateResponse> {
    let proto::AuthenticateRequest { name: user, password } = request.read()?;
    let (password, asker) = (Password(password.into()), call.view.asker);
    ask(ReplicaRequest::V3LogIn { user, password, asker }, |reply, call| {
        let Content::V3Auth(Information::Token(token)) = reply? else { unasked() };
        call.answer(proto::AuthenticateResponse { header: call.header(), token })
    })
}

pub(super) fn add_user(
    request: Unread<'_, proto::AuthUserAddRequest>,
    _: Context<'_>,
) -> Next<proto::AuthUserAddResponse> {
    let proto::AuthUserAddRequest { name, password, options, .. } = request.read()?;
    let has_none = options.is_some_and(|options| options.no_password);
    let password = (!has_none).then(|| new_password(password)).transpose()?;
    let change = Change::AddUser { name, hash: None };
    apply(change, password, |header| proto::AuthUserAddResponse { header })
}

pub(super) fn user(
    request: Unread<'_, proto::AuthUserGetRequest>,
    _: Context<'_>,
) -> Next<proto::AuthUserGetResponse> {
    ask(query(Query::User(request.read()?.name)), |reply, call| {
        let Content::V3Auth(Information::Names(roles)) = reply? else { unasked() };
        call.answer(proto::AuthUserGetResponse { header: call.header(), roles })
    })
}

pub(super) fn users(
    request: Unread<'_, proto::AuthUserListRequest>,
    _: Context<'_>,
) -> Next<proto::AuthUserListResponse> {
    request.read()?;
    ask(query(Query::Users), |reply, call| {
        let Content::V3Auth(Information::Names(users)) = reply? else { unasked() };
        call.answer(proto::AuthUserListResponse { header: call.header(), users })
    })
}

pub(super) fn delete_user(
    request: Unread<'_, proto::AuthUserDeleteRequest>,
    _: Context<'_>,
) -> Next<proto::AuthUserDeleteResponse> {
    let change = Change::DeleteUser(request.read()?.name);
    apply(change, None, |header| proto::AuthUserDeleteResponse { header })
}

/// If `password` is empty, the client's `hashed_password` is stored. As in etcd, if that is empty too, no
/// password matches afterwards.
pub(super) fn change_password(
    request: Unread<'_, proto::AuthUserChangePasswordRequest>,
    _: Context<'_>,
) -> Next<proto::AuthUserChangePasswordResponse> {
    let proto::AuthUserChangePasswordRequest { name, password, hashed_password } =
        request.read()?;
    let (hash, password) = if password.is_empty() {
        let hash = STANDARD.decode(hashed_password).ok().and_then(|it| String::from_utf8(it).ok());
        (Some(PasswordHash(hash.ok_or_else(|| errors::of_auth(Refusal::NoPassword))?)), None)
    } else {
        (None, Some(new_password(password)?))
    };
    let change = Change::ChangePassword { name, hash };
    apply(change, password, |header| proto::AuthUserChangePasswordResponse { header })
}

pub(super) fn grant_role(
    request: Unread<'_, proto::AuthUserGrantRoleRequest>,
    _: Context<'_>,
) -> Next<proto::AuthUserGrantRoleResponse> {
    let proto::AuthUserGrantRoleRequest { user, role } = request.read()?;
    let change = Change::GrantRole { user, role };
    apply(change, None, |header| proto::AuthUserGrantRoleResponse { header })
}

pub(super) fn revoke_role(
    request: Unread<'_, proto::AuthUserRevokeRoleRequest>,
    _: Context<'_>,
) -> Next<proto::AuthUserRevokeRoleResponse> {
    let proto::AuthUserRevokeRoleRequest { name: user, role } = request.read()?;
    let change = Change::RevokeRole { user, role };
    apply(change, None, |header| proto::AuthUserRevokeRoleResponse { header })
}

pub(super) fn add_role(
    request: Unread<'_, proto::AuthRoleAddRequest>,
    _: Context<'_>,
) -> Next<proto::AuthRoleAddResponse> {
    let change = Change::AddRole(request.read()?.name);
    apply(change, None, |header| proto::AuthRoleAddResponse { header })
}

pub(super) fn role(
    request: Unread<'_, proto::AuthRoleGetRequest>,
    _: Context<'_>,
) -> Next<proto::AuthRoleGetResponse> {
    ask(query(Query::Role(request.read()?.role)), |reply, call| {
        let Content::V3Auth(Information::Role(granted)) = reply? else { unasked() };
        call.answer(proto::AuthRoleGetResponse {
            header: call.header(),
            perm: told(granted.as_deref()),
        })
    })
}

pub(super) fn roles(
    request: Unread<'_, proto::AuthRoleListRequest>,
    _: Context<'_>,
) -> Next<proto::AuthRoleListResponse> {
    request.read()?;
    ask(query(Query::Roles), |reply, call| {
        let Content::V3Auth(Information::Names(roles)) = reply? else { unasked() };
        call.answer(proto::AuthRoleListResponse { header: call.header(), roles })
    })
}

pub(super) fn delete_role(
    request: Unread<'_, proto::AuthRoleDeleteRequest>,
    _: Context<'_>,
) -> Next<proto::AuthRoleDeleteResponse> {
    let change = Change::DeleteRole(request.read()?.role);
    apply(change, None, |header| proto::AuthRoleDeleteResponse { header })
}

pub(super) fn grant(
    request: Unread<'_, proto::AuthRoleGrantPermissionRequest>,
    _: Context<'_>,
) -> Next<proto::AuthRoleGrantPermissionResponse> {
    let proto::AuthRoleGrantPermissionRequest { name: role, perm } = request.read()?;
    let given = perm.ok_or(Nonsense::PermissionMissing)?;
    let invalid = || errors::of_auth(Refusal::InvalidManagement);
    let access = match given.perm_type {
        PermissionType::READ => Access::Read,
        PermissionType::WRITE => Access::Write,
        PermissionType::READWRITE => Access::ReadWrite,
        _ => return Err(invalid()),
    };
    let permission =
        auth::Permission::new(access, given.key, given.range_end).ok_or_else(invalid)?;
    let change = Change::Grant { role, permission };
    apply(change, None, |header| proto::AuthRoleGrantPermissionResponse { header })
}

pub(super) fn revoke(
    request: Unread<'_, proto::AuthRoleRevokePermissionRequest>,
    _: Context<'_>,
) -> Next<proto::AuthRoleRevokePermissionResponse> {
    let proto::AuthRoleRevokePermissionRequest { role, key, range_end: end } = request.read()?;
    let change = Change::Revoke { role, key, end };
    apply(change, None, |header| proto::AuthRoleRevokePermissionResponse { header })
}

fn query(query: Query) -> ReplicaRequest {
    ReplicaRequest::Read(Read::V3AuthQuery(query))
}

/// Submits a change, with the password to hash for it, and responds with only a header.
fn apply<R: Declared + 'static>(
    change: Change,
    password: Option<Password>,
    answer: fn(Option<ResponseHeader>) -> R,
) -> Next<R> {
    ask(ReplicaRequest::V3Auth { change, password }, move |reply, call| {
        reply?;
        call.answer(answer(call.header()))
    })
}

/// Refuses a password longer than 72 bytes. bcrypt would ignore the rest, so a prefix of the password would
/// be enough to log in.
fn new_password(text: String) -> Result<Password, Status> {
    const BCRYPT_BYTES_MAX: usize = 72;
    if text.len() > BCRYPT_BYTES_MAX {
        return Err(Status::new(Code::Unknown, "bcrypt: password length exceeds 72 bytes"));
    }
    Ok(Password(text.into()))
}

/// Converts permissions to protobuf. `None` is the role `root`, reported as read-write access to all keys.
fn told(permissions: Option<&[auth::Permission]>) -> Vec<proto::Permission> {
    const EVERYTHING: &[u8] = &[0];
    let Some(permissions) = permissions else {
        let range_end = Bytes::from_static(EVERYTHING);
        return vec![proto::Permission {
            perm_type: PermissionType::READWRITE,
            key: Bytes::new(),
            range_end,
        }];
    };
    let told = permissions.iter().map(|permission| proto::Permission {
        perm_type: match permission.access {
            Access::Read => PermissionType::READ,
            Access::Write => PermissionType::WRITE,
            Access::ReadWrite => PermissionType::READWRITE,
        },
        key: permission.key().clone(),
        range_end: permission.end().clone(),
    });
    told.collect()
}
