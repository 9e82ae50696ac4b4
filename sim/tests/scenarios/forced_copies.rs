//! A data directory is forced as a copy on m3, and later starts there again or at its former address, m2.

use std::time::Duration;

use quorra_sim::scenario::{Flag, Scenario, WriteFault};

use crate::force_flag::{start_with_flag, without_third};
use crate::histories::set_peer_urls;
use crate::seconds;

/// m0 and m1 serve the value "new". The copy of m2 serves "copy".
fn with_copy() -> Scenario {
    let mut s = without_third();
    s.copy_to(2, 3);
    start_with_flag(&mut s, 3);
    s.put(3, "key", "copy");
    s.set(3, Flag::ForceNewCluster(false));
    s
}

fn move_back(s: &mut Scenario) {
    s.kill(3);
    s.copy_to(3, 2);
}

#[track_caller]
fn assert_refused(s: &mut Scenario, has_flag: bool) {
    s.set(2, Flag::ForceNewCluster(has_flag));
    s.restart(2);
    s.wait(seconds(15));
    assert!(s.replica(2).is_none());
}

#[test]
fn a_copy_does_not_start_at_its_former_address_beside_a_quorum() {
    for has_flag in [false, true] {
        let mut s = with_copy();
        move_back(&mut s);
        assert_refused(&mut s, has_flag);
        (0..2).for_each(|at| s.expect(at, "key", "new"));

        // The supervisor repeats the start, also while the original members restart.
        (0..2).for_each(|at| s.kill(at));
        assert_refused(&mut s, has_flag);
        (0..2).for_each(|at| s.restart(at));
        (0..2).for_each(|at| s.expect(at, "key", "new"));

        s.kill(2);
        s.copy_to(2, 3);
        s.restart(3);
        s.expect(3, "key", "copy");
    }
}

#[test]
fn a_copy_does_not_start_at_its_former_address_beside_a_forced_member() {
    let mut s = with_copy();
    s.kill(1);
    start_with_flag(&mut s, 0);
    move_back(&mut s);
    assert_refused(&mut s, false);
    s.expect(0, "key", "new");
}

#[test]
fn a_copy_replaces_a_cluster_without_quorum() {
    let mut s = with_copy();
    s.kill(1);
    move_back(&mut s);
    s.restart(2);
    s.wait(seconds(40));
    s.expect(2, "key", "copy");
    s.expect_unavailable(0);

    s.kill(2);
    s.restart(1);
    s.wait(seconds(5));
    s.restart(2);
    s.wait(seconds(15));
    s.expect(2, "key", "copy");
    (0..2).for_each(|at| s.expect_unavailable(at));
}

#[test]
fn a_copy_restarts_at_its_own_address_beside_the_original() {
    let mut s = with_copy();
    s.restart(3);
    s.expect(3, "key", "copy");
    (0..2).for_each(|at| s.expect(at, "key", "new"));
}

/// The original cluster is lost. The copy on m3 has new members on m0 and m1.
fn grown() -> Scenario {
    let mut s = without_third();
    s.copy_to(2, 3);
    (0..2).for_each(|at| s.wipe(at));
    start_with_flag(&mut s, 3);
    s.set(3, Flag::ForceNewCluster(false));
    set_peer_urls(&mut s, 3, 2, &[3]);
    (0..2).for_each(|at| s.join(at));
    s.put(3, "key", "copy");
    s
}

#[test]
fn a_copy_that_is_forced_again_starts_beside_the_members_that_it_has_removed() {
    for at in [3, 2] {
        let mut s = grown();
        (0..2).for_each(|at| s.kill(at));
        start_with_flag(&mut s, 3);
        s.put(3, "key", "forced again");
        s.set(3, Flag::ForceNewCluster(false));
        s.kill(3);
        if at == 2 {
            move_back(&mut s);
        }
        (0..2).for_each(|at| s.restart(at));
        s.wait(seconds(5));
        s.restart(at);
        s.expect(at, "key", "forced again");
    }
}

