//! Members move to other peer URLs while one member is down.

use std::time::Duration;

use quorra_net::proto::MemberUpdateRequest;
use quorra_sim::scenario::Scenario;

use crate::force_flag::without_third;
use crate::histories::{listed_id, peer_url, set_peer_urls};
use crate::seconds;

/// Updates the peer URL of the running member `from`, and restarts it on the machine `to`.
pub(crate) fn move_member(s: &mut Scenario, from: usize, to: usize) {
    set_peer_urls(s, from, from, &[to]);
    s.kill(from);
    s.copy_to(from, to);
    s.restart(to);
    s.put(to, "key", "moved");
}

pub(crate) fn restart_and_wait(s: &mut Scenario, at: usize) {
    s.restart(at);
    s.until("it runs", |s| s.replica(at).is_some());
    s.wait(Duration::from_millis(200));
}

/// The paused member continues, and must not be taken for a duplicate.
#[track_caller]
fn resume_real_member(s: &mut Scenario, at: usize) {
    s.resume(at);
    for _ in 0..1_000 {
        s.wait(Duration::from_millis(10));
        assert!(s.replica(at).is_some(), "m{at} has exited");
    }
}

/// While m2 is down, m0 and m1 move to m3 and m4.
fn with_moved_peers() -> Scenario {
    let mut s = without_third();
    move_member(&mut s, 0, 3);
    move_member(&mut s, 1, 4);
    s
}

#[test]
fn a_member_catches_up_after_all_of_its_peers_have_moved() {
    let mut s = with_moved_peers();
    s.restart(2);
    s.expect(2, "key", "moved");
    s.kill(3);
    s.put(2, "key", "with the other peer");
}

#[test]
fn a_member_completes_the_quorum_of_a_peer_that_has_moved() {
    let mut s = with_moved_peers();
    s.kill(3);
    s.wait(seconds(10));
    s.restart(2);
    s.expect(2, "key", "moved");
    s.put(4, "key", "later");
}

#[test]
fn a_leftover_at_a_former_url_does_not_take_the_place_of_the_moved_member() {
    let mut s = without_third();
    set_peer_urls(&mut s, 0, 2, &[3]);
    s.copy_to(2, 3);
    s.restart(3);
    s.expect(3, "key", "new");
    s.kill(3);

    // The old host has missed the update, and starts more often than the new one.
    for _ in 0..3 {
        s.restart(2);
        s.wait(seconds(10));
        assert!(s.try_put(2, "key", "by the leftover").is_err());
        s.kill(2);
    }
    s.restart(3);
    s.put(3, "key", "later");
}

#[test]
fn a_member_that_has_missed_a_move_prefers_the_real_member_to_its_former_host() {
    let mut s = without_third();
    move_member(&mut s, 0, 3);
    s.kill(1);
    s.pause(3);
    [0, 0, 2].into_iter().for_each(|at| restart_and_wait(&mut s, at));
    s.wait(seconds(4));
    resume_real_member(&mut s, 3);
    s.expect(2, "key", "moved");
}

#[test]
fn the_newest_of_two_missed_moves_counts() {
    let mut s = without_third();
    move_member(&mut s, 0, 3);
    let leftover = s.copy_directory(3);
    move_member(&mut s, 3, 4);
    s.put(4, "key", "moved twice");
    s.revert(leftover);
    s.kill(1);

    // m2 hears the leftover first, but too briefly for an election.
    s.pause(4);
    [2, 3, 3].into_iter().for_each(|at| restart_and_wait(&mut s, at));
    s.pause(3);
    resume_real_member(&mut s, 4);
    s.expect(2, "key", "moved twice");
    s.resume(3);
    s.wait(seconds(10));
    s.put(4, "key", "later");
}

#[test]
fn a_member_that_has_reached_a_former_host_accepts_the_real_one_after_catching_up() {
    let mut s = without_third();
    let leftover = s.copy_directory(0);
    move_member(&mut s, 0, 3);
    s.revert(leftover);
    s.pause(3);
    [0, 2].into_iter().for_each(|at| restart_and_wait(&mut s, at));
    s.kill(0);
    s.expect(2, "key", "moved");
    resume_real_member(&mut s, 3);
    s.kill(1);
    s.put(3, "key", "later");
}

