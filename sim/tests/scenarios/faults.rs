//! A cluster rides out single faults of processes, links and disks.

use std::time::Duration;

use quorra_sim::scenario::{Failure, Scenario};

use crate::seconds;

#[test]
fn a_paused_leader_is_replaced_and_catches_up() {
    let mut s = Scenario::start(3);
    let (old, other) = (s.leader(), s.follower());
    s.pause(old);
    s.put(other, "key", "value");
    assert_ne!(s.leader(), old);
    s.resume(old);
    s.expect(old, "key", "value");
}

#[test]
fn a_write_survives_a_power_cut_of_all_machines() {
    let mut s = Scenario::start(3);
    s.put(0, "key", "value");
    (0..3).for_each(|at| s.power_off(at));
    assert!(matches!(s.get(0, "key"), Err(Failure::Unreached)));
    (1..3).for_each(|at| s.restart(at));
    s.expect(1, "key", "value");
}

#[test]
fn a_write_at_the_leader_takes_one_round_trip() {
    let mut s = Scenario::start(2);
    s.set_round_trip(0, 1, Duration::from_millis(200));
    let (leader, began) = (s.leader(), s.now());
    s.put(leader, "key", "value");
    assert!((200..300).contains(&(s.now() - began).as_millis()));
}

#[test]
fn a_link_that_loses_large_packets_carries_small_writes() {
    let mut s = Scenario::start(2);
    let large = "x".repeat(20_000);
    s.drop_large_packets(0, 1, 1_400);
    s.put(0, "key", "small");
    assert!(s.try_put(0, "key", &large).is_err());
    s.heal();
    s.put(0, "key", &large);
    s.expect(1, "key", &large);
}

#[test]
fn a_full_disk_stops_writes_until_there_is_space() {
    let mut s = Scenario::start(1);
    s.put(0, "key", "value");
    s.fill_disk(0);
    s.until("a write fails", |s| s.try_put(0, "large", &"x".repeat(20_000)).is_err());
    s.heal_disk(0);
    s.put(0, "large", "");
    s.expect(0, "key", "value");
}

#[test]
fn a_write_whose_fsync_fails_is_not_acknowledged() {
    let mut s = Scenario::start(1);
    s.put(0, "key", "value");
    s.wait(seconds(5));
    s.fail_sync(0);
    assert!(s.try_put(0, "other", "").is_err());
    s.expect(0, "key", "value");
}
