//! Continuous backup of every cluster in a fleet, and the checks of what reaches the targets.
//!
//! The fleet is the set of simulated machines. A target stores backups as files called pieces: full backups
//! and runs of log entries. A series is a sequence of pieces without gaps. A history is a group of members
//! that must agree on one Raft log. A restore or a forced start begins another one (a fork).

use std::collections::BTreeMap;
use std::time::Duration;

use quorra_core::backup::{Catalog, Piece, Policy, Safeguards, Series, Task, log_piece};
use quorra_core::format::Level;
use quorra_core::raft::Index;
use quorra_core::replica::{JobId, JobResult, Replica};

use super::restores::{Drill, check_series};
use super::{Event, Fleet, SECOND};
use crate::backup_target::{Change, Key, Object, Pending, Target};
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
    /// The backup encryption keys, which all members have in their key file.
    keys: Vec<Key>,
    /// Whether targets sometimes fill up or refuse deletions while faults strike.
    are_tight: bool,
    chance: Chance,
}

/// A backup task in flight. It records its target and history, because its machine may belong to another
/// cluster by the time the task is performed.
#[derive(Debug)]
pub(super) struct Upload {
    target: usize,
    history: Option<usize>,
    task: Pending,
}

impl Backups {
    pub(super) fn enable(&self, replica: &mut Replica) {
        replica.enable_backups_with(self.policy.clone(), self.safeguards);
    }

    /// Lifts the quotas of all targets, and lets them accept deletions again.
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

    /// At random, fills the targets, makes them refuse all deletions, or lifts both limits.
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
            keys: Vec::new(),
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

    /// Makes targets sometimes fill up or refuse deletions while faults strike.
    pub(crate) fn tighten_backup_targets(&mut self) {
        self.backups.iter_mut().for_each(|it| it.are_tight = true);
    }

    /// Fills every target now, and protects one piece in each from deletion, until the faults end.
    pub(crate) fn fill_backup_targets(&mut self) {
        self.backups.iter_mut().for_each(Backups::fill);
    }

    /// Puts a new key into the key file of all members.
    pub(crate) fn rotate_backup_key(&mut self) {
        self.backups.iter_mut().for_each(|it| it.keys.push(it.keys.len() as Key + 1));
    }

    pub(crate) fn reject_full_backups(&mut self, rejects: bool) {
        self.backups.iter_mut().for_each(|it| it.target(0).rejects_fulls = rejects);
    }

    /// How many series have a backup file in the first target.
    pub(crate) fn backup_series_count(&self) -> usize {
        let target = self.backups.as_ref().and_then(|it| it.targets.get(&0));
        target.map_or(0, |it| it.catalog().series().count())
    }

    /// The newest full backup in the first target.
    pub(crate) fn newest_full_backup(&mut self) -> Option<&mut Object> {
        let objects = self.backups.as_mut()?.target(0).objects.iter_mut();
        let fulls = objects.filter(|(name, _)| name.ends_with(".snap"));
        fulls.map(|(_, object)| object).max_by_key(|it| it.created)
    }

    pub(crate) fn has_full_backup_with_newest_key(&self) -> bool {
        let found = self.backups.as_ref().and_then(|it| it.targets.get(&0).zip(it.keys.last()));
        found.is_some_and(|(target, key)| {
            target.catalog().series().any(|it| target.has_full_with(it, *key))
        })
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
        if target.rejects_fulls {
            self.disturbances.note(self.now, Cause::Backup, seat);
        }
        target.failure_rate = if may_fail { 40 } else { 0 };
        let task = Pending::new(task, &machine.disk);
        let upload = Upload { target: machine.flags.backup_target, history: machine.history, task };
        let event = Event::Backup(seat, machine.incarnation, id, upload.into());
        self.queue.push(self.now + target.latency(), event);
    }