/// The real m0 is down. Its former host starts together with m2, which has missed the move.
fn expect_former_host_is_dropped(mut s: Scenario, former: usize, real: usize, delay: Duration) {
    s.kill(real);
    s.set_round_trip(1, 2, delay);
    [former, 2].into_iter().for_each(|at| s.restart(at));
    s.expect(2, "key", "moved");
    s.wait(seconds(15));
    s.put(2, "key", "real quorum");
    s.kill(1);
    s.wait(seconds(15));
    for at in [former, 2] {
        assert!(s.try_put(at, "other", "with the former host").is_err(), "m{at} accepts writes");
    }
    [former, 2].into_iter().for_each(|at| s.kill(at));
    [1, real].into_iter().for_each(|at| s.restart(at));
    s.expect(real, "key", "real quorum");
}

#[test]
fn a_member_that_catches_up_drops_a_former_host_that_has_missed_the_update() {
    for delay in [1, 100].map(Duration::from_millis) {
        let mut s = without_third();
        let leftover = s.copy_directory(0);
        move_member(&mut s, 0, 3);
        s.revert(leftover);
        expect_former_host_is_dropped(s, 0, 3, delay);
    }
}

#[test]
fn a_member_that_catches_up_drops_a_former_host_that_has_applied_the_update() {
    for delay in [1, 100].map(Duration::from_millis) {
        let mut s = without_third();
        move_member(&mut s, 0, 3);
        expect_former_host_is_dropped(s, 0, 3, delay);
    }
}

#[test]
fn a_member_that_catches_up_drops_a_former_host_after_a_move_and_a_move_back() {
    for delay in [1, 100].map(Duration::from_millis) {
        let mut s = without_third();
        move_member(&mut s, 0, 3);
        let leftover = s.copy_directory(3);
        move_member(&mut s, 3, 0);
        s.revert(leftover);
        expect_former_host_is_dropped(s, 3, 0, delay);
    }
}

#[test]
fn a_member_that_cannot_reach_the_new_host_does_not_use_the_former_one() {
    let mut s = without_third();
    move_member(&mut s, 0, 3);
    s.wait(seconds(5));
    s.cut(2, 3);
    s.cut(0, 1);
    [0, 2].into_iter().for_each(|at| s.restart(at));
    s.wait(seconds(15));
    s.kill(1);
    s.wait(seconds(15));
    for at in [0, 2] {
        assert!(s.try_put(at, "key", "with the former host").is_err(), "m{at} accepts writes");
    }
}

#[test]
fn a_member_that_misses_a_move_during_a_short_partition_drops_the_former_host() {
    let mut s = Scenario::start(3);
    s.put(0, "key", "old");
    let leader = s.resting_leader();
    let (moving, stale) = ((leader + 1) % 3, (leader + 2) % 3);
    let leftover = s.copy_directory(moving);
    [leader, 3].into_iter().for_each(|at| s.cut(stale, at));
    let id = listed_id(&s, leader, moving);
    let update = MemberUpdateRequest { id, peer_urls: vec![peer_url(3)] };
    s.call::<()>(leader, "etcdserverpb.Cluster/MemberUpdate", &update).expect("it is updated");
    s.kill(moving);
    s.copy_to(moving, 3);
    s.restart(3);
    s.put(3, "key", "moved");
    s.kill(3);
    s.revert(leftover);
    restart_and_wait(&mut s, moving);

    s.heal();
    s.wait(seconds(15));
    s.expect(stale, "key", "moved");
    s.kill(leader);
    s.wait(seconds(15));
    assert!(s.try_put(stale, "key", "with the former host").is_err());
}

#[test]
fn members_that_have_missed_an_update_follow_a_leader_that_has_not_moved_yet() {
    for members in [3, 5] {
        let mut s = Scenario::start(members);
        s.put(0, "key", "old");
        let leader = s.resting_leader();
        let followers = Vec::from_iter((0..members).filter(|it| *it != leader));
        let (stale, others) = followers.split_at(members / 2);
        stale.iter().for_each(|at| s.kill(*at));
        s.put(leader, "key", "new");
        set_peer_urls(&mut s, leader, leader, &[members]);
        stale.iter().for_each(|at| s.restart(*at));
        s.wait(seconds(15));
        assert_eq!(s.leader(), leader);
        others.iter().for_each(|at| s.kill(*at));
        stale.iter().for_each(|at| _ = s.put(*at, "key", "before the move"));

        s.kill(leader);
        s.copy_to(leader, members);
        s.restart(members);
        s.put(stale[0], "key", "after the move");
    }
}

