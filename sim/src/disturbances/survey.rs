//! Reads the present disturbances from the network, the disks and the processes of a world.
//!
//! A disturbance, or cause, is a fault or other condition that can explain a timeout, a warning or an
//! election. A survey records those of all members.

use std::time::Duration;

use quorra_core::format::Level;
use quorra_core::raft::Index;
use quorra_core::replica::Replica;
use quorra_core::store::alarm::Kind;

use super::{Cause, Causes, DELAYS, Disturbances, elections};
use crate::chance::nanos;
use crate::check::Verdict;
use crate::check::view::View;
use crate::fleet::{MILLISECOND, SECOND};
use crate::world::{Seat, Stage, World};

/// The time between two surveys. There is also one at the start and the end of each fault.
const INTERVAL: u64 = 50 * MILLISECOND;
/// The highest disk latency and network delay that still count as fast.
const FAST_SYNC: Duration = Duration::from_millis(2);
const FAST_DELAY: Duration = Duration::from_millis(10);
/// With a tiny replication window, a follower's lag or a leader's backlog of this many entries is a disturbance.
const THROTTLED_LAG: u64 = 10;
/// More than any request adds to the store.
const REQUEST_BYTES: u64 = 110_000;
/// The longest time from the cause of an alarm to its entry in the log.
const ALARM_DELAY: u64 = 30 * SECOND;

/// How far a member was when it was last seen.
#[derive(Debug, Default)]
pub(super) struct Progress {
    applied: Index,
    /// How many voters and learners it knew.
    members: (usize, usize),
    /// The cause to record if the member has replication lag at the next survey.
    lag_cause: Option<Cause>,
}

/// Runs a survey if `INTERVAL` has passed since the last one. To be called before each event.
pub(crate) fn survey_if_due(world: &mut impl World) {
    let stage = world.stage();
    if stage.now >= stage.disturbances.surveyed_at + INTERVAL {
        survey(world);
    }
}

/// Records the current disturbances of every member.
pub(crate) fn survey(world: &mut impl World) {
    for seat in 0..world.replicas().count() {
        let mut causes = world.stage().disturbances.of(seat).lasting;
        world.add_causes(seat, &mut causes);
        let (lag, is_outsider) = compare_with_peers(world, seat);
        let (stage, member) = world.at(seat);
        add_environment(&stage, seat, &member, &mut causes);
        // With one append in flight, a follower gets only one batch per fsync and round trip.
        let knobs = &stage.swarm.knobs;
        let is_throttled = (knobs.inflight_messages_max == 1 || knobs.inflight_bytes_max == 1)
            && causes.has(Cause::Latency);
        let uncommitted =
            member.replica.map_or(0, |it| it.raft().last().index.0 - it.raft().commit_index().0);
        causes.add_if(Cause::Weather, is_throttled && lag.max(uncommitted) >= THROTTLED_LAG);
        let all = stage.disturbances;
        if let Some(replica) = member.replica {
            add_state(replica, &mut causes);
            all.add_alarms(stage.now, seat, replica, &mut causes);
        }
        let elections = member.history.and_then(|it| all.elections.get(&it));
        let is_new = member.history.is_some() && stage.now < stage.consensus.led_from();
        causes.add_if(Cause::Outsider, is_outsider && !(is_new && member.founder));
        causes.add_if(Cause::Election, !is_new && elections.is_some_and(|it| it.is_open));
        if elections.is_some_and(|it| it.leader == Some(seat)) {
            all.of(seat).led_until = Some(stage.now);
        }
        let progress = &mut all.of(seat).progress;
        progress.lag_cause.into_iter().for_each(|cause| causes.add_if(cause, lag > 0));
        // A member without a leader has not shown that it has caught up: the peers that are ahead of it may
        // be down.
        let is_leaderless = member.replica.is_some_and(|it| it.raft().leader().is_none());
        let pending = progress.lag_cause.filter(|_| is_leaderless);
        progress.lag_cause = match DELAYS.iter().any(|it| *it != Cause::Weather && causes.has(*it))
        {
            true => Some(Cause::CatchingUp),
            false => pending.or_else(|| causes.has(Cause::Weather).then_some(Cause::Weather)),
        };
        causes.add_if(Cause::Start, is_new);
        causes.iter().for_each(|cause| all.note(stage.now, cause, seat));
    }
    let stage = world.stage();
    stage.disturbances.surveyed_at = stage.now;
}

/// By how many entries a member trails its peers' commit index, and whether it is outside its cluster.
fn compare_with_peers(world: &impl World, seat: usize) -> (u64, bool) {
    let Some((_, Some(own))) = world.replicas().nth(seat) else { return (0, false) };
    let running = world.replicas().filter_map(|(_, replica)| replica);
    let (applied, mut lag, mut is_outsider) =
        (own.status().applied_index, 0, own.member().is_none());
    for peer in running.filter(|it| it.membership().cluster == own.membership().cluster) {
        lag = peer.raft().commit_index().0.saturating_sub(applied.0).max(lag);
        is_outsider |= peer.membership().removed.contains(&own.id());
    }
    (lag, is_outsider)
}

