//! A quorum restarts from older copies of its data directories, so one member, `KEEPER`, has the only copy of
//! some writes.
//!
//! Before a snapshot replaces `KEEPER`'s state, that state must be *set aside*: saved on disk for the
//! operator.

use std::collections::BTreeMap;

use quorra_core::disk::File;
use quorra_core::format::Level;
use quorra_core::identity::{Incarnation, MemberId};
use quorra_core::replica::{Request, StopReason};
use quorra_core::store::State;
use quorra_core::time::{Duration, WallTime};

use crate::cluster::Cluster;
use crate::members::pass;
use crate::{put, range, set, value_of};

const OLDER: [MemberId; 2] = [MemberId(1), MemberId(2)];
const KEEPER: MemberId = MemberId(3);

fn state(cluster: &Cluster) -> &State {
    cluster.nodes[&KEEPER].replica.as_ref().expect("it runs").state()
}

/// Proposes the entry that announces the member's name and client URLs, as a real server does after each
/// start.
fn publish(cluster: &mut Cluster, id: MemberId) {
    let request = Request::Publish { name: format!("m{id}"), client_urls: Vec::new() };
    assert!(cluster.call(id, request).outcome.is_ok());
}

fn started(level: Level) -> Cluster {
    let mut cluster = Cluster::new(3);
    cluster.nodes.values_mut().for_each(|node| node.level = level);
    cluster.start_all();
    pass(&mut cluster, Duration::from_secs(2));
    OLDER.into_iter().for_each(|id| publish(&mut cluster, id));
    pass(&mut cluster, Duration::from_secs(2));
    assert_eq!(state(&cluster).level(), level);
    cluster
}

/// Returns a cluster in which `KEEPER` is down and the others have lost the write `lost`, and the hash of
/// `KEEPER`'s state.
///
/// `KEEPER` crashes right after `last`, before it has stored that `last` is committed.
fn lose(level: Level, lost: Request, last: Option<Request>) -> (Cluster, Option<u64>) {
    let mut cluster = started(level);
    let copies = OLDER.map(|id| (id, cluster.nodes[&id].files.clone()));
    assert!(cluster.call(KEEPER, lost).outcome.is_ok());
    pass(&mut cluster, Duration::from_secs(2));
    assert!(last.is_none_or(|last| cluster.call(KEEPER, last).outcome.is_ok()));
    let hash = state(&cluster).hash();
    revert(&mut cluster, copies);
    OLDER.into_iter().for_each(|id| publish(&mut cluster, id));
    cluster.call(OLDER[0], set("/other", "v", None));
    (cluster, hash)
}

/// Kills all members, and starts two of them from these files.
fn revert(cluster: &mut Cluster, copies: [(MemberId, BTreeMap<File, Vec<u8>>); 2]) {
    (1..=3).for_each(|id| cluster.kill(MemberId(id)));
    for (id, files) in copies {
        cluster.nodes.get_mut(&id).expect("it is there").files = files;
        cluster.start(id);
    }
    cluster.wait(|it| it.leader().is_some());
}

/// Grows the log until the leader can catch `KEEPER` up only with a snapshot.
fn outgrow_log(cluster: &mut Cluster) {
    cluster.is_checked = false;
    for _ in 0..60 {
        assert!(cluster.call(OLDER[0], put("other", &[7; 10_000])).outcome.is_ok());
    }
}

fn has_only_copy(cluster: &Cluster) -> bool {
    cluster.nodes[&KEEPER].replica.as_ref().expect("it runs").has_only_copy()
}

fn assert_exits(cluster: &mut Cluster) {
    cluster.start(KEEPER);
    cluster.wait(|it| matches!(it.nodes[&KEEPER].stopped, Some(StopReason::Overruled(_))));
    cluster.kill(KEEPER);
    cluster.start(KEEPER);
    assert!(has_only_copy(cluster));
    cluster.kill(KEEPER);
}

fn field(bytes: &[u8]) -> u64 {
    u64::from_le_bytes(bytes.try_into().expect("it has 8 bytes"))
}

fn newer_note(cluster: &Cluster) -> &[u8] {
    let slots = cluster.nodes[&KEEPER].files[&File::Mark].chunks(512);
    slots.max_by_key(|slot| field(&slot[8..16])).expect("it has two")
}

