//! Lists the faults and common checks that each simulator workload leaves out. Whatever is not listed here
//! applies to every workload.

use std::time::Duration;

use crate::chance::Chance;
use crate::faults::{Fault, Swarm};
use crate::options::World::{self, Api, Host, Import, Memory, Operator, Requests};

/// Faults that, if the seed enables them, are also injected soon after a long operation begins, such as an
/// import or a restore.
pub(crate) const AIMED: [Fault; 3] = [Fault::FullDisk, Fault::FailedSync, Fault::Pause];

#[derive(Debug)]
enum Excluded {
    Faults(&'static [Fault]),
    FaultsOtherThan(Fault),
    /// The consensus checks, which keep a copy of the Raft log.
    Histories,
    /// Continuous backup.
    Backups,
    /// The checks of the health that `quorractl doctor` reports.
    Doctor,
    /// The members' checks of their own invariants.
    Invariants,
}

const EXCLUSIONS: &[(&[World], Excluded, &str)] = &[
    (
        &[Host, Operator, Import, Requests],
        Excluded::Faults(&[Fault::Figure8]),
        "It needs control over single Raft messages, which the core world has.",
    ),
    (
        &[Operator],
        Excluded::Faults(&[Fault::Membership, Fault::Succession, Fault::Upgrade]),
        "Its operator changes members and versions, with the production procedures.",
    ),
    (
        &[Import, Requests],
        Excluded::Faults(&[
            Fault::Membership,
            Fault::Succession,
            Fault::Upgrade,
            Fault::RepairCrash,
        ]),
        "They can need an operator who replaces members, and the member lists are fixed.",
    ),
    (
        &[Operator],
        Excluded::Faults(&[Fault::BitRot, Fault::RepairCrash]),
        "Its rules demand that a data directory keeps every write that it has applied.",
    ),
    (
        &[Operator, Import],
        Excluded::Faults(&[Fault::RolledBackDirectory, Fault::EmptiedDirectory]),
        "The limits within which they are safe are computed for one fixed cluster.",
    ),
    (
        &[Import],
        Excluded::Faults(&[Fault::MemoryLimit]),
        "It shows as an alarm, and the rules take every alarm for a fence.",
    ),
    (
        &[Api],
        Excluded::FaultsOtherThan(Fault::PowerCut),
        "It checks exactly when timers fire. The requests workload runs its model under faults.",
    ),
    (
        &[Host, Import, Api, Memory],
        Excluded::Doctor,
        "They write keys of their own, and the rules of these workloads must explain every write.",
    ),
    (&[Api], Excluded::Backups, "Its model must explain every log entry."),
    (
        &[Memory],
        Excluded::FaultsOtherThan(Fault::Kill),
        "The allocator counts for the whole thread, so there is only one member.",
    ),
    (&[Memory], Excluded::Backups, "The target would count as the member's memory."),
    (&[Memory], Excluded::Invariants, "Each check reads the whole store, which is large here."),
    (&[Memory], Excluded::Histories, "The checker's log would count as the member's memory."),
];

fn of(workload: World) -> impl Iterator<Item = &'static Excluded> {
    EXCLUSIONS.iter().filter(move |it| it.0.contains(&workload)).map(|it| &it.1)
}

pub(crate) fn allows(workload: World, fault: Fault) -> bool {
    of(workload).all(|excluded| match excluded {
        Excluded::Faults(faults) => !faults.contains(&fault),
        Excluded::FaultsOtherThan(only) => fault == *only,
        _ => true,
    })
}

pub(crate) fn allows_backups(workload: World) -> bool {
    !of(workload).any(|it| matches!(it, Excluded::Backups))
}

pub(crate) fn ignores_histories(workload: World) -> bool {
    of(workload).any(|it| matches!(it, Excluded::Histories))
}

pub(crate) fn skips_invariants(workload: World) -> bool {
    of(workload).any(|it| matches!(it, Excluded::Invariants))
}

/// Chooses faults at rates low enough that an operation of many seconds, such as an import, can progress.
pub(crate) fn draw_sparse_faults(workload: World, swarm: &mut Swarm, chance: &mut Chance) {
    swarm.faults.clear();
    let share = chance.pick(&[0, 100, 100, 200, 200]);
    for fault in Fault::drawn().filter(|it| allows(workload, *it)) {
        let is_favored = AIMED.contains(&fault) || fault == Fault::Partition;
        if chance.per_mille(if is_favored { 4 * share } else { share }) {
            swarm
                .faults
                .insert(fault, chance.time(Duration::from_secs(2), Duration::from_secs(12)));
        }
    }
}

/// A line for each exclusion.
pub(crate) fn describe() -> impl Iterator<Item = String> {
    EXCLUSIONS.iter().map(|(workloads, what, reason)| format!("{workloads:?} {what:?}: {reason}"))
}
