//! Tests of the diagnostics API (`docs/reference/diagnostics-api.md`), and of the dashboard that uses it.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorra_net::host::Ui;
use serde_json::{Value, json};

use crate::member::Member;

fn encoded(text: &str) -> Value {
    STANDARD.encode(text).into()
}

/// Sends a request on a connection of its own.
fn send(member: &mut Member, request: &str, fields: &str, body: &str) -> u64 {
    let connection = member.connect();
    let length = body.len();
    let text = format!("{request} HTTP/1.1\r\n{fields}Content-Length: {length}\r\n\r\n{body}");
    member.send(connection, text.as_bytes());
    connection
}

fn exchange(member: &mut Member, request: &str, fields: &str, body: &str) -> (String, String) {
    let connection = send(member, request, fields, body);
    member.pass_for(5);
    receive(member, connection)
}

/// Head and body of an answer.
fn receive(member: &mut Member, connection: u64) -> (String, String) {
    let answer = String::from_utf8(member.take(connection)).expect("answers are text");
    let (head, body) = answer.split_once("\r\n\r\n").expect("an answer has a head");
    (head.to_owned(), body.to_owned())
}

fn ask(member: &mut Member, path: &str, body: &Value) -> Value {
    let request = format!("POST /v3/{path}");
    let (head, body) = exchange(member, &request, "Host: localhost\r\n", &body.to_string());
    assert!(head.starts_with("HTTP/1.1 200 "), "{path}: {head}\n{body}");
    serde_json::from_str(&body).expect("the answer is JSON")
}

fn put(member: &mut Member, key: &str, value: &str) {
    ask(member, "kv/put", &json!({ "key": encoded(key), "value": encoded(value) }));
}

#[test]
fn keys_are_looked_through() {
    let mut member = Member::started();
    for (key, value) in [("/a/b/c", "1"), ("/a/x", "one"), ("/a/x", "two"), ("/b", "3")] {
        put(&mut member, key, value);
    }
    ask(&mut member, "kv/deleterange", &json!({ "key": encoded("/b") }));
    let level = |member: &mut Member, body: Value| ask(member, "quorra/children", &body);
    let now = level(&mut member, json!({ "prefix": encoded("/a/") }));
    let rows = &now["rows"];
    assert_eq!((&rows[0]["name"], &rows[0]["folder"]), (&encoded("b/"), &json!(true)));
    let x = json!({ "name": encoded("x"), "mod_revision": "4", "version": "2", "size": "3" });
    let mut told = rows[1].clone();
    let time = told.as_object_mut().and_then(|row| row.remove("time")).expect("it has a time");
    assert!(time.as_str().is_some_and(|time| time.starts_with("17000000")), "{time}");
    assert_eq!((told, &now["header"]["revision"]), (x, &json!("6")));
    let then = level(&mut member, json!({ "revision": "5" }));
    let since: Vec<_> =
        then["rows"].as_array().expect("rows").iter().map(|row| &row["since"]).collect();
    assert_eq!(since, [&Value::Null, &json!("deleted")]);
    let first = level(&mut member, json!({ "revision": "5", "limit": 1 }));
    let rest = level(&mut member, json!({ "revision": "5", "after": first["after"] }));
    assert_eq!((&first["more"], &rest["rows"][0]["name"]), (&json!(true), &encoded("/b")));

    let history = json!({ "key": encoded("/a/x"), "values": true });
    let history = ask(&mut member, "quorra/history", &history);
    let values: Vec<_> =
        history["versions"].as_array().expect("a list").iter().map(|one| &one["value"]).collect();
    assert_eq!(values, [&encoded("two"), &encoded("one")]);
    let changes = ask(&mut member, "quorra/changes", &json!({ "from": "4" }));
    let kinds: Vec<_> =
        changes["changes"].as_array().expect("a list").iter().map(|one| &one["kind"]).collect();
    assert_eq!(kinds, ["changed", "created", "deleted"]);
    let found =
        ask(&mut member, "quorra/find", &json!({ "text": encoded("two"), "in_values": true }));
    assert_eq!(found["rows"][0]["key"], encoded("/a/x"));
    let times = ask(&mut member, "quorra/times", &json!({ "count": "3" }));
    let revisions: Vec<_> =
        times["points"].as_array().expect("a list").iter().map(|one| &one["revision"]).collect();
    assert_eq!((revisions.len(), revisions[2]), (3, &json!("6")));
}

