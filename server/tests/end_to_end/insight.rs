//! quorractl's diagnostics, history and undo subcommands, against real members.

use std::fs;
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

use serde_json::Value;

use crate::binaries;
use crate::cluster::{Cluster, wait_for};

/// What quorractl prints, and its exit code.
pub(crate) fn quorractl(endpoints: &str, arguments: &[&str]) -> (String, Option<i32>) {
    let mut command = Command::new(binaries::quorractl());
    let output = command.args(["--endpoints", endpoints]).args(arguments).output();
    let output = output.expect("quorractl starts");
    let text = [output.stdout, output.stderr].concat();
    (String::from_utf8(text).expect("it prints text"), output.status.code())
}

/// Runs quorractl, asserts its exit code, and returns its output.
#[track_caller]
pub(crate) fn said(endpoints: &str, line: &str, code: i32) -> String {
    let (text, found) = quorractl(endpoints, &Vec::from_iter(line.split(' ')));
    assert_eq!(found, Some(code), "{line}: {text}");
    text
}

fn parsed(text: &str) -> Value {
    serde_json::from_str(text).expect(text)
}

#[test]
fn a_key_s_past_is_shown_and_taken_back() {
    let cluster = Cluster::start("insight_undo", 1);
    let endpoints = cluster.endpoints();
    let say = |arguments: &[&str]| {
        let (text, code) = quorractl(&endpoints, arguments);
        assert_eq!(code, Some(0), "{arguments:?}: {text}");
        text
    };
    for (key, value) in [("/app/a", "1"), ("/app/b/c", "2"), ("/app/a", "3"), ("/other", "4")] {
        say(&["put", key, value]);
    }
    say(&["del", "/app/b/c"]);
    say(&["put", "/app/new", "5"]);
    assert_eq!(say(&["ls", "/app/"]), "/app/a\n/app/new\n");
    assert_eq!(say(&["ls", "/app/", "--rev", "5"]), "/app/a\n/app/b/\n");
    assert_eq!(say(&["find", "e"]), "/app/new\n/other\n");
    assert_eq!(say(&["find", "e", "--prefix", "/app/"]), "/app/new\n");
    assert_eq!(say(&["find", "--values", "4"]), "/other\n");
    let history = say(&["history", "/app/a", "--values"]);
    let revisions: Vec<_> = history.lines().map(|line| line.split_whitespace().next()).collect();
    assert_eq!(revisions, [Some("REVISION"), Some("4"), Some("2")], "{history}");
    assert!(history.contains("\"3\"") && history.contains("\"1\""), "{history}");

    let plan = say(&["undo", "--prefix", "/app/", "--rev", "3", "--dry-run"]);
    let expected = "restore  \"/app/a\"\nrestore  \"/app/b/c\"\ndelete   \"/app/new\"\n\
                    Prefix \"/app/\": 1 to restore, 1 to delete.\n\
                    Prefix \"/app/b/\": 1 to restore, 0 to delete.\n\
                    Dry run: reverting to revision 3 would restore 2 keys and delete 1 key.\n";
    assert_eq!(plan, expected);
    let done = say(&["undo", "--prefix", "/app/", "--rev", "3"]);
    let reverse = format!("quorractl --endpoints {endpoints} undo --rev 7 --prefix /app/");
    let summary = "Reverted to revision 3: restored 2 keys and deleted 1 key.";
    assert_eq!(done, format!("{summary}\nTo reverse this, run: {reverse}\n"));
    let keys = say(&["get", "--prefix", "/"]);
    assert_eq!(keys, "/app/a\n1\n/app/b/c\n2\n/other\n4\n");
    say(&["undo", "/other"]);
    assert_eq!(say(&["get", "/other"]), "", "it was not there before its last change");

    let copied = history.lines().nth(1).and_then(|line| line.trim().split("  ").nth(1));
    let copied = copied.expect("the time of revision 4");
    let plan = say(&["undo", "/app/a", "--to-time", copied, "--dry-run"]);
    assert!(plan.contains(&format!("Revision 4 was current at {copied} UTC")), "{plan}");
    assert!(plan.contains(&format!("Reading --to-time as {}", &copied[..19])), "{plan}");
    assert!(said(&endpoints, "undo /app/a --to-time=", 1).contains("--to-time is empty"));

    let past = parsed(&say(&["history", "/app/new", "-w", "json"]));
    let millis = past["versions"][1]["time"].as_str().and_then(|time| time.parse().ok());
    let time = UNIX_EPOCH + Duration::from_millis(millis.expect("the time of its put"));
    let time = humantime::format_rfc3339_millis(time).to_string();
    let done = parsed(&say(&["undo", "--prefix", "/", "--to-time", &time, "-w", "json"]));
    assert_eq!([&done["revision"], &done["put_back"], &done["deleted"]], [7, 3, 1]);
    assert_eq!(say(&["get", "--prefix", "/"]), "/app/a\n3\n/app/new\n5\n/other\n4\n");
    let sizes = say(&["top", "--by", "size"]);
    assert!(sizes.contains(" 2         16  69.6 %  \"/app/\"\n"), "{sizes}");
    say(&["undo", "--prefix", "", "--rev", "2"]);
    assert_eq!(say(&["get", "--prefix", ""]), "/app/a\n1\n");
}

