//! `--discovery-endpoints`: the members of a new cluster find each other under a key prefix in another
//! cluster.
//!
//! ```text
//! /_etcd/registry/TOKEN/_config/size        how many members there will be, put by the operator
//! /_etcd/registry/TOKEN/members/ID          NAME=URL,.. of each, put by itself
//! ```
//!
//! The earliest registrations, by create revision, form the cluster, so a restarted member keeps its
//! position. Any v3 cluster that serves the JSON gateway can be used. An unreachable service is retried
//! forever, but invalid registry contents are a fatal error.

use std::collections::BTreeSet;
use std::thread;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorra_core::identity::MemberId;
use serde_json::{Value, json};

use super::described;
use super::initial_cluster::InitialCluster;
use crate::flags::{Config, InitialState, V3Discovery};
use crate::transport::client::{Client, ClientError, Limits, Request};
use crate::transport::tls::ClientTls;
use crate::transport::urls;
use quorra_core::replica::Bootstrap;

const REGISTRY: &str = "/_etcd/registry";
/// The largest exponent of the retry backoff: pauses grow from 2 s to 2^8 s, as in etcd.
const LONGEST_PAUSE: u32 = 8;
/// How often the registry is polled for new members.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// Bootstraps through v3 discovery. The discovery token serves as the cluster token.
pub(super) fn joined(config: &Config, discovery: &V3Discovery) -> Result<Bootstrap, String> {
    if config.initial_state == InitialState::Existing {
        return Err(
            "discovery token should not be set when joining existing initial cluster".into()
        );
    }
    let own = InitialCluster::of(&config.name, &config.advertise_peer_urls);
    own.check_unique()?;
    let id = MemberId::of_bootstrap(&urls::strings(&config.advertise_peer_urls), &discovery.token);
    let list = Joining::new(discovery, id)?.join(&own.print());
    let list = list.map_err(|reason| format!("failed to join discovery cluster ({reason})"))?;
    let cluster = InitialCluster::parse(&list)?;
    cluster
        .check_unique()
        .map_err(|_| format!("discovery cluster {} has duplicate url", cluster.print()))?;
    described(&config.name, &cluster, &discovery.token)
}

/// Why a request failed.
enum Fault {
    /// The cluster cannot answer now, or cannot be reached.
    Trouble(String),
    /// A failure that is not retried.
    Final(String),
}

struct Joining<'a> {
    discovery: &'a V3Discovery,
    client: Client,
    is_logged_in: bool,
    /// The last component of this member's key.
    id: String,
    /// Consecutive retries, for the backoff.
    retries: u32,
}

impl<'a> Joining<'a> {
    fn new(discovery: &'a V3Discovery, id: MemberId) -> Result<Self, String> {
        let mut client = Client::new(discovery.dial_timeout);
        client.secure(ClientTls::new(discovery.tls())?);
        let is_logged_in = discovery.user.is_none();
        Ok(Self { discovery, client, is_logged_in, id: id.to_string(), retries: 0 })
    }

    fn join(mut self, value: &str) -> Result<String, String> {
        let size = self.patiently(Self::size)?;
        // Fail before registering if the cluster is already full.
        self.patiently(|joining| joining.members(size))?;
        self.patiently(|joining| {
            let key = STANDARD.encode(joining.key(&format!("members/{}", joining.id)));
            let put = json!({"key": key, "value": STANDARD.encode(value)});
            joining.call("/v3/kv/put", &put).map(drop)
        })?;
        let mut seen = 0;
        loop {
            let members = self.patiently(|joining| joining.members(size))?;
            if members.len() != seen {
                seen = members.len();
                log::info!("found {seen} peer(s), waiting for {} more", size - seen);
            }
            if seen == size {
                let names =
                    members.iter().filter_map(|it| it.split_once('=')).map(|(name, _)| name);
                // Members that share a name would be parsed as one member with all their URLs.
                if names.collect::<BTreeSet<_>>().len() < size {
                    return Err("discovery: found duplicate name".into());
                }
                return Ok(members.join(","));
            }
            thread::sleep(LOOK_INTERVAL);
        }
    }

    fn key(&self, rest: &str) -> String {
        format!("{REGISTRY}/{}/{rest}", self.discovery.token)
    }

    /// How many members the cluster will have.
    fn size(&mut self) -> Result<usize, Fault> {
        let range = json!({"key": STANDARD.encode(self.key("_config/size"))});
        let answer = self.call("/v3/kv/range", &range)?;
        let size = answer.pointer("/kvs/0").and_then(|pair| text(pair, "value"));
        let size = size.ok_or_else(|| Fault::Final("discovery: size key not found".into()))?;
        let size = size.parse().ok().filter(|size| *size > 0);
        size.ok_or_else(|| Fault::Final("discovery: size key is bad".into()))
    }

