//! Tests of `quorra.Insight`: gRPC calls, streams and authorization.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost::Message;
use serde_json::{Value, json};

use super::access::{ask, basic};
use super::greed::{call, frame, greeting};
use super::reflection::messages;
use super::*;
use crate::proto::insight::*;

const SECOND: Duration = Duration::from_secs(1);
const STREAM: &str = r#"{"stream":true}"#;

impl Driver {
    /// Begins a call of the gateway on a new connection.
    fn look(&mut self, id: ConnectionId, name: &str, fields: &str, body: &str) {
        let fields = format!("Host: h\r\n{fields}Content-Length: {}", body.len());
        self.open(id);
        self.send(
            id,
            format!("POST /v3/quorra/{name} HTTP/1.1\r\n{fields}\r\n\r\n{body}").as_bytes(),
        );
        self.settle();
    }

    fn lines(&mut self, id: ConnectionId) -> Vec<Value> {
        documents(&self.text(id))
    }

    fn gateway(&mut self, path: &str, fields: &str, body: &Value) -> Value {
        documents(&ask(self, &format!("POST /v3/{path}"), fields, &body.to_string())).remove(0)
    }

    /// The names that the `Children` RPC lists for the request `asked`, fetched with one row per page.
    fn level(&mut self, fields: &str, mut asked: Value) -> Result<Vec<Vec<u8>>, Value> {
        let mut names = Vec::new();
        asked["limit"] = 1.into();
        for _ in 0..10 {
            let told = self.gateway("quorra/children", fields, &asked);
            for row in told["rows"].as_array().ok_or_else(|| told["code"].clone())? {
                names.push(STANDARD.decode(row["name"].as_str().expect("a name")).expect("base64"));
            }
            if told["more"] != true {
                return Ok(names);
            }
            asked["after"] = told["after"].clone();
        }
        panic!("the level has no end: {names:?}");
    }

    /// Enables v3 authentication. Returns the `Authorization` headers of `root` and `ann`.
    pub(super) fn guard_v3(&mut self) -> [String; 2] {
        let users = ["root", "ann"].map(|name| json!({ "name": name, "password": "p" }));
        let of_v2 = &basic("root", "r");
        users.iter().for_each(|user| drop(self.gateway("auth/user/add", of_v2, user)));
        self.gateway("auth/user/grant", of_v2, &json!({ "user": "root", "role": "root" }));
        self.gateway("auth/enable", of_v2, &json!({}));
        users.map(|user| {
            let told = self.gateway("auth/authenticate", "", &user);
            format!("Authorization: {}\r\n", told["token"].as_str().expect("a token"))
        })
    }

