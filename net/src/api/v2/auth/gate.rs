//! Authenticates v2 requests.
//!
//! While authentication is disabled, requests pass straight through. While it is enabled, a request is held
//! until its caller is identified:
//!
//! | the request has | its caller is |
//! | --- | --- |
//! | no `Authorization`, a certificate that names a user | that user |
//! | no `Authorization` | a guest |
//! | a user and the right password | that user |
//! | anything else in `Authorization` | refused, and not treated as a guest |
//!
//! The request then goes to the replica with its caller. The replica checks permissions when it serves a read
//! or applies a write. Administrative requests are also authorized here, because users and roles are read
//! directly from this member's state.
//!
//! A member that has just started may not know yet whether authentication is enabled, so requests wait until
//! the replica has caught up.

use quorra_core::replica::{self, Read, Reply, Request as ReplicaRequest, Response as Content};
use quorra_core::store::v2::auth::{Auth, Caller, ChangeError, Claim};

use super::{basic, failed, not_permitted, of_cluster};
use crate::api::respond;
use crate::api::v2::errors::{Code, KeysError};
use crate::api::v2::{self, parameters};
use crate::api::{Begun, Exchange, Outcome, View};
use crate::http::{Headers, Request, Response};

/// The kind of endpoint that is protected, which determines the format of error responses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Behind {
    Keys,
    Administration,
}

/// A request that is waiting for authentication or has passed it.
#[derive(Debug)]
struct Gate {
    behind: Behind,
    stage: Check,
}

#[derive(Debug)]
enum Check {
    /// The member must catch up to learn whether authentication is enabled. The request then starts over.
    CatchingUp { request: Request, path: Vec<u8> },
    /// A key request waits for its password to be verified.
    Key { claim: Claim, replica_request: Box<ReplicaRequest>, exchange: Box<dyn Exchange> },
    /// An administrative request waits for its password to be verified, and is routed afterwards.
    Administrator { claim: Claim, request: Request, path: Vec<u8> },
    /// The request is running. `claim`, if set, is attached to its further requests to the replica.
    Through { claim: Option<Claim>, exchange: Box<dyn Exchange> },
    /// The response has been produced.
    Over,
}

/// The credentials of a request.
#[derive(Debug)]
pub(in crate::api) enum Said {
    /// A guest, or a user identified by a client certificate. Nothing is left to verify.
    Known(Caller),
    /// A user name, and a password that is not verified yet.
    Claimed(bytes::Bytes, replica::Password),
    /// An `Authorization` header that is not valid Basic authentication.
    Nonsense,
}

fn auth<'a>(view: View<'a>) -> &'a Auth {
    view.replica.state().v2().auth()
}

/// Whether authentication is known to be disabled, which requires that the member has caught up.
pub(in crate::api) fn is_open(view: View<'_>) -> bool {
    !auth(view).is_enabled() && view.replica.has_caught_up()
}

/// Reads the credentials from the `Authorization` header or, without one, from the client certificate.
pub(in crate::api) fn said(headers: &Headers, view: View<'_>) -> Said {
    let header = headers.first("authorization").unwrap_or_default();
    if header.is_empty() {
        let name = view.identity.map(|identity| identity.common_name.as_str());
        let user = name.filter(|name| auth(view).user(name).is_some());
        let bytes = |name: &str| bytes::Bytes::copy_from_slice(name.as_bytes());
        return Said::Known(user.map_or(Caller::Guest, |name| Caller::User(bytes(name))));
    }
    match basic::parse(header) {
        Some((user, password)) => Said::Claimed(user, password),
        None => Said::Nonsense,
    }
}

