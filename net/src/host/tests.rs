//! Tests of a single member, whose connections and disk the test simulates.

use proptest::prelude::*;
use quorra_core::identity::{ClusterId, Incarnation, MemberId};
use quorra_core::limits;
use quorra_core::raft;
use quorra_core::replica::{AutoCompaction, Bootstrap, Recovery, RecoveryStep};
use quorra_core::store::membership;
use quorra_core::time::{Duration, WallTime};

use super::*;

mod access;
mod bootstrap;
mod clients;
mod cluster;
mod cluster_views;
mod concurrency;
mod findings;
mod greed;
mod insight;
mod large_revisions;
mod listings;
mod reflection;
mod setup;
mod watches;

const URL: &str = "http://127.0.0.1:2380";
const C: ConnectionId = ConnectionId(0);

/// A `Host` (a member without I/O), and the state of the simulated I/O around it.
struct Driver {
    host: Host,
    now: Now,
    ready: bool,
    log: Vec<String>,
    stopped: bool,
    /// Whether sockets accept writes.
    takes: bool,
    written: BTreeMap<ConnectionId, Vec<u8>>,
    closed: BTreeMap<ConnectionId, bool>,
    paused: BTreeMap<ConnectionId, bool>,
    turns: usize,
}

impl Driver {
    /// A member that has finished its startup, and has published its name and client URLs.
    fn new() -> Self {
        Self::allowing(&[])
    }

    /// Like `new`, with this `--host-whitelist`. An empty list allows all hosts.
    fn allowing(hosts: &[&str]) -> Self {
        let mut driver = Self::starting(hosts);
        for _ in 0..200 {
            driver.run(Duration::from_millis(10));
        }
        assert!(driver.ready, "a single member elects itself and publishes");
        driver
    }

    /// A member whose event loop has not run yet.
    fn starting(hosts: &[&str]) -> Self {
        let host_whitelist = hosts.iter().map(|host| (*host).to_owned()).collect();
        let options = Options { host_whitelist, ..setup::options() };
        let now = Now { monotonic: Instant(1_000_000_000), wall: WallTime(0) };
        Self {
            host: Host::new(options, setup::replica(&[URL.to_owned()], 0, |_| {}), now),
            now,
            ready: false,
            log: Vec::new(),
            stopped: false,
            takes: true,
            written: BTreeMap::new(),
            closed: BTreeMap::new(),
            paused: BTreeMap::new(),
            turns: 0,
        }
    }

    fn input(&mut self, input: Input<'_>) {
        self.host.input(self.now, input);
    }

    fn open(&mut self, id: ConnectionId) {
        self.accept(id, Listener::Client, Security::Plain);
    }

    fn accept(&mut self, connection: ConnectionId, listener: Listener, security: Security) {
        self.input(Input::Accepted { connection, listener, remote: "test", security });
    }

    fn send(&mut self, id: ConnectionId, bytes: &[u8]) {
        self.input(Input::Received(id, bytes));
    }

    /// Runs the event loop until it is idle, without advancing the clock.
    fn settle(&mut self) {
        for _ in 0..1_000 {
            if !self.turn() {
                return;
            }
        }
        panic!("a host at rest asks for no more turns");
    }

    fn run(&mut self, duration: Duration) {
        self.now.monotonic = self.now.monotonic + duration;
        self.now.wall.0 += i64::try_from(duration.as_nanos()).expect("a test is short");
        self.settle();
    }

    /// Runs one event-loop iteration. Returns true if another is due at once.
    fn turn(&mut self) -> bool {
        self.turns += 1;
        if self.host.deadline() <= self.now.monotonic {
            self.input(Input::Tick);
        }
        self.input(Input::Flush);
        let mut answered = false;
        while let Some(action) = self.host.next_action() {
            answered |= matches!(action, Action::Disk(..) | Action::Job(..));
            self.perform(action);
        }
        self.host.check();
        !self.stopped && (answered || self.host.deadline() <= self.now.monotonic)
    }

