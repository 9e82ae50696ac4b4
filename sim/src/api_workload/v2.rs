//! Generates requests to `/v2/keys`, and checks every field of their responses.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::Bytes;
use quorra_core::store::v2::{
    Action, Condition, Error, ErrorKind, Event, Get, NodeView, Path, Write,
};
use quorra_core::time::WallTime;
use serde_json::{Value, json};

use super::SECOND;
use super::generator::Generator;
use super::ledger::{Ledger, Sent, State};
use super::peer::{CLUSTER, clock};
use super::response::{Response, one_of};
use crate::check::{Verdict, require};
use crate::host_workload::v2::{FORM, parse, time};
use crate::http::talk::{Call, field};
use crate::model::v2::Model;

#[derive(Clone, Copy)]
enum Kind {
    Index,
    Flag,
    Ttl,
    Text,
}

/// The parameters in the order of etcd's validation, and how often in 1,000 each is sent.
const PARAMETERS: [(&str, Kind, u64); 14] = [
    ("prevIndex", Kind::Index, 120),
    ("waitIndex", Kind::Index, 50),
    ("recursive", Kind::Flag, 500),
    ("sorted", Kind::Flag, 500),
    ("wait", Kind::Flag, 15),
    ("dir", Kind::Flag, 250),
    ("quorum", Kind::Flag, 300),
    ("stream", Kind::Flag, 50),
    ("prevValue", Kind::Text, 120),
    ("noValueOnSuccess", Kind::Flag, 150),
    ("ttl", Kind::Ttl, 500),
    ("prevExist", Kind::Flag, 300),
    ("refresh", Kind::Flag, 200),
    ("value", Kind::Text, 600),
];
const TRUE: [&str; 6] = ["1", "t", "T", "TRUE", "true", "True"];
const FALSE: [&str; 6] = ["0", "f", "F", "FALSE", "false", "False"];

#[derive(Debug)]
pub(super) struct Request {
    pub(super) method: &'static str,
    path: String,
    parameters: BTreeMap<&'static str, String>,
}

/// The status, `X-Etcd-Index` and the body.
type Shown = (u16, Option<u64>, Value);

impl Request {
    pub(super) fn new(method: &'static str, path: &str, name: &'static str, value: &str) -> Self {
        Self { method, path: path.into(), parameters: [(name, value.into())].into() }
    }

    pub(super) fn draw(generator: &mut Generator, model: &Model) -> Self {
        let mut request = Self::draw_independently(generator, model);
        if generator.chance.per_mille(300) {
            request.fit(generator, model);
        }
        request
    }

    /// Points the request at an existing key, and gives it a random subset of the conditions and `refresh`.
    /// Their values let a write succeed, which independent draws almost never do.
    fn fit(&mut self, generator: &mut Generator, model: &Model) {
        let all = Get { path: Path::root(), recursive: true, sorted: true };
        let Ok(Event { mut node, .. }) = model.get(&all) else { return };
        while !node.nodes.is_empty() {
            node = node.nodes.swap_remove(generator.chance.index(node.nodes.len()));
        }
        let Some(value) = node.value else { return };
        self.path = String::from_utf8_lossy(node.path.as_bytes()).into();
        for (name, value) in [
            ("prevIndex", node.modified_index.to_string()),
            ("prevValue", String::from_utf8_lossy(&value).into()),
            ("prevExist", "true".into()),
            ("refresh", "true".into()),
        ] {
            self.parameters.remove(name);
            if (1..=5_000).contains(&value.len()) && generator.chance.per_mille(400) {
                self.parameters.insert(name, value);
            }
        }
        if self.flag("refresh") {
            self.parameters.remove("value");
            self.parameters.entry("ttl").or_insert_with(|| "2".into());
        }
    }

