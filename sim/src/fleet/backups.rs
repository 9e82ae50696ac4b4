//! Continuous backup of every cluster in a fleet, and the checks of what reaches the targets.

use std::collections::BTreeMap;
use std::time::Duration;

use quorra_core::backup::{Piece, Policy, Safeguards, Task, log_piece};
use quorra_core::raft::Index;
use quorra_core::replica::{JobId, JobResult, Replica};

use super::restores::Drill;
use super::{Event, Fleet, SECOND};
use crate::backup_target::{Change, Pending, Target};
use crate::chance::Chance;
use crate::check::{Rule, Verdict, Violation};
use crate::coverage::{Hazard, Rare};
use crate::disturbances::Cause;

/// How long a healed cluster may take to complete its backup. A failed checkpoint is retried after 30 s.
pub(crate) const BACKUP_PATIENCE: u64 = 90 * SECOND;

pub(super) struct Backups {
    policy: Policy,
    safeguards: Safeguards,
    targets: BTreeMap<usize, Target>,
    /// While faults strike, targets run full and refuse deletions.
    are_tight: bool,
    chance: Chance,
}

impl Backups {
    pub(super) fn enable(&self, replica: &mut Replica) {
        replica.enable_backups_with(self.policy.clone(), self.safeguards);
    }

    /// Ends the quotas and protections of all targets.
    pub(super) fn relax(&mut self) {
        for target in self.targets.values_mut() {
            (target.quota, target.held, target.protection) = (None, None, 0);
        }
    }

    fn fill(&mut self) {
        for target in self.targets.values_mut() {
            if let Some(series) = target.catalog().series().last() {
                target.fill(series, self.chance.index(2));
            }
        }
    }

    /// Now and then, the targets run full, refuse all deletions, or recover.
    fn vary_limits(&mut self) {
        match self.chance.index(16) {
            0 | 1 => self.fill(),
            2 => self.targets.values_mut().for_each(|it| it.protection = u64::MAX),
            3 | 4 => self.relax(),
            _ => {}
        }
    }

    fn target(&mut self, number: usize) -> &mut Target {
        self.targets.entry(number).or_insert_with(|| Target::new(self.chance.fork()))
    }
}

impl Fleet {
    /// Every member backs up from its next start on.
    pub(crate) fn enable_backups(&mut self) {
        let (mut chance, ms) = (self.chance.fork(), Duration::from_millis);
        let policy = Policy {
            target: "simulated".into(),
            full_interval: ms(chance.pick(&[2_000, 7_000, 3_600_000])),
            log_interval: ms(chance.pick(&[200, 1_000])),
            spool_bytes: chance.pick(&[0, 2_000, 1 << 20]),
            piece_bytes: chance.pick(&[2_000, 1 << 20]),
        };
        let mut safeguards = Safeguards::default();
        let retention = &mut safeguards.retention;
        (retention.window, retention.days, retention.weeks) =
            (ms(chance.pick(&[0, 5_000, 3_600_000])), 0, 0);
        self.backups = Some(Backups {
            policy,
            safeguards,
            targets: BTreeMap::new(),
            are_tight: false,
            chance,
        });
    }

    /// Replaces the drawn interval of full backups, and the window of retention.
    pub(crate) fn set_backup_schedule(&mut self, full_interval: Duration, window: Duration) {
        let backups = self.backups.as_mut().expect("backups are enabled");
        (backups.policy.full_interval, backups.safeguards.retention.window) =
            (full_interval, window);
    }

    /// While faults strike, targets will run full and refuse deletions.
    pub(crate) fn tighten_backup_targets(&mut self) {
        self.backups.iter_mut().for_each(|it| it.are_tight = true);
    }

    /// The same at once, until the faults end.
    pub(crate) fn fill_backup_targets(&mut self) {
        self.backups.iter_mut().for_each(Backups::fill);
    }

    pub(crate) fn backs_up(&self) -> bool {
        self.backups.is_some()
    }

