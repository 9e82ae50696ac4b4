//! Generated requests for `/kv` and `/services`, on the keys that the generated gRPC requests use.
//!
//! A request may cause several entries. So its response is compared with the model's history at the revision
//! that it reports, which must have been current during the call.

use std::rc::Rc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use quorra_core::store::command::Body;
use quorra_core::store::v3;
use quorra_net::proto::{self, KeyValue, RequestOpKind as Op};
use serde_json::{Value, json};

use super::generated::TIMEOUT;
use super::generator::Generator;
use super::response::one_of;
use super::store::{Store, contains};
use crate::check::refusals;
use crate::check::{Rule, Verdict, require};
use crate::disturbances;
use crate::fleet::Fleet;
use crate::fleet::calls::{Reply, Response};
use crate::http::talk::{self, field};
use crate::story::Kind;

const OPEN_MAX: usize = 6;
const RECORDS: &str = "/skydns/internal/svc/web/";

/// The model's store after each entry of one cluster's committed log (a "history"), with that entry's
/// command.
type States = Vec<(Rc<Store>, Option<Body>)>;

#[derive(Debug)]
struct Request {
    call: talk::Call,
    /// `key` and `end` form a range as in the v3 API.
    key: Bytes,
    end: Bytes,
    /// What a put must store.
    value: Bytes,
    /// The parameters `wait` and `limit`, or zero.
    wait: i64,
    limit: usize,
}

struct Call {
    request: Request,
    seat: usize,
    history: usize,
    incarnation: u64,
    sent: u64,
    /// The newest committed revision when it was sent.
    oldest: i64,
    reply: Reply,
}

#[derive(Default)]
pub(super) struct HttpClients {
    open: Vec<Call>,
    /// The history, key and value of each put whose error status promises that it had no effect. The
    /// values are unique, so none may ever appear in the store.
    refused: Vec<(usize, Bytes, Bytes)>,
}

impl HttpClients {
    pub(super) fn is_idle(&self) -> bool {
        self.open.is_empty()
    }

    pub(super) fn has_room(&self) -> bool {
        self.open.len() < OPEN_MAX
    }

    /// Sends a generated request to machine `seat`. Returns the v3 operation that the request must put in the
    /// log, if that is known beforehand.
    pub(super) fn send(
        &mut self,
        fleet: &mut Fleet,
        (seat, history): (usize, usize),
        generator: &mut Generator,
        states: &States,
    ) -> Option<Op> {
        let store = &states[states.len() - 1].0;
        let (request, sent) = (Request::draw(generator, store), fleet.now);
        fleet.trace.note(sent, Kind::Member(seat), || format!("to m{seat}: {:?}", request.call));
        let (op, reply) = (request.op(), fleet.call(seat, &request.call));
        let (incarnation, oldest) = (fleet.machines[seat].incarnation, store.revision());
        self.open.push(Call { request, seat, history, incarnation, sent, oldest, reply });
        op
    }

    /// Checks the calls that have ended.
    pub(super) fn judge<'a>(
        &mut self,
        fleet: &mut Fleet,
        states_of: impl Fn(usize) -> &'a States,
    ) -> Verdict {
        let now = fleet.now;
        let newest = |history| &states_of(history)[states_of(history).len() - 1].0;
        // A write can take three log entries in a row: a grant, the write, and the old lease's revocation.
        let timeout =
            |it: &Call| if it.request.call.method == "GET" { TIMEOUT } else { 3 * TIMEOUT };
        for call in
            self.open.extract_if(.., |it| it.reply.is_ready() || now >= it.sent + timeout(it))
        {
            let Call { request, seat, history, .. } = call;
            let response = call.reply.take().unwrap_or_default();
            let is_settled = !matches!(response.status, 0 | 429 | 503 | 504 | 507);
            if is_settled {
                Rule::Answered.judge();
            } else if request.call.target.contains("&ttl=")
                && response.body.starts_with(br#"{"error":"concurrent changes"#)
            {
                // Another client may have revoked the new lease before the key was attached to it.
                Rule::Answered.excuse();
            } else {
                let need = refusals::need_of_status(response.status);
                disturbances::explain(fleet, (seat, call.sent), &need, || {
                    format!("m{seat} does not serve {request:?}: {response:?}")
                })?;
            }
            let (machine, log) = (&fleet.machines[seat], &fleet.histories[history]);
            let is_followed = states_of(history).len() > log.ledger().len()
                && (machine.history, machine.incarnation) == (Some(history), call.incarnation);
            if is_settled && is_followed {
                fleet.trace.count("HTTP API requests compared");
                request.check(&response, newest(history), call.oldest).map_err(|it| {
                    Rule::Explained.broken(&format!("m{seat} responds to {request:?}: {it}"))
                })?;
            } else if matches!(response.status, 429 | 503 | 507)
                && request.value.starts_with(b"new")
            {
                self.refused.push((history, request.key, request.value));
            }
        }
        self.refused.iter().try_for_each(|(history, key, value)| {
            let stored = newest(*history).newest().keys.get(key);
            Rule::Explained.require(stored.is_none_or(|it| it.value != value), || {
                format!("the refused put of {value:?} has happened")
            })
        })
    }
}