/// Holds a key request until its caller is identified. `key` is the path after `/v2/keys`.
///
/// `begun` is the already parsed request, so invalid parameters are reported before invalid credentials.
pub(in crate::api::v2) fn guard_key(
    request: &Request,
    path: &[u8],
    key: &[u8],
    begun: Begun,
    view: View<'_>,
) -> Begun {
    if is_open(view) {
        return owned(request, key, begun, view);
    }
    let (Outcome::Ask(replica_request), Some(exchange)) = begun else { return begun };
    let behind = Behind::Keys;
    if !view.replica.has_caught_up() {
        return catch_up(request, path, behind);
    }
    let claim = |caller| claim(request, key, caller);
    match said(&request.headers, view) {
        Said::Known(caller) => {
            let claim = claim(caller);
            let outcome = on_behalf(Some(&claim), Outcome::Ask(replica_request));
            let stage = Check::Through { claim: Some(claim), exchange };
            (outcome, Some(Box::new(Gate { behind, stage })))
        }
        Said::Claimed(user, password) => {
            let claim = claim(Caller::User(user.clone()));
            let stage = Check::Key { claim, replica_request, exchange };
            authenticate(user, password, Gate { behind, stage }, view)
        }
        Said::Nonsense => respond(refused(behind, view)),
    }
}

fn claim(request: &Request, key: &[u8], caller: Caller) -> Claim {
    Claim { caller, slash: key.ends_with(b"/"), recursive: parameters::is_recursive(request) }
}

/// Attaches a caller to a watch that starts while authentication is disabled, in case it is enabled later.
///
/// The caller is the user that the client certificate names, or else a guest, because passwords are not
/// verified while authentication is disabled.
fn owned(request: &Request, key: &[u8], begun: Begun, view: View<'_>) -> Begun {
    let asked =
        if let Outcome::Ask(replica_request) = &begun.0 { Some(&**replica_request) } else { None };
    if !matches!(asked, Some(ReplicaRequest::Read(Read::V2Watch(_)))) {
        return begun;
    }
    let caller = match said(&request.headers, view) {
        Said::Known(caller) => caller,
        Said::Claimed(..) | Said::Nonsense => Caller::Guest,
    };
    let (outcome, exchange) = begun;
    (on_behalf(Some(&claim(request, key, caller)), outcome), exchange)
}

/// Holds a request until its caller is known to be an administrator, and then routes it.
pub(in crate::api::v2) fn guard_administration(
    request: &Request,
    path: &[u8],
    view: View<'_>,
) -> Begun {
    if is_open(view) {
        return v2::route(request, path, view);
    }
    let behind = Behind::Administration;
    if !view.replica.has_caught_up() {
        return catch_up(request, path, behind);
    }
    let claim = |caller| Claim { caller, slash: false, recursive: false };
    match said(&request.headers, view) {
        Said::Known(caller) => administer(request, path, claim(caller), view),
        Said::Claimed(user, password) => {
            let claim = claim(Caller::User(user.clone()));
            let (request, path) = (request.clone(), path.to_vec());
            let stage = Check::Administrator { claim, request, path };
            authenticate(user, password, Gate { behind, stage }, view)
        }
        Said::Nonsense => respond(refused(behind, view)),
    }
}

/// Holds a request other than a key request until the member has caught up, and then restarts it.
pub(in crate::api::v2) fn await_catch_up(request: &Request, path: &[u8]) -> Begun {
    catch_up(request, path, Behind::Administration)
}

fn catch_up(request: &Request, path: &[u8], behind: Behind) -> Begun {
    let stage = Check::CatchingUp { request: request.clone(), path: path.to_vec() };
    (
        Outcome::Ask(Box::new(ReplicaRequest::Read(Read::CaughtUp))),
        Some(Box::new(Gate { behind, stage })),
    )
}

fn authenticate(
    user: bytes::Bytes,
    password: replica::Password,
    gate: Gate,
    view: View<'_>,
) -> Begun {
    let replica_request = ReplicaRequest::Authenticate { user, password, asker: view.asker };
    (Outcome::Ask(Box::new(replica_request)), Some(Box::new(gate)))
}

