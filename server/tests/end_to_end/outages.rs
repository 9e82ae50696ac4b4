//! Long-running subcommands while members restart, hang or are down.

use std::fs;
use std::sync::atomic::Ordering;

use rustix::process::{Pid, Signal, kill_process};

use crate::background::Background;
use crate::cluster::{Cluster, Member, wait_for};
use crate::insight::{quorractl, said};
use crate::locks::{JOB, post};
use crate::relay;

fn signal(process: u32, signal: Signal) {
    kill_process(Pid::from_raw(process.cast_signed()).expect("a PID"), signal).expect("it runs");
}

fn wait_for_count(command: &Background, text: &str, count: usize) {
    wait_for(text, || (command.output().matches(text).count() >= count).then_some(()));
}

#[test]
fn a_job_keeps_its_lock_while_one_member_hangs() {
    let cluster = Cluster::start("outages-hung", 3);
    let leader = cluster.wait_for_leader();
    let [hung, other] = [1, 2].map(|offset| &cluster.members[(leader + offset) % 3]);
    let endpoints = format!("{},{}", hung.client, other.client);
    // The job with the long TTL ends before its next lease renewal could reveal that the member hangs.
    let holders = ["--ttl=12", "--ttl=600"].map(|ttl| {
        let line = ["--debug", "lock", ttl, &format!("job/{ttl}"), "--", "sh", "-c", JOB];
        let holder = Background::start_at(&cluster, &endpoints, ttl, &line);
        holder.wait_for_text("started");
        holder
    });
    signal(hung.process_id(), Signal::STOP);
    holders[0].wait_for_text(&format!("LeaseKeepAlive at {}", other.client));
    fs::remove_file(cluster.path().join("busy")).expect("the job has created it");
    for mut holder in holders {
        assert_eq!(holder.exit_code(), Some(0), "{}", holder.output());
    }
    assert_eq!(said(&other.client.to_string(), "get --prefix job/", 0), "");
}

#[test]
fn a_watch_outlasts_a_member_that_starts_without_a_leader() {
    let mut cluster = Cluster::start("outages-watch", 3);
    let first = cluster.members[0].client.to_string();
    let watch =
        Background::start_at(&cluster, &first, "watch", &["--debug", "watch", "--rev=1", "a"]);
    said(&first, "put a before", 0);
    watch.wait_for_text("before");
    cluster.members.iter_mut().for_each(Member::kill);
    cluster.members[0].start();
    wait_for("the listener", || cluster.members[0].get("/version").ok());
    wait_for_count(&watch, "Watch at", watch.output().matches("Watch at").count() + 2);
    cluster.members[1].start();
    cluster.members[0].wait_until_healthy();
    said(&first, "put a after", 0);
    watch.wait_for_text("after");
}

#[test]
fn a_watch_resumes_after_its_last_progress_notification() {
    let mut cluster =
        Cluster::new("outages-progress", 1).with(&["--watch-progress-notify-interval=100ms"]);
    cluster.members[0].start();
    cluster.members[0].wait_until_healthy();
    let endpoints = cluster.endpoints();
    let watch =
        Background::start(&cluster, "watch", &["watch", "--rev=1", "--progress-notify", "a"]);
    said(&endpoints, "put b 1", 0);
    said(&endpoints, "put b 2", 0);
    watch.wait_for_text("progress notify: 3");
    said(&endpoints, "compact 3", 0);
    cluster.members[0].terminate();
    cluster.members[0].start();
    cluster.members[0].wait_until_healthy();
    said(&endpoints, "put a after", 0);
    watch.wait_for_text("after");
}

#[test]
fn a_mirror_waits_for_its_destination() {
    let (source, mut destination) =
        (Cluster::start("outages-from", 1), Cluster::start("outages-to", 1));
    let (from, to) = (source.endpoints(), destination.endpoints());
    said(&from, "put a 1", 0);
    let line = ["--debug", "--command-timeout=1ms", "make-mirror", &to];
    let mirror = Background::start(&source, "mirror", &line);
    mirror.wait_for_text("Watch at");
    assert_eq!(said(&to, "get a", 0), "a\n1\n");
    destination.members[0].terminate();
    said(&from, "del a", 0);
    wait_for_count(&mirror, "Txn at", 5);
    destination.members[0].start();
    destination.members[0].wait_until_healthy();
    wait_for("the deletion", || said(&to, "get a", 0).is_empty().then_some(()));
}

