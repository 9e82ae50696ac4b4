//! Makes requests to the replica with the caller's credentials.
//!
//! A password is checked against this member's state, which needs no log entry, and the result is cached.
//! Requests then carry the auth revision from before that check. If users or roles have changed by the time a
//! request is served, the replica refuses it without effect, and the password is checked again. So even a
//! lagging member accepts no outdated password.

use bytes::Bytes;
use quorra_core::replica::{Credential, Need, Read, Request, Response};
use quorra_core::store::command::Body;
use quorra_core::store::v3::auth::{Caller, Refusal};
use quorra_core::store::v3::{Answer, Range, RangeAnswer, Write};

use super::error::Error;
use super::task::Port;
use crate::api::v3::authorization::{self, TOKEN_BYTES_MAX};
use crate::api::v3::unary::unasked;
use crate::api::{View, v2};
use crate::http::Headers;
use crate::options::HttpApiOptions;

/// The most attempts at a step that must be repeated after a concurrent change.
pub(super) const ATTEMPTS_MAX: usize = 8;

/// `Authorization` takes precedence over a certificate, even if it is malformed.
pub(super) fn credential(
    headers: &Headers,
    options: &HttpApiOptions,
    view: View<'_>,
) -> Credential {
    let Some(header) = headers.first("authorization") else {
        let identity = view.identity.filter(|it| options.trusts_certificates || it.is_first_hand);
        let name = identity.map(|it| Bytes::copy_from_slice(it.common_name.as_bytes()));
        return name.map_or(Credential::None, Credential::Certificate);
    };
    if header.len() <= TOKEN_BYTES_MAX
        && let v2::Said::Claimed(user, password) = v2::said(headers, view)
        && let Ok(user) = String::from_utf8(user.into())
    {
        return Credential::Password(Box::new((user, password, view.asker)));
    }
    let bearer = header.split_at_checked(7).filter(|it| it.0.eq_ignore_ascii_case(b"Bearer "));
    Credential::Token(authorization::text_of(bearer.map_or(header, |it| it.1)).into())
}

pub(super) struct Client {
    pub(super) port: Port,
    /// A number that is unique among the requests that this process serves.
    pub(super) number: u64,
    credential: Credential,
    /// The auth revision at which the password was right.
    verified_at: Option<u64>,
}

impl Client {
    pub(super) fn new(port: Port, credential: Credential, number: u64) -> Self {
        Self { port, number, credential, verified_at: None }
    }

    /// The request is boxed at once, so that the futures of the callers stay small.
    pub(super) fn call(
        &mut self,
        request: Request,
    ) -> impl Future<Output = Result<Response, Error>> {
        let request = Box::new(request);
        async move {
            match self.credential {
                Credential::None if self.port.facts().is_open => self.send(request).await,
                _ => Box::pin(self.call_with_credential(request)).await,
            }
        }
    }

    pub(super) fn range(
        &mut self,
        range: Range,
        serializable: bool,
    ) -> impl Future<Output = Result<RangeAnswer, Error>> {
        let call = self.call(Request::Read(Read::V3Range { range, serializable }));
        async {
            let Response::V3(Ok(Answer::Range(answer))) = call.await? else { unasked() };
            Ok(answer)
        }
    }

    pub(super) fn write(&mut self, write: Write) -> impl Future<Output = Result<Answer, Error>> {
        let call = self.call(Request::Write(Body::V3(write)));
        async {
            let Response::V3(Ok(answer)) = call.await? else { unasked() };
            Ok(answer)
        }
    }

    /// Returns when this member has applied all that was committed before.
    pub(super) async fn catch_up(&self) -> Result<(), Error> {
        self.send(Box::new(Request::Read(Read::Barrier))).await.map(drop)
    }

    async fn send(&self, request: Box<Request>) -> Result<Response, Error> {
        let changes = matches!(request.asked(), Request::Write(_) | Request::LeaseTime { .. });
        match self.port.ask(request).await {
            Err(failure) => Err(Error::of_replica(failure, changes)),
            Ok(Response::V3(Err(error))) => Err(Error::of_store(error)),
            Ok(Response::V3WatchDenied { refusal, .. }) => Err(Error::Auth(refusal)),
            Ok(response) => Ok(response),
        }
    }

    async fn call_with_credential(&mut self, request: Box<Request>) -> Result<Response, Error> {
        for _ in 0..ATTEMPTS_MAX {
            let Some(credential) = self.identify().await? else { continue };
            let before = self.port.facts().auth_revision;
            let request = Box::new(Request::ByClient { credential, request: request.clone() });
            match self.send(request).await {
                Err(Error::Auth(Refusal::OldRevision | Refusal::Nameless))
                    if self.port.facts().auth_revision != before => {}
                result => return result,
            }
        }
        Err(Error::Interrupted)
    }

    /// The credential for the next request. None if users or roles have changed during the password check,
    /// which must then be repeated.
    async fn identify(&mut self) -> Result<Option<Credential>, Error> {
        let Credential::Password(login) = &self.credential else {
            return Ok(Some(self.credential.clone()));
        };
        let Some(revision) = self.port.facts().auth_revision else {
            return Ok(Some(Credential::None));
        };
        if self.verified_at != Some(revision) {
            let check = authorization::by_client(&self.credential, Request::Permission(Need::Name));
            let result = self.send(Box::new(check)).await.map(drop);
            // The password may have just been set through another member.
            if matches!(result, Err(Error::Auth(_)))
                && self.port.inspect(|view| !view.replica.is_isolated()).await
            {
                self.catch_up().await?;
            }
            if self.port.facts().auth_revision != Some(revision) {
                return Ok(None);
            }
            result?;
            self.verified_at = Some(revision);
        }
        let name = Bytes::copy_from_slice(login.0.as_bytes());
        Ok(Some(Credential::Known(Caller::User { name, revision })))
    }
}