fn administer(request: &Request, path: &[u8], claim: Claim, view: View<'_>) -> Begun {
    if !auth(view).permits_administration(&claim.caller) {
        return respond(not_permitted());
    }
    let (outcome, exchange) = v2::route(request, path, view);
    let outcome = on_behalf(Some(&claim), outcome);
    let stage = exchange.map(|exchange| Check::Through { claim: Some(claim), exchange });
    let gate = |stage| Box::new(Gate { behind: Behind::Administration, stage });
    (outcome, stage.map(|stage| gate(stage) as Box<dyn Exchange>))
}

/// Attaches the caller's identity (`claim`), if any, to a request to the replica. Other outcomes are
/// unchanged.
fn on_behalf(claim: Option<&Claim>, outcome: Outcome) -> Outcome {
    match (claim, outcome) {
        (Some(claim), Outcome::Ask(request)) => {
            Outcome::Ask(Box::new(ReplicaRequest::OnBehalf { claim: claim.clone(), request }))
        }
        (_, outcome) => outcome,
    }
}

fn refused(behind: Behind, view: View<'_>) -> Response {
    match behind {
        Behind::Keys => {
            let refusal = KeysError::early(Code::UNAUTHORIZED, "Insufficient credentials");
            refusal.response(view.replica.membership().cluster)
        }
        Behind::Administration => not_permitted(),
    }
}

impl Gate {
    fn failed(&self, failure: replica::Failure, view: View<'_>) -> Response {
        match self.behind {
            Behind::Keys => {
                KeysError::of_failure(failure).response(view.replica.membership().cluster)
            }
            Behind::Administration if !view.replica.has_joined() => {
                of_cluster(v2::message(503, crate::api::not_joined(view)), view)
            }
            Behind::Administration => of_cluster(failed(failure), view),
        }
    }

    /// Returns the started request's first outcome, and forwards later replies to its exchange, if any.
    fn follow(&mut self, claim: Option<Claim>, (outcome, exchange): Begun) -> Outcome {
        if let Some(exchange) = exchange {
            self.stage = Check::Through { claim, exchange };
        }
        outcome
    }

    /// Resumes the held request after the member has caught up or the password has been verified.
    fn let_through(&mut self, view: View<'_>) -> Outcome {
        match std::mem::replace(&mut self.stage, Check::Over) {
            Check::CatchingUp { request, path } => {
                let begun = v2::begin(&request, &path, view);
                self.follow(None, begun)
            }
            Check::Key { claim, replica_request, exchange } => {
                let outcome = on_behalf(Some(&claim), Outcome::Ask(replica_request));
                self.follow(Some(claim), (outcome, Some(exchange)))
            }
            Check::Administrator { claim, request, path } => {
                let begun = administer(&request, &path, claim, view);
                self.follow(None, begun)
            }
            Check::Through { .. } | Check::Over => unreachable!("it is not held any more"),
        }
    }
}

impl Exchange for Gate {
    fn on_reply(&mut self, reply: Reply, view: View<'_>) -> Outcome {
        if let Check::Through { claim, exchange } = &mut self.stage {
            if matches!(reply.outcome, Ok(Content::V2Auth(Err(ChangeError::NotPermitted)))) {
                return Outcome::Respond(not_permitted());
            }
            let outcome = exchange.on_reply(reply, view);
            return on_behalf(claim.as_ref(), outcome);
        }
        match reply.outcome {
            Ok(Content::Done | Content::Authenticated(true)) => self.let_through(view),
            Ok(Content::Authenticated(false)) => Outcome::Respond(refused(self.behind, view)),
            Ok(other) => unreachable!("{other:?} says nothing of a caller"),
            Err(failure) => Outcome::Respond(self.failed(failure, view)),
        }
    }

    fn on_pull(&mut self, bytes: usize, view: View<'_>) -> Outcome {
        match &mut self.stage {
            Check::Through { exchange, .. } => exchange.on_pull(bytes, view),
            _ => unreachable!("only what was let through is answered in pieces"),
        }
    }

    fn held_bytes(&self) -> usize {
        match &self.stage {
            Check::Through { exchange, .. } => exchange.held_bytes(),
            _ => 0,
        }
    }
}
