//! Injects faults, each kind at its own mean rate, until the fault phase ends.

use std::time::Duration;

use super::{Planned, Signal, Step, World, disks, processes, slow_disks};
use crate::chance::{SHORT, nanos};
use crate::check::Verdict;
use crate::coverage::Rare;
use crate::describe::Time;
use crate::disk::{Condition, Crash, Disk};
use crate::disturbances::{self, Cause};
use crate::faults::Fault;
use crate::member::Standing;
use crate::network::PARTITIONS;
use crate::rollback::{self, Rollback};
use crate::versions::Operation;

/// The factor by which membership changes are more frequent than their drawn rate.
const MEMBERSHIP_STRIKES: u64 = 4;
/// The moments that [`Fault::BadMoment`] waits for.
const BAD_MOMENTS: [Rare; 4] = [
    Rare::CrashAfterVote,
    Rare::CrashAtSegmentSwitch,
    Rare::CrashAtFileChange,
    Rare::CrashAfterMembershipChange,
];

/// Plans the first strike of each fault that was drawn.
pub(crate) fn begin(world: &mut impl World) {
    for fault in Vec::from_iter(world.stage().swarm.faults.keys().copied()) {
        plan(world, fault);
    }
}

/// Ends the ongoing network, disk, process and memory faults.
pub(crate) fn end(world: &mut impl World) {
    disturbances::survey(world);
    let stage = world.stage();
    stage.trace.record(stage.now, &Step::Phase("the faults end"));
    stage.network.calm();
    stage.shared.bad_moments.clear();
    for seat in 0..world.replicas().count() {
        let (stage, member) = world.at(seat);
        member.disk.condition = Condition::good((Duration::ZERO, Duration::from_millis(2)));
        member.disk.repair_crashes = 0;
        member.handicap.map(std::mem::take);
        if stage.swarm.draws(Fault::MemoryLimit) {
            world.signal(seat, Signal::Memory { is_short: false });
        }
    }
}

fn plan(world: &mut impl World, fault: Fault) {
    let stage = world.stage();
    // Many membership changes fail, and it takes several to make a cluster small.
    let often = if fault == Fault::Membership { MEMBERSHIP_STRIKES } else { 1 };
    let time = stage.now + stage.chance.between(0, 2 * nanos(stage.swarm.faults[&fault]) / often);
    world.schedule(time, Planned::Strike(fault));
}

pub(super) fn on_strike(world: &mut impl World, fault: Fault) {
    if !world.stage().troubled {
        return;
    }
    plan(world, fault);
    strike_any(world, fault);
}

/// Injects a fault once, at a random running member.
pub(crate) fn strike_any(world: &mut impl World, fault: Fault) {
    let running = world.running();
    if running.is_empty() || world.is_staging() {
        return;
    }
    let victim = world.stage().chance.pick(&running);
    strike_at(world, fault, victim, &running);
}

pub(super) fn on_aimed(world: &mut impl World, fault: Fault, victim: usize) {
    let running = world.running();
    if world.stage().troubled && running.contains(&victim) && !world.is_staging() {
        world.stage().trace.count("faults aimed at a step");
        strike_at(world, fault, victim, &running);
    }
}

fn strike_at(world: &mut impl World, fault: Fault, victim: usize, running: &[usize]) {
    let stage = world.stage();
    stage.trace.record(stage.now, &Step::Struck(fault));
    if strike(world, fault, victim, running) {
        world.stage().trace.strike(fault);
    }
    disturbances::survey(world);
}

