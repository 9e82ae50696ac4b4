//! Disks that corrupt data, lose data, or are full.
//!
//! A *checkpoint* is a Raft snapshot on disk. The *mark file* names a recent durable WAL record, so that a
//! start can detect a WAL that has lost its end.

use quorra_core::disk::File;
use quorra_core::identity::MemberId;
use quorra_core::raft::{self, Notice};
use quorra_core::replica::{Failure, Input, Message, Request, Response};
use quorra_core::store::command::Body;
use quorra_core::store::{v2, v3};
use quorra_core::time::Duration;

use crate::cluster::Cluster;
use crate::{get, put, put_revision, range, set, value_of};

const ONE: MemberId = MemberId(1);

/// Writes `count` keys of 1 kB through the leader, numbered from `from`.
fn write(cluster: &mut Cluster, from: u64, count: u64) {
    for number in from..from + count {
        let reply = cluster.call(ONE, put(&format!("k{number}"), &[7; 1000]));
        put_revision(&reply);
    }
}

fn pass(cluster: &mut Cluster, time: Duration) {
    let end = cluster.now.monotonic + time;
    cluster.wait(|cluster| cluster.now.monotonic >= end);
}

fn files(cluster: &Cluster) -> Vec<File> {
    cluster.nodes[&ONE].files.keys().copied().collect()
}

/// The WAL must be kept until its checkpoint is verified, or a corrupt checkpoint would lose all data.
#[test]
fn a_checkpoint_that_does_not_read_back_takes_no_place() {
    let mut cluster = Cluster::started(1);
    cluster.nodes.get_mut(&ONE).expect("it is a member").spoils = true;
    write(&mut cluster, 0, 400);
    let told = |notice: &Notice| matches!(notice, Notice::Unreadable { .. });
    cluster.wait(|cluster| cluster.notices.iter().any(told));
    assert_eq!(files(&cluster).first(), Some(&File::Segment(1)), "the log is whole");
    let is_checkpoint = |file: &File| matches!(file, File::Checkpoint(_));
    cluster.wait(|cluster| !files(cluster).iter().any(is_checkpoint));
    cluster.kill(ONE);
    cluster.start(ONE);
    assert_eq!(value_of(&cluster.call(ONE, range("k0", false))), Some(vec![7; 1000]));

    cluster.nodes.get_mut(&ONE).expect("it is a member").spoils = false;
    write(&mut cluster, 400, 1);
    cluster.wait(|cluster| files(cluster).first() > Some(&File::Segment(1)));
    cluster.kill(ONE);
    cluster.start(ONE);
    assert_eq!(value_of(&cluster.call(ONE, range("k0", false))), Some(vec![7; 1000]));
}

/// A single member must neither bootstrap again when its WAL is deleted, nor serve a truncated one.
#[test]
fn a_log_that_has_lost_its_end_is_not_served() {
    let cuts: [fn(&mut Vec<u8>) -> bool; 2] = [
        |_| false,
        |content| {
            let written = content.iter().rposition(|byte| *byte != 0).unwrap_or(0);
            content.truncate(written / 2);
            true
        },
    ];
    for (cut, reason) in cuts.into_iter().zip(["is missing", "is truncated"]) {
        let mut cluster = Cluster::started(1);
        write(&mut cluster, 0, 20);
        pass(&mut cluster, Duration::from_secs(2));
        cluster.kill(ONE);
        let files = &mut cluster.nodes.get_mut(&ONE).expect("it is a member").files;
        files.retain(|file, content| !matches!(file, File::Segment(_)) || cut(content));
        let refused = cluster.try_start(ONE).expect_err("it has lost something").to_string();
        assert!(refused.starts_with("wal/0000000000000001.wal") && refused.contains(reason));
        assert!(refused.contains("--force-new-cluster"), "{refused}");

        cluster.alone = true;
        cluster.start(ONE);
        cluster.wait(|cluster| cluster.leader().is_some());
        write(&mut cluster, 20, 1);
        cluster.alone = false;
        cluster.kill(ONE);
        cluster.start(ONE);
        assert_eq!(value_of(&cluster.call(ONE, range("k20", false))), Some(vec![7; 1000]));
    }
}

