//! Members of different versions.

use format::Level::{One, Two};

use super::*;

/// What two members report after trying to connect. Each has a pair of format levels (versions of the wire
/// format): the one that it uses, and the highest that it supports.
fn meet(levels: [(format::Level, format::Level); 2], removed: &[u64]) -> Vec<String> {
    let mut world = World::new(&[1, 2]);
    for (id, (in_use, supported)) in (1..).zip(levels) {
        world.member(MemberId(id)).set_levels(in_use, supported);
    }
    if !removed.is_empty() {
        let mut members = membership(&[1]);
        members.removed.extend(removed.iter().copied().map(MemberId));
        world.start(1, 1, &members);
        world.member(MemberId(1)).set_levels(levels[0].0, levels[0].1);
    }
    world.run(Duration::from_secs(3));
    world.take_seen()
}

fn has(seen: &[String], start: &str, text: &str) -> bool {
    seen.iter().any(|line| line.starts_with(start) && line.contains(text))
}

#[test]
fn old_and_new_members_connect_without_a_warning_until_the_level_is_raised() {
    assert_eq!(meet([(One, Two), (One, One)], &[]), ["1 up 2 1", "2 up 1 2"]);
}

#[test]
fn a_new_member_that_has_not_applied_the_raise_connects() {
    let seen = meet([(Two, Two), (One, Two)], &[]);
    assert!(has(&seen, "1 up 2", "") && has(&seen, "2 up 1", ""), "{seen:?}");
}

#[test]
fn an_old_member_is_refused_after_the_raise_and_both_sides_say_why() {
    let seen = meet([(Two, Two), (One, One)], &[]);
    assert!(!has(&seen, "1 up", "") && !has(&seen, "2 up", ""), "{seen:?}");
    assert!(has(&seen, "1 warns", "Upgrade that member to Quorra 0.2.0"), "{seen:?}");
    assert!(has(&seen, "2 warns", "the cluster uses format level 2"), "{seen:?}");
}

#[test]
fn an_old_member_learns_of_its_removal_after_the_raise() {
    assert!(has(&meet([(Two, Two), (One, One)], &[2]), "2 removed", ""));
}