    fn draw_independently(generator: &mut Generator, model: &Model) -> Self {
        let Generator { aim, chance, .. } = generator;
        let method = chance.pick(&["GET", "GET", "PUT", "PUT", "PUT", "PUT", "POST", "DELETE"]);
        if chance.per_mille(500) {
            let depth = chance.pick(&[0, 1, 1, 2, 2, 2, 3]);
            aim.path = (0..depth)
                .map(|_| chance.pick(&["/a", "/a", "/a", "/ab", "/c", "/_h", "/a \u{e9}"]))
                .collect();
        }
        let parent = aim.path.rsplit_once('/').unwrap_or_default().0;
        let path = if chance.per_mille(200) { parent } else { &aim.path }.to_owned();
        let mut request = Self { method, path, parameters: BTreeMap::new() };
        let modified = model.get(&request.get()).map_or(1, |event| event.node.modified_index);
        for (name, kind, frequency) in PARAMETERS {
            let chance = &mut generator.chance;
            let value = match kind {
                _ if !chance.per_mille(frequency) => continue,
                _ if chance.per_mille(15) => chance.pick(&["", "-1", "yes"]).into(),
                Kind::Index => chance.pick(&[0, modified, modified, modified + 1]).to_string(),
                Kind::Flag => chance.pick(&[TRUE, TRUE, FALSE])[chance.index(TRUE.len())].into(),
                Kind::Ttl => chance.pick(&["0", "1", "1", "2", "1000"]).into(),
                Kind::Text => generator.value(),
            };
            request.parameters.insert(name, value);
        }
        request
    }

    /// Draws a valid watch. Its wait index is absent, in the history, just too old, or in the future.
    pub(super) fn draw_watch(generator: &mut Generator, ledger: &Ledger) -> Self {
        let (model, index) = (&ledger.newest().v2, ledger.newest().v2.index());
        let mut request = Self::new("GET", &Self::draw(generator, model).path, "wait", "true");
        let chance = &mut generator.chance;
        let near = chance.pick(&[index, index + 2, index.saturating_sub(ledger.v2_history)]);
        let first = chance.pick(&[near, near + 1, near + 1]) - chance.pick(&[0, 0, near.min(5)]);
        let parameters = [
            ("recursive", "true".into()),
            ("stream", "true".into()),
            ("waitIndex", first.to_string()),
        ];
        request.parameters.extend(parameters.into_iter().filter(|_| chance.per_mille(500)));
        request
    }

    pub(super) fn with(mut self, name: &'static str, value: &str) -> Self {
        self.parameters.insert(name, value.into());
        self
    }

    pub(super) fn is_valid(&self) -> bool {
        self.invalid().is_none()
    }

    /// A quorum read takes precedence over a watch.
    pub(super) fn is_watch(&self) -> bool {
        self.flag("wait") && !self.flag("quorum") && self.is_valid()
    }

