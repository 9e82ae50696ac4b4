//! The backup schedule. The leader runs a session, and each follower checks that it could take over. All
//! members retain the WAL that the next upload needs, and report to each other.
//!
//! A *session* is one leader's work on the backup. An *audit* lists the backup target, to find lost files and
//! delete expired ones. The *backup record* is the target and key that the replicated state remembers.
//!
//! The log, full backups, audits and verification are independent jobs, so none holds up another.

mod clock;
mod context;
mod full;
mod log;
mod peers;
mod schedule;
mod session;
mod stall;
mod standby;
mod takeover;
mod upkeep;

use alloc::boxed::Box;
use alloc::string::String;

use bytes::Bytes;

use self::context::{Barrier, Context, Moment};
pub(super) use self::peers::PeerReports;
use self::schedule::Schedule;
use super::clients::reads::{AskedBy, Purpose};
use super::{Effect, Effects, JobId, Message, ReadId, Replica};
use crate::backup::{Done, Fitness, Health, Policy, Report, Safeguards};
use crate::disk::DiskFailure;
use crate::format::Level;
use crate::identity::MemberId;
use crate::limits::BACKUP_STOP_SECONDS;
use crate::raft::Index;
use crate::store::command::Body;
use crate::time::{Duration, Instant, Now, WallTime};

/// A connected member that sends no report for this long is assumed to have no backup target.
const REPORT_PATIENCE: Duration = Duration::from_secs(5);

/// A member's own work on the backup. [`Replica::backup_health`] has the whole cluster's.
#[derive(Clone, Debug, Default)]
pub struct BackupStatus {
    /// Since when this member is the one that backs up.
    pub active_since: Option<WallTime>,
    /// Every write that was acknowledged before this time is in the backup.
    pub complete_until: Option<WallTime>,
    /// When the newest verified full backup was asked for, or was last found to have the present state.
    pub last_full: Option<WallTime>,
    /// Why the last attempt to store the log has failed.
    pub log_failure: Option<String>,
    /// Why the last full backup has failed.
    pub full_failure: Option<String>,
    /// The tasks that have failed since the member started.
    pub failures: u64,
}

impl BackupStatus {
    /// Why the backup is failing, if it is.
    #[must_use]
    pub fn failure(&self) -> Option<&str> {
        self.log_failure.as_deref().or(self.full_failure.as_deref())
    }
}

/// The backup state of a member that has a backup target.
pub(super) struct Backups {
    policy: Policy,
    safeguards: Safeguards,
    barrier: Barrier,
    schedule: Schedule,
    /// The deadline of the final log upload at shutdown.
    stop_by: Option<Instant>,
}

impl Backups {
    /// Makes a full backup due. False unless this member is the one that backs up.
    pub(super) fn hurry(&mut self) -> bool {
        self.schedule.session.as_mut().map(|session| session.hurry(true)).is_some()
    }

    pub(super) fn owns(&self, id: ReadId) -> bool {
        self.schedule.session.as_ref().is_some_and(|session| session.owns_read(id))
    }
}

impl Replica {
    /// Calls [`Self::enable_backups_with`] with the default safeguards.
    pub fn enable_backups(&mut self, policy: Policy) {
        self.enable_backups_with(policy, Safeguards::default());
    }

    /// Makes this member back up while it leads, once the cluster has a [history](crate::history).
    /// The driver must perform [`Job::Backup`](super::Job::Backup). Call it before the first step.
    pub fn enable_backups_with(&mut self, policy: Policy, safeguards: Safeguards) {
        self.storage.keep_for_backup([Index(0)].into_iter(), policy.spool_bytes);
        let (barrier, schedule) = (Barrier::default(), Schedule::default());
        let backups = Backups { policy, safeguards, barrier, schedule, stop_by: None };
        self.backups = Some(Box::new(backups));
    }

    /// None unless backups are enabled.
    #[must_use]
    pub fn backups(&self) -> Option<(&Policy, &BackupStatus)> {
        self.backups.as_ref().map(|backups| (&backups.policy, backups.schedule.status()))
    }