#[test]
fn a_member_says_how_it_is() {
    let mut member = Member::started();
    put(&mut member, "/a", "1");
    member.pass_for(12_000);
    let overview = ask(&mut member, "quorra/overview", &json!({}));
    assert_eq!(
        overview["verdict"],
        "Healthy: 1 of 1 member is reachable. The cluster tolerates 0 failures."
    );
    assert_eq!((&overview["level"], &overview["leader"]), (&json!("good"), &json!("default")));
    assert_eq!(overview["members"][0]["role"], "leads");
    let findings = ask(&mut member, "quorra/findings", &json!({}));
    let ids: Vec<_> =
        findings["findings"].as_array().expect("a list").iter().map(|one| &one["id"]).collect();
    assert_eq!(ids, ["few-files"], "{findings}");
    let timeline = ask(&mut member, "quorra/timeline", &json!({}));
    assert_eq!(timeline["terms"][0]["leader"], "default");
    let series = ask(&mut member, "quorra/series", &json!({}));
    let samples = series["series"][0]["lines"][0]["values"].as_array().map(Vec::len);
    assert!(matches!(samples, Some(10..=12)), "one a second: {series}");
}

#[test]
fn the_page_is_for_its_own_origin() {
    let mut member = Member::started();
    let mut get =
        |path: &str, fields: &str| exchange(&mut member, &format!("GET {path}"), fields, "");
    let (head, index) = get("/ui/", "Host: localhost:2379\r\nOrigin: http://site.example\r\n");
    assert!(head.starts_with("HTTP/1.1 200 "), "{head}");
    for field in [
        "X-Content-Type-Options: nosniff",
        "Referrer-Policy: no-referrer",
        "Content-Security-Policy: default-src 'none'; script-src 'self'; style-src 'self'; \
         img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; \
         frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'",
    ] {
        assert!(head.lines().any(|line| line == field), "{field}: {head}");
    }
    assert!(!head.to_lowercase().contains("access-control"), "{head}");
    let script = index
        .split("src=\"")
        .find_map(|rest| rest.split('"').next().filter(|it| it.ends_with("/app.js")));
    let script = script.expect("the page has a script");
    let (head, _) = get(&format!("/ui/{script}"), "Host: 10.0.0.7\r\n");
    assert!(
        head.contains("\r\nCache-Control: public") && head.contains("text/javascript"),
        "{head}"
    );
    assert!(get("/ui/00000000/app.js", "Host: localhost\r\n").0.starts_with("HTTP/1.1 404 "));
    assert!(get("/ui/", "Host: site.example\r\n").0.starts_with("HTTP/1.1 421 "), "DNS rebinding");
    let (head, _) = get("/", "Host: localhost\r\nAccept: text/html\r\n");
    assert!(head.starts_with("HTTP/1.1 302 Found") && head.contains("\r\nLocation: ui/"), "{head}");
    assert!(get("/", "Host: localhost\r\nAccept: */*\r\n").0.starts_with("HTTP/1.1 404 "));
    let by_page = "Host: localhost\r\nX-Quorra-UI: 1\r\n";
    let body = json!({ "key": encoded("k") }).to_string();
    let refused = exchange(&mut member, "POST /v3/kv/put", by_page, &body);
    assert!(refused.0.starts_with("HTTP/1.1 403 "), "{refused:?}");
    let read = exchange(&mut member, "POST /v3/kv/range", by_page, &body);
    assert!(read.0.starts_with("HTTP/1.1 200 "), "{read:?}");
}

