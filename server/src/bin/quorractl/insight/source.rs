//! Where the answers come from: the gateway of the first endpoint that answers.

use std::io::Write;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorra::client::{Client, ClientError, Limits, Request};
use serde_json::{Value, json};

use super::{ERROR, UNREACHABLE};
use crate::endpoints::{self, Endpoint};
use crate::failure::Failure;
use crate::flags::Flags;
use crate::{connect, password};

const DEFAULT_ENDPOINT: &str = "127.0.0.1:2379";
const CONNECT_TIME: Duration = Duration::from_secs(2);
const ANSWER_TIME: Duration = Duration::from_secs(5);

/// A cluster that is asked.
pub(super) struct Source {
    client: Client,
    endpoints: Vec<Endpoint>,
    /// Who answered last.
    at: usize,
}

impl Source {
    /// As flags and environment say; with a token, if they name a user.
    pub(super) fn open(flags: &Flags<'_>, out: &mut dyn Write) -> Result<Self, Failure> {
        let usage = |reason: String| Failure::usage(reason);
        let insecure = flags.bool_or("insecure-discovery", "INSECURE_DISCOVERY").map_err(usage)?;
        let found = connect::discover(flags, insecure.unwrap_or(true)).map_err(usage)?;
        let client = connect::client(flags, CONNECT_TIME, found.server_name).map_err(usage)?;
        let scheme = if connect::wants_tls(flags).map_err(usage)? { "https" } else { "http" };
        let given = match endpoints::given(flags) {
            none if none.is_empty() && found.endpoints.is_empty() => vec![DEFAULT_ENDPOINT],
            given => given,
        };
        let given = given.iter().map(|text| Endpoint::parse(text, scheme).map_err(usage));
        let given = given.collect::<Result<Vec<_>, _>>()?;
        let endpoints = found.endpoints.into_iter().chain(given).collect();
        let mut source = Self { client, endpoints, at: 0 };
        source.log_in(flags, out)?;
        Ok(source)
    }

    /// Who answered last, and the client that has asked it.
    pub(super) fn answering(&self) -> (&Client, &Endpoint) {
        (&self.client, &self.endpoints[self.at])
    }

    fn log_in(&mut self, flags: &Flags<'_>, out: &mut dyn Write) -> Result<(), Failure> {
        if let Some(token) = flags.text_or("auth-jwt-token", &["AUTH_JWT_TOKEN"]) {
            self.client.authorize(token.to_owned());
            return Ok(());
        }
        let Some(user) = flags.text_or("user", &["USER", "USERNAME"]) else { return Ok(()) };
        let (name, password) = match flags.text_or("password", &["PASSWORD"]) {
            Some(password) => (user.to_owned(), password.to_owned()),
            None => password::credentials(user, "Password: ", out)?,
        };
        let login = json!({ "name": name, "password": password });
        match self.call("auth/authenticate", &login) {
            Ok(answer) => {
                self.client.authorize(answer["token"].as_str().unwrap_or_default().to_owned());
                Ok(())
            }
            // Where nobody must log in, nobody has to.
            Err(failure) if failure.message.contains("authentication is not enabled") => Ok(()),
            Err(failure) => Err(failure),
        }
    }

    pub(super) fn endpoints(&self) -> &[Endpoint] {
        &self.endpoints
    }

    /// Other endpoints, with the same certificates and token.
    pub(super) fn at(&self, endpoints: Vec<Endpoint>) -> Self {
        Self { client: self.client.unconnected(), endpoints, at: 0 }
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
        let (mut reasons, body) = (String::new(), body.to_string());
        for turn in 0..self.endpoints.len() {
            let at = (self.at + turn) % self.endpoints.len();
            let endpoint = &self.endpoints[at];
            let path = format!("{}/v3/{path}", endpoint.base);
            let content_type = "application/json";
            let request =
                Request { method: "POST", path: &path, content_type, body: body.as_bytes() };
            let limits = Limits::within(time);
            match self.client.exchange(&endpoint.url, &request, limits) {
                Ok(answer) => {
                    self.at = at;
                    let told: Option<Value> = serde_json::from_slice(&answer.body).ok();
                    return match (answer.status, told) {
                        (200, Some(told)) => Ok(told),
                        (404, _) if path.contains("/quorra/") => {
                            let text = format!(
                                "Error: {endpoint} is no Quorra, or lacks --enable-grpc-gateway"
                            );
                            Err(Failure::new(ERROR, text))
                        }
                        (_, told) => Err(refused(&told.unwrap_or_default(), &answer.text())),
                    };
                }
                // Whoever writes twice may not know what he has done.
                Err(error) if path.ends_with("/txn") && !matches!(error, ClientError::Dial(..)) => {
                    let reason = connect::describe(&error);
                    let text = format!(
                        "Error: {endpoint} was asked and gave no answer ({reason}): it may be done"
                    );
                    return Err(Failure::new(ERROR, text));
                }
                Err(error) => {
                    reasons += &format!("{endpoint}: {}\n", connect::describe(&error));
                }
            }
        }
        Err(nobody_answers(&reasons))
    }
}

/// `reasons` are whole lines.
pub(super) fn nobody_answers(reasons: &str) -> Failure {
    let next = "Name a running member by --endpoints URL, or read a stopped one: quorractl doctor --data-dir DIR";
    Failure::new(UNREACHABLE, format!("Error: nobody answers\n{reasons}{next}"))
}

fn refused(told: &Value, text: &str) -> Failure {
    let reason =
        told["message"].as_str().or_else(|| told["error"].as_str()).unwrap_or_else(|| text.trim());
    let next = if reason.ends_with("user name is empty") { ": add --user NAME" } else { "" };
    Failure::new(ERROR, format!("Error: {reason}{next}"))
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
