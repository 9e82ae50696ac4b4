//! Tests when `--force-new-cluster` takes effect if the member's stored list is out of date, or its data is on
//! another host.

use quorra_sim::scenario::Scenario;

use crate::histories::set_peer_urls;
use crate::seconds;

pub(crate) fn start_with_flag(s: &mut Scenario, at: usize) {
    s.force(at);
    s.wait(seconds(15));
}

/// Three members, of which m2 has stopped and missed the last write.
pub(crate) fn without_third() -> Scenario {
    let mut s = Scenario::new(3);
    s.knobs().strict_reconfig_check = false;
    s.start_all();
    s.put(2, "key", "old");
    s.wait(seconds(1));
    s.kill(2);
    s.put(0, "key", "new");
    s
}

/// While m2 is down, its peer URL is updated and its data is moved to m3.
fn move_third(s: &mut Scenario) {
    set_peer_urls(s, 0, 2, &[3]);
    s.copy_to(2, 3);
}

fn moved() -> Scenario {
    let mut s = without_third();
    move_third(&mut s);
    s
}

/// While m2 is down, m3 takes the place of m1.
fn replaced() -> Scenario {
    let mut s = without_third();
    s.join(3);
    s.retire(&[1]);
    s.kill(1);
    s.wait(seconds(1));
    s
}

/// The host m2 gets a copy of the data of m1.
fn on_another_host() -> Scenario {
    let mut s = without_third();
    s.expect(1, "key", "new");
    s.copy_to(1, 2);
    s
}

#[test]
fn a_member_whose_peer_url_was_updated_is_not_forced_beside_a_quorum() {
    let mut s = moved();
    start_with_flag(&mut s, 3);
    [0, 1, 3].into_iter().for_each(|at| s.expect(at, "key", "new"));
}

#[test]
fn a_member_whose_peer_url_was_updated_is_not_forced_if_all_have_the_flag() {
    let mut s = Scenario::start(3);
    // The flag is ignored here. At the next start it counts as left on, so m0 waits for its peers.
    start_with_flag(&mut s, 0);
    s.kill(2);
    s.put(0, "key", "new");
    move_third(&mut s);
    s.kill(1);
    s.force(0);
    s.wait(seconds(1));
    start_with_flag(&mut s, 3);
    [0, 3].into_iter().for_each(|at| s.expect(at, "key", "new"));
}

#[test]
fn a_member_that_has_missed_a_replacement_is_not_forced_beside_a_quorum() {
    let mut s = replaced();
    start_with_flag(&mut s, 2);
    [0, 2, 3].into_iter().for_each(|at| s.expect(at, "key", "new"));
}

#[test]
fn a_copy_at_the_address_of_another_member_is_not_forced_beside_a_quorum() {
    let mut s = on_another_host();
    start_with_flag(&mut s, 2);
    (0..2).for_each(|at| s.expect(at, "key", "new"));
}

/// Kills `lost`, so that only m0 runs, and checks that `forced` takes the cluster's place with this value.
#[track_caller]
fn assert_is_forced(mut s: Scenario, lost: usize, forced: usize, value: &str) {
    s.kill(lost);
    start_with_flag(&mut s, forced);
    s.expect(forced, "key", value);
    s.expect_unavailable(0);
}

#[test]
fn a_moved_or_outdated_member_is_forced_beside_a_single_survivor() {
    assert_is_forced(moved(), 1, 3, "old");
    assert_is_forced(replaced(), 3, 2, "old");
    assert_is_forced(on_another_host(), 1, 2, "new");
}

#[test]
fn a_successor_is_found_through_a_peer_that_has_yielded_to_it() {
    let mut s = replaced();
    start_with_flag(&mut s, 3);
    s.until("m0 has learned of its removal", |s| s.replica(0).is_none());
    s.restart(0);
    s.wait(seconds(1));
    s.expect_unavailable(0);
    start_with_flag(&mut s, 2);
    assert!(s.try_put(2, "key", "second writer").is_err());
    s.expect(3, "key", "new");
}

#[test]
fn a_removed_host_that_only_an_outdated_peer_lists_prevents_no_recovery() {
    let mut s = replaced();
    s.put(0, "key", "newest");
    s.wait(seconds(1));
    [0, 3].into_iter().for_each(|at| s.kill(at));
    start_with_flag(&mut s, 1);
    s.restart(2);
    s.wait(seconds(10));
    start_with_flag(&mut s, 0);
    s.expect(0, "key", "newest");
}

#[test]
fn the_newest_member_is_forced_beside_one_with_an_old_list() {
    let mut s = replaced();
    s.expect(3, "key", "new");
    [0, 3].into_iter().for_each(|at| s.kill(at));
    s.restart(2);
    start_with_flag(&mut s, 3);
    s.expect(3, "key", "new");
    assert!(s.try_put(2, "key", "second writer").is_err());
}

#[test]
fn a_copy_at_an_unlisted_address_is_forced_and_stops_nobody() {
    let mut s = without_third();
    s.copy_to(2, 3);
    start_with_flag(&mut s, 3);
    s.expect(3, "key", "old");
    (0..2).for_each(|at| s.expect(at, "key", "new"));
}
