//! `config diff`, `apply` and `export`, and `undo --prefix` in one revision.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;

use crate::background::Background;
use crate::cluster::Cluster;
use crate::insight::said;
use crate::relay;

/// Starts quorractl in the cluster's directory, with the words of `line` and then `more`.
pub(crate) fn start(cluster: &Cluster, name: &str, line: &str, more: &[&str]) -> Background {
    Background::start(cluster, name, &Vec::from_iter(line.split(' ').chain(more.iter().copied())))
}

/// Runs quorractl there. It must exit with `code`, and print `expected`.
#[track_caller]
pub(crate) fn check(cluster: &Cluster, line: &str, code: i32, expected: &str) -> String {
    let mut run = start(cluster, "output", line, &[]);
    let (found, output) = (run.exit_code(), run.output());
    assert!(found == Some(code) && output.contains(expected), "{line}: {found:?}: {output:.2000}");
    output
}

pub(crate) fn write(cluster: &Cluster, name: &str, content: impl AsRef<[u8]>) {
    let path = cluster.path().join(name);
    fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
    fs::write(path, content).expect("a file");
}

#[test]
fn files_become_keys_and_come_back_byte_for_byte() {
    let cluster = &Cluster::start("config-round-trip", 1);
    let files: [(&str, &[u8]); 3] = [("a", b"one\r\n"), ("d/.empty", b""), ("d/e/bin", b"\0\xff")];
    for (name, content) in files {
        write(cluster, &format!("prod/{name}"), content);
    }
    write(cluster, "prod/.git/HEAD", "x");
    check(cluster, "config diff prod /app/", 1, "At revision 1: 3 to create");
    check(cluster, "config apply prod /app/ --if-revision 1", 0, "revision 2: 3 created");
    check(cluster, "config apply prod /app/", 0, "Nothing to change at revision 2");
    check(cluster, "config diff prod /app/", 0, "No differences");
    check(cluster, "del /app/a", 0, "1");
    check(cluster, "config apply prod /app/ --if-revision 2", 1, "\n  \"/app/a\"");
    for line in ["put /app/a \x1b[2J\n", "put /app/extra x", "put /app-dev/a x"] {
        check(cluster, line, 0, "OK");
    }
    check(cluster, "config diff prod /app/", 1, "\n-\\x1b[2J\n+one\\r\n");
    check(cluster, "config apply prod /app/ --prune --if-revision 5", 0, "1 updated, 1 deleted");
    check(cluster, "config export /app/ copy --rev 2", 0, "3 keys of revision 2");
    for (name, content) in files {
        assert_eq!(fs::read(cluster.path().join("copy").join(name)).expect(name), content);
    }
    check(cluster, "config export /app/ copy", 1, "is not empty");
    check(cluster, "config diff copy /app/ --prune", 0, "No differences");
    check(cluster, "config apply copy ./prod/", 128, "order of the arguments");
    write(cluster, "next/a/b", "x");
    check(cluster, "config diff next /app/", 1, "in place of the key \"/app/a\"");
    check(cluster, "config apply next /app/", 0, "render --prefix will fail");
}

#[test]
fn bad_input_is_named_and_changes_nothing() {
    let cluster = &Cluster::start("config-refusals", 1);
    let granted = check(cluster, "lease grant 600", 0, "granted");
    let lease = granted.split(' ').nth(1).expect("an ID");
    check(cluster, &format!("put /app/lock x --lease {lease}"), 0, "OK");
    check(cluster, "put /app/../out x", 0, "OK");
    check(cluster, "config export /app/ copy", 1, "\"/app/../out\" has the path segment");
    assert!(!cluster.path().join("copy").exists() && !cluster.path().join("out").exists());
    write(cluster, "empty/.git", "");
    write(cluster, "prod/lock", "mine");
    check(cluster, "config apply empty /app/ --prune", 1, "--allow-empty");
    check(cluster, "config apply prod/lock /app/ --prune --allow-empty", 1, "Not a directory");
    check(cluster, "config apply prod /app", 128, "must end with a slash");
    check(cluster, "config apply prod /app/", 1, "have a lease");
    check(cluster, "config diff missing /app/", 2, "\"missing\"");
    check(cluster, "config diff prod /app/ --prun", 2, "unknown flag");
    for size in [1_600_000, 3_000_000] {
        write(cluster, "prod/large", vec![0; size]);
        check(cluster, "config apply prod /b/", 1, "\"/b/large\". Raise --max-request-bytes");
    }
    symlink("lock", cluster.path().join("prod/link")).expect("a link");
    check(cluster, "config apply prod /b/", 1, "prod/link\" is a symbolic link");
    let summary = "revision 4: 0 created, 0 updated, 1 deleted";
    check(cluster, "config apply empty /app/ --prune --allow-empty", 0, summary);
}