#[test]
fn without_a_member_a_signal_ends_the_wait_and_no_lease_counts_as_gone() {
    let cluster = Cluster::new("outages-down", 1);
    for line in [["--debug", "lock", "job", "true"], ["--debug", "elect", "job", "me"]] {
        let mut waiter = Background::start(&cluster, "waiter", &line);
        waiter.wait_for_text("LeaseGrant at");
        signal(waiter.id(), Signal::TERM);
        assert_eq!(waiter.exit_code(), Some(1), "{}", waiter.output());
    }
    let error = said(&cluster.endpoints(), "lease keep-alive --once 7", 2);
    assert!(error.contains("no member has renewed"), "{error}");
}

#[test]
fn ui_moves_to_a_member_that_runs() {
    let mut cluster = Cluster::start("outages-ui", 3);
    let ui = Background::start(&cluster, "ui", &["ui"]);
    let printed = wait_for("a URL", || {
        Some(ui.output()).filter(|it| it.contains("#secret=") && it.ends_with('\n'))
    });
    let url = printed.trim_end().rsplit("http://").next().expect("a URL");
    let (address, secret) = url.split_once("/ui/#secret=").expect("a secret");
    let redeemed = post(address, secret, "/secret", "");
    let secret = redeemed.rsplit('"').nth(1).expect("the secret of the tab");
    cluster.members[0].kill();
    wait_for("another member", || {
        post(address, secret, "/v3/quorra/overview", "{}").contains("verdict").then_some(())
    });
}

#[test]
fn a_command_passes_over_a_first_endpoint_that_hangs() {
    let cluster = Cluster::start("outages-first", 1);
    let hung = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let endpoints = format!("{},{}", hung.local_addr().expect("bound"), cluster.endpoints());
    for line in ["--command-timeout 30s put a 1", "--user a:b --dial-timeout 5s put a 2"] {
        assert_eq!(said(&endpoints, line, 0), "OK\n");
    }
}

/// If the response to a lease grant was delayed, only a keep-alive reveals the remaining TTL.
#[test]
fn a_lock_is_renewed_before_its_queue_is_read() {
    let cluster = Cluster::start("outages-renewal", 1);
    let mut holder = Background::start(&cluster, "holder", &["--debug", "lock", "job", "true"]);
    assert_eq!(holder.exit_code(), Some(0));
    let calls = holder.output();
    let (before, _) = calls.split_once("KV/Range at").expect("it reads the queue");
    assert!(before.contains("LeaseKeepAlive at"), "{calls}");
}

#[test]
fn a_mirror_and_an_import_get_all_events_of_a_large_revision() {
    let (source, mirrored) =
        (Cluster::start("fragments-from", 1), Cluster::start("fragments-to", 1));
    let (from, to) = (source.endpoints(), mirrored.endpoints());
    // The deletion of these keys makes 12 MB of events. The relay breaks before the last key.
    for number in 0..100 {
        said(&from, &format!("put k{number}{} v", "-".repeat(120_000)), 0);
    }
    said(&from, "put kz v", 0);
    said(&to, "put kz v", 0);
    let mut imported = Cluster::new("fragments-import", 1).with(&["--import-from", &from]);
    imported.members[0].start();
    let wait_for_key = |endpoints: &str, key: &str| {
        wait_for(key, || {
            (quorractl(endpoints, &["get", key]).0 == format!("{key}\nv\n")).then_some(())
        });
    };
    wait_for_key(&imported.endpoints(), "kz");
    let relay = relay::breaking_after(10 << 20, &source.members[0]);
    let _mirror =
        Background::start_at(&source, &relay, "mirror", &["make-mirror", "--rev=103", &to]);
    said(&from, "del --prefix k", 0);
    said(&from, "put after v", 0);
    for copy in [&to, &imported.endpoints()] {
        wait_for_key(copy, "after");
        assert_eq!(said(copy, "get kz", 0), "");
    }

    said(&from, "compact 104", 0);
    assert!(said(&from, &format!("make-mirror --rev 5 {to}"), 1).contains("without --rev"));
}