#[test]
fn a_member_keeps_its_connections_to_a_moving_peer_until_that_stops() {
    let mut s = Scenario::start(3);
    s.put(0, "key", "old");
    restart_and_wait(&mut s, 2);
    s.put(2, "key", "restarted");
    s.wait(seconds(5));
    // m2 never reaches m3, so it still reports the first URL when that is listed again.
    s.cut(2, 3);
    move_member(&mut s, 0, 3);
    s.wait(seconds(5));
    set_peer_urls(&mut s, 1, 3, &[0]);
    s.kill(2);
    s.put(3, "key", "before the move back");
}

#[test]
fn running_members_stay_connected_after_an_update_of_every_url() {
    let mut s = Scenario::start(3);
    s.put(0, "key", "old");
    (0..3).for_each(|at| set_peer_urls(&mut s, at, at, &[at + 3]));
    s.kill(2);
    (0..2).for_each(|at| _ = s.put(at, "key", "new"));
}

#[test]
fn a_member_that_has_missed_a_mistyped_update_helps_to_correct_it() {
    let mut s = without_third();
    let id = listed_id(&s, 0, 0);
    set_peer_urls(&mut s, 0, 0, &[3]);
    s.kill(1);
    s.restart(2);
    s.expect(2, "key", "new");
    let update = MemberUpdateRequest { id, peer_urls: vec![peer_url(0)] };
    s.call::<()>(2, "etcdserverpb.Cluster/MemberUpdate", &update).expect("it is updated");
    s.put(0, "key", "later");
}

/// Lists m0 at the URL of m3, and restarts all members, which ends the connections from before the update.
fn with_mistyped_url(members: usize) -> (Scenario, MemberUpdateRequest) {
    let mut s = Scenario::start(members);
    s.put(0, "key", "old");
    let correction = MemberUpdateRequest { id: listed_id(&s, 0, 0), peer_urls: vec![peer_url(0)] };
    set_peer_urls(&mut s, 0, 0, &[3]);
    (0..members).for_each(|at| restart_and_wait(&mut s, at));
    (s, correction)
}

#[test]
fn the_other_members_correct_a_mistyped_url() {
    let (mut s, correction) = with_mistyped_url(3);
    s.put(1, "key", "new");
    s.call::<()>(1, "etcdserverpb.Cluster/MemberUpdate", &correction).expect("it is updated");
    s.expect(0, "key", "new");
    s.kill(2);
    s.put(0, "key", "later");
}

#[test]
fn two_members_correct_a_mistyped_url_while_it_leads_to_the_member() {
    let (mut s, correction) = with_mistyped_url(2);
    s.kill(0);
    s.copy_to(0, 3);
    s.restart(3);
    s.expect(1, "key", "old");
    s.put(1, "key", "new");
    s.call::<()>(1, "etcdserverpb.Cluster/MemberUpdate", &correction).expect("it is updated");
    s.kill(3);
    s.copy_to(3, 0);
    s.restart(0);
    s.expect(0, "key", "new");
    s.put(0, "key", "later");
}

#[test]
fn a_former_host_that_has_heard_of_its_lost_entries_completes_no_quorum() {
    let mut s = without_third();
    let leftover = s.copy_directory(0);
    move_member(&mut s, 0, 3);
    s.revert(leftover);
    s.wait(seconds(5));
    s.restart(0);
    s.wait(seconds(2));
    [1, 3].into_iter().for_each(|at| s.kill(at));

    s.restart(2);
    s.wait(seconds(30));
    assert!(s.try_put(2, "key", "with the leftover").is_err());
    s.kill(0);
    [1, 3].into_iter().for_each(|at| s.restart(at));
    s.expect(2, "key", "moved");
}
