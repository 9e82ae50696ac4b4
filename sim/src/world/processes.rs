//! The checks and records around a process: at its start, after each turn, and at its end.
//!
//! A turn is one event-loop iteration. A seat is a machine's index. The ledger is the checker's copy of the
//! committed log.

use std::time::Duration;

use quorra_core::raft::{Index, Notice};
use quorra_core::replica::{Options, RecoveryError, Replica, StopReason};

use super::idle::Activity;
use super::{Planned, Signal, Step, World, applied, disks, moments};
use crate::check::{Rule, Verdict, Violation, derived, salvage};
use crate::coverage::Rare;
use crate::disk::{Crash, Disk};
use crate::disturbances::{self, Cause, Need, Scope};
use crate::faults::Fault;
use crate::fleet::SECOND;
use crate::member::{self, Standing, StartError};

/// The time within which a member is expected to sync a membership change, in nanoseconds.
const CHANGE_TIME: u64 = 100_000_000;

/// The faults that explain a peer's protocol error or an unreadable snapshot. A member that has lost data can
/// cause both, until all peers have noticed the loss.
const LOST_DATA: Need<'_> =
    Need { rule: Rule::Protocol, causes: &[(Scope::Any, &[Cause::Damage])], delay: 30 * SECOND };

/// What was observed of a process up to its last turn.
#[derive(Debug, Default)]
pub(super) struct Seen {
    applied: Index,
    /// The newest index whose state hash was compared.
    compared: Option<Index>,
    /// How many voters and learners it knew.
    members: (usize, usize),
    /// It has loaded a snapshot, which was not compared with a replay of the log yet.
    has_loaded: bool,
    /// A loaded snapshot must still be compared with a peer's state, because the ledger is too incomplete for
    /// a replay.
    awaits_peer: bool,
    pub(super) activity: Activity,
    pub(super) is_stopping: bool,
    pub(super) installations: u64,
}

/// Recovers a replica from a member's disk. Returns `None` if the start fails for a legitimate reason.
pub(crate) fn recover(
    world: &mut impl World,
    seat: usize,
    adapt: impl FnOnce(&mut Options),
) -> Result<Option<Box<Replica>>, Violation> {
    let (stage, member) = world.at(seat);
    let mut options =
        member::options(&stage.swarm.knobs, member.id, member.incarnation, stage.chance.bits());
    adapt(&mut options);
    let founders = if member.founder { stage.founders.to_vec() } else { Vec::new() };
    let bootstrap = Some(member::bootstrap(stage.cluster, member.id, founders));
    let now = member.clock.read(stage.now);
    check_recovery(world, seat, false, |disk| {
        member::recover(disk, options, (bootstrap, false), now)
    })
}

/// Runs `recover` on a member's disk, with checks before and after it. Returns `None` if the start fails for
/// a legitimate reason.
pub(crate) fn check_recovery(
    world: &mut impl World,
    seat: usize,
    is_forced: bool,
    recover: impl FnOnce(&mut Disk) -> Result<Box<Replica>, StartError>,
) -> Result<Option<Box<Replica>>, Violation> {
    let (stage, member) = world.at(seat);
    let (id, incarnation, disk) = (member.id, member.incarnation, member.disk);
    stage.trace.name(id, seat);
    let may_fail = stage.troubled && stage.swarm.draws(Fault::FailedSync);
    disk.condition.failing |= may_fail && stage.chance.per_mille(100);
    if disk.is_repairing {
        stage.trace.sometimes(Rare::RepairInterrupted);
    }
    let was_damaged = disk.is_damaged();
    let ledger = stage.consensus.ledger();
    let intact = was_damaged.then(|| salvage::before_start(seat, disk, ledger)).transpose()?;
    let old_log_end = was_damaged.then(|| disk.end_before_damaged_snapshot()).flatten();
    let recovered = recover(disk);
    intact.map_or(Ok(()), |intact| salvage::after_start(seat, disk, intact, ledger))?;
    let mut replica = match recovered {
        Ok(replica) => replica,
        Err(refusal @ StartError::Content(RecoveryError::NotAMember(_))) if is_forced => {
            stage.trace.record(stage.now, &Step::Refused { seat, refusal });
            return Ok(None);
        }
        Err(refusal) => return disks::on_refusal(world, seat, refusal).map(|()| None),
    };
    stage.versions.start(seat, &mut replica);
    let (applied, repairs) = (applied(&replica), replica.is_repairing());
    let last = replica.raft().last().index.0;
    let step = Step::Started { seat, incarnation, applied: applied.0, last, repairs };
    stage.trace.record(stage.now, &step);
    Rule::Starts.require(was_damaged || !repairs, || format!("m{seat} sets intact files aside"))?;
    if repairs {
        Rule::LastCopy.require(stage.shared.dispensable.contains(&id), || {
            format!("m{seat} repairs itself, although the other voters have never been a quorum")
        })?;
    }
    if let Some(last) = old_log_end {
        stage.shared.durability.excuse_snapshot(id, last);
    }
    let may_have_lost = disk.may_have_lost() || is_forced;
    stage.shared.durability.started(&replica, may_have_lost, disk.is_noted())?;
    // An initial member belongs to its cluster from the first entry on, however late it starts.
    let joined = member.history.filter(|_| !member.founder);
    let newest = joined.and_then(|it| stage.shared.applied.get(&it)).map_or(Index(0), |it| *it);
    if is_forced {
        stage.shared.forget(id);
    }
    stage.shared.joined_at.entry(id).or_insert(newest);
    disk.is_repairing = repairs;
    disk.started();
    let has_loaded = disk.checkpoints() > 0;
    if has_loaded {
        stage.trace.sometimes(Rare::StartFromSnapshot);
    }
    stage.shared.seen.insert(seat, Seen { applied, has_loaded, ..Seen::default() });
    Ok(Some(replica))
}

