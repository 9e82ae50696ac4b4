//! Tests `--force-new-cluster` on a host that its cluster removes, while some members have missed a
//! membership change.

use quorra_net::proto::{MemberPromoteRequest, MemberRemoveRequest};
use quorra_sim::scenario::Scenario;

use crate::histories::{force_once, listed_id};
use crate::seconds;

#[test]
fn a_power_cut_after_a_removal_does_not_let_the_removed_host_stop_the_cluster() {
    let mut s = Scenario::start(3);
    s.put(0, "key", "value");
    s.kill(2);
    s.retire(&[2]);
    s.wait(seconds(1));
    (0..2).for_each(|at| s.power_off(at));
    force_removed_host(&mut s);
    (0..2).for_each(|at| s.restart(at));
    s.wait(seconds(10));
    (0..2).for_each(|at| s.expect(at, "key", "value"));
}

/// Of five members, m1 and m2 are stopped, and the others remove m2.
fn removed_while_stopped() -> Scenario {
    let mut s = Scenario::new(5);
    s.knobs().strict_reconfig_check = false;
    s.start_all();
    (1..3).for_each(|at| s.kill(at));
    // A member that replays this log keeps the old member list for a while.
    (0..200).for_each(|_| _ = s.put(0, "key", &"x".repeat(10_000)));
    s.retire(&[2]);
    s.put(0, "key", "value");
    s
}

fn force_removed_host(s: &mut Scenario) {
    s.isolate(2);
    s.force(2);
    s.put(2, "key", "forced");
    s.heal();
}

#[test]
fn a_member_that_missed_a_removal_stops_nobody_for_the_removed_host() {
    for hears_peers in [true, false] {
        let mut s = removed_while_stopped();
        force_removed_host(&mut s);
        [0, 3, 4].into_iter().filter(|_| !hears_peers).for_each(|at| s.cut(1, at));
        s.restart(1);
        s.wait(seconds(10));
        s.heal();
        s.wait(seconds(10));
        // As with etcd, it may have exited when the forced host reported its removal.
        if s.replica(1).is_none() {
            s.restart(1);
        }
        [0, 1, 3, 4].into_iter().for_each(|at| s.expect(at, "key", "value"));
    }
}

#[test]
fn a_member_that_missed_a_removal_does_not_join_the_removed_host() {
    let mut s = removed_while_stopped();
    force_removed_host(&mut s);
    [0, 3, 4].into_iter().for_each(|at| s.cut(1, at));
    s.restart(1);
    s.wait(seconds(10));
    s.kill(1);
    s.heal();
    s.join_history(1);
    s.wait(seconds(20));
    [0, 3, 4].into_iter().for_each(|at| s.expect(at, "key", "value"));
    s.kill(2);
    s.restart(1);
    s.expect(1, "key", "value");
}

#[test]
fn a_cluster_only_pauses_if_a_member_has_joined_a_removed_host_in_its_absence() {
    let (mut s, cluster) = (removed_while_stopped(), [0, 3, 4]);
    s.wait(seconds(1));
    cluster.into_iter().for_each(|at| s.kill(at));
    force_removed_host(&mut s);
    s.restart(1);
    s.join_history(1);
    s.expect(1, "key", "forced");
    cluster.into_iter().for_each(|at| s.restart(at));
    s.wait(seconds(10));
    cluster.into_iter().for_each(|at| s.expect_unavailable(at));
    s.kill(1);
    cluster.into_iter().for_each(|at| s.expect(at, "key", "value"));
}

#[test]
fn a_cluster_only_pauses_for_a_leftover_that_has_lost_its_forced_member() {
    for is_forced_again in [false, true] {
        let (mut s, cluster) = (removed_while_stopped(), [0, 3, 4]);
        s.wait(seconds(1));
        cluster.into_iter().for_each(|at| s.kill(at));
        force_removed_host(&mut s);
        s.restart(1);
        s.join_history(1);
        s.expect(1, "key", "forced");
        s.until("m1 votes", |s| s.votes(1));
        if is_forced_again {
            s.kill(2);
            s.force(1);
        } else {
            let id = s.replica(2).expect("it runs").id().0;
            _ = s.send(1, "etcdserverpb.Cluster/MemberRemove", &MemberRemoveRequest { id });
        }
        s.until("m1 is alone", |s| {
            s.replica(1).is_some_and(|it| it.membership().members.len() == 1)
        });
        s.put(1, "key", "alone");
        cluster.into_iter().for_each(|at| s.restart(at));
        s.wait(seconds(10));
        cluster.into_iter().for_each(|at| s.expect_unavailable(at));
        (1..3).for_each(|at| s.kill(at));
        cluster.into_iter().for_each(|at| s.expect(at, "key", "value"));
    }
}

