//! Long-running subcommands outlive their auth token, and report a lost lock.

use std::ffi::OsStr;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::ffi::OsStrExt;
use std::process::Command;

use rustix::process::{Pid, Signal, kill_process};

use crate::background::Background;
use crate::binaries;
use crate::cluster::{Cluster, wait_for};
use crate::insight::said;
use crate::{relay, skipped};

/// Runs until the file `busy` or the test's directory is deleted.
pub(crate) const JOB: &str =
    "touch busy; echo $ETCD_LOCK_KEY started; while [ -e busy ]; do sleep 0.1; done";

/// Moves a process out of its job's process group, on platforms where quorractl can still find it afterward.
pub(crate) const DETACH: &str = if cfg!(portable) { "" } else { "setsid" };

/// The response of `quorractl ui` to a request with this secret.
pub(crate) fn post(address: &str, secret: &str, path: &str, body: &str) -> String {
    let mut stream = TcpStream::connect(address).expect("it listens");
    let fields = format!("X-Quorra-Secret: {secret}\r\nContent-Length: {}", body.len());
    write!(stream, "POST {path} HTTP/1.1\r\n{fields}\r\n\r\n{body}").expect("it reads");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("it responds");
    response
}

#[test]
fn long_running_subcommands_log_in_again() {
    let mut cluster = Cluster::new("locks-login", 1).with(&["--bcrypt-cost", "4"]);
    cluster.members[0].start();
    cluster.members[0].wait_until_healthy();
    let endpoints = cluster.endpoints();
    let root =
        |line: &str| said(&endpoints, &format!("--user root:pw --dial-timeout 30s {line}"), 0);
    root("auth enable --create-root");
    let granted = root("lease grant 12");
    let lease = granted.split(' ').nth(1).expect("an ID");
    root(&format!("put leased v --lease {lease}"));
    let start = |name, line: &[&str]| {
        Background::start(&cluster, name, &[&["-u", "root:pw"], line].concat())
    };
    let renewals = start("renewals", &["lease", "keep-alive", lease]);
    let watch = start("watch", &["watch", "--rev=1", "--prefix", ""]);
    let ui = start("ui", &["ui"]);
    let mut first = start("first", &["lock", "--ttl=60", "job", "--", "sh", "-c", JOB]);
    first.wait_for_text("started");
    let mut second = start("second", &["lock", "--ttl=60", "job", "echo", "second"]);
    wait_for("a queue of two", || (watch.output().matches("job/").count() == 2).then_some(()));
    renewals.wait_for_text("keepalived");
    ui.wait_for_text("#secret=");

    let printed = ui.output();
    let url = printed.trim_end().rsplit("http://").next().expect("a URL");
    let (address, secret) = url.split_once("/ui/#secret=").expect("a secret");
    let redeemed = post(address, secret, "/secret", "");
    let secret = redeemed.rsplit('"').nth(1).expect("the secret of the tab");

    // A member forgets its tokens when it restarts.
    cluster.members[0].kill();
    cluster.members[0].start();
    cluster.members[0].wait_until_healthy();
    let before = renewals.output().matches("keepalived").count();
    wait_for("a renewal", || {
        (renewals.output().matches("keepalived").count() > before).then_some(())
    });
    root("put after restart");
    watch.wait_for_text("restart");
    let range = post(address, secret, "/v3/kv/range", r#"{"key":"YWZ0ZXI="}"#);
    assert!(range.contains(r#""count":"1""#), "{range}");
    assert_eq!(second.output(), "", "the first job still holds the lock");
    fs::remove_file(cluster.path().join("busy")).expect("the job has created it");
    assert_eq!((first.exit_code(), second.exit_code()), (Some(0), Some(0)), "{}", first.output());
    assert_eq!(second.output(), "second\n");
}

#[test]
fn a_holder_that_loses_its_key_says_so_and_fails() {
    let cluster = Cluster::start("locks-lost", 1);
    let lines: [&[&str]; 3] =
        [&["lock", "job", "--", "sh", "-c", JOB], &["lock", "job"], &["elect", "job", "me"]];
    for line in lines {
        for removal in ["lease revoke ", "del job/"] {
            let mut holder = Background::start(&cluster, "holder", line);
            holder.wait_for_text("\n");
            let output = holder.output();
            let lease = output.split(['/', ' ', '\n']).nth(1).expect("a key");
            said(&cluster.endpoints(), &format!("{removal}{lease}"), 0);
            assert_eq!(holder.exit_code(), Some(1), "{line:?} {removal}");
            assert!(holder.output().contains("is lost, because"), "{}", holder.output());
        }
    }
}

#[test]
fn a_job_and_its_children_are_killed_if_they_ignore_the_loss_of_the_lock() {
    let mut cluster = Cluster::start("locks-killed", 1);
    let script = "(sh -c \"trap '' TERM; echo \\$\\$; $0\" &); sleep 600";
    let line = ["lock", "--ttl=6", "job", "--", "sh", "-c", script, JOB];
    let mut holder = Background::start(&cluster, "holder", &line);
    holder.wait_for_text("started");
    cluster.members[0].kill();
    assert_eq!(holder.exit_code(), Some(1));
    let output = holder.output();
    assert!(output.contains("was killed"), "{output}");
    let child: u32 = output.lines().next().and_then(|it| it.parse().ok()).expect("a PID");
    wait_for_end(child);
}

#[test]
fn a_job_ends_if_its_holder_or_its_watchdog_is_killed_or_the_holder_is_frozen() {
    let cluster = Cluster::start("locks-watchdog", 1);
    let script = "echo $PPID; (sh -c \"trap '' TERM; echo \\$\\$; $0\" &); sleep 600";
    for (name, signal) in
        [("killed", Signal::KILL), ("frozen", Signal::STOP), ("watchdog", Signal::KILL)]
    {
        let line = ["lock", "--ttl=6", name, "--", "sh", "-c", script, JOB];
        let holder = Background::start(&cluster, name, &line);
        holder.wait_for_text("started");
        let pids: Vec<u32> = holder.output().lines().filter_map(|it| it.parse().ok()).collect();
        let victim = if name == "watchdog" { pids[0] } else { holder.id() };
        kill_process(Pid::from_raw(victim.cast_signed()).expect("a PID"), signal).expect("it runs");
        holder.wait_for_text("was killed");
        pids.into_iter().for_each(wait_for_end);
    }
}

#[test]
fn a_job_ends_if_its_holder_and_its_watchdog_fail_together() {
    let cluster = Cluster::start("locks-sentinel", 1);
    let line = ["lock", "--ttl=60", "other", "--", "sh", "-c", JOB];
    let mut other = Background::start(&cluster, "other", &line);
    other.wait_for_text("started");
    // One child is an orphan with its own session and no environment.
    let script = "echo $PPID; echo $$; (env -i $0 sleep 600 & echo $!); sleep 600 & echo $!; \
                  echo started; wait";
    // The *watchdog* is quorractl's helper process that supervises the job. Only Linux has a timer that kills
    // the watchdog while it is frozen.
    let frozen = cfg!(not(portable)).then_some(("frozen", Signal::STOP));
    for (name, signal) in [("killed", Signal::KILL)].into_iter().chain(frozen) {
        let line = ["lock", "--ttl=6", name, "--", "sh", "-c", script, DETACH];
        let holder = Background::start(&cluster, name, &line);
        holder.wait_for_text("started");
        let pids: Vec<u32> = holder.output().lines().filter_map(|it| it.parse().ok()).collect();
        assert_eq!(pids.len(), 4);
        // Freeze both the watchdog and quorractl first, so that neither reacts to the death of the other.
        for signal in [Signal::STOP, signal] {
            for victim in [pids[0], holder.id()] {
                let victim = Pid::from_raw(victim.cast_signed()).expect("a PID");
                kill_process(victim, signal).expect("it runs");
            }
        }
        holder.wait_for_text("has died, so its command was killed");
        pids.into_iter().for_each(wait_for_end);
    }
    fs::remove_file(cluster.path().join("busy")).expect("the job has created it");
    assert_eq!(other.exit_code(), Some(0), "{}", other.output());
}

#[test]
#[cfg_attr(portable, ignore = "needs the thread count of Linux's process table")]
fn a_job_whose_main_thread_has_exited_is_stopped() {
    if !skipped::has_tool("python3", Command::new("python3").arg("-V").output().is_ok()) {
        return;
    }
    let cluster = Cluster::start("locks-threads", 1);
    let script = "import ctypes, os, threading, time; print(os.getpid(), flush=True); \
                  threading.Thread(target=time.sleep, args=[600]).start(); \
                  ctypes.CDLL(None).pthread_exit(None)";
    let line = ["lock", "--ttl=60", "job", "--", "python3", "-c", script];
    let mut holder = Background::start(&cluster, "holder", &line);
    holder.wait_for_text("\n");
    let job: u32 = holder.output().trim().parse().expect("a PID");
    wait_for_end(job);
    said(&cluster.endpoints(), "del --prefix job/", 0);
    assert_eq!(holder.exit_code(), Some(1));
    assert!(fs::metadata(format!("/proc/{job}")).is_err(), "{}", holder.output());
}

#[test]
#[cfg(portable)]
fn interrupts_are_forwarded_to_the_process_group_of_the_job() {
    let cluster = Cluster::start("locks-forwarded", 1);
    let script = format!("trap 'exit 7' INT; trap 'exit 8' TERM; {JOB}");
    for (signal, code) in [(Signal::INT, 7), (Signal::TERM, 8)] {
        let line = ["lock", "--ttl=60", "job", "--", "sh", "-c", &script];
        let mut holder = Background::start(&cluster, "holder", &line);
        holder.wait_for_text("started");
        kill_process(Pid::from_raw(holder.id().cast_signed()).expect("a PID"), signal)
            .expect("it runs");
        assert_eq!(holder.exit_code(), Some(code), "{}", holder.output());
    }
}

#[test]
fn a_limit_that_delays_the_release_does_not_fail_the_job() {
    let cluster = Cluster::start("locks-limited", 1);
    let line = ["--command-timeout=60s", "lock", "--ttl=4", "job", "--", "sh", "-c", JOB];
    let mut holder = Background::start(&cluster, "holder", &line);
    holder.wait_for_text("started");
    said(&cluster.endpoints(), "limit set 127.0.0.1 --bytes 1000", 0);
    // This put exceeds the rate limit, which delays the next request from the same address.
    said(&cluster.endpoints(), &format!("put large {}", "v".repeat(10_000)), 0);
    fs::remove_file(cluster.path().join("busy")).expect("the job has created it");
    assert_eq!(holder.exit_code(), Some(0), "{}", holder.output());
}

#[test]
fn a_suspended_job_can_clean_up_after_the_loss_of_its_lock() {
    let cluster = Cluster::start("locks-suspended", 1);
    let script = "trap 'echo cleaned up; exit' TERM; echo $$; kill -STOP $$";
    let line = ["lock", "--ttl=60", "job", "--", "sh", "-c", script];
    let mut holder = Background::start(&cluster, "holder", &line);
    holder.wait_for_text("\n");
    let stat = format!("/proc/{}/stat", holder.output().trim());
    wait_for("a suspended job", || fs::read_to_string(&stat).ok().filter(|it| it.contains(") T ")));
    said(&cluster.endpoints(), "del --prefix job/", 0);
    assert_eq!(holder.exit_code(), Some(1));
    assert!(holder.output().contains("cleaned up"), "{}", holder.output());
}

#[test]
fn the_children_of_a_killed_command_finish_under_the_lock() {
    let cluster = Cluster::start("locks-orphans", 1);
    let script = "echo $$; sh -c \"$0; echo finished\" & kill $$";
    let line = ["lock", "--ttl=60", "job", "--", "sh", "-c", script, JOB];
    let mut holder = Background::start(&cluster, "holder", &line);
    holder.wait_for_text("started");
    wait_for_end(holder.output().lines().next().and_then(|it| it.parse().ok()).expect("a PID"));
    assert!(said(&cluster.endpoints(), "get --prefix job/", 0).contains("job/"));
    fs::remove_file(cluster.path().join("busy")).expect("the job has created it");
    assert_eq!(holder.exit_code(), Some(255));
    assert!(
        holder.output().ends_with("finished\nError: signal: terminated\n"),
        "{}",
        holder.output()
    );
}

#[test]
fn a_full_disk_under_the_output_does_not_keep_the_lock() {
    let cluster = Cluster::start("locks-full", 1);
    for command in [None, Some("/no/such/program")] {
        let full = || fs::OpenOptions::new().write(true).open("/dev/full").expect("Linux has it");
        let mut lock = Command::new(binaries::quorractl());
        lock.args(["--endpoints", &cluster.endpoints(), "lock", "--ttl=600", "job"]).args(command);
        assert_eq!(lock.stdout(full()).stderr(full()).status().expect("it runs").code(), Some(1));
        assert_eq!(said(&cluster.endpoints(), "get --prefix job/", 0), "");
    }
}

#[test]
fn a_command_gets_arguments_that_are_not_text() {
    let (cluster, name) = (Cluster::start("locks-bytes", 1), OsStr::from_bytes(b"caf\xe9"));
    let mut lock = Command::new(binaries::quorractl());
    lock.args(["--endpoints", &cluster.endpoints(), "lock", "job", "touch"]).arg(name);
    assert!(lock.current_dir(cluster.path()).status().expect("it runs").success());
    assert!(cluster.path().join(name).exists());
}

fn wait_for_end(child: u32) {
    wait_for("the end of the child", || {
        let stat = fs::read_to_string(format!("/proc/{child}/stat")).ok();
        stat.is_none_or(|it| it.contains(") Z ")).then_some(())
    });
}

/// The earlier holders release the lock before the last job gets the response that confirms its place in the
/// queue.
#[test]
fn the_fencing_token_rises_with_each_holder() {
    let cluster = Cluster::start("locks-token", 1);
    let (direct, busy) = (cluster.endpoints(), cluster.path().join("busy"));
    let (delayed, delay) = relay::delaying_after("job/", &cluster.members[0]);
    fs::write(&busy, "").expect("the directory is writable");
    let job = "echo $ETCD_LOCK_REV; while [ -e busy ]; do sleep 0.1; done";
    let mut jobs = [(1, &direct), (2, &direct), (3, &delayed)].map(|(count, endpoint)| {
        let line = ["lock", "--ttl=60", "job", "--", "sh", "-c", job];
        let job = Background::start_at(&cluster, endpoint, &format!("job{count}"), &line);
        let queued = || said(&direct, "get --prefix job/", 0).matches("job/").count();
        wait_for("its key", || (queued() == count).then_some(()));
        job
    });
    fs::remove_file(busy).expect("it is there");
    assert_eq!(jobs[1].exit_code(), Some(0));
    drop(delay);
    assert_eq!(jobs[2].exit_code(), Some(0));
    assert_eq!(jobs.map(|job| job.output()), ["2\n", "5\n", "6\n"]);
}
