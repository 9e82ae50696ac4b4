//! `quorra dev`: however it ends, no process and no file stays.

use std::fs;
use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use serde_json::Value;

use crate::binaries;
use crate::cluster::{Directory, wait_for};
use crate::insight::{quorractl, said};

fn dev(directory: &Directory, arguments: &[&str]) -> Command {
    let mut command = Command::new(binaries::quorra());
    command.arg("dev").args(arguments).current_dir(directory.path()).stdin(Stdio::null());
    command.env("TMPDIR", directory.path()).env("CTL", binaries::quorractl());
    command
}

fn entries(directory: &Directory) -> usize {
    fs::read_dir(directory.path()).expect("it exists").count()
}

fn has_exited(pid: &Value) -> bool {
    fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default().is_empty()
}

/// A `quorra dev` in its own process group.
struct Running(Child);

impl Running {
    /// Also returns the first line of its output, as JSON.
    fn start(directory: &Directory, arguments: &[&str]) -> (Self, Value) {
        let child = dev(directory, arguments)
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn();
        let (mut running, mut line) = (Self(child.expect("it starts")), String::new());
        BufReader::new(running.0.stdout.as_mut().expect("a pipe"))
            .read_line(&mut line)
            .expect("text");
        (running, serde_json::from_str(&line).expect(&line))
    }

    fn exit_code(&mut self) -> Option<i32> {
        wait_for("quorra dev to exit", || self.0.try_wait().expect("it is our child")).code()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _exited = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[test]
fn a_command_reaches_the_cluster_whatever_variables_were_set() {
    let directory = Directory::new("throwaway's command");
    let script = r#""$CTL" put a b && "$CTL" member list | grep -c 'started.*https:' && exit 7"#;
    let mut command = dev(&directory, &["--members", "3", "--tls", "--", "sh", "-c", script]);
    for name in ["ETCD_NAME", "ETCD_CONFIG_FILE", "ETCDCTL_CACERT", "ETCDCTL_WRITE_OUT"] {
        command.env(name, "other");
    }
    let output = command.output().expect("it starts");
    assert_eq!(
        (output.status.code(), &output.stdout[..]),
        (Some(7), &b"OK\n3\n"[..]),
        "{output:?}"
    );
    assert_eq!(entries(&directory), 0);
}

#[test]
fn each_failure_has_its_exit_code() {
    let directory = Directory::new("throwaway-failures");
    let taken = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let port = taken.local_addr().expect("it is bound").port().to_string();
    for (arguments, code, text) in [
        (&["--port", &port][..], 125, "Choose another --port"),
        (&["--members", "0"], 2, "--members"),
        (&["--"], 125, "no command"),
        (&["--", "./absent"], 127, "cannot run ./absent"),
        (&["--", "/"], 126, "cannot run /"),
        (&["--", "sh", "-c", "kill -9 $$"], 137, "Dashboard: http://127.0.0.1:"),
    ] {
        let output = dev(&directory, arguments).output().expect("it starts");
        assert!(String::from_utf8_lossy(&output.stderr).contains(text), "{output:?}");
        assert_eq!((output.status.code(), entries(&directory)), (Some(code), 0), "{output:?}");
    }
}

#[test]
fn clusters_run_side_by_side_and_no_signal_leaves_anything() {
    let directory = Directory::new("throwaway-signals");
    let ends = [(Signal::INT, Some(0)), (Signal::TERM, Some(0)), (Signal::KILL, None)];
    let clusters = ends.map(|_| Running::start(&directory, &["--json", "--port=0"]));
    assert_eq!(entries(&directory), 3);
    for ((signal, code), (mut running, cluster)) in ends.into_iter().zip(clusters) {
        let endpoint = cluster["endpoints"][0].as_str().expect("a URL");
        assert_eq!(said(endpoint, "put a b --prev-kv", 0), "OK\n");
        kill_process_group(Pid::from_child(&running.0), signal).expect("it runs");
        assert_eq!(running.exit_code(), code);
        wait_for("the member to exit", || has_exited(&cluster["members"][0]["pid"]).then_some(()));
    }
    wait_for("the files to be deleted", || (entries(&directory) == 0).then_some(()));
}

#[test]
fn a_command_can_clean_up_after_sigterm_and_does_not_survive_sigkill() {
    let directory = Directory::new("throwaway-forward");
    for (signal, trap, code) in
        [(Signal::TERM, r#""$CTL" del a && exit 9"#, Some(9)), (Signal::KILL, "-", None)]
    {
        let script =
            format!("trap '{trap}' TERM; echo $$; for i in $(seq 900); do sleep 0.1; done");
        let (mut running, pid) = Running::start(&directory, &["--", "sh", "-c", &script]);
        kill_process(Pid::from_child(&running.0), signal).expect("it runs");
        assert_eq!(running.exit_code(), code);
        wait_for("the cleanup", || (has_exited(&pid) && entries(&directory) == 0).then_some(()));
    }
}

#[test]
fn the_cluster_runs_until_its_last_member_is_killed() {
    let directory = Directory::new("throwaway-members");
    let (mut running, cluster) = Running::start(&directory, &["--json", "--port=0", "--members=3"]);
    let kill = |at: usize| {
        let pid = cluster["members"][at]["pid"].to_string().parse().ok().and_then(Pid::from_raw);
        kill_process(pid.expect("a process ID"), Signal::KILL).expect("it runs");
    };
    kill(0);
    let endpoint = cluster["endpoints"][1].as_str().expect("a URL");
    wait_for("a write", || (quorractl(endpoint, &["put", "a", "b"]).1 == Some(0)).then_some(()));
    (1..3).for_each(kill);
    assert_eq!((running.exit_code(), entries(&directory)), (Some(125), 0));
}

#[test]
fn only_the_directories_of_dead_clusters_are_deleted() {
    let directory = Directory::new("throwaway-abandoned");
    let paths = [
        ("quorra-dev-1", "deleted-when-unlocked"),
        ("quorra-dev-2", "notes"),
        ("quorra-dev-saved", "deleted-when-unlocked"),
        ("copy", "deleted-when-unlocked"),
    ];
    let paths = paths.map(|(name, file)| {
        let own = directory.path().join(name);
        fs::create_dir(&own).and_then(|()| fs::write(own.join(file), "quorra-dev-1")).expect(name);
        own
    });
    assert!(dev(&directory, &["--", "true"]).output().expect("it starts").status.success());
    assert_eq!(paths.map(|path| path.exists()), [false, true, true, true]);
}
