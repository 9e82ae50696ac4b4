//! What of `quorractl` no transcript can hold: arguments that are no text, and files.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::process::Command;

use crate::binaries;
use crate::cluster::Cluster;

/// Runs a line of words in the cluster's directory: the exit code, and all that was printed.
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