/// Whether the mark file, which names a durable WAL record, has a record number that no WAL reaches. An older
/// release then considers the WAL truncated and refuses to start, which prevents a rollback.
fn refuses_rollback(cluster: &Cluster) -> bool {
    field(&newer_note(cluster)[16..24]) >= 1 << 62
}

/// Lets `KEEPER` catch up, and returns the hashes of the states that it has set aside.
fn catch_up(cluster: &mut Cluster) -> Vec<Option<u64>> {
    cluster.start(KEEPER);
    let before = state(cluster).revision();
    cluster.wait(|it| state(it).revision() > before);
    assert_eq!(value_of(&cluster.call(KEEPER, range("other", false))), Some(vec![7; 10_000]));
    assert!(!has_only_copy(cluster));
    let node = &cluster.nodes[&KEEPER];
    let copies = node.files.keys().filter(|file| matches!(file, File::Outvoted(_)));
    let export = |copy: &File| {
        let mut salvaged = node.salvage(|file| file == *copy);
        salvaged.apply_unconfirmed().expect("this version has written them");
        assert_eq!(salvaged.at.index, salvaged.last);
        salvaged.state.hash()
    };
    copies.map(export).collect()
}

#[test]
fn a_conflict_is_remembered_until_a_snapshot_comes() {
    let (mut cluster, hash) = lose(Level::Four, set("/kept", "v", None), None);
    assert_exits(&mut cluster);
    assert_exits(&mut cluster);
    assert!(refuses_rollback(&cluster));
    outgrow_log(&mut cluster);
    assert_eq!(catch_up(&mut cluster), [hash]);

    pass(&mut cluster, Duration::from_secs(2));
    cluster.kill(KEEPER);
    assert!(!refuses_rollback(&cluster));
    outgrow_log(&mut cluster);
    outgrow_log(&mut cluster);
    assert_eq!(catch_up(&mut cluster), [hash], "an ordinary snapshot sets nothing aside");
}

#[test]
fn a_snapshot_that_comes_first_is_compared_with_the_state() {
    let publish = Request::Publish { name: "m3".into(), client_urls: Vec::new() };
    for lost in [
        put("kept", b"1"),
        publish,
        set("/kept", "v", None),
        Request::LeaseGrant { lease: None, ttl: 600 },
    ] {
        for level in [Level::Three, Level::Four] {
            let (mut cluster, hash) = lose(level, lost.clone(), None);
            outgrow_log(&mut cluster);
            assert_eq!(catch_up(&mut cluster), [hash]);
        }
    }
}

#[test]
fn the_copy_has_the_writes_that_only_the_wal_held() {
    for level in [Level::Three, Level::Four] {
        let lease = Request::LeaseGrant { lease: None, ttl: 600 };
        let (mut cluster, hash) = lose(level, lease, Some(put("last", b"2")));
        outgrow_log(&mut cluster);
        assert_eq!(catch_up(&mut cluster), [hash]);
        let committed = cluster.nodes[&KEEPER].salvage(|file| file == File::Outvoted(1));
        assert_ne!(committed.state.hash(), hash);
    }
}

#[test]
fn a_restart_before_the_snapshot_is_installed_makes_no_second_copy() {
    let (mut cluster, hash) = lose(Level::Four, put("kept", b"1"), None);
    outgrow_log(&mut cluster);
    cluster.nodes.get_mut(&KEEPER).expect("it is there").disk_latency = Duration::from_millis(50);
    cluster.start(KEEPER);
    cluster.wait(|it| newer_note(it)[412..420] != [0; 8]);
    assert_eq!(state(&cluster).hash(), hash);
    cluster.kill(KEEPER);
    assert_eq!(catch_up(&mut cluster), [hash]);
}

/// Leaves `KEEPER` with its state set aside, and with no disk space for the snapshot.
fn block_by_copy(cluster: &mut Cluster) {
    outgrow_log(cluster);
    cluster.nodes.get_mut(&KEEPER).expect("it is there").is_tight = true;
    cluster.start(KEEPER);
    cluster.wait(|it| obstacle(it).is_some_and(|it| it.contains("no space for a snapshot")));
}

