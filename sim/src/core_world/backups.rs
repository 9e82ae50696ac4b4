//! A backup target that is slow and sometimes unreachable, and the check of all that it holds.
//!
//! A task takes effect when it is due, even if its member has crashed or lost its leadership since.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorra_core::backup::{
    self, Catalog, Content, Done, Goal, Hole, Piece, Policy, Retention, Series, Source, Task,
};
use quorra_core::disk::DiskRead;
use quorra_core::plant::Bug;
use quorra_core::raft::{Entry, Index, Term};
use quorra_core::replica::{Input, JobId, JobResult, Replica};
use quorra_core::store::State;

use super::CoreWorld;
use super::event::Event;
use crate::chance::{Chance, nanos};
use crate::check::{Rule, Verdict};
use crate::coverage::Rare;

/// One seed in so many takes backups.
const SEEDS: u64 = 7;
/// How long a healed cluster may take to complete its backup. A leader whose checkpoint was damaged
/// on disk waits 30 s before it takes another one.
const PATIENCE: Duration = Duration::from_secs(30 + 15);

pub(super) struct Backups {
    policy: Policy,
    retention: Retention,
    chance: Chance,
    files: Files,
    /// The target is unreachable until then.
    away_until: u64,
    /// The highest term whose leader has used the target.
    term: Term,
    /// Log pieces that arrived after a later leader had used the target.
    late: Vec<Piece>,
}

/// A task on its way to the target.
#[derive(Debug)]
pub(super) struct Pending {
    task: Task,
    /// The term of the leader that began it.
    term: Term,
    /// The checkpoint, for a full backup.
    content: Option<Bytes>,
}

#[derive(Default)]
struct Files(BTreeMap<String, Bytes>);

impl Source for Files {
    fn read(
        &mut self,
        piece: &Piece,
        take: &mut dyn FnMut(Bytes) -> Result<(), String>,
    ) -> Result<(), String> {
        take(self.0.get(&piece.to_string()).ok_or("it is missing")?.clone())
    }
}

impl Files {
    fn catalog(&self) -> Catalog {
        Catalog::of(self.0.keys().map(String::as_str))
    }

    fn store(&mut self, piece: Piece, bytes: Bytes) -> Result<Done, String> {
        backup::verify(&piece, &mut Self([(piece.to_string(), bytes.clone())].into()))?;
        self.0.insert(piece.to_string(), bytes);
        self.0.extend(piece.taken().map(|_| (piece.marker(), Bytes::new())));
        Ok(Done::Stored(piece))
    }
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
        let retention = Retention { window, days: chance.index(2), weeks: 0 };
        let files = Files::default();
        (seed % SEEDS == 1).then_some(Self {
            policy,
            retention,
            chance,
            files,
            away_until: 0,
            term: Term(0),
            late: Vec::new(),
        })
    }

    pub(super) fn enable(&self, replica: &mut Replica) {
        replica.enable_backups(self.policy.clone());
    }
}

impl CoreWorld {
    /// Takes a task. A checkpoint is opened at once, as a file that stays readable when it is removed.
    pub(super) fn begin_backup(&mut self, seat: usize, id: JobId, task: Task) {
        let (Some(backups), member) = (&mut self.backups, &mut self.members[seat]) else { return };
        let term = member.replica().expect("it has begun the task").status().term;
        let content = match task {
            Task::StoreFull { file, .. } => {
                member.disk.read(DiskRead { file, offset: 0, length: u32::MAX.into() }).ok()
            }
            _ => None,
        };
        if self.troubled && backups.chance.per_mille(30) {
            backups.away_until = self.now + nanos(backups.chance.spell());
        }
        let longest = if self.troubled && backups.chance.per_mille(100) { 3_000 } else { 30 };
        let due =
            self.now + nanos(backups.chance.time(Duration::ZERO, Duration::from_millis(longest)));
        self.queue.push(
            due,
            Event::Backup(seat, member.incarnation, id, Box::new(Pending { task, term, content })),
        );
    }