impl Request {
    fn draw(generator: &mut Generator, store: &Store) -> Self {
        let proto::PutRequest { mut key, .. } = generator.message(store);
        let chance = &mut generator.chance;
        let method = chance.pick(&["GET", "GET", "GET", "PUT", "PUT", "PUT", "DELETE"]);
        let (mut body, mut value, mut limit, mut wait) = (Bytes::new(), Bytes::new(), 0, 0);
        let is_service = key.is_empty() || chance.per_mille(250);
        let is_prefix =
            if is_service { method == "GET" } else { method != "PUT" && chance.per_mille(400) };
        let mut target = if is_service && is_prefix {
            key = RECORDS.into();
            "/services/web?".to_owned()
        } else if is_service {
            let port = chance.between(1, 3);
            key = format!("{RECORDS}h-{port}").into();
            let fields = format!(r#""host":"h","port":{port},"ttl":5,"Addr":"h:{port}""#);
            value = format!(r#"{{{fields},"drainable":true}}"#).into();
            format!("/services/web/h:{port}?")
        } else {
            if is_prefix && method == "GET" {
                (key, limit) = (key.slice(..=chance.index(key.len())), chance.pick(&[0, 0, 2]));
            }
            let encoded = String::from_iter(key.iter().map(|byte| format!("%{byte:02x}")));
            format!("/kv?key={encoded}{}", if is_prefix { "&prefix" } else { "" })
        };
        if method == "PUT" && !is_service {
            let is_new = chance.per_mille(600);
            body = if is_new { format!("new {}", chance.bits()).into() } else { "same".into() };
            value = body.clone();
        }
        if method == "PUT" && (is_service || chance.per_mille(600)) {
            target += chance.pick(&["&ttl=3s", "&ttl=3s", "&ttl=3s", "&ttl=1"]);
        }
        if method == "GET" && chance.per_mille(500) {
            wait = (store.revision() - chance.pick(&[0, 0, 0, 1, 5, 50, -3])).max(0);
            target += &format!("&wait={wait}&timeout={}ms", chance.pick(&[0, 50, 1_200]));
        }
        if limit > 0 {
            target += &format!("&limit={limit}");
        }
        let end = if is_prefix { bounds(&v3::Interval::of_prefix(&key)).1 } else { Bytes::new() };
        let media = "application/x-www-form-urlencoded";
        let call = talk::Call { method, target, media, authorization: None, body };
        Self { call, key, end, value, wait, limit }
    }

    fn has(&self, text: &str) -> bool {
        self.call.target.contains(text)
    }

    fn op(&self) -> Option<Op> {
        let (key, range_end, value) = (self.key.clone(), self.end.clone(), self.value.clone());
        match self.call.method {
            _ if self.has("/services") || self.has("ttl") => None,
            "PUT" => Some(Op::Put(proto::PutRequest { key, value, ..Default::default() })),
            "DELETE" => {
                Some(Op::DeleteRange(proto::DeleteRangeRequest { key, range_end, prev_kv: false }))
            }
            _ => None,
        }
    }

    fn keys_at<'a>(&self, store: &'a Store, revision: i64) -> Vec<&'a KeyValue> {
        let all = store.at(revision).keys.values().map(|it| &**it);
        all.filter(|it| contains(&self.key, &self.end, &it.key)).collect()
    }