#[test]
fn a_cluster_only_pauses_if_it_adds_a_removed_host_that_was_forced() {
    let mut s = removed_while_stopped();
    s.add_learner(2);
    force_removed_host(&mut s);
    s.wait(seconds(10));
    [0, 3, 4].into_iter().for_each(|at| s.expect_unavailable(at));
    s.kill(2);
    [0, 3, 4].into_iter().for_each(|at| s.expect(at, "key", "value"));
}

#[test]
fn a_peer_that_missed_the_addition_of_the_forced_member_prevents_no_rejoin() {
    let mut s = Scenario::new(3);
    s.knobs().strict_reconfig_check = false;
    s.start_all();
    s.put(0, "key", "old");
    s.kill(0);
    s.join(3);
    s.put(1, "key", "old");
    (1..4).for_each(|at| s.kill(at));
    s.force(3);
    s.put(3, "key", "forced");
    s.restart(1);
    s.wait(seconds(10));
    s.kill(1);
    s.restart(0);
    s.wait(seconds(2));
    s.join_history(1);
    s.expect(1, "key", "forced");
}

#[test]
fn a_learner_that_replays_an_old_member_list_stops_nobody_for_a_removed_host() {
    let mut s = removed_while_stopped();
    s.restart(1);
    s.expect(1, "key", "value");
    s.add_learner(5);
    [0, 1, 3, 4].into_iter().for_each(|at| s.set_round_trip(5, at, seconds(1) / 5));
    s.restart(5);
    s.until("m5 has started", |s| s.replica(5).is_some());
    s.pause(5);
    force_removed_host(&mut s);
    s.resume(5);
    s.wait(seconds(20));
    [0, 1, 3, 4].into_iter().for_each(|at| s.expect(at, "key", "value"));
    assert_eq!(
        s.replica(5).map(|it| it.state().revision()),
        s.replica(0).map(|it| it.state().revision())
    );
}

#[test]
fn a_removed_host_that_is_forced_does_not_remove_a_learner_that_catches_up() {
    for is_interrupted in [false, true] {
        let mut s = Scenario::start(1);
        (0..400).for_each(|_| _ = s.put(0, "key", &"x".repeat(10_000)));
        (1..3).for_each(|at| s.join(at));
        s.add_learner(3);
        s.put(0, "key", "value");
        let [host, learner] = [0, 3].map(|at| listed_id(&s, 0, at));
        s.kill(0);
        s.wait(seconds(10));
        let removal = MemberRemoveRequest { id: host };
        s.call::<()>(1, "etcdserverpb.Cluster/MemberRemove", &removal).expect("it is removed");
        (1..3).for_each(|at| s.set_round_trip(3, at, seconds(1) / 5));
        s.restart(3);
        s.until("m3 lists only m0", |s| {
            s.replica(3)
                .is_some_and(|it| it.membership().members.len() == 1 && it.state().revision() > 1)
        });
        (1..3).for_each(|at| [0, 3].into_iter().for_each(|other| s.cut(at, other)));
        force_once(&mut s, "forced");
        s.wait(seconds(10));
        assert!(s.replica(3).is_some(), "m3 has exited");
        if is_interrupted {
            // After a restart it no longer knows its leader's history, and exits as etcd does.
            s.restart(3);
            s.wait(seconds(10));
            s.kill(0);
            s.restart(3);
        }
        s.heal();
        let promotion = MemberPromoteRequest { id: learner };
        s.wait(seconds(20));
        s.call::<()>(1, "etcdserverpb.Cluster/MemberPromote", &promotion)
            .expect("it has caught up");
        s.expect(3, "key", "value");
    }
}

#[test]
fn a_removal_that_is_committed_after_the_verdict_does_not_end_it() {
    let mut s = Scenario::start(3);
    let leader = s.leader();
    let (forced, other) = ((leader + 1) % 3, (leader + 2) % 3);
    s.put(leader, "key", "old");
    let id = s.replica(forced).expect("it runs").id();
    s.wait(seconds(10));
    s.kill(forced);
    s.wait(seconds(3));
    s.hang_wal(other);
    _ = s.send(leader, "etcdserverpb.Cluster/MemberRemove", &MemberRemoveRequest { id: id.0 });
    s.wait(seconds(1) / 2);
    [leader, other].into_iter().for_each(|at| s.kill(at));
    s.heal_disk(other);
    s.force(forced);
    s.put(forced, "key", "forced");
    [leader, other].into_iter().for_each(|at| s.restart(at));
    s.until("the removal is applied", |s| {
        s.replica(leader).is_some_and(|it| it.membership().removed.contains(&id))
    });
    s.wait(seconds(10));
    [leader, other].into_iter().for_each(|at| s.expect_unavailable(at));
}