    /// The operation's name in the audit log.
    pub(super) fn operation(&self) -> &'static str {
        match self.method {
            "GET" => "get",
            "DELETE" => "delete",
            _ => "put",
        }
    }

    /// The length of the value that it writes. None if it only reads.
    pub(super) fn written(&self) -> Option<usize> {
        Some(match self.write()? {
            Write::Set { value, .. }
            | Write::Create { value, .. }
            | Write::Update { value, .. }
            | Write::CompareAndSwap { value, .. } => value.len(),
            Write::Delete { .. } | Write::CompareAndDelete { .. } => 0,
        })
    }

    /// Whether it reads or deletes all that is below its key.
    pub(super) fn is_recursive(&self) -> bool {
        let can_be = matches!(self.write(), None | Some(Write::Delete { .. }));
        self.flag("recursive") && self.is_valid() && can_be
    }

    pub(super) fn call(&self, prefers_body: bool) -> Call {
        let pairs = self
            .parameters
            .iter()
            .map(|(name, value)| format!("{name}={}", escaped(value).replace("%20", "+")));
        let path = escaped(&self.path);
        let (method, form) = (self.method, Vec::from_iter(pairs).join("&"));
        let (target, body) = match prefers_body && matches!(method, "PUT" | "POST") {
            true => (format!("/v2/keys{path}"), form.into()),
            false => (format!("/v2/keys{path}?{form}"), Bytes::new()),
        };
        Call { method, target, media: FORM, authorization: None, body }
    }

    pub(super) fn text(&self, name: &str) -> &str {
        self.parameters.get(name).map_or("", String::as_str)
    }

    pub(super) fn flag(&self, name: &str) -> bool {
        TRUE.contains(&self.text(name))
    }

    /// The error code, message and cause for the first invalid parameter.
    fn invalid(&self) -> Option<(u64, &'static str, String)> {
        for (name, kind, _) in PARAMETERS {
            if name == "prevValue" && self.flag("wait") && self.method != "GET" {
                return Some((
                    209,
                    "Invalid field",
                    "\"wait\" can only be used with GET requests".into(),
                ));
            }
            let Some(value) = self.parameters.get(name).map(String::as_str) else { continue };
            let quote = if matches!(name, "prevExist" | "refresh") { "" } else { "\"" };
            let cause = format!("invalid value for {quote}{name}{quote}");
            let is_number = value.parse::<u64>().is_ok();
            return Some(match kind {
                Kind::Index if !is_number => {
                    (203, "The given index in POST form is not a number", cause)
                }
                Kind::Ttl if !is_number && !value.is_empty() => {
                    (202, "The given TTL in POST form is not a number", cause)
                }
                Kind::Flag if !TRUE.contains(&value) && !FALSE.contains(&value) => {
                    (209, "Invalid field", cause)
                }
                Kind::Text if name == "prevValue" && value.is_empty() => (
                    201,
                    "PrevValue is Required in POST form",
                    "\"prevValue\" cannot be empty".into(),
                ),
                _ => continue,
            });
        }
        if self.flag("refresh") && !self.text("value").is_empty() {
            return Some((
                211,
                "Value provided on refresh",
                "A value was provided on a refresh".into(),
            ));
        }
        let lacks_ttl = self.flag("refresh") && self.text("ttl").is_empty();
        lacks_ttl.then(|| (212, "A TTL must be provided on refresh", "No TTL value set".into()))
    }

    pub(super) fn get(&self) -> Get {
        Get {
            path: Path::clean(self.path.as_bytes()),
            recursive: self.flag("recursive"),
            sorted: true,
        }
    }

    /// The operation that etcd makes of a valid write.
    pub(super) fn write(&self) -> Option<Write> {
        if self.method == "GET" || self.invalid().is_some() {
            return None;
        }
        let Get { path, recursive, .. } = self.get();
        let (directory, refresh, ttl) =
            (self.flag("dir"), self.flag("refresh"), self.text("ttl").parse().ok());
        let bytes = |name| self.parameters.get(name).cloned().map(Bytes::from);
        let index = self.text("prevIndex").parse().ok().filter(|index| *index != 0);
        let condition = Condition { value: bytes("prevValue"), index };
        let compares = condition.value.is_some() || index.is_some();
        let value = bytes("value").unwrap_or_default();
        let content = if directory { Bytes::new() } else { value.clone() };
        let in_order = self.method == "POST";
        Some(match self.method {
            "DELETE" if compares => Write::CompareAndDelete { path, condition },
            "DELETE" => Write::Delete { path, directory, recursive },
            _ if in_order || FALSE.contains(&self.text("prevExist")) => {
                Write::Create { path, value: content, directory, ttl, in_order }
            }
            _ if compares => Write::CompareAndSwap { path, value, ttl, refresh, condition },
            _ if self.flag("prevExist") => Write::Update { path, value, ttl, refresh },
            _ => Write::Set { path, value: content, directory, ttl, refresh },
        })
    }

    /// Compares the response with the model. `stamp` is the timestamp in a write's log entry. `states` holds
    /// the state before a write's entry, or each state during a read.
    pub(super) fn check(
        &self,
        response: &Response,
        ledger: &Ledger,
        sent: Sent,
        states: &[State],
        stamp: Option<WallTime>,
    ) -> Verdict {
        let mut body = parse(&response.body)?;
        let times =
            stamp.map_or_else(|| clock(sent.time).wall..=clock(ledger.now).wall, |it| it..=it);
        for name in ["node", "prevNode"] {
            body.get_mut(name).map_or(Ok(()), |node| self.normalize(node, &times))?;
        }
        let allowed = states.iter().map(|state| self.expected(&state.v2, *times.start()));
        one_of(&(response.status, response.number("x-etcd-index"), body), allowed)?;
        check_headers(response, ledger, states[0].index + u64::from(stamp.is_some()))
    }

    /// Compares an event that a watch has received.
    pub(super) fn check_event(&self, mut line: Value, event: &Event) -> Verdict {
        let at = event.at.expect("a change has a time");
        for name in ["node", "prevNode"] {
            line.get_mut(name).map_or(Ok(()), |node| self.normalize(node, &(at..=at)))?;
        }
        one_of(&line, [show_event(event, false).2])
    }

    /// Checks and removes `ttl`, turns `expiration` into a number, and sorts what may have any order.
    fn normalize(&self, node: &mut Value, times: &RangeInclusive<WallTime>) -> Verdict {
        if let Some(expiration) = node["expiration"].as_str().and_then(time) {
            node["expiration"] = expiration.0.into();
            let ttl = node.as_object_mut().and_then(|it| it.remove("ttl")?.as_i64());
            let left = |now: &WallTime| -(now.0 - expiration.0).div_euclid(SECOND as i64);
            let allowed = left(times.end())..=left(times.start());
            require(ttl != Some(0) && allowed.contains(&ttl.unwrap_or(0)), || {
                format!("{} has the TTL {ttl:?}, not {allowed:?}", node["key"])
            })?;
        }
        let Some(Value::Array(nodes)) = node.get_mut("nodes") else { return Ok(()) };
        if !self.flag("sorted") {
            nodes.sort_by(|a, b| a["key"].as_str().cmp(&b["key"].as_str()));
        }
        nodes.iter_mut().try_for_each(|node| self.normalize(node, times))
    }

    fn expected(&self, model: &Model, now: WallTime) -> Shown {
        if let Some((code, message, cause)) = self.invalid() {
            return (
                400,
                Some(0),
                json!({"errorCode": code, "message": message, "cause": cause, "index": 0}),
            );
        }
        let outcome = match self.write() {
            Some(write) => model.clone().apply(&write, now),
            None => model.get(&self.get()),
        };
        let is_brief = self.flag("noValueOnSuccess") && matches!(self.method, "PUT" | "POST");
        outcome.map_or_else(|error| show_error(&error), |event| show_event(&event, is_brief))
    }
}