#[test]
fn the_calls_of_the_page_are_for_its_own_origin_too() {
    let mut member = Member::started();
    let mut post = |path: &str, host: &str| {
        let fields = format!("Host: {host}\r\nOrigin: http://site.example\r\n");
        exchange(&mut member, &format!("POST /v3/{path}"), &fields, "{}").0
    };
    assert!(post("maintenance/status", "localhost").contains("Access-Control-Allow-Origin"));
    let head = post("quorra/overview", "localhost");
    assert!(head.starts_with("HTTP/1.1 200 ") && !head.contains("Access-Control"), "{head}");
    assert!(post("quorra/overview", "site.example").starts_with("HTTP/1.1 421 "), "DNS rebinding");
}

#[test]
fn a_page_that_is_switched_off_is_not_there() {
    let mut member = Member::with_page(Ui::Off);
    for request in ["GET /", "GET /ui/", "GET /ui/reload.js"] {
        let (head, _) =
            exchange(&mut member, request, "Host: localhost\r\nAccept: text/html\r\n", "");
        assert!(head.starts_with("HTTP/1.1 404 "), "{request}: {head}");
    }
}

#[test]
fn keys_are_shown_to_those_who_may_read_them() {
    let mut member = Member::started();
    put(&mut member, "/a/x", "1");
    for name in ["root", "ann"] {
        ask(&mut member, "auth/user/add", &json!({ "name": name, "password": "p" }));
    }
    ask(&mut member, "auth/role/add", &json!({ "name": "a" }));
    let range = json!({ "permType": "READ", "key": encoded("/a/"), "range_end": encoded("/a0") });
    ask(&mut member, "auth/role/grant", &json!({ "name": "a", "perm": range }));
    ask(&mut member, "auth/user/grant", &json!({ "user": "ann", "role": "a" }));
    ask(&mut member, "auth/role/add", &json!({ "name": "root" }));
    ask(&mut member, "auth/user/grant", &json!({ "user": "root", "role": "root" }));
    ask(&mut member, "auth/enable", &json!({}));
    let token = ask(&mut member, "auth/authenticate", &json!({ "name": "ann", "password": "p" }));
    let token = token["token"].as_str().expect("a token").to_owned();
    let root = ask(&mut member, "auth/authenticate", &json!({ "name": "root", "password": "p" }));
    let root = root["token"].as_str().expect("a token").to_owned();
    let mut status = |path: &str, body: Value, token: &str| {
        let fields = match token {
            "" => "Host: localhost\r\n".to_owned(),
            token => format!("Host: localhost\r\nAuthorization: {token}\r\n"),
        };
        let request = format!("POST /v3/quorra/{path}");
        exchange(&mut member, &request, &fields, &body.to_string()).0[9..12].to_owned()
    };
    let below = json!({ "prefix": encoded("/a/") });
    let rows = [
        ("children", below.clone(), &*token, "200"),
        ("children", json!({}), &token, "403"),
        ("changes", json!({ "prefix": encoded("/") }), &token, "403"),
        ("find", below.clone(), &token, "200"),
        ("history", json!({ "key": encoded("/a/x") }), &token, "200"),
        ("history", json!({ "key": encoded("/b") }), &token, "403"),
        ("overview", json!({}), &token, "200"),
        ("top", json!({}), &token, "403"),
        ("top", json!({ "by": "size" }), &root, "200"),
        ("overview", json!({}), "", "400"),
        ("children", below, "", "400"),
        ("children", json!({}), "nonsense", "401"),
    ];
    for (path, body, token, expected) in rows {
        assert_eq!(status(path, body.clone(), token), expected, "{path} {body} {token}");
    }
}

const HOST: &str = "Host: localhost\r\n";