    fn perform(&mut self, action: Action) {
        match action {
            Action::Write(id) if self.takes => self.take(id, usize::MAX),
            Action::Disk(lane, ticket, _) => self.input(Input::Durable(lane, ticket)),
            Action::Pause(id, paused) => drop(self.paused.insert(id, paused)),
            Action::Close { connection, at_once } => {
                self.closed.insert(connection, at_once);
            }
            Action::Ready => self.ready = true,
            Action::Stop(_) => self.stopped = true,
            Action::Job(id, job) => self.input(Input::Job(id, job.simulated())),
            Action::Read(..) | Action::Connect(..) => {
                panic!("a member alone needs no {action:?}")
            }
            Action::Log(_, line) => self.log.push(line),
            Action::Event(event) => self.log.push(event.to_string()),
            Action::Write(_) | Action::Notice(_) => {}
            Action::LogLevel(_) | Action::Trace(_) | Action::Measure => {}
        }
    }

    /// Writes up to `most` bytes to the socket, including output that is produced meanwhile.
    fn take(&mut self, id: ConnectionId, most: usize) {
        let mut left = most;
        while left > 0 {
            let output = self.host.output(id);
            let count = output.len().min(left);
            if count == 0 {
                return;
            }
            self.written.entry(id).or_default().extend_from_slice(&output[..count]);
            self.host.written(self.now, id, count);
            left -= count;
        }
    }

    fn text(&mut self, id: ConnectionId) -> String {
        String::from_utf8(self.written.remove(&id).unwrap_or_default()).expect("answers are text")
    }
}

fn put(key: &str, value: &str) -> String {
    let body = format!("value={value}");
    format!(
        "PUT /v2/keys/{key} HTTP/1.1\r\nHost: h\r\nContent-Length: {}\r\n\
         Content-Type: application/x-www-form-urlencoded\r\n\r\n{body}",
        body.len()
    )
}

fn get(target: &str) -> String {
    format!("GET {target} HTTP/1.1\r\nHost: h\r\n\r\n")
}

#[test]
fn the_log_says_in_etcds_words_that_a_member_serves() {
    let published = "published local member to cluster through raft";
    let mut told = Driver::new().log;
    told.retain(|line| !line.starts_with("elected leader") && !line.contains("format level"));
    told.sort();
    assert!(told.pop().is_some_and(|line| line.starts_with("this member belongs to history")));
    assert_eq!(told, ["enabled capabilities for version 3.7", published], "each is told once");
}

