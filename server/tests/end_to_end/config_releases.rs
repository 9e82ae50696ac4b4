//! Layers, ignore files, reviews and releases of `config apply`, and the reach of `undo`.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;

use crate::cluster::Cluster;
use crate::config_apply::{check, write};
use crate::insight::said;
use crate::relay;

fn keys(cluster: &Cluster) -> String {
    Vec::from_iter(check(cluster, "get --prefix / --keys-only", 0, "").split_whitespace()).join(" ")
}

#[test]
fn excluded_keys_are_never_written_pruned_or_printed() {
    let cluster = &Cluster::start("config-excluded", 1);
    write(cluster, "base/secrets/a", "placeholder");
    write(cluster, "base/token", "new-value");
    write(cluster, "prod/.quorraignore", "\u{feff}secrets/\r\n# by hand\r\n");
    for name in ["token", "stray", "secrets/a", "secrets/b", "tls.key"] {
        check(cluster, &format!("put /app/{name} old-value"), 0, "OK");
    }
    let sources = "base prod /app/ --prune --exclude *.key";
    let hidden = "delete \"/app/stray\"\nHidden value: 9 bytes";
    let diff = check(cluster, &format!("config diff {sources} --mask token"), 1, hidden);
    assert!(["-value", "secrets", "tls"].iter().all(|it| !diff.contains(it)), "{diff}");
    check(cluster, &format!("config diff {sources} --mask token --show-deleted"), 1, "-old-value");
    check(
        cluster,
        &format!("config apply {sources} --if-revision 3"),
        0,
        "0 created, 1 updated, 1 deleted",
    );
    check(cluster, "put /app-eu/a x", 0, "OK");
    check(cluster, "undo --prefix /app --rev 1 --dry-run", 0, "also reaches:\n  \"/app-eu/\"\n");
    check(cluster, "undo --prefix  --rev 1 --dry-run", 0, "Warning: the prefix is empty");
    let flags = "--exclude /app/tls.key --exclude-from prod/.quorraignore";
    assert!(
        !check(cluster, &format!("undo --prefix /app/ --rev 1 {flags}"), 0, flags)
            .contains("Warning")
    );
    assert_eq!(keys(cluster), "/app-eu/a /app/secrets/a /app/secrets/b /app/tls.key");
    write(cluster, "prod/.quorraignore", "a\n[b\n");
    check(cluster, &format!("config apply {sources}"), 1, ".quorraignore\", line 2");
}

#[test]
fn what_git_ignores_or_has_not_checked_out_is_left_alone() {
    let cluster = &Cluster::start("config-git", 1);
    for (name, text) in [
        (".git/HEAD", ""),
        (".gitignore", "a"),
        ("p/.gitignore", ".env\n*.swp\nbin/"),
        ("p/d/.gitignore", "!b.swp"),
        ("p/a", ""),
        ("p/.env", "new"),
        ("p/a.swp", ""),
        ("p/d/b.swp", ""),
        ("p/bin/a", ""),
        ("p/module/a", ""),
    ] {
        write(cluster, name, text);
    }
    check(cluster, "config diff p / --no-gitignore", 1, "8 to create");
    symlink("a", cluster.path().join("p/bin/link")).expect("a link");
    check(cluster, "put /.env old", 0, "OK");
    let output = check(cluster, "config apply p / --prune", 0, "5 created, 0 updated, 0 deleted");
    assert!(output.contains("p/a.swp\"") && output.contains("do not count"), "{output}");
    assert_eq!(keys(cluster), "/.env /.gitignore /a /d/.gitignore /d/b.swp /module/a");
    fs::remove_file(cluster.path().join("p/module/a")).expect("a file");
    check(cluster, "config apply p / --prune", 1, "module/\" is empty");
    check(cluster, "config apply p / --prune --allow-empty", 0, "1 deleted");
    check(cluster, "config apply p / --prune", 0, "Nothing to change");
    check(cluster, "config apply p p/module / --prune", 1, "has no files");
    for prefix in ["//", "/app//", "//prod/", "/app/../"] {
        check(cluster, &format!("config apply p {prefix}"), 128, "path segment");
    }
}

#[test]
fn a_tracked_file_is_applied_although_gitignore_matches_it() {
    let cluster = &Cluster::start("config-tracked", 1);
    write(cluster, "p/.gitignore", "*.env\nlog/\n");
    for name in ["p/shared.env", "p/own.env", "p/log/level", "p/log/today"] {
        write(cluster, name, "");
    }
    for line in ["init -q", "add -f p/shared.env p/log/level"] {
        let mut git = Command::new("git");
        git.env_remove("GIT_DIR").env_remove("GIT_WORK_TREE").env_remove("GIT_INDEX_FILE");
        assert!(
            git.args(line.split(' ')).current_dir(cluster.path()).status().expect("git").success()
        );
    }
    check(cluster, "config apply p /", 0, "own.env");
    assert_eq!(keys(cluster), "/.gitignore /log/level /shared.env");
}

