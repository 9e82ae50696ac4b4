//! Tests with a "neighbor": an unrelated cluster, with another cluster ID, at a member's address. It must not
//! stop a cluster that is in use, or have any effect once it is gone.

use quorra_sim::scenario::{Flag, Scenario};

use crate::seconds;

fn start_neighbor(s: &mut Scenario, at: usize) {
    s.set(at, Flag::Alone);
    s.set(at, Flag::OtherToken);
    s.restart(at);
    s.wait(seconds(5));
}

#[test]
fn a_stale_directory_without_keys_does_not_hold_up_a_new_cluster() {
    let mut s = Scenario::new(3);
    start_neighbor(&mut s, 2);
    (0..2).for_each(|at| s.restart(at));
    s.wait(seconds(10));
    s.put(0, "key", "value");
    assert!(s.doctor(0).findings.iter().any(|it| it.evidence.contains("cluster ID mismatch")));
}

#[test]
fn an_unused_cluster_waits_while_an_initial_member_holds_keys() {
    let mut s = Scenario::new(3);
    start_neighbor(&mut s, 2);
    s.put(2, "key", "old");
    (0..2).for_each(|at| s.restart(at));
    s.wait(seconds(1) / 2);
    s.expect_unavailable(0);
    s.wait(seconds(10));
    s.expect_unavailable(0);
    s.wipe(2);
    s.set(2, Flag::Initial);
    s.restart(2);
    s.put(2, "key", "new");
    s.until("nothing is left to report", |s| s.doctor(0).level == "good");
}

#[test]
fn a_new_member_at_a_recycled_address_serves_beside_the_cluster_that_calls_it() {
    let mut s = Scenario::start(3);
    s.put(0, "key", "production");
    s.wipe(2);
    start_neighbor(&mut s, 2);
    s.put(2, "key", "neighbor");
    s.wait(seconds(10));
    s.expect(0, "key", "production");
    s.expect(2, "key", "neighbor");
}

#[test]
fn a_restored_namesake_with_another_cluster_id_stops_neither_side() {
    let mut s = Scenario::new(3);
    s.knobs().has_peer_secret = true;
    s.start_all();
    s.put(0, "key", "saved");
    let snapshot = s.save_snapshot(0);
    s.put(0, "key", "later");
    (0..3).for_each(|at| s.shift_clock(at, 86_400));
    s.set(2, Flag::Alone);
    s.restore(2, &snapshot);
    s.restart(2);
    s.wait(seconds(15));
    s.expect(0, "key", "later");
    s.expect(2, "key", "saved");
}