fn obstacle(cluster: &Cluster) -> Option<&'static str> {
    cluster.nodes[&KEEPER].replica.as_ref()?.repair_obstacle()
}

fn delete_copies(cluster: &mut Cluster) {
    let node = cluster.nodes.get_mut(&KEEPER).expect("it is there");
    node.files.retain(|file, _| !matches!(file, File::Outvoted(_)));
    node.replica.iter_mut().for_each(|it| it.note_set_aside([]));
}

/// `KEEPER` is down while another voter restarts, and then catches up from a snapshot.
fn catch_up_after_restart(cluster: &mut Cluster) {
    cluster.kill(KEEPER);
    cluster.kill(OLDER[1]);
    cluster.start(OLDER[1]);
    cluster.wait(|it| it.leader().is_some());
    publish(cluster, OLDER[1]);
    outgrow_log(cluster);
    // The leader compacts its log only if the log grows faster than its state.
    for _ in 0..300 {
        let request = Request::Publish { name: "m".repeat(10_000), client_urls: Vec::new() };
        assert!(cluster.call(OLDER[1], request).outcome.is_ok());
    }
    catch_up(cluster);
}

#[test]
fn a_precautionary_copy_gives_way_to_the_snapshot() {
    let mut cluster = started(Level::Three);
    cluster.nodes.get_mut(&KEEPER).expect("it is there").is_tight = true;
    catch_up_after_restart(&mut cluster);
    assert_eq!((obstacle(&cluster), cluster.nodes[&KEEPER].set_aside_numbers()), (None, vec![]));
}

#[test]
fn precautionary_copies_replace_each_other_but_not_a_copy_of_lost_writes() {
    let (mut cluster, _) = lose(Level::Three, put("lost", b"1"), None);
    outgrow_log(&mut cluster);
    catch_up(&mut cluster);
    (0..3).for_each(|_| catch_up_after_restart(&mut cluster));
    assert_eq!(cluster.nodes[&KEEPER].set_aside_numbers(), [1, 3, 4]);
}

#[test]
fn a_deleted_copy_does_not_count_after_a_restart() {
    for level in [Level::Three, Level::Four] {
        let (mut cluster, hash) = lose(level, put("lost", b"1"), None);
        block_by_copy(&mut cluster);
        pass(&mut cluster, Duration::from_secs(2));
        cluster.kill(KEEPER);
        delete_copies(&mut cluster);
        cluster.nodes.get_mut(&KEEPER).expect("it is there").is_tight = false;
        assert_eq!(catch_up(&mut cluster), [hash]);
    }
}

#[test]
fn a_snapshot_from_before_the_voters_have_published_their_restart_proves_nothing() {
    let mut cluster = started(Level::Three);
    let copies = OLDER.map(|id| (id, cluster.nodes[&id].files.clone()));
    assert!(cluster.call(KEEPER, Request::LeaseGrant { lease: None, ttl: 600 }).outcome.is_ok());
    pass(&mut cluster, Duration::from_secs(2));
    let hash = state(&cluster).hash();
    revert(&mut cluster, copies);
    outgrow_log(&mut cluster);
    assert_eq!(catch_up(&mut cluster), [hash]);
}

#[test]
fn a_lagging_member_keeps_a_copy_only_below_level_4_and_after_a_voter_has_restarted() {
    for (level, restarts, copies) in
        [(Level::Three, false, 0), (Level::Three, true, 1), (Level::Four, true, 0)]
    {
        let mut cluster = started(level);
        cluster.kill(KEEPER);
        if restarts {
            cluster.kill(OLDER[1]);
            cluster.start(OLDER[1]);
        }
        cluster.wait(|it| it.leader().is_some());
        OLDER.into_iter().for_each(|id| publish(&mut cluster, id));
        outgrow_log(&mut cluster);
        assert_eq!(catch_up(&mut cluster).len(), copies);
    }
}

#[test]
fn two_starts_from_one_copy_differ_although_the_clock_was_ahead() {
    let starts =
        [5_007_000, 9_300_000].map(|now| Incarnation::following(Incarnation(1_000), WallTime(now)));
    assert_eq!(starts, [Some(Incarnation(1_008)), Some(Incarnation(1_301))]);
}