    pub(super) fn begin_backup(&mut self, seat: usize, id: JobId, task: Task) {
        let (Some(backups), machine) = (&mut self.backups, &self.machines[seat]) else { return };
        let may_fail = self.troubled;
        if may_fail || backups.policy.spool_bytes < 1 << 20 || self.swarm.large_values > 0 {
            self.disturbances.note(self.now, Cause::Backup, seat);
        }
        if may_fail && backups.are_tight {
            backups.vary_limits();
        }
        let target = backups.target(machine.flags.backup_target);
        target.failure_rate = if may_fail { 40 } else { 0 };
        let task = Box::new(Pending::new(task, &machine.disk));
        let event = Event::Backup(seat, machine.incarnation, machine.history, id, task);
        self.queue.push(self.now + target.latency(), event);
    }

    /// Performs a task. A log piece that it writes must hold only committed entries.
    pub(super) fn perform_backup(
        &mut self,
        seat: usize,
        history: Option<usize>,
        task: Pending,
    ) -> Result<JobResult, Violation> {
        let backups = self.backups.as_mut().expect("a backup task has begun");
        let target = backups.target(self.machines[seat].flags.backup_target);
        let before = target.quota.and_then(|_| target.last_entry());
        let (done, changes) = task.perform(target.client(self.now, &[]));
        if let Some(before) = before {
            self.trace.count("tasks on a full target");
            // The indexes of two histories cannot be compared.
            let (has_forked, is_kept) =
                (self.histories.has_forked, target.last_entry() >= Some(before));
            Rule::Retention.require_unless(has_forked, is_kept, || {
                format!("m{seat} gives up entry {before} on a full target")
            })?;
        }
        let mut has_uploaded = false;
        for change in changes {
            self.trace.record(self.now, &format!("m{seat}: {change:?}").as_str());
            let (Change::Created(name, _) | Change::Deleted(name)) = &change;
            let Some(piece) = Piece::parse(name) else { continue };
            let Some(object) = target.objects.get(name) else {
                self.trace.sometimes(Rare::BackupPruned);
                continue;
            };
            has_uploaded = true;
            let Some(history) = history.filter(|_| piece.taken().is_none()) else { continue };
            let ledger = self.histories[history].ledger();
            let is_right = log_piece::decode(&piece, &object.bytes).is_ok_and(|(_, entries)| {
                entries.iter().all(|entry| {
                    // The checker of a later history may have missed its first entries.
                    ledger
                        .range(entry.index..)
                        .next()
                        .is_some_and(|(at, it)| *at > entry.index || it == entry)
                })
            });
            Rule::Backup.require(is_right, || {
                format!("{piece} is damaged, or holds an entry that was not committed")
            })?;
        }
        if has_uploaded {
            self.meet(Hazard::Backup);
        }
        Ok(JobResult::Backup(done))
    }

    /// The newest command of this member's cluster, if that must reach the backup.
    pub(crate) fn backup_goal(&self, seat: usize) -> Option<Index> {
        self.backups.as_ref()?;
        if self.histories.has_forked {
            Rule::Backup.excuse();
            return None;
        }
        let ledger = self.histories[self.machines[seat].history?].ledger();
        ledger.values().rfind(|entry| !entry.payload.is_empty()).map(|entry| entry.index)
    }

    pub(crate) fn is_backed_up(&self, seat: usize, goal: Index) -> bool {
        let number = self.machines[seat].flags.backup_target;
        let catalog =
            self.backups.as_ref().and_then(|it| it.targets.get(&number)).map(Target::catalog);
        catalog.is_some_and(|it| it.series().any(|series| it.reaches(series, goal)))
    }

    /// The backup reaches the goal, and restores give the committed state.
    pub(crate) fn check_backup(&mut self, seat: usize, goal: Index) -> Verdict {
        Rule::Backup.require(self.is_backed_up(seat, goal), || {
            format!("entry {goal} is never backed up")
        })?;
        let machine = &self.machines[seat];
        let (Some(backups), Some(history)) = (&mut self.backups, machine.history) else {
            return Ok(());
        };
        let chance = &mut backups.chance.clone();
        let target = backups.target(machine.flags.backup_target);
        target.failure_rate = 0;
        let (cluster, log) = (machine.cluster, &self.histories[history]);
        Drill { target, cluster, log, now: self.now, chance, trace: &mut self.trace }.run(goal)
    }
}
