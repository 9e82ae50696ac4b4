//! Tests the rules for `--wal-dir`, and two conversions that are interrupted at every step: the *takeover* of
//! etcd's data, and the *migration* from the layout of version 0.1.0.

use std::collections::BTreeMap;

use quorra_net::procedures::start::{RecordFile, RecordFiles};

use super::*;

type Files = BTreeMap<String, String>;

const SEGMENT: &str = "wal/0000000000000003.wal";
const CHECKPOINT: &str = "snap/0000000000000001.snap";
const FLAT: [&str; 6] =
    ["incarnation", "mark", "origin", CHECKPOINT, SEGMENT, "wal/0000000000000004.wal"];
const ETCD: [&str; 4] = [
    "snap/0000000000000002-0000000000000009.snap",
    "snap/db",
    "wal/0.tmp",
    "wal/0000000000000000-0000000000000000.wal",
];

/// Writes files that hold their own names.
fn put(directory: &Path, names: &[&str]) {
    for name in names {
        let path = directory.join(name);
        fs::create_dir_all(path.parent().expect("it has a directory")).expect("it can be made");
        fs::write(path, name).expect("it can be written");
    }
}

/// Everything below a directory. A directory that is empty is listed as one.
fn tree(directory: &Path) -> Files {
    let mut files = Files::new();
    for name in names(directory).expect("it can be listed") {
        let (path, name) = (directory.join(&name), name.display().to_string());
        match fs::read_to_string(&path) {
            Ok(text) => drop(files.insert(name, text)),
            Err(_) if tree(&path).is_empty() => drop(files.insert(name + "/", String::new())),
            Err(_) => {
                files.extend(tree(&path).into_iter().map(|it| (format!("{name}/{}", it.0), it.1)));
            }
        }
    }
    files
}

fn holds(directory: &Path, names: &[&str]) -> bool {
    names.iter().all(|name| fs::read_to_string(directory.join(name)).is_ok_and(|it| it == *name))
}

/// Converts the directory as a start does, with a fixed checkpoint in place of etcd's data.
fn convert(root: &Path, wal_dir: Option<&Path>) -> Result<DataDir, DataDirError> {
    let mut directory = DataDir::lock(root, wal_dir)?;
    let target = directory.target().clone();
    if matches!(directory.contents(), Contents::Flat | Contents::Etcd) {
        install::discard(&target)?;
        match directory.contents() {
            Contents::Flat => install::stage_migration(&target)?,
            _ => put(&install::stage(&target)?.member, &[CHECKPOINT, "origin"]),
        }
        install::commit(&target)?;
    }
    if directory.contents() != Contents::Member {
        directory.finish()?;
    }
    directory.tidy()?;
    Ok(directory)
}

/// Whether etcd refuses to start with this WAL directory: it finds `*.wal` files there, and cannot
/// read the one that it would begin with.
fn refuses_etcd(wal: &Path) -> bool {
    let names = names(wal).expect("it can be listed");
    let last = names.iter().rfind(|name| name.extension().is_some_and(|it| it == "wal"));
    last.is_some()
        && (!has_etcd_segments(wal).expect("it can be listed")
            || wal.join("ffffffffffffffff-0000000000000000.wal").is_dir())
}

/// Runs a conversion once for each point at which it can be interrupted. `between` checks what is
/// left at that point, and `after` what the next start makes of it.
fn interrupt_everywhere(
    name: &str,
    wal_dir: Option<&str>,
    prepare: impl Fn(&Path),
    between: impl Fn(&Path),
    after: impl Fn(&Path, &Paths),
) {
    for syncs in 0.. {
        let scratch = Scratch::new(name);
        let (root, wal_dir) = (scratch.0.join("data"), wal_dir.map(|it| scratch.0.join(it)));
        prepare(&root);
        SYNCS_LEFT.set(syncs);
        let is_complete = convert(&root, wal_dir.as_deref()).is_ok();
        SYNCS_LEFT.set(usize::MAX);
        between(&root);
        let directory = convert(&root, wal_dir.as_deref()).unwrap_or_else(|error| {
            panic!("after {syncs} syncs: {error}\n{:#?}", tree(&scratch.0))
        });
        let paths = directory.paths();
        assert!(refuses_etcd(&paths.wal) && refuses_etcd(&paths.default_wal()), "{syncs}");
        let is_left_over = |name: &String| {
            name.contains("quorra.") && !name.ends_with(lock::LOCK_FILE) || name.contains("ffff")
        };
        assert!(!tree(&scratch.0).keys().any(is_left_over), "{:#?}", tree(&scratch.0));
        after(&root, paths);
        if is_complete {
            assert!(syncs > 10, "a conversion has many steps");
            return;
        }
    }
}

