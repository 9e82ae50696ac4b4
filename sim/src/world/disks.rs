//! Runs the members' disk operations, and handles damaged and lost disks.

use quorra_core::disk::{DiskOp, File, Lane, Ticket};
use quorra_core::replica::Replica;

use super::{Planned, Signal, Step, World, moments};
use crate::chance::nanos;
use crate::check::{Rule, Verdict, Violation, salvage};
use crate::coverage::Rare;
use crate::disk::records::FIRST_OFFSET;
use crate::disk::{Condition, Crash, Damage, Disk};
use crate::faults::Fault;
use crate::member::{self, Standing, StartError};
use crate::options::Plant;

/// A vote is sent within this time after its sync, in nanoseconds.
const VOTE_TIME: u64 = 200_000;

/// A member hands a batch to its disk.
pub(crate) fn submit(world: &mut impl World, seat: usize, batch: (Lane, Ticket, Vec<DiskOp>)) {
    let ((stage, member), (lane, ticket, operations)) = (world.at(seat), batch);
    let step = Step::Submitted { seat, lane, ticket: ticket.0, operations: operations.len() };
    stage.trace.record(stage.now, &step);
    if lane == Lane::Log {
        stage.shared.durability.submitted(member.id, ticket, &operations);
    }
    let activity = &mut stage.shared.seen.entry(seat).or_default().activity;
    activity.disk_batches += 1;
    for operation in &operations {
        match operation {
            DiskOp::Create(File::Checkpoint(index)) => activity.begun_checkpoint = *index,
            DiskOp::Publish(File::Checkpoint(index)) => activity.checkpoint = *index,
            _ => {}
        }
    }
    member.disk.submit(lane, ticket, operations);
    if stage.plant == Some(Plant::AckBeforeSync) && lane == Lane::Log {
        world.signal(seat, Signal::Disk(lane, ticket, None));
    }
    begin_lane(world, seat, lane);
}

fn changes_file(operation: &DiskOp) -> bool {
    matches!(operation, DiskOp::Publish(_) | DiskOp::Remove(_))
}

fn begins_segment(operation: &DiskOp) -> bool {
    matches!(operation, DiskOp::Write { file: File::Segment(_), offset, .. } if *offset <= FIRST_OFFSET)
}

fn begin_lane(world: &mut impl World, seat: usize, lane: Lane) {
    let (stage, member) = world.at(seat);
    let Some(duration) = member.disk.begin(lane).map(|it| nanos(it).max(1)) else { return };
    let moment = match lane {
        _ if member.disk.running(lane).any(changes_file) => Some(Rare::CrashAtFileChange),
        Lane::Log if member.disk.running(lane).any(begins_segment) => {
            Some(Rare::CrashAtSegmentSwitch)
        }
        _ => None,
    };
    let (done, incarnation) = (stage.now + duration, member.incarnation);
    let activity = &mut stage.shared.seen.entry(seat).or_default().activity;
    activity.busy_until = activity.busy_until.max(done);
    world.schedule(done, Planned::LaneDone(seat, incarnation, lane));
    if let Some(moment) = moment {
        // If a crash is planned for this moment, it comes at a random time within twice the batch's duration.
        // So half of the crashes interrupt the batch, and half follow right after it.
        moments::at_moment(world, seat, moment, 2 * duration);
    }
}

