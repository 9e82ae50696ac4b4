//! `catalog register` follows the instance's health, repairs its record, and stops its child last.

use std::fs;
use std::net::TcpListener;

use rustix::process::{Pid, Signal, kill_process};

use crate::background::Background;
use crate::binaries;
use crate::cluster::{Cluster, wait_for};
use crate::config_apply::{check, start, write};
use crate::config_render::{wait_for_file, wipe};
use crate::locks::DETACH;

const REGISTER: &str = "catalog register web 127.0.0.1:8080 --ttl 10m --check-interval 20ms";
const KEY: &str = "/skydns/internal/svc/web/127-0-0-1-8080";
/// A script that exits at the latest when the test's directory is deleted.
const LOOP: &str = "echo started; while [ -e service ]; do sleep 0.1; done";

pub(crate) fn send(process: &Background, signal: Signal) {
    kill_process(Pid::from_raw(process.id().cast_signed()).expect("a PID"), signal)
        .expect("it runs");
}

fn wait_for_count(process: &Background, text: &str, count: usize) {
    wait_for(text, || (process.output().matches(text).count() == count).then_some(()));
}

#[test]
fn a_record_exists_while_the_checks_pass_and_returns_after_any_loss() {
    let cluster = &mut Cluster::start("catalog-health", 1);
    let flags = ["--check-command=test -e up", "--meta=zone=a", "--also={name}/{lease}={address}"];
    let service = start(cluster, "service", REGISTER, &flags);
    service.wait_for_text("--check-command failed");
    check(cluster, "catalog list web", 1, "no instance");
    write(cluster, "up", "");
    wait_for_count(&service, "Registered", 1);
    let record = r#"{"host":"127.0.0.1","port":8080,"ttl":5,"Addr":"127.0.0.1:8080","meta":{"zone":"a"},"drainable":true}"#;
    let also = check(cluster, "get --prefix web/", 0, "\n127.0.0.1:8080\n");
    let lease: i64 = also.split(['/', '\n']).nth(1).and_then(|it| it.parse().ok()).expect("an ID");
    let losses = [format!("del {KEY}"), format!("put {KEY} x"), format!("lease revoke {lease:x}")];
    for (count, loss) in (2..).zip(losses) {
        check(cluster, &loss, 0, "\n");
        wait_for_count(&service, "Registered", count);
        check(cluster, &format!("get {KEY}"), 0, record);
    }
    wipe(cluster);
    wait_for_count(&service, "Registered", 5);
    check(cluster, "catalog list", 0, "web\n");
    check(cluster, "catalog list web -w json", 0, r#""metadata":{"zone":"a"}"#);
    fs::remove_file(cluster.path().join("up")).expect("it exists");
    service.wait_for_text("Deregistered");
    check(cluster, "get --from-key /s --count-only -w fields", 0, "\"Count\" : 0");
    wait_for_state(cluster, "failing   --check-command failed");
}

fn wait_for_state(cluster: &Cluster, text: &str) {
    wait_for(text, || {
        let mut list = start(cluster, "list", "catalog list --all", &[]);
        (list.exit_code() == Some(0) && list.output().contains(text)).then_some(())
    });
}

#[test]
fn a_status_is_written_only_when_it_changes_and_a_drain_outlasts_it() {
    let cluster = &Cluster::start("catalog-drain", 1);
    check(cluster, "catalog drain web 127.0.0.1:8080", 1, "it is not registered");
    let mut service =
        start(cluster, "service", REGISTER, &["--check-command=echo >>runs; test -e up"]);
    wait_for_state(cluster, "failing");
    let runs = || fs::read(cluster.path().join("runs")).expect("it has run").len();
    let (before, enough) = (check(cluster, "get / --prefix -w json", 0, "revision"), runs() + 5);
    wait_for("further checks", || (runs() > enough).then_some(()));
    check(cluster, "get / --prefix -w json", 0, &before);
    check(cluster, "catalog drain web 127.0.0.1:8080 --reason=disk", 0, "Drained");
    check(cluster, "catalog list web --all -w json", 0, r#""drained","reason":"disk; --check-"#);
    write(cluster, "up", "");
    wait_for_state(cluster, "drained   disk\n");
    assert!(!service.output().contains("Registered"));
    check(cluster, "catalog resume web 127.0.0.1:8080", 0, "Resumed");
    wait_for_state(cluster, "passing");
    send(&service, Signal::TERM);
    assert_eq!(service.exit_code(), Some(0));
    check(cluster, "catalog list --all", 1, "no instance");
    // A record in the format of version 0.4.0.
    check(cluster, &format!(r#"put {KEY} {{"Addr":"127.0.0.1:8080","Metadata":null}}"#), 0, "OK");
    check(cluster, "catalog drain web 127.0.0.1:8080", 1, "quorractl 0.4.0");
    check(cluster, "catalog list --all", 0, "passing\n");
}

#[test]
fn a_render_does_not_keep_a_drained_instance() {
    let cluster = &Cluster::start("catalog-drain-render", 1);
    let service = start(cluster, "service", REGISTER, &[]);
    service.wait_for_text("Registered");
    write(cluster, "t", "{% for it in service('web') %}{{ it.port }}{% endfor %};");
    let _render = start(cluster, "render", "config render --template t --to ports --watch", &[]);
    wait_for_file(cluster, "ports", "8080;");
    check(cluster, "catalog drain web 127.0.0.1:8080", 0, "last passing instance");
    wait_for_file(cluster, "ports", ";");
    check(cluster, "catalog resume web 127.0.0.1:8080", 0, "Resumed");
    wait_for_file(cluster, "ports", "8080;");
}

#[test]
fn a_permanent_key_outlives_an_instance_that_names_it() {
    let cluster = &Cluster::start("catalog-permanent", 1);
    check(cluster, "put before kept", 0, "OK");
    let flags = ["--also=before=x", "--also=later={adress}", "--stop-timeout=5"];
    let mut service = start(cluster, "service", REGISTER, &flags);
    service.wait_for_text("does not replace {adress}");
    service.wait_for_text("Registered");
    send(&service, Signal::HUP);
    check(cluster, "put later kept", 0, "OK");
    service.wait_for_text("leaves \"later\" alone");
    send(&service, Signal::TERM);
    assert_eq!(service.exit_code(), Some(0));
    check(cluster, "get --from-key a", 0, "before\nkept\nlater\nkept\n");
}

#[test]
fn an_error_status_and_a_timeout_are_failures() {
    let cluster = &Cluster::start("catalog-checks", 1);
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let (silent, member) =
        (listener.local_addr().expect("bound"), &cluster.members[0].client.address);
    for (flags, expected) in [
        (format!("--check-http http://{member}/missing"), "the status is 404"),
        (format!("--check-http http://{silent} --check-timeout 50ms"), "timed out"),
        (format!("--check-http http://{member}/health --check-tcp {member}"), "Registered"),
    ] {
        start(cluster, "service", &format!("{REGISTER} {flags}"), &[]).wait_for_text(expected);
    }
    check(cluster, "catalog register any 127.0.0.1:1", 128, "wildcard");
    check(cluster, "catalog register Web 127.0.0.1:1", 128, "DNS label");
}

#[test]
fn leaving_spares_the_record_of_a_successor() {
    let cluster = &Cluster::start("catalog-successor", 1);
    let [mut old, _new] = ["old", "new"].map(|name| {
        let service = start(cluster, name, REGISTER, &[]);
        service.wait_for_text("Registered");
        service
    });
    send(&old, Signal::TERM);
    assert_eq!(old.exit_code(), Some(0));
    check(cluster, &format!("get {KEY} -w fields"), 0, "\"Version\" : 2");
}

#[test]
fn the_child_starts_without_a_cluster_and_is_deregistered_before_it_stops() {
    let cluster = &mut Cluster::new("catalog-child", 1);
    let list =
        format!("{} --endpoints {} catalog list", binaries::quorractl(), cluster.endpoints());
    let script = format!("trap 'echo hangup' HUP; trap '{list}; exit 7' TERM; {LOOP}");
    let mut service =
        start(cluster, "service", REGISTER, &["--drain=0", "--", "sh", "-c", &script]);
    service.wait_for_text("Add --check-tcp 127.0.0.1:8080");
    service.wait_for_text("started");
    cluster.members[0].start();
    service.wait_for_text("Registered");
    send(&service, Signal::HUP);
    service.wait_for_text("hangup");
    send(&service, Signal::TERM);
    assert_eq!(service.exit_code(), Some(7));
    service.wait_for_text("no instance is registered");
    check(cluster, &format!("{REGISTER} -- false"), 1, "");
    check(cluster, "catalog list web", 1, "no instance");
}

#[test]
fn no_process_of_the_service_outlives_quorractl() {
    let cluster = &Cluster::start("catalog-descendants", 1);
    let stubborn = format!("trap '' TERM; {DETACH} sh -c 'echo $$ >pid; {LOOP}' & wait");
    let plain = format!("echo $$ >pid; {LOOP}");
    for (script, signal, code) in [(stubborn, Signal::TERM, Some(137)), (plain, Signal::KILL, None)]
    {
        let flags = ["--drain=0", "--stop-timeout=100ms", "--", "sh", "-c", &script];
        let mut service = start(cluster, "service", REGISTER, &flags);
        service.wait_for_text("started");
        service.wait_for_text("Registered");
        send(&service, signal);
        assert_eq!(service.exit_code(), code);
        let pid = fs::read_to_string(cluster.path().join("pid")).expect("it was written");
        wait_for("the process to exit", || {
            fs::read_link(format!("/proc/{}/exe", pid.trim())).err()
        });
    }
}
