//! Tests that a restored member serves the data of its snapshot, and no other data of the cluster that the
//! restore replaces.

use bytes::Bytes;
use quorra_core::format::Level;
use quorra_core::raft::Term;
use quorra_sim::scenario::{Flag, Scenario};

use crate::seconds;

fn saved(s: &mut Scenario) -> Bytes {
    (0..5).for_each(|_| _ = s.put(0, "key", "saved"));
    let snapshot = s.save_snapshot(0);
    s.put(0, "key", "later");
    snapshot
}

#[test]
fn a_joining_member_does_not_pass_the_old_log_on_to_a_restored_one() {
    let mut s = Scenario::new(3);
    (0..2).for_each(|at| s.restart(at));
    let snapshot = saved(&mut s);
    s.set(2, Flag::Existing);
    s.restore(0, &snapshot);
    s.restart(2);
    s.until("m2 runs", |s| s.replica(2).is_some());
    s.pause(1);
    s.restart(0);
    s.wait(seconds(1) / 10);
    s.pause(0);
    s.resume(1);
    s.until("m2 has data", |s| s.replica(2).is_some_and(|it| it.state().revision() > 6));
    s.kill(1);
    s.resume(0);
    s.wait(seconds(10));
    assert_eq!(s.replica(0).map(|it| it.state().revision()), Some(6));
}

#[test]
fn a_restored_member_serves_once_the_old_cluster_has_noticed_the_loss_of_its_quorum() {
    let mut s = Scenario::start(1);
    (1..3).for_each(|at| s.join(at));
    let snapshot = saved(&mut s);
    s.power_off(2);
    s.restore(0, &snapshot);
    s.restart(0);
    s.until("m0 runs", |s| s.replica(0).is_some());
    s.wait(seconds(2));
    s.expect_unavailable(0);
    s.wait(seconds(7));
    s.expect(0, "key", "saved");
}

#[test]
fn a_second_restore_of_one_host_after_the_other_takes_effect() {
    let mut s = Scenario::start(3);
    let snapshot = saved(&mut s);
    for _ in 0..2 {
        for at in 0..3 {
            s.restore(at, &snapshot);
            s.restart(at);
            s.wait(seconds(7));
        }
        (0..3).for_each(|at| s.expect(at, "key", "saved"));
        s.put(0, "key", "ruined");
    }
}

#[test]
fn a_restore_refuses_a_member_that_has_run_in_the_restored_cluster() {
    let mut s = Scenario::start(3);
    let snapshot = saved(&mut s);
    for at in 0..3 {
        assert!(s.restore_guarded(at, &snapshot));
        s.restart(at);
        s.wait(seconds(5));
    }
    s.expect(2, "key", "saved");
    assert!(!s.restore_guarded(2, &snapshot));
}

#[test]
fn a_restored_first_member_serves_once_the_old_members_are_gone() {
    let mut s = Scenario::new(1);
    s.knobs().has_peer_secret = true;
    s.start_all();
    (1..3).for_each(|at| s.join(at));
    let snapshot = saved(&mut s);
    s.restore(0, &snapshot);
    s.restart(0);
    s.wait(seconds(10));
    s.expect_unavailable(0);
    (1..3).for_each(|at| s.wipe(at));
    s.expect(0, "key", "saved");
}

#[test]
fn a_restore_keeps_the_format_level_of_its_snapshot() {
    for level in [Level::Two, Level::CURRENT] {
        let mut s = Scenario::new(1);
        s.set(0, Flag::Version(level));
        s.start_all();
        let snapshot = saved(&mut s);
        s.set(0, Flag::Version(Level::CURRENT));
        s.restore(0, &snapshot);
        s.start_all();
        assert_eq!(s.replica(0).map(|it| it.state().level()), Some(level));
    }
}