#[test]
fn undo_asks_at_a_terminal_before_it_deletes_a_prefix() {
    let cluster = Cluster::start("insight_undo_asks", 1);
    let endpoints = cluster.endpoints();
    said(&endpoints, "put /app/a 1", 0);
    // `script` runs a command on a pseudo-terminal.
    let undo = |flags: &str, answer: &str| {
        let undo = format!(
            "{} --endpoints {endpoints} undo --prefix /app/ --ago 10m",
            binaries::quorractl()
        );
        let command = format!("echo {answer} | script -qec '{undo} {flags}' /dev/null");
        let output = Command::new("sh").args(["-c", &command]).output().expect("there is a shell");
        (String::from_utf8_lossy(&output.stdout).into_owned(), output.status.code())
    };
    let (text, code) = undo("", "n");
    assert!(
        text.contains("  \"/app/a\"") && text.contains("Delete 1 key and restore 0 keys?"),
        "{text}"
    );
    assert_eq!((code, said(&endpoints, "ls /app/", 0).as_str()), (Some(1), "/app/a\n"));
    for (flags, answer) in [("", "y"), ("--yes", "n")] {
        let (text, code) = undo(flags, answer);
        assert_eq!((code, said(&endpoints, "get /app/a", 0).as_str()), (Some(0), ""), "{text}");
        let (_, reverse) = text.split_once("To reverse this, run: quorractl ").expect(&text);
        said(&endpoints, reverse.trim(), 0);
        assert_eq!(said(&endpoints, "get /app/a", 0), "/app/a\n1\n");
    }
}