fn has_member_files(paths: &Paths, files: &[&str]) -> bool {
    files.iter().all(|name| {
        let path = name
            .strip_prefix("wal/")
            .map_or_else(|| paths.member.join(name), |it| paths.wal.join(it));
        fs::read_to_string(path).is_ok_and(|text| text == *name)
    })
}

/// Version 0.1.0 starts while it finds `origin` or `incarnation`, or no `member/`.
fn old_version_has_everything_or_refuses(root: &Path) {
    let starts = ["origin", "incarnation"].iter().any(|name| root.join(name).exists())
        || !root.join("member").exists();
    assert!(!starts || holds(root, &FLAT[1..]), "{:#?}", tree(root));
}

#[test]
fn a_migration_survives_a_power_cut_at_every_step() {
    for wal_dir in [None, Some("data/wal"), Some("journal")] {
        for is_beside_etcd in [false, true] {
            let prepare = |root: &Path| {
                put(root, &FLAT);
                put(root, &["lock", "wal/0000000000000005.wal.tmp"]);
                put(&root.join("member"), if is_beside_etcd { &ETCD } else { &[] });
            };
            let after = |root: &Path, paths: &Paths| {
                assert!(has_member_files(paths, &FLAT), "{:#?}", tree(root));
                assert_eq!(holds(&root.join("member/etcd"), &ETCD), is_beside_etcd);
                let mut left = names(root).expect("it can be listed");
                left.retain(|name| Some(&*format!("data/{}", name.display())) != wal_dir);
                assert_eq!(left, [Path::new("member")]);
            };
            let between = old_version_has_everything_or_refuses;
            interrupt_everywhere("migration", wal_dir, prepare, between, after);
        }
    }
}

#[test]
fn a_migration_leaves_linked_directories_on_their_disk() {
    let prepare = |root: &Path| {
        put(root, &FLAT);
        for name in ["wal", "snap"] {
            fs::rename(root.join(name), root.with_file_name(name)).expect("it can be moved");
            std::os::unix::fs::symlink(format!("../{name}"), root.join(name)).expect("it is free");
        }
    };
    let after = |root: &Path, paths: &Paths| {
        assert!(has_member_files(paths, &FLAT));
        assert!(holds(root.parent().expect("it has one"), &[SEGMENT, CHECKPOINT]));
        assert_eq!(names(root).expect("it can be listed"), [Path::new("member")]);
    };
    interrupt_everywhere("linked", None, prepare, old_version_has_everything_or_refuses, after);
}

#[test]
fn a_takeover_survives_a_power_cut_at_every_step() {
    for wal_dir in [None, Some("journal")] {
        let wal = |root: &Path| {
            wal_dir.map_or_else(|| root.join("member/wal"), |it| root.with_file_name(it))
        };
        let prepare = |root: &Path| {
            put(&root.join("member"), &ETCD);
            fs::rename(root.join("member/wal"), wal(root)).expect("it can be moved");
        };
        let between = |root: &Path| {
            let paths = Paths::new(root, Some(&wal(root)));
            assert!(
                has_member_files(&paths, &ETCD) || refuses_etcd(&paths.wal),
                "{:#?}",
                tree(root)
            );
            // A refused start of etcd creates an empty `db`.
            if !root.join("member/snap/db").exists() && install::is_committed(&paths) {
                fs::write(root.join("member/snap/db"), "").expect("it can be written");
            }
        };
        let after = |root: &Path, paths: &Paths| {
            assert!(has_member_files(paths, &[CHECKPOINT, "origin"]));
            let archive = tree(&root.join("member/etcd"));
            assert_eq!(archive, ETCD.map(|name| (name.to_owned(), name.to_owned())).into());
        };
        interrupt_everywhere("takeover", wal_dir, prepare, between, after);
    }
}

