//! The checks after the faults have ended: what a cluster reports about its backup is true, and what
//! retention promises can be restored.
//!
//! A *history* is what one cluster has committed. A cluster that was started from its data has a *child*
//! history. The *window* is the recent period that `--backup-keep` keeps restorable.

use std::collections::BTreeSet;

use quorra_core::backup::{Fitness, Goal, Progress, Refusal, Request, Series};
use quorra_core::replica::Replica;

use super::model::{Origin, Write};
use super::{BackupWorld, SECOND, STEP};
use crate::chance::nanos;
use crate::check::{Rule, Verdict, Violation};

/// The time allowed to elect a leader, and for that leader to resume the backup and store a full backup.
const TAKEOVER_TIME: u64 = 8 * SECOND;
/// The time allowed to verify one backup file, including the pause after it.
const READ_TIME: u64 = SECOND / 50;

fn is_working(progress: &Progress) -> bool {
    let Progress { log_failure, full_failure, check_failure, prune_failure, .. } = progress;
    [log_failure, full_failure, check_failure, prune_failure].iter().all(|it| it.is_none())
        && !progress.is_lagging
        && progress.series.is_some()
}

impl BackupWorld {
    /// Called while one member has wrong backup flags. Every member must report that some member could not
    /// continue the backup as leader.
    pub(super) fn check_wrong_flags_are_reported(&mut self, number: usize) -> Verdict {
        let reports = |replica: &Replica| {
            let mut members = replica.backup_health().into_iter().flat_map(|it| it.members);
            members.any(|(_, fitness)| !matches!(fitness, Fitness::Ready | Fitness::Unknown))
        };
        if self.clusters[number].members.len() == 1 {
            return Ok(());
        }
        self.pass(TAKEOVER_TIME / 2)?;
        let holds = self.wait(TAKEOVER_TIME, |it| it.clusters[number].replicas().all(reports))?;
        Rule::BackupHealth.require(holds, || format!("c{number} does not report its wrong flags"))
    }

    pub(super) fn check_health(&mut self) -> Verdict {
        for number in self.living() {
            let progress = self.await_verification(number)?;
            if progress.losses.is_empty() {
                self.trace.count("healthy backups");
                self.check_window(number, &progress)?;
                self.check_size(number)?;
            } else {
                self.trace.count("reported losses");
                let has_cause = !self.model.harmed.is_empty()
                    || self.model.has_twin(number)
                    || self.target.lacks_floor;
                Rule::BackupHealth.require(has_cause, || {
                    format!("c{number} reports {:?} of an intact target", progress.losses)
                })?;
            }
            // Even if backup files were lost, the current state must be restorable again by now.
            let revision = self.model.histories[number].revision;
            let series = self.series_or_successor(number, progress.series);
            self.demand(Goal::Latest, series, revision)?;
        }
        (0..4).try_for_each(|_| self.try_any_restore())
    }

    /// The cluster's current series if that has a full backup, and otherwise `series`. Once the cluster has begun
    /// a new series, retention may delete the end of the previous one.
    fn series_or_successor(&self, number: usize, series: Option<Series>) -> Option<Series> {
        let catalog = self.target.catalog();
        let has_full =
            |it: &Series| catalog.files_of(*it).iter().any(|name| name.contains("-full-"));
        let current = self.clusters[number].progress().and_then(|it| it.series);
        current.filter(has_full).or(series)
    }

    /// Waits until two verifications of the backup have finished, because the first may have begun before
    /// this call. A new leader can report two at once, one of them inherited, so this also waits until the
    /// upload of the newest write was due.
    fn await_verification(&mut self, number: usize) -> Result<Progress, Violation> {
        let interval = self.settings.safeguards.verify_interval + self.audit_interval();
        let round = nanos(interval) + self.target.objects.len() as u64 * READ_TIME;
        let verified = |world: &Self| world.clusters[number].progress()?.verified;
        let (before, mut seen) = (verified(self), BTreeSet::new());
        let upload_time = nanos(self.settings.policy.log_interval) + STEP;
        let holds = self.wait(TAKEOVER_TIME + 2 * round, |world| {
            let newest = world.model.histories[number].writes.last();
            seen.extend(verified(world).filter(|time| Some(*time) != before));
            seen.len() >= 2
                && newest.is_none_or(|it| it.committed + upload_time <= world.now)
                && verified(world).is_some()
                && world.clusters[number].progress().is_some_and(|it| is_working(&it))
        })?;
        let progress = self.clusters[number].progress();
        Rule::BackupHealth.require(holds, || format!("c{number} stays at {progress:?}"))?;
        Ok(progress.unwrap_or_default())
    }

    fn audit_interval(&self) -> std::time::Duration {
        self.settings.policy.log_interval * 7
    }

    /// Whether no backup file was lost or damaged, and each history is a child of the previous one that began
    /// after its parent's last upload.
    fn is_plain_succession(&self) -> bool {
        let is_plain = self.model.histories.windows(2).enumerate().all(|(parent, pair)| {
            [Origin::Restored(parent), Origin::Forced(parent)].contains(&pair[1].origin)
                && pair[0].last_stored < pair[1].begun
                && pair[1].knows_origin
        });
        is_plain && self.model.harmed.is_empty()
    }

