//! The client of the diagnostics subcommands.
//!
//! It sends requests over gRPC to the endpoint that [`policy`] selects. It falls back to the JSON gateway
//! where gRPC does not work: behind a proxy, or on a member of an earlier version.
//!
//! A *probe* is a linearizable member list request, which shows that an endpoint reaches a quorum.

use std::io::Write;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorra::transport::client::{Client, ClientError, Limits, Request};
use quorra::transport::grpc::policy::{self, Attempt, Cause};
use quorra::transport::grpc::{CallError, Kind, wait};
use quorra::util::password_file::PasswordFile;
use quorra_net::grpc::{Code, Status};
use serde_json::{Value, json};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::rpc::Rpc;
use super::{ERROR, UNREACHABLE};
use crate::endpoints::{self, Endpoint};
use crate::failure::Failure;
use crate::flags::Flags;
use crate::{connect, password};

const DEFAULT_ENDPOINT: &str = "127.0.0.1:2379";
pub(super) const CONNECT_TIME: Duration = Duration::from_secs(2);
const ANSWER_TIME: Duration = Duration::from_secs(5);
/// The calls that change something.
const WRITES: [&str; 3] = ["kv/txn", "quorra/limit/set", "quorra/limit/delete"];
const PROBE: &str = "cluster/member/list";
const LOGIN_INTERVAL: Duration = Duration::from_secs(30);
const LOGIN: &str = "auth/authenticate";
/// The error for a request that needs a token when only a password is available.
pub(super) const NO_TOKEN: &str = "this request needs an auth token, which only a cluster with a leader can issue: run quorractl doctor";

/// A client for one cluster.
pub(super) struct Source {
    client: Client,
    /// None if only the gateway is asked.
    rpc: Option<Rpc>,
    endpoints: Vec<Endpoint>,
    /// The index of the current endpoint.
    at: usize,
    /// The next read is preceded by a probe, because a member that is cut off would serve stale data.
    needs_probe: bool,
    /// When the endpoint `at` last served a probe or a write.
    confirmed: Option<Instant>,
    /// The user name and password, for replacing an expired token.
    user: Option<(String, String)>,
    password_file: Option<PasswordFile>,
    last_login: Instant,
    /// No member has served the login, so each call carries the password (Basic authentication) instead of a
    /// token.
    pub(super) lacks_token: bool,
}

/// Why a request to one endpoint failed.
pub(super) enum Miss {
    /// Nothing was sent.
    Unreached(String),
    /// The request was sent, and timed out.
    Silent(String),
    /// The connection failed, possibly after the request was sent.
    Broken(String),
    /// The endpoint does not serve this method.
    Unserved,
    /// The endpoint returned this error.
    Refused(Status),
}

impl Miss {
    fn may_fail_over(&self, kind: Kind) -> bool {
        match self {
            Self::Unreached(_) => true,
            Self::Silent(_) | Self::Broken(_) => kind == Kind::Read,
            Self::Unserved => false,
            Self::Refused(status) => kind.may_fail_over(status),
        }
    }
}

fn kind_of(path: &str) -> Kind {
    if WRITES.contains(&path) { Kind::Write } else { Kind::Read }
}

/// A failed call, for a caller that decides by its cause.
pub(super) struct CallFailure {
    /// The gRPC status, if a member refused the call.
    pub(super) code: Option<Code>,
    pub(super) failure: Failure,
}

impl Source {
    /// Creates the client from the flags and the environment, and logs in if they name a user.
    pub(super) fn open(flags: &Flags<'_>, out: &mut dyn Write) -> Result<Self, Failure> {
        let usage = |reason: String| Failure::usage(reason);
        let insecure = flags.bool_or("insecure-discovery", "INSECURE_DISCOVERY").map_err(usage)?;
        let found = connect::discover(flags, insecure.unwrap_or(true)).map_err(usage)?;
        let rpc = Some(Rpc::new(connect::tls(flags, found.server_name.clone()).map_err(usage)?));
        let client = connect::client(flags, CONNECT_TIME, found.server_name).map_err(usage)?;
        let scheme = if connect::wants_tls(flags).map_err(usage)? { "https" } else { "http" };
        let given = match endpoints::given(flags) {
            none if none.is_empty() && found.endpoints.is_empty() => vec![DEFAULT_ENDPOINT],
            given => given,
        };
        let given = given.iter().map(|text| Endpoint::parse(text, scheme).map_err(usage));
        let given = given.collect::<Result<Vec<_>, _>>()?;
        let endpoints = found.endpoints.into_iter().chain(given).collect();
        let mut source = Self {
            client,
            rpc,
            endpoints,
            at: 0,
            needs_probe: true,
            confirmed: None,
            user: None,
            password_file: password::file(flags),
            last_login: Instant::now(),
            lacks_token: false,
        };
        source.log_in(flags, out)?;
        Ok(source)
    }