    /// None if neither this member nor any other is known to have had a backup target.
    #[must_use]
    pub fn backup_health(&self) -> Option<Health> {
        let (own, heard, now) = (self.backups.as_deref(), &self.backup_reports, self.now.monotonic);
        let record = self.state().backup_record().filter(|record| !record.target.is_empty());
        if own.is_none() && record.is_none() && heard.reports.is_empty() {
            return None;
        }
        let fitness = |member: MemberId| match (own, heard.reports.get(&member)) {
            (Some(own), _) if member == self.member => own.schedule.fitness.clone(),
            (None, _) if member == self.member => Fitness::NoTarget,
            (_, Some(report)) => report.fitness.clone(),
            _ if self.is_silent_about_backups(member) => Fitness::NoTarget,
            _ => Fitness::Unknown,
        };
        let session =
            own.and_then(|own| Some(own.schedule.session.as_ref()?.progress(now, &own.policy)));
        let reported = || heard.reports.get(&self.raft.leader()?)?.progress.clone();
        let record = record.or_else(|| heard.stored.as_ref().map(|(record, _)| record));
        let target =
            own.map(|own| &own.policy.target).or_else(|| record.map(|record| &record.target));
        Some(Health {
            target: target.cloned().unwrap_or_default(),
            complete: session.as_ref().and_then(|it| it.complete).or_else(|| heard.complete(now)),
            progress: session.or_else(reported),
            members: self.membership().members.keys().map(|id| (*id, fitness(*id))).collect(),
        })
    }

    /// Whether a peer should have sent a report by now if it had a backup target. One that is still joining,
    /// or runs an older version, sends none in any case.
    fn is_silent_about_backups(&self, peer: MemberId) -> bool {
        self.exchanges_backup_reports(peer)
            && self.peers.connected_for(self.now.monotonic, peer, REPORT_PATIENCE)
            && self.state().published_in(peer).is_some()
    }

    fn exchanges_backup_reports(&self, peer: MemberId) -> bool {
        self.levels.supported().min(self.levels.of(peer)) >= Level::Three
            && self.peers.is_connected(peer)
    }

    pub(super) fn backup_deadline(&self) -> Option<Instant> {
        let backups = self.backups.as_ref().filter(|_| self.state().cluster_key().is_some())?;
        let barrier = backups.barrier.deadline().filter(|_| backups.stop_by.is_none());
        Some(backups.schedule.deadline().or_earlier(&[barrier]))
    }