    /// Enables v2 authentication: `bob` may read below `/a/`, and guests nothing.
    fn guard_v2(&mut self) {
        for (path, body) in [
            ("users/root", r#"{"user":"root","password":"r"}"#),
            ("roles/a", r#"{"role":"a","permissions":{"kv":{"read":["/a/*"]}}}"#),
            ("users/bob", r#"{"user":"bob","password":"b","roles":["a"]}"#),
            ("enable", ""),
            ("roles/guest", r#"{"role":"guest","revoke":{"kv":{"read":["/*"]}}}"#),
        ] {
            let text = ask(self, &format!("PUT /v2/auth/{path}"), &basic("root", "r"), body);
            assert!(text.starts_with("HTTP/1.1 20"), "{text}");
        }
    }
}

fn documents(text: &str) -> Vec<Value> {
    let lines = text.lines().filter(|line| line.starts_with('{'));
    lines.map(|line| serde_json::from_str(line).expect(line)).collect()
}

fn names(names: &[&str]) -> Result<Vec<Vec<u8>>, Value> {
    Ok(names.iter().map(|name| name.as_bytes().to_vec()).collect())
}

#[test]
fn an_overview_over_grpc_comes_once_or_each_second() {
    for (stream, expected) in [(false, &[1][..]), (true, &[1, 2, 2, 2])] {
        let mut driver = Driver::new();
        let asked = [OverviewRequest { stream }.encode_to_vec()];
        let asked = call(1, "/quorra.Insight/Overview", &asked);
        driver.open(C);
        driver.send(C, &[greeting(), asked, frame(0, 1, 1, &[])].concat());
        driver.settle();
        driver.gateway("kv/put", "", &json!({ "key": "YQ==" }));
        (0..30).for_each(|_| driver.run(SECOND / 10));
        let told: Vec<OverviewResponse> = messages(&driver.written[&C]);
        assert_eq!(Vec::from_iter(told.iter().map(|it| it.revision)), expected);
        assert_eq!((told[0].members[0].behind, told[0].members[0].since), (Some(0), None));
        assert_eq!(driver.host.clients.connections[&C].calls.len(), usize::from(stream));
    }
}

#[test]
fn a_timeline_tells_each_event_once_and_an_absence_again_when_it_ends() {
    let (mut driver, away) = (Driver::new(), MemberId(7));
    driver.host.statistics.story.lost(driver.now.wall, away);
    driver.run(SECOND);
    let asked = json!({ "stream": true, "since": driver.now.wall.0 / 1_000_000 });
    driver.look(C, "timeline", "", &asked.to_string());
    driver.run(SECOND);
    // Setting the wall clock back must not hide events.
    driver.host.statistics.story.synced(WallTime(0), away, SECOND);
    driver.run(SECOND);
    driver.host.statistics.story.returned(driver.now.wall, away);
    (0..2).for_each(|_| driver.run(SECOND));
    let told = driver.lines(C).into_iter().map(|line| {
        assert_eq!(line["result"]["terms"][0]["to"], line["result"]["to"]);
        let events = line["result"]["events"].as_array().expect("a list");
        Value::from_iter(events.iter().map(|event| event["text"].clone()))
    });
    let expected =
        json!([["7 is unreachable"], [], ["A WAL fsync took 1000 ms"], ["7 was unreachable"], []]);
    assert_eq!(Value::from_iter(told), expected);
}

#[test]
fn nothing_piles_up_for_a_stream_that_is_not_read() {
    let mut driver = Driver::new();
    let asked = [OverviewRequest { stream: true }.encode_to_vec()];
    let window = |bytes: u32| frame(4, 0, 0, &[&[0, 4][..], &bytes.to_be_bytes()].concat());
    let asked = call(1, "/quorra.Insight/Overview", &asked);
    driver.open(C);
    driver.send(C, &[greeting(), window(0), asked, frame(0, 1, 1, &[])].concat());
    (0..10).for_each(|_| driver.run(SECOND));
    driver.send(C, &window(1 << 16));
    driver.settle();
    assert_eq!(messages::<OverviewResponse>(&driver.written[&C]).len(), 1);
}

#[test]
fn a_stream_ends_with_its_callers_rights_or_with_its_member() {
    let mut driver = Driver::new();
    driver.host.options.connections_max = 10;
    let (of_ann, of_root) = (ConnectionId(2), ConnectionId(4));
    driver.look(C, "overview", "", STREAM);
    let [root, ann] = driver.guard_v3();
    driver.look(of_ann, "timeline", &ann, STREAM);
    driver.look(of_root, "overview", &root, STREAM);
    driver.run(SECOND);
    driver.gateway("auth/user/delete", &root, &json!({ "name": "ann" }));
    driver.run(SECOND);
    driver.input(Input::Stop);
    driver.settle();
    let rows = [
        (C, 1, "user name is empty"),
        (of_ann, 2, "invalid auth token"),
        (of_root, 3, "server stopped"),
    ];
    for (id, results, reason) in rows {
        let lines = driver.lines(id);
        assert_eq!(lines.len(), results + 1, "{lines:?}");
        assert_eq!(lines[results]["error"]["message"], format!("etcdserver: {reason}"));
    }
}

#[test]
fn a_password_shows_health_and_never_keys() {
    let mut driver = Driver::new();
    driver.host.options.connections_max = 10;
    let [root, _] = driver.guard_v3();
    let mut code = |path: &str, user, password| {
        driver.gateway(path, &basic(user, password), &json!({ "key": "aw==" }))["code"].as_i64()
    };
    for call in ["overview", "findings", "timeline", "series", "times"] {
        let path = format!("quorra/{call}");
        assert_eq!(code(&path, "ann", "p"), None, "{call}");
        assert_eq!(code(&path, "ann", "guessed"), Some(3), "{call}");
        assert_eq!(code(&path, "nobody", "p"), Some(3), "{call} with root's password");
    }
    for call in ["children", "find", "history", "changes", "top"] {
        assert_eq!(code(&format!("quorra/{call}"), "root", "p"), Some(16), "{call}");
    }
    for path in ["kv/range", "kv/put", "maintenance/status"] {
        assert_eq!(code(path, "root", "p"), Some(16), "{path}");
    }
    driver.look(C, "overview", &basic("ann", "p"), STREAM);
    driver.gateway("auth/user/changepw", &root, &json!({ "name": "ann", "password": "q" }));
    driver.run(SECOND);
    driver.settle();
    let lines = driver.lines(C);
    assert!(lines[0]["result"].is_object() && lines[1]["error"].is_object(), "{lines:?}");
}

#[test]
fn access_is_open_until_both_apis_are_guarded() {
    let finds = |driver: &mut Driver, words: &str| {
        let told = driver.gateway("quorra/findings", &basic("root", "p"), &json!({}));
        let mut found = told["findings"].as_array().expect("a list").iter();
        found.any(|it| it["id"] == "open-access" && it.to_string().contains(words))
    };
    let [mut plain, mut with_guests, mut guarded] = [(); 3].map(|()| Driver::new());
    ask(&mut with_guests, "PUT /v2/auth/users/root", "", r#"{"user":"root","password":"r"}"#);
    ask(&mut with_guests, "PUT /v2/auth/enable", "", "");
    guarded.guard_v2();
    let revoke = r#"{"role":"guest","revoke":{"kv":{"write":["/*"]}}}"#;
    ask(&mut guarded, "PUT /v2/auth/roles/guest", &basic("root", "r"), revoke);
    for driver in [&mut plain, &mut with_guests, &mut guarded] {
        driver.host.options.exposed_at = Some("0.0.0.0:2379".into());
        assert!(finds(driver, "auth enable"));
        driver.guard_v3();
    }
    assert!(finds(&mut plain, "--enable-v2=false") && finds(&mut with_guests, "role guest"));
    plain.host.options.v2 = false;
    assert!(!finds(&mut plain, "") && !finds(&mut guarded, ""));
}

#[test]
fn only_so_many_streams_are_open() {
    let mut driver = Driver::new();
    driver.host.options.connections_max = 1_000;
    (0..256).for_each(|id| driver.look(ConnectionId(id * 2), "overview", "", STREAM));
    let mut overview = |stream| driver.gateway("quorra/overview", "", &json!({ "stream": stream }));
    assert_eq!((&overview(true)["code"], &overview(false)["level"]), (&json!(8), &json!("good")));
    driver.input(Input::Closed(C));
    let told = driver.gateway("quorra/overview", "", &json!({ "stream": true }));
    assert_eq!(told["result"]["level"], "good");
}

#[test]
fn any_bytes_are_a_delimiter() {
    let mut driver = Driver::new();
    for key in [&b"a::b/c"[..], b"a::b::c", b"a::b::d", b"a::c:d", b"z\xff\xff1", b"z\xff\xff2"] {
        driver.gateway("kv/put", "", &json!({ "key": key }));
    }
    let mut level = |prefix: &[u8], delimiter: &[u8]| {
        driver.level("", json!({ "prefix": prefix, "delimiter": delimiter }))
    };
    assert_eq!(level(b"a::", b"::"), names(&["b/c", "b::", "c:d"]));
    assert_eq!(level(b"a::", b""), names(&["b/", "b::c", "b::d", "c:d"]));
    assert_eq!(level(b"z", b"\xff"), Ok(vec![vec![0xff; 2]]), "nothing lies behind that folder");
    assert_eq!(level(b"", &[0; 1_025]), Err(json!(3)));
}

/// The prefix is copied for each row, so it must count toward the page size.
#[test]
fn a_long_prefix_makes_a_short_page() {
    let (mut driver, prefix) = (Driver::new(), "p".repeat(40_000));
    for name in 0..10 {
        driver.gateway("kv/put", "", &json!({ "key": STANDARD.encode(format!("{prefix}{name}")) }));
    }
    let told = driver.gateway("quorra/children", "", &json!({ "prefix": STANDARD.encode(prefix) }));
    assert_eq!((told["rows"].as_array().map(Vec::len), &told["more"]), (Some(7), &json!(true)));
    let found = driver.gateway("quorra/find", "", &json!({ "max_visited": 1 }));
    assert_eq!(found["rows"].as_array().map(Vec::len), Some(1));
}

#[test]
fn children_of_v2_are_what_a_get_would_show() {
    let mut driver = Driver::new();
    for key in ["a/A", "a/_hidden", "a/b/c", "a/b.x", "other/x"] {
        ask(&mut driver, &format!("PUT /v2/keys/{key}?value=1"), "", "");
    }
    let below = |prefix: &str| json!({ "tree": "v2", "prefix": prefix.as_bytes() });
    assert_eq!(driver.level("", below("")), names(&["a/", "other/"]));
    assert_eq!(driver.level("", below("/a/A")), names(&[]));
    assert_eq!(driver.level("", json!({ "tree": "v2", "revision": 1 })), Err(json!(3)));
    driver.guard_v2();
    let bob = basic("bob", "b");
    assert_eq!(driver.level(&bob, below("/a/")), names(&["A", "b/", "b.x"]));
    for (login, prefix, code) in [
        (&*bob, "/other/", 7),
        (&bob, "/a/../other/", 7),
        ("", "/a/", 7),
        (&basic("bob", "guessed"), "/a/", 3),
        ("Authorization: token\r\n", "/a/", 3),
    ] {
        assert_eq!(driver.level(login, below(prefix)), Err(json!(code)), "{login} {prefix}");
    }
    driver.host.options.v2 = false;
    assert_eq!(driver.level(&bob, below("/a/")), Err(json!(9)));
}

/// While only v2 authentication is enabled, `top` must not leak the names of v2 keys.
#[test]
fn top_names_keys_of_v2_to_its_root_alone() {
    let mut driver = Driver::new();
    driver.guard_v2();
    for login in ["", &basic("bob", "b")] {
        for path in ["quorra/top", "quorra/clustertop"] {
            assert_eq!(driver.gateway(path, login, &json!({ "by": "key" }))["code"], 7);
        }
    }
    driver.look(C, "top", &basic("root", "r"), r#"{"by":"key"}"#);
    ask(&mut driver, "PUT /v2/keys/secret?value=1", &basic("root", "r"), "");
    (0..15).for_each(|_| driver.run(SECOND / 10));
    assert_eq!(driver.lines(C)[0]["rows"][0]["name"], STANDARD.encode("/secret"));
}

/// A `Top` request measures the load for up to a minute, so authorizing its caller only at the start is not
/// enough.
#[test]
fn top_ends_with_its_callers_rights() {
    let mut driver = Driver::new();
    driver.look(C, "top", "", "{}");
    driver.run(SECOND / 10);
    driver.guard_v3();
    (0..15).for_each(|_| driver.run(SECOND / 10));
    assert_eq!(driver.lines(C)[0]["message"], "etcdserver: user name is empty");
}

#[test]
fn top_counts_a_login_for_its_user() {
    let mut driver = Driver::new();
    let [root, _] = driver.guard_v3();
    driver.look(C, "top", &root, r#"{"by":"client"}"#);
    driver.gateway("auth/authenticate", "", &json!({ "name": "ann", "password": "p" }));
    (0..15).for_each(|_| driver.run(SECOND / 10));
    let rows = &driver.lines(C)[0]["rows"];
    assert_eq!((&rows[0]["name"], &rows[1]), (&json!(STANDARD.encode("ann")), &Value::Null));
}

#[test]
fn a_session_names_only_an_authenticated_user() {
    let mut driver = Driver::new();
    driver.host = driver.host.with_settings(vec!["ui-cluster-name=a=b".into()]);
    let open = driver.gateway("quorra/session", &basic("ann", "guess"), &json!({}));
    assert_eq!([&open["user"], &open["cluster_name"]], ["", "a=b"]);
    let [_, token] = driver.guard_v3();
    for (login, user) in [
        (token, Some("ann")),
        (basic("ann", "p"), Some("ann")),
        (basic("ann", "guess"), None),
        (String::new(), None),
    ] {
        assert_eq!(driver.gateway("quorra/session", &login, &json!({}))["user"].as_str(), user);
    }
}