    /// Restricts the client to the JSON gateway.
    pub(super) fn by_gateway(self) -> Self {
        Self { rpc: None, ..self }
    }

    /// The HTTP client and the current endpoint.
    pub(super) fn answering(&self) -> (&Client, &Endpoint) {
        (&self.client, &self.endpoints[self.at])
    }

    fn log_in(&mut self, flags: &Flags<'_>, out: &mut dyn Write) -> Result<(), Failure> {
        if let Some(token) = flags.text_or("auth-jwt-token", &["AUTH_JWT_TOKEN"]) {
            self.authorize(token.to_owned());
            return Ok(());
        }
        let Some(user) = flags.text_or("user", &["USER", "USERNAME"]) else { return Ok(()) };
        self.user = Some(password::of_user(user, flags, out)?);
        self.authenticate()
    }

    pub(super) fn has_password(&self) -> bool {
        self.user.is_some()
    }

    /// Whether to try a login now. While the cluster has no leader, a login takes long and yields no token,
    /// so it is then repeated only after `LOGIN_INTERVAL`.
    fn is_login_due(&self) -> bool {
        self.has_password() && (!self.lacks_token || self.last_login.elapsed() >= LOGIN_INTERVAL)
    }

    fn authenticate(&mut self) -> Result<(), Failure> {
        let Some((name, password)) = self.user.clone() else { return Ok(()) };
        let Some(file) = self.password_file.clone() else {
            return self.authenticate_as(&name, &password);
        };
        let (current, previous) = file.candidates(password);
        match (self.authenticate_as(&name, &current), previous) {
            (Err(_), Some(previous)) => self.authenticate_as(&name, &previous),
            // No member has checked the password, so it must not be remembered as the one that works.
            (Ok(()), _) if self.lacks_token => Ok(()),
            (outcome, _) => outcome.map(|()| file.accept(current)),
        }
    }

    fn authenticate_as(&mut self, name: &str, password: &str) -> Result<(), Failure> {
        (self.lacks_token, self.last_login) = (false, Instant::now());
        let login = json!({ "name": name, "password": password });
        match self.race(LOGIN, &login, policy::READ_DELAY, CONNECT_TIME + ANSWER_TIME) {
            Some(Ok(response)) => {
                self.authorize(text(&response["token"]).to_owned());
                return Ok(());
            }
            // v3 authentication is disabled. Send the password anyway: it may be that of a v2 user, which
            // `top` needs for v2 keys.
            Some(Err(Miss::Refused(status))) if Cause::of(&status) == Cause::AuthDisabled => {}
            Some(Err(miss)) => return Err(self.failure(miss).failure),
            // Without a leader there is no token, but a member still serves diagnostics with Basic
            // authentication.
            None => self.lacks_token = true,
        }
        self.authorize(format!("Basic {}", STANDARD.encode(format!("{name}:{password}"))));
        Ok(())
    }

    /// Moves to the endpoint that serves this read first. `None` if none does within `limit`.
    fn race(
        &mut self,
        path: &'static str,
        body: &Value,
        delay: Duration,
        limit: Duration,
    ) -> Option<Result<Value, Miss>> {
        let attempt = |at: usize| {
            let (mut source, body) = (self.apart(), body.to_string());
            // The gateway's client blocks.
            let response = spawn_blocking(move || source.ask(at, path, &body, ANSWER_TIME));
            async move {
                match response.await.expect("a request does not panic") {
                    Err(Miss::Refused(status)) if Cause::of(&status) == Cause::LeaderChanged => {
                        Attempt::Retry
                    }
                    Err(miss) if miss.may_fail_over(Kind::Read) => Attempt::GiveUp,
                    result => Attempt::Done(result),
                }
            }
        };
        let race = policy::race(policy::order(self.at, self.endpoints.len()), delay, attempt);
        let (at, result) = wait(async { timeout(limit, race).await }).ok()??;
        (self.at, self.confirmed) = (at, None);
        Some(result)
    }

