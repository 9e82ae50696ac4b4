//! Where the answers come from: the first endpoint that answers. It is asked over gRPC, and by its
//! gateway where that does not get through: behind a proxy, or on a member of an earlier build.

use std::io::Write;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorra::client::{Client, ClientError, Limits, Request};
use quorra::grpc::CallError;
use quorra_net::grpc::{Code, Status};
use serde_json::{Value, json};

use super::rpc::Rpc;
use super::{ERROR, UNREACHABLE};
use crate::endpoints::{self, Endpoint};
use crate::failure::Failure;
use crate::flags::Flags;
use crate::{connect, password};

const DEFAULT_ENDPOINT: &str = "127.0.0.1:2379";
pub(super) const CONNECT_TIME: Duration = Duration::from_secs(2);
const ANSWER_TIME: Duration = Duration::from_secs(5);
/// The only call that changes something.
const WRITE: &str = "kv/txn";
const LOGIN_INTERVAL: Duration = Duration::from_secs(30);
const LOGIN: &str = "auth/authenticate";
/// What a login ends with that has found no majority.
const LEADERLESS: [&str; 3] = ["request timed out", "no leader", "leader changed"];
/// What is said of a call for which a password is not enough.
pub(super) const NO_TOKEN: &str = "this request needs an auth token, which only a cluster with a leader can issue: run quorractl doctor";

/// A cluster that is asked.
pub(super) struct Source {
    client: Client,
    /// None if only the gateway is asked.
    rpc: Option<Rpc>,
    endpoints: Vec<Endpoint>,
    /// Who answered last.
    at: usize,
    /// The name and password with which an ended token is replaced.
    user: Option<(String, String)>,
    last_login: Instant,
    /// The login got no answer: the password goes with each call.
    pub(super) lacks_token: bool,
}

/// Why an endpoint gave no answer.
pub(super) enum Miss {
    /// Nothing was sent.
    Unreached(String),
    /// It was asked, and has not answered in time.
    Silent(String),
    /// It may have been asked, and the connection has failed.
    Broken(String),
    /// It does not know the call.
    Unserved,
    /// In its own words.
    Refused(Code, String),
}

/// A failed call, for a caller that decides by its cause.
pub(super) struct CallFailure {
    /// The gRPC status, if a member refused the call.
    pub(super) code: Option<Code>,
    pub(super) failure: Failure,
}

