//! Tests that members which can reach each other never serve clients as two diverged clusters, for example
//! after a wipe or `--force-new-cluster`.

use quorra_core::format::Level;
use quorra_net::proto::MemberUpdateRequest;
use quorra_sim::scenario::{Flag, Scenario};

use crate::seconds;

/// Kills all three members, restarts member 0 alone with `--force-new-cluster`, and writes to it.
pub(crate) fn forced() -> Scenario {
    let mut s = Scenario::start(3);
    s.put(0, "key", "old");
    (0..3).for_each(|at| s.kill(at));
    s.force(0);
    s.put(0, "key", "forced");
    s
}

#[test]
fn a_wiped_first_member_serves_no_empty_cluster() {
    let mut s = Scenario::start(1);
    (1..3).for_each(|at| s.join(at));
    s.put(0, "key", "value");
    s.wipe(0);
    s.restart(0);
    s.until("m0 has bootstrapped", |s| s.replica(0).is_some());
    s.wait(seconds(5));
    s.expect_unavailable(0);
    assert_eq!(s.doctor(0).level, "bad");
    s.expect(1, "key", "value");
}

#[test]
fn a_sole_member_listens_for_peers_again_after_an_interrupted_start() {
    for is_damaged in [true, false] {
        let mut s = Scenario::start(1);
        (1..3).for_each(|at| s.join(at));
        s.put(0, "key", "value");
        s.wipe(0);
        if is_damaged {
            s.restart(0);
            s.wait(seconds(5));
            s.kill(0);
            s.damage_history(0);
        } else {
            s.set_bootstrap_requires_all_members();
        }
        s.isolate(0);
        for _ in 0..3 {
            s.restart(0);
            s.wait(seconds(1));
            assert_eq!(s.http_status(0, "/readyz"), Some(503));
            s.kill(0);
        }
        // Once it has listened and heard nobody, it serves, and a restart has no delay.
        s.restart(0);
        s.put(0, "key", "alone");
        s.wait(seconds(1));
        s.restart(0);
        s.wait(seconds(1));
        assert_eq!(s.http_status(0, "/readyz"), Some(200));
    }
}

#[test]
fn a_sole_voter_with_a_learner_listens_for_peers_too() {
    let mut s = Scenario::start(1);
    s.add_learner(1);
    s.put(0, "key", "value");
    s.wait(seconds(1));
    s.kill(0);
    s.damage_history(0);
    s.restart(0);
    s.wait(seconds(1));
    assert_eq!(s.http_status(0, "/readyz"), Some(503));
    s.expect(0, "key", "value");
}

#[test]
fn a_force_flag_that_is_left_on_forces_nothing() {
    let mut s = forced();
    for at in 1..3 {
        s.wipe(at);
        s.join(at);
    }
    s.restart(0);
    s.put(0, "key", "new");
    (1..3).for_each(|at| s.expect(at, "key", "new"));
}

#[test]
fn members_that_a_forced_start_has_removed_serve_nothing() {
    let mut s = forced();
    (1..3).for_each(|at| s.restart(at));
    s.wait(seconds(5));
    (1..3).for_each(|at| s.expect_unavailable(at));
    s.isolate(0);
    (1..3).for_each(|at| s.restart(at));
    s.wait(seconds(5));
    (1..3).for_each(|at| s.expect_unavailable(at));
    s.expect(0, "key", "forced");
}

/// Starts member 0 with `--force-new-cluster` while its disk has `fault`. Then its former peers return, and
/// member 0 loses power and restarts without the flag.
fn forced_and_interrupted(fault: fn(&mut Scenario, usize)) -> Scenario {
    let mut s = Scenario::start(3);
    s.put(0, "key", "old");
    (0..3).for_each(|at| s.kill(at));
    fault(&mut s, 0);
    s.force(0);
    s.wait(seconds(5));
    (1..3).for_each(|at| s.restart(at));
    s.wait(seconds(10));
    s.power_off(0);
    s.heal_disk(0);
    s.set(0, Flag::ForceNewCluster(false));
    s.restart(0);
    s.wait(seconds(10));
    s
}