pub(super) fn on_lane_done(
    world: &mut impl World,
    seat: usize,
    incarnation: u64,
    lane: Lane,
) -> Verdict {
    let (stage, member) = world.at(seat);
    if member.incarnation != incarnation || member.replica.is_none() {
        return Ok(());
    }
    let is_sampled = member.disk.running(lane).any(changes_file) && stage.chance.per_mille(150);
    let answer = member.disk.finish(lane);
    stage.trace.record(stage.now, &Step::Disk { seat, lane, answer });
    let (ticket, is_synced) =
        (Ticket(answer.ticket), lane == Lane::Log && answer.failure.is_none());
    if lane == Lane::Log && !is_synced {
        stage.shared.durability.failed(member.id);
    }
    let changed = is_synced.then(|| stage.shared.durability.synced(member.id, ticket));
    let changed = changed.unwrap_or_default();
    if changed.tail {
        stage.trace.sometimes(Rare::TailReplaced);
    }
    let is_checked = is_sampled && !member.disk.is_damaged() && !member.disk.may_have_lost();
    if !(is_synced && stage.plant == Some(Plant::AckBeforeSync)) {
        world.signal(seat, Signal::Disk(lane, ticket, answer.failure.map(Into::into)));
    }
    if changed.vote {
        moments::at_moment(world, seat, Rare::CrashAfterVote, VOTE_TIME);
    }
    if is_checked {
        let recovered = recover_copy(world, seat)?;
        world.at(seat).0.shared.durability.check_recovered(&recovered)?;
        let (stage, member) = world.at(seat);
        // Bootstrap synthesizes one entry for each initial member, or two entries after a restore.
        let has_entries = recovered.raft().last().index.0 > stage.founders.len().max(2) as u64;
        // Check that salvage (the recovery of what is intact from damaged files) finds all entries. Skip a
        // disk with a badly written snapshot: salvage cannot know that the snapshot was never installed, so
        // it distrusts the end of the WAL.
        if has_entries && !member.disk.has_miswritten_checkpoint() {
            salvage::check_complete(seat, member.disk, &recovered, stage.consensus.ledger())?;
        }
    }
    begin_lane(world, seat, lane);
    Ok(())
}

fn start_from(
    world: &mut impl World,
    seat: usize,
    mut copy: Disk,
) -> Result<Box<Replica>, StartError> {
    let (stage, member) = world.at(seat);
    let options = member::options(&stage.swarm.knobs, member.id, member.incarnation + 1, 0);
    let founders = if member.founder { stage.founders.to_vec() } else { Vec::new() };
    let bootstrap = Some(member::bootstrap(stage.cluster, member.id, founders));
    let now = member.clock.read(stage.now);
    member::recover(&mut copy, options, (bootstrap, false), now)
}

/// Cuts the newest WAL records off a copy of an intact disk. A start from it must not silently lose them.
/// Only the `mark` file reveals that loss, so this does not hold while a full disk keeps it out of date.
pub(crate) fn check_truncated_copy(world: &mut impl World, seat: usize) -> Verdict {
    let disk = world.at(seat).1.disk;
    let mut copy = disk.platter();
    if disk.is_damaged() || disk.may_have_lost() || disk.has_refused_mark || !copy.truncate_log() {
        return Ok(());
    }
    let Ok(replica) = start_from(world, seat, copy) else { return Ok(()) };
    world.at(seat).0.shared.durability.check_recovered(&replica)
}

/// Recovers a replica from a copy of an intact disk, without any of its unsynced writes.
pub(crate) fn recover_copy(world: &mut impl World, seat: usize) -> Result<Box<Replica>, Violation> {
    let copy = world.at(seat).1.disk.platter();
    let problem = match start_from(world, seat, copy) {
        Ok(replica) if !replica.is_repairing() => return Ok(replica),
        Ok(_) => "it would take its files for damaged".into(),
        Err(error) => error.to_string(),
    };
    Err(Rule::Starts.broken(&format!("m{seat} would not survive a power cut now: {problem}")))
}

/// Damages a disk. Its member may notice at once, at its next start, or never. If the cluster cannot tolerate
/// the loss of this disk, only a snapshot write is lost, which the member can repeat.
pub(super) fn damage(world: &mut impl World, seat: usize) -> bool {
    if !world.can_spare(seat) {
        world.at(seat).1.disk.condition.forgetful = true;
        world.note_fault(seat, || format!("the disk of m{seat} will lose its next snapshot write"));
        return true;
    }
    let damage = Damage::draw(world.stage().chance);
    if damage.is_found_late {
        let is_replicated = is_fully_replicated(world, seat);
        world.crash(seat, Crash::Power);
        world.start_within(seat, 1_000);
        // A zeroed sector in the newest records looks like a torn write. As with an older copy of a data
        // directory, the cluster tolerates that together with other faults only if every other member has the
        // lost entries.
        if !is_replicated && causes_silent_loss(world, seat, damage) {
            return false;
        }
    }
    world.at(seat).1.disk.suffer(damage);
    note_damage(world, seat)
}

