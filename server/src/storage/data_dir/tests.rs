//! Directories on a real file system.

mod conversions;
mod set_aside;

use std::cell::Cell;
use std::os::unix::fs::PermissionsExt;

use quorra_core::disk::File;

use quorra_core::identity::Incarnation;
use quorra_core::time::WallTime;

use super::paths::INCARNATION;
use super::*;
use crate::util::scratch::Scratch;

thread_local! {
    /// The number of directory syncs that still succeed before the simulated crash.
    static SYNCS_LEFT: Cell<usize> = const { Cell::new(usize::MAX) };
}

/// Simulates a crash by failing every directory sync once `SYNCS_LEFT` is used up. The change that was to be
/// synced has been made, but no later one.
pub(super) fn crash_point(path: &Path) -> Result<(), DataDirError> {
    let left = SYNCS_LEFT.get().checked_sub(1);
    SYNCS_LEFT.set(left.unwrap_or(0));
    left.map(drop).ok_or_else(|| DataDirError::Io(path.into(), std::io::Error::other("power cut")))
}

#[test]
fn a_directory_is_private_and_has_one_user() {
    let scratch = Scratch::new("one-user");
    let first = DataDir::open(&scratch.0).expect("it is free");
    let mode = fs::metadata(first.root()).expect("it is there").permissions().mode();
    assert_eq!(mode & 0o777, 0o700);
    let second = DataDir::open(&scratch.0).expect_err("it is in use");
    assert!(second.to_string().contains("is in use by another process. Stop"), "{second}");
    drop(first);
    DataDir::open(&scratch.0).expect("it is free again");
}

#[test]
fn etcds_data_is_not_opened_and_an_empty_member_directory_is() {
    let scratch = Scratch::new("etcd");
    fs::create_dir_all(scratch.0.join("member/wal")).expect("it can be made");
    assert_eq!(DataDir::open(&scratch.0).expect("it is empty").contents(), Contents::Empty);
    let segment = scratch.0.join("member/wal/0000000000000000-0000000000000000.wal");
    fs::write(segment, "etcd's").expect("it can be written");
    assert!(matches!(DataDir::open(&scratch.0), Err(DataDirError::Etcd(_))));
    assert!(!scratch.0.join("member/snap").exists());
}

#[test]
fn a_directory_tells_what_it_was_used_for() {
    let scratch = Scratch::new("purpose");
    let purpose = || Purpose::of(&scratch.0);
    assert_eq!(purpose().expect("nothing is there"), Purpose::None);
    let member = DataDir::open(&scratch.0).expect("it is free");
    assert_eq!(purpose().expect("nothing to lose is there"), Purpose::None);
    fs::create_dir(scratch.0.join("proxy")).expect("it can be made");
    assert_eq!(purpose().expect("only a proxy's"), Purpose::Proxy);
    member.count(Incarnation(1)).expect("it can be counted");
    let refused = purpose().expect_err("both are there").to_string();
    assert!(refused.contains("both member and proxy directories exist"), "{refused}");
    fs::remove_dir(scratch.0.join("proxy")).expect("it is empty");
    assert_eq!(purpose().expect("only a member's"), Purpose::Member);
}

#[test]
fn a_listing_holds_what_is_ours_and_drops_what_was_abandoned() {
    let scratch = Scratch::new("listing");
    let directory = DataDir::open(&scratch.0).expect("it is free");
    assert_eq!(directory.found().expect("nothing is not wrong"), []);
    directory.count(Incarnation(1)).expect("it can be counted");
    drop(directory);
    let names = [
        "wal/000000000000000b.wal",
        "wal/000000000000000c.wal.tmp",
        "wal/b.wal",
        "wal/notes.txt",
        "snap/0000000000000400.snap",
        "snap/000000000000000b.wal",
    ];
    for name in names {
        fs::write(scratch.0.join("member").join(name), name).expect("it can be written");
    }
    let directory = DataDir::open(&scratch.0).expect("it is free");
    let found = directory.found().expect("it can be listed");
    let expected = [
        Found { file: File::Segment(11), length: 24 },
        Found { file: File::Checkpoint(1024), length: 26 },
    ];
    assert_eq!(found, expected);
    assert!(!scratch.0.join("member/wal/000000000000000c.wal.tmp").exists());
    let read = DiskRead { file: File::Segment(11), offset: 20, length: 100 };
    assert_eq!(directory.read(read).expect("it is there"), ".wal");
}