#[test]
fn a_copy_starts_and_learns_of_its_removal_if_one_of_its_members_was_forced() {
    let mut s = grown();
    [1, 3].into_iter().for_each(|at| s.kill(at));
    start_with_flag(&mut s, 0);
    s.add_learner(3);
    s.restart(3);
    s.until("m3 starts", |s| s.replica(3).is_some());
    s.until("m3 exits", |s| s.replica(3).is_none());
    s.expect(0, "key", "copy");
}

#[test]
fn a_moved_copy_joins_the_history_of_a_member_that_was_added_to_it() {
    let mut s = grown();
    s.restart(3);
    set_peer_urls(&mut s, 0, 3, &[2]);
    move_back(&mut s);
    s.kill(1);
    start_with_flag(&mut s, 0);
    s.restart(2);
    s.wait(seconds(15));
    s.expect_unavailable(2);
    s.join_history(2);
    s.expect(2, "key", "copy");
}

#[test]
fn a_refused_copy_does_not_prevent_the_forced_start_of_an_original_member() {
    let mut s = with_copy();
    move_back(&mut s);
    assert_refused(&mut s, false);
    // The silent host prolongs each check.
    s.power_off(1);
    s.restart(2);
    s.wait(Duration::from_millis(100));
    start_with_flag(&mut s, 0);
    s.expect(0, "key", "new");
}

#[test]
fn a_removed_member_does_not_serve_beside_a_survivor_that_knows_of_its_removal() {
    for is_copy in [false, true] {
        let mut s = if is_copy { with_copy() } else { without_third() };
        s.kill(3);
        s.retire(&[2]);
        s.kill(1);
        if is_copy {
            move_back(&mut s);
        }
        s.force(2);
        s.wait(seconds(30));
        s.restart(1);
        s.expect(0, "key", "new");
        assert!(s.try_put(2, "key", "second writer").is_err());
    }
}

#[test]
fn a_moved_copy_waits_for_original_members_that_are_starting() {
    let mut s = with_copy();
    move_back(&mut s);
    (0..2).for_each(|at| s.kill(at));
    s.restart(2);
    s.wait(seconds(10));
    (0..2).for_each(|at| s.restart(at));
    s.wait(seconds(30));
    assert!(s.replica(2).is_none());
    (0..2).for_each(|at| s.expect(at, "key", "new"));
}

#[test]
fn a_moved_copy_is_checked_again_if_it_could_not_reach_the_original_members() {
    let mut s = with_copy();
    move_back(&mut s);
    (0..2).for_each(|at| s.cut(at, 2));
    s.restart(2);
    s.expect(2, "key", "copy");
    s.kill(2);
    s.heal();
    assert_refused(&mut s, false);
    (0..2).for_each(|at| s.expect(at, "key", "new"));
}

#[test]
fn a_copy_restarts_beside_its_new_members_at_the_original_addresses() {
    let mut s = grown();
    for loses_history in [false, true] {
        s.kill(3);
        if loses_history {
            s.damage_history(3);
        }
        s.restart(3);
        s.expect(3, "key", "copy");
    }
}

#[test]
fn after_a_power_cut_in_its_forced_start_a_copy_is_refused_or_still_a_member() {
    let mut outcomes = Vec::new();
    for writes in 0.. {
        let mut s = without_third();
        s.copy_to(2, 3);
        s.plan_write_fault(3, writes, WriteFault::PowerCut);
        s.force(3);
        s.until("the power fails, or the start ends", |s| {
            !s.awaits_write_fault(3) || s.replica(3).is_some()
        });
        let has_ended = s.awaits_write_fault(3);
        move_back(&mut s);
        s.restart(2);
        s.wait(seconds(15));
        (0..2).for_each(|at| s.expect(at, "key", "new"));
        outcomes.push(s.replica(2).is_some());
        if s.replica(2).is_some() {
            s.expect(2, "key", "new");
        }
        if has_ended {
            break;
        }
    }
    assert!(
        outcomes.starts_with(&[true, true]) && outcomes.ends_with(&[false, false]),
        "{outcomes:?}"
    );
}
