//! Leadership and replication.

use quorra_sim::scenario::Scenario;

use crate::seconds;

#[test]
pub(crate) fn a_deposed_leader_serves_no_stale_read() {
    let mut s = Scenario::start(3);
    let (old, other) = (s.leader(), s.follower());
    s.put(old, "key", "old");
    s.isolate(old);
    assert!(s.get(old, "key").is_err());
    s.put(other, "key", "new");
    s.heal();
    s.expect(old, "key", "new");
}

#[test]
pub(crate) fn a_follower_applies_only_what_it_has_synced() {
    let mut s = Scenario::start(3);
    let (leader, follower) = (s.leader(), s.follower());
    s.hang_disk(follower);
    let revision = s.put(leader, "key", "value");
    s.wait(seconds(1));
    assert_eq!(s.replica(follower).map(|it| it.state().revision()), Some(revision - 1));
    s.heal_disk(follower);
    s.expect(follower, "key", "value");
}

#[test]
pub(crate) fn the_leader_stays_while_all_disks_are_slow() {
    let mut s = Scenario::start(3);
    let leader = s.leader();
    let term = s.replica(leader).map(|it| it.raft().term());
    (0..3).for_each(|at| s.slow_disk(at, seconds(2)));
    s.put(leader, "key", "value");
    s.wait(seconds(5));
    assert_eq!(s.replica(leader).map(|it| it.raft().term()), term);
}

#[test]
fn followers_apply_a_write_without_waiting_for_a_heartbeat() {
    let mut s = Scenario::start(3);
    let leader = s.leader();
    s.wait(seconds(5));
    for _ in 0..20 {
        let revision = s.put(leader, "key", "value");
        s.wait(seconds(1) / 40);
        for at in 0..3 {
            assert_eq!(s.replica(at).map(|it| it.state().revision()), Some(revision));
        }
    }
}
