//! A power cut or a full disk at each write of a forced start, a join and a yield.

use quorra_sim::scenario::WriteFault::{self, FullDisk, PowerCut};
use quorra_sim::scenario::{Flag, Scenario};

use crate::histories::forced;
use crate::seconds;

/// Lets the fault strike m1 at the first write after `begin`, then at the second, and so on.
fn at_every_write(fault: WriteFault, begin: fn() -> Scenario, check: impl Fn(&mut Scenario)) {
    for writes in 0.. {
        let mut s = begin();
        s.plan_write_fault(1, writes, fault);
        let end = s.now() + seconds(10);
        s.until("the fault strikes", |s| !s.awaits_write_fault(1) || s.now() >= end);
        if s.awaits_write_fault(1) {
            return assert!(writes > 2, "there are only {writes} writes");
        }
        check(&mut s);
    }
}

/// The cluster has removed m1 while that was down. Then it is the last member with any data.
fn forcing_removed_member() -> Scenario {
    let mut s = Scenario::start(3);
    s.put(1, "key", "value");
    s.kill(1);
    s.retire(&[1]);
    s.restart(1);
    s.wait(seconds(3));
    assert!(s.replica(1).is_none(), "it has exited");
    (0..3).for_each(|at| s.kill(at));
    s.force(1);
    s
}

#[test]
fn an_interrupted_forced_start_takes_full_effect_or_none() {
    for fault in [PowerCut, FullDisk] {
        at_every_write(fault, forcing_removed_member, |s| {
            s.heal_disk(1);
            s.set(1, Flag::ForceNewCluster(false));
            s.restart(1);
            s.until("m1 runs", |s| s.replica(1).is_some());
            if s.replica(1).is_some_and(|it| it.membership().members.len() == 3) {
                s.force(1);
            }
            s.expect(1, "key", "value");
        });
    }
}

fn returning() -> Scenario {
    let mut s = forced();
    s.restart(1);
    s
}

#[test]
fn an_interrupted_join_completes() {
    let joining = || {
        let mut s = returning();
        s.join_history(1);
        s
    };
    for fault in [PowerCut, FullDisk] {
        at_every_write(fault, joining, |s| {
            s.wait(seconds(2));
            s.heal_disk(1);
            s.until("m1 votes", |s| s.votes(1));
            s.expect(1, "key", "forced");
        });
    }
}

#[test]
fn a_member_remembers_that_it_has_yielded() {
    for fault in [PowerCut, FullDisk] {
        at_every_write(fault, returning, |s| {
            s.wait(seconds(4));
            s.kill(0);
            s.power_off(1);
            s.heal_disk(1);
            (1..3).for_each(|at| s.restart(at));
            s.wait(seconds(3));
            (1..3).for_each(|at| s.expect_unavailable(at));
        });
    }
}

#[test]
fn a_quorum_whose_disks_are_full_remembers_that_it_has_yielded() {
    yield_on_full_disks(Scenario::fill_disk);
}

#[test]
fn a_quorum_that_cannot_even_overwrite_a_file_remembers_that_it_has_yielded() {
    yield_on_full_disks(|s, at| {
        s.use_copy_on_write(at);
        s.fill_disk(at);
    });
}

fn yield_on_full_disks(fill: fn(&mut Scenario, usize)) {
    let mut s = forced();
    s.pause(0);
    (1..3).for_each(|at| s.restart(at));
    s.expect(1, "key", "old");
    (1..3).for_each(|at| fill(&mut s, at));
    s.resume(0);
    s.wait(seconds(4));
    (0..3).for_each(|at| s.kill(at));
    (1..3).for_each(|at| s.heal_disk(at));
    (1..3).for_each(|at| s.restart(at));
    s.wait(seconds(5));
    (1..3).for_each(|at| s.expect_unavailable(at));
}
