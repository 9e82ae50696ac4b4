//! Two processes run as the same member.

use std::time::Duration;

use quorra_net::proto::MemberUpdateRequest;
use quorra_sim::scenario::Scenario;

use crate::force_flag::without_third;
use crate::histories::{listed_id, peer_url, set_peer_urls};
use crate::moves::{move_member, restart_and_wait};
use crate::seconds;

const FORMER_HOST: usize = 0;
const STALE: usize = 2;
const REAL: [usize; 2] = [1, 3];

/// While m2 is down, m0 moves to m3. Then m2 and the former host elect a leader behind a partition.
fn with_second_quorum() -> Scenario {
    let mut s = without_third();
    let leftover = s.copy_directory(FORMER_HOST);
    move_member(&mut s, FORMER_HOST, 3);
    s.revert(leftover);
    for at in [FORMER_HOST, STALE] {
        REAL.into_iter().for_each(|real| s.cut(at, real));
        restart_and_wait(&mut s, at);
    }
    s.put(STALE, "key", "second quorum");
    s
}

/// Lets only the former host reach the real members.
fn reconnect_former_host(s: &mut Scenario) {
    s.heal();
    REAL.into_iter().for_each(|real| s.cut(STALE, real));
}

fn write_many(s: &mut Scenario, at: usize) {
    for count in 0..30 {
        s.put(at, "count", &count.to_string());
    }
}

#[track_caller]
fn expect_only_real_members_write(s: &mut Scenario) {
    s.wait(seconds(15));
    for at in [FORMER_HOST, STALE] {
        assert!(s.try_put(at, "key", "second quorum").is_err(), "m{at} accepts writes");
    }
    s.put(3, "later", "real");
    s.expect(1, "key", "moved");
}

#[test]
fn a_second_quorum_ends_when_its_copy_reaches_the_real_members() {
    let mut s = with_second_quorum();
    write_many(&mut s, 3);
    reconnect_former_host(&mut s);
    expect_only_real_members_write(&mut s);
}

#[test]
fn a_second_quorum_ends_even_if_its_term_is_higher() {
    let mut s = with_second_quorum();
    // The former host must be the leader, in a term that the real members have not reached.
    let mut restarts = 0;
    while restarts < 3 || s.leader() != FORMER_HOST {
        [FORMER_HOST, STALE].into_iter().for_each(|at| restart_and_wait(&mut s, at));
        s.put(STALE, "key", "second quorum");
        restarts += 1;
    }
    (0..restarts).for_each(|_| write_many(&mut s, 3));
    reconnect_former_host(&mut s);
    // The copy's messages arrive before the real member has shown that it still runs.
    s.set_round_trip(1, 3, Duration::from_millis(300));
    expect_only_real_members_write(&mut s);
}

#[test]
fn a_second_quorum_ends_again_after_each_restart() {
    let mut s = with_second_quorum();
    write_many(&mut s, 3);
    reconnect_former_host(&mut s);
    expect_only_real_members_write(&mut s);
    for at in [FORMER_HOST, STALE, 1] {
        restart_and_wait(&mut s, at);
        expect_only_real_members_write(&mut s);
    }
}

#[test]
fn the_real_member_stops_and_loses_nothing_if_the_second_quorum_has_the_longer_log() {
    let mut s = with_second_quorum();
    write_many(&mut s, STALE);
    reconnect_former_host(&mut s);
    s.until("m3 exits", |s| s.replica(3).is_none());
    s.kill(3);
    s.put(STALE, "key", "later");

    [FORMER_HOST, STALE].into_iter().for_each(|at| s.kill(at));
    REAL.into_iter().for_each(|at| s.restart(at));
    s.expect(3, "key", "moved");
}

#[test]
fn a_copy_that_was_refused_replaces_the_member_although_a_peer_has_failed() {
    let mut s = Scenario::start(3);
    s.put(0, "key", "old");
    s.copy_to(0, 3);
    s.restart(3);
    s.wait(seconds(10));
    s.kill(2);
    s.put(1, "key", "new");

    set_peer_urls(&mut s, 1, 0, &[3]);
    s.kill(0);
    s.restart(2);
    s.expect(3, "key", "new");
    s.kill(2);
    s.put(3, "key", "later");
}

#[test]
fn a_copy_replaces_the_member_although_the_only_peer_that_has_refused_it_has_failed() {
    let (refusing, copy) = (1, 5);
    let mut s = Scenario::start(5);
    s.put(0, "key", "old");
    s.copy_to(FORMER_HOST, copy);
    (2..5).for_each(|at| s.cut(copy, at));
    s.restart(copy);
    s.wait(seconds(10));
    s.kill(refusing);
    s.put(2, "key", "new");

    set_peer_urls(&mut s, 2, FORMER_HOST, &[copy]);
    s.kill(FORMER_HOST);
    s.heal();
    s.put(copy, "key", "later");
}

#[test]
fn a_learner_that_is_connected_to_the_former_host_does_not_silence_the_moved_member() {
    let (moved, learner) = (3, 4);
    let mut s = Scenario::start(3);
    s.add_learner(learner);
    restart_and_wait(&mut s, learner);
    s.put(0, "key", "old");
    s.wait(seconds(5));
    s.copy_to(FORMER_HOST, moved);
    s.put(0, "key", "new");
    s.wait(seconds(1));
    s.restart(moved);
    s.wait(seconds(10));

    s.isolate(learner);
    let id = listed_id(&s, 1, FORMER_HOST);
    let update = MemberUpdateRequest { id, peer_urls: vec![peer_url(moved)] };
    s.call::<()>(1, "etcdserverpb.Cluster/MemberUpdate", &update).expect("it is updated");
    s.heal();
    for voter in [1, 2] {
        [FORMER_HOST, learner].into_iter().for_each(|at| s.cut(at, voter));
    }
    s.put(moved, "key", "moved");
}
