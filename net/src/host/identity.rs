//! The identity of a client: its user, else the name in its certificate, else its IP address.
//! `quorractl top`, the slow-request log, the audit log and per-client limits all use it.

use std::rc::Rc;

use quorra_core::limits::IDENTITY_BYTES_MAX;
use quorra_core::replica::{Credential, Replica, Reply, Request, Response};
use quorra_core::store::v3::auth::Refusal;
use quorra_core::store::{v2, v3};

use super::Security;

/// What is known about the user of a client's call. A token is looked up only when the name is needed.
#[derive(Default)]
pub(super) enum User {
    #[default]
    Unknown,
    Token(Rc<str>),
    /// The password for this name has not been verified.
    Claimed(Rc<str>),
    /// The password check for this name has failed. Later replies do not change that.
    Rejected(Rc<str>),
    Named(Rc<str>),
}

impl std::fmt::Debug for User {
    /// Hides the content, because a token is as secret as a password.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("User(..)")
    }
}

/// Who makes a call.
#[derive(Clone, Copy, Debug)]
pub(super) struct Client<'a> {
    pub(super) identity: &'a str,
    pub(super) source: Source,
    /// The remote address, including the port.
    pub(super) address: &'a str,
    /// The user name of a login that has not succeeded.
    pub(super) claimed: Option<&'a str>,
}

/// Where an identity comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    User,
    Certificate,
    Address,
}

impl User {
    pub(super) fn on_request(&mut self, request: &Request) {
        let text = |name: &[u8]| Rc::from(cut(&String::from_utf8_lossy(name)));
        *self = match (&*self, request) {
            (_, Request::V3LogIn { user, .. }) => Self::Claimed(cut(user).into()),
            (_, Request::ByClient { credential: Credential::Password(login), .. }) => {
                Self::Claimed(cut(&login.0).into())
            }
            (Self::Named(_), _) => return,
            (_, Request::ByClient { credential: Credential::Token(token), .. }) => {
                Self::Token(Rc::clone(token))
            }
            (_, Request::Authenticate { user, .. }) => Self::Claimed(text(user)),
            _ => return,
        };
    }

    /// Resolves `Claimed`: the replica's next reply is the result of the password check.
    pub(super) fn on_reply(&mut self, reply: &Reply) {
        let Self::Claimed(name) = self else { return };
        *self = match reply.outcome {
            Ok(Response::Authenticated(true) | Response::V3Auth(_) | Response::Done) => {
                Self::Named(Rc::clone(name))
            }
            // These replies belong to a watch that the call opened earlier, not to the password check.
            Ok(Response::V3Hits(_) | Response::V3WatchDenied { .. }) => return,
            _ => Self::Rejected(Rc::clone(name)),
        };
    }

    /// Replaces a token by its user, so that the name outlives the token. True if it did.
    pub(super) fn resolve(&mut self, replica: &Replica) -> bool {
        let Self::Token(token) = self else { return false };
        let Some(name) = replica.user_of_token(token) else { return false };
        *self = Self::Named(cut(name).into());
        true
    }

    pub(super) fn client<'a>(
        &'a self,
        security: &'a Security,
        address: &'a str,
        replica: &'a Replica,
    ) -> Client<'a> {
        let (user, claimed) = match self {
            Self::Unknown => (None, None),
            Self::Token(token) => (replica.user_of_token(token), None),
            Self::Claimed(name) | Self::Rejected(name) => (None, Some(&**name)),
            Self::Named(name) => (Some(&**name), None),
        };
        let (identity, source) = match (user, security.identity()) {
            (Some(user), _) => (user, Source::User),
            (_, Some(it)) if !it.common_name.is_empty() => (&*it.common_name, Source::Certificate),
            _ => (
                address.rsplit_once(':').map_or(address, |(host, _)| host.trim_matches(['[', ']'])),
                Source::Address,
            ),
        };
        Client { identity: cut(identity), source, address, claimed }
    }
}

/// At most [`IDENTITY_BYTES_MAX`] bytes of a name.
pub(super) fn cut(name: &str) -> &str {
    (0..=name.len().min(IDENTITY_BYTES_MAX))
        .rev()
        .find_map(|end| name.get(..end))
        .unwrap_or_default()
}

/// Whether authentication or authorization has failed.
pub(super) fn is_denial(reply: &Reply) -> bool {
    match &reply.outcome {
        Ok(Response::V3(Err(v3::Error::Auth(refusal)))) => matches!(
            refusal,
            Refusal::NotPermitted
                | Refusal::Nameless
                | Refusal::UnknownToken
                | Refusal::OldRevision
                | Refusal::WrongPassword
                | Refusal::NoPassword
        ),
        Ok(Response::V2(Err(error))) => error.kind == v2::ErrorKind::Unauthorized,
        Ok(
            Response::V3WatchDenied { .. }
            | Response::Authenticated(false)
            | Response::V2Auth(Err(v2::auth::ChangeError::NotPermitted)),
        ) => true,
        _ => false,
    }
}
