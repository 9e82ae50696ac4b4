//! `quorractl` behavior that transcripts cannot cover: non-UTF-8 arguments, and files.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::process::Command;

use crate::binaries;
use crate::cluster::Cluster;

/// Runs quorractl with the words of `line` in the cluster's directory. Returns the exit code and all output.
fn run(cluster: &Cluster, line: &[u8]) -> (i32, String) {
    let output = Command::new(binaries::quorractl())
        .current_dir(cluster.path())
        .args(["--endpoints", &cluster.endpoints(), "--dial-timeout=30s", "--command-timeout=30s"])
        .args(line.split(|byte| *byte == b' ').map(OsStr::from_bytes))
        .output()
        .expect("the binary under test starts");
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    (output.status.code().expect("it ends by itself"), printed)
}

#[test]
fn odd_arguments_are_taken_and_refused_as_by_etcdctl() {
    let mut cluster = Cluster::new("ctl-odd", 1).with(&["--bcrypt-cost", "4"]);
    cluster.members[0].start();
    cluster.members[0].wait_until_healthy();
    let rows: [(&[u8], i32, &str); 12] = [
        (b"put \xfe\x80 \xff", 0, "OK\n"),
        (b"get --hex --prefix \xfe", 0, "\\xfe\\x80\n\\xff\n"),
        (b"del \xfd\x80", 0, "0\n"),
        (b"del \xfe\x80", 0, "1\n"),
        (b"compaction 3", 0, "compacted"),
        (b"watch --rev 1 \xfe", 5, "compacted"),
        (b"user get \xff", 1, "UTF-8"),
        (b"get k --cert=", 128, "Error: empty string is passed to --cert option\n"),
        (b"user add root:pw", 0, "created"),
        (b"user grant-role root root", 0, "granted"),
        (b"auth enable", 0, "Enabled"),
        (b"snapshot save s.db --user root:guessed", 5, "authentication failed"),
    ];
    for (line, code, part) in rows {
        let said = run(&cluster, line);
        assert!(said.0 == code && said.1.contains(part), "{}: {said:?}", line.escape_ascii());
    }
}

#[test]
fn etcdutls_verbs_work_on_files() {
    let mut cluster = Cluster::start("ctl-files", 1);
    for line in ["put a 1", "put a 2", "put b 3", "del a", "compaction 3", "snapshot save s.db"] {
        assert_eq!(run(&cluster, line.as_bytes()).0, 0, "{line}");
    }
    for (asked, revision) in [(0, 5), (4, 4)] {
        let (_, told) = run(&cluster, format!("endpoint hashkv --rev {asked}").as_bytes());
        let hash = told.split(", ").nth(1).expect("an endpoint, then its hash");
        let found = run(&cluster, format!("hashkv s.db --rev {asked}").as_bytes());
        assert_eq!(found, (0, format!("{hash}, {revision}, 3\n")));
    }
    let refusals = [
        ("hashkv s.db --rev 2", "has been compacted"),
        ("hashkv s.db --rev 6", "is a future revision"),
        ("defrag --data-dir infra0", "in use by another process"),
        ("migrate --data-dir infra0 --target-version 3.6", "in use by another process"),
        ("defrag --data-dir nowhere", "not a Quorra data directory"),
    ];
    for (line, reason) in refusals {
        let said = run(&cluster, line.as_bytes());
        assert!(said.0 == 1 && said.1.contains(reason), "{line}: {said:?}");
    }
    cluster.members[0].kill();
    let unfinished = cluster.members[0].data_dir.join("member/snap/0000000000000009.snap.tmp");
    std::fs::write(&unfinished, "half").expect("the directory takes files");
    assert_eq!(run(&cluster, b"defrag --data-dir infra0"), (0, String::new()));
    assert!(!unfinished.exists());
    for (version, code) in [("3.6", 0), ("3.4", 128), ("3.6.1", 128)] {
        let line = format!("migrate --data-dir infra0 --target-version {version}");
        assert_eq!(run(&cluster, line.as_bytes()).0, code, "{line}");
    }
}

#[test]
fn root_is_created_from_a_password_file_and_members_retire_by_name() {
    let mut cluster = Cluster::new("ctl-root", 1).with(&["--bcrypt-cost", "4"]);
    cluster.members[0].start();
    cluster.members[0].wait_until_healthy();
    std::fs::write(cluster.path().join("pw"), "a:b\r\n").expect("the directory takes files");
    let rows = [
        ("auth enable --create-root", 128, "needs --user root"),
        ("user add root:older", 0, "created"),
        ("auth enable --create-root --user root --password-file pw", 0, "Enabled"),
        ("auth enable --create-root --user root --password-file pw", 0, "Enabled"),
        ("auth enable --create-root --user root:older", 2, "authentication failed"),
        ("put k v --user root:a:b", 0, "OK"),
        ("put k v --user root --password-file missing", 1, "--password-file missing: "),
        ("put k v --user root --password-file pw --password x", 1, "only one of"),
        ("member retire gone --user root:a:b -w json", 0, r#"{"step":"nothing"}"#),
        ("member retire infra0 --user root:a:b", 1, "nothing was changed"),
    ];
    for (line, code, part) in rows {
        let said = run(&cluster, line.as_bytes());
        assert!(said.0 == code && said.1.contains(part), "{line}: {said:?}");
    }
}