    /// Performs a task. A log piece that it writes must hold only committed entries.
    pub(super) fn perform_backup(
        &mut self,
        seat: usize,
        Upload { target, history, task }: Upload,
    ) -> Result<JobResult, Violation> {
        let backups = self.backups.as_mut().expect("a backup task has begun");
        let keys = backups.keys.clone();
        let target = backups.target(target);
        let before = target.quota.map(|_| target.catalog());
        let (done, changes) = task.perform(target.client(self.now, &keys));
        if let Some(before) = before {
            self.trace.count("tasks on a full target");
            check_newest_points(seat, &before, &target.catalog())?;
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
                    // After a fork, the checker's copy of the log may lack the first entries. Those are not
                    // compared.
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

    /// The index that the backup must reach: that of the newest command of this member's cluster. `None` if
    /// backups are disabled or no command is known.
    pub(crate) fn backup_goal(&self, seat: usize) -> Option<Index> {
        self.backups.as_ref()?;
        if self.histories.has_forked {
            // The checker may lack this history's log, so the member's own log gives the goal.
            let goal = self.machines[seat].replica().and_then(newest_command);
            if goal.is_none() {
                Rule::Backup.excuse();
            }
            return goal;
        }
        let ledger = self.histories[self.machines[seat].history?].ledger();
        ledger.values().rfind(|entry| !entry.payload.is_empty()).map(|entry| entry.index)
    }

    pub(crate) fn is_backed_up(&self, seat: usize, goal: Index) -> bool {
        let number = self.machines[seat].flags.backup_target;
        let catalog =
            self.backups.as_ref().and_then(|it| it.targets.get(&number)).map(Target::catalog);
        let is_own =
            |it: &Series| !self.histories.has_forked || self.backup_series(seat) == Some(*it);
        catalog.is_some_and(|it| it.series().filter(is_own).any(|series| it.reaches(series, goal)))
    }

    /// The series that `quorractl backup status` names at this member. Versions below format level 3
    /// exchange no backup reports, so their leader is asked.
    fn backup_series(&self, seat: usize) -> Option<Series> {
        let mut replica = self.machines[seat].replica()?;
        if replica.levels().supported() < Level::Three {
            let (leader, key) = (replica.raft().leader()?, replica.state().cluster_key());
            let mut running = self.machines.iter().filter_map(|it| it.replica());
            replica = running.find(|it| it.id() == leader && it.state().cluster_key() == key)?;
        }
        replica.backup_health()?.progress?.series
    }

    /// Checks that the backup includes entry `goal`, and that restoring it gives the committed state.
    pub(crate) fn check_backup(&mut self, seat: usize, goal: Index) -> Verdict {
        Rule::Backup.require(self.is_backed_up(seat, goal), || {
            format!("entry {goal} is never backed up")
        })?;
        let (machine, series) = (&self.machines[seat], self.backup_series(seat));
        let Some(backups) = &mut self.backups else { return Ok(()) };
        let (chance, keys) = (&mut backups.chance.clone(), &backups.keys.clone());
        let target = backups.target(machine.flags.backup_target);
        target.failure_rate = 0;
        if self.histories.has_forked
            && let Some((series, replica)) = series.zip(machine.replica())
        {
            return check_series(target.client(self.now, keys), series, goal, replica);
        }
        let Some(history) = machine.history else { return Ok(()) };
        let (cluster, log) = (machine.cluster, &self.histories[history]);
        Drill { target, keys, cluster, log, now: self.now, chance, trace: &mut self.trace }
            .run(goal)
    }
}

/// The last command that a member has applied, if it is still in memory.
fn newest_command(replica: &Replica) -> Option<Index> {
    let applied = (1..=replica.status().applied_index.0).rev();
    let mut entries = applied.map_while(|index| replica.raft().entry(Index(index)));
    entries.find(|entry| !entry.payload.is_empty()).map(|entry| entry.index)
}

/// Checks that a task on a target without free space has kept each history's newest restorable entry.
fn check_newest_points(seat: usize, before: &Catalog, after: &Catalog) -> Verdict {
    let history = |series| before.history(series).or_else(|| after.history(series)).map(|it| it.0);
    let newest = |catalog: &Catalog, like: Series| {
        let own = catalog.series().filter(|series| history(*series) == history(like));
        own.flat_map(|series| catalog.spans(series)).map(|span| span.end.index).max()
    };
    let shortened = before.series().find(|it| newest(after, *it) < newest(before, *it));
    Rule::Retention.require(shortened.is_none(), || {
        format!(
            "on a full target, m{seat} gives up the newest entry in the history of {shortened:?}"
        )
    })
}