#[test]
fn a_misplaced_pattern_neither_deletes_nor_prints_a_secret() {
    let cluster = &Cluster::start("config-misplaced", 1);
    for (name, text) in [(".git/HEAD", ""), (".gitignore", ".env"), ("prod/.env", "hunter2")] {
        write(cluster, name, text);
    }
    check(cluster, "put /app/secrets/a x", 0, "OK");
    assert!(!check(cluster, "config diff prod /app/", 1, "Hidden value").contains("hunter2"));
    check(cluster, "config diff prod /app/ --mask ./prod/a", 2, "relative to the prefix");
    check(cluster, "config diff prod prod/ --exclude prod/.env", 0, "No differences");
    check(cluster, "config diff . /app/ --exclude ./prod/a", 1, "to create");
    let apply = "config apply prod/ /app/ --prune";
    check(cluster, &format!("{apply} --exclude prod/secrets/"), 1, "relative to the prefix");
    for pattern in ["/prod/secrets/", "secrets/"] {
        write(cluster, ".quorraignore", pattern);
        check(cluster, apply, 1, "would not protect that key");
    }
    let output = check(cluster, &format!("{apply} --exclude-from .quorraignore"), 0, "0 deleted");
    assert!(!output.contains("is above"), "{output}");
    assert_eq!(keys(cluster), "/app/.env /app/secrets/a");
    write(cluster, ".quorraignore", "prod/");
    check(cluster, apply, 0, "1 deleted");
}

#[test]
fn an_empty_subdirectory_does_not_fall_back_to_an_earlier_directory() {
    let cluster = &Cluster::start("config-fallback", 1);
    write(cluster, "base/db/host", "localhost");
    write(cluster, "prod/db/host", "prod-db");
    check(cluster, "config diff base/ prod/", 1, "is also a directory");
    check(cluster, "config apply base prod /", 0, "1 created");
    fs::remove_file(cluster.path().join("prod/db/host")).expect("a file");
    check(cluster, "config apply base prod /", 1, "db/\" is empty");
    check(cluster, "config diff prod base /", 1, "1 to update");
    check(cluster, "config apply base prod / --allow-empty", 0, "1 updated");
}

#[test]
fn later_directories_win_and_only_their_files_are_validated() {
    let cluster = &Cluster::start("config-layers", 1);
    for (name, text) in
        [("base/a.json", "{\n"), ("base/b", "b"), ("prod/a.json", "{}"), ("bad/b/c", "")]
    {
        write(cluster, name, text);
    }
    check(cluster, "config apply prod base /app/ --validate", 1, "base/a.json\" is not JSON");
    check(cluster, "config apply base bad /app/", 1, "in place of the file");
    check(cluster, "config apply base prod /app/ --validate", 0, "revision 2: 2 created");
    check(cluster, "get /app/a.json", 0, "\n{}\n");
}

#[test]
fn a_plan_outlasts_a_compaction_but_no_other_change() {
    let cluster = &Cluster::start("config-plan", 1);
    write(cluster, "prod/a", "new");
    write(cluster, "other/a", "unreviewed");
    check(cluster, "put /a old", 0, "OK");
    let diff = check(cluster, "config diff prod /", 1, "");
    let digest = diff.lines().find_map(|it| it.strip_prefix("Plan: ")).expect("a digest");
    let apply =
        |from| format!("config apply {from} / --if-plan {digest} -m one\n\x1b --author Ada");
    check(cluster, &apply("other"), 1, "nothing was changed");
    check(cluster, "put /a hotfix", 0, "OK");
    check(cluster, &apply("prod"), 1, "nothing was changed");
    check(cluster, "config apply prod / --if-plan=", 1, "32 hexadecimal digits");
    check(cluster, "put /a old", 0, "OK");
    check(cluster, "compaction 4", 0, "");
    check(cluster, &apply("prod"), 0, "Recorded release 1.\nApplied at revision 5");
    check(cluster, &apply("prod"), 1, "already equal the files");
    check(cluster, "config apply prod / --prune -m again", 0, "No release was recorded");
    assert_eq!(keys(cluster), "/a");
    check(cluster, "config apply prod /below/ -m below", 0, "Recorded release 1.");
    let log = check(cluster, "config log /", 0, "by Ada\n    one\n    \\x1b\n  update \"/a\"\n");
    assert!(log.starts_with("Release 1 at revision 5") && !log.contains("below"), "{log}");
}

#[test]
fn a_release_overwrites_no_other_and_displaces_the_oldest() {
    let cluster = &Cluster::start("config-release-race", 1);
    write(cluster, "prod/a", "old");
    check(cluster, "config apply prod /app/ -m first", 0, "release 1.");
    check(cluster, "put quorra-releases:/app//0000000999 x", 0, "OK");
    write(cluster, "prod/a", "MARKER");
    let endpoints = cluster.endpoints();
    let relay = relay::intercepting("MARKER", &cluster.members[0], move || {
        said(&endpoints, "put quorra-releases:/app//0000001000 x", 0);
        true
    });
    said(&relay, &format!("config apply {}/prod /app/ -m last", cluster.path().display()), 0);
    let log = check(cluster, "config log /app/", 0, "Release 1001 at revision 5");
    assert!(log.contains("is not a release") && !log.contains("first"), "{log}");
}
