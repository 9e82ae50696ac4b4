//! Members join, leave and are replaced.

use quorra_sim::scenario::{Flag, Scenario};

use crate::seconds;

#[test]
pub(crate) fn a_member_that_never_started_is_retired() {
    let mut s = Scenario::start(3);
    s.add_learner(3);
    s.retire(&[3]);
    s.put(0, "key", "value");
    assert_eq!(s.replica(0).map(|it| it.membership().members.len()), Some(3));
}

/// The cluster refuses the second removal until the new voter has published its name.
#[test]
fn a_retirement_waits_for_a_voter_that_has_just_started() {
    let mut s = Scenario::start(3);
    s.wait(seconds(6));
    s.add_voter(3);
    s.slow_disk(3, seconds(1) / 2);
    s.restart(3);
    s.until("m3 has a leader", |s| s.replica(3).is_some_and(|it| it.raft().leader().is_some()));
    assert!(s.replica(3).is_some_and(|it| !it.is_published()));
    s.retire(&[1, 2]);
    s.put(0, "key", "value");
    assert_eq!(s.replica(0).map(|it| it.membership().members.len()), Some(2));
}

#[test]
pub(crate) fn a_namesake_does_not_replace_a_stopped_member() {
    let mut s = Scenario::start(3);
    s.set_rejoin_wiped();
    s.put(0, "key", "value");
    s.kill(2);
    s.set(5, Flag::Name("infra2"));
    s.restart(5);
    s.wait(seconds(20));
    s.restart(2);
    s.expect(2, "key", "value");
    assert!(s.votes(2) && !s.votes(5));
}

#[test]
pub(crate) fn a_new_member_serves_nothing_before_it_has_caught_up() {
    let mut s = Scenario::start(3);
    s.put(0, "key", "value");
    s.add_learner(3);
    s.hang_disk(3);
    s.restart(3);
    s.until("m3 runs", |s| s.replica(3).is_some());
    s.expect_unavailable(3);
    s.heal_disk(3);
    s.replace(3, 3);
    s.expect(3, "key", "value");
}

#[test]
fn the_backup_goes_on_when_its_leader_is_wiped_and_rejoins() {
    let mut s = Scenario::new(3);
    s.set_rejoin_wiped();
    s.set_backup_target();
    s.start_all();
    let leader = s.leader();
    s.put(leader, "key", "old");
    s.wipe(leader);
    s.restart(leader);
    s.put(leader, "key", "new");
    s.expect_backup();
}

#[test]
fn a_new_member_with_a_snapshot_and_an_empty_wal_skips_no_entry() {
    let mut s = Scenario::new(3);
    (s.knobs().checkpoint_log_bytes, s.knobs().entries_kept) = (4_000, [0; 2]);
    s.start_all();
    // The test needs the power cut to lose the new member's unsynced WAL record. That is random, so repeat it
    // with several members.
    for at in 3..7 {
        s.add_learner(at);
        s.put(0, "large", &"x".repeat(10_000));
        s.hang_wal(at);
        s.restart(at);
        s.wait(seconds(3));
        s.power_off(at);
        s.heal_disk(at);
        s.put(0, "key", &at.to_string());
        s.replace(at, at);
        s.expect(at, "key", &at.to_string());
    }
}

/// The first log entries add the initial members one by one. So a late member that has only the first entry
/// may appear to be the only voter, and must not start an election.
#[test]
fn an_initial_member_that_joins_late_does_not_depose_the_leader() {
    for late in 0..3 {
        let mut s = Scenario::new(3);
        s.knobs().pre_vote = false;
        (0..3).filter(|at| *at != late).for_each(|at| s.restart(at));
        let leader = s.leader();
        s.put(leader, "key", "value");
        let term = s.replica(leader).map(|it| it.raft().term());
        s.set(late, Flag::Existing);
        s.restart(late);
        s.expect(late, "key", "value");
        assert_eq!(s.replica(leader).map(|it| it.raft().term()), term);
    }
}