#[test]
fn a_truncated_log_is_still_refused_after_a_forced_start_has_failed() {
    let mut cluster = Cluster::started(3);
    let older = cluster.nodes[&ONE].files[&File::Segment(1)].clone();
    write(&mut cluster, 0, 2);
    pass(&mut cluster, Duration::from_secs(2));
    cluster.kill(ONE);
    let node = cluster.nodes.get_mut(&ONE).expect("it is a member");
    node.files.insert(File::Segment(1), older);
    node.fails_creation = true;
    let refusal = cluster.try_start(ONE).expect_err("it has lost entries").to_string();
    assert!(refusal.contains("is truncated"), "{refusal}");

    cluster.alone = true;
    cluster.try_start(ONE).expect_err("it cannot create a segment");
    cluster.alone = false;
    assert_eq!(cluster.try_start(ONE).expect_err("they are still lost").to_string(), refusal);
}

/// A full disk must accept deletions and then release the obsolete WAL, or space could never be freed.
#[test]
fn a_full_disk_takes_removals_and_gives_back_what_they_free() {
    let mut cluster = Cluster::started(1);
    for number in 0..60 {
        cluster.call(ONE, set(&format!("/big/{number}"), &"v".repeat(1_500), None));
    }
    cluster.nodes.get_mut(&ONE).expect("it is a member").is_full = true;
    let refused = |cluster: &mut Cluster| {
        let reply = cluster.call(ONE, set("/more", &"v".repeat(1_500), None));
        matches!(reply.outcome, Err(Failure::NoSpace))
    };
    let asked = (0..100).take_while(|_| !refused(&mut cluster)).count();
    assert!(asked < 100, "the disk is asked again when the log has grown");
    let (path, recursive) = (v2::Path::clean(b"/big"), true);
    let delete = v2::Write::Delete { path, directory: true, recursive };
    let reply = cluster.call(ONE, Request::Write(Body::V2(delete)));
    assert!(matches!(reply.outcome, Ok(Response::V2(Ok(_)))), "{reply:?}");
    let is_segment = |(file, _): &(&File, &Vec<u8>)| matches!(file, File::Segment(_));
    let log = |cluster: &Cluster| -> usize {
        let files = cluster.nodes[&ONE].files.iter().filter(is_segment);
        files.map(|(_, content)| content.len()).sum()
    };
    assert!(log(&cluster) > 60_000, "the log holds what was removed");
    cluster.wait(|cluster| log(cluster) < 40_000);

    cluster.kill(ONE);
    cluster.start(ONE);
    cluster.wait(|cluster| cluster.leader().is_some());
    let gone = cluster.call(ONE, get("/big"));
    assert!(matches!(gone.outcome, Ok(Response::V2(Err(_)))), "{gone:?}");
    cluster.nodes.get_mut(&ONE).expect("it is a member").is_full = false;
    pass(&mut cluster, Duration::from_secs(2));
    assert!(!refused(&mut cluster));
}

/// If its WAL is lost, the last member can be forced to start from its checkpoint.
#[test]
fn a_lost_log_can_be_begun_anew_behind_a_checkpoint() {
    let mut cluster = Cluster::started(1);
    write(&mut cluster, 0, 400);
    let first = |cluster: &Cluster| files(cluster).first().copied();
    cluster.wait(|cluster| first(cluster) > Some(File::Segment(1)));
    cluster.kill(ONE);
    let files = &mut cluster.nodes.get_mut(&ONE).expect("it is a member").files;
    files.retain(|file, _| !matches!(file, File::Segment(_)));
    cluster.try_start(ONE).expect_err("the log is gone");
    cluster.alone = true;
    cluster.start(ONE);
    cluster.wait(|cluster| cluster.leader().is_some());
    write(&mut cluster, 400, 1);
    cluster.alone = false;
    cluster.kill(ONE);
    cluster.start(ONE);
    for key in ["k0", "k400"] {
        assert_eq!(value_of(&cluster.call(ONE, range(key, false))), Some(vec![7; 1000]));
    }
}