#[test]
fn every_start_has_a_number_of_its_own() {
    let scratch = Scratch::new("incarnation");
    let directory = DataDir::open(&scratch.0).expect("it is free");
    let count = |milliseconds: i64| {
        let now = WallTime(milliseconds * 1_000_000);
        let next = directory.next_incarnation(now).expect("it can be read");
        directory.count(next).expect("it can be counted");
        next
    };
    for (milliseconds, expected) in [(0, 1), (1, 2), (500, 500), (500, 501), (-1, 502)] {
        assert_eq!(count(milliseconds), Incarnation(expected));
    }
    // A member must start on a full disk, or no client could delete data to free space.
    let temporary = scratch.0.join("member/incarnation.tmp");
    std::os::unix::fs::symlink("/dev/full", &temporary).expect("nothing is there");
    assert_eq!([count(-1), count(1_500)], [Incarnation(503), Incarnation(1_500)]);
    fs::remove_file(temporary).expect("a full disk takes no new file");
    fs::remove_file(scratch.0.join("member/incarnation")).expect("it is there");
    assert_eq!(count(600), Incarnation(600), "also behind starts that it does not remember");
    drop(directory);
    fs::write(scratch.0.join("member/incarnation"), "many").expect("it can be written");
    let directory = DataDir::open(&scratch.0).expect("it is free");
    let refused = directory.next_incarnation(WallTime(0)).expect_err("that is no number");
    assert!(refused.to_string().contains("incarnation is corrupt: it must hold a number"));
}

#[test]
fn a_start_removes_the_files_that_were_being_deleted() {
    let scratch = Scratch::new("being-deleted");
    let directory = DataDir::open(&scratch.0).expect("a fresh directory opens");
    directory.count(Incarnation(1)).expect("it has places for data");
    for (name, stays) in [
        ("wal/0000000000000001.wal.removed.tmp", false),
        ("snap/0000000000000001.snap.removed.tmp", false),
        ("snap/0000000000000001.snap.tmp.removed.tmp", false),
        ("snap/notes.removed.tmp", true),
    ] {
        let path = scratch.0.join("member").join(name);
        fs::File::create(&path).and_then(|file| file.set_len(64 << 20)).expect("a sparse file");
        directory.tidy().expect("it can be removed");
        assert_eq!(path.exists(), stays, "{name}");
    }
}

/// Locks the file but not the directory, which is how a process on another host of a network volume appears.
fn lock_as_other_host(directory: &Path) -> Option<fs::File> {
    fs::create_dir_all(directory).expect("it can be made");
    let file = fs::File::create(directory.join(lock::LOCK_FILE)).expect("it can be written");
    file.try_lock().is_ok().then_some(file)
}

#[test]
fn a_process_on_another_host_is_kept_out_and_keeps_others_out() {
    for name in ["data/member", "wal"] {
        let scratch = Scratch::new("other-host");
        let (root, wal) = (scratch.0.join("data"), scratch.0.join("wal"));
        let directory = DataDir::lock(&root, Some(&wal)).expect("it is free");
        directory.count(Incarnation(1)).expect("it can be counted");
        assert!(lock_as_other_host(&scratch.0.join(name)).is_none(), "{name}");
        let staged = install::stage(directory.paths()).expect("it can be written");
        drop(directory);
        let _other = lock_as_other_host(&scratch.0.join(name)).expect("it was released");
        for lock in [DataDir::lock, DataDir::lock_shared, DataDir::lock_for_restore] {
            assert!(matches!(lock(&root, Some(&wal)), Err(DataDirError::Locked(_))), "{name}");
        }
        assert!(staged.member.exists(), "a second restore leaves the first one's files alone");
    }
}

#[test]
fn of_two_hosts_that_found_a_directory_empty_only_the_first_writes() {
    for is_running in [true, false] {
        let scratch = Scratch::new("both-empty");
        let late = DataDir::open(&scratch.0).expect("it is free");
        assert!(names(&scratch.0).expect("it is there").is_empty());
        let _first = lock_as_other_host(&late.paths().member).filter(|_| is_running);
        fs::write(late.paths().member.join(INCARNATION), "7").expect("it can be written");
        assert!(matches!(late.count(Incarnation(1)), Err(DataDirError::Locked(_))));
    }
}