    fn with_backups<T>(
        &mut self,
        effects: &mut Effects,
        work: impl FnOnce(&mut Schedule, &mut Context<'_>) -> T,
    ) -> Option<T> {
        let Self { backups, backup_reports, now, member, machine, storage, jobs, .. } = self;
        let Backups { policy, safeguards, barrier, schedule, stop_by } = backups.as_deref_mut()?;
        let state = Some(machine.state()).filter(|state| state.cluster_key().is_some())?;
        let mut context = Context {
            now: *now,
            member: *member,
            state,
            applied: machine.applied().index,
            policy,
            safeguards,
            peers: backup_reports,
            is_stopping: stop_by.is_some(),
            barrier,
            storage,
            jobs,
            effects,
        };
        Some(work(schedule, &mut context))
    }

    /// Starts what is due.
    pub(super) fn advance_backups(&mut self, effects: &mut Effects) {
        let Some(backups) = &self.backups else { return };
        let term = self.leads_in().filter(|_| !self.is_importing());
        // A follower that is stopping can still be elected, and acknowledge writes.
        if self.stopping_since.is_some() && backups.stop_by.is_none() && term.is_some() {
            self.begin_last_upload();
        }
        let is_stopping = self.backups.as_ref().is_some_and(|it| it.stop_by.is_some());
        let applied = self.machine.applied().index;
        let moment = Moment { now: self.now, time: self.keep_time(), applied };
        let due = self.with_backups(effects, |schedule, context| {
            schedule.advance(term, moment, context);
            let round = if is_stopping { None } else { context.barrier.due(moment) };
            (round, schedule.report(context))
        });
        let (round, report) = due.unwrap_or_default();
        if let Some(number) = round {
            self.reads.gather(self.new_read(AskedBy::Member(self.member, number), Purpose::Backup));
            self.reads.begin_round().into_iter().for_each(|round| self.raft.read_index(round));
        }
        if let Some(report) = report {
            self.send_backup_report(&report, effects);
        }
    }

    /// Sends a report to the peers. The leader also proposes its backup record if the replicated one differs.
    fn send_backup_report(&mut self, report: &Report, effects: &mut Effects) {
        for peer in self.membership().members.keys() {
            if self.exchanges_backup_reports(*peer) {
                effects.push(Effect::Send(*peer, Message::Backup(Box::new(report.clone()))));
            }
        }
        let Some(progress) = &report.progress else { return };
        self.backup_reports.note_progress(self.now.monotonic, progress);
        if let Some((record, _)) = &progress.stored
            && self.state().level() >= Level::Three
            && self.state().backup_record() != Some(record)
            && self.leads_in().is_some()
        {
            let (proposals, mut way) = self.way(effects);
            proposals.propose_now(Body::Backup(Some(Box::new(record.clone()))), &mut way);
        }
    }

    pub(super) fn on_backup_report(&mut self, from: MemberId, report: Report) {
        if let Some(progress) =
            report.progress.as_ref().filter(|_| self.raft.leader() == Some(from))
        {
            self.backup_reports.note_progress(self.now.monotonic, progress);
            if progress.complete.is_some() {
                self.backup_reports.stored_in = self.raft.term();
            }
            let reading = Now { wall: report.now, ..self.now };
            self.backups.iter_mut().for_each(|backups| backups.schedule.clock.follow(reading));
        }
        if self.peers.is_connected(from) {
            let (heard, members) =
                (&mut self.backup_reports, &self.machine.state().membership().members);
            heard.retentions.insert(from, report.retention);
            heard.retentions.retain(|member, _| members.contains_key(member));
            heard.reports.insert(from, report);
        }
    }

    /// The read-index round with this number is confirmed and applied.
    pub(super) fn on_backup_barrier(&mut self, number: u64, effects: &mut Effects) {
        let term = self.leads_in();
        self.with_backups(effects, |schedule, context| schedule.on_barrier(number, term, context));
    }

    pub(super) fn on_backup_read(
        &mut self,
        bytes: Result<Bytes, DiskFailure>,
        effects: &mut Effects,
    ) {
        self.with_backups(effects, |schedule, context| {
            schedule.session.as_mut().map(|session| session.on_read(bytes, context))
        });
    }

    pub(super) fn on_backup_done(&mut self, id: JobId, done: Done, effects: &mut Effects) {
        self.with_backups(effects, |schedule, context| {
            schedule.on_done(id, done.outcome(), context);
        });
    }

    /// Starts the final log upload at shutdown, unless another member is the leader.
    pub(super) fn begin_last_upload(&mut self) {
        let is_needed = self.raft.leader().is_none_or(|leader| leader == self.member)
            && !self.is_frozen
            && self.state().cluster_key().is_some()
            && !(self.is_importing() || self.is_fenced() || self.is_repairing());
        if let Some(backups) = self.backups.as_mut().filter(|_| is_needed) {
            backups.stop_by = Some(self.now.monotonic + Duration::from_secs(BACKUP_STOP_SECONDS));
            backups.barrier.cancel();
            backups.schedule.begin_last_upload(self.raft.term(), self.now);
        }
    }

    /// Until when the shutdown waits for the final upload. None if it need not wait any longer.
    pub(super) fn last_upload_deadline(&self) -> Option<Instant> {
        let backups = self.backups.as_ref()?;
        let deadline = backups.stop_by.filter(|deadline| self.now.monotonic < *deadline)?;
        let is_possible = !backups.schedule.session.as_ref()?.lacks_series();
        (is_possible && self.has_unfinished_upload()).then_some(deadline)
    }

    /// Whether this member has begun the final upload at shutdown, and the backup may still lack its writes.
    /// If that holds when the member exits, the operator must keep its data directory.
    #[must_use]
    pub fn has_unfinished_upload(&self) -> bool {
        let backups = self.backups.as_ref().filter(|it| it.stop_by.is_some());
        let Some(session) = backups.and_then(|it| it.schedule.session.as_ref()) else {
            return false;
        };
        // A successor's first round of uploads includes every entry of the earlier terms. It also takes
        // over the later ones, with which this member would never catch up on a busy cluster.
        let has_successor = self.raft.leader().is_some_and(|leader| leader != self.member)
            && self.backup_reports.stored_in == self.raft.term();
        !has_successor && !session.has_stored(self.machine.applied().index)
    }
}