/// With an unreadable mark file, `--force-new-cluster` starts from the remaining data and writes a new mark.
#[test]
fn a_note_that_cannot_be_read_stops_no_forced_start() {
    let mut cluster = Cluster::started(1);
    write(&mut cluster, 0, 20);
    pass(&mut cluster, Duration::from_secs(2));
    cluster.kill(ONE);
    cluster.nodes.get_mut(&ONE).expect("it is a member").unreadable = Some(File::Mark);
    let refused = cluster.try_start(ONE).expect_err("nobody knows what is lost").to_string();
    assert!(refused.starts_with("mark cannot be read"), "{refused}");
    assert!(refused.contains("--force-new-cluster"), "{refused}");

    cluster.alone = true;
    cluster.start(ONE);
    cluster.wait(|cluster| cluster.leader().is_some());
    write(&mut cluster, 20, 1);
    pass(&mut cluster, Duration::from_secs(2));
    cluster.kill(ONE);
    cluster.nodes.get_mut(&ONE).expect("it is a member").unreadable = None;
    cluster.alone = false;
    cluster.start(ONE);
    assert_eq!(value_of(&cluster.call(ONE, range("k20", false))), Some(vec![7; 1000]));
    cluster.kill(ONE);
    let files = &mut cluster.nodes.get_mut(&ONE).expect("it is a member").files;
    files.retain(|file, _| !matches!(file, File::Segment(_)));
    let refused = cluster.try_start(ONE).expect_err("the log is gone").to_string();
    assert!(refused.contains("is missing"), "the new note says so: {refused}");
}

/// A leader with a full disk must also reject forwarded writes, or they use up the space reserved for
/// deletions.
#[test]
fn a_leader_without_room_takes_no_more_from_its_followers() {
    let mut cluster = Cluster::started(3);
    let leader = cluster.leader().expect("it was started");
    let follower = *cluster.nodes.keys().find(|id| **id != leader).expect("three members");
    put_revision(&cluster.call(follower, put("old", b"1")));
    cluster.nodes.get_mut(&leader).expect("it is a member").is_full = true;
    let is_refused = |cluster: &mut Cluster, through| {
        let reply = cluster.call(through, set("/more", &"v".repeat(1_500), None));
        matches!(reply.outcome, Err(Failure::NoSpace))
    };
    let asked = (0..100).take_while(|_| !is_refused(&mut cluster, leader)).count();
    assert!(asked < 100, "the disk is asked again when the log has grown");
    assert!(is_refused(&mut cluster, follower));
    let through_v3 = cluster.call(follower, put("new", b"1")).outcome;
    assert!(matches!(through_v3, Err(Failure::NoSpace)), "{through_v3:?}");
    let delete =
        v2::Write::Delete { path: v2::Path::clean(b"/more"), directory: false, recursive: false };
    let removed = cluster.call(follower, Request::Write(Body::V2(delete))).outcome;
    assert!(matches!(removed, Ok(Response::V2(Ok(_)))), "{removed:?}");
}

/// An entry that waited for WAL space would keep all later votes from being written.
#[test]
fn a_deletion_that_exceeds_the_remaining_wal_is_refused_and_elections_go_on() {
    for is_forwarded in [false, true] {
        let mut cluster = Cluster::new(3);
        (cluster.segment_bytes, cluster.checkpoint_log_bytes) = (4 << 20, 64 << 20);
        cluster.start_all();
        let leader = cluster.leader().expect("it was started");
        let follower = *cluster.nodes.keys().find(|id| **id != leader).expect("three members");
        let through = if is_forwarded { follower } else { leader };
        // The follower with space left can only learn of the shortage from the leader.
        for (id, node) in &mut cluster.nodes {
            node.fails_preallocation = !is_forwarded || *id != follower;
        }
        let delete = |bytes: usize| {
            let interval = v3::Interval::Key(vec![b'k'; bytes].into());
            let delete = v3::DeleteRange { interval, previous: false };
            Request::Write(Body::V3(v3::Write::DeleteRange(delete)))
        };
        while cluster.call(through, put("key", &[1; 20_000])).outcome.is_ok() {}

        // About 1 MiB is left, and an eighth of that is kept for elections.
        let too_large = cluster.call(through, delete(1 << 20)).outcome;
        assert!(matches!(too_large, Err(Failure::NoSpace)), "{too_large:?}");
        let together = [(); 3].map(|()| cluster.queue(through, delete(400_000)));
        cluster.input(through, Input::Flush);
        cluster.wait(|cluster| together.iter().all(|it| cluster.replies.contains_key(it)));
        let failures = together.map(|it| cluster.replies[&it][0].outcome.clone().err());
        assert_eq!(failures, [None, None, Some(Failure::NoSpace)]);

        cluster.kill(leader);
        cluster.wait(|cluster| cluster.leader().is_some());
        assert!(cluster.call(follower, delete(100)).outcome.is_ok());
        cluster.nodes.values_mut().for_each(|node| node.fails_preallocation = false);
        pass(&mut cluster, Duration::from_secs(2));
        assert!(cluster.call(follower, delete(1 << 20)).outcome.is_ok());
    }
}