    /// Moves to an endpoint that reaches a quorum, if there is one and a probe is due.
    fn select(&mut self, kind: Kind) {
        let is_confirmed =
            self.confirmed.is_some_and(|it| it.elapsed() < policy::CONFIRMATION_TIME);
        let is_due = std::mem::take(&mut self.needs_probe) || kind == Kind::Write && !is_confirmed;
        if is_due && self.endpoints.len() > 1 && !self.lacks_token {
            let request = json!({ "linearizable": true });
            let result = self.race(PROBE, &request, policy::PROBE_DELAY, policy::SELECTION_TIME);
            self.confirmed = matches!(result, Some(Ok(_))).then(Instant::now);
        }
    }

    /// Moves to the next endpoint.
    pub(super) fn pass_over(&mut self) {
        (self.at, self.confirmed) = ((self.at + 1) % self.endpoints.len(), None);
    }

    fn authorize(&mut self, authorization: String) {
        self.rpc.iter_mut().for_each(|rpc| rpc.authorize(authorization.clone()));
        self.client.authorize(authorization);
    }

    pub(super) fn endpoints(&self) -> &[Endpoint] {
        &self.endpoints
    }

    /// A client for other endpoints, with the same certificates and token.
    pub(super) fn at(&self, endpoints: Vec<Endpoint>) -> Self {
        let rpc = self.rpc.as_ref().map(Rpc::unconnected);
        Self {
            client: self.client.unconnected(),
            rpc,
            endpoints,
            at: 0,
            needs_probe: false,
            confirmed: None,
            user: self.user.clone(),
            password_file: self.password_file.clone(),
            ..*self
        }
    }

    /// A copy of this client that shares no connections with it.
    pub(super) fn apart(&self) -> Self {
        Self { at: self.at, ..self.at(self.endpoints.clone()) }
    }

    /// Calls the method at `path` under `/v3/`. A rejection keeps the server's message.
    pub(super) fn call(&mut self, path: &str, body: &Value) -> Result<Value, Failure> {
        self.call_within(path, body, ANSWER_TIME)
    }

    /// Like `call`, with this timeout per endpoint.
    pub(super) fn call_within(
        &mut self,
        path: &str,
        body: &Value,
        time: Duration,
    ) -> Result<Value, Failure> {
        self.fail_over(path, body, time).map_err(|error| error.failure)
    }

    /// Like [`Self::call`], but a refusal keeps its status code.
    pub(super) fn try_call(&mut self, path: &str, body: &Value) -> Result<Value, CallFailure> {
        self.fail_over(path, body, ANSWER_TIME)
    }

    fn fail_over(
        &mut self,
        path: &str,
        body: &Value,
        time: Duration,
    ) -> Result<Value, CallFailure> {
        let (mut reasons, body) = (String::new(), body.to_string());
        let (kind, mut refusal) = (kind_of(path), None);
        for _ in 0..self.endpoints.len() {
            self.select(kind);
            let mut outcome = self.ask(self.at, path, &body, time);
            let is_rejected = matches!(&outcome, Err(Miss::Refused(it)) if CallError::calls_for_login(&it.message));
            if is_rejected && self.is_login_due() {
                self.authenticate().map_err(|failure| CallFailure { code: None, failure })?;
                outcome = self.ask(self.at, path, &body, time);
            }
            match outcome {
                Ok(response) => {
                    if kind == Kind::Write {
                        self.confirmed = Some(Instant::now());
                    }
                    return Ok(response);
                }
                Err(miss) if !miss.may_fail_over(kind) => return Err(self.failure(miss)),
                Err(Miss::Unreached(reason) | Miss::Silent(reason) | Miss::Broken(reason)) => {
                    reasons += &format!("{}: {reason}\n", self.endpoints[self.at]);
                }
                Err(miss) => refusal = Some(self.failure(miss)),
            }
            self.pass_over();
        }
        Err(refusal
            .unwrap_or_else(|| CallFailure { code: None, failure: nobody_answers(&reasons) }))
    }

    /// The error of a call that ends at the current endpoint.
    fn failure(&self, miss: Miss) -> CallFailure {
        let endpoint = &self.endpoints[self.at];
        let code = if let Miss::Refused(status) = &miss { Some(status.code) } else { None };
        let text = match miss {
            Miss::Unserved => {
                format!("{endpoint} is not a Quorra member, or its JSON gateway is disabled")
            }
            Miss::Refused(status) => match Cause::of(&status) {
                Cause::NoUser => format!("{}: add --user NAME", status.message),
                Cause::InvalidToken if self.lacks_token => NO_TOKEN.to_owned(),
                _ => status.message.into_owned(),
            },
            Miss::Unreached(reason) => format!("{endpoint}: {reason}"),
            Miss::Silent(reason) | Miss::Broken(reason) => {
                format!("{endpoint} did not respond ({reason}), so the write may have been applied")
            }
        };
        CallFailure { code, failure: Failure::new(ERROR, format!("Error: {text}")) }
    }