#[test]
fn a_forced_start_on_a_full_disk_leaves_the_cluster_as_it_was() {
    let mut s = forced_and_interrupted(Scenario::fill_disk);
    (0..3).for_each(|at| s.expect(at, "key", "old"));
}

#[test]
fn a_forced_history_that_the_peers_have_seen_survives_a_power_cut() {
    let mut s = forced_and_interrupted(|s, at| s.slow_disk(at, seconds(60)));
    s.expect(0, "key", "old");
    (1..3).for_each(|at| s.expect_unavailable(at));
}

#[test]
fn a_restored_host_that_starts_late_joins() {
    let mut s = Scenario::start(3);
    s.put(0, "key", "saved");
    let snapshot = s.save_snapshot(0);
    s.knobs().strict_reconfig_check = false;
    (0..3).for_each(|at| s.restore(at, &snapshot));
    (0..2).for_each(|at| s.restart(at));
    s.put(0, "key", "new");
    s.join(3);
    s.retire(&[1]);
    s.restart(2);
    s.expect(2, "key", "new");
}

#[test]
pub(crate) fn a_wiped_quorum_waits_for_the_member_with_the_data() {
    let mut s = Scenario::new(3);
    s.set_bootstrap_requires_all_members();
    s.start_all();
    s.put(2, "key", "value");
    s.kill(2);
    (0..2).for_each(|at| s.wipe(at));
    (0..2).for_each(|at| s.restart(at));
    s.wait(seconds(30));
    (0..2).for_each(|at| s.expect_unavailable(at));
}

/// Members 0 and 1 are wiped, bootstrap again and accept one write. Member 2 then returns with the old
/// cluster's two writes (one v2, one v3). It has more writes, so the other two stop serving.
fn wiped_quorum(has_peer_secret: bool) -> Scenario {
    let mut s = Scenario::new(3);
    s.knobs().has_peer_secret = has_peer_secret;
    s.start_all();
    s.set_v2(2, "key", "value");
    s.put(2, "key", "value");
    s.kill(2);
    (0..2).for_each(|at| s.wipe(at));
    (0..2).for_each(|at| s.restart(at));
    s.put(0, "key", "wiped");
    s.restart(2);
    s.wait(seconds(5));
    (0..2).for_each(|at| s.expect_unavailable(at));
    s
}

#[test]
fn a_wiped_quorum_with_fewer_writes_pauses_only_while_it_hears_the_other_member() {
    let mut s = wiped_quorum(false);
    s.kill(2);
    s.expect(0, "key", "wiped");
}

#[test]
fn a_wiped_quorum_stays_paused_beside_the_forced_member_and_joins_it() {
    let mut s = wiped_quorum(true);
    s.force(2);
    s.wait(seconds(15));
    s.expect(2, "key", "value");
    s.expect_unavailable(0);
    s.join_history(0);
    s.expect(0, "key", "value");
}

#[test]
fn an_operator_overrules_a_forced_start() {
    let mut s = forced();
    (1..3).for_each(|at| s.restart(at));
    s.overrule_history(1);
    (1..3).for_each(|at| s.expect(at, "key", "old"));
    s.expect_unavailable(0);
}

#[test]
fn lost_hosts_with_reset_clocks_yield() {
    let mut s = forced();
    (1..3).for_each(|at| s.shift_clock(at, -365 * 86_400));
    (1..3).for_each(|at| s.restart(at));
    s.wait(seconds(10));
    (1..3).for_each(|at| s.expect_unavailable(at));
    s.expect(0, "key", "forced");
}