/// Injects a fault, and returns whether it had an effect. A deferred fault returns false, and is counted when
/// it takes effect.
fn strike(world: &mut impl World, fault: Fault, victim: usize, running: &[usize]) -> bool {
    match fault {
        Fault::Partition => partition(world),
        Fault::SlowLink => slow_down(world, victim),
        Fault::Kill => kill_within(world, victim, 12),
        Fault::Regicide => kill_within(world, world.leader().unwrap_or(victim), 12),
        Fault::PowerCut => {
            let everywhere = world.stage().chance.per_mille(300);
            for seat in running.iter().copied().filter(|seat| everywhere || *seat == victim) {
                world.crash(seat, Crash::Power);
                world.after_a_while(Planned::Start(seat));
            }
        }
        Fault::Pause => {
            let (stage, member) = world.at(victim);
            let end = stage.now + nanos(stage.chance.spell());
            member.handicap.into_iter().for_each(|handicap| handicap.paused = end);
            world.note_fault(victim, || format!("m{victim} is paused until {}", Time(end)));
        }
        Fault::ClockJump | Fault::WrongClock => {
            let (stage, member) = world.at(victim);
            if stage.skew.harm(member.clock, fault, stage.now, stage.chance) {
                world.after_a_while(Planned::ClockRight(victim));
            }
            world.note_fault(victim, || format!("the wall clock of m{victim} goes wrong"));
        }
        Fault::SlowDisk | Fault::FullDisk | Fault::FailedSync | Fault::FailedReads => {
            harm_disk(world, fault, victim);
        }
        Fault::AllDisksSlow => slow_disks::strike(world),
        Fault::MemoryLimit => {
            world.signal(victim, Signal::Memory { is_short: true });
            let end = Time(world.after_a_while(Planned::MemoryFreed(victim)));
            world.note_fault(victim, || format!("m{victim} is at its memory limit until {end}"));
        }
        Fault::Upgrade => {
            let (seat, purpose) = match world.stage().versions.operate(running) {
                Operation::Upgrade(seat) => (seat, "an upgrade"),
                Operation::RollBack(seat) => (seat, "a rollback"),
                Operation::Finalize => return world.finalize_upgrade(victim),
            };
            processes::ask_to_stop(world, seat);
            world.note_fault(seat, || format!("m{seat} is stopped for {purpose}"));
        }
        Fault::BadMoment => {
            let stage = world.stage();
            stage.shared.bad_moments.insert(stage.chance.pick(&BAD_MOMENTS));
            return false;
        }
        Fault::RolledBackDirectory | Fault::EmptiedDirectory => {
            begin_rollback(world, fault, victim);
            return false;
        }
        Fault::RecoveryCrash => {
            let how = world.stage().chance.pick(&[Crash::Process, Crash::Power]);
            world.crash(victim, how);
            let (stage, member) = world.at(victim);
            member.disk.condition.interrupts = true;
            let time = stage.now + nanos(SHORT);
            world.schedule(time, Planned::Start(victim));
            return false;
        }
        Fault::RepairCrash => {
            disks::interrupt_repair(world, victim);
            return false;
        }
        Fault::BitRot => return disks::damage(world, victim),
        _ => return world.strike(fault, victim),
    }
    true
}

fn partition(world: &mut impl World) {
    let (members, places) = (world.replicas().count(), world.places());
    let stage = world.stage();
    let partition = stage.chance.pick(&PARTITIONS);
    stage.network.part(partition, if stage.chance.per_mille(300) { places } else { members });
    stage.trace.record(stage.now, &Step::Parted(partition));
    world.after_a_while(Planned::Heal);
}

fn slow_down(world: &mut impl World, victim: usize) {
    let (members, places) = (world.replicas().count(), world.places());
    let stage = world.stage();
    let (to, extra) = (stage.chance.index(places), stage.chance.spell());
    stage.network.slow_down(victim, to, extra);
    world.after_a_while(Planned::Heal);
    world.note_fault(victim, || {
        let to = if to < members { format!("m{to}") } else { "a client".into() };
        format!("messages from m{victim} to {to} are delayed by {} ms", extra.as_millis())
    });
}

