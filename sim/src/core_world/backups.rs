//! Runs a continuous backup in the core world (the simulation of bare replicas) while faults are injected,
//! and checks the files in the backup storage (the "target").
//!
//! A *piece* is a backup file: a full backup or a run of log entries. A *series* is a chain of pieces without
//! gaps.

use std::collections::BTreeMap;
use std::time::Duration;

use quorra_core::backup::{
    self, Catalog, Goal, Piece, Policy, Request, Retention, Safeguards, Series, Task,
};
use quorra_core::plant::Bug;
use quorra_core::raft::{Entry, Index};
use quorra_core::replica::{Input, JobId, JobResult, Replica};
use quorra_core::store::State;

use super::event::Event;
use super::{CoreWorld, Waiting, member};
use crate::backup_target::{Change, Pending, Target};
use crate::chance::{Chance, nanos};
use crate::check::{Rule, Verdict};
use crate::coverage::Rare;
use crate::world::World;

/// One seed in so many takes backups.
const SEEDS: u64 = 7;
/// How long a healed cluster may take to complete its backup. A leader whose checkpoint was damaged
/// on disk waits 30 s before it takes another one.
const PATIENCE: Duration = Duration::from_secs(30 + 15);

pub(super) struct Backups {
    policy: Policy,
    safeguards: Safeguards,
    chance: Chance,
    target: Target,
    /// When a leader may next propose a cluster key (the members' shared secret).
    key_due: u64,
}

impl Backups {
    pub(super) fn of(seed: u64) -> Option<Self> {
        let mut chance = Chance::new(!seed);
        let milliseconds =
            |chance: &mut Chance, choices| Duration::from_millis(chance.pick(choices));
        let policy = Policy {
            target: "simulated".into(),
            full_interval: milliseconds(&mut chance, &[2_000, 7_000, 3_600_000]),
            log_interval: milliseconds(&mut chance, &[200, 1_000]),
            spool_bytes: chance.pick(&[0, 2_000, 1 << 20]),
            piece_bytes: chance.pick(&[100, 1 << 20]),
        };
        let window = milliseconds(&mut chance, &[0, 5_000, 3_600_000]);
        let mut safeguards = Safeguards::default();
        safeguards.retention = Retention { window, days: chance.index(2), weeks: 0 };
        let target = Target::new(chance.fork());
        (seed % SEEDS == 1).then_some(Self { policy, safeguards, chance, target, key_due: 0 })
    }

    pub(super) fn enable(&self, replica: &mut Replica) {
        replica.enable_backups_with(self.policy.clone(), self.safeguards);
    }
}

impl CoreWorld {
    /// Proposes a cluster key if the leader lacks one, because backups do not start without it. In production
    /// the `Host` does this, which the core world does not run.
    pub(super) fn begin_history(&mut self) {
        let Some(seat) = self.backups.as_ref().and_then(|_| self.leader()) else { return };
        if let Some(backups) = self.backups.as_mut().filter(|it| it.key_due <= self.now)
            && let Some(replica) = self.members[seat].replica().filter(|it| it.lacks_key())
        {
            backups.key_due = self.now + nanos(Duration::from_secs(1));
            let request = member::propose_key(replica, &mut backups.chance);
            self.ask(seat, request, Waiting::Nemesis);
        }
    }

    pub(super) fn begin_backup(&mut self, seat: usize, id: JobId, task: Task) {
        let (Some(backups), member) = (&mut self.backups, &self.members[seat]) else { return };
        backups.target.failure_rate = if self.troubled { 40 } else { 0 };
        let task = Box::new(Pending::new(task, &member.disk));
        let due = self.now + backups.target.latency();
        self.queue.push(due, Event::Backup(seat, member.incarnation, id, task));
    }

    pub(super) fn on_backup(
        &mut self,
        seat: usize,
        incarnation: u64,
        id: JobId,
        task: Pending,
    ) -> Verdict {
        let Some(Backups { target, .. }) = &mut self.backups else { return Ok(()) };
        let (done, changes) = task.perform(target.client(self.now, &[]));
        for change in changes {
            self.trace.record(self.now, &format!("m{seat}: {change:?}").as_str());
            match change {
                Change::Created(name, _) => check_piece(target, &name, self.consensus.ledger())?,
                Change::Deleted(name) if Piece::parse(&name).is_some() => {
                    self.trace.sometimes(Rare::BackupPruned);
                }
                Change::Deleted(_) => {}
            }
        }
        let result = JobResult::Backup(done);
        self.tell(seat, incarnation, |inbox| &mut inbox.disk, Input::Job(id, result));
        Ok(())
    }

