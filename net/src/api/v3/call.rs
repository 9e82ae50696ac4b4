//! What all unary calls share: authorization, deadlines, redirection and metrics.

use quorra_core::replica::{self, Credential, Failure, Need, Reply, Response as Content};
use quorra_core::time::Instant;

use super::authorization::{self, Held};
use super::begin::{check_metadata, check_served, deadline_exceeded};
use super::errors::{self, Denial};
use super::method::{Flow, Handler, Route, Signature};
use super::redirect;
use super::sent_bytes::counted;
use super::traced::Traced;
use super::unary::{Context, Next, Replied, Sequel, Then, Unread};
use crate::api::{Begun, Exchange, Left, Outcome, View};
use crate::grpc::{Code, Status};
use crate::http::{Body, Headers, Request};
use crate::proto::Declared;

/// The handler of a method that takes a `Q` and gives an `R`.
pub(super) struct Unary<Q, R>(pub(super) fn(Unread<'_, Q>, Context<'_>) -> Next<R>);

impl<Q: Declared + Default, R: Declared> Handler for Unary<Q, R> {
    fn signature(&self) -> Signature {
        Signature { flow: Flow::Unary, request: Q::declaration, response: R::declaration }
    }

    fn begin(&self, route: Route, request: &Request, view: View<'_>) -> Begun {
        let format = route.format;
        view.statistics.requests.received_bytes.add(request.body.len() as u64);
        begin(route, request, view, &|| {
            let next =
                self.0(Unread::new(format, &request.body), Context { format, view, term: 0 });
            next.map(|(sequel, _)| sequel)
        })
    }
}

/// A call that waits for the replica.
#[derive(Debug)]
struct Call {
    route: Route,
    began: Instant,
    traced: Traced,
    deadline: Option<Instant>,
    /// The request that waits until the caller is authenticated, if any.
    held: Option<Held>,
    /// The client's credential, if one is needed.
    credential: Credential,
    /// The continuation that handles the reply. None once the call has ended and is counted in the
    /// metrics.
    then: Option<Box<dyn Then>>,
    redirect: Redirect,
}

/// Whether the call may be refused with the error that makes etcd's Go client retry at another member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Redirect {
    /// Never, because the client would not retry, or the call may already have had an effect.
    Never,
    /// Only if the replica reports that the request was appended to no member's Raft log.
    IfUnlogged,
    /// The call waits for the cluster but changes no data, so a retry is always safe.
    Always,
    /// The call was not submitted to the replica, and its refusal is delayed until this time.
    At(Instant),
}

fn begin(
    route: Route,
    request: &Request,
    view: View<'_>,
    method: &dyn Fn() -> Result<Sequel, Status>,
) -> Begun {
    let headers = &request.headers;
    view.statistics.requests.calls[route.place].begun();
    let traced = Traced::begin(route, headers, view);
    let (began, credential) = (view.now.monotonic, Credential::None);
    let mut call = Call {
        route,
        began,
        traced,
        deadline: None,
        held: None,
        credential,
        then: None,
        redirect: Redirect::Never,
    };
    let first = check_served(route, view).and_then(|()| {
        // As in etcd, a missing leader is reported before any missing permission.
        call.deadline = check_metadata(route.format, Flow::Unary, headers, view)?;
        call.guard(method(), headers, view)
    });
    match first {
        Ok(Sequel::Ask(replica_request, then)) => {
            call.then = Some(then);
            if redirect::is_go_client(route.format, headers)
                && headers.first("hasleader") != Some(b"true")
            {
                if view.replica.cannot_serve(&replica_request) {
                    let pause = redirect::unary_pause(route, &request.body, call.deadline, view);
                    call.redirect = Redirect::At(began + pause);
                    return (Outcome::Wait, Some(Box::new(call)));
                }
                let is_login = matches!(replica_request.asked(), replica::Request::V3LogIn { .. });
                call.redirect =
                    match call.held.is_none() && (is_login || replica_request.is_linearizable()) {
                        true => Redirect::Always,
                        false => Redirect::IfUnlogged,
                    };
            }
            (Outcome::Ask(Box::new(replica_request)), Some(Box::new(call)))
        }
        Ok(Sequel::Answer(body)) => (call.end(Ok(body), view), None),
        Err(status) => (call.end(Err(status), view), None),
    }
}

impl Exchange for Call {
    fn on_reply(&mut self, reply: Reply, view: View<'_>) -> Outcome {
        // Redirect only at the first reply. By a later one, the call may already have written something.
        let redirect = std::mem::replace(&mut self.redirect, Redirect::Never);
        if redirect != Redirect::Never && matches!(reply.outcome, Err(Failure::NoLeader)) {
            return self.end(Err(redirect::status()), view);
        }
        let answered = match self.held.take().map(|held| held.go_on(&reply.outcome, view)) {
            Some(Ok((replica_request, held))) => {
                self.held = held;
                return Outcome::Ask(Box::new(replica_request));
            }
            Some(Err(status)) => Err(status),
            None => match self.go_on(reply, view) {
                Ok(Sequel::Ask(replica_request, then)) => {
                    self.then = Some(then);
                    return Outcome::Ask(Box::new(match authorization::are_open(view) {
                        true => replica_request,
                        false => authorization::by_client(&self.credential, replica_request),
                    }));
                }
                Ok(Sequel::Answer(body)) => Ok(body),
                Err(status) => Err(status),
            },
        };
        self.count_wait(code_of(&answered), view);
        self.end(answered, view)
    }