fn escaped(text: &str) -> String {
    let mut out = String::new();
    for byte in text.bytes() {
        match byte.is_ascii_alphanumeric() || b"/_-".contains(&byte) {
            true => out.push(byte.into()),
            false => out += &format!("%{byte:02x}"),
        }
    }
    out
}

/// Checks the response headers. `X-Raft-Index` must be at least `index`.
pub(super) fn check_headers(response: &Response, ledger: &Ledger, index: u64) -> Verdict {
    let cluster = format!("{:x}", CLUSTER.0);
    one_of(
        &["content-type", "x-etcd-cluster-id"].map(|name| field(&response.fields, name)),
        [[Some("application/json"), Some(&cluster)]],
    )?;
    let on_success = |number| (response.status < 300).then_some(number);
    one_of(
        &["x-raft-index", "x-raft-term"].map(|name| response.number(name)),
        (index..=ledger.commit_index).map(|index| [index, ledger.term].map(on_success)),
    )
}

pub(super) fn action_name(action: Action) -> String {
    let name = format!("{action:?}");
    name[..1].to_lowercase() + &name[1..]
}

fn show_event(event: &Event, is_brief: bool) -> Shown {
    let body = json!({
        "action": action_name(event.action),
        "node": (!is_brief).then(|| show_node(&event.node)),
        "prevNode": event.previous.as_deref().filter(|_| !is_brief).map(show_node),
    });
    (if event.created { 201 } else { 200 }, Some(event.index), without_nulls(body))
}

fn show_node(node: &NodeView) -> Value {
    let is_listed = node.path != Path::root();
    without_nulls(json!({
        "key": is_listed.then(|| String::from_utf8_lossy(node.path.as_bytes())),
        "value": node.value.as_deref().map(String::from_utf8_lossy),
        "dir": node.directory.then_some(true),
        "expiration": node.expiration.map(|time| time.0),
        "nodes": (!node.nodes.is_empty()).then(|| Vec::from_iter(node.nodes.iter().map(show_node))),
        "modifiedIndex": is_listed.then_some(node.modified_index),
        "createdIndex": is_listed.then_some(node.created_index),
    }))
}

fn show_error(error: &Error) -> Shown {
    let (status, code, message) = match error.kind {
        ErrorKind::KeyNotFound => (404, 100, "Key not found"),
        ErrorKind::CompareFailed => (412, 101, "Compare failed"),
        ErrorKind::NotFile => (403, 102, "Not a file"),
        ErrorKind::NotDirectory => (400, 104, "Not a directory"),
        ErrorKind::NodeExists => (412, 105, "Key already exists"),
        ErrorKind::RootReadOnly => (400, 107, "Root is read only"),
        ErrorKind::DirectoryNotEmpty => (403, 108, "Directory not empty"),
        other => unreachable!("the model does not return {other:?}"),
    };
    let cause = (!error.cause.is_empty()).then(|| String::from_utf8_lossy(&error.cause));
    let body = json!({"errorCode": code, "message": message, "cause": cause, "index": error.index});
    (status, Some(error.index), without_nulls(body))
}

fn without_nulls(mut object: Value) -> Value {
    if let Value::Object(fields) = &mut object {
        fields.retain(|_, value| !value.is_null());
    }
    object
}