#[test]
fn a_takeover_continues_above_the_term_of_etcd() {
    for forces in [false, true] {
        let mut s = Scenario::start(1);
        let snapshot = saved(&mut s);
        s.take_over(0, &snapshot, Term(7));
        s.set(0, Flag::ForceNewCluster(forces));
        s.start_all();
        s.join(1);
        s.expect(1, "key", "saved");
        assert!(
            s.replica(1)
                .is_some_and(|it| it.raft().term() > Term(7) && it.standing().is_restored())
        );
    }
}

#[test]
fn a_restored_member_that_is_short_of_space_remembers_its_restore() {
    let mut s = Scenario::new(3);
    s.knobs().checkpoint_log_bytes = 4_000;
    s.start_all();
    let snapshot = saved(&mut s);
    (0..3).for_each(|at| s.kill(at));
    s.restore(0, &snapshot);
    s.shrink_disk(0, 1 << 20);
    s.restart(0);
    s.wait(seconds(5));
    s.heal_disk(0);
    (0..2).for_each(|at| s.restart(at));
    s.wait(seconds(10));
    let restored = s.replica(0).expect("it runs");
    assert_eq!((restored.standing().is_restored(), restored.state().revision()), (true, 6));
}

/// A failed read makes the leader request a new checkpoint. If that lacked the cluster key, the restarted
/// leader would no longer know which peers were restored with it, and would accept any history.
#[test]
fn a_restored_leader_that_cannot_read_its_snapshot_remembers_its_restore() {
    let mut s = Scenario::start(3);
    let snapshot = saved(&mut s);
    (0..2).for_each(|at| s.restore(at, &snapshot));
    s.wipe(2);
    s.set(2, Flag::Existing);
    (0..3).for_each(|at| s.restart(at));
    for (a, b) in [(0, 1), (0, 2), (1, 2)] {
        s.set_round_trip(a, b, seconds(1) / 5);
    }
    let leader = s.leader();
    let other = 1 - leader;
    s.kill(other);
    // The read for the empty member fails. A new checkpoint would be verified after the disk has recovered.
    s.fail_reads(leader);
    s.slow_disk(leader, seconds(1) / 2);
    s.wait(seconds(1) / 2);
    s.isolate(2);
    s.heal_disk(leader);
    s.wait(seconds(5));
    s.restart(leader);
    s.until("the old leader runs", |s| s.replica(leader).is_some());
    let restarted = s.replica(leader).expect("it runs");
    assert!(restarted.state().cluster_key().is_none(), "no quorum has stored the key");
    assert!(restarted.standing().is_restored());

    s.heal();
    s.restart(other);
    (0..3).for_each(|at| s.expect(at, "key", "saved"));
}

/// Members 0 and 1 are restored. The other three are empty, and are behind slow links.
fn two_restored_of_five() -> Scenario {
    let mut s = Scenario::start(5);
    let snapshot = saved(&mut s);
    (0..2).for_each(|at| s.restore(at, &snapshot));
    for at in 2..5 {
        s.wipe(at);
        s.set(at, Flag::Existing);
        (0..2).for_each(|restored| s.set_round_trip(restored, at, seconds(1) / 5));
    }
    (0..5).for_each(|at| s.restart(at));
    s
}

/// The leader cannot replace its snapshot before the cluster key is committed, and its quorum needs an empty
/// member.
#[test]
fn a_restored_leader_that_cannot_read_its_snapshot_hands_over() {
    let mut s = two_restored_of_five();
    let leader = s.leader();
    s.fail_reads(leader);
    (0..5).for_each(|at| s.expect(at, "key", "saved"));
}

/// The restored members take turns as the leader, each for too short a time to report a stall of its own.
#[test]
fn doctor_reports_a_stall_that_outlasts_each_leader() {
    let mut s = two_restored_of_five();
    s.leader();
    (0..2).for_each(|at| s.fail_reads(at));
    let is_stalled =
        |s: &mut Scenario| s.doctor(0).findings.iter().any(|it| it.id == "commit-stalled");
    s.until("doctor reports the stall", is_stalled);

    (0..2).for_each(|at| s.heal_disk(at));
    (0..5).for_each(|at| s.expect(at, "key", "saved"));
    s.wait(seconds(2));
    assert!(!is_stalled(&mut s));
}