impl Source {
    /// As flags and environment say; with a token, if they name a user.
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
            user: None,
            last_login: Instant::now(),
            lacks_token: false,
        };
        source.log_in(flags, out)?;
        Ok(source)
    }

    /// The same, which asks as a browser would.
    pub(super) fn by_gateway(self) -> Self {
        Self { rpc: None, ..self }
    }

    /// Who answered last, and the client that has asked it.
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

    /// A login without a leader takes long, so it is not repeated for every call.
    fn is_login_due(&self) -> bool {
        self.has_password() && (!self.lacks_token || self.last_login.elapsed() >= LOGIN_INTERVAL)
    }

    fn authenticate(&mut self) -> Result<(), Failure> {
        let Some((name, password)) = self.user.clone() else { return Ok(()) };
        (self.lacks_token, self.last_login) = (false, Instant::now());
        let login = json!({ "name": name, "password": password });
        match self.call(LOGIN, &login) {
            Ok(answer) => {
                self.authorize(answer["token"].as_str().unwrap_or_default().to_owned());
                Ok(())
            }
            Err(failure) => {
                let says = |words| failure.message.contains(words);
                // Without a leader a member checks the password itself, and tells how the cluster is.
                self.lacks_token = failure.code == UNREACHABLE || LEADERLESS.into_iter().any(says);
                // Or he may be one of v2's users, who guard their keys in `top`.
                if !self.lacks_token && !says("authentication is not enabled") {
                    return Err(failure);
                }
                self.authorize(format!("Basic {}", STANDARD.encode(format!("{name}:{password}"))));
                Ok(())
            }
        }
    }

    fn authorize(&mut self, authorization: String) {
        self.rpc.iter_mut().for_each(|rpc| rpc.authorize(authorization.clone()));
        self.client.authorize(authorization);
    }

    pub(super) fn endpoints(&self) -> &[Endpoint] {
        &self.endpoints
    }

    /// Other endpoints, with the same certificates and token.
    pub(super) fn at(&self, endpoints: Vec<Endpoint>) -> Self {
        let rpc = self.rpc.as_ref().map(Rpc::unconnected);
        Self {
            client: self.client.unconnected(),
            rpc,
            endpoints,
            at: 0,
            user: self.user.clone(),
            ..*self
        }
    }

    /// The same with connections of its own.
    pub(super) fn apart(&self) -> Self {
        Self { at: self.at, ..self.at(self.endpoints.clone()) }
    }

    /// What `/v3/` answers there; its own words, if it refuses.
    pub(super) fn call(&mut self, path: &str, body: &Value) -> Result<Value, Failure> {
        self.call_within(path, body, ANSWER_TIME)
    }

    /// The same, and each endpoint has so much time.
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
        let first = self.at;
        for turn in 0..self.endpoints.len() {
            let at = (first + turn) % self.endpoints.len();
            let mut outcome = self.ask(at, path, &body, time);
            let is_rejected =
                matches!(&outcome, Err(Miss::Refused(_, it)) if CallError::calls_for_login(it));
            if is_rejected && path != LOGIN && self.is_login_due() {
                self.authenticate().map_err(|failure| CallFailure { code: None, failure })?;
                outcome = self.ask(at, path, &body, time);
            }
            let endpoint = &self.endpoints[at];
            let code = if let Err(Miss::Refused(code, _)) = outcome { Some(code) } else { None };
            let text = match outcome {
                Ok(told) => {
                    self.at = at;
                    return Ok(told);
                }
                Err(Miss::Unserved) => {
                    format!("{endpoint} is not a Quorra member, or its JSON gateway is disabled")
                }
                Err(Miss::Refused(_, reason)) if reason.ends_with("user name is empty") => {
                    format!("{reason}: add --user NAME")
                }
                Err(Miss::Refused(_, reason))
                    if self.lacks_token && reason.ends_with("invalid auth token") =>
                {
                    NO_TOKEN.to_owned()
                }
                Err(Miss::Refused(_, reason)) => reason,
                // Whoever writes twice may not know what he has done.
                Err(Miss::Silent(reason) | Miss::Broken(reason)) if path == WRITE => {
                    format!(
                        "{endpoint} did not respond ({reason}), so the write may have been applied"
                    )
                }
                Err(Miss::Unreached(reason) | Miss::Silent(reason) | Miss::Broken(reason)) => {
                    reasons += &format!("{endpoint}: {reason}\n");
                    continue;
                }
            };
            self.at = at;
            return Err(CallFailure {
                code,
                failure: Failure::new(ERROR, format!("Error: {text}")),
            });
        }
        Err(CallFailure { code: None, failure: nobody_answers(&reasons) })
    }

    fn ask(&mut self, at: usize, path: &str, body: &str, time: Duration) -> Result<Value, Miss> {
        let endpoint = &self.endpoints[at];
        let Some(rpc) = self.rpc.as_mut().filter(|_| endpoint.base.is_empty()) else {
            return self.ask_gateway(at, path, body, time);
        };
        match rpc.call(endpoint, path, body, time) {
            Err(Miss::Unserved) => self.ask_gateway(at, path, body, time),
            Err(Miss::Broken(_)) if path != WRITE => {
                let again = rpc.call(endpoint, path, body, time);
                if !matches!(again, Err(Miss::Broken(_))) {
                    return again;
                }
                // A new connection breaks too: so it looks where only HTTP/1 is spoken.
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
            // A proxy refuses a large request with this status, and a member with this code.
            _ if answer.status == 413 => Code::InvalidArgument,
            status => status.err().map_or(Code::Unknown, |status| status.code),
        };
        match (answer.status, told["message"].as_str().or_else(|| told["error"].as_str())) {
            (200, _) if told.is_object() => Ok(told),
            (404, _) if path.contains("/quorra/") => Err(Miss::Unserved),
            (_, Some(reason)) => Err(Miss::Refused(code, reason.to_owned())),
            (_, None) => Err(Miss::Refused(code, answer.text().trim().to_owned())),
        }
    }
}

/// `reasons` are whole lines.
pub(super) fn nobody_answers(reasons: &str) -> Failure {
    let next = "Pass a running member with --endpoints URL, or check a stopped one with: \
                quorractl doctor --data-dir DIR";
    Failure::new(UNREACHABLE, format!("Error: no endpoint is reachable\n{reasons}{next}"))
}

/// A text of an answer; empty if it was left out.
pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The same for a list.
pub(super) fn list(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// Bytes as the gateway takes them.
pub(super) fn encoded(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

/// Bytes as it gives them; none for a field that was left out.
pub(super) fn decoded(value: &Value) -> Vec<u8> {
    STANDARD.decode(value.as_str().unwrap_or_default()).unwrap_or_default()
}

/// A 64-bit number as it gives them; zero for a field that was left out.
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
