//! Selects the v2 or v3 API for a command line. The default is v3.
//!
//! The two APIs have separate keyspaces, so a user gets a hint if a missing key exists in the other one.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorra::transport::client::{Limits, Request};
use serde_json::{Value, json};

use crate::endpoints::Endpoint;
use crate::flags::Flags;
use crate::{connect, go};

/// The timeout of a lookup in the other API.
const GLANCE: Duration = Duration::from_millis(500);

/// An API version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Api {
    /// The HTTP API under `/v2/`.
    V2,
    /// The gRPC API, and its gateway under `/v3/`.
    V3,
}

impl Api {
    /// Reads `--api` or `ETCDCTL_API`.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        match text {
            "2" => Ok(Self::V2),
            "3" => Ok(Self::V3),
            _ => Err(format!("unsupported API version {text}")),
        }
    }

    /// Selects the API from `--api`, then the environment, and defaults to v3 as etcdctl 3.4 does. This runs
    /// before parsing, because the available subcommands depend on it.
    pub(crate) fn of(arguments: &[String], environment: Option<&str>) -> Result<Self, String> {
        let mut arguments = arguments.iter().take_while(|argument| *argument != "--");
        let flag = arguments.find_map(|argument| argument.strip_prefix("--api"));
        let text = match flag {
            Some("") => arguments.next().map(String::as_str),
            Some(value) if value.starts_with('=') => Some(&value[1..]),
            _ => environment.filter(|text| !text.is_empty()),
        };
        text.map_or(Ok(Self::V3), Self::parse)
    }

    /// Prints a hint to stderr if a key that is missing in this API exists in the other.
    pub(crate) fn hint(self, key: &str, endpoint: &Endpoint, flags: &Flags<'_>) {
        let quoted = go::quote(key.as_bytes());
        match self {
            Self::V3 if holds_v2(key, endpoint, flags) == Some(true) => {
                eprintln!(
                    "{quoted} exists in the v2 API. To read it, run: quorractl --api 2 get {key}"
                );
            }
            Self::V2 if holds_v3(key, endpoint, flags) == Some(true) => {
                eprintln!(
                    "{quoted} exists in the v3 API. To read it, run: quorractl --api 3 get {key}"
                );
            }
            _ => {}
        }
    }
}

/// Says on stderr that v2 has keys below a prefix, if it has.
pub(crate) fn hint_at_v2_directory(prefix: &str, endpoint: &Endpoint, flags: &Flags<'_>) {
    let path = go::clean_path(&format!("/{prefix}"));
    // Request only one child, because a v2 GET would list the whole directory.
    let request = json!({"tree": "v2", "prefix": STANDARD.encode(&path), "limit": 1}).to_string();
    let found = glance("POST", "/v3/quorra/children", &request, endpoint, flags);
    if found.is_some_and(|found| found["rows"][0].is_object()) {
        let quoted = go::quote(path.as_bytes());
        eprintln!(
            "{quoted} has keys in the v2 API. To list them, run: quorractl --api 2 ls {path}"
        );
    }
}

/// Warns on stderr if the v2 API is served without authentication.
pub(crate) fn warn_of_open_v2(endpoint: &Endpoint, flags: &Flags<'_>) {
    let auth = glance("GET", "/v2/auth/enable", "", endpoint, flags);
    if auth.is_some_and(|auth| auth["enabled"] == false) {
        eprintln!(
            "Warning: the v2 API still accepts writes without a login. Start every member with \
             --enable-v2=false unless clients need it."
        );
    }
}

fn holds_v2(key: &str, endpoint: &Endpoint, flags: &Flags<'_>) -> Option<bool> {
    let path = go::escape_path(&go::clean_path(&format!("/v2/keys/{key}")));
    let found = glance("GET", &path, "", endpoint, flags)?;
    Some(found["node"]["dir"] != true && found["node"]["key"].is_string())
}

fn holds_v3(key: &str, endpoint: &Endpoint, flags: &Flags<'_>) -> Option<bool> {
    let request = json!({"key": STANDARD.encode(key), "count_only": true}).to_string();
    let found = glance("POST", "/v3/kv/range", &request, endpoint, flags)?;
    Some(found["count"] == "1")
}

/// Sends a best-effort request with a short timeout. Any failure yields `None`.
fn glance(
    method: &str,
    path: &str,
    body: &str,
    endpoint: &Endpoint,
    flags: &Flags<'_>,
) -> Option<Value> {
    let mut client = connect::client(flags, GLANCE, None).ok()?;
    let path = format!("{}{path}", endpoint.base);
    let content_type = if body.is_empty() { "" } else { "application/json" };
    let request = Request { method, path: &path, content_type, body: body.as_bytes() };
    let answer = client.exchange(&endpoint.url, &request, Limits::within(GLANCE)).ok()?;
    serde_json::from_slice(&answer.body).ok().filter(|_| answer.status == 200)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_flag_goes_before_the_environment_and_three_is_the_default() {
        let of = |arguments: &[&str], environment| {
            let arguments: Vec<_> = arguments.iter().map(|text| (*text).to_string()).collect();
            Api::of(&arguments, environment)
        };
        assert_eq!(of(&["get", "a"], None), Ok(Api::V3));
        assert_eq!(of(&["get", "a"], Some("")), Ok(Api::V3));
        assert_eq!(of(&["get", "a"], Some("2")), Ok(Api::V2));
        assert_eq!(of(&["--api", "3", "get"], Some("2")), Ok(Api::V3));
        assert_eq!(of(&["get", "--api=2"], None), Ok(Api::V2));
        assert_eq!(of(&["get", "--", "--api=2"], None), Ok(Api::V3));
        assert_eq!(of(&["get"], Some("4")), Err("unsupported API version 4".into()));
    }
}