fn add_environment(stage: &Stage<'_>, seat: usize, member: &Seat<'_>, causes: &mut Causes) {
    let (weather, disk) = (&stage.network.weather, &member.disk.condition);
    // At time 0, the initial members are started one after another.
    let is_down = member.replica.is_none() && stage.now > 0;
    causes.add_if(Cause::Down, is_down || stage.shared.is_stopping(seat));
    let paused = member.handicap.as_ref().map_or(0, |it| it.paused);
    causes.add_if(Cause::Pause, paused > stage.disturbances.surveyed_at);
    causes.add_if(Cause::Link, stage.network.hinders(seat));
    causes.add_if(Cause::Link, stage.network.has_delayed_message(stage.now, seat));
    let usual_sync = disk.latency.1.min(stage.swarm.disk_latency.1);
    let is_slow = weather.delay.1.max(usual_sync) > stage.swarm.knobs.election_timeout / 8;
    causes
        .add_if(Cause::Weather, weather.loss > 0 || is_slow || weather.bytes_per_second.is_some());
    causes.add_if(Cause::Latency, weather.delay.1 > FAST_DELAY || usual_sync > FAST_SYNC);
    // A write that began on a slow disk outlasts the fault.
    let longest = stage.swarm.disk_latency.1.max(FAST_SYNC);
    let is_busy = stage.shared.disk_busy_until(seat) > stage.now + nanos(longest);
    causes.add_if(Cause::SlowDisk, disk.latency.1 > longest || is_busy);
    // A member checks a full disk again after a second. A pause or a slow disk delays that check.
    let was_full = stage.disturbances.last(Cause::FullDisk, seat);
    let is_unaware = (causes.has(Cause::Pause) || causes.has(Cause::SlowDisk))
        && was_full.is_some_and(|until| stage.disturbances.surveyed_at <= until + SECOND);
    causes.add_if(Cause::FullDisk, disk.full || is_unaware);
    // A paused member reads a report of its memory use only when it resumes.
    let was_short = stage.disturbances.last(Cause::MemoryLimit, seat);
    let is_unread = was_short.is_some_and(|until| stage.disturbances.surveyed_at <= until);
    causes.add_if(Cause::MemoryLimit, causes.has(Cause::Pause) && is_unread);
    causes.add_if(Cause::FailingDisk, disk.failing || disk.unreadable);
    causes.add_if(Cause::Damage, disk.forgetful || member.disk.is_damaged());
    causes.add_if(Cause::WrongClock, member.clock.is_wrong(stage.now));
    causes.add_if(Cause::Drift, stage.swarm.clock_speed.0 != stage.swarm.clock_speed.1);
}

fn add_state(replica: &Replica, causes: &mut Causes) {
    causes.add_if(Cause::Learner, replica.member().is_some_and(|it| it.is_learner));
    causes.add_if(
        Cause::Restored,
        replica.state().history().is_none() && replica.standing().is_restored(),
    );
    causes.add_if(Cause::OldVersion, replica.levels().supported() < Level::CURRENT);
    causes.add_if(Cause::OldFormat, replica.state().level() < Level::CURRENT);
    causes.add_if(Cause::V3Auth, replica.state().v3_auth().is_enabled());
}

impl Disturbances {
    /// Counts each active alarm as a disturbance, but only if an earlier disturbance explains the alarm.
    fn add_alarms(&self, now: u64, seat: usize, replica: &Replica, causes: &mut Causes) {
        use Cause::{AlarmRequest, CorruptAlarm, Damage, Fork, FullDisk, NoSpaceAlarm, Quota};
        for alarm in replica.state().alarms().iter() {
            let origins = match alarm.kind {
                Kind::NoSpace => [NoSpaceAlarm, AlarmRequest, Quota, FullDisk],
                Kind::Corrupt => [CorruptAlarm, AlarmRequest, Damage, Fork],
            };
            let times = self.records.keys().flat_map(|at| origins.map(|it| self.last(it, *at)));
            let Some(origin) = times.flatten().max() else { continue };
            // A delayed member applies the alarm's entry late, so the time limit counts from the end of that
            // delay.
            let delayed = DELAYS.iter().filter_map(|it| self.last(*it, seat)).max();
            causes.add_if(origins[0], now <= origin.max(delayed.unwrap_or(0)) + ALARM_DELAY);
        }
    }
}

/// Runs after each event-loop iteration of a member.
///
/// Records causes that are too brief for a survey to see, and checks that a new election has a cause.
/// `is_furthest` is true if no member has applied more.
pub(crate) fn after_turn(
    world: &mut impl World,
    seat: usize,
    view: View,
    is_furthest: bool,
) -> Verdict {
    let (stage, member) = world.at(seat);
    let Some(replica) = member.replica else { return Ok(()) };
    let (knobs, record) = (&stage.swarm.knobs, stage.disturbances.of(seat));
    if view.leads {
        record.led_until = Some(stage.now);
    }
    let configuration = replica.raft().configuration();
    let members = (configuration.voters.len(), configuration.learners.len());
    let applied = std::mem::replace(&mut record.progress.applied, view.applied_index);
    let has_changed = std::mem::replace(&mut record.progress.members, members) != members;
    // The first entries add the initial members.
    let is_bootstrap = applied.0 < stage.founders.len() as u64;
    let is_near = |quota| replica.state().v3().bytes() + REQUEST_BYTES >= quota;
    let has_backlog = view.last_index > applied;
    for (cause, holds) in [
        (Cause::Membership, has_changed && is_furthest && !is_bootstrap),
        (Cause::Snapshot, view.base_index > applied || replica.is_installing()),
        (Cause::Quota, knobs.quota_bytes.is_some_and(is_near)),
        (Cause::Backlog, knobs.uncommitted_bytes_max < 1 << 20 && has_backlog),
    ] {
        if holds {
            stage.disturbances.note(stage.now, cause, seat);
        }
    }
    elections::observe(world, seat, view)
}