#[test]
fn a_site_that_was_given_up_yields_although_it_has_kept_writing() {
    let mut s = Scenario::start(3);
    s.isolate(0);
    s.force(0);
    s.put(0, "key", "forced");
    s.wait(seconds(5));
    (0..5).for_each(|_| _ = s.put(1, "key", "given up"));
    s.heal();
    s.wait(seconds(15));
    s.expect(0, "key", "forced");
    (1..3).for_each(|at| s.expect_unavailable(at));
}

/// Forces m0, and restarts it without the flag. A flag that is left on does not force a sole member again.
pub(crate) fn force_once(s: &mut Scenario, value: &str) {
    for has_flag in [true, false] {
        s.set(0, Flag::ForceNewCluster(has_flag));
        s.restart(0);
        s.put(0, "key", value);
        s.wait(seconds(1));
    }
}

#[test]
fn repeated_forced_starts_win_at_every_format_level() {
    for level in [Level::Two, Level::CURRENT] {
        let mut s = Scenario::new(1);
        (0..3).for_each(|at| s.set(at, Flag::Version(level)));
        s.start_all();
        s.force(0);
        (1..3).for_each(|at| s.join(at));
        s.kill(0);
        (0..5).for_each(|_| _ = s.put(1, "key", "lost"));
        (1..3).for_each(|at| s.kill(at));
        (0..2).for_each(|_| force_once(&mut s, "forced"));
        (1..3).for_each(|at| s.restart(at));
        s.wait(seconds(10));
        s.expect(0, "key", "forced");
        (1..3).for_each(|at| s.expect_unavailable(at));
    }
}

#[test]
fn a_forced_history_yields_to_a_descendant_that_knows_only_one_of_its_members() {
    // After 80 forced starts, an announcement has no room for all markers.
    for (level, starts) in [(Level::Two, 1), (Level::CURRENT, 2), (Level::CURRENT, 80)] {
        let mut s = Scenario::new(1);
        (0..3).for_each(|at| s.set(at, Flag::Version(level)));
        s.start_all();
        s.put(0, "key", "first");
        force_once(&mut s, "lost");
        // This copy knows neither of the members that join next.
        let copy = s.copy_directory(0);
        (1..3).for_each(|at| s.join(at));
        (1..3).for_each(|at| s.expect(at, "key", "lost"));
        (1..3).for_each(|at| s.kill(at));
        s.revert(copy);
        (0..starts).for_each(|_| force_once(&mut s, "forced"));
        (1..3).for_each(|at| s.restart(at));
        s.wait(seconds(10));
        s.expect(0, "key", "forced");
        (1..3).for_each(|at| s.expect_unavailable(at));
    }
}

#[test]
fn a_cluster_pauses_while_it_hears_a_member_that_was_forced_from_before_its_history() {
    let mut s = Scenario::start(1);
    s.put(0, "key", "first");
    let copy = s.copy_directory(0);
    force_once(&mut s, "cluster");
    (1..3).for_each(|at| s.join(at));
    (1..3).for_each(|at| s.expect(at, "key", "cluster"));
    (1..3).for_each(|at| s.kill(at));
    s.revert(copy);
    force_once(&mut s, "sibling");
    (3..5).for_each(|at| s.join(at));
    (1..3).for_each(|at| s.restart(at));
    s.wait(seconds(10));
    (1..3).for_each(|at| s.expect_unavailable(at));
    [0, 3, 4].into_iter().for_each(|at| s.expect(at, "key", "sibling"));
    [0, 3, 4].into_iter().for_each(|at| s.kill(at));
    (1..3).for_each(|at| s.expect(at, "key", "cluster"));
}

#[test]
fn the_directory_of_an_abandoned_recovery_pauses_only_its_own_host() {
    let mut s = Scenario::start(1);
    s.put(0, "key", "first");
    let original = s.copy_directory(0);
    force_once(&mut s, "abandoned");
    let abandoned = s.copy_directory(0);
    s.revert(original);
    force_once(&mut s, "cluster");
    (1..3).for_each(|at| s.join(at));
    s.put(1, "key", "cluster");
    s.revert(abandoned);
    s.restart(0);
    s.wait(seconds(10));
    (1..3).for_each(|at| s.expect(at, "key", "cluster"));
    s.expect_unavailable(0);
    s.kill(2);
    s.wait(seconds(15));
    s.expect_unavailable(0);
}

