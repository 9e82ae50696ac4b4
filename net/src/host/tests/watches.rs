//! v3 watches, and their effect on other clients. The tests use the gateway, whose responses are text.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorra_core::replica::{Job, JobResult, Password};

use super::*;

/// A call of the v3 API as JSON.
pub(super) fn post(path: &str, body: &str) -> String {
    let length = body.len();
    format!("POST /v3/{path} HTTP/1.1\r\nHost: h\r\nContent-Length: {length}\r\n\r\n{body}")
}

/// The lines of a watch's answer, without the fields that are the same in all.
fn lines(answer: &str) -> Vec<String> {
    let (head, mut rest) = answer.split_once("\r\n\r\n").unwrap_or(("", answer));
    assert!(head.is_empty() || head.contains("Transfer-Encoding: chunked"), "{head}");
    let mut content = String::new();
    while let Some((size, behind)) = rest.split_once("\r\n") {
        let size = usize::from_str_radix(size, 16).expect("it is hexadecimal");
        let piece = &behind[..size];
        assert!(piece.matches('\n').count() < 2, "some clients take a chunk for a document");
        content.push_str(piece);
        rest = behind[size..].strip_prefix("\r\n").expect("a chunk ends");
    }
    let behind_header = |line: &str| {
        let (_, term) = line.split_once("\"raft_term\":").expect("an answer has a header");
        term.split_once('}').expect("it ends").1.to_owned()
    };
    content.lines().map(behind_header).collect()
}

const WATCH: &str = r#"{"create_request":{"key":"YQ==","range_end":"Yg=="}}"#;