/// The process in a seat has ended.
pub(crate) fn crashed(world: &mut impl World, seat: usize, how: Crash) {
    let (stage, member) = world.at(seat);
    member.disk.crash(how);
    stage.trace.strike_all(member.disk.take_struck());
    stage.trace.record(stage.now, &Step::Crashed { seat, how });
    if let Some(timeline) = &mut stage.trace.timeline {
        timeline.crashed(stage.now, seat, how);
    }
    stage.consensus.ended(member.id);
    if stage.shared.seen.get_mut(&seat).is_some_and(|it| std::mem::take(&mut it.awaits_peer)) {
        Rule::Checkpoint.excuse();
    }
    world.disturb(Cause::Down, seat);
    disturbances::survey(world);
}

/// Checks a member's state against its disk, and against everything observed of any member so far.
pub(crate) fn observe(world: &mut impl World, seat: usize) -> Verdict {
    check_view(world, seat)?;
    let (stage, member) = world.at(seat);
    let Some(replica) = member.replica else { return Ok(()) };
    let view = member::view(replica, Some(applied(replica)));
    let newest = member.history.and_then(|it| stage.shared.applied.get(&it));
    let is_furthest = newest.is_none_or(|it| *it <= view.applied_index);
    if stage.shared.seen.get(&seat).is_some_and(|it| it.awaits_peer)
        && derived::check_against_peer(world, seat)?
    {
        world.at(seat).0.shared.seen.entry(seat).or_default().awaits_peer = false;
    }
    disturbances::after_turn(world, seat, view, is_furthest)
}

fn check_view(world: &mut impl World, seat: usize) -> Verdict {
    let leader = world.leader().map(|it| (it, world.at(it).1.history));
    let (stage, member) = world.at(seat);
    let Some(replica) = member.replica else { return Ok(()) };
    if let Some(timeline) = &mut stage.trace.timeline {
        timeline.runs(stage.now, seat, member.id);
    }
    if let Some(history) = member.history {
        let newest = stage.shared.applied.entry(history).or_default();
        *newest = applied(replica).max(*newest);
    }
    if replica.has_caught_up() && member.history.is_some() {
        stage.shared.check_joined(seat, replica)?;
    }
    let (seen, raft) = (stage.shared.seen.entry(seat).or_default(), replica.raft());
    seen.activity.turns += 1;
    if raft.configuration().voters.len() > 2 || raft.configuration().learners.contains(&member.id) {
        stage.shared.dispensable.insert(member.id);
    }
    let view = member::view(replica, seen.compared);
    let (commit, applied) = (view.commit_index.0, view.applied_index.0);
    let hash = view.state_hash.map_or(0, |(_, hash)| hash);
    let step = Step::Shows { seat, term: view.term.0, leads: view.leads, commit, applied, hash };
    stage.trace.record(stage.now, &step);
    if view.leads && leader.is_some_and(|(it, history)| it != seat && history == member.history) {
        stage.trace.sometimes(Rare::TwoLeaders);
    }
    if member.history.is_some() {
        let fastest_time = Duration::from_nanos(stage.now / 1_000 * stage.swarm.clock_speed.1);
        stage.versions.observe(seat, replica, fastest_time)?;
        stage.consensus.shows(stage.now, member.id, view, |index| raft.entry(index))?;
    } else {
        Rule::SameEntries.excuse();
    }
    let snapshot = Index(member.disk.newest_checkpoint());
    stage.shared.durability.shows(replica, view.applied_index, snapshot)?;
    if view.base_index > seen.applied && view.applied_index >= view.base_index {
        stage.trace.sometimes(Rare::SnapshotInstalled);
        (seen.has_loaded, seen.installations) = (true, seen.installations + 1);
    }
    seen.applied = view.applied_index;
    let Some((compared, _)) = view.state_hash else { return Ok(()) };
    let is_first = seen.compared.replace(compared).is_none();
    stage.consensus.names(member.id, view.applied_index, replica.membership())?;
    derived::check_configuration(replica)?;
    if std::mem::take(&mut seen.has_loaded) {
        if derived::is_replayable(stage.consensus.ledger(), compared) {
            derived::check_state(replica, stage.consensus.ledger())?;
        } else if std::mem::replace(&mut seen.awaits_peer, true) {
            Rule::Checkpoint.excuse();
        }
    }
    let members = (raft.configuration().voters.len(), raft.configuration().learners.len());
    if std::mem::replace(&mut seen.members, members) != members
        && !is_first
        && replica.has_caught_up()
    {
        moments::at_step(world, seat);
        moments::at_moment(world, seat, Rare::CrashAfterMembershipChange, CHANGE_TIME);
    }
    Ok(())
}

