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
