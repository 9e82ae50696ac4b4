//! Tests in which two members (m0 and m1) restart from older copies of their data directories, so that the
//! third (m2) has the only copy of the newer writes.
//!
//! Before m2 installs their snapshot, it must set its state aside: save it to a file from which the writes
//! can be recovered. With the older data format of level 3, a member cannot always tell whether a snapshot
//! lacks its writes, and then saves a "precautionary" copy.

use quorra_core::format::Level;
use quorra_core::replica::Replica;
use quorra_core::store::State;
use quorra_net::proto::{CompactionRequest, LeaseGrantRequest};
use quorra_sim::scenario::{Flag, Scenario};

use crate::seconds;

fn started(version: Level) -> Scenario {
    let mut s = Scenario::new(3);
    (s.knobs().checkpoint_log_bytes, s.knobs().entries_kept) = (4_000, [0; 2]);
    (0..3).for_each(|at| s.set(at, Flag::Version(version)));
    s.start_all();
    s
}

/// Writes until the leader has discarded its older entries, so that a lagging member needs a snapshot.
fn outgrow_log(s: &mut Scenario) {
    (0..5).for_each(|_| _ = s.put(0, "large", &"x".repeat(10_000)));
    s.wait(seconds(10));
}

/// Runs `write`, and then rolls m0 and m1 back to before it. Returns the state that m2 sets aside before it
/// installs their snapshot.
fn kept_after_losing(version: Level, write: impl FnOnce(&mut Scenario)) -> State {
    let mut s = started(version);
    let copies = [s.copy_directory(0), s.copy_directory(1)];
    write(&mut s);
    s.wait(seconds(1));
    s.kill(2);
    copies.into_iter().for_each(|copy| s.revert(copy));
    (0..2).for_each(|at| s.restart(at));
    outgrow_log(&mut s);
    s.restart(2);
    s.expect(2, "large", &"x".repeat(10_000));
    s.set_aside_state(2).expect("m2 has set its state aside")
}

#[test]
fn a_snapshot_does_not_replace_the_only_copy_of_a_key() {
    let mut revision = 0;
    let kept = kept_after_losing(Level::CURRENT, |s| revision = s.put(2, "key", "value"));
    assert_eq!(kept.revision(), revision);
}

#[test]
fn a_snapshot_of_format_level_3_does_not_replace_the_only_copy_of_a_lease() {
    let kept = kept_after_losing(Level::Three, |s| {
        let grant = LeaseGrantRequest { id: 7, ttl: 600 };
        s.call::<()>(2, "etcdserverpb.Lease/LeaseGrant", &grant).expect("it is granted");
    });
    assert_eq!(kept.v3().leases_len(), 1);
}

/// m2 has found that the leader lacks its write of "key", and has no disk space to record that.
fn conflict_on_a_full_disk(version: Level) -> Scenario {
    let mut s = started(version);
    s.wait(seconds(2));
    let copies = [s.copy_directory(0), s.copy_directory(1)];
    s.put(2, "key", "value");
    s.wait(seconds(2));
    s.kill(2);
    copies.into_iter().for_each(|copy| s.revert(copy));
    (0..2).for_each(|at| s.restart(at));
    s.put(0, "key", "other");
    s.isolate(2);
    s.restart(2);
    s.wait(seconds(2));
    // Hang the WAL. Otherwise persisting the leader's new term would fail on the full disk before m2 tries to
    // record the conflict.
    s.hang_wal(2);
    s.use_copy_on_write(2);
    s.fill_disk(2);
    s.heal();
    s.wait(seconds(10));
    assert!(s.replica(2).is_some_and(Replica::is_fenced), "m2 waits for disk space");
    s.expect_unavailable(2);
    s
}

/// If m2 exited without recording that the leader lacks its write, it would save its state only as a
/// precautionary copy after the restart. A later precautionary copy could replace that one.
#[test]
fn a_member_with_the_only_copy_exits_only_after_it_has_recorded_that() {
    let mut s = conflict_on_a_full_disk(Level::Three);
    s.heal_disk(2);
    s.until("m2 exits", |s| s.replica(2).is_none());
}

#[test]
fn a_member_that_is_killed_before_that_record_still_keeps_the_only_copy() {
    for version in [Level::Three, Level::CURRENT] {
        let mut s = conflict_on_a_full_disk(version);
        s.kill(2);
        s.heal_disk(2);
        outgrow_log(&mut s);
        s.restart(2);
        s.expect(2, "key", "other");
        let kept = s.set_aside_state(2).expect("m2 has set its state aside");
        assert!(kept.v3().records_at(kept.revision()).any(|it| it.value() == b"value"));
    }
}

/// Whether m2 sets its state aside when it needs a snapshot at format level 3, and no voter has restarted.
fn lagging_member_keeps_a_copy(before_return: impl FnOnce(&mut Scenario)) -> bool {
    let mut s = started(Level::Three);
    s.wait(seconds(2));
    s.pause(2);
    s.wait(seconds(10));
    outgrow_log(&mut s);
    before_return(&mut s);
    s.resume(2);
    s.expect(2, "large", &"x".repeat(10_000));
    s.set_aside_state(2).is_some()
}

#[test]
fn a_lagging_member_of_format_level_3_keeps_a_copy_only_if_a_voter_may_have_restarted() {
    assert!(!lagging_member_keeps_a_copy(|_| {}));
    assert!(lagging_member_keeps_a_copy(|s| {
        let follower = s.follower();
        s.cut(follower, 2);
    }));
}

#[test]
fn precautionary_copies_never_hold_up_a_member() {
    let mut s = started(Level::Three);
    for round in ["1", "2", "3", "4"] {
        s.kill(2);
        s.restart(1);
        // Compact to keep the state small. Members then take their next Raft snapshot, and discard their log,
        // sooner.
        let request = CompactionRequest { revision: s.put(1, "round", round), physical: true };
        s.call::<()>(1, "etcdserverpb.KV/Compact", &request).expect("it compacts");
        let missed = s.replica(1).map(|it| it.raft().last().index);
        s.until("the others can only send a snapshot", |s| {
            outgrow_log(s);
            (0..2).all(|at| s.replica(at).map(|it| it.raft().base().index) > missed)
        });
        s.restart(2);
        s.expect(2, "round", round);
        assert!(s.set_aside_state(2).is_some());
        // Give m2 time to read its new snapshot back from disk, and to record its precautionary copy.
        s.wait(seconds(2));
    }
}
