//! The leader's part in a [live import](crate::store::live_import), and what clients may do meanwhile.
//!
//! Leader and driver take turns. The leader reports the applied state in a job, the driver reads from
//! the source and returns the next step, and the leader reports again once that is applied.

use alloc::boxed::Box;
use alloc::string::String;

use super::{Effect, Effects, Failure, Job, JobId, Read, Replica, RequestId, Response};
use crate::format::Level;
use crate::identity::ClusterId;
use crate::raft::{Index, Term};
use crate::store::State;
use crate::store::command::Body;
use crate::store::live_import::{Command, Phase, Progress, Step};
use crate::store::v3::{Answer, Hashed};
use crate::time::{Duration, Instant};

/// Names the leader's own request for the hash. Drivers count theirs up from zero.
pub(super) const HASH_REQUEST: RequestId = RequestId(u64::MAX);
/// How long the leader waits when it cannot propose.
const PAUSE: Duration = Duration::from_millis(100);
const NO_ROOM: &str = "a member has reached its memory limit, or the leader's disk is full. Raise \
                       --memory-limit or free disk space, and the import continues";
const NO_FLAGS: &str =
    "the leader was started without --import-from. Restart it with its --import-* flags";

/// What the driver is told before each step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportReport {
    /// The leader's term.
    pub term: Term,
    /// This cluster.
    pub cluster: ClusterId,
    /// The replicated state of the import.
    pub progress: Progress,
    /// The v3 store's revision.
    pub revision: i64,
    /// Its compacted revision, or -1.
    pub compact_revision: i64,
    /// The revision of its users and roles.
    pub auth_revision: u64,
    /// Its HashKV, if the driver has asked for it.
    pub hash: Option<Hashed>,
}

/// What the driver wants next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ImportNext {
    /// To have this step applied.
    Step(Step),
    /// To have it recorded why the import does not advance; empty if it does again.
    Problem(String),
    /// A report with the hash.
    Hash,
    /// A new report.
    Report,
}

/// Exists on members that were started with `--import-from`, and on those that lead an unfinished import.
#[derive(Default)]
pub(super) struct Importer {
    /// Without a driver, the leader can only record why the import does not advance.
    has_driver: bool,
    term: Term,
    stage: Stage,
}

#[derive(Clone, Copy, Default)]
enum Stage {
    #[default]
    Ready,
    Pausing(Instant),
    /// With the number of steps that the driver was told.
    Reported(JobId, u64),
    Hashing,
    Hashed(Hashed),
    Proposed(Index),
}

impl Importer {
    pub(super) fn deadline(&self) -> Option<Instant> {
        match self.stage {
            Stage::Pausing(until) => Some(until),
            _ => None,
        }
    }

    pub(super) fn on_hash(&mut self, outcome: Result<Response, Failure>) {
        self.stage = match (self.stage, outcome) {
            (Stage::Hashing, Ok(Response::V3(Ok(Answer::Hash { hashed, .. })))) => {
                Stage::Hashed(hashed)
            }
            (Stage::Hashing, _) => Stage::Ready,
            (stage, _) => stage,
        };
    }

    /// Whether the state lacks, or is about to lack, its clients' permission to write.
    fn closes(importer: Option<&Self>, state: &State) -> bool {
        state.is_importing() || importer.is_some() && state.is_unused()
    }
}

impl Replica {
    /// Makes an unused cluster import, and this member continue an import when it leads. The driver
    /// must perform [`Job::Import`]. Call it before the first step.
    pub fn enable_import(&mut self) {
        self.importer = Some(Importer { has_driver: true, ..Importer::default() });
    }

    /// Whether clients cannot write, because an import is not finished or is about to begin.
    #[must_use]
    pub fn is_importing(&self) -> bool {
        Importer::closes(self.importer.as_ref(), self.state())
    }