#[test]
fn top_ranks_three_heavy_prefixes_of_both_apis() {
    let mut member = Member::started();
    put(&mut member, "/app/read/k", &"v".repeat(1_000));
    let watch = json!({ "create_request": { "key": encoded("/app/read/k") } });
    send(&mut member, "POST /v3/watch", HOST, &watch.to_string());
    let calls = ["prefix", "key", "client"].map(|by| {
        let asked = json!({ "by": by, "seconds": 2 });
        send(&mut member, "POST /v3/quorra/top", HOST, &asked.to_string())
    });
    for round in 0..20 {
        let put =
            |key: u32| json!({ "request_put": { "key": encoded(&format!("/app/txn/{key}")) } });
        ask(&mut member, "kv/txn", &json!({ "success": [put(1), put(2), put(3)] }));
        for _ in 0..2 {
            ask(&mut member, "kv/range", &json!({ "key": encoded("/app/read/k") }));
        }
        exchange(&mut member, &format!("PUT /v2/keys/old/api/{round}?value=1"), HOST, "");
    }
    member.pass_for(2_000);
    let [prefixes, keys, clients] = calls.map(|call| {
        let answer: Value = serde_json::from_str(&receive(&mut member, call).1).expect("JSON");
        answer["rows"].clone()
    });
    let told = |row: &Value| json!([row["name"], row["writes"], row["reads"], row["watchers"]]);
    assert_eq!(told(&prefixes[0]), json!([encoded("/app/txn/"), 30, 0, 0]));
    assert_eq!(told(&prefixes[1]), json!([encoded("/app/read/"), 0, 20, 1]));
    assert_eq!(told(&prefixes[2]), json!([encoded("/old/api/"), 10, 0, 0]));
    assert_eq!(told(&keys[0]), json!([encoded("/app/read/k"), 0, 20, 1]));
    assert_eq!(told(&clients[0]), json!([encoded("client"), 40, 20, 1]));
    assert_eq!((&prefixes[0]["share"], &prefixes[0]["bytes"]), (&json!(0.5), &json!(300)));
    assert!(prefixes[1]["bytes"].as_f64().is_some_and(|read| (20e3..21e3).contains(&read)));
}

/// `top` counts requests in the replica's queue. Small v2 reads bypass that queue, but must be counted too.
#[test]
fn top_counts_short_reads_of_v2() {
    let mut member = Member::started();
    exchange(&mut member, "PUT /v2/keys/a?value=1", HOST, "");
    let call = send(&mut member, "POST /v3/quorra/top", HOST, r#"{"seconds":2}"#);
    for _ in 0..20 {
        exchange(&mut member, "GET /v2/keys/a", HOST, "");
    }
    member.pass_for(2_000);
    let answer: Value = serde_json::from_str(&receive(&mut member, call).1).expect("JSON");
    assert_eq!(answer["rows"][0]["reads"], 10);
}

#[test]
fn top_by_size_is_exact_over_slices_and_around_folders() {
    let mut member = Member::started();
    for batch in 0..12 {
        let key = |key| encoded(&format!("/a/m/{batch:02}{key:02}"));
        let puts = (0..100).map(|number| json!({ "request_put": { "key": key(number) } }));
        let txn = json!({ "success": Value::from_iter(puts) });
        send(&mut member, "POST /v3/kv/txn", HOST, &txn.to_string());
        member.pass_for(50);
    }
    for (key, value) in [("/a/a", "old"), ("/a/a", "1"), ("/a/z", "22"), ("b", "333")] {
        put(&mut member, key, value);
    }
    let answer = ask(&mut member, "quorra/top", &json!({ "by": "size" }));
    let rows = answer["rows"].as_array().expect("rows").iter();
    let rows = Value::from_iter(rows.map(|row| json!([row["name"], row["keys"], row["bytes"]])));
    let expected = json!([[encoded("/a/m/"), 1_200, 10_800], [encoded("/a/"), 2, 11], ["", 1, 4]]);
    assert_eq!((rows, &answer["total"]), (expected, &json!(10_815)));
}

#[test]
fn only_so_many_measure_at_once() {
    let mut member = Member::started();
    for _ in 0..2 {
        let calls = [(); 9].map(|()| send(&mut member, "POST /v3/quorra/top", HOST, "{}"));
        member.pass_for(1_100);
        let statuses = calls.map(|call| receive(&mut member, call).0[9..12].to_owned());
        assert_eq!(statuses.join(" "), "200 ".repeat(8) + "429");
    }
}
