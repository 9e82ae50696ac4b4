//! A cluster without clients and faults comes to rest: it stops writing, and does not spin.
//!
//! A turn is one event-loop iteration. A checkpoint is a Raft snapshot on disk.

use std::collections::BTreeSet;

use quorra_core::identity::MemberId;
use quorra_core::raft::{Index, Term};
use quorra_core::replica::{AutoCompaction, Replica};
use quorra_core::store::command::{Body, Command};

use super::World;
use crate::chance::nanos;
use crate::check::{Rule, Verdict};

/// The time allowed for an idle member's last two writes, in nanoseconds: a WAL record which confirms that
/// the earlier records were synced, and the file that records how far the WAL is durable.
pub(crate) const SETTLING: u64 = 2_300_000_000;
/// How long the cluster is observed after `SETTLING`, in nanoseconds.
pub(crate) const WATCHED: u64 = 1_000_000_000;
/// A write that needs more than this many nanoseconds to finish began while its disk was slow, and delays
/// later writes.
const SLOW_WRITE: u64 = 200_000_000;
/// The most turns that a member may take during `WATCHED`, in addition to those for heartbeats.
const TURNS_MAX: u64 = 400;
/// A member's wall clock drifts if it moves this many nanoseconds against the cluster time during a check.
const DRIFT: u64 = 100_000_000;
/// How often such a member may store that lag during `WATCHED`. It does so for each second of drift.
const LAG_WRITES_MAX: u64 = 2;

/// What a process has done since its start.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Activity {
    pub(super) turns: u64,
    pub(super) disk_batches: u64,
    /// The index of the last checkpoint that it published.
    pub(super) checkpoint: u64,
    /// The index of the last checkpoint that it began to write.
    pub(super) begun_checkpoint: u64,
    /// When the writes that its disk has begun are done.
    pub(super) busy_until: u64,
}

/// A running member at one moment.
pub(crate) struct Sample {
    seat: usize,
    log: (Term, Index),
    activity: Activity,
    /// How far the cluster time is behind the member's wall clock, in nanoseconds.
    lag: i64,
}

/// Samples the members of the cluster. Empty if a member may rightly write without clients, for example to
/// expire a v2 key or to compact automatically.
pub(crate) fn sample(world: &mut impl World) -> Vec<Sample> {
    let Some(leader) = world.leader() else { return Vec::new() };
    let members = world.at(leader).1.replica.map(|it| it.membership().members.clone());
    let mut samples = Vec::new();
    for seat in world.running() {
        let (stage, member) = world.at(seat);
        let is_listed = |it: &&Replica| members.iter().any(|all| all.contains_key(&it.id()));
        let Some(replica) = member.replica.filter(is_listed) else { continue };
        if replica.state().v2().next_deadline().is_some()
            || stage.swarm.knobs.auto_compaction != AutoCompaction::Off
            || member.disk.is_damaged()
            || stage.shared.activity(seat).busy_until > stage.now + SLOW_WRITE
            || stage.versions.is_counting_down()
        {
            return Vec::new();
        }
        let log = (replica.raft().term(), replica.raft().last().index);
        let now = member.clock.read(stage.now);
        let lag = now.wall.0.saturating_sub(replica.time(now).0);
        samples.push(Sample { seat, log, activity: stage.shared.activity(seat), lag });
    }
    samples
}

/// The member that publishes its name and URLs in this entry of a seat's log, if any.
fn publisher(world: &mut impl World, seat: usize, index: Index) -> Option<MemberId> {
    let (stage, member) = world.at(seat);
    let entry =
        stage.consensus.ledger().get(&index).or_else(|| member.replica?.raft().entry(index))?;
    match Command::decode(entry.payload.clone()).ok()?.body {
        Body::Publish { member, .. } => Some(member),
        _ => None,
    }
}

/// Checks that the cluster was idle since `rested`. `settled` was sampled once the cluster had recovered, and
/// `rested` [`SETTLING`] later. Call this another [`WATCHED`] later.
pub(crate) fn check(world: &mut impl World, settled: &[Sample], rested: &[Sample]) -> Verdict {
    let now = sample(world);
    let terms = |samples: &[Sample]| Vec::from_iter(samples.iter().map(|it| (it.seat, it.log.0)));
    if terms(settled) != terms(&now) {
        return Ok(());
    }
    let beats = WATCHED / nanos(world.stage().swarm.knobs.heartbeat_interval) + 1;
    let turns_max = TURNS_MAX + 20 * beats * now.len() as u64;
    for ((settled, rested), Sample { seat, log, activity, lag }) in
        settled.iter().zip(rested).zip(&now)
    {
        // Each member whose first write has timed out repeats it once.
        let [before, since] =
            [(settled.log.1, rested.log.1), (rested.log.1, log.1)].map(|(from, to)| {
                BTreeSet::from_iter(
                    (from.0 + 1..=to.0).filter_map(|it| publisher(world, *seat, Index(it))),
                )
            });
        let allowed = since.difference(&before).count().max(1) as u64;
        Rule::Idle.require(log.1.0 <= rested.log.1.0 + allowed, || {
            format!("the log of m{seat} still grows")
        })?;
        let turns = activity.turns - rested.activity.turns;
        Rule::Idle
            .require(turns <= turns_max, || format!("m{seat} takes {turns} turns a second"))?;
        // Disk writes are allowed if there is a new entry or checkpoint: a checkpoint that failed during the
        // faults is retried much later.
        if settled.log == *log && settled.activity.checkpoint == activity.checkpoint {
            let (stage, member) = world.at(*seat);
            let batches = activity.disk_batches - rested.activity.disk_batches;
            let is_retrying = settled.activity.begun_checkpoint != activity.begun_checkpoint;
            let lag_writes = if settled.lag.abs_diff(*lag) > DRIFT { LAG_WRITES_MAX } else { 0 };
            Rule::Idle.require(batches <= lag_writes || is_retrying, || {
                format!("m{seat} still writes to its disk")
            })?;
            Rule::Idle.require(stage.shared.durability.is_closed(member.id), || {
                format!("no record vouches for the newest entries or vote in the WAL of m{seat}")
            })?;
        }
    }
    Ok(())
}