#[test]
fn an_apply_notices_other_writers_and_a_lost_response() {
    let cluster = &Cluster::start("config-races", 1);
    let rows = [
        ("put /0/other x", " --if-revision 2", true, 1, "were modified after revision 2"),
        ("put /1/other x", "", true, 0, "1 updated, 1 deleted"),
        ("del /2/same", "", true, 1, "another client deleted keys"),
        ("version", "", false, 0, "the response was lost"),
    ];
    write(cluster, "prod/same", "x");
    for (number, (rival, flags, responds, code, expected)) in rows.into_iter().enumerate() {
        let apply = format!("config apply {}/prod /{number}/ --prune", cluster.path().display());
        write(cluster, "prod/a", "old");
        check(cluster, &apply, 0, "2 created");
        write(cluster, "prod/a", "MARKER");
        let endpoints = cluster.endpoints();
        let relay = relay::intercepting("MARKER", &cluster.members[0], move || {
            said(&endpoints, rival, 0);
            responds
        });
        let output = said(&relay, &(apply + flags), code);
        assert!(output.contains(expected), "{output}");
    }
}

#[test]
fn thousands_of_keys_are_applied_and_reverted_in_one_revision() {
    let cluster = &Cluster::start("config-large", 1);
    (0..4000).for_each(|number| write(cluster, &format!("prod/a/{number}"), "MARKER"));
    (0..200).for_each(|number| write(cluster, &format!("prod/b/{number}"), "MARKER"));
    check(cluster, "config apply prod /app/", 1, "Raise --max-txn-ops");
    check(cluster, "config apply prod/a /app/a/", 0, "revision 2: 4000 created");
    check(cluster, "config apply prod/b /app/b/", 0, "revision 3: 200 created");
    check(cluster, "del --prefix /app/", 0, "4200");
    // Each undo is one revision, and leaves alone the key that another client writes at the last moment.
    for (name, restored, revision) in [("a", 3999, 6), ("b", 199, 8)] {
        let endpoints = cluster.endpoints();
        let relay = relay::intercepting("MARKER", &cluster.members[0], move || {
            said(&endpoints, &format!("put /app/{name}/7 theirs"), 0);
            true
        });
        let output = said(&relay, &format!("undo --prefix /app/{name}/ --rev 3"), 2);
        assert!(output.contains(&format!("restored {restored} keys")), "{output}");
        assert!(output.ends_with(&format!("not reverted: \"/app/{name}/7\"\n")), "{output}");
        let summary = format!("At revision {revision}: 0 to create, 1 to update");
        check(cluster, &format!("config diff prod/{name} /app/{name}/"), 1, &summary);
    }
    let output = check(cluster, "undo --prefix /app/ --rev 1", 0, "in several revisions");
    assert!(output.contains("deleted 4200 keys"), "{output}");
}

#[test]
fn half_an_export_cannot_be_applied() {
    let cluster = &Cluster::start("config-killed-export", 1);
    write(cluster, "prod/d/a", "x");
    write(cluster, "prod/d/b", vec![0; 100_000]);
    check(cluster, "config apply prod /app/", 0, "2 created");
    // SIGXFSZ kills the export in its second file.
    let script =
        r#"ulimit -c 0; ulimit -f 8; exec "$0" --endpoints "$1" config export /app/ all/copy"#;
    let arguments = ["-c", script, env!("CARGO_BIN_EXE_quorractl"), &cluster.endpoints()];
    let export = Command::new("sh").args(arguments).current_dir(cluster.path()).output();
    assert!(!export.expect("a shell").status.success());
    // Where that signal is ignored, the write fails instead, and the export removes its files.
    if cluster.path().join("all/copy/d").exists() {
        for directory in ["all", "all/copy", "all/copy/d"] {
            check(cluster, &format!("config apply {directory} /app/ --prune"), 1, "not finished");
        }
    } else {
        check(cluster, "config apply all/copy /app/ --prune", 1, "has no files");
    }
}

#[test]
fn other_writers_never_split_an_undo() {
    let cluster = &Cluster::start("config-busy-undo", 1);
    let value = |number| if number % 1000 == 0 { "MARKER" } else { "x" };
    (1000..2500).for_each(|number| write(cluster, &format!("prod/{number}"), value(number)));
    check(cluster, "config apply prod /app/", 0, "revision 2: 1500 created");
    // Another client runs `rival` before each transaction. `#` stands for a new number each time.
    for (rival, code, expected, missing) in [
        ("put /app/1700-heartbeat #", 0, "restored 1500 keys", "No differences"),
        ("put /app/#-new x", 2, "nothing was changed", "1500 to create"),
    ] {
        check(cluster, "del --prefix /app/", 0, "15");
        let (endpoints, mut number) = (cluster.endpoints(), 1100);
        let relay = relay::intercepting_each("MARKER", &cluster.members[0], move || {
            number += 1;
            said(&endpoints, &rival.replace('#', &number.to_string()), 0);
            true
        });
        let output = said(&relay, "undo --prefix /app/ --rev 2", code);
        assert!(output.contains(expected), "{output}");
        assert!(!output.contains("Warning") && !output.contains("Partly"), "{output}");
        check(cluster, "config diff prod /app/", i32::from(code != 0), missing);
    }
}