    fn on_left(&mut self, _reply: Option<Reply>, view: View<'_>) -> Left {
        if self.then.is_some() {
            self.count_wait(Code::Canceled, view);
            self.count(Code::Canceled, view);
        }
        Left::Nothing
    }

    fn method(&self) -> Option<(&'static str, &'static str)> {
        Some((self.route.service.name, self.route.method.name))
    }

    fn is_redirectable(&self) -> bool {
        self.redirect == Redirect::IfUnlogged
    }

    fn on_stall(&mut self, view: View<'_>) -> Outcome {
        // A delayed refusal is sent at once when this member recovers, because the retry can now succeed here
        // too.
        match (self.redirect, view.replica.is_impaired()) {
            (Redirect::Always, true) | (Redirect::At(_), false) => {
                self.end(Err(redirect::status()), view)
            }
            _ => Outcome::Wait,
        }
    }

    fn on_stop(&mut self, view: View<'_>) -> Outcome {
        match self.redirect {
            Redirect::At(_) => self.end(Err(redirect::status()), view),
            _ => Outcome::Wait,
        }
    }

    fn deadline(&self) -> Option<Instant> {
        match self.redirect {
            Redirect::At(at) => Some(at.or_earlier(&[self.deadline])),
            _ => self.deadline,
        }
    }

    fn on_deadline(&mut self, view: View<'_>) -> Outcome {
        if matches!(self.redirect, Redirect::At(at) if at <= view.now.monotonic) {
            return self.end(Err(redirect::status()), view);
        }
        self.count_wait(Code::DeadlineExceeded, view);
        self.end(Err(deadline_exceeded()), view)
    }
}

impl Call {
    /// Adds authentication and authorization before the method's first step.
    fn guard(
        &mut self,
        sequel: Result<Sequel, Status>,
        headers: &Headers,
        view: View<'_>,
    ) -> Result<Sequel, Status> {
        let Route { method, format, .. } = self.route;
        if !authorization::are_open(view) || view.identity.is_some() {
            self.credential = authorization::credential(format, headers, view);
        }
        // A restarted member authorizes by its local state, because without a quorum it would never catch up.
        // A new member that has never caught up does not know the users yet, so it skips the check only for
        // calls that are open to any user (`Need::Name`), such as its own status.
        let is_unknown = |need: &Need| *need != Need::Name && !view.replica.has_joined();
        let need =
            method.need.filter(|need| authorization::rules(view).is_some() || is_unknown(need));
        match (sequel, need) {
            (Ok(Sequel::Ask(mut replica_request, then)), _) => {
                (replica_request, self.held) =
                    authorization::check(replica_request, &self.credential, headers, view)?;
                Ok(Sequel::Ask(replica_request, then))
            }
            (known, Some(need)) if known.is_ok() || method.authorizes_first => {
                let replica_request = replica::Request::Permission(need.clone());
                let then = |permitted: Replied, _: Context<'_>| permitted.and(known);
                Ok(Sequel::Ask(
                    authorization::by_client(&self.credential, replica_request),
                    Box::new(then),
                ))
            }
            (known, _) => known,
        }
    }

    /// Hands a reply to the method.
    fn go_on(&mut self, reply: Reply, view: View<'_>) -> Result<Sequel, Status> {
        let replied = match reply.outcome {
            Ok(Content::V3(Err(error))) => Err(errors::of_store(error)),
            Ok(Content::V2Auth(Err(_))) => Err(Denial::NotPermitted.into()),
            other => other.map_err(errors::of_replica),
        };
        let then = self.then.take().expect("a call that is over hears nothing");
        then(replied, Context { format: self.route.format, view, term: reply.header.term.0 })
    }

    fn end(&mut self, answered: Result<Body, Status>, view: View<'_>) -> Outcome {
        self.count(code_of(&answered), view);
        Outcome::Respond(match answered {
            Ok(body) => self.route.format.succeeded(counted(self.route.format, body, view)),
            Err(status) => self.route.format.failed(&status),
        })
    }

    fn count(&mut self, code: Code, view: View<'_>) {
        self.then = None;
        let took = view.now.monotonic.since(self.began);
        view.statistics.requests.calls[self.route.place].ended(code, took);
        self.traced.end(code, took, view);
    }

    /// Records the latency. Only for calls that reached the replica: invalid requests would skew it.
    fn count_wait(&self, code: Code, view: View<'_>) {
        if let Some(histogram) = self.route.method.histogram {
            histogram(&view.statistics.requests, code).count(view.now.monotonic.since(self.began));
        }
    }
}

fn code_of(answered: &Result<Body, Status>) -> Code {
    answered.as_ref().map_or_else(|status| status.code, |_| Code::Ok)
}
