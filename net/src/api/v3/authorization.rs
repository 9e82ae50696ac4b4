//! Identifies v3 clients, and authorizes the operations that both APIs share.
//!
//! Each API has its own users, which protect its own keys. Cluster-wide operations are authorized
//! by v3 auth if it is enabled, and otherwise by v2 auth, so that neither API can be used to bypass
//! the other:
//!
//! | operation | auth disabled | only v2 auth enabled | v3 auth enabled |
//! | --- | --- | --- | --- |
//! | v3's keys, leases and watches; members, status, alarms | anybody | anybody | v3 permissions |
//! | to change v3's users and roles, or the limits of clients | anybody | v2's role `root` | v3's role `root` |
//! | to add, remove, change or promote a member through v3; to finalize an upgrade | anybody | v2's role `root` | v3's role `root` |
//! | to change members through v2 | anybody | v2's role `root` | nobody |
//! | to change v2's users and roles | anybody | v2's role `root` | v2's `root`; nobody without v2 auth |
//! | v2's keys | anybody | v2 permissions | v2 permissions, if v2 auth is enabled |
//! | v2's keys and users in a snapshot; its keys in `Top` | anybody | v2's role `root` | v3's role `root` |
//!
//! As in etcd, a v3 user presents a token, in the call's metadata or the gateway's `Authorization`
//! header, or is named by the client certificate. The replica resolves the user and checks the
//! permissions. A v2 administrator uses `Authorization: Basic ..` or a certificate, as in v2. The
//! request is proposed in that user's name, and is authorized again when it is applied.

use bytes::Bytes;
use quorra_core::replica::{
    Credential, Failure, Read, Request as ReplicaRequest, Response as Content,
};
use quorra_core::store::command::Body;
use quorra_core::store::v2::auth::{Caller, Claim};
use quorra_core::store::v3::auth::Refusal;

use super::errors::{self, Denial};
use super::format::Format;
use crate::api::View;
use crate::api::v2::{self, Said};
use crate::grpc::Status;
use crate::http::Headers;

/// A request that waits until its caller is authenticated.
#[derive(Debug)]
pub(super) enum Held {
    /// The member must catch up to learn whether authentication is enabled.
    CatchingUp { headers: Headers, credential: Credential, replica_request: Box<ReplicaRequest> },
    /// The caller's password is being checked.
    Checking { caller: Caller, replica_request: Box<ReplicaRequest> },
}

/// Longer tokens are discarded, because a header may be a megabyte and a long-lived call keeps its
/// token.
pub(super) const TOKEN_BYTES_MAX: usize = 8 << 10;

/// The request to submit first, and the request that is held until its reply.
type Next = (ReplicaRequest, Option<Held>);

/// The client's token or, without one, the name in its certificate.
pub(super) fn credential(format: Format, headers: &Headers, view: View<'_>) -> Credential {
    let authorization = match format {
        Format::Grpc => None,
        Format::Json => headers.first("authorization"),
    };
    let token = format.metadata(headers, "token").or(authorization);
    if let Some(token) = token.or_else(|| format.metadata(headers, "authorization")) {
        let token = token.strip_prefix(b"Bearer ").unwrap_or(token);
        return Credential::Token(text_of(token).into());
    }
    match view.identity {
        // etcd's gateway connects with its own certificate, which must not authenticate its clients
        // (CVE-2018-16886).
        Some(identity) if format == Format::Grpc || identity.is_first_hand => {
            Credential::Certificate(Bytes::copy_from_slice(identity.common_name.as_bytes()))
        }
        _ => Credential::None,
    }
}

/// The token as text. Empty if it is too long or not UTF-8.
pub(super) fn text_of(token: &[u8]) -> &str {
    let token = if token.len() <= TOKEN_BYTES_MAX { token } else { &[] };
    std::str::from_utf8(token).unwrap_or_default()
}

/// Whether v3 authentication is known to be disabled, which requires that the member has caught up.
pub(in crate::api) fn are_open(view: View<'_>) -> bool {
    !view.replica.state().v3_auth().is_enabled() && view.replica.has_caught_up()
}