#[test]
fn a_forced_host_pauses_if_a_later_recovery_adds_it_without_a_wipe() {
    let mut s = forced();
    s.set(0, Flag::ForceNewCluster(false));
    s.kill(0);
    s.force(1);
    s.put(1, "key", "cluster");
    s.wipe(2);
    s.join(2);
    s.add_learner(0);
    s.restart(0);
    s.wait(seconds(10));
    s.expect_unavailable(0);
    (1..3).for_each(|at| s.expect(at, "key", "cluster"));
}

#[test]
fn a_forced_host_pauses_if_it_adds_a_member_of_a_larger_recovery() {
    let mut s = forced();
    s.set(0, Flag::ForceNewCluster(false));
    s.add_learner(1);
    s.wait(seconds(1));
    s.kill(0);
    s.force(1);
    s.put(1, "key", "cluster");
    s.wipe(2);
    s.join(2);
    s.restart(0);
    s.wait(seconds(10));
    s.expect_unavailable(0);
    (1..3).for_each(|at| s.expect(at, "key", "cluster"));
    (1..3).for_each(|at| s.kill(at));
    s.expect(0, "key", "forced");
}

/// Two clusters that were forced separately, on m0 and on m1. The second is larger. The smaller one adds m5 if
/// `smaller_adds`, and otherwise the larger one adds m4.
fn two_recoveries(smaller_adds: bool) -> Scenario {
    let mut s = forced();
    s.set(0, Flag::ForceNewCluster(false));
    (3..5).for_each(|at| s.join(at));
    if smaller_adds {
        s.add_learner(5);
        s.wait(seconds(1));
    }
    [0, 3, 4].into_iter().for_each(|at| s.kill(at));
    s.force(1);
    (0..3).for_each(|_| _ = s.put(1, "key", "larger"));
    (5..7).for_each(|at| s.join(at));
    if !smaller_adds {
        s.add_learner(4);
    }
    [0, 3, 4].into_iter().for_each(|at| s.restart(at));
    s.wait(seconds(10));
    s
}

#[test]
fn a_larger_recovery_pauses_only_the_member_that_it_has_added_or_removed() {
    for (smaller_adds, paused, serving) in [(false, 4, [0, 3]), (true, 0, [3, 4])] {
        let mut s = two_recoveries(smaller_adds);
        s.expect_unavailable(paused);
        serving.into_iter().for_each(|at| s.expect(at, "key", "forced"));
        if !smaller_adds {
            let verdict = s.doctor(3).verdict;
            assert!(verdict.contains("serves no clients, because it has met another"), "{verdict}");
        }
        [1, 5, 6].into_iter().for_each(|at| s.expect(at, "key", "larger"));
        [1, 5, 6].into_iter().for_each(|at| s.kill(at));
        s.expect(paused, "key", "forced");
    }
}

#[test]
fn an_old_copy_that_is_not_forced_again_pauses_none_of_its_successors() {
    for earlier_starts in 0..2 {
        let mut s = Scenario::start(1);
        s.put(0, "key", "old");
        (0..earlier_starts).for_each(|_| force_once(&mut s, "old"));
        let copy = s.copy_directory(0);
        (0..2).for_each(|_| force_once(&mut s, "cluster"));
        (1..3).for_each(|at| s.join(at));
        s.revert(copy);
        s.restart(0);
        s.wait(seconds(10));
        (1..3).for_each(|at| s.expect(at, "key", "cluster"));
        s.expect_unavailable(0);
    }
}

pub(crate) fn peer_url(at: usize) -> String {
    format!("http://10.0.0.{at}:2380")
}