/// Whether every member runs, and has synced as much of the log as this one has.
fn is_fully_replicated(world: &impl World, seat: usize) -> bool {
    let Some((_, Some(own))) = world.replicas().nth(seat) else { return false };
    let has_all = |it: &Replica| it.raft().last_durable() >= Some(own.raft().last());
    let mut members = world.replicas().filter(|(standing, _)| *standing == Standing::Member);
    members.all(|(_, replica)| replica.is_some_and(has_all))
}

/// Whether a stopped member would start without a part of its synced log after this damage.
fn causes_silent_loss(world: &mut impl World, seat: usize, damage: Damage) -> bool {
    let mut copy = world.at(seat).1.disk.clone();
    copy.suffer(damage);
    let started = start_from(world, seat, copy.platter());
    started.is_ok_and(|replica| world.stage().shared.durability.has_silent_loss(&replica))
}

/// Damages a member's files so that it must repair itself, and makes it crash up to three times while it
/// does.
pub(super) fn interrupt_repair(world: &mut impl World, seat: usize) {
    if world.can_spare(seat) {
        world.crash(seat, Crash::Power);
        let (stage, member) = world.at(seat);
        member.disk.flip_old_bit();
        member.disk.repair_crashes = stage.chance.between(1, 3);
        note_damage(world, seat);
        world.start_within(seat, 1_000);
    }
}

/// Counts and reports what has just happened to a disk. Returns whether it is damaged.
pub(crate) fn note_damage(world: &mut impl World, seat: usize) -> bool {
    for fault in world.at(seat).1.disk.take_struck() {
        world.stage().trace.strike(fault);
        world.note_fault(seat, || match fault {
            Fault::DeletedLog => format!("the WAL of m{seat} is deleted"),
            Fault::TruncatedLog => format!("the end of the WAL of m{seat} is cut off"),
            _ => format!("a file of m{seat} is damaged: {fault:?}"),
        });
    }
    world.at(seat).1.disk.is_damaged()
}

/// Handles a failed start, which is correct only if a disk fault explains it.
pub(crate) fn on_refusal(world: &mut impl World, seat: usize, refusal: StartError) -> Verdict {
    let (stage, member) = world.at(seat);
    stage.trace.record(stage.now, &Step::Refused { seat, refusal });
    if refusal.passes(member.disk) {
        member.disk.crash(stage.chance.pick(&[Crash::Process, Crash::Power]));
        world.start_within(seat, 1_000);
        return Ok(());
    }
    Rule::Starts.require(member.disk.is_rotten(), || format!("m{seat} cannot start: {refusal}"))?;
    stage.trace.sometimes(Rare::RepairRefused);
    *member.standing = Standing::Wiped;
    empty(world, seat);
    Ok(())
}

/// Destroys a machine and its disk, unless the cluster cannot tolerate that. Returns whether it did so.
pub(crate) fn lose(world: &mut impl World, seat: usize) -> bool {
    if !world.can_spare(seat) {
        return false;
    }
    world.crash(seat, Crash::Power);
    empty(world, seat);
    let (stage, member) = world.at(seat);
    stage.trace.record(stage.now, &Step::Wiped { seat });
    stage.trace.strike(Fault::LostDirectory);
    match stage.plant {
        Some(Plant::WipedReturns) => world.start_within(seat, 1_000),
        _ => *member.standing = Standing::Wiped,
    }
    true
}

/// A machine gets a new disk.
pub(crate) fn empty(world: &mut impl World, seat: usize) {
    let (stage, member) = world.at(seat);
    *member.disk = Disk::new(Condition::good(member.disk.condition.latency), stage.chance.fork());
    world.forget(seat);
}