/// Only a snapshot has the passwords. Its first megabyte delays the import's other requests beyond their
/// usual timeout, which must not cancel the download.
#[test]
fn an_import_gets_a_new_password_over_a_slow_link() {
    let source = Cluster::start("slow-link-from", 1);
    let from = source.endpoints();
    for _ in 0..13 {
        said(&from, &format!("put large {}", "v".repeat(100_000)), 0);
    }
    for command in
        ["put large small", "user add root:secret", "user grant-role root root", "auth enable"]
    {
        said(&from, command, 0);
    }
    let (relay, is_slow) = relay::slow(&source.members[0]);
    let file = source.path().join("password");
    fs::write(&file, "secret").expect("the directory exists");
    let flags = ["--import-from", &relay, "--import-password-file", &file.display().to_string()];
    let mut imported = Cluster::new("slow-link-import", 1).with(&flags);
    imported.members[0].start();
    let logs_in = |user: &str| {
        let output = quorractl(&imported.endpoints(), &["--user", user, "get", "large"]).0;
        (output == "large\nsmall\n").then_some(())
    };
    wait_for("the import", || logs_in("root:secret"));

    is_slow.store(true, Ordering::Relaxed);
    for command in ["user add bob:new", "user grant-role bob root"] {
        said(&from, &format!("--user root:secret {command}"), 0);
    }
    wait_for("the new password", || logs_in("bob:new"));
}

/// The deletion makes one watch response of 3 MB, which takes longer than the import waits for a silent watch.
#[test]
fn an_import_gets_a_large_revision_over_a_slow_link() {
    let source = Cluster::start("slow-revision-from", 1);
    let from = source.endpoints();
    for number in 0..26 {
        said(&from, &format!("put k{number}{} v", "-".repeat(120_000)), 0);
    }
    said(&from, "put kz v", 0);
    let (relay, is_slow) = relay::slow(&source.members[0]);
    let mut imported = Cluster::new("slow-revision-import", 1).with(&["--import-from", &relay]);
    imported.members[0].start();
    let shows = |expected: &str| {
        let (output, code) = quorractl(&imported.endpoints(), &["get", "kz", "--consistency=s"]);
        (code == Some(0) && output == expected).then_some(())
    };
    wait_for("the import", || shows("kz\nv\n"));

    is_slow.store(true, Ordering::Relaxed);
    said(&from, "del --prefix k", 0);
    wait_for("the deletion", || shows(""));
}

/// The value takes longer to arrive than one check of the fenced source waits for it.
#[test]
fn an_import_lists_a_large_slipped_write_over_a_slow_link() {
    let source = Cluster::start("slow-slip-from", 1);
    let from = source.endpoints();
    said(&from, "put old v", 0);
    let (relay, is_slow) = relay::slow(&source.members[0]);
    let mut imported = Cluster::new("slow-slip-import", 1).with(&["--import-from", &relay]);
    imported.members[0].start();
    let to = imported.endpoints();
    wait_for("the import", || (quorractl(&to, &["get", "old"]).0 == "old\nv\n").then_some(()));
    said(&to, "import finish", 0);

    is_slow.store(true, Ordering::Relaxed);
    let value = "v".repeat(125_000);
    wait_for("a write before the fence returns", || {
        said(&from, "alarm disarm", 0);
        (quorractl(&from, &["put", "forgotten", &value]).1 == Some(0)).then_some(())
    });
    let status = || quorractl(&to, &["import", "status"]).0;
    wait_for("its key", || status().contains("forgotten").then_some(()));
    wait_for("the fence", || said(&from, "alarm list", 0).contains("CORRUPT").then_some(()));
}
