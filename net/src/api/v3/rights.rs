//! Who a client is, and who may change what both APIs share.
//!
//! Each API has users of its own, and its keys are theirs to guard. What both can change has one guard
//! at a time, so that nobody gets round the users of one by way of the other:
//!
//! | asked | nobody's users count | only v2's | v3's, and perhaps v2's |
//! | --- | --- | --- | --- |
//! | v3's keys, leases and watches; members, status, alarms | anybody | anybody | v3's rights |
//! | to change v3's users and roles, or the limits of clients | anybody | v2's role `root` | v3's role `root` |
//! | to add, remove, change or promote a member through v3; to finalize an upgrade | anybody | v2's role `root` | v3's role `root` |
//! | to change members through v2 | anybody | v2's role `root` | nobody |
//! | to change v2's users and roles | anybody | v2's role `root` | the same; nobody, if v2's do not count |
//! | v2's keys | anybody | v2's rights | v2's rights, if they count |
//! | v2's keys and users in a snapshot; its keys in `Top` | anybody | v2's role `root` | v3's role `root` |
//!
//! v3's users say who they are as in etcd: by a token, in the call's metadata or the gateway's
//! `Authorization`, or by their certificate's name. The replica finds out whose it is, and judges what is
//! asked. v2's `root` says it as in v2, by `Authorization: Basic ..`, or by his certificate. What he asks
//! goes out on his behalf, and is judged again where it stands in the log.

use bytes::Bytes;
use quorra_core::replica::{Credential, Failure, Read, Request as Question, Response as Content};
use quorra_core::store::command::Body;
use quorra_core::store::v2::auth::{Caller, Claim};
use quorra_core::store::v3::auth::Refusal;

use super::errors::{self, Denial};
use super::format::Format;
use crate::api::View;
use crate::api::v2::{self, Said};
use crate::grpc::Status;
use crate::http::Headers;

/// A question that waits until its caller is known.
#[derive(Debug)]
pub(super) enum Held {
    /// This member finds out whether users are switched on.
    CatchingUp { headers: Headers, credential: Credential, question: Box<Question> },
    /// The caller's password is being checked.
    Checking { caller: Caller, question: Box<Question> },
}

/// What is longer is no token, and neither is what is no text: a field may be a megabyte, and a call that
/// goes on keeps it.
pub(super) const TOKEN_BYTES_MAX: usize = 8 << 10;

/// What to ask first, and what waits for that.
type Next = (Question, Option<Held>);

/// What a client shows of who he is.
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
        // The gateway is a client of its own in etcd, with a certificate of its own (CVE-2018-16886).
        Some(identity) if format == Format::Grpc || identity.is_first_hand => {
            Credential::Certificate(Bytes::copy_from_slice(identity.common_name.as_bytes()))
        }
        _ => Credential::None,
    }
}

/// What may be a token; nothing if it cannot be one.
pub(super) fn text_of(token: &[u8]) -> &str {
    let token = if token.len() <= TOKEN_BYTES_MAX { token } else { &[] };
    std::str::from_utf8(token).unwrap_or_default()
}

/// Whether nobody has to say who he is.
pub(in crate::api) fn are_open(view: View<'_>) -> bool {
    !view.replica.state().v3_auth().is_enabled() && view.replica.has_caught_up()
}

/// The revision of v3's users and roles, if they count: whoever was let in by others may be let in no
/// more.
pub(super) fn rules(view: View<'_>) -> Option<u64> {
    let auth = view.replica.state().v3_auth();
    auth.is_enabled().then(|| auth.revision())
}

/// What a client asks, with what he shows of who he is.
pub(super) fn by_client(credential: &Credential, question: Question) -> Question {
    Question::ByClient { credential: credential.clone(), request: Box::new(question) }
}

/// Begins to find out whether the caller may ask this.
///
/// # Errors
/// He may not.
pub(super) fn check(
    question: Question,
    credential: &Credential,
    headers: &Headers,
    view: View<'_>,
) -> Result<Next, Status> {
    let is_shared = matches!(
        question,
        Question::Write(Body::Membership(_) | Body::ClientLimit(_))
            | Question::V3Auth { .. }
            | Question::FinalizeUpgrade
    );
    let is_login = matches!(question, Question::V3LogIn { .. });
    let is_open = are_open(view) && (!is_shared || v2::is_open(view));
    if is_login || (is_open && !is_signed(credential, &question)) {
        return Ok((question, None));
    }
    if !is_shared || view.replica.state().v3_auth().is_enabled() {
        return Ok((by_client(credential, question), None));
    }
    let question = Box::new(question);
    if !view.replica.has_caught_up() {
        let (headers, credential) = (headers.clone(), credential.clone());
        let held = Held::CatchingUp { headers, credential, question };
        return Ok((Question::Read(Read::CaughtUp), Some(held)));
    }
    match v2::said(headers, view) {
        Said::Known(caller) => on_behalf(caller, question, view),
        Said::Claimed(user, password) => {
            let held = Held::Checking { caller: Caller::User(user.clone()), question };
            let asker = view.asker;
            Ok((Question::Authenticate { user, password, asker }, Some(held)))
        }
        Said::Nonsense => Err(Denial::WrongPassword.into()),
    }
}

/// Whether it will be asked who has changed this: a certificate tells it also while nobody has to say.
fn is_signed(credential: &Credential, question: &Question) -> bool {
    matches!(credential, Credential::Certificate(name) if !name.is_empty())
        && matches!(
            question,
            Question::Write(Body::V3(_)) | Question::Write(Body::LeaseRevoke { .. })
        )
}

fn on_behalf(caller: Caller, request: Box<Question>, view: View<'_>) -> Result<Next, Status> {
    if caller == Caller::Guest {
        return Err(errors::of_auth(Refusal::Nameless));
    }
    if !view.replica.state().v2().auth().permits_administration(&caller) {
        return Err(Denial::NotPermitted.into());
    }
    let claim = Claim { caller, slash: false, recursive: false };
    Ok((Question::OnBehalf { claim, request }, None))
}

impl Held {
    /// Goes on with what the replica said.
    ///
    /// # Errors
    /// The caller may not ask this, or it could not be found out.
    pub(super) fn go_on(
        self,
        said: &Result<Content, Failure>,
        view: View<'_>,
    ) -> Result<Next, Status> {
        match (self, said.as_ref().map_err(|failure| errors::of_replica(*failure))?) {
            (Self::CatchingUp { headers, credential, question }, _) => {
                check(*question, &credential, &headers, view)
            }
            (Self::Checking { caller, question }, Content::Authenticated(true)) => {
                on_behalf(caller, question, view)
            }
            (Self::Checking { .. }, _) => Err(Denial::WrongPassword.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A request of 90 KB with four thousand watches kept as many copies of a token of three megabytes.
    #[test]
    fn what_no_token_is_is_not_kept() {
        let jwt = [b'x'; 2_000];
        assert_eq!(text_of(&jwt).len(), 2_000);
        assert_eq!(text_of(&[b'x'; TOKEN_BYTES_MAX + 1]), "");
        assert_eq!(text_of(&[0xff; 100]), "");
    }
}