#[test]
fn the_doctor_names_who_is_missing() {
    let mut cluster = Cluster::start("insight_doctor", 3);
    cluster.wait_for_leader();
    let endpoints = cluster.endpoints();
    let doctor = |what: &str, code: i32, words: &[&str]| {
        wait_for(what, || {
            let (text, found) = quorractl(&endpoints, &["doctor"]);
            let is_told = words.iter().all(|word| text.contains(word));
            (found == Some(code) && is_told).then_some(text)
        })
    };
    let healthy = "Healthy: 3 of 3 members are reachable. The cluster tolerates 1 failure.";
    let text = doctor("a healthy cluster", 0, &[healthy]);
    assert!(said(&endpoints, "--api 2 doctor explain alarm", 0).contains("NOSPACE"), "either API");
    assert!(!text.contains("WARNING") && !text.contains("CRITICAL"), "{text}");
    let (top, code) = quorractl(&endpoints, &["top", "--once"]);
    assert!(
        code == Some(0) && top.contains(" leader  ") && top.matches(" follower ").count() == 2,
        "{top}"
    );
    let gone = cluster.members[2].name.clone();
    let frozen =
        Command::new("kill").arg("-STOP").arg(cluster.members[2].process_id().to_string()).status();
    assert!(frozen.is_ok_and(|status| status.success()));
    let (text, code) = quorractl(&cluster.members[0].client.to_string(), &["doctor"]);
    let is_named = text.contains(&format!("{gone} is unreachable (member-down)"));
    assert!(is_named && matches!(code, Some(1 | 2)), "before the others miss it: {text}");
    cluster.members[2].kill();
    let (top, code) = quorractl(&endpoints, &["top"]);
    assert!(code == Some(1) && top.contains(&format!("{gone} are not counted")), "{top}");
    let words = ["Degraded: 2 of 3 members are reachable.", "(member-down)", "(no-margin)", &gone];
    doctor("a member to be missed", 1, &words);
    cluster.members[1].kill();
    doctor(
        "the loss of the majority",
        2,
        &["No leader: 1 of 3 members is reachable", "(no-leader)"],
    );
    cluster.members[0].kill();
    doctor("silence", 3, &["no endpoint is reachable"]);
}

#[test]
fn the_doctor_reads_a_stopped_member_and_changes_nothing() {
    let mut cluster = Cluster::start("insight_stopped", 1);
    let (endpoints, directory) = (cluster.endpoints(), cluster.members[0].data_dir.clone());
    let doctor = |code, words: &str| {
        let (text, found) =
            quorractl(&endpoints, &["doctor", "--data-dir", &directory.to_string_lossy()]);
        assert!(found == Some(code) && text.contains(words), "{text}");
    };
    for value in ["needle", "2", "3"] {
        quorractl(&endpoints, &["put", "key", value]);
    }
    doctor(3, "is running. Stop it, or use --endpoints");
    cluster.members[0].terminate();
    let log = directory.join("member/wal/0000000000000001.wal");
    let changed = || fs::metadata(&log).and_then(|file| file.modified()).expect("a log");
    let before = changed();
    doctor(0, &format!("{} infra0 (this member)", cluster.members[0].peer));
    assert_eq!(changed(), before);
    let mut bytes = fs::read(&log).expect("a log");
    let place = bytes.windows(6).position(|it| it == b"needle").expect("the value is logged");
    bytes[place] ^= 1;
    fs::write(&log, bytes).expect("the test's own file");
    doctor(2, "(data-damaged)");
    let (text, code) = quorractl(&endpoints, &["doctor", "explain", "data-damaged"]);
    assert!(code == Some(0) && text.contains("Copy the directory") && !text.contains("torn-tail"));
    let (text, code) = quorractl(&endpoints, &["doctor", "explain", "nonsense"]);
    assert!(code == Some(1) && text.contains("no-leader, member-down"), "{text}");
}

/// A login needs a leader. Without one, a user must see "no leader" rather than "no endpoint is reachable".
#[test]
fn a_user_learns_that_nobody_leads() {
    let mut cluster = Cluster::start("insight_password", 2);
    let at = &cluster.members[0].client.to_string();
    // Add the user through the other member, so that this one has to verify the password.
    said(&cluster.members[1].client.to_string(), "user add root:secret", 0);
    said(at, "auth enable", 0);
    cluster.members[1].kill();
    let rows = [
        ("doctor --user root:secret", 2, "(no-leader)"),
        ("doctor --user root:guessed", 2, "invalid user ID or password"),
        ("top --user root:secret", 1, "No leader: 1 of 2"),
        ("ls --user root:secret", 2, "only a cluster with a leader"),
    ];
    std::thread::scope(|threads| {
        for (line, code, words) in rows {
            threads.spawn(move || {
                wait_for(line, || {
                    let (text, found) = quorractl(at, &Vec::from_iter(line.split(' ')));
                    (found == Some(code) && text.contains(words)).then_some(())
                });
            });
        }
    });
}

