//! Startup and shutdown: a failed start gives its reason in one line, a successful one keeps existing data,
//! and a stop is clean.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::api::Api;
use crate::binaries;
use crate::cluster::{Cluster, Directory, Member, free_urls, wait_for};
use crate::insight::said;

/// The exit code and stderr of a start that must fail by itself.
fn failed_start(directory: &Directory, flags: &[&str]) -> (Option<i32>, String) {
    let output = Command::new(binaries::quorra())
        .current_dir(directory.path())
        .args(flags)
        .stdin(Stdio::null())
        .output()
        .expect("the binary under test starts");
    (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
}

#[test]
fn flags_that_make_no_sense_stop_the_start_with_etcds_words() {
    let directory = Directory::new("flags");
    let rows: [(&[&str], i32, &str); 11] = [
        (&["--nonsense"], 2, "'--nonsense'"),
        (&["--heartbeat-interval", "abc"], 2, "parse error"),
        (
            &["--election-timeout", "400"],
            1,
            "error verifying flags, --election-timeout[400ms] should be at least as 5 times as \
             --heartbeat-interval[100ms]. See 'quorra --help'.",
        ),
        (
            &["--listen-peer-urls", "http://example.com:2380"],
            1,
            "expected IP in URL for binding (http://example.com:2380)",
        ),
        (
            &["--name", "x", "--initial-cluster", "y=http://localhost:2380"],
            1,
            "couldn't find local name \\\"x\\\" in the initial cluster configuration",
        ),
        (
            &["--initial-cluster", "default=http://127.0.0.1:1"],
            1,
            "--initial-cluster has default=http://127.0.0.1:1 but missing from \
             --initial-advertise-peer-urls=http://localhost:2380",
        ),
        (
            &["--initial-cluster", "default=http://localhost:2380,b=http://localhost:2380"],
            1,
            "initial cluster b=http://localhost:2380,default=http://localhost:2380 has duplicate \
             url",
        ),
        (
            &["--initial-cluster-state", "existing"],
            1,
            "cannot fetch cluster info from peer urls: could not retrieve cluster information \
             from the given URLs",
        ),
        (
            &["--listen-metrics-urls", "https://localhost:1"],
            1,
            "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url",
        ),
        // GHSA-pm3m-32r3-7mfh: a negative retention made etcd compact in an endless loop.
        (&["--auto-compaction-retention=-1"], 1, "mode periodic takes a number of hours"),
        (&["leftover"], 1, "'leftover' is not a valid flag"),
    ];
    for (flags, code, reason) in rows {
        let (found, stderr) = failed_start(&directory, flags);
        assert_eq!(found, Some(code), "{flags:?}: {stderr}");
        assert!(stderr.contains(reason), "{flags:?}: {stderr}");
        let log = fs::read_dir(directory.path().join("default.quorra/wal"));
        let empty = log.map_or(true, |mut files| files.next().is_none());
        assert!(empty, "{flags:?} left a log");
    }
}

#[test]
fn a_port_in_use_and_etcds_own_data_stop_the_start() {
    let directory = Directory::new("in-use");
    let urls = free_urls(2);
    let taken = TcpListener::bind(&urls[0].address).expect("the port was free just now");
    let mut member = Member::new(directory.path(), "a", &urls[0], &urls[1]);
    member.start();
    assert_eq!(member.wait_for_end().code(), Some(1));
    assert!(member.log().contains("bind: Address already in use"), "{}", member.log());
    drop(taken);

    let mut member = Member::new(directory.path(), "b", &urls[0], &urls[1]);
    fs::create_dir_all(member.data_dir.join("member/wal")).expect("the directory takes one");
    fs::write(member.data_dir.join("member/wal/0000000000000000-0000000000000000.wal"), "")
        .expect("it can be written");
    member.start();
    assert_eq!(member.wait_for_end().code(), Some(1));
    assert!(member.log().contains("holds etcd's WAL, but"), "{}", member.log());
}

/// A first start next to etcd's data directory must not silently bootstrap an empty cluster.
#[test]
fn a_first_start_beside_etcds_directory_names_it() {
    let directory = Directory::new("beside-etcd");
    fs::create_dir_all(directory.path().join("default.etcd/member")).expect("it can be made");
    let (_, log) = failed_start(&directory, &["--initial-cluster", "other=http://localhost:2380"]);
    assert!(log.contains("this member with --data-dir default.etcd"), "{log}");
}

#[test]
fn a_member_with_data_ignores_its_initial_flags_and_keeps_its_identity() {
    let directory = Directory::new("restart");
    let urls = free_urls(2);
    let mut member = Member::new(directory.path(), "default", &urls[0], &urls[1])
        .with(&["--initial-cluster", &format!("default={}", urls[1])]);
    member.start();
    member.wait_until_healthy();
    Api::V3.put(&member, "k/1", "v").expect("a healthy member writes");
    let members = member.json("/v2/members");
    assert_eq!(member.terminate().code(), Some(0));
    let mut member = member.with(&["--initial-cluster", "nonsense", "--initial-cluster-token=x"]);
    member.start();
    member.wait_until_healthy();
    assert_eq!(member.json("/v2/members"), members);
    let pairs = Api::V3.local_pairs(&member, "k/").expect("a healthy member reads");
    assert_eq!(pairs.get("k/1").map(String::as_str), Some("v"));
}

#[test]
fn a_corrected_typo_in_the_initial_cluster_is_told_the_way_out() {
    let mut cluster = Cluster::new("typo", 2);
    let (member, wrong) = (&mut cluster.members[0], free_urls(1).remove(0));
    let typo = [format!("--initial-cluster=infra0={},infra1={wrong}", member.peer)];
    let way_out = format!("mv {0} {0}.old", member.data_dir.display());
    for (flags, is_told) in [(&typo[..], false), (&typo, false), (&[], true)] {
        member.start_with(flags);
        wait_for("the doctor to name the URL", || {
            let (text, _) = crate::insight::quorractl(&member.client.to_string(), &["doctor"]);
            (text.contains(&wrong.to_string()) && text.contains("explain no-leader")).then_some(())
        });
        member.terminate();
        assert_eq!(member.log().contains(&way_out), is_told, "{}", member.log());
    }
    fs::rename(&member.data_dir, member.data_dir.with_extension("old")).expect("it has stopped");
    cluster.members.iter_mut().for_each(Member::start);
    cluster.members.iter().for_each(Member::wait_until_healthy);
    let member = &mut cluster.members[0];
    member.terminate();
    let before = member.log().matches(&way_out).count();
    member.start_with(&typo);
    member.wait_until_healthy();
    assert_eq!(member.log().matches(&way_out).count(), before, "it has had a leader");
}

#[test]
fn a_member_whose_data_is_gone_is_not_bootstrapped_again() {
    let mut cluster = Cluster::start("wiped", 3);
    let member = &mut cluster.members[2];
    member.kill();
    fs::remove_dir_all(&member.data_dir).expect("the member is dead");
    member.start();
    assert_eq!(member.wait_for_end().code(), Some(1));
    assert!(member.log().contains("has already been bootstrapped"), "{}", member.log());
}

/// A member whose WAL is missing must not silently start empty.
#[test]
fn a_member_whose_log_is_gone_names_it_and_starts_anew_only_when_forced() {
    let directory = Directory::new("lost-log");
    let urls = free_urls(2);
    let mut member = Member::new(directory.path(), "default", &urls[0], &urls[1])
        .with(&["--initial-cluster", &format!("default={}", urls[1])]);
    member.start();
    member.wait_until_healthy();
    Api::V3.put(&member, "k/1", "v").expect("a healthy member writes");
    assert_eq!(member.terminate().code(), Some(0));
    fs::remove_file(member.data_dir.join("member/wal/0000000000000001.wal"))
        .expect("it is the log");
    member.start();
    assert_eq!(member.wait_for_end().code(), Some(1));
    assert!(member.log().contains("wal/0000000000000001.wal is missing"), "{}", member.log());
    for name in ["mark", "origin"] {
        let _absent = fs::remove_file(member.data_dir.join("member").join(name));
    }
    member.start();
    assert_eq!(member.wait_for_end().code(), Some(1), "only the count of its starts is left");
    assert!(member.log().contains("its WAL (wal/) is missing"), "{}", member.log());
    member.start_with(&["--force-new-cluster".to_string()]);
    member.wait_until_healthy();
}

#[test]
fn a_member_of_another_cluster_is_refused_with_a_reason_in_both_logs() {
    let mut cluster = Cluster::new("foreign", 3);
    let stranger = cluster.members.pop().expect("there are three");
    let mut stranger = stranger.with(&["--initial-cluster-token", "another"]);
    cluster.members.iter_mut().for_each(Member::start);
    cluster.members.iter().for_each(Member::wait_until_healthy);
    stranger.start();
    for member in [&stranger, &cluster.members[0]] {
        wait_for("the refusal in the log", || {
            member.log().to_lowercase().contains("cluster id mismatch").then_some(())
        });
    }
    assert!(!stranger.is_healthy(), "a stranger must not find a leader");
}

#[test]
fn sigterm_hands_leadership_over_and_exits_with_zero() {
    let mut cluster = Cluster::start("sigterm", 3);
    let leader = cluster.wait_for_leader();
    let start = Instant::now();
    assert_eq!(cluster.members[leader].terminate().code(), Some(0));
    assert!(start.elapsed() < Duration::from_secs(3), "stopping took {:?}", start.elapsed());
    let survivor = &cluster.members[(leader + 1) % 3];
    Api::V2.put(survivor, "after", "x").expect("the survivors have a leader already");
}

#[test]
fn a_config_file_with_a_mistake_stops_the_start_and_leaves_nothing() {
    let directory = Directory::new("config-mistakes");
    let (path, data_dir) = (directory.path().join("member.yml"), directory.path().join("data"));
    let rows = [
        ("peer-transport-security: {ca-file: ca.pem}", "unknown key \"ca-file\""),
        ("name: b: c", "invalid YAML"),
        ("heartbeat-interval: soon", "invalid value \"soon\" for heartbeat-interval"),
    ];
    for (mistake, reason) in rows {
        let text = format!("name: a\ndata-dir: {}\n{mistake}\n", data_dir.display());
        fs::write(&path, text).expect("the test's directory takes files");
        let file = path.display().to_string();
        let (code, stderr) = failed_start(&directory, &["--config-file", &file]);
        assert_eq!(code, Some(1), "{mistake}: {stderr}");
        let told = stderr.contains(&file) && stderr.contains(reason) && stderr.contains("line 3");
        assert!(told, "{mistake}: {stderr}");
        assert!(!data_dir.exists() && !directory.path().join("default.quorra").exists());
    }
}

/// CVE-2020-15113: etcd did not check the permissions of an existing data directory.
#[test]
fn a_data_directory_that_is_open_to_others_is_warned_of_and_shows_them_nothing() {
    let mut cluster = Cluster::new("open-directory", 1);
    let member = &mut cluster.members[0];
    fs::create_dir(&member.data_dir).expect("it is new");
    fs::set_permissions(&member.data_dir, fs::Permissions::from_mode(0o777)).expect("it is ours");
    member.start();
    member.wait_until_healthy();
    member.terminate();
    assert!(
        member.log().contains("the data directory is writable by other users"),
        "{}",
        member.log()
    );
    for entry in fs::read_dir(&member.data_dir).expect("it is there").flatten() {
        let mode = entry.metadata().expect("it is there").permissions().mode();
        assert_eq!(mode & 0o077, 0, "{entry:?}");
    }
}

/// Regression test: an incomplete copy must not bootstrap an empty cluster without authentication.
#[test]
fn an_incomplete_copy_of_a_restored_directory_does_not_start() {
    let mut cluster = Cluster::start("start-incomplete", 1);
    let (saved, data) = (cluster.path().join("saved"), cluster.path().join("infra0"));
    said(&cluster.endpoints(), &format!("snapshot save {}", saved.display()), 0);
    cluster.members[0].terminate();
    let snapshot = "snap/0000000000000001.snap";
    for (round, missing) in
        [&[snapshot][..], &["origin"], &[snapshot, "origin"]].into_iter().enumerate()
    {
        fs::remove_dir_all(&data).expect("it exists");
        let restore = format!("restore {} --data-dir {}", saved.display(), data.display());
        said(&cluster.endpoints(), &restore, 0);
        for name in missing {
            fs::remove_file(data.join("member").join(name)).expect("it was written");
        }
        let member = &mut cluster.members[0];
        member.start();
        assert_eq!(member.wait_for_end().code(), Some(1));
        assert_eq!(member.log().matches("restored data cannot be used").count(), round + 1);
    }
}