    /// The values registered by the initial members so far, in registration order.
    fn members(&mut self, size: usize) -> Result<Vec<String>, Fault> {
        let prefix = self.key("members/");
        let end = self.key("members0");
        let range = json!({
            "key": STANDARD.encode(&prefix),
            "range_end": STANDARD.encode(end),
            "sort_target": "CREATE",
            "sort_order": "ASCEND",
        });
        let answer = self.call("/v3/kv/range", &range)?;
        let pairs = answer.get("kvs").and_then(Value::as_array).map_or(&[][..], Vec::as_slice);
        let members = pairs.iter().filter_map(|pair| {
            let (key, value) = (text(pair, "key")?, text(pair, "value")?);
            let is_member = value.contains('=');
            if !is_member {
                log::warn!(
                    "the discovery key {key} does not have the form NAME=PEER-URL: {value:?}"
                );
            }
            let id = key.get(prefix.len()..)?;
            is_member.then(|| (id.to_string(), value))
        });
        let members: Vec<_> = members.collect();
        let place = members.iter().position(|(id, _)| *id == self.id).unwrap_or(members.len());
        if place >= size {
            return Err(Fault::Final("discovery: cluster is full".into()));
        }
        Ok(members.into_iter().take(size).map(|(_, value)| value).collect())
    }

    /// Asks the endpoints one after the other, until one answers.
    fn call(&mut self, path: &str, message: &Value) -> Result<Value, Fault> {
        if !self.is_logged_in
            && let Some((name, password)) = &self.discovery.user
        {
            let login = json!({"name": name, "password": password});
            let answer = self.ask("/v3/auth/authenticate", &login)?;
            let token = answer.get("token").and_then(Value::as_str).unwrap_or_default();
            self.client.authorize(token.to_string());
            self.is_logged_in = true;
        }
        self.ask(path, message)
    }

    fn ask(&mut self, path: &str, message: &Value) -> Result<Value, Fault> {
        let body = message.to_string();
        let content_type = "application/json";
        let request = Request { method: "POST", path, content_type, body: body.as_bytes() };
        let mut reasons = Vec::new();
        for endpoint in &self.discovery.endpoints {
            let limits = Limits::within(self.discovery.request_timeout);
            let reason = match self.client.exchange(endpoint, &request, limits) {
                Ok(answer) if answer.status == 200 => {
                    let read = serde_json::from_slice(&answer.body);
                    return read.map_err(|_| {
                        Fault::Final(
                            "discovery: the response is not from a v3 API. Check \
                             --discovery-endpoints"
                                .into(),
                        )
                    });
                }
                Ok(answer) if answer.status >= 500 => answer.text().trim().to_string(),
                Ok(answer) => {
                    // The token may have expired, so authenticate again on the next call.
                    self.is_logged_in = self.discovery.user.is_none();
                    let text = answer.text();
                    let text = text.trim();
                    return Err(match answer.status {
                        401 => Fault::Trouble(text.to_string()),
                        _ => Fault::Final(format!("{endpoint}{path}: {text}")),
                    });
                }
                Err(ClientError::Malformed(reason)) => reason.to_string(),
                Err(error) => error.to_string(),
            };
            reasons.push(format!("{endpoint}: {reason}"));
        }
        Err(Fault::Trouble(reasons.join("; ")))
    }

    fn patiently<T>(
        &mut self,
        mut step: impl FnMut(&mut Self) -> Result<T, Fault>,
    ) -> Result<T, String> {
        loop {
            let reason = match step(self) {
                Ok(value) => {
                    self.retries = 0;
                    return Ok(value);
                }
                Err(Fault::Final(reason)) => return Err(reason),
                Err(Fault::Trouble(reason)) => reason,
            };
            self.retries = (self.retries + 1).min(LONGEST_PAUSE);
            let pause = Duration::from_secs(1 << self.retries);
            log::warn!(
                error = reason.as_str();
                "a discovery request failed, retrying in {pause:?}"
            );
            thread::sleep(pause);
        }
    }
}

/// Decodes a base64 field as UTF-8.
fn text(pair: &Value, name: &str) -> Option<String> {
    let bytes = STANDARD.decode(pair.get(name)?.as_str()?).ok()?;
    String::from_utf8(bytes).ok()
}