    pub(super) fn on_backup(
        &mut self,
        seat: usize,
        incarnation: u64,
        id: JobId,
        Pending { task, term, content }: Pending,
    ) -> Verdict {
        let Some(Backups { files, retention, away_until, chance, term: highest, late, .. }) =
            &mut self.backups
        else {
            return Ok(());
        };
        *highest = term.max(*highest);
        let outcome = match task {
            _ if self.troubled && self.now < *away_until => Err("it is away".into()),
            Task::FindTip(cluster) => Ok(Done::Tip(files.catalog().tip(cluster))),
            Task::Audit(series, index) => Ok(Done::Audited(files.catalog().reaches(series, index))),
            Task::StoreLog(piece, bytes) => {
                if term < *highest {
                    late.push(piece);
                } else {
                    let has_full = files.catalog().fulls(piece.series).next().is_some();
                    Rule::Backup.require(has_full, || {
                        format!("m{seat} writes {piece} to a deleted series")
                    })?;
                }
                let done = files.store(piece, bytes);
                Rule::Backup
                    .require(done.is_ok(), || format!("m{seat} writes {piece}: {done:?}"))?;
                done
            }
            Task::StoreFull { series, taken, .. } => {
                let bytes = content.unwrap_or_default();
                let piece =
                    Piece::of_checkpoint(series, taken, &bytes).map_err(|error| error.rule.into());
                piece.and_then(|piece| files.store(piece, bytes))
            }
            Task::Prune(stored) => {
                for name in files.catalog().obsolete(&stored, *retention) {
                    files.0.remove(&name);
                    self.trace.sometimes(Rare::BackupPruned);
                }
                Ok(Done::Pruned)
            }
        };
        let is_lost = self.troubled && chance.per_mille(30);
        let done =
            outcome.and_then(|done| if is_lost { Err("no response".into()) } else { Ok(done) });
        if let Ok(Done::Stored(piece)) = &done {
            check_piece(files, piece, self.consensus.ledger())?;
        }
        let result = JobResult::Backup(done.unwrap_or_else(Done::Failed));
        self.tell(seat, incarnation, |inbox| &mut inbox.disk, Input::Job(id, result));
        Ok(())
    }

    /// The backup of a healed cluster becomes complete, and its restore points are the log's states.
    pub(super) fn check_backups(&mut self) -> Verdict {
        let Some(last) = self.backups.as_ref().and_then(|_| last_command(self.consensus.ledger()))
        else {
            return Ok(());
        };
        let reaches = |world: &Self| {
            let leader = world.members.iter().filter_map(|member| member.replica()?.backups());
            let is_idle = leader.into_iter().any(|(_, status)| status.complete_until.is_some());
            let catalog = world.backups.as_ref().map(|it| it.files.catalog()).unwrap_or_default();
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
        let catalog = backups.files.catalog();
        if catalog.series().count() > 1 {
            self.trace.sometimes(Rare::BackupSeriesRestarted);
        }
        catalog.series().try_for_each(|series| check_series(backups, &catalog, series, ledger))
    }
}

fn last_command(ledger: &BTreeMap<Index, Entry>) -> Option<Index> {
    ledger.values().rfind(|entry| !entry.payload.is_empty()).map(|entry| entry.index)
}

/// A log piece holds only committed entries. So every point in it is right if its series' full backups are.
fn check_piece(files: &Files, piece: &Piece, ledger: &BTreeMap<Index, Entry>) -> Verdict {
    let Ok((_, entries)) = backup::log_piece::decode(piece, &files.0[&piece.to_string()]) else {
        return Ok(());
    };
    let wrong = entries.iter().find(|entry| ledger.get(&entry.index) != Some(entry));
    Rule::Backup
        .require(wrong.is_none(), || format!("{piece} holds an entry that was not committed"))
}

/// Restores the start, the end and a random revision of each range.
fn check_series(
    backups: &mut Backups,
    catalog: &Catalog,
    series: Series,
    ledger: &BTreeMap<Index, Entry>,
) -> Verdict {
    // No leader can prevent a gap beside a former leader's late upload. No restore point is lost by it.
    let borders = |piece: &Piece, hole: &Hole| {
        piece.series == series
            && (piece.end == hole.after || piece.content == Content::Log { after: hole.last })
    };
    let mut holes = catalog.holes(series);
    holes.retain(|hole| !backups.late.iter().any(|piece| borders(piece, hole)));
    Rule::Backup.require(holes.is_empty(), || format!("{series} has lost {holes:?}"))?;
    let mut goals = Vec::from_iter(catalog.fulls(series).next().map(|_| Goal::Latest));
    for span in catalog.spans(series) {
        let range = Vec::from_iter(span.first.end.index.0..=span.end.index.0);
        let middle = Index(backups.chance.pick(&range));
        let revision = |index| Goal::Revision(replay(ledger, index, series).revision());
        goals.extend([span.first.end.index, middle, span.end.index].map(revision));
    }
    for goal in goals {
        let restored = backup::restore(catalog, series, goal, &mut backups.files);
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
