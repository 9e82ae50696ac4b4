//! Tests that writes survive a change of leader, and that leadership settles on the best member by
//! connectivity, latency and priority.

use std::time::Duration;

use quorra_net::proto::DeleteRangeRequest;
use quorra_sim::scenario::{Flag, Scenario};

use crate::seconds;

const FAR: Duration = Duration::from_millis(150);

/// A cluster, its leader and its followers.
fn three() -> (Scenario, usize, [usize; 2]) {
    let mut s = Scenario::start(3);
    let leader = s.leader();
    (s, leader, [(leader + 1) % 3, (leader + 2) % 3])
}

#[test]
fn writes_outlive_their_leader_at_any_distance() {
    use Scenario as S;
    for fault in [S::kill, S::pause, S::power_off, S::isolate, S::stop] {
        for distance in [Duration::ZERO, FAR] {
            let (mut s, leader, followers) = three();
            (0..3).for_each(|at| s.set_round_trip(at, (at + 1) % 3, distance));
            s.expect_failover(&followers, |s| fault(s, leader));
        }
    }
}

#[test]
fn refused_connections_start_an_election_at_once() {
    let (mut s, leader, followers) = three();
    let began = s.now();
    s.expect_failover(&followers, |s| s.kill(leader));
    assert!(s.now() - began < seconds(1) / 2, "the election timeout is one second");
}

#[test]
fn a_leader_whose_large_packets_are_lost_resigns_for_good() {
    let (mut s, leader, followers) = three();
    s.expect_failover(&followers, |s| {
        followers.iter().for_each(|at| s.drop_large_packets(leader, *at, 1_400));
        let large = DeleteRangeRequest { key: vec![1; 5_000].into(), ..Default::default() };
        let sent = s.send(leader, "etcdserverpb.KV/DeleteRange", &large);
        s.wait(Duration::from_millis(20));
        drop(sent);
    });
    assert_ne!(s.resting_leader(), leader);
}

#[test]
fn the_member_that_reaches_all_others_leads() {
    let (mut s, leader, [cut_off, middle]) = three();
    s.cut(leader, cut_off);
    s.put(cut_off, "key", "value");
    assert_eq!(s.resting_leader(), middle);
    s.heal();
    assert_eq!(s.resting_leader(), middle);
}

#[test]
fn a_distant_member_leads_only_with_a_higher_priority() {
    let (mut s, distant, near) = three();
    near.iter().for_each(|at| s.set_round_trip(distant, *at, FAR));
    assert_ne!(s.resting_leader(), distant);
    s.set(distant, Flag::LeaderPriority(1));
    s.restart(distant);
    assert_eq!(s.resting_leader(), distant);
}