/// A member that has run, with a segment in its WAL directory.
fn run_member(root: &Path, wal_dir: Option<&Path>) {
    let directory = DataDir::lock(root, wal_dir).expect("it is usable");
    directory.count(Incarnation(1)).expect("it can be counted");
    put(&directory.paths().wal, &["0000000000000001.wal"]);
    put(&directory.paths().member, &["mark"]);
}

fn refusal(root: &Path, wal_dir: Option<&Path>) -> String {
    let before = tree(root.parent().expect("it has one"));
    let refused = DataDir::lock(root, wal_dir).expect_err("it is refused").to_string();
    assert_eq!(tree(root.parent().expect("it has one")), before, "nothing is changed");
    refused
}

#[test]
fn a_wal_of_another_member_directory_is_refused() {
    let scratch = Scratch::new("foreign-wal");
    let [root, other, wal] = ["data", "other", "journal"].map(|name| scratch.0.join(name));
    run_member(&root, Some(&wal));
    assert!(refusal(&root, None).contains("last ran with --wal-dir"));
    fs::remove_dir_all(root.join("member")).expect("it is there");
    assert!(refusal(&root, Some(&wal)).contains("does not belong to"));
    DataDir::open(&other).and_then(|it| it.count(Incarnation(1))).expect("it is new");
    fs::rename(other.join("member"), root.join("member")).expect("it can be moved");
    assert!(refusal(&root, Some(&wal)).contains("does not belong to"));
}

#[test]
fn an_emptied_owner_file_is_written_again_only_by_a_member_that_has_run() {
    let scratch = Scratch::new("emptied-owner");
    let [root, wal] = ["data", "journal"].map(|name| scratch.0.join(name));
    let owner = || fs::read_to_string(wal.join("owner")).expect("it exists");
    let empty_owner = || {
        let directory = DataDir::lock(&root, Some(&wal)).expect("it is usable");
        directory.record_files().truncate(RecordFile::WalOwner, 0).expect("it exists");
        assert_eq!(owner(), "");
    };
    run_member(&root, Some(&wal));
    let id = owner();
    empty_owner();
    run_member(&root, Some(&wal));
    assert_eq!(owner(), id);
    empty_owner();
    fs::remove_file(root.join("member/mark")).expect("it exists");
    assert!(refusal(&root, Some(&wal)).contains("does not belong to"));
}

#[test]
fn a_wal_can_be_moved_as_the_refusal_says() {
    let scratch = Scratch::new("moved-wal");
    let [root, wal] = ["it's data", "journal"].map(|name| scratch.0.join(name));
    run_member(&root, None);
    for wal_dir in [Some(&*wal), None] {
        let refused = refusal(&root, wal_dir);
        let (_, command) = refused.split_once("move the WAL: ").expect("it gives a command");
        let moved = std::process::Command::new("sh").args(["-c", command]).status();
        assert!(moved.is_ok_and(|status| status.success()), "{command}");
        let directory = DataDir::lock(&root, wal_dir).expect("the WAL is there");
        directory.count(Incarnation(2)).expect("it can be counted");
        assert!(directory.found().is_ok_and(|found| found[0].file == File::Segment(1)));
    }
}

#[test]
fn two_members_in_one_directory_are_refused_with_a_command_for_each() {
    let scratch = Scratch::new("two-members");
    let root = scratch.0.join("data");
    run_member(&root, None);
    put(&root, &FLAT);
    let refused = refusal(&root, None);
    assert!(refused.contains("/member.old") && refused.contains("/quorra.old"), "{refused}");
}
