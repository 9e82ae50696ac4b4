//! Continuous backup of every cluster in a fleet, and the checks of what reaches the targets.

use std::collections::BTreeMap;
use std::time::Duration;

use quorra_core::backup::{Goal, Piece, Policy, Request, Safeguards, Task, log_piece};
use quorra_core::raft::Index;
use quorra_core::replica::{JobId, JobResult, Replica};

use super::{Event, Fleet, SECOND};
use crate::backup_target::{Change, Pending, Target};
use crate::chance::Chance;
use crate::check::{Rule, Verdict, Violation, derived};
use crate::coverage::{Hazard, Rare};

/// How long a healed cluster may take to complete its backup. A failed checkpoint is retried after 30 s.
pub(crate) const BACKUP_PATIENCE: u64 = 90 * SECOND;

pub(super) struct Backups {
    policy: Policy,
    safeguards: Safeguards,
    targets: BTreeMap<usize, Target>,
    chance: Chance,
}

impl Backups {
    pub(super) fn enable(&self, replica: &mut Replica) {
        replica.enable_backups_with(self.policy.clone(), self.safeguards);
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
        // A spool that overflows is worth a warning.
        self.is_disturbed |= policy.spool_bytes < 1 << 20 || self.swarm.large_values > 0;
        self.backups = Some(Backups { policy, safeguards, targets: BTreeMap::new(), chance });
    }

    pub(crate) fn backs_up(&self) -> bool {
        self.backups.is_some()
    }

    pub(super) fn begin_backup(&mut self, seat: usize, id: JobId, task: Task) {
        let (Some(backups), machine) = (&mut self.backups, &self.machines[seat]) else { return };
        let target = backups.target(machine.flags.backup_target);
        target.failure_rate = if self.troubled && self.is_disturbed { 40 } else { 0 };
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
        let (done, changes) = task.perform(target.client(self.now, &[]));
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

    /// The backup reaches the goal, and its newest point restores what a replay of the log gives.
    pub(crate) fn check_backup(&mut self, seat: usize, goal: Index) -> Verdict {
        Rule::Backup.require(self.is_backed_up(seat, goal), || {
            format!("entry {goal} is never backed up")
        })?;
        let machine = &self.machines[seat];
        let (Some(backups), Some(history)) = (&mut self.backups, machine.history) else {
            return Ok(());
        };
        let target = backups.target(machine.flags.backup_target);
        target.failure_rate = 0;
        let restored = Request::new(Goal::Latest).restore(&mut target.client(self.now, &[]));
        let restored = restored
            .map_err(|error| Rule::Backup.broken(&format!("the restore fails: {error:?}")))?
            .restored;
        let (index, consensus) = (restored.point.index, &self.histories[history]);
        consensus.whole_ledger()?;
        let difference = restored.state.difference(&derived::replay(
            machine.cluster,
            consensus.ledger(),
            index,
        )?);
        Rule::Backup.require(index >= goal && difference.is_none(), || {
            format!("entry {goal} is backed up, and the restore gives entry {index} with the difference {difference:?}")
        })
    }
}