/// The auth revision, if v3 authentication is enabled. When it changes, earlier authorizations may
/// no longer hold.
pub(super) fn rules(view: View<'_>) -> Option<u64> {
    let auth = view.replica.state().v3_auth();
    auth.is_enabled().then(|| auth.revision())
}

/// Attaches the client's credential to a request.
pub(super) fn by_client(
    credential: &Credential,
    replica_request: ReplicaRequest,
) -> ReplicaRequest {
    ReplicaRequest::ByClient { credential: credential.clone(), request: Box::new(replica_request) }
}

/// Begins to authorize a request.
///
/// # Errors
/// The caller is denied.
pub(super) fn check(
    replica_request: ReplicaRequest,
    credential: &Credential,
    headers: &Headers,
    view: View<'_>,
) -> Result<Next, Status> {
    let is_shared = matches!(
        replica_request,
        ReplicaRequest::Write(Body::Membership(_) | Body::ClientLimit(_))
            | ReplicaRequest::V3Auth { .. }
            | ReplicaRequest::FinalizeUpgrade
    );
    let is_login = matches!(replica_request, ReplicaRequest::V3LogIn { .. });
    let is_open = are_open(view) && (!is_shared || v2::is_open(view));
    if is_login || (is_open && !is_signed(credential, &replica_request)) {
        return Ok((replica_request, None));
    }
    if !is_shared || view.replica.state().v3_auth().is_enabled() {
        return Ok((by_client(credential, replica_request), None));
    }
    let replica_request = Box::new(replica_request);
    if !view.replica.has_caught_up() {
        let (headers, credential) = (headers.clone(), credential.clone());
        let held = Held::CatchingUp { headers, credential, replica_request };
        return Ok((ReplicaRequest::Read(Read::CaughtUp), Some(held)));
    }
    match v2::said(headers, view) {
        Said::Known(caller) => on_behalf(caller, replica_request, view),
        Said::Claimed(user, password) => {
            let held = Held::Checking { caller: Caller::User(user.clone()), replica_request };
            let asker = view.asker;
            Ok((ReplicaRequest::Authenticate { user, password, asker }, Some(held)))
        }
        Said::Nonsense => Err(Denial::WrongPassword.into()),
    }
}

/// Whether a write should record its author. A certificate names one even while authentication is
/// disabled.
fn is_signed(credential: &Credential, replica_request: &ReplicaRequest) -> bool {
    matches!(credential, Credential::Certificate(name) if !name.is_empty())
        && matches!(
            replica_request,
            ReplicaRequest::Write(Body::V3(_)) | ReplicaRequest::Write(Body::LeaseRevoke { .. })
        )
}

fn on_behalf(caller: Caller, request: Box<ReplicaRequest>, view: View<'_>) -> Result<Next, Status> {
    if caller == Caller::Guest {
        return Err(errors::of_auth(Refusal::Nameless));
    }
    if !view.replica.state().v2().auth().permits_administration(&caller) {
        return Err(Denial::NotPermitted.into());
    }
    let claim = Claim { caller, slash: false, recursive: false };
    Ok((ReplicaRequest::OnBehalf { claim, request }, None))
}

impl Held {
    /// Continues the authorization with the replica's reply.
    ///
    /// # Errors
    /// The caller is denied, or the replica could not complete the check.
    pub(super) fn go_on(
        self,
        said: &Result<Content, Failure>,
        view: View<'_>,
    ) -> Result<Next, Status> {
        match (self, said.as_ref().map_err(|failure| errors::of_replica(*failure))?) {
            (Self::CatchingUp { headers, credential, replica_request }, _) => {
                check(*replica_request, &credential, &headers, view)
            }
            (Self::Checking { caller, replica_request }, Content::Authenticated(true)) => {
                on_behalf(caller, replica_request, view)
            }
            (Self::Checking { .. }, _) => Err(Denial::WrongPassword.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each watch may keep its token, so a small request with thousands of watches must not retain
    /// a huge one.
    #[test]
    fn what_no_token_is_is_not_kept() {
        let jwt = [b'x'; 2_000];
        assert_eq!(text_of(&jwt).len(), 2_000);
        assert_eq!(text_of(&[b'x'; TOKEN_BYTES_MAX + 1]), "");
        assert_eq!(text_of(&[0xff; 100]), "");
    }
}