/// A response's header must not name a revision whose events are still to be sent. A client that resumes
/// after the header's revision would lose those events.
#[test]
fn a_header_does_not_pass_events_that_are_still_to_come() {
    let mut driver = Driver::new();
    driver.open(C);
    let put = format!(r#"{{"key":"YQ==","value":"{}"}}"#, STANDARD.encode([0; 3_000]));
    for _ in 0..100 {
        driver.send(C, post("kv/put", &put).as_bytes());
        driver.settle();
    }
    let id = ConnectionId(2);
    driver.open(id);
    let watch = r#"{"create_request":{"key":"YQ==","start_revision":2}}"#;
    driver.send(id, post("watch", watch).as_bytes());
    driver.settle();
    let text = driver.text(id);
    let responses = text.lines().filter(|line| line.contains("events")).map(|line| {
        let response: serde_json::Value = serde_json::from_str(line).expect("it is JSON");
        let last = response["result"]["events"].as_array().and_then(|events| events.last());
        let last = &last.expect("it has events")["kv"]["mod_revision"];
        assert_eq!(&response["result"]["header"]["revision"], last);
        last.clone()
    });
    let revisions = Vec::from_iter(responses);
    assert!(revisions.len() > 2 && revisions.ends_with(&["101".into()]), "{revisions:?}");
}

#[test]
fn a_watch_says_nothing_before_it_has_something_to_say() {
    let mut driver = Driver::new();
    let writer = ConnectionId(2);
    driver.open(C);
    driver.open(writer);
    driver.send(C, post("watch", r#"{"progress_request":{}}"#).as_bytes());
    driver.settle();
    assert_eq!(driver.text(C), "", "not even a status");
    driver.input(Input::Closed(C));
    let id = ConnectionId(4);
    driver.open(id);
    driver.send(id, post("watch", WATCH).as_bytes());
    driver.settle();
    assert_eq!(lines(&driver.text(id)), [r#","created":true}}"#]);
    driver.send(writer, post("kv/put", r#"{"key":"YWE=","value":"MQ=="}"#).as_bytes());
    driver.send(writer, post("kv/put", r#"{"key":"Yg==","value":"MQ=="}"#).as_bytes());
    driver.send(writer, post("kv/deleterange", r#"{"key":"YWE="}"#).as_bytes());
    driver.settle();
    let put =
        r#"{"key":"YWE=","create_revision":"2","mod_revision":"2","version":"1","value":"MQ=="}"#;
    let expected = [
        format!(r#","events":[{{"kv":{put}}}]}}}}"#),
        r#","events":[{"type":"DELETE","kv":{"key":"YWE=","mod_revision":"4"}}]}}"#.to_owned(),
    ];
    assert_eq!(lines(&driver.text(id)), expected);
}

/// Clients keep all their watches on one stream, so refusing one for lack of memory must not end
/// the stream.
#[test]
fn a_watch_that_is_refused_ends_no_other() {
    let mut driver = Driver::new();
    driver.open(C);
    let (short, enough) = ((1_001, 1_000), (1, 1_000));
    let mut expected = Vec::new();
    for (resident_bytes, bytes_max) in [short, enough, short, enough] {
        driver.input(Input::Memory { resident_bytes, bytes_max });
        let is_refused = resident_bytes > bytes_max;
        expected.push(is_refused);
        let id = ConnectionId(10 + expected.len() as u64);
        driver.open(id);
        driver.send(id, post("watch", &[WATCH, WATCH].concat()).as_bytes());
        driver.settle();
        let told = lines(&driver.text(id));
        let refused = told.iter().filter(|line| line.contains("too many requests")).count();
        assert_eq!((told.len(), refused), (2, if is_refused { 2 } else { 0 }), "{told:?}");
        driver.input(Input::Closed(id));
    }
}

/// A watch is a cursor into the history, so nothing is queued for a slow client, and it stays connected.
#[test]
fn a_watcher_that_reads_slowly_costs_nothing_and_misses_nothing() {
    let mut driver = Driver::new();
    let writer = ConnectionId(2);
    driver.open(C);
    driver.open(writer);
    driver.send(C, post("watch", WATCH).as_bytes());
    driver.settle();
    driver.takes = false;
    let value = "A".repeat(4_000);
    for _ in 0..1_000 {
        let body = format!(r#"{{"key":"YQ==","value":"{value}"}}"#);
        driver.send(writer, post("kv/put", &body).as_bytes());
        driver.settle();
        driver.take(writer, usize::MAX);
        assert!(driver.text(writer).starts_with("HTTP/1.1 200"), "writers do not wait for him");
    }
    assert!(driver.host.output(C).len() < 256 << 10, "what waits is little");
    assert!(driver.closed.is_empty());
    while !driver.host.output(C).is_empty() {
        driver.take(C, 50_000);
        driver.settle();
    }
    let told = lines(&driver.text(C)).concat();
    let versions: Vec<_> = told.split("\"version\":\"").skip(1).collect();
    assert_eq!(versions.len(), 1_000);
    for (number, version) in versions.iter().enumerate() {
        assert!(version.starts_with(&format!("{}\"", number + 1)), "in order, and once");
    }
}

#[test]
fn a_compaction_does_not_cancel_a_slow_watch_that_has_read_all_its_events() {
    let mut driver = Driver::new();
    let writer = ConnectionId(2);
    driver.open(C);
    driver.open(writer);
    driver.send(C, post("watch", WATCH).as_bytes());
    driver.settle();
    driver.takes = false;
    let call = |driver: &mut Driver, path, body: &str| {
        driver.send(writer, post(path, body).as_bytes());
        driver.settle();
        driver.take(writer, usize::MAX);
        assert!(driver.text(writer).starts_with("HTTP/1.1 200"), "{path}");
    };
    // Revisions 2 and 3 each fill the connection. Revisions 4 to 6 change another key.
    let large = format!(r#"{{"key":"YQ==","value":"{}"}}"#, "A".repeat(400_000));
    (0..2).for_each(|_| call(&mut driver, "kv/put", &large));
    (0..3).for_each(|_| call(&mut driver, "kv/put", r#"{"key":"Yg=="}"#));
    let mut received = String::new();
    while !received.contains(r#""mod_revision":"3""#) {
        assert!(!driver.host.output(C).is_empty());
        driver.take(C, 20_000);
        driver.settle();
        received += &driver.text(C);
    }
    call(&mut driver, "kv/compaction", r#"{"revision":6,"physical":true}"#);
    call(&mut driver, "kv/put", r#"{"key":"YQ=="}"#);
    while !driver.host.output(C).is_empty() {
        driver.take(C, usize::MAX);
        driver.settle();
    }
    received += &driver.text(C);
    assert!(!received.contains("canceled") && received.contains(r#""mod_revision":"7""#));
}

#[test]
fn a_watcher_that_vanishes_leaves_nothing_behind() {
    let mut driver = Driver::new();
    for closes in [true, false] {
        let id = ConnectionId(if closes { 0 } else { 2 });
        driver.open(id);
        driver.send(id, post("watch", &WATCH.repeat(3)).as_bytes());
        driver.settle();
        assert_eq!(lines(&driver.text(id)).len(), 3);
        assert_eq!(driver.host.replica.state().v3().watchers(), 3);
        driver.input(if closes { Input::Closed(id) } else { Input::HalfClosed(id) });
        driver.settle();
        assert_eq!(driver.host.replica.state().v3().watchers(), 0);
    }
    assert!(driver.host.owners.is_empty() && driver.host.call_deadlines.is_empty());
}

#[test]
fn a_watch_without_events_is_told_how_far_it_has_come() {
    let mut driver = Driver::new();
    let writer = ConnectionId(2);
    driver.open(C);
    driver.open(writer);
    let notified = r#"{"create_request":{"key":"YQ==","progress_notify":true,"watch_id":7}}"#;
    driver.send(C, post("watch", &(WATCH.to_owned() + notified)).as_bytes());
    driver.settle();
    driver.send(writer, post("kv/put", r#"{"key":"Yg=="}"#).as_bytes());
    driver.settle();
    driver.text(C);
    for _ in 0..2 {
        driver.run(Duration::from_secs(700));
        let text = driver.text(C);
        assert!(text.contains("\"revision\":\"2\""), "{text}");
        assert_eq!(lines(&text), [r#","watch_id":"7"}}"#]);
    }
    driver.send(writer, post("kv/put", r#"{"key":"YQ=="}"#).as_bytes());
    driver.settle();
    driver.text(C);
    driver.run(Duration::from_secs(700));
    assert_eq!(driver.text(C), "", "its event has told it");
}

/// A stream with a hundred thousand watches must not queue all their progress notifications at once.
#[test]
fn many_watches_are_told_how_far_they_have_come_a_few_at_a_time() {
    const WATCHES: usize = 2_500;
    let mut driver = Driver::new();
    driver.open(C);
    let notified = r#"{"create_request":{"key":"YQ==","progress_notify":true}}"#;
    driver.send(C, post("watch", &notified.repeat(WATCHES)).as_bytes());
    driver.settle();
    assert_eq!(lines(&driver.text(C)).len(), WATCHES);
    driver.run(Duration::from_secs(660));
    let mut told = lines(&driver.text(C));
    assert!((1..=1_000).contains(&told.len()), "{}", told.len());
    for _ in 0..10 {
        driver.run(Duration::from_millis(100));
        told.extend(lines(&driver.text(C)));
    }
    assert_eq!(told.len(), WATCHES);
    told.sort_unstable();
    told.dedup();
    assert_eq!(told.len(), WATCHES, "each is told once");
}

/// A deletion of a million keys would take too much memory and time if it were encoded at once.
#[test]
fn what_a_large_removal_tells_comes_in_parts() {
    let mut driver = Driver::new();
    let writer = ConnectionId(2);
    driver.open(C);
    driver.open(writer);
    for key in 0..300 {
        let key = STANDARD.encode(format!("a{key:010000}"));
        driver.send(writer, post("kv/put", &format!(r#"{{"key":"{key}"}}"#)).as_bytes());
        driver.settle();
    }
    let watch = WATCH.replace("}}", r#","fragment":true}}"#);
    driver.send(C, post("watch", &watch.repeat(2)).as_bytes());
    driver.settle();
    driver.text(C);
    driver.send(writer, post("kv/deleterange", r#"{"key":"YQ==","range_end":"Yg=="}"#).as_bytes());
    driver.settle();
    let told = lines(&driver.text(C));
    let (first, second) = told.split_at(told.len() / 2);
    assert!(first.len() > 1);
    for (number, told) in [first, second].into_iter().enumerate() {
        let last = told.len() - 1;
        for (place, line) in told.iter().enumerate() {
            assert_eq!(line.contains("\"fragment\":true"), place < last, "{line}");
            assert_eq!(line.contains("\"watch_id\":\"1\""), number == 1, "nothing comes between");
        }
        let events: String = told.concat();
        assert_eq!(events.matches("DELETE").count(), 300);
    }
}

/// Calls of the v3 API, each on a connection of its own.
struct Caller {
    driver: Driver,
    connections: u64,
}

impl Caller {
    fn ask(&mut self, token: &str, path: &str, body: &str) -> (ConnectionId, String) {
        self.connections += 1;
        let id = ConnectionId(self.connections);
        self.driver.open(id);
        let fields = format!("Host: h\r\nAuthorization: {token}");
        self.driver.send(id, post(path, body).replace("Host: h", &fields).as_bytes());
        self.driver.settle();
        let text = self.driver.text(id);
        if path != "watch" && path != "election/observe" {
            self.driver.input(Input::Closed(id));
        }
        (id, text)
    }

    /// The token of a user whose password equals the user name.
    fn log_in(&mut self, name: &str) -> String {
        let body = format!(r#"{{"name":"{name}","password":"{name}"}}"#);
        let (_, text) = self.ask("", "auth/authenticate", &body);
        let (_, token) = text
            .split_once(r#""token":""#)
            .unwrap_or_else(|| panic!("the password is right: {text}"));
        token.split_once('"').expect("a text ends").0.to_owned()
    }
}

/// A watch is canceled when its user may no longer read the keys. This differs from etcd, where a watch
/// continues after its user has lost the permission or was deleted.
#[test]
fn a_watch_ends_with_the_right_to_read_and_not_with_the_token() {
    let mut caller = Caller { driver: Driver::new(), connections: 10 };
    for (path, body) in [
        ("user/add", r#"{"name":"root","password":"root"}"#),
        ("user/grant", r#"{"user":"root","role":"root"}"#),
        ("user/add", r#"{"name":"u","password":"u"}"#),
        ("role/add", r#"{"name":"r"}"#),
        ("role/grant", r#"{"name":"r","perm":{"key":"YQ==","range_end":"Yg=="}}"#),
        ("user/grant", r#"{"user":"u","role":"r"}"#),
    ] {
        let (_, text) = caller.ask("", &format!("auth/{path}"), body);
        assert!(text.starts_with("HTTP/1.1 200"), "{path}: {text}");
    }
    let (anonymous, _) = caller.ask("", "watch", WATCH);
    caller.ask("", "auth/enable", "{}");
    let ended =
        |reason| format!(r#""canceled":true,"cancel_reason":"rpc error: code = {reason}"}}}}"#);
    let nameless = ended("InvalidArgument desc = etcdserver: user name is empty");
    let told = lines(&caller.driver.text(anonymous));
    assert_eq!(told, [format!(",{nameless}")], "he never said who he is");
    caller.driver.input(Input::Closed(anonymous));
    let user = caller.log_in("u");
    let (watcher, text) = caller.ask(&user, "watch", WATCH);
    assert_eq!(lines(&text), [r#","created":true}}"#]);
    let denied = ended("PermissionDenied desc = etcdserver: permission denied");
    let (outside, text) = caller.ask(&user, "watch", &WATCH.replace("Yg==", "Yw=="));
    assert_eq!(lines(&text), [format!(r#","watch_id":"-1","created":true,{denied}"#)]);
    caller.driver.input(Input::Closed(outside));
    caller.driver.now.monotonic = caller.driver.now.monotonic + Duration::from_secs(400);
    caller.driver.settle();
    let (_, text) = caller.ask(&user, "kv/range", r#"{"key":"YQ=="}"#);
    assert!(text.starts_with("HTTP/1.1 401"), "the token has expired: {text}");
    assert_eq!(caller.driver.text(watcher), "", "that is no matter to a watch");
    // Refusing a watch with the largest possible ID must not crash the member.
    let last = WATCH.replace("{\"key\"", "{\"watch_id\":\"9223372036854775807\",\"key\"");
    let (refused, text) = caller.ask("", "watch", &last);
    assert!(last != WATCH && text.contains("invalid auth token"), "{text}");
    caller.driver.input(Input::Closed(refused));
    let root = caller.log_in("root");
    let (_, text) = caller.ask(&root, "auth/user/revoke", r#"{"name":"u","role":"r"}"#);
    assert!(text.starts_with("HTTP/1.1 200"), "{text}");
    assert_eq!(lines(&caller.driver.text(watcher)), [format!(",{denied}")]);
}

/// A password change with no password, or with only a hash as from newer clients, must not make the
/// empty password valid.
#[test]
fn no_password_opens_an_account_that_has_only_a_hash() {
    let mut caller = Caller { driver: Driver::new(), connections: 10 };
    let JobResult::Hashed(hash) = Job::HashPassword(Password("b".into())).simulated() else {
        panic!("a password is hashed");
    };
    let hashed = format!(r#"{{"name":"b","hashedPassword":"{}"}}"#, STANDARD.encode(hash.0));
    for (path, body) in [
        ("user/add", r#"{"name":"root","password":"root"}"#),
        ("user/grant", r#"{"user":"root","role":"root"}"#),
        ("user/add", r#"{"name":"a","password":"a"}"#),
        ("user/add", r#"{"name":"b","password":"x"}"#),
        ("user/changepw", r#"{"name":"a"}"#),
        ("user/changepw", &hashed),
        ("enable", "{}"),
    ] {
        let (_, text) = caller.ask("", &format!("auth/{path}"), body);
        assert!(text.starts_with("HTTP/1.1 200"), "{path}: {text}");
    }
    for (name, password) in [("a", ""), ("a", "a"), ("b", ""), ("b", "x")] {
        let body = format!(r#"{{"name":"{name}","password":"{password}"}}"#);
        let (_, text) = caller.ask("", "auth/authenticate", &body);
        assert!(text.contains("authentication failed"), "{name}: {text}");
    }
    caller.log_in("b");
}

/// A client observes an election until after its token has expired. A change of that election's leader must
/// not crash the member then.
#[test]
fn who_observes_for_longer_than_his_token_lasts_is_told_so() {
    let mut caller = Caller { driver: Driver::new(), connections: 10 };
    for (path, body) in [
        ("user/add", r#"{"name":"root","password":"root"}"#),
        ("user/grant", r#"{"user":"root","role":"root"}"#),
        ("enable", "{}"),
    ] {
        caller.ask("", &format!("auth/{path}"), body);
    }
    let token = caller.log_in("root");
    let (observer, text) = caller.ask(&token, "election/observe", r#"{"name":"ZQ=="}"#);
    assert_eq!(text, "", "nobody leads");
    caller.driver.now.monotonic = caller.driver.now.monotonic + Duration::from_secs(400);
    caller.driver.settle();
    let token = caller.log_in("root");
    caller.ask(&token, "election/campaign", r#"{"name":"ZQ==","value":"MQ=="}"#);
    let told = caller.driver.text(observer);
    assert!(told.contains("invalid auth token"), "{told}");
}

/// A browser cannot send more of a body while it reads the response, except over a WebSocket.
#[test]
fn a_socket_carries_a_stream_both_ways() {
    let socket = |path: &str, origin: &str| {
        format!(
            "GET /v3/{path} HTTP/1.1\r\nHost: h\r\nOrigin: http://{origin}\r\nUpgrade: websocket\r\n\
             Connection: Upgrade\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: a\r\n\r\n"
        )
    };
    let message = |text: &str| {
        let length = u8::try_from(text.len()).expect("it is short");
        [&[0x81, 0x80 | length, 0, 0, 0, 0], text.as_bytes()].concat()
    };
    let mut driver = Driver::new();
    let said = |driver: &mut Driver| {
        driver.settle();
        String::from_utf8_lossy(&driver.written.remove(&C).unwrap_or_default()).into_owned()
    };
    driver.open(C);
    driver.send(C, &[socket("watch", "h").into_bytes(), message(WATCH)].concat());
    let text = said(&mut driver);
    assert!(text.starts_with("HTTP/1.1 101 ") && text.contains(r#""created":true}}"#), "{text}");
    driver.send(C, &message(r#"{"create_request":{"key":"Yg==","watch_id":"7"}}"#));
    let text = said(&mut driver);
    assert!(text.contains(r#""watch_id":"7","created":true}}"#), "{text}");
    driver.send(C, &message("{broken"));
    let writer = ConnectionId(2);
    driver.open(writer);
    driver.send(writer, post("kv/put", r#"{"key":"Yg==","value":"MQ=="}"#).as_bytes());
    assert!(said(&mut driver).contains(r#""watch_id":"7","events":[{"kv":{"key":"Yg==","#));
    driver.send(C, &message(r#"{"cancel_request":{"watch_id":"7"}}"#));
    assert!(said(&mut driver).contains(r#""watch_id":"7","canceled":true}}"#));
    driver.input(Input::Closed(C));
    driver.settle();
    assert!(driver.host.owners.is_empty());
    driver.open(C);
    let ids = [r#"{"ID":"5"}"#, r#"{"ID":"6"}"#, "{broken"].map(message).concat();
    driver.send(C, &[socket("lease/keepalive", "h").into_bytes(), ids].concat());
    let text = said(&mut driver);
    assert!(text.contains(r#""ID":"5""#) && text.contains(r#""ID":"6""#), "{text}");
    assert_eq!(driver.closed.remove(&C), Some(false));
    for (path, origin, expected) in [("kv/range", "h", r#""code":3"#), ("nope", "h", "Not Found")] {
        driver.open(C);
        driver.send(C, &[socket(path, origin).into_bytes(), message("{}")].concat());
        let text = said(&mut driver);
        assert!(text.contains(expected) && text.ends_with('\u{fffd}'), "{path} {origin}: {text}");
        assert_eq!(driver.closed.remove(&C), Some(false));
    }
    driver.open(C);
    driver.send(C, socket("watch", "elsewhere").as_bytes());
    let text = said(&mut driver);
    assert!(text.starts_with("HTTP/1.1 403") && text.contains("--cors"), "{text}");
}

/// The requests of one body take effect in order, so a progress or cancel request must find the
/// watch that was created before it.
#[test]
fn what_is_asked_behind_a_watch_finds_it_there() {
    let rows = [
        (r#"{"progress_request":{}}"#, r#""watch_id":"-1"}}"#),
        (r#"{"cancel_request":{"watch_id":"0"}}"#, r#""canceled":true}}"#),
    ];
    for (behind, expected) in rows {
        let mut driver = Driver::new();
        driver.open(C);
        driver.send(C, post("watch", &[WATCH, behind, WATCH].concat()).as_bytes());
        driver.settle();
        let created = |id: &str| format!(r#",{id}"created":true}}}}"#);
        let (first, last) = (created(""), created(r#""watch_id":"1","#));
        let lines = lines(&driver.text(C));
        assert_eq!(lines.len(), 3, "{lines:?}");
        assert!(lines.contains(&first) && lines.contains(&last), "{lines:?}");
        assert!(lines.iter().any(|line| line.ends_with(expected)), "{lines:?}");
    }
}