#[test]
fn an_empty_history_mentions_the_compaction_that_may_have_dropped_it() {
    let cluster = Cluster::start("insight_compacted", 1);
    let say = |line: &str| said(&cluster.endpoints(), line, 0);
    assert!(!say("history k").contains("compaction"));
    for line in ["put k v", "del k", "put other v", "compaction --physical 4"] {
        say(line);
    }
    assert!(say("history k").contains("deleted before the compaction at revision 4"));
}

#[test]
fn undo_keeps_leases_and_neither_breaks_nor_revives_a_lock() {
    let cluster = Cluster::start("insight_leases", 1);
    let say = |line: &str, code| said(&cluster.endpoints(), line, code);
    let granted = say("lease grant 600", 0);
    let lease = granted.split(' ').nth(1).expect("its name");
    for pair in ["/l good", "/l bad", "/lock mine"] {
        say(&format!("put {pair} --lease {lease}"), 0);
    }
    say("undo /l", 0);
    for line in ["undo --prefix / --rev 2 --dry-run", "undo --prefix / --rev 2"] {
        assert!(say(line, 1).contains("Skipped \"/lock\": it has a live lease"));
    }
    assert_eq!(say("get --prefix /", 0), "/l\ngood\n/lock\nmine\n");
    say("undo /lock", 0);
    assert!(say("undo /lock", 1).contains("no longer attached to the lease"));
    assert_eq!(say("get /lock", 0), "");
    say(&format!("lease revoke {lease}"), 0);
    assert_eq!(say("get /l", 0), "", "it has kept its lease");
}

/// `undo` reads keys one range at a time. It must find the changed keys whether they are adjacent or far
/// apart.
#[test]
fn undo_finds_what_has_changed_among_what_has_not() {
    let cluster = Cluster::start("insight_ranges", 1);
    let say = |line: &str, code| said(&cluster.endpoints(), line, code);
    (10..50).for_each(|number| drop(say(&format!("put /{number} {number}"), 0)));
    let before = say("get --prefix /", 0);
    for line in ["del /12 /25", "put /27 x", "put /335 x", "put /34 34", "del /41", "put /49 x"] {
        say(line, 0);
    }
    let done = say("undo --prefix / --rev 41", 0);
    assert!(
        done.starts_with("Reverted to revision 41: restored 16 keys and deleted 1 key."),
        "{done}"
    );
    assert_eq!(say("get --prefix /", 0), before);
    say("compaction 48", 0);
    assert!(say("undo /49", 2).contains("has been compacted"));
}

#[test]
fn history_goes_on_behind_a_full_answer() {
    let cluster = Cluster::start("insight_pages", 1);
    let say = |line: &str| said(&cluster.endpoints(), line, 0);
    (0..5).for_each(|_| drop(say(&format!("put big {}", "x".repeat(100_000)))));
    for (limit, expected) in [(200, "REVISION 6 5 4 3 2"), (3, "REVISION 6 5 4 Older")] {
        let text = say(&format!("history big --values --limit {limit}"));
        let firsts = text.lines().filter_map(|line| line.split_whitespace().next());
        assert_eq!(Vec::from_iter(firsts).join(" "), expected);
    }
}

#[test]
fn history_and_ls_point_to_the_other_api() {
    let cluster = Cluster::start("insight_hints", 1);
    let say = |line: &str| said(&cluster.endpoints(), line, 0);
    assert_eq!(say("ls"), "");
    say("--api 2 set /d/x 1");
    assert!(say("history /d/x").ends_with("quorractl --api 2 get /d/x\n"));
    assert!(said(&cluster.endpoints(), "undo /d/x", 2).contains("quorractl --api 2 get /d/x\n"));
    assert!(say("ls").ends_with("quorractl --api 2 ls /\n"));
    assert!(say("ls /d/").ends_with("quorractl --api 2 ls /d/\n"));
    say("put k v");
    assert_eq!(say("ls"), "k\n");
}