/// Writes 200 keys while the members `behind` are down, and leaves the leader with a damaged snapshot of its
/// whole log.
fn damage_snapshot_at_last_index(cluster: &mut Cluster, leader: MemberId, behind: &[MemberId]) {
    cluster.is_checked = false;
    behind.iter().for_each(|id| cluster.kill(*id));
    for number in 0..200 {
        put_revision(&cluster.call(leader, put(&format!("k{number}"), &[7; 1000])));
    }
    let damage = |cluster: &mut Cluster| {
        pass(cluster, Duration::from_secs(1));
        let files = &mut cluster.nodes.get_mut(&leader).expect("it is a member").files;
        let snapshot = files.iter_mut().rfind(|(file, _)| matches!(file, File::Checkpoint(_)));
        snapshot.expect("it has a snapshot").1[10_000] ^= 1;
    };
    // The first damage makes the leader write a snapshot of its whole log, which reaches no follower.
    damage(cluster);
    let last = cluster.nodes[&leader].replica.as_ref().expect("it runs").status().applied_index;
    cluster.holds = Box::new(
        move |_, _, message| matches!(message, Message::Raft(raft::Message::Chunk { chunk, .. }) if chunk.snapshot.index == last),
    );
    cluster.start(behind[0]);
    cluster.wait(|cluster| cluster.nodes[&leader].files.contains_key(&File::Checkpoint(last.0)));
    cluster.kill(behind[0]);
    cluster.holds = Box::new(|_, _, _| false);
    damage(cluster);
}

/// The only other holder of the writes is down, so the cluster must wait for it and not continue without them.
#[test]
fn restarting_a_leader_that_is_blocked_by_a_damaged_snapshot_loses_no_write() {
    for is_restarted in [false, true] {
        let mut cluster = Cluster::started(3);
        cluster.repairs = true;
        let leader = cluster.leader().expect("it was started");
        let others = Vec::from_iter(cluster.nodes.keys().copied().filter(|id| *id != leader));
        let [down, behind] = others[..] else { panic!("there are three") };
        damage_snapshot_at_last_index(&mut cluster, leader, &[behind]);
        cluster.kill(down);
        cluster.start(behind);
        assert!(cluster.call(leader, put("blocked", b"1")).outcome.is_err());
        if is_restarted {
            cluster.kill(leader);
            cluster.start(leader);
            pass(&mut cluster, Duration::from_secs(30));
            assert_eq!(cluster.leader(), None);
        }

        cluster.start(down);
        pass(&mut cluster, Duration::from_secs(30));
        put_revision(&cluster.call(behind, put("later", b"1")));
        for member in [leader, down, behind] {
            for number in 0..200 {
                let reply = cluster.call(member, range(&format!("k{number}"), false));
                assert_eq!(value_of(&reply), Some(vec![7; 1000]));
            }
        }
    }
}

/// The leader cannot write another snapshot before it commits, and cannot commit without those followers.
#[test]
fn a_leader_hands_over_if_its_quorum_waits_for_a_damaged_snapshot() {
    for is_elected_again in [false, true] {
        let mut cluster = Cluster::started(5);
        let leader = cluster.leader().expect("it was started");
        let others = Vec::from_iter(cluster.nodes.keys().copied().filter(|id| *id != leader));
        let [successor, down, ref behind @ ..] = others[..] else { panic!("there are five") };
        damage_snapshot_at_last_index(&mut cluster, leader, behind);

        cluster.kill(down);
        if is_elected_again {
            cluster.wait(|cluster| cluster.leader().is_none());
            cluster.holds = Box::new(move |from, _, _| from == successor);
        }
        behind.iter().for_each(|id| cluster.start(*id));
        pass(&mut cluster, Duration::from_secs(10));
        assert_eq!(cluster.leader(), Some(leader), "it has nothing to commit, or no successor");

        cluster.holds = Box::new(|_, _, _| false);
        put_revision(&cluster.call(successor, put("later", b"1")));
        assert_eq!(cluster.leader(), Some(successor));
    }
}

/// An empty mark file must stop the start, because it could hide a truncated WAL.
#[test]
fn a_note_that_says_nothing_is_one_that_cannot_be_read() {
    let mut cluster = Cluster::started(1);
    write(&mut cluster, 0, 20);
    cluster.kill(ONE);
    cluster.nodes.get_mut(&ONE).expect("it is a member").files.insert(File::Mark, Vec::new());
    let refused = cluster.try_start(ONE).expect_err("nobody knows what is lost").to_string();
    assert!(refused.starts_with("mark cannot be read"), "{refused}");
}