    fn ask(&mut self, at: usize, path: &str, body: &str, time: Duration) -> Result<Value, Miss> {
        let endpoint = &self.endpoints[at];
        let Some(rpc) = self.rpc.as_mut().filter(|_| endpoint.base.is_empty()) else {
            return self.ask_gateway(at, path, body, time);
        };
        match rpc.call(endpoint, path, body, time) {
            Err(Miss::Unserved) => self.ask_gateway(at, path, body, time),
            Err(Miss::Broken(_)) if kind_of(path) == Kind::Read => {
                let again = rpc.call(endpoint, path, body, time);
                if !matches!(again, Err(Miss::Broken(_))) {
                    return again;
                }
                // A new connection failed too, which suggests that the endpoint speaks only HTTP/1.
                self.ask_gateway(at, path, body, time).inspect(|_| self.rpc = None)
            }
            outcome => outcome,
        }
    }

    fn ask_gateway(
        &mut self,
        at: usize,
        path: &str,
        body: &str,
        time: Duration,
    ) -> Result<Value, Miss> {
        let Endpoint { url, base, .. } = &self.endpoints[at];
        let (path, content_type) = (&format!("{base}/v3/{path}"), "application/json");
        let request = Request { method: "POST", path, content_type, body: body.as_bytes() };
        let answer = self.client.exchange(url, &request, Limits::within(time));
        let answer = answer.map_err(|error| match error {
            ClientError::Dial(..) => Miss::Unreached(connect::describe(&error)),
            _ => Miss::Broken(connect::describe(&error)),
        })?;
        let told: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
        let code = match Status::read(told["code"].to_string().as_bytes(), b"") {
            // A proxy rejects an oversized request with HTTP 413. Use the code that a member returns for one.
            _ if answer.status == 413 => Code::InvalidArgument,
            // A proxy cannot reach its member.
            _ if matches!(answer.status, 502..=504) && told["code"].is_null() => Code::Unavailable,
            status => status.err().map_or(Code::Unknown, |status| status.code),
        };
        match (answer.status, told["message"].as_str().or_else(|| told["error"].as_str())) {
            (200, _) if told.is_object() => Ok(told),
            (404, _) if path.contains("/quorra/") => Err(Miss::Unserved),
            // etcd's gateway rejects a client certificate with a common name before it looks at the path, so
            // it returns no 404. Quorra accepts one for the overview, so a rejected overview identifies etcd.
            (400, None)
                if path.contains("/quorra/")
                    && answer.body.starts_with(b"CommonName of client")
                    && (path.ends_with("/quorra/overview")
                        || matches!(
                            self.ask_gateway(at, "quorra/overview", "{}", time),
                            Err(Miss::Unserved)
                        )) =>
            {
                Err(Miss::Unserved)
            }
            (_, Some(reason)) => Err(Miss::Refused(Status::new(code, reason.to_owned()))),
            (_, None) => Err(Miss::Refused(Status::new(code, answer.text().trim().to_owned()))),
        }
    }
}

/// The error that no endpoint is reachable. Each line of `reasons` must end with a newline.
pub(super) fn nobody_answers(reasons: &str) -> Failure {
    let next = "Pass a running member with --endpoints URL, or check a stopped one with: \
                quorractl doctor --data-dir DIR";
    Failure::new(UNREACHABLE, format!("Error: no endpoint is reachable\n{reasons}{next}"))
}

/// A string field of a response. Empty if absent.
pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// An array field of a response. Empty if absent.
pub(super) fn list(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// Encodes bytes as base64 for the gateway.
pub(super) fn encoded(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

/// Decodes a base64 field of a response. Empty if absent.
pub(super) fn decoded(value: &Value) -> Vec<u8> {
    STANDARD.decode(value.as_str().unwrap_or_default()).unwrap_or_default()
}

/// A 64-bit integer field, which the gateway encodes as a string. Zero if absent.
pub(super) fn number(value: &Value) -> i64 {
    value.as_str().and_then(|text| text.parse().ok()).or_else(|| value.as_i64()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_text_and_zeros_are_missing() {
        assert_eq!(number(&json!("12")), 12);
        assert_eq!(number(&json!(7)), 7);
        assert_eq!(number(&json!({})["none"]), 0);
        assert_eq!(decoded(&json!({})["none"]), b"");
    }
}
