//! Checks when members access the backup target: not too soon after a failure, and at the configured
//! intervals when there are no faults.

use quorra_core::backup::{Done, Piece};
use quorra_core::replica::Request;

use super::model::is_heartbeat;
use super::upload::Sender;
use super::{BackupWorld, SECOND, STEP};
use crate::backup_target::Change;
use crate::chance::nanos;
use crate::check::{Rule, Verdict};

/// The shortest pause before a failed task is repeated.
const RETRY_PAUSE: u64 = SECOND / 4;
/// The most failed tasks that one member may have within `RETRY_PAUSE`.
///
/// Four tasks can fail together: a log upload, a full backup, an audit (a check for missing files) and a
/// verification. An explicit request for a backup may repeat all four.
const FAILURES_MAX: usize = 8;
/// How late a task may be, if leadership is transferred when it is due.
const SLACK: u64 = SECOND / 2;
/// A follower tests its access to the target once in this many log upload intervals.
const INTERVALS_PER_PROBE: u64 = 6;
const OBSERVED_MAX: u64 = 8 * SECOND;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Full,
    Heartbeat,
    Failed,
    Other,
}

/// A task that has reached the target.
pub(super) struct Visit {
    cluster: usize,
    seat: usize,
    begun: u64,
    kind: Kind,
}

impl BackupWorld {
    pub(super) fn on_visit(
        &mut self,
        (cluster, sender): (usize, &Sender),
        done: &Done,
        changes: &[Change],
    ) -> Verdict {
        let kind = match changes {
            _ if !done.warnings().is_empty() => Kind::Failed,
            _ if done.stored().as_ref().and_then(Piece::taken).is_some() => Kind::Full,
            [Change::Created(name, _)] if is_heartbeat(name) => Kind::Heartbeat,
            _ => Kind::Other,
        };
        let Sender { seat, begun, .. } = *sender;
        self.visits.push(Visit { cluster, seat, begun, kind });
        if kind != Kind::Failed {
            return Ok(());
        }
        let recent = self.visits.iter().rev().take(100).filter(|it| {
            (it.cluster, it.seat, it.kind) == (cluster, seat, kind)
                && it.begun.abs_diff(begun) < RETRY_PAUSE
        });
        Rule::BackupSchedule.require(recent.count() <= FAILURES_MAX, || {
            format!("c{cluster} m{seat} repeats failed tasks without a pause")
        })
    }

    /// Requests a full backup, transfers leadership, and checks the intervals of the backup tasks that
    /// follow.
    pub(super) fn check_schedule(&mut self) -> Verdict {
        // If no WAL is kept just for the backup (`spool_bytes` is 0), entries can be dropped before their
        // upload. That gap would cause an unscheduled full backup.
        let is_plain = self.settings.policy.spool_bytes > 0
            && self.model.harmed.is_empty()
            && !self.model.has_wrong_clocks;
        let number = self.living().into_iter().find(|it| is_plain && !self.model.has_twin(*it));
        // A member that catches up by a snapshot lacks the last uploaded entry. As the next leader, it would
        // begin a new series with an unscheduled full backup.
        self.wait(OBSERVED_MAX, |world| {
            let mut replicas = number.into_iter().flat_map(|it| world.clusters[it].replicas());
            let first = replicas.next().map(|it| it.raft().commit_index());
            replicas.all(|it| Some(it.raft().commit_index()) == first)
        })?;
        let found = number.and_then(|it| Some((it, self.clusters[it].leader()?)));
        let Some((number, leader)) = found else { return Ok(()) };
        let full_interval = nanos(self.settings.policy.full_interval);
        let log_interval = nanos(self.settings.policy.log_interval);
        let (start, time) = (self.now, OBSERVED_MAX.min(2 * full_interval + SECOND));
        let heir = self.chance.index(self.clusters[number].members.len());
        let transfer = self.chance.between(1, time / STEP / 2);
        self.note(format!("c{number} m{leader} is asked for a full backup, and m{heir} will lead"));
        self.clusters[number].ask(leader, Request::Backup);
        for step in 0..time / STEP {
            if step == transfer {
                let cluster = &mut self.clusters[number];
                let heir = cluster.members[heir].bootstrap.member;
                cluster.ask(leader, Request::TransferLeadership(heir));
            }
            if step % 4 == 0 {
                self.write(number);
            }
            self.pass(STEP)?;
        }
        let times = |is_meant: &dyn Fn(&Visit) -> bool| {
            let visits = self.visits.iter().filter(|it| it.cluster == number && is_meant(it));
            Vec::from_iter(visits.filter_map(|it| it.begun.checked_sub(start)))
        };
        let fulls = times(&|it| it.kind == Kind::Full);
        let is_asked = fulls.first().is_some_and(|first| *first < SLACK);
        Rule::BackupSchedule.require(is_asked, || format!("c{number} ignores the request"))?;
        // A scheduled full backup may have begun just before the requested one.
        let skipped = usize::from(fulls.get(1).is_some_and(|second| *second < SLACK));
        // The new leader repeats a full backup that had not reached the target when it took over.
        let of_old_leader = times(&|it| it.kind == Kind::Full && it.seat == leader);
        let is_repeated = heir != leader
            && of_old_leader.iter().any(|it| it.abs_diff(transfer * STEP) < STEP / 2);
        check_pace("full backups", &fulls[skipped..], (full_interval, time), is_repeated.into())?;
        // The leader writes a heartbeat file once per log interval. Each full backup, and the change of
        // leader, may cause an early one.
        let heartbeats = times(&|it| it.kind == Kind::Heartbeat);
        check_pace("heartbeats", &heartbeats, (log_interval, time), fulls.len() + 1)?;
        for seat in self.clusters[number].seats().filter(|it| ![leader, heir].contains(it)) {
            let probes = times(&|it| it.seat == seat);
            check_pace("probes", &probes, (log_interval * INTERVALS_PER_PROBE, time), 0)?;
        }
        self.trace.count("schedules");
        Ok(())
    }
}

/// Checks that the start `times` of tasks are about `interval` apart until `end`. At most `early` gaps may
/// be too short.
fn check_pace(what: &str, times: &[u64], (interval, end): (u64, u64), early: usize) -> Verdict {
    let gaps = |times: &[u64]| Vec::from_iter(times.windows(2).map(|it| it[1].abs_diff(it[0])));
    let is_late = gaps(&[&[0], times, &[end]].concat()).iter().any(|gap| *gap > interval + SLACK);
    let shortest = interval - SLACK.min(interval / 10);
    let hasty = gaps(times).iter().filter(|gap| **gap < shortest).count();
    Rule::BackupSchedule.require(!is_late && hasty <= early, || {
        format!("{what} are due every {interval} ns, but begin at {times:?} of {end}")
    })
}
