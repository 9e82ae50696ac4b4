//! Limits, the audit log and the slow-request log.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::access::{ask, basic};
use super::watches::post;
use super::*;

const PUT: &str = r#"{"key":"YQ==","value":"c2VjcmV0"}"#;
const LIST: &str = r#"{"key":"AA==","range_end":"AA=="}"#;
const WATCH: &str = r#"{"create_request":{"key":"YQ=="}}"#;

#[derive(Clone, Default)]
struct Queue {
    text: Rc<RefCell<String>>,
    is_full: Rc<Cell<bool>>,
}

impl AuditQueue for Queue {
    fn offer(&mut self, lines: &[u8]) -> bool {
        if !self.is_full.get() {
            self.text.borrow_mut().push_str(std::str::from_utf8(lines).expect("JSON is text"));
        }
        !self.is_full.get()
    }
}

impl Queue {
    /// Removes the audit records that were written since the last call, and returns these fields of each.
    fn take(&self, fields: &[&str]) -> Value {
        let text = self.text.take();
        assert!(!text.contains("secret") && !text.contains("c2VjcmV0"), "{text}");
        let records = text.lines().map(|line| serde_json::from_str::<Value>(line).expect(line));
        records.map(|it| Value::from_iter(fields.iter().map(|field| it[field].clone()))).collect()
    }
}

fn audited(level: AuditLevel) -> (Driver, Queue) {
    let (mut driver, queue) = (Driver::new(), Queue::default());
    driver.host = driver.host.with_audit(level, Box::new(queue.clone()));
    assert_eq!(queue.take(&["event"]), json!([["start"]]));
    (driver, queue)
}

#[track_caller]
fn call(driver: &mut Driver, path: &str, body: &str) -> String {
    let text = ask(driver, &format!("POST /v3/{path}"), "", body);
    assert!(text.starts_with("HTTP/1.1 200"), "{path}: {text}");
    text
}