fn harm_disk(world: &mut impl World, fault: Fault, victim: usize) {
    let (stage, member) = world.at(victim);
    member.disk.harm(fault, stage.chance);
    if fault == Fault::FullDisk {
        member.disk.draw_shortage();
    }
    let end = Time(world.after_a_while(Planned::DiskWell(victim)));
    world.note_fault(victim, || match fault {
        Fault::SlowDisk => format!("the disk of m{victim} is slow until {end}"),
        Fault::FullDisk => format!("the disk of m{victim} is full until {end}"),
        Fault::FailedReads => format!("the disk of m{victim} fails reads until {end}"),
        _ => format!("the next fsync of m{victim} will fail"),
    });
}

/// Makes the process crash in its next event-loop iteration, after fewer than `effects` of its outputs.
pub(crate) fn kill_within(world: &mut impl World, victim: usize, effects: usize) {
    let (stage, member) = world.at(victim);
    if let Some(handicap) = member.handicap {
        handicap.dies_after = Some(stage.chance.index(effects));
    }
}

pub(super) fn on_crash(world: &mut impl World, seat: usize, incarnation: u64) {
    let (stage, member) = world.at(seat);
    if stage.troubled && member.incarnation == incarnation {
        let how = stage.chance.pick(&[Crash::Process, Crash::Power]);
        // Short delays let the member return during the election in which it has voted.
        let within = stage.chance.pick(&[2, 20, 3_000]);
        world.crash(seat, how);
        world.start_within(seat, within);
    }
}

fn begin_rollback(world: &mut impl World, fault: Fault, victim: usize) {
    let seat = world.stage().shared.rolled_back.unwrap_or(victim);
    let (stage, member) = world.at(seat);
    let Some(replica) = member.replica else { return };
    if let Some(rollback) = Rollback::begin(fault, seat, (member.disk, replica), stage.founders) {
        world.after_a_while(Planned::Rollback(rollback));
    }
}

/// Prepares to roll a member's data directory back to an older copy: crashes the member, and polls until its
/// peers can tolerate that loss of data. Gives up if the member restarts first.
pub(super) fn on_rollback(world: &mut impl World, mut rollback: Box<Rollback>) -> Verdict {
    let (seat, may_roll_back) = (rollback.seat, world.can_roll_back(rollback.seat));
    let others = world.replicas().enumerate();
    let others = others.filter(|(other, it)| *other != seat && it.0 == Standing::Member);
    let is_within_budget = rollback.is_within_budget(others.map(|(_, (_, replica))| replica));
    let (stage, member) = world.at(seat);
    let is_alone = stage.shared.rolled_back.is_none_or(|first| first == seat);
    let has_started = rollback.ended.is_some_and(|(start, _)| start != member.incarnation);
    if !stage.troubled || !is_alone || has_started {
        return Ok(());
    }
    if is_within_budget {
        return put_back(world, seat, rollback.fault, rollback.copy);
    }
    let next_look = stage.now + rollback::INTERVAL;
    if let Some(replica) = member.replica
        && rollback.has_same_members(replica)
        && may_roll_back
    {
        rollback.end(member.incarnation, replica);
        stage.shared.rolled_back = Some(seat);
        world.crash(seat, Crash::Power);
        world.after_a_while(Planned::Start(seat));
    }
    world.schedule(next_look, Planned::Rollback(rollback));
    Ok(())
}

/// Replaces a stopped member's directory with an older copy, and starts the member.
pub(crate) fn put_back(world: &mut impl World, seat: usize, fault: Fault, copy: Disk) -> Verdict {
    let (stage, member) = world.at(seat);
    stage.trace.strike(fault);
    member.disk.put_back(copy);
    stage.consensus.forgets(member.id);
    stage.trace.record(stage.now, &Step::Struck(fault));
    world.note_fault(seat, || format!("the directory of m{seat} is replaced by an older copy"));
    world.disturb(Cause::Damage, seat);
    world.forget(seat);
    world.start(seat)
}