    fn check(&self, response: &Response, store: &Store, oldest: i64) -> Verdict {
        let number = |name| field(&response.fields, name)?.trim_matches('"').parse::<i64>().ok();
        let (revision, tag, status) =
            (number("x-revision").unwrap_or(0), number("etag"), response.status);
        // A 304 comes from a watch, and may report an older revision: watches see a large deletion only once
        // it is complete.
        let oldest = if status == 304 { 1 } else { oldest };
        require((oldest..=store.revision()).contains(&revision), || {
            format!("{response:?} is stale")
        })?;
        let mut events = (self.wait + 1..=revision).flat_map(|it| &store.at(it).events);
        let has_changed =
            events.any(|it| it.kv.iter().any(|it| contains(&self.key, &self.end, &it.key)));
        if status == 304 {
            return require(self.wait > 0 && !has_changed, || "it has missed a change".into());
        }
        let is_known = (store.compacted().max(1)..=oldest).contains(&self.wait);
        require(has_changed || !is_known, || "nothing has changed".into())?;
        let found = self.keys_at(store, revision);
        let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        match (self.call.method, &found[..]) {
            ("GET", _) if !self.end.is_empty() => one_of(&body, [self.list(&found, revision)]),
            ("GET", []) => one_of(&status, [404]),
            ("GET", [it]) => one_of(
                &(status, tag, &response.body[..]),
                [(200, Some(it.mod_revision), &*it.value)],
            ),
            ("PUT", [it]) => one_of(
                &(status, tag, &self.value, self.has("ttl")),
                [(200, self.has("/kv").then_some(it.mod_revision), &it.value, it.lease != 0)],
            ),
            ("DELETE", []) => match body["deleted"].as_u64().unwrap_or(0) as usize {
                0 => one_of(&status, [if self.end.is_empty() { 404 } else { 200 }]),
                count => one_of(
                    &(count, true),
                    [(self.keys_at(store, revision - 1).len(), revision > oldest)],
                ),
            },
            _ => require(false, || format!("after {response:?}, the model has {found:?}")),
        }
    }

    fn list(&self, found: &[&KeyValue], revision: i64) -> Value {
        if self.has("/services") {
            let records =
                found.iter().filter_map(|it| serde_json::from_slice::<Value>(&it.value).ok());
            let instances = records.map(|it| json!({ "address": it["Addr"], "metadata": {} }));
            return json!({ "revision": revision, "instances": Vec::from_iter(instances) });
        }
        let text = |name: &str, bytes: &[u8]| match str::from_utf8(bytes) {
            Ok(text) => (name.to_owned(), json!(text)),
            Err(_) => (format!("{name}_base64"), json!(STANDARD.encode(bytes))),
        };
        let count = if self.limit == 0 { found.len() } else { self.limit };
        let kvs = found.iter().take(count).map(|it| {
            let revision = ("mod_revision".to_owned(), json!(it.mod_revision));
            Value::from_iter([text("key", &it.key), text("value", &it.value), revision])
        });
        let mut list = json!({ "revision": revision, "kvs": Vec::from_iter(kvs) });
        if found.len() > count {
            list["more"] = json!(true);
        }
        list
    }
}

fn bounds(keys: &v3::Interval) -> (Bytes, Bytes) {
    match keys.clone() {
        v3::Interval::Key(key) => (key, Bytes::new()),
        v3::Interval::From(key) => (key, "\0".into()),
        v3::Interval::Between(key, end) => (key, end),
    }
}

/// Converts a transaction that a member has built for an HTTP API request into the model's form. The
/// failure branch is dropped, because it only reads.
pub(super) fn transaction(txn: &v3::Txn) -> Op {
    use proto::{CompareResult as Result, CompareTarget as Target, ComparedField as Field};
    let compares = txn.compares.iter().map(|it| {
        let (target, value) = match it.target {
            v3::CompareTarget::Mod(revision) => (Field::MOD, Target::ModRevision(revision)),
            v3::CompareTarget::Lease(lease) => (Field::LEASE, Target::Lease(lease)),
            _ => unreachable!("no client has requested {txn:?}"),
        };
        let result = match it.result {
            v3::CompareResult::Equal => Result::EQUAL,
            v3::CompareResult::Greater => Result::GREATER,
            v3::CompareResult::Less => Result::LESS,
            v3::CompareResult::NotEqual => Result::NOT_EQUAL,
        };
        let (key, range_end) = bounds(&it.interval);
        proto::Compare { key, range_end, result, target, target_union: Some(value) }
    });
    let success = txn.success.iter().map(|op| match op.clone() {
        v3::Op::Put(v3::Put { key, value: Some(value), lease: Some(lease), .. }) => {
            let lease = lease.map_or(0, |it| it.0);
            Op::Put(proto::PutRequest { key, value, lease, ..Default::default() })
        }
        v3::Op::DeleteRange(deletion) => {
            let (key, range_end) = bounds(&deletion.interval);
            Op::DeleteRange(proto::DeleteRangeRequest { key, range_end, prev_kv: false })
        }
        _ => unreachable!("no client has requested {txn:?}"),
    });
    let success = success.map(|op| proto::RequestOp { request: Some(op) }).collect();
    Op::Txn(proto::TxnRequest { compare: compares.collect(), success, failure: Vec::new() })
}