fn limit(driver: &mut Driver, fields: &str) {
    call(driver, "quorra/limit/set", &format!(r#"{{"identity":"test",{fields}}}"#));
}

fn fill(driver: &mut Driver, hundreds: usize) {
    for batch in 0..hundreds {
        let put = |n| json!({ "request_put": { "key": STANDARD.encode(format!("{batch}/{n}")) } });
        call(
            driver,
            "kv/txn",
            &json!({ "success": Vec::from_iter((0..100).map(put)) }).to_string(),
        );
    }
}

/// The number of the connection's requests that succeed in `tenths` tenths of a second.
fn served(driver: &mut Driver, tenths: usize) -> usize {
    driver.settle();
    (0..tenths).for_each(|_| driver.run(Duration::from_millis(100)));
    driver.text(C).matches("HTTP/1.1 20").count()
}

#[test]
fn a_limit_delays_requests_of_both_apis_until_it_is_deleted() {
    for request in [post("kv/put", PUT), put("a", "1"), get("/v2/keys/a")] {
        let mut driver = Driver::new();
        ask(&mut driver, "PUT /v2/keys/a?value=1", "", "");
        limit(&mut driver, r#""requests":10"#);
        driver.open(C);
        driver.send(C, request.repeat(50).as_bytes());
        assert_eq!([0, 10, 10].map(|tenths| served(&mut driver, tenths)), [2, 10, 10], "{request}");
        call(&mut driver, "quorra/limit/delete", r#"{"identity":"test"}"#);
        assert_eq!(served(&mut driver, 0), 28);
    }
}

#[test]
fn a_list_is_charged_for_its_keys_and_bytes_and_exempt_calls_pass() {
    for fields in [r#""requests":1"#, r#""bytes":1000"#] {
        let mut driver = Driver::new();
        fill(&mut driver, 10);
        call(&mut driver, "lease/grant", r#"{"ID":7,"TTL":60}"#);
        limit(&mut driver, fields);
        driver.open(C);
        driver.send(C, (post("kv/range", LIST) + &post("kv/put", PUT)).as_bytes());
        assert_eq!(served(&mut driver, 49), 1, "{fields}");
        assert!(call(&mut driver, "lease/keepalive", r#"{"ID":7}"#).contains(r#""TTL":"60""#));
        call(&mut driver, "lease/revoke", r#"{"ID":7}"#);
        call(&mut driver, "kv/compaction", r#"{"revision":2}"#);
        call(&mut driver, "kv/range", r#"{"key":"aGVhbHRo"}"#);
        driver.run(Duration::from_millis(100));
        assert!(driver.text(C).contains("too many requests"));
        assert_eq!(driver.host.replica.state().revision(), 11, "the put was not proposed");
        assert_eq!(driver.host.statistics.throttled.of("test"), (1, 1));
    }
}

#[test]
fn a_list_at_an_older_revision_is_charged_for_keys_that_were_deleted_since() {
    let mut driver = Driver::new();
    fill(&mut driver, 10);
    call(&mut driver, "kv/deleterange", LIST);
    limit(&mut driver, r#""requests":1"#);
    driver.open(C);
    let older = post("kv/range", r#"{"key":"AA==","range_end":"AA==","revision":11,"limit":1}"#);
    driver.send(C, older.repeat(2).as_bytes());
    assert_eq!(served(&mut driver, 40), 1);
}

#[test]
fn watches_of_both_apis_count_even_if_they_are_older_than_the_limit() {
    let mut driver = Driver::new();
    driver.open(C);
    driver.send(C, get("/v2/keys/a?wait=true").as_bytes());
    call(&mut driver, "quorra/limit/set", r#"{"identity":"*","watches":2}"#);
    let refused =
        |driver: &mut Driver| call(driver, "watch", &WATCH.repeat(3)).matches("too many").count();
    assert_eq!(refused(&mut driver), 2);
    driver.input(Input::Closed(C));
    assert_eq!(refused(&mut driver), 1);
    assert_eq!(driver.host.admission.watches.of("test"), 0);
}

#[test]
fn a_put_passes_queued_range_compares() {
    let mut driver = Driver::new();
    driver.host.options.connections_max = 100;
    fill(&mut driver, 10);
    let all = json!({ "key": "AA==", "range_end": "AA==", "target": "VERSION", "result": "GREATER", "version": 0 });
    let txn =
        json!({ "compare": vec![all; 50], "success": [{ "request_put": { "key": "Yg==" } }] });
    for id in [2, 4, 6, 8].map(ConnectionId) {
        driver.open(id);
        driver.send(id, post("kv/txn", &txn.to_string()).as_bytes());
    }
    driver.turn();
    driver.open(C);
    driver.send(C, post("kv/put", PUT).as_bytes());
    while driver.turn() {}
    assert!(driver.text(C).contains(r#""revision":"13""#));
    assert_eq!(driver.host.replica.state().revision(), 16);
}

#[test]
fn the_audit_log_has_ranges_outcomes_and_revisions() {
    let (mut driver, queue) = audited(AuditLevel::All);
    call(&mut driver, "kv/put", PUT);
    call(
        &mut driver,
        "kv/txn",
        r#"{"failure":[{"request_delete_range":{"key":"Igo=","range_end":"/w=="}}]}"#,
    );
    call(&mut driver, "watch", &WATCH.repeat(2));
    for line in ["POST /v3/kv/put", "PUT /v2/keys/a?value=secret&prevValue=secret", "GET /health"] {
        ask(&mut driver, line, "", "");
    }
    driver.open(C);
    driver.send(C, post("kv/put", PUT).as_bytes());
    driver.input(Input::Closed(C));
    driver.settle();
    let watch = json!(["/etcdserverpb.Watch/Watch", [{ "op": "watch", "key": "a" }], "ok", 2]);
    let delete =
        json!({ "op": "delete", "key": "\"\n", "range_end_base64": "/w==", "branch": "failure" });
    let expected = json!([
        ["/etcdserverpb.KV/Put", [{ "op": "put", "key": "a" }], "ok", 2],
        ["/etcdserverpb.KV/Txn", [delete], "ok", 2],
        watch,
        watch,
        ["/etcdserverpb.KV/Put", [], "failed", 2],
        ["PUT /v2/keys", [{ "op": "put", "key": "/a" }], "failed", driver.host.replica.header().v2_index],
        ["/etcdserverpb.KV/Put", [{ "op": "put", "key": "a" }], "unknown", 2],
    ]);
    assert_eq!(queue.take(&["method", "ranges", "outcome", "revision"]), expected);
}

#[test]
fn v2_authentication_guards_limits_and_its_denials_are_audited() {
    let (mut driver, queue) = audited(AuditLevel::Admin);
    ask(&mut driver, "PUT /v2/auth/users/root", "", r#"{"user":"root","password":"secret"}"#);
    ask(&mut driver, "PUT /v2/auth/enable", "", "");
    for password in ["secret", "no secret"] {
        ask(&mut driver, "PUT /v2/keys/a", &basic("root", password), "");
    }
    for login in [String::new(), basic("root", "secret")] {
        assert!(driver.host.replica.state().client_limits().is_empty());
        ask(&mut driver, "POST /v3/quorra/limit/set", &login, r#"{"identity":"a"}"#);
    }
    let expected = json!([
        ["PUT /v2/auth/users/root", "test", null, "ok"],
        ["PUT /v2/auth/enable", "test", null, "ok"],
        ["PUT /v2/keys", "test", "root", "denied"],
        ["/quorra.Admin/LimitSet", "test", null, "denied"],
        ["/quorra.Admin/LimitSet", "root", null, "ok"],
    ]);
    assert_eq!(queue.take(&["method", "identity", "claimed_user", "outcome"]), expected);
}

#[test]
fn the_audit_log_names_leases_created_keys_and_v2_roles() {
    let (mut driver, queue) = audited(AuditLevel::Writes);
    call(&mut driver, "lease/grant", r#"{"ID":7,"TTL":60}"#);
    let lease = queue.take(&["lease"])[0][0].clone();
    call(&mut driver, "kv/put", r#"{"key":"YQ==","lease":7}"#);
    assert_eq!(queue.take(&["ranges"]), json!([[[{ "op": "put", "key": "a", "lease": lease }]]]));
    let created = ask(&mut driver, "POST /v2/keys/queue?value=1", "", "");
    let key = queue.take(&["ranges"])[0][0][0]["key"].to_string();
    assert!(key.starts_with("\"/queue/0") && created.contains(&key), "{key} {created}");
    ask(&mut driver, "PUT /v2/auth/roles/web", "", r#"{"role":"web"}"#);
    assert_eq!(queue.take(&["target"]), json!([[{ "role-name": "web" }]]));
}

#[test]
fn a_denial_on_an_open_keep_alive_stream_is_audited() {
    let (mut driver, queue) = audited(AuditLevel::Admin);
    call(&mut driver, "lease/grant", r#"{"ID":7,"TTL":60}"#);
    call(&mut driver, "lease/grant", r#"{"ID":8,"TTL":60}"#);
    call(&mut driver, "kv/put", r#"{"key":"YQ==","lease":8}"#);
    let [_, ann] = driver.guard_v3();
    queue.take(&[]);
    ask(&mut driver, "POST /v3/lease/keepalive", &ann, r#"{"ID":7}{"ID":8}"#);
    let expected = json!([["/etcdserverpb.Lease/LeaseKeepAlive", "ann", "denied"]]);
    assert_eq!(queue.take(&["method", "identity", "outcome"]), expected);
}

#[test]
fn a_full_audit_queue_leaves_a_counted_gap() {
    let (mut driver, queue) = audited(AuditLevel::Writes);
    queue.is_full.set(true);
    for path in ["kv/put", "kv/range", "kv/deleterange"] {
        call(&mut driver, path, r#"{"key":"YQ=="}"#);
    }
    queue.is_full.set(false);
    driver.run(Duration::from_secs(1));
    assert_eq!(queue.take(&["event", "dropped"]), json!([["gap", 2]]));
    assert_eq!(driver.host.statistics.audited, (1, 2));
}

#[test]
fn slow_requests_are_logged_at_a_bounded_rate() {
    let mut driver = Driver::new();
    driver.host.slow =
        Some(SlowThresholds { request: Duration::from_micros(1), apply: Duration::MAX });
    driver.log.clear();
    (0..20).for_each(|_| _ = call(&mut driver, "kv/put", PUT));
    let line = r#"request stats identity="test" remote="test" response type="/etcdserverpb.KV/Put" time spent="1µs" request content="put key:\"a\"""#;
    assert_eq!(driver.log, [line; 5]);
}

#[test]
fn limits_apply_to_the_diagnostics_api_without_authentication() {
    for (method, body) in [
        ("find", "{}"),
        ("children", "{}"),
        ("children", r#"{"tree":"v2"}"#),
        ("history", r#"{"key":"YQ=="}"#),
        ("changes", "{}"),
    ] {
        let mut driver = Driver::new();
        limit(&mut driver, r#""requests":10"#);
        driver.open(C);
        driver.send(C, post(&format!("quorra/{method}"), body).repeat(50).as_bytes());
        assert_eq!([0, 10].map(|tenths| served(&mut driver, tenths)), [2, 10], "{method} {body}");
    }
}

#[test]
fn a_search_is_charged_for_its_keys_and_bytes_and_the_delay_is_a_finding() {
    for fields in [r#""requests":1"#, r#""bytes":100"#] {
        let mut driver = Driver::new();
        let is_reported =
            |driver: &mut Driver| call(driver, "quorra/findings", "{}").contains("client-limited");
        fill(&mut driver, 10);
        limit(&mut driver, fields);
        assert!(!is_reported(&mut driver));
        driver.open(C);
        driver.send(C, post("quorra/find", r#"{"limit":1000}"#).repeat(2).as_bytes());
        assert_eq!(served(&mut driver, 49), 1, "{fields}");
        driver.run(Duration::from_millis(200));
        assert!(driver.text(C).contains("too many requests"));
        assert!(is_reported(&mut driver));
        driver.run(Duration::from_secs(61));
        assert!(!is_reported(&mut driver));
    }
}

#[test]
fn a_delayed_search_is_denied_if_authentication_was_enabled_meanwhile() {
    let mut driver = Driver::new();
    limit(&mut driver, r#""requests":1"#);
    driver.open(C);
    driver.send(C, post("quorra/find", "{}").repeat(2).as_bytes());
    assert_eq!(served(&mut driver, 0), 1);
    driver.guard_v3();
    driver.run(Duration::from_secs(2));
    let text = driver.text(C);
    assert!(text.contains("user name is empty"), "{text}");
}

#[test]
fn observing_an_election_counts_as_a_watch() {
    let (mut driver, election) = (Driver::new(), r#"{"name":"YQ=="}"#);
    limit(&mut driver, r#""watches":1"#);
    driver.open(C);
    driver.send(C, post("election/observe", election).as_bytes());
    driver.settle();
    assert!(ask(&mut driver, "POST /v3/election/observe", "", election).contains("too many"));
    assert_eq!(driver.host.admission.watches.of("test"), 1);
    driver.input(Input::Closed(C));
    assert_eq!(driver.host.admission.watches.of("test"), 0);
}

#[test]
fn the_audit_log_marks_what_a_nested_transaction_has_skipped() {
    let (mut driver, queue) = audited(AuditLevel::Writes);
    let delete = |key| json!([{ "request_delete_range": { "key": key } }]);
    for (version, skipped) in [(0, 2), (1, 1)] {
        let compare = json!([{ "key": "YQ==", "target": "VERSION", "version": version }]);
        let nested =
            json!({ "compare": compare, "success": delete("Yg=="), "failure": delete("Yw==") });
        let txn = json!({ "success": [{ "request_txn": nested }], "failure": delete("ZA==") });
        call(&mut driver, "kv/txn", &txn.to_string());
        let mut expected = json!([
            { "op": "compare", "key": "a", "branch": "success" },
            { "op": "delete", "key": "b", "branch": "success" },
            { "op": "delete", "key": "c", "branch": "success" },
            { "op": "delete", "key": "d", "branch": "failure" },
        ]);
        expected[skipped]["skipped"] = true.into();
        assert_eq!(queue.take(&["ranges"])[0][0], expected);
    }
}

#[test]
fn the_discovery_service_is_audited() {
    let (mut driver, queue) = audited(AuditLevel::Writes);
    driver.host.options.discovery_service = true;
    driver.host.service = Service::new(&driver.host.options);
    let response = ask(&mut driver, "GET /new", "", "");
    let (_, token) = response.trim_end().rsplit_once('/').expect("a URL");
    for method in ["PUT", "GET", "DELETE"] {
        ask(&mut driver, &format!("{method} /{token}/m?value=secret"), "", "");
    }
    let range = |op, name| json!([{ "op": op, "key": format!("/_etcd/registry/{token}/{name}") }]);
    let expected = json!([
        ["GET /new", range("put", "_config/size"), "ok"],
        ["PUT /TOKEN", range("put", "m"), "ok"],
        ["DELETE /TOKEN", range("delete", "m"), "ok"],
    ]);
    assert_eq!(queue.take(&["method", "ranges", "outcome"]), expected);
}
