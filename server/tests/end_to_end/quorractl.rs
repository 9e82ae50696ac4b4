//! quorractl's output matches etcdctl's exactly.
//!
//! A transcript lists commands with etcdctl's output against a fresh member. `<` is the input of the next
//! command, `$` the API and the command, `>` stdout, `!` stderr and `=` the exit code. Protobuf is shown
//! field by field. quorractl must print the same.
//!
//! The v3 transcripts come from etcdctl 3.7.4 against etcd 3.7.4. If `QUORRA_ETCD=DIRECTORY` holds both
//! binaries, the transcripts are verified against them. The v2 transcripts come from etcdctl 3.4.23, and are
//! verified if it is installed. `QUORRA_RECORD=1` records the transcripts again.

use std::fmt::Write as _;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use quorra::transport::client;

use crate::binaries;
use crate::cluster::{Cluster, Member, REQUEST_TIMEOUT, wait_for};
use crate::etcdctl::{has_v2, long_timeouts};
use crate::protobuf;

/// A command of a transcript.
struct Step {
    api: String,
    command: String,
    input: String,
}

/// Values that differ between runs, each with its placeholder in a transcript.
struct Names(Vec<(String, &'static str)>);

impl Names {
    fn of(member: &Member) -> Self {
        let list = wait_for("a member that knows its name", || {
            let list = listed(member)?;
            list["members"][0]["name"].is_string().then_some(list)
        });
        let number = |value: &serde_json::Value| {
            let text = value.as_str().expect("a number of 64 bits is text");
            text.parse::<u64>().expect("an id is a number")
        };
        let mut names = Self(Vec::new());
        names.add(number(&list["members"][0]["ID"]), ["MEMBER", "MEMBER-DECIMAL"]);
        names.add(number(&list["header"]["cluster_id"]), ["CLUSTER", "CLUSTER-DECIMAL"]);
        names.0.push((member.client.address.clone(), "CLIENT"));
        names.0.push((member.peer.address.clone(), "PEER"));
        names
    }

    /// Adds placeholders for an ID in hexadecimal and in decimal.
    fn add(&mut self, id: u64, [hexadecimal, decimal]: [&'static str; 2]) {
        self.0.extend([
            (format!("{id:016x}"), hexadecimal),
            (format!("{id:x}"), hexadecimal),
            (id.to_string(), decimal),
        ]);
    }

    /// The command that a line of a transcript stands for.
    fn command(&self, line: &str) -> String {
        // The newest value wins, because a transcript refers to the lease that was granted last.
        let names = self.0.iter().rev().filter(|(_, name)| !name.ends_with("-DECIMAL"));
        names.fold(line.to_string(), |line, (own, name)| line.replace(name, own))
    }

    /// Normalizes output for a transcript, replacing the values that differ between runs.
    fn replace(&self, text: &str) -> String {
        let mut text = text.replace('\0', "\\0");
        for (own, name) in &self.0 {
            text = text.replace(own, name);
        }
        let lines = text.split_inclusive('\n').filter(|line| {
            // Drop the tools' own log lines, and the error that stty prints without a terminal.
            let logs = ["{\"level\":\"warn\"", "stty: ", "Warning: "];
            !logs.iter().any(|log| line.starts_with(log))
        });
        let times = [
            ("took = ", "\n"),
            (". took ", " \n"),
            ("\"took\":\"", "\""),
            ("\"expiration\":\"", "\""),
        ];
        let timeless = |line: &str| {
            times.iter().fold(line.to_string(), |line, (begin, ends)| without(line, begin, ends))
        };
        lines.map(timeless).collect()
    }
}

/// Replaces the text between `begin` and the next character from `ends` with `TIME`.
fn without(line: String, begin: &str, ends: &str) -> String {
    let Some(start) = line.find(begin).map(|at| at + begin.len()) else { return line };
    let Some(length) = line[start..].find(|character| ends.contains(character)) else {
        return line;
    };
    format!("{}TIME{}", &line[..start], &line[start + length..])
}

/// The members as v3's gateway lists them, which etcd has in all releases.
fn listed(member: &Member) -> Option<serde_json::Value> {
    let request = client::Request {
        method: "POST",
        path: "/v3/cluster/member/list",
        content_type: "application/json",
        body: b"{}",
    };
    let answer = client::exchange(&member.client, &request, REQUEST_TIMEOUT).ok()?;
    serde_json::from_slice(&answer.body).ok()
}

fn path(name: &str) -> PathBuf {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/end_to_end/transcripts");
    tests.join(name).with_extension("txt")
}

fn steps(transcript: &str) -> Vec<Step> {
    let mut steps = Vec::new();
    let mut input = String::new();
    for line in transcript.lines() {
        if let Some(rest) = line.strip_prefix('<') {
            input += rest.strip_prefix(' ').unwrap_or(rest);
            input.push('\n');
        } else if let Some(command) = line.strip_prefix("$ ") {
            let (api, command) = command.split_once(' ').expect("an API and a command");
            let (api, command) = (api.to_string(), command.to_string());
            steps.push(Step { api, command, input: std::mem::take(&mut input) });
        }
    }
    steps
}

/// Splits a command at spaces, except inside single quotes.
fn words(command: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    for (at, part) in command.split('\'').enumerate() {
        if at % 2 == 1 {
            words.last_mut().expect("never empty").push_str(part);
            continue;
        }
        for (at, word) in part.split(' ').enumerate() {
            if at > 0 {
                words.push(String::new());
            }
            words.last_mut().expect("never empty").push_str(word);
        }
    }
    // Keep empty words only if the command has an explicit `''`.
    let quoted = command.contains("''");
    words.into_iter().filter(|word| quoted || !word.is_empty()).collect()
}

/// Runs a step's command with `tool`, and appends its output to the transcript.
fn perform(tool: &str, step: &Step, member: &Member, names: &mut Names, transcript: &mut String) {
    let endpoint = match step.api.as_str() {
        "2" => member.client.to_string(),
        _ => member.client.address.clone(),
    };
    let tests_timeout = step.command.contains("timeout");
    let mut child = Command::new(tool)
        .env("ETCDCTL_API", &step.api)
        .args(["--endpoints", &endpoint])
        .args(long_timeouts(&step.api).iter().filter(|_| !tests_timeout))
        .args(words(&names.command(&step.command)))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the tool starts");
    let mut stdin = child.stdin.take().expect("it was piped");
    // Most commands exit without reading stdin.
    let _unread = stdin.write_all(step.input.as_bytes());
    drop(stdin);
    let output = child.wait_with_output().expect("a child can be waited for");
    let granted = String::from_utf8_lossy(&output.stdout).into_owned();
    let granted = granted.strip_prefix("lease ").and_then(|text| text.split_once(" granted"));
    if let Some(lease) = granted.and_then(|(id, _)| u64::from_str_radix(id, 16).ok()) {
        names.add(lease, ["LEASE", "LEASE-DECIMAL"]);
    }
    let stdout = match step.command.contains("-w protobuf") {
        true => protobuf::text(&output.stdout).map(String::into_bytes),
        false => None,
    };
    let mut lines = |mark, bytes: &[u8]| {
        let text = names.replace(&String::from_utf8_lossy(bytes));
        for line in text.split_inclusive('\n') {
            let line = line.strip_suffix('\n').map_or_else(|| format!("{line}\\"), str::to_string);
            transcript.push_str(format!("{mark} {line}").trim_end());
            transcript.push('\n');
        }
    };
    lines('<', step.input.as_bytes());
    lines('$', format!("{} {}\n", step.api, step.command).as_bytes());
    lines('>', stdout.as_ref().unwrap_or(&output.stdout));
    lines('!', &output.stderr);
    let code = output.status.code().expect("the tool ends by itself");
    writeln!(transcript, "= {code}\n").expect("a string takes all text");
}

/// Starts a fresh member whose IDs have full length. IDs are printed without leading zeros, so one in 16
/// would be shorter and change the width of tables.
fn start(test: &str, server: &str) -> (Cluster, Names) {
    loop {
        let mut cluster = Cluster::new(test, 1);
        cluster.members[0].start_as(server);
        cluster.members[0].wait_until_healthy();
        let names = Names::of(&cluster.members[0]);
        let (id, _) = &names.0[0];
        if !id.starts_with('0') {
            return (cluster, names);
        }
    }
}

/// Runs a transcript's commands with `tool` against a fresh member, and returns the resulting transcript.
fn played(tool: &str, server: &str, name: &str, recorded: &str) -> String {
    let test = format!("{name}-{}", tool.rsplit('/').next().unwrap_or(tool));
    let (cluster, mut names) = start(&test, server);
    let member = &cluster.members[0];
    // Startup writes consume v2 indexes, so wait until they are done.
    wait_for("the cluster's version", || {
        member.json("/version").filter(|it| it["etcdcluster"] != "not_decided")
    });
    let mut transcript = String::new();
    for step in steps(recorded) {
        // The leader lowers the cluster version some time after a downgrade is enabled, and this step prints it.
        if step.command == "downgrade cancel" && transcript.contains("Downgrade enable success") {
            wait_for("the lower cluster version", || {
                member.json("/version").filter(|it| it["etcdcluster"] == "3.6.0")
            });
        }
        perform(tool, &step, member, &mut names, &mut transcript);
    }
    transcript
}

/// Compares two transcripts command by command, so that a failure names the first command that differs.
fn assert_same(tool: &str, recorded: &str, played: &str) {
    let parts = recorded.split("\n\n").zip(played.split("\n\n"));
    for (recorded, played) in parts {
        assert_eq!(played.trim(), recorded.trim(), "what {tool} says is on the left");
    }
    assert_eq!(played.trim(), recorded.trim(), "{tool}");
}

/// Verifies the transcript against etcdctl, if available, and then against quorractl.
fn check(name: &str, original: Option<(String, String)>) {
    let path = path(name);
    let recorded = std::fs::read_to_string(&path).expect("the transcript is part of the tests");
    if let Some((etcdctl, server)) = original {
        let said = played(&etcdctl, &server, name, &recorded);
        if std::env::var_os("QUORRA_RECORD").is_some() {
            std::fs::write(&path, &said).expect("the sources can be written");
            return;
        }
        assert_same("etcdctl", &recorded, &said);
    }
    let said = played(&binaries::quorractl(), &binaries::quorra(), name, &recorded);
    assert_same("quorractl", &recorded, &said);
}

fn check_v2(name: &str) {
    // Later versions of etcdctl lack v2. The server is Quorra, so that etcd 3.4 is not needed.
    check(name, has_v2("etcdctl").then(|| ("etcdctl".to_string(), binaries::quorra())));
}

fn check_v3(name: &str) {
    let original = std::env::var("QUORRA_ETCD").ok();
    check(name, original.map(|place| (format!("{place}/etcdctl"), format!("{place}/etcd"))));
}

#[test]
fn quorractl_says_of_keys_in_v2_what_etcdctl_says() {
    check_v2("v2_keys");
}

#[test]
fn quorractl_says_of_members_in_v2_what_etcdctl_says() {
    check_v2("v2_members");
}

#[test]
fn quorractl_says_of_users_and_roles_in_v2_what_etcdctl_says() {
    check_v2("v2_auth");
}

#[test]
fn quorractl_says_of_keys_in_v3_what_etcdctl_says() {
    check_v3("v3_keys");
}

#[test]
fn quorractl_says_of_the_cluster_in_v3_what_etcdctl_says() {
    check_v3("v3_cluster");
}

#[test]
fn quorractl_says_of_users_and_roles_in_v3_what_etcdctl_says() {
    check_v3("v3_auth");
}

#[test]
fn quorractl_says_of_downgrades_what_etcdctl_says() {
    check_v3("v3_downgrade");
}

#[test]
fn quorractl_says_of_leases_what_etcdctl_says() {
    check_v3("v3_lease");
}

#[test]
fn quorractl_says_of_maintenance_what_etcdctl_says() {
    check_v3("v3_maintenance");
}

#[test]
fn quorractl_says_of_watches_what_etcdctl_says() {
    check_v3("v3_watch");
}

#[test]
fn quorractl_says_of_locks_what_etcdctl_says() {
    check_v3("v3_lock");
}

/// quorractl with a member as its endpoint.
fn quorractl(endpoints: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new(binaries::quorractl());
    command.env_remove("ETCDCTL_API").args(["--endpoints", endpoints]).args(arguments);
    command
}

/// What quorractl prints, and its exit code.
fn said(endpoints: &str, arguments: &[&str]) -> (String, String, i32) {
    let output = quorractl(endpoints, arguments).output().expect("quorractl starts");
    let text = |bytes| String::from_utf8(bytes).expect("quorractl prints text");
    let code = output.status.code().expect("quorractl ends by itself");
    (text(output.stdout), text(output.stderr), code)
}

/// Runs a quorractl watch until it has printed as much as `expected`, and then sends SIGINT.
fn watched(member: &Member, arguments: &[&str], changes: &[&[&str]], expected: &str) {
    let watchers = || member.json("/v2/stats/store").and_then(|stats| stats["watchers"].as_u64());
    let endpoint = member.client.to_string();
    let mut child =
        quorractl(&endpoint, arguments).stdout(Stdio::piped()).spawn().expect("quorractl starts");
    let mut stdout = child.stdout.take().expect("it was piped");
    let mut printed = String::new();
    for change in changes {
        wait_for("a watcher", || watchers().filter(|count| *count > 0));
        let (_, error, code) = said(&endpoint, change);
        assert_eq!((error.as_str(), code), ("", 0), "{change:?}");
        let length = expected.len().min(printed.len() + expected.len() / changes.len());
        while printed.len() < length {
            let mut byte = [0];
            stdout.read_exact(&mut byte).expect("quorractl goes on");
            printed.push(char::from(byte[0]));
        }
    }
    assert_eq!(printed, expected, "{arguments:?}");
    let sent = Command::new("kill").args(["-INT", &child.id().to_string()]).status();
    assert!(sent.is_ok_and(|status| status.success()), "SIGINT cannot be sent");
    let status = child.wait().expect("a child can be waited for");
    assert_eq!(status.code(), Some(0), "Ctrl-C ends a watch without an error");
}

#[test]
fn watches_tell_of_changes_until_they_are_interrupted() {
    let cluster = Cluster::start("quorractl-watch", 1);
    let member = &cluster.members[0];
    let changes: [&[&str]; 2] =
        [&["--api=2", "set", "/dir/key", "one"], &["--api=2", "set", "/dir/key", "two"]];
    watched(member, &["--api", "2", "watch", "-f", "/dir/key"], &changes, "one\ntwo\n");
    watched(
        member,
        &["--api=2", "watch", "--forever", "--recursive", "/dir"],
        &changes,
        "[set] /dir/key\none\n[set] /dir/key\ntwo\n",
    );
    let script = "echo $ETCD_WATCH_ACTION $ETCD_WATCH_KEY $ETCD_WATCH_VALUE";
    watched(
        member,
        &["--api=2", "exec-watch", "--recursive", "/dir", "--", "sh", "-c", script],
        &changes,
        "set /dir/key one\nset /dir/key two\n",
    );
}

#[test]
fn what_is_down_is_passed_over_and_reported() {
    let mut cluster = Cluster::start("quorractl-down", 3);
    let endpoints = cluster.endpoints();
    assert_eq!(said(&endpoints, &["put", "key", "value"]).0, "OK\n");
    cluster.members[0].kill();
    cluster.wait_for_leader();
    let down = cluster.members[0].client.clone();

    assert_eq!(
        said(&endpoints, &["--api=2", "set", "/key", "value"]),
        ("value\n".into(), String::new(), 0)
    );
    assert_eq!(said(&endpoints, &["get", "key"]), ("key\nvalue\n".into(), String::new(), 0));
    assert_eq!(said(&endpoints, &["del", "key"]), ("1\n".into(), String::new(), 0));

    let (health, _, code) = said(&endpoints, &["cluster-health"]);
    assert!(health.ends_with("cluster is degraded\n"), "{health}");
    let refused = format!(
        "on {down}: Get \"{down}/health\": dial tcp {}: connect: connection refused\n",
        down.address
    );
    assert!(health.contains(&refused), "{health}");
    assert_eq!((health.matches("got healthy result from").count(), code), (2, 5), "{health}");

    let short = ["--command-timeout", "1s"];
    let (healthy, health, code) = said(&endpoints, &[&short[..], &["endpoint", "health"]].concat());
    assert_eq!((healthy.matches(" is healthy: ").count(), code), (2, 1), "{healthy}");
    assert!(health.contains(&format!("{down} is unhealthy: ")), "{health}");
    assert!(health.ends_with("Error: unhealthy cluster\n"), "{health}");

    let (status, error, code) = said(&endpoints, &[&short[..], &["endpoint", "status"]].concat());
    assert_eq!((status.lines().count(), code), (2, 1), "{status}");
    assert!(
        error.starts_with(&format!("Failed to get the status of endpoint {down} (")),
        "{error}"
    );

    let (_, error, code) = said(&down.to_string(), &["--api=2", "ls"]);
    assert!(error.starts_with("Error:  client: etcd cluster is unavailable or misconfigured; "));
    assert_eq!(code, 2, "no connection");
    let (_, error, code) = said(&down.to_string(), &["get", "key", "--command-timeout", "300ms"]);
    let refused =
        format!("Warning: {down}: dial tcp {}: connect: connection refused", down.address);
    assert_eq!(error, format!("{refused}\nError: context deadline exceeded\n"));
    assert_eq!(code, 1);
}

#[test]
fn a_newcomers_first_two_commands_meet_and_keys_of_the_other_api_are_pointed_at() {
    let cluster = Cluster::start("quorractl-apis", 1);
    let endpoint = cluster.endpoints();
    let said = |arguments: &[&str]| said(&endpoint, arguments);
    assert_eq!(said(&["set", "/message", "Hello"]).0, "OK\n");
    assert_eq!(said(&["get", "/message"]), ("/message\nHello\n".into(), String::new(), 0));
    assert_eq!(said(&["--api", "2", "set", "/other", "there"]).0, "there\n");
    let hint = "\"/other\" exists in the v2 API. To read it, run: quorractl --api 2 get /other\n";
    assert_eq!(said(&["get", "/other"]), (String::new(), hint.into(), 0));
    let (_, error, code) = said(&["--api", "2", "get", "/message"]);
    let hint =
        "\"/message\" exists in the v3 API. To read it, run: quorractl --api 3 get /message\n";
    assert!(error.starts_with(hint) && code == 4, "{code}: {error}");
    assert_eq!(said(&["get", "/nowhere"]), (String::new(), String::new(), 0));
}

/// A long-running quorractl and its output lines.
struct Talking {
    child: std::process::Child,
    lines: std::io::Lines<BufReader<std::process::ChildStdout>>,
}

impl Talking {
    fn start(endpoints: &str, arguments: &[&str]) -> Self {
        let mut command = quorractl(endpoints, arguments);
        let piped = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut child = piped.spawn().expect("quorractl starts");
        let stdout = child.stdout.take().expect("it was piped");
        Self { child, lines: BufReader::new(stdout).lines() }
    }

    /// Reads as many lines as `expected` has, and compares them.
    fn expect(&mut self, expected: &[&str]) {
        for expected in expected {
            let line = self.lines.next().expect("quorractl goes on").expect("it prints text");
            assert_eq!(&line, expected);
        }
    }

    fn hear(&mut self, line: &str) {
        let stdin = self.child.stdin.as_mut().expect("it was piped");
        writeln!(stdin, "{line}").expect("quorractl listens");
    }

    /// Sends SIGINT, and returns the exit code.
    fn interrupt(self) -> Option<i32> {
        self.signal("-INT")
    }

    fn signal(mut self, signal: &str) -> Option<i32> {
        let sent = Command::new("kill").args([signal, &self.child.id().to_string()]).status();
        assert!(sent.is_ok_and(|status| status.success()), "{signal} cannot be sent");
        self.child.wait().expect("a child can be waited for").code()
    }
}

#[test]
fn watches_are_begun_line_by_line_and_outlive_their_member() {
    let mut cluster = Cluster::start("quorractl-watches", 3);
    let endpoints = cluster.endpoints();
    let mut watch = Talking::start(&endpoints, &["watch", "-i"]);
    watch.hear("watch a --prefix");
    watch.hear("watch b -- echo $ETCD_WATCH_KEY");
    watch.hear("progress");
    watch.expect(&["progress notify: 1"]);
    assert_eq!(said(&endpoints, &["put", "ab", "1"]).2, 0);
    watch.expect(&["PUT", "ab", "1"]);
    cluster.members[0].kill();
    cluster.wait_for_leader();
    assert_eq!(said(&endpoints, &["put", "ab", "2"]).2, 0);
    watch.expect(&["PUT", "ab", "2"]);
    assert_eq!(said(&endpoints, &["del", "ab"]).2, 0);
    watch.expect(&["DELETE", "ab", ""]);
    drop(watch.child.stdin.take());
    assert_eq!(watch.child.wait().expect("it ends").code(), Some(3), "its input has ended");
}

#[test]
fn who_comes_second_gets_the_lock_or_the_lead_when_the_first_has_gone() {
    let cluster = Cluster::start("quorractl-locks", 1);
    let endpoint = cluster.endpoints();
    let places = |name: &str| {
        let (keys, _, _) = said(&endpoint, &["get", name, "--prefix", "--keys-only"]);
        keys.split_whitespace().map(str::to_string).collect::<Vec<_>>()
    };
    let wait_for_places = |name: &str, count| {
        wait_for("places in the queue", || Some(places(name)).filter(|it| it.len() == count))
    };
    let mut first = Talking::start(&endpoint, &["lock", "l"]);
    let place = wait_for_places("l/", 1);
    first.expect(&[&place[0], ""]);
    let mut second = Talking::start(&endpoint, &["lock", "l", "--", "echo", "mine"]);
    wait_for_places("l/", 2);
    assert_eq!(first.interrupt(), Some(0));
    second.expect(&["mine"]);
    assert_eq!(second.child.wait().expect("it ends").code(), Some(0));
    assert_eq!(places("l/"), Vec::<String>::new());

    let mut one = Talking::start(&endpoint, &["elect", "e", "one"]);
    let leader = wait_for_places("e/", 1);
    one.expect(&[&leader[0], "one"]);
    let mut observer = Talking::start(&endpoint, &["elect", "-l", "e"]);
    observer.expect(&[&leader[0], "one"]);
    let mut two = Talking::start(&endpoint, &["elect", "e", "two"]);
    wait_for_places("e/", 2);
    assert_eq!(one.interrupt(), Some(0));
    let leader = wait_for_places("e/", 1);
    two.expect(&[&leader[0], "two"]);
    observer.expect(&[&leader[0], "two"]);
    assert_eq!((two.interrupt(), observer.interrupt()), (Some(0), Some(0)));
}

/// Puts `count` keys, to fill more than one page.
fn fill(endpoint: &str, prefix: &str, count: usize) {
    for chunk in (0..count).collect::<Vec<_>>().chunks(100) {
        let puts: String = chunk.iter().map(|at| format!("put {prefix}{at:05} v\n")).collect();
        let mut txn = quorractl(endpoint, &["txn"]);
        let mut child = txn.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().expect("it starts");
        let mut stdin = child.stdin.take().expect("it was piped");
        write!(stdin, "\n{puts}\n\n").expect("quorractl listens");
        assert!(child.wait().is_ok_and(|status| status.success()), "{prefix}");
    }
}

#[test]
fn long_ranges_come_in_pages_and_are_mirrored() {
    let (here, there) = (Cluster::start("mirror-here", 1), Cluster::start("mirror-there", 1));
    let (here, there) = (here.endpoints(), there.endpoints());
    fill(&here, "k", 1500);
    let keys = |endpoint: &str, arguments: &[&str]| {
        let arguments = [&["get", "--prefix", "--keys-only"], arguments].concat();
        said(endpoint, &arguments).0.split_whitespace().count()
    };
    assert_eq!(keys(&here, &["k"]), 1500);
    assert_eq!(keys(&here, &["k", "--stream"]), 1500);
    assert_eq!(keys(&here, &["k", "--limit", "1200"]), 1200);
    let (json, _, _) = said(&here, &["get", "k", "--prefix", "--limit=1200", "-w", "json"]);
    assert!(json.ends_with("\"more\":true,\"count\":1500}\n"), "{}", &json[json.len() - 100..]);

    let flags = ["make-mirror", "--prefix", "k", "--dest-prefix", "copy/", &there];
    let mirror = Talking::start(&here, &flags);
    wait_for("all keys", || (keys(&there, &["copy/"]) == 1500).then_some(()));
    assert_eq!(said(&here, &["del", "k00000"]).0, "1\n");
    assert_eq!(said(&here, &["put", "knew", "v"]).0, "OK\n");
    wait_for("the changes", || {
        let (new, _, _) = said(&there, &["get", "copy/new", "copy/00000"]);
        (said(&there, &["get", "copy/new"]).0 == "copy/new\nv\n" && new.is_empty()).then_some(())
    });
    assert_eq!(keys(&there, &["copy/"]), 1500);
    // Use SIGTERM, because a shell's background job and its children ignore SIGINT.
    assert_eq!(mirror.signal("-TERM"), None, "a signal ends it");
}

#[test]
fn a_snapshot_is_saved_whole() {
    let cluster = Cluster::start("quorractl-save", 1);
    assert_eq!(said(&cluster.endpoints(), &["put", "key", "value"]).0, "OK\n");
    let path = cluster.path().join("snapshot.db").display().to_string();
    let (saved, error, code) = said(&cluster.endpoints(), &["snapshot", "save", &path]);
    assert!(saved.starts_with(&format!("Snapshot saved at {path}\n")), "{saved}");
    assert_eq!((error.as_str(), code), ("", 0));
    let (status, _, code) = said("", &["snapshot", "status", &path]);
    assert!(status.contains(", 2, 1, ") && code == 0, "{status}");

    let link = cluster.path().join("stdout");
    std::os::unix::fs::symlink("/proc/self/fd/1", &link).expect("a link");
    let (_, error, code) =
        said(&cluster.endpoints(), &["snapshot", "save", &link.display().to_string()]);
    assert!(error.contains("Give a file") && code == 128 && link.is_symlink(), "{error}");
}