    /// Checks that the backup catches up after the faults end, and that its restore points match the log.
    pub(super) fn check_backups(&mut self) -> Verdict {
        let Some(last) = self.backups.as_ref().and_then(|_| last_command(self.consensus.ledger()))
        else {
            return Ok(());
        };
        let reaches = |world: &Self| {
            let leader = world.members.iter().filter_map(|member| member.replica()?.backups());
            let is_idle = leader.into_iter().any(|(_, status)| status.complete_until.is_some());
            let catalog = world.backups.as_ref().map(|it| it.target.catalog()).unwrap_or_default();
            is_idle && catalog.series().any(|series| catalog.reaches(series, last))
        };
        let end = self.now + nanos(PATIENCE);
        while !reaches(self) && self.now < end {
            let next = self.now + 100_000_000;
            self.run_until(|world| world.now >= next)?;
        }
        Rule::Backup.require(reaches(self), || format!("entry {last} is never backed up"))?;
        let (Some(backups), ledger) = (&mut self.backups, self.consensus.ledger()) else {
            return Ok(());
        };
        backups.target.failure_rate = 0;
        let catalog = backups.target.catalog();
        if catalog.series().count() > 1 {
            self.trace.sometimes(Rare::BackupSeriesRestarted);
        }
        catalog.series().try_for_each(|series| check_series(backups, &catalog, series, ledger))
    }
}

fn last_command(ledger: &BTreeMap<Index, Entry>) -> Option<Index> {
    ledger.values().rfind(|entry| !entry.payload.is_empty()).map(|entry| entry.index)
}

/// Checks that a log piece holds only committed entries. A restore to any of them is then correct, provided
/// that the full backup before it is.
fn check_piece(target: &Target, name: &str, ledger: &BTreeMap<Index, Entry>) -> Verdict {
    let Some(piece) = Piece::parse(name).filter(|piece| piece.taken().is_none()) else {
        return Ok(());
    };
    let decoded = target.objects.get(name).map(|it| backup::log_piece::decode(&piece, &it.bytes));
    let Some(Ok((_, entries))) = decoded else {
        return Err(Rule::Backup.broken(&format!("{piece} is written damaged")));
    };
    let wrong = entries.iter().find(|entry| ledger.get(&entry.index) != Some(entry));
    Rule::Backup
        .require(wrong.is_none(), || format!("{piece} holds an entry that was not committed"))
}

/// Restores the start, the end and a random revision of each restorable range of a series, and compares each
/// with a replay of the log.
fn check_series(
    backups: &mut Backups,
    catalog: &Catalog,
    series: Series,
    ledger: &BTreeMap<Index, Entry>,
) -> Verdict {
    let losses = catalog.losses(series);
    Rule::Backup.require(losses.is_empty(), || format!("{series} has lost {losses:?}"))?;
    let mut goals = vec![Goal::Latest];
    for span in catalog.spans(series) {
        let range = Vec::from_iter(span.first.end.index.0..=span.end.index.0);
        let middle = Index(backups.chance.pick(&range));
        let revision = |index| Goal::Revision(replay(ledger, index, series).revision());
        goals.extend([span.first.end.index, middle, span.end.index].map(revision));
    }
    for goal in goals {
        let restored =
            Request::new(goal).restore(&mut backups.target.client(0, &[])).map(|it| it.restored);
        let restored = restored
            .map_err(|error| Rule::Backup.broken(&format!("{goal:?} of {series}: {error:?}")))?;
        let index = restored.point.index;
        let difference = restored.state.difference(&replay(ledger, index, series));
        Rule::Backup.require(difference.is_none() || Bug::DivergentApply.is_planted(), || {
            format!(
                "entry {index} of {series} differs from a replay of the log in its {difference:?}"
            )
        })?;
    }
    Ok(())
}

fn replay(ledger: &BTreeMap<Index, Entry>, last: Index, series: Series) -> State {
    let mut state = State::new(1_000);
    state.found_cluster(series.cluster);
    for (_, entry) in ledger.range(..=last) {
        state.apply(entry).expect("a member has applied it");
        state.finish_work();
    }
    state
}