/// Checks a member's notice. A report of lost or damaged data must be explained by an injected fault.
pub(crate) fn on_notice(world: &mut impl World, seat: usize, notice: Notice) -> Verdict {
    let (stage, member) = world.at(seat);
    stage.trace.record(stage.now, &Step::Notice { seat, notice });
    let now = stage.now;
    match notice {
        Notice::Role { .. } | Notice::Leader { .. } => moments::at_step(world, seat),
        Notice::TimeForgotten => stage.skew.counts(stage.now),
        Notice::SteppedDown { .. } => stage.trace.sometimes(Rare::SteppedDown),
        Notice::Repaired => {
            stage.trace.sometimes(Rare::Repaired);
            member.disk.end_repair();
        }
        Notice::Incomplete => {
            stage.trace.sometimes(Rare::LossNoticed);
            Rule::Restart.require_unless(
                member.history.is_none(),
                member.disk.has_suffered(),
                || {
                    format!(
                        "m{seat} reports that it has lost entries, but its disk has had no fault"
                    )
                },
            )?;
        }
        Notice::Unreadable { file, reason } => {
            stage.trace.sometimes(Rare::SnapshotRejected);
            let has_cause = member.disk.has_suffered()
                || member.disk.has_failed()
                || disturbances::has_cause(world, (seat, now), &LOST_DATA);
            Rule::Checkpoint.require(has_cause, || {
                format!("m{seat} cannot read its own {file:?} on an intact disk: {reason}")
            })?;
        }
        Notice::Misbehaved { .. } if member.history.is_none() => Rule::Protocol.excuse(),
        Notice::Misbehaved { peer, reason } => {
            disturbances::explain(world, (seat, now), &LOST_DATA, || {
                format!("m{seat} reports that {peer} has broken the peer protocol: {reason}")
            })?;
        }
        _ => {}
    }
    Ok(())
}

/// Sends SIGTERM. The cluster does not count as recovered until the process has exited.
pub(crate) fn ask_to_stop(world: &mut impl World, seat: usize) {
    world.stage().shared.seen.entry(seat).or_default().is_stopping = true;
    world.disturb(Cause::Down, seat);
    world.signal(seat, Signal::Stop);
    moments::at_step(world, seat);
}

/// A member exits of its own accord.
pub(crate) fn on_stop(world: &mut impl World, seat: usize, reason: StopReason) -> Verdict {
    let (stage, member) = world.at(seat);
    stage.trace.record(stage.now, &Step::Stopped { seat, reason });
    match reason {
        StopReason::Removed => {
            *member.standing = Standing::Removed;
            world.crash(seat, Crash::Process);
        }
        StopReason::Disk(..) => {
            let how = stage.chance.pick(&[Crash::Process, Crash::Power]);
            let has_cause = member.disk.has_failed();
            Rule::Recovers
                .require(has_cause, || format!("m{seat} exits, although its disk works"))?;
            world.crash(seat, how);
            world.start_within(seat, 2_000);
        }
        StopReason::Asked => {
            let time = stage.now + 1_000_000;
            world.crash(seat, Crash::Process);
            world.schedule(time, Planned::Start(seat));
        }
        StopReason::Superseded => {
            let text = format!("m{seat} exits as a duplicate, but no other process has its ID");
            return Err(Rule::Protocol.broken(&text));
        }
        StopReason::UnknownCommand(index) => {
            return Err(Rule::FormatLevel.broken(&format!("m{seat} cannot read entry {index}")));
        }
        StopReason::ImportTooLate => unreachable!("only the fleet imports"),
        StopReason::Overruled(index) => {
            let text = format!("m{seat} has committed another entry {index} than its leader");
            return Err(Rule::SameEntries.broken(&text));
        }
    }
    Ok(())
}

/// Compares the state of every running member with a replay of the log, or else with a peer's.
pub(crate) fn check_states(world: &mut impl World) -> Verdict {
    world.running().into_iter().try_for_each(|seat| {
        let (stage, member) = world.at(seat);
        let is_known = |it| derived::is_replayable(stage.consensus.ledger(), applied(it));
        if !member.replica.is_some_and(is_known) && derived::check_against_peer(world, seat)? {
            return Ok(());
        }
        let (stage, member) = world.at(seat);
        member.replica.map_or(Ok(()), |it| derived::check_state(it, stage.consensus.ledger()))
    })
}