/// A member must report a version even between its election and the decision on the cluster version.
#[test]
fn a_new_cluster_has_a_version_with_its_first_answer() {
    let mut driver = Driver::starting(&[]);
    driver.host.startup_gate = StartupGate::Open;
    let requests = watches::post("maintenance/downgrade", r#"{"version":"3.6"}"#)
        + &watches::post("maintenance/status", "{}");
    driver.open(C);
    driver.send(C, requests.as_bytes());
    let mut text = String::new();
    while !text.contains("raftIndex") {
        driver.now.monotonic = driver.now.monotonic + Duration::from_millis(1);
        driver.turn();
        text += &driver.text(C);
    }
    assert!(text.contains(r#""version":"3.7"}"#), "{text}");
    assert!(text.contains(r#""storageVersion":"3.7.0""#), "{text}");
}

/// After a client's first successful request, the member must be healthy and published, and have a
/// cluster version, even with a slow disk.
#[test]
fn the_first_answer_comes_when_the_start_is_complete() {
    for first in [get("/health"), get("/v2/keys"), watches::post("kv/put", r#"{"key":"YQ=="}"#)] {
        let mut driver = Driver::starting(&[]);
        driver.host.publish = Publish::Asked;
        driver.open(C);
        (0..200).for_each(|_| driver.run(Duration::from_millis(10)));
        driver.host.publish = Publish::Waiting(driver.now.monotonic + Duration::from_millis(500));
        assert!(!driver.ready);
        driver.send(C, (first + &get("/v2/members")).as_bytes());
        driver.run(Duration::from_millis(499));
        assert_eq!(driver.text(C), "");
        driver.run(Duration::from_millis(1));
        let text = driver.text(C);
        assert!(text.starts_with("HTTP/1.1 200") && !text.contains(r#""name":"""#), "{text}");
        assert!(text.contains(r#""members":["#), "{text}");
    }
}

#[test]
fn a_start_that_is_never_complete_holds_up_reads_once() {
    let mut driver = Driver::starting(&[]);
    driver.host.publish = Publish::Asked;
    driver.open(C);
    (0..200).for_each(|_| driver.run(Duration::from_millis(10)));
    for wait in [Duration::from_secs(1), Duration::ZERO] {
        driver.send(C, watches::post("kv/range", r#"{"key":"YQ=="}"#).as_bytes());
        driver.settle();
        driver.run(wait);
        assert!(driver.text(C).starts_with("HTTP/1.1 200"), "after {wait:?}");
    }
}

#[test]
fn a_member_alone_serves_what_was_written() {
    let mut driver = Driver::new();
    driver.open(C);
    driver.send(C, (put("a", "1") + &get("/v2/keys/a") + &get("/health")).as_bytes());
    driver.settle();
    let text = driver.text(C);
    assert_eq!(text.matches("HTTP/1.1 201 Created\r\n").count(), 1, "{text}");
    assert!(
        text.contains("{\"action\":\"get\",\"node\":{\"key\":\"/a\",\"value\":\"1\""),
        "{text}"
    );
    assert!(text.ends_with("{\"health\":\"true\"}"), "{text}");
}

#[test]
fn what_is_no_request_is_refused_before_anything_else_is_looked_at() {
    let mut driver = Driver::new();
    driver.open(C);
    let options = |path: &str| format!("OPTIONS {path} HTTP/1.1\r\nHost: h\r\n\r\n");
    driver.send(C, (options("/none") + &options("/%zz") + &get("/v3?a")).as_bytes());
    driver.send(C, get("/v2/auth/users?a=%zz").as_bytes());
    driver.settle();
    let text = driver.text(C);
    let statuses: Vec<_> = text.split("HTTP/1.1 ").skip(1).map(|answer| &answer[..3]).collect();
    assert_eq!(statuses, ["200", "400", "307", "500"], "{text}");
    assert!(text.contains("\r\nLocation: /v3/?a\r\n"), "{text}");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn any_split_of_a_connections_bytes_gives_the_same_answers(
        cuts in proptest::collection::vec(1_usize..60, 1..20),
    ) {
        let input = put("a", "1") + &get("/v2/keys/a") + &get("/version") + &get("/nope");
        let mut answers = Vec::new();
        for cuts in [&cuts[..], &[]] {
            let mut driver = Driver::new();
            driver.open(C);
            let mut rest = input.as_bytes();
            for cut in cuts {
                let (piece, behind) = rest.split_at((*cut).min(rest.len()));
                rest = behind;
                if !piece.is_empty() {
                    driver.send(C, piece);
                    driver.settle();
                }
            }
            if !rest.is_empty() {
                driver.send(C, rest);
            }
            driver.settle();
            answers.push(driver.text(C));
        }
        prop_assert_eq!(&answers[0], &answers[1]);
    }
}

#[test]
fn a_client_that_vanishes_leaves_nothing_behind() {
    let mut driver = Driver::new();
    let timers = driver.host.clients.timers.len();
    for (round, request) in [
        get("/v2/keys/w?wait=true"),
        get("/v2/keys/w?wait=true&stream=true&recursive=true"),
        put("x", "1"),
        get("/health"),
        "PUT /v2/keys/half HTTP/1.1\r\nHost: h\r\nContent-Le".to_owned(),
    ]
    .iter()
    .enumerate()
    {
        let id = ConnectionId(round as u64 * 2);
        driver.open(id);
        driver.send(id, request.as_bytes());
        driver.input(Input::Closed(id));
        driver.settle();
    }
    assert!(driver.host.clients.connections.is_empty());
    assert!(driver.host.owners.is_empty(), "{:?}", driver.host.owners);
    assert!(driver.host.call_deadlines.is_empty());
    assert_eq!(driver.host.clients.timers.len(), timers);
    driver.open(ConnectionId(100));
    driver.send(ConnectionId(100), get("/v2/stats/store").as_bytes());
    driver.settle();
    let text = driver.text(ConnectionId(100));
    assert!(text.contains("\"watchers\":0"), "{text}");
}

#[test]
fn a_watcher_that_half_closes_has_left_and_a_reader_has_not() {
    let mut driver = Driver::new();
    driver.open(C);
    driver.send(C, get("/v2/keys/w?wait=true").as_bytes());
    driver.settle();
    driver.input(Input::HalfClosed(C));
    driver.settle();
    assert_eq!(driver.closed.get(&C), Some(&false));
    let reader = ConnectionId(2);
    driver.open(reader);
    driver.send(reader, put("x", "1").as_bytes());
    driver.input(Input::HalfClosed(reader));
    driver.settle();
    assert!(driver.text(reader).starts_with("HTTP/1.1 201 "));
    assert_eq!(driver.closed.get(&reader), Some(&false));
    assert!(driver.host.clients.connections.is_empty() && driver.host.owners.is_empty());
}

/// A client pipelines writes and a request for `/metrics`, and then half-closes its connection. All of them
/// must still be executed and get responses.
#[test]
fn what_came_before_a_half_close_is_done_and_answered() {
    let mut driver = Driver::new();
    driver.open(C);
    let puts: String = (0..100).map(|number| put(&format!("half{number}"), "1")).collect();
    driver.send(C, (puts + &get("/metrics")).as_bytes());
    driver.input(Input::HalfClosed(C));
    driver.settle();
    assert_eq!(driver.text(C).matches("HTTP/1.1 201 ").count(), 100);
    assert_eq!(driver.closed.get(&C), None, "the process is being measured");
    driver.input(Input::Measured(Box::default()));
    driver.settle();
    assert!(driver.text(C).starts_with("HTTP/1.1 200 "));
    assert_eq!(driver.closed.get(&C), Some(&false));
    assert!(driver.host.clients.connections.is_empty() && driver.host.owners.is_empty());
}

/// As in etcd, a streaming watch that starts in the history gets one event and then nothing. It is
/// no longer a registered watcher, but its connection must still close when its client leaves.
#[test]
fn a_stream_that_hears_no_more_goes_with_its_client() {
    let mut driver = Driver::new();
    driver.open(C);
    driver.send(C, put("w", "1").as_bytes());
    driver.send(C, get("/v2/keys/w?wait=true&stream=true&waitIndex=1").as_bytes());
    driver.settle();
    assert!(driver.text(C).contains("\"action\":\"set\""), "it hears the past");
    assert_eq!(driver.closed.get(&C), None, "the stream stays open, silent");
    driver.input(Input::HalfClosed(C));
    driver.settle();
    assert_eq!(driver.closed.get(&C), Some(&false));
    assert!(driver.host.clients.connections.is_empty() && driver.host.owners.is_empty());
}

#[test]
fn a_long_poll_is_answered_by_another_connections_write() {
    let mut driver = Driver::new();
    driver.open(C);
    driver.send(C, get("/v2/keys/w?wait=true").as_bytes());
    driver.settle();
    assert!(driver.text(C).ends_with("Transfer-Encoding: chunked\r\n\r\n"), "the head goes early");
    driver.open(ConnectionId(2));
    driver.send(ConnectionId(2), put("w", "1").as_bytes());
    driver.settle();
    let text = driver.text(C);
    assert!(text.contains("\"value\":\"1\"") && text.ends_with("0\r\n\r\n"), "{text}");
    driver.send(C, get("/version").as_bytes());
    driver.settle();
    assert!(driver.text(C).starts_with("HTTP/1.1 200 "), "the connection can be used again");
}

#[test]
fn one_connection_cannot_take_a_whole_turn() {
    let mut driver = Driver::new();
    driver.open(C);
    driver.send(C, get("/version").repeat(300).as_bytes());
    let turns = driver.turns;
    driver.turn();
    let first = driver.text(C).matches("HTTP/1.1 200 ").count();
    assert!(first > 0 && first < 300, "{first}");
    driver.settle();
    assert!(driver.turns > turns + 1);
    assert_eq!(first + driver.text(C).matches("HTTP/1.1 200 ").count(), 300);
}

#[test]
fn a_client_that_does_not_read_is_read_no_further() {
    let mut driver = Driver::new();
    driver.open(C);
    driver.send(C, put("big", &"x".repeat(30_000)).as_bytes());
    driver.settle();
    driver.text(C);
    driver.takes = false;
    driver.send(C, get("/v2/keys/big").repeat(100).as_bytes());
    driver.settle();
    assert_eq!(driver.paused.get(&C), Some(&true));
    assert!(driver.host.output(C).len() < 2 << 20, "what waits is bounded");
    driver.takes = true;
    driver.take(C, usize::MAX);
    driver.settle();
    assert_eq!(driver.paused.get(&C), Some(&false));
    assert_eq!(driver.text(C).matches("HTTP/1.1 200 ").count(), 100);
}

#[test]
fn who_sends_or_reads_too_slowly_is_given_up_and_who_is_idle_is_not() {
    let mut driver = Driver::new();
    let (idle, sender, reader) = (ConnectionId(0), ConnectionId(2), ConnectionId(4));
    [idle, sender, reader].into_iter().for_each(|id| driver.open(id));
    driver.send(sender, b"GET / HTTP/1.1\r\nHo");
    driver.takes = false;
    driver.send(reader, get("/version").as_bytes());
    driver.settle();
    driver.run(Duration::from_secs(31));
    assert!(driver.host.output(sender).starts_with(b"HTTP/1.1 408 "));
    driver.run(Duration::from_secs(31));
    assert_eq!(driver.closed.get(&reader), Some(&true));
    driver.run(Duration::from_secs(3_600));
    assert_eq!(driver.closed.get(&idle), None);
    assert_eq!(driver.host.clients.connections.len(), 1);
}

/// Above its memory limit, a member rejects writes that add data until something is deleted.
#[test]
fn a_member_without_memory_serves_reads_and_deletions() {
    let mut driver = Driver::new();
    let statuses = |driver: &mut Driver, requests: &[String]| {
        driver.send(C, requests.concat().as_bytes());
        driver.settle();
        let text = driver.text(C);
        text.split("HTTP/1.1 ").skip(1).map(|it| it[..3].to_owned()).collect::<Vec<_>>()
    };
    let delete = "DELETE /v2/keys/a HTTP/1.1\r\nHost: h\r\n\r\n".to_owned();
    let txn = |op: &str| {
        let body = format!("{{\"success\":[{{{op}}}]}}");
        let length = body.len();
        format!("POST /v3/kv/txn HTTP/1.1\r\nHost: h\r\nContent-Length: {length}\r\n\r\n{body}")
    };
    let (put_v3, delete_v3) =
        ("\"requestPut\":{\"key\":\"YQ==\"}", "\"requestDeleteRange\":{\"key\":\"YQ==\"}");
    driver.open(C);
    assert_eq!(statuses(&mut driver, &[put("a", &"x".repeat(100_000))]), ["201"]);
    driver.input(Input::Memory { resident_bytes: 1_001, bytes_max: 1_000 });
    let short = [put("b", "1"), get("/v2/keys/a?wait=true"), txn(put_v3), txn(delete_v3)];
    assert_eq!(statuses(&mut driver, &short), ["500", "500", "429", "200"]);
    // A large body must be read and refused, instead of waiting forever for buffer room.
    for piece in put("b", &"x".repeat(300_000)).as_bytes().chunks(60_000) {
        assert_ne!(driver.paused.get(&C), Some(&true));
        driver.send(C, piece);
        driver.settle();
    }
    assert!(driver.text(C).starts_with("HTTP/1.1 500 "));
    assert_eq!(statuses(&mut driver, &[get("/v2/keys/a"), delete]), ["200", "200"]);
    driver.input(Input::Memory { resident_bytes: 1_001, bytes_max: 1_000 });
    assert_eq!(statuses(&mut driver, &[put("b", "1"), txn(put_v3)]), ["201", "200"]);
}

#[test]
fn connections_beyond_the_limit_are_refused() {
    let mut driver = Driver::new();
    (0..4).for_each(|count| driver.open(ConnectionId(count * 2)));
    driver.settle();
    assert_eq!(driver.closed, [(ConnectionId(6), true)].into());
}

#[test]
fn whoever_says_nothing_to_the_peer_listener_is_sent_away() {
    let mut driver = Driver::new();
    driver.accept(C, Listener::Peer, Security::Plain);
    driver.run(Duration::from_secs(9));
    assert!(driver.closed.is_empty());
    driver.run(Duration::from_secs(1));
    assert_eq!(driver.closed, [(C, true)].into());
}

#[test]
fn a_peer_listener_answers_operators() {
    let mut driver = Driver::new();
    let peer = ConnectionId(0);
    driver.accept(peer, Listener::Peer, Security::Plain);
    let requests = get("/members") + &get("/raft/stream/message/1") + &get("/v2/keys");
    driver.send(peer, requests.as_bytes());
    driver.settle();
    let text = driver.text(peer);
    assert!(text.contains("\"peerURLs\":[\"http://127.0.0.1:2380\"]"), "{text}");
    assert!(text.contains("HTTP/1.1 412 ") && text.contains("HTTP/1.1 404 "), "{text}");
}

/// The probe of a joining Quorra member must not be logged as coming from etcd.
#[test]
fn only_etcds_members_are_warned_of() {
    for (path, warns) in [("/raft/probing", false), ("/raft/stream/message/1", true)] {
        let mut driver = Driver::new();
        driver.accept(C, Listener::Peer, Security::Plain);
        driver.send(C, get(path).as_bytes());
        driver.settle();
        assert_eq!(driver.log.iter().any(|line| line.contains("an etcd member")), warns, "{path}");
    }
}

#[test]
fn the_gateway_takes_and_refuses_what_etcds_does() {
    let urls = format!(r#"{{"peerURLs":{:?}}}"#, vec![""; 50_000]);
    let rows = [
        ("POST /v3/cluster/member/add", "", &urls[..], "HTTP/1.1 400 ", "request is too large"),
        ("POST /v3/kv/range", "", "null", "HTTP/1.1 400 ", "invalid type: null"),
        ("POST /v3/kv/range", "", "", "HTTP/1.1 400 ", "key is not provided"),
        ("GET /v3/kv/range", "", "", "HTTP/1.1 501 ", "Method Not Allowed"),
        ("POST /v3/nope", "", "", "HTTP/1.1 404 ", r#""code":5"#),
        ("POST /v3/kv/range", "", r#"{"key":"Y\nQ="}"#, "HTTP/1.1 400 ", "base64"),
        ("POST /v3/kv/range", "", r#"{"key":"Y\nR=="}"#, "HTTP/1.1 200 ", "revision"),
        ("POST /v3beta//kv/range", "", "", "HTTP/1.1 307 ", "Location: /v3/kv/range\r\n"),
        ("GET /v3?a=b", "", "", "HTTP/1.1 307 ", "Location: /v3/?a=b\r\n"),
        ("POST /v3/kv/range", "Grpc-Timeout: 1n\r\n", "{}", "HTTP/1.1 504 ", "deadline exceeded"),
        ("POST /v3/kv/range", "Grpc-Timeout: 0S\r\n", "{}", "HTTP/1.1 400 ", "key is not provided"),
        ("POST /v3/lease/keepalive", "", r#"{"ID":1}{"ID":2}"#, "HTTP/1.1 200 ", "Allow-Origin: *"),
        ("POST /v3/kv/range", "Grpc-Timeout: x\r\n", "{}", "HTTP/1.1 400 ", "grpc-timeout: x"),
        ("POST /v3/cluster/member/update", "", "{}", "HTTP/1.1 404 ", "member not found"),
    ];
    for (line, field, body, status, part) in rows {
        let mut driver = Driver::new();
        driver.open(C);
        let length = body.len();
        let head = format!("{line} HTTP/1.1\r\nHost: h\r\n{field}Content-Length: {length}\r\n\r\n");
        for piece in (head + body).as_bytes().chunks(60_000) {
            driver.send(C, piece);
            driver.settle();
        }
        let text = driver.text(C);
        assert!(text.starts_with(status) && text.contains(part), "{line} {field}{body}: {text}");
    }
}

/// As in etcd, `--host-whitelist` does not apply with TLS. It guards against DNS rebinding, which fails
/// anyway because the member's certificate is not valid for the attacker's host name.
#[test]
fn hosts_are_held_against_the_list_in_plain_text_only() {
    let mut driver = Driver::allowing(&["good"]);
    for (id, security, status) in [(0, Security::Plain, "421"), (2, Security::Tls(None), "200")] {
        let id = ConnectionId(id);
        driver.accept(id, Listener::Client, security);
        driver.send(id, get("/version").as_bytes());
        driver.settle();
        let text = driver.text(id);
        assert!(text.starts_with(&format!("HTTP/1.1 {status} ")), "{text}");
    }
}

/// At a shutdown, requests in flight get their responses, and idle connections are closed.
#[test]
fn a_member_that_goes_answers_first() {
    let mut driver = Driver::new();
    let (idle, watcher, late) = (ConnectionId(2), ConnectionId(4), ConnectionId(6));
    [C, idle, watcher].into_iter().for_each(|id| driver.open(id));
    driver.send(idle, get("/version").as_bytes());
    driver.send(watcher, get("/v2/keys/a?wait=true").as_bytes());
    driver.settle();
    driver.send(C, (put("a", "1") + &get("/version")).as_bytes());
    driver.input(Input::Stop);
    driver.open(late);
    driver.input(Input::Flush);
    assert!(!driver.stopped, "a write is under way");
    (0..25).for_each(|_| driver.run(Duration::from_millis(5)));
    assert!(driver.stopped, "a tick after its answer");
    let text = driver.text(C);
    assert!(text.starts_with("HTTP/1.1 201 ") && text.contains("\r\nConnection: close"), "{text}");
    assert_eq!(text.matches("HTTP/1.1").count(), 1, "what came behind it was not begun: {text}");
    assert_eq!((driver.closed[&idle], driver.closed[&late]), (false, true));
    assert!(!driver.log.iter().any(|line| line.contains("too many connections")));
}

#[test]
fn a_member_that_goes_waits_for_nobody_for_long() {
    let mut driver = Driver::new();
    driver.open(C);
    driver.takes = false;
    driver.send(C, get("/version").as_bytes());
    driver.input(Input::Stop);
    driver.settle();
    assert!(!driver.stopped, "a reader may be slow");
    (0..79).for_each(|_| driver.run(Duration::from_millis(5)));
    assert!(!driver.stopped);
    (0..25).for_each(|_| driver.run(Duration::from_millis(5)));
    assert!(driver.stopped);
}
