//! Authorization and cross-origin checks.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::*;

/// Sends one request on a new connection, and returns the response.
pub(super) fn ask(driver: &mut Driver, line: &str, fields: &str, body: &str) -> String {
    let id = ConnectionId(1_000);
    driver.open(id);
    let length = body.len();
    let head = format!("{line} HTTP/1.1\r\nHost: h\r\n{fields}Content-Length: {length}\r\n\r\n");
    driver.send(id, (head + body).as_bytes());
    driver.settle();
    driver.input(Input::Closed(id));
    driver.text(id)
}

/// A browser submits any site's form before it checks CORS (CVE-2018-1098), so cross-origin writes
/// must be refused.
#[test]
fn a_page_of_another_site_reads_and_changes_nothing() {
    let put = r#"{"key":"YQ==","value":"YQ=="}"#;
    let rows = [
        ("PUT /v2/keys/a?value=1", "", 403),
        ("POST /v2/keys/a?value=1", "", 403),
        ("DELETE /v2/keys/a", "", 403),
        ("DELETE /v2/members/1", "", 403),
        ("PUT /v2/auth/enable", "", 403),
        ("PUT /config/local/log", "{}", 403),
        ("POST /v3/kv/put", put, 403),
        ("POST /v3beta/kv/deleterange", put, 403),
        ("POST /v3/cluster/member/remove", "{}", 403),
        ("GET /v2/keys/a", "", 404),
        ("POST /v3/kv/range", r#"{"key":"YQ=="}"#, 200),
        ("OPTIONS /v2/keys/a", "", 200),
    ];
    let mut driver = Driver::new();
    for (line, body, status) in rows {
        let text = ask(&mut driver, line, "Origin: http://site.example\r\n", body);
        assert!(text.starts_with(&format!("HTTP/1.1 {status} ")), "{line}: {text}");
    }
}

pub(super) fn basic(user: &str, password: &str) -> String {
    format!("Authorization: Basic {}\r\n", STANDARD.encode(format!("{user}:{password}")))
}

/// The v3 API must not bypass v2 authentication for membership changes.
#[test]
fn who_changes_members_through_v3_needs_the_rights_of_v2() {
    let mut driver = Driver::new();
    for (path, body) in [
        ("users/root", r#"{"user":"root","password":"r"}"#),
        ("users/bob", r#"{"user":"bob","password":"b"}"#),
        ("enable", ""),
    ] {
        let text = ask(&mut driver, &format!("PUT /v2/auth/{path}"), "", body);
        assert!(text.starts_with("HTTP/1.1 20"), "{text}");
    }
    let (root, bob, guessed) = (basic("root", "r"), basic("bob", "b"), basic("root", "b"));
    let add = r#"{"peerURLs":["http://127.0.0.1:1"],"isLearner":true}"#;
    let rows = [
        ("cluster/member/add", add, "", 400, "user name is empty"),
        ("cluster/member/add", add, &bob, 403, "permission denied"),
        ("cluster/member/add", add, &guessed, 400, "authentication failed"),
        ("cluster/member/add", add, "Authorization: x\r\n", 400, "authentication failed"),
        ("cluster/member/update", r#"{"ID":"1","peerURLs":["http://h:1"]}"#, "", 400, "empty"),
        ("cluster/member/remove", r#"{"ID":"1"}"#, "", 400, "user name is empty"),
        ("cluster/member/promote", r#"{"ID":"1"}"#, "", 400, "user name is empty"),
        ("cluster/member/remove", r#"{"ID":"1"}"#, &root, 404, "member not found"),
        ("cluster/member/list", "{}", "", 200, "members"),
        ("kv/put", r#"{"key":"YQ=="}"#, "", 200, "revision"),
        // Managing v3 users then needs the v2 role `root`, and must not crash the member.
        ("auth/role/add", r#"{"name":"r"}"#, "", 400, "user name is empty"),
        ("auth/role/add", r#"{"name":"r"}"#, &bob, 403, "permission denied"),
        ("auth/role/add", r#"{"name":"r"}"#, &root, 200, "revision"),
        ("auth/user/add", r#"{"name":"u","password":"u"}"#, &root, 200, "revision"),
    ];
    for (path, body, login, status, part) in rows {
        let text = ask(&mut driver, &format!("POST /v3/{path}"), login, body);
        let told = text.starts_with(&format!("HTTP/1.1 {status} ")) && text.contains(part);
        assert!(told, "{path} {login}: {text}");
    }
    assert_eq!(driver.host.replica().membership().members.len(), 1);
}

/// A watch must not deliver events after its permission is revoked.
#[test]
fn a_watch_ends_when_guests_may_read_no_more() {
    let mut driver = Driver::new();
    driver.open(C);
    driver.send(C, get("/v2/keys/a?wait=true&stream=true").as_bytes());
    driver.settle();
    assert!(driver.text(C).starts_with("HTTP/1.1 200 "));
    ask(&mut driver, "PUT /v2/auth/users/root", "", r#"{"user":"root","password":"r"}"#);
    ask(&mut driver, "PUT /v2/auth/enable", "", "");
    let revoke = r#"{"role":"guest","revoke":{"kv":{"read":["/*"],"write":[]}}}"#;
    let text = ask(&mut driver, "PUT /v2/auth/roles/guest", &basic("root", "r"), revoke);
    assert!(text.starts_with("HTTP/1.1 200 "), "{text}");
    assert_eq!(driver.text(C), "0\r\n\r\n", "the stream is over without a word");
}

/// When v2 authentication is enabled, an open watch continues with the permissions of the role `guest`, even
/// if its client had sent a password, because that was never checked.
///
/// Guests may read `/*`. That pattern matches the root only if it is written as `/`, so the watch must
/// remember how its key was written.
#[test]
fn a_watch_goes_on_as_a_guests_when_authentication_is_switched_on() {
    for login in [String::new(), basic("bob", "b"), "Authorization: x\r\n".to_owned()] {
        let mut driver = Driver::new();
        driver.open(C);
        let line = "GET /v2/keys/?wait=true&stream=true&recursive=true HTTP/1.1";
        driver.send(C, format!("{line}\r\nHost: h\r\n{login}\r\n").as_bytes());
        driver.settle();
        assert!(driver.text(C).starts_with("HTTP/1.1 200 "));
        for (name, password) in [("root", "r"), ("bob", "b")] {
            let body = format!(r#"{{"user":"{name}","password":"{password}"}}"#);
            ask(&mut driver, &format!("PUT /v2/auth/users/{name}"), "", &body);
        }
        ask(&mut driver, "PUT /v2/auth/enable", "", "");
        ask(&mut driver, "PUT /v2/keys/a?value=1", "", "");
        assert!(driver.text(C).contains(r#""key":"/a""#), "{login:?} hears what guests may read");
        let revoke = r#"{"role":"guest","revoke":{"kv":{"read":["/*"],"write":[]}}}"#;
        ask(&mut driver, "PUT /v2/auth/roles/guest", &basic("root", "r"), revoke);
        assert_eq!(driver.text(C), "0\r\n\r\n", "{login:?} hears no more");
    }
}

/// Scripts wait for `/health` and then look members up by name.
#[test]
fn a_member_is_not_healthy_before_the_cluster_knows_its_name() {
    let mut driver = Driver::starting(&[]);
    driver.host.publish = Publish::Asked;
    driver.open(C);
    for expected in ["HTTP/1.1 503", "HTTP/1.1 200"] {
        (0..200).for_each(|_| driver.run(Duration::from_millis(10)));
        assert!(driver.host.replica.raft().leader().is_some());
        driver.send(C, b"GET /health HTTP/1.1\r\nHost: h\r\n\r\n");
        (0..100).for_each(|_| driver.run(Duration::from_millis(10)));
        assert!(driver.text(C).starts_with(expected), "{expected}");
        driver.host.publish = Publish::Waiting(driver.now.monotonic);
    }
}

#[test]
fn the_queue_of_a_v2_watcher_counts_with_and_without_authentication() {
    let [open, secured] = [false, true].map(|is_secured| {
        let mut driver = Driver::new();
        ask(&mut driver, "PUT /v2/auth/users/root", "", r#"{"user":"root","password":"r"}"#);
        if is_secured {
            ask(&mut driver, "PUT /v2/auth/enable", "", "");
        }
        let (line, root) = ("GET /v2/keys/a?wait=true&stream=true", basic("root", "r"));
        driver.open(C);
        driver.send(C, format!("{line} HTTP/1.1\r\nHost: h\r\n{root}\r\n").as_bytes());
        driver.settle();
        let (before, writer) = (driver.host.calls_bytes, ConnectionId(2_000));
        driver.takes = false;
        driver.open(writer);
        for _ in 0..100 {
            driver.send(writer, put("a?noValueOnSuccess=true", &"x".repeat(100_000)).as_bytes());
            driver.settle();
            driver.take(writer, usize::MAX);
        }
        driver.host.calls_bytes - before
    });
    assert!(open > 1_000 && secured > 1_000, "{open} and {secured} bytes");
}