    /// Keys cannot be read while they are incomplete, nor be watched while they may be loaded again.
    pub(super) fn import_forbids(&self, read: &Read) -> bool {
        match read {
            _ if !self.is_importing() => false,
            Read::V3Range { .. } | Read::V3ReadTxn { .. } | Read::LeaseKeys(_) => {
                let import = self.state().live_import();
                !import.is_some_and(|it| matches!(it.phase, Phase::Following | Phase::Finishing))
            }
            Read::V3Watch { .. } => true,
            _ => false,
        }
    }

    /// Reports to the driver if it is its turn. `term` is that in which this member leads.
    pub(super) fn advance_import(&mut self, term: Option<Term>, effects: &mut Effects) {
        if term.is_some() && self.machine.state().is_importing() {
            self.importer.get_or_insert_default();
        }
        let Some(importer) = &mut self.importer else { return };
        let has_driver = importer.has_driver;
        let state = self.machine.state();
        let is_over = state.live_import().is_some_and(|it| it.phase == Phase::Aborted);
        let is_due =
            !is_over && state.level() >= Level::Two && Importer::closes(Some(importer), state);
        if term != Some(importer.term) || !is_due {
            *importer =
                Importer { has_driver, term: term.unwrap_or_default(), stage: Stage::Ready };
        }
        let Some(term) = term.filter(|_| is_due) else { return };
        let hash = match importer.stage {
            Stage::Ready => None,
            Stage::Hashed(hashed) => Some(hashed),
            Stage::Pausing(until) if until <= self.now.monotonic => None,
            Stage::Proposed(index) if index <= self.machine.applied().index => None,
            _ => return,
        };
        let Some(progress) = state.live_import().cloned() else {
            return self.propose_import(Command::Open, effects);
        };
        let is_short = self.storage.is_short() || self.short_of_memory().next().is_some();
        let lacks_room = is_short && matches!(progress.phase, Phase::Loading | Phase::Following);
        if lacks_room || !has_driver {
            let problem = if has_driver { NO_ROOM } else { NO_FLAGS };
            return match progress.problem == problem {
                true => self.set_import_stage(Stage::Pausing(self.now.monotonic + PAUSE)),
                false => self.propose_import(Command::Problem(problem.into()), effects),
            };
        }
        let (id, steps) = (self.jobs.next_id(), progress.steps);
        let report = ImportReport {
            term,
            cluster: state.membership().cluster,
            progress,
            revision: state.revision(),
            compact_revision: state.v3().compact_revision(),
            auth_revision: state.v3_auth().revision(),
            hash,
        };
        effects.push(Effect::Job(id, Job::Import(Box::new(report))));
        self.set_import_stage(Stage::Reported(id, steps));
    }

    pub(super) fn on_import_next(&mut self, id: JobId, next: ImportNext, effects: &mut Effects) {
        let Some(Importer { stage: Stage::Reported(awaited, steps), .. }) = self.importer else {
            return;
        };
        match next {
            _ if awaited != id => {}
            ImportNext::Step(step) => self.propose_import(Command::Step(steps, step), effects),
            ImportNext::Problem(text) => self.propose_import(Command::Problem(text), effects),
            ImportNext::Report => self.set_import_stage(Stage::Ready),
            ImportNext::Hash => {
                self.set_import_stage(Stage::Hashing);
                let outcome = self.machine.state_mut().hash_history(0);
                let settled = self.machine.settle_read(HASH_REQUEST, outcome);
                if let (Some(importer), Some(outcome)) = (&mut self.importer, settled) {
                    importer.on_hash(outcome);
                }
            }
        }
    }

    fn propose_import(&mut self, command: Command, effects: &mut Effects) {
        let (proposals, mut way) = self.way(effects);
        let stage = match proposals.propose_now(Body::Import(Box::new(command)), &mut way) {
            true => Stage::Proposed(self.raft.last().index),
            false => Stage::Pausing(self.now.monotonic + PAUSE),
        };
        self.set_import_stage(stage);
    }

    fn set_import_stage(&mut self, stage: Stage) {
        self.importer.iter_mut().for_each(|importer| importer.stage = stage);
    }
}