/// The ID under which the member on machine `by` lists machine `at`.
pub(crate) fn listed_id(s: &Scenario, by: usize, at: usize) -> u64 {
    let mut members = s.replica(by).expect("it runs").membership().members.values();
    members.find(|it| it.peer_urls == [peer_url(at)]).expect("it is listed").id.0
}

/// Asks the member `via` to give the member on `at` the peer URLs of these machines.
pub(crate) fn set_peer_urls(s: &mut Scenario, via: usize, at: usize, machines: &[usize]) {
    let id = listed_id(s, via, at);
    let peer_urls = machines.iter().copied().map(peer_url).collect();
    let update = MemberUpdateRequest { id, peer_urls };
    s.call::<()>(via, "etcdserverpb.Cluster/MemberUpdate", &update).expect("it is updated");
    s.wait(seconds(10));
}

#[test]
fn a_forced_member_is_found_at_the_last_of_many_peer_urls() {
    let mut s = Scenario::start(2);
    s.join(7);
    s.put(7, "key", "old");
    set_peer_urls(&mut s, 7, 7, &[3, 4, 5, 6, 7]);
    [0, 1, 7].into_iter().for_each(|at| s.kill(at));
    s.force(7);
    s.put(7, "key", "forced");
    (0..2).for_each(|at| s.restart(at));
    s.wait(seconds(30));
    (0..2).for_each(|at| s.expect_unavailable(at));
}

#[test]
fn a_wiped_member_stays_paused_although_its_other_peer_urls_time_out() {
    let mut s = Scenario::start(1);
    (1..3).for_each(|at| s.join(at));
    s.put(0, "key", "value");
    set_peer_urls(&mut s, 0, 0, &[0, 3, 4, 5, 6, 7]);
    (3..8).for_each(|at| s.isolate(at));
    s.wipe(0);
    s.restart(0);
    s.wait(seconds(40));
    for _ in 0..60 {
        assert!(s.try_put(0, "key", "wiped").is_err());
        s.wait(seconds(1));
    }
}

#[test]
fn the_quorum_with_the_data_serves_beside_a_wiped_member_that_has_run_for_long() {
    let mut s = Scenario::start(1);
    (1..3).for_each(|at| s.join(at));
    s.put(1, "key", "value");
    (1..3).for_each(|at| s.kill(at));
    s.wipe(0);
    (0..3).for_each(|at| s.shift_clock(at, 86_400));
    s.restart(0);
    for _ in 0..11 {
        s.wait(seconds(60));
        s.put(0, "key", "wiped");
    }
    (1..3).for_each(|at| s.restart(at));
    s.wait(seconds(10));
    s.expect(1, "key", "value");
    s.expect_unavailable(0);
}

#[test]
fn a_paused_member_gives_no_quorum_to_a_peer_that_does_not_hear_the_cause() {
    let mut s = Scenario::new(1);
    s.knobs().has_peer_secret = true;
    s.start_all();
    (1..3).for_each(|at| s.join(at));
    s.put(1, "key", "value");
    (1..3).for_each(|at| s.kill(at));
    s.wipe(0);
    s.restart(0);
    s.put(0, "key", "wiped");
    s.join(3);
    (1..3).for_each(|at| s.restart(at));
    s.wait(seconds(5));
    assert!(s.try_put(3, "other", "second writer").is_err());
    s.expect(1, "key", "value");
    (1..3).for_each(|at| s.kill(at));
    s.expect(3, "key", "wiped");
}

#[test]
fn a_second_flag_for_the_same_decision_does_not_undo_the_next_one() {
    let mut s = forced();
    (1..3).for_each(|at| s.restart(at));
    (1..3).for_each(|at| s.overrule_history(at));
    s.expect(2, "key", "old");
    s.set(0, Flag::ForceNewCluster(false));
    s.overrule_history(0);
    s.wait(seconds(5));
    s.expect(0, "key", "forced");
    s.expect_unavailable(2);
}