    /// Restores the oldest write in the window, and some others, by revision and by time.
    fn check_window(&mut self, number: usize, progress: &Progress) -> Verdict {
        let (model, is_plain) = (&self.model, self.is_plain_succession());
        let is_kept = |write: &&Write| {
            // If `.meta` files were lost, a new leader cannot know what the target used to hold.
            let is_known = !model.has_lost_notes() && !model.has_twin(number)
                || write.logged_in == progress.series
                    && !model.has_wrong_clocks
                    && progress.restorable_from.is_some_and(|from| from < write.stamp);
            write.logged_in.is_some() && write.committed + model.window > self.now && is_known
        };
        let histories = if is_plain { &model.histories } else { &model.histories[number..=number] };
        let kept =
            Vec::from_iter(histories.iter().flat_map(|it| &it.writes).filter(is_kept).cloned());
        let revision = model.histories[number].revision;
        if is_plain {
            self.demand(Goal::Latest, None, revision)?;
        }
        if let Some((time, _)) = progress.complete.filter(|_| !self.model.has_wrong_clocks) {
            self.demand(Goal::Time(time), progress.series.filter(|_| !is_plain), revision)?;
        }
        for turn in 0..kept.len().min(4) {
            let write = &kept[if turn == 0 { 0 } else { self.chance.index(kept.len()) }];
            let all = self.model.histories.iter().flat_map(|history| &history.writes);
            let is_unique = all.filter(|other| other.revision == write.revision).count() == 1;
            let series = write.logged_in.filter(|_| !is_plain || !is_unique);
            self.demand(Goal::Revision(write.revision), series, write.revision)?;
            let series = write.logged_in.filter(|_| !is_plain);
            self.demand(Goal::Time(write.stamp), series, write.revision)?;
        }
        Ok(())
    }

    /// Requires a restore of `goal` to include this revision. It may be refused only if the goal is a time
    /// and a clock was wrong, or if it would select a child history without writes.
    fn demand(&mut self, goal: Goal, series: Option<Series>, revision: i64) -> Verdict {
        let mut request = Request::new(goal);
        request.series = series.map(|series| series.to_string());
        let result = self
            .restore(&request, None)?
            .map(|(number, it)| (number, it.restored.state.revision()));
        let holds = match (&result, goal) {
            (Ok((number, found)), Goal::Time(time)) => {
                let mut writes = self.model.histories[*number].all_writes();
                // A write that no log piece has is only in full backups, which keep its time in milliseconds.
                let stamp = |it: &Write| match it.logged_in {
                    Some(_) => it.stamp.0,
                    None => it.stamp.0 - it.stamp.0.rem_euclid(1_000_000),
                };
                let is_late =
                    |it: &Write| (revision..=*found).contains(&it.revision) && stamp(it) > time.0;
                // If a child history's clock is slow, its write can carry a time at which an ancestor history
                // was still running. A restore to that time may then rightly choose the ancestor.
                let mut later =
                    self.model.histories[*number + 1..].iter().flat_map(|it| &it.writes);
                let is_ancestor = self.model.has_wrong_clocks
                    && later.any(|it| (it.revision, it.stamp) == (revision, time));
                is_ancestor || *found >= revision && !writes.any(is_late)
            }
            (Ok((_, found)), _) => *found == revision,
            (Err(refused), _) => match *refused.refusal {
                Refusal::Unused(child, _) => self.model.writers[&child]
                    .iter()
                    .all(|it| self.model.histories[*it].writes.is_empty()),
                _ => matches!(goal, Goal::Time(_)) && self.model.has_wrong_clocks,
            },
        };
        Rule::BackupHealth.require(holds, || {
            format!("{goal:?} in {:?} should give revision {revision}: {result:?}", request.series)
        })
    }

    /// Once a cluster has been idle for longer than its window, only a few files may be left.
    fn check_size(&mut self, number: usize) -> Verdict {
        let period = nanos(self.settings.policy.full_interval + 2 * self.audit_interval());
        let time = self.model.window + period;
        let is_provable = !self.model.has_lost_notes() && !self.model.has_twin(number);
        if time > 20 * SECOND || !is_provable || self.chance.per_mille(500) {
            return Ok(());
        }
        let files = |world: &Self| {
            let catalog = world.target.catalog();
            let own = world.model.writers.iter().filter(|(_, writers)| writers.contains(&number));
            Vec::from_iter(own.flat_map(|(series, _)| catalog.files_of(*series)))
        };
        let days = self.settings.safeguards.retention.days;
        // Retention keeps one full backup per calendar day, and wrong clocks spread backups over more days.
        // To tell the age of such a backup, it also keeps the last heartbeat file (a leader's periodic
        // marker) of each later term.
        let fulls = 3 + days * if self.model.has_wrong_clocks { 12 } else { 1 };
        let term = self.clusters[number].replicas().map(|it| it.raft().term().0).max();
        let most = 12 + 7 * fulls + days * 3 * term.unwrap_or(0) as usize;
        let holds = self.wait(time, |world| {
            let files = files(world);
            files.len() <= most && files.iter().all(|name| !name.contains("-log-"))
        })?;
        Rule::Retention.require(holds, || format!("c{number} still has {:?}", files(self)))
    }
}
