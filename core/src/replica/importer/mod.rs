//! The leader's part in a [live import](crate::store::live_import), and what clients may do meanwhile.
//!
//! An import copies a running etcd cluster, the *source*. To finish, it blocks writes at the source (the
//! *fence*), and then enables them here (the *switch*). Afterwards the leader *watches* the source, to notice
//! writes and lease renewals that still happen there.
//!
//! The leader and its *driver* (the server or the simulator, which does the I/O) take turns. The leader
//! reports the applied state in a job, the driver reads from the source and returns the next step, and the
//! leader reports again once that step is applied.

mod beginning;
mod leases;
mod reads;

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use self::leases::SourceLeases;
pub(super) use self::reads::SourceReads;
use super::{Effect, Effects, Failure, Job, JobId, Read, Replica, RequestId, Response, StopReason};
use crate::disk::File;
use crate::format::Level;
use crate::identity::ClusterId;
use crate::raft::{Index, Term};
use crate::store::command::Body;
use crate::store::live_import::{
    Command, Fences, Observation, Phase, Progress, SourceWatch, Step, Users, Witness,
};
use crate::store::v3::{Answer, Hashed, LeaseId};
use crate::time::{Duration, Instant};

/// The ID of the leader's own hash request. It cannot collide, because drivers number their requests from
/// zero.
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
    /// The replicated results of watching the source. None if the import has no ID, as below format level 3.
    pub watch: Option<SourceWatch>,
    /// Present if the driver has asked for it.
    pub inspection: Option<ImportInspection>,
    /// After the switch, the leases whose remaining time should be read from the source.
    pub leases: Vec<LeaseId>,
}

impl ImportReport {
    /// Identifies the fences that the attempts to finish this import have raised at the source.
    #[must_use]
    pub fn fences(&self) -> Fences {
        Fences::new(&self.progress, self.watch.as_ref(), self.cluster.0)
    }
}

/// Details of the applied state that are costly to compute, so a report has them only on the driver's
/// request.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ImportInspection {
    /// Some keys at the report's revision.
    pub sample: Vec<Witness>,
    /// The sum of [`content_hash`](crate::store::v3::Pair::content_hash) over all keys.
    pub keys_hash: u64,
    /// The users and roles.
    pub users: Users,
    /// The last applied entry.
    pub applied: Index,
    /// After [`ImportNext::Checkpoint`], that checkpoint, once it is written and verified.
    pub checkpoint: Option<File>,
}

/// What the driver wants next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ImportNext {
    /// Apply this step.
    Step(Step),
    /// Record why the import does not advance. An empty string clears the problem.
    Problem(String),
    /// A report with the hash.
    Hash,
    /// A new report.
    Report,
    /// A report with an inspection.
    Inspect,
    /// A report with an inspection, and with a checkpoint (a Raft snapshot on disk) that includes this entry.
    Checkpoint(Index),
    /// The copy has caught up with the source, so serve the linearizable reads that wait for this request
    /// number: see [`SourceWatch::reads_wanted`].
    ServeReads(u64),
    /// Record the result of a check of the source.
    Observed(Box<Observation>),
    /// The source has responded. Holds each lease's remaining TTL there in whole seconds, negative if it has
    /// expired.
    Answered(Vec<(LeaseId, i64)>),
}

/// The local state of an import. It exists on members that were started with `--import-from`, and on any
/// leader while an import runs or its source is watched.
#[derive(Default)]
pub(super) struct Importer {
    /// Whether this member has `--import-from`, and so can reach the source. If not, it can only record why
    /// the import does not advance.
    has_driver: bool,
    term: Term,
    stage: Stage,
    leases: SourceLeases,
    /// The last entry that records whether the source answers.
    contact_entry: Index,
    /// When to reevaluate whether the source is reachable.
    contact_due: Option<Instant>,
    /// When this member may next ask the leader to begin the import.
    begin_due: Instant,
}

#[derive(Clone, Copy, Default)]
enum Stage {
    #[default]
    Ready,
    Pausing(Instant),
    /// Waiting for the driver. Holds the step count of the report that it was given.
    Reported(JobId, u64),
    Inspecting(Option<File>),
    Hashing,
    Hashed(Hashed),
    Proposed(Index),
}

impl Importer {
    pub(super) fn deadline(&self) -> Option<Instant> {
        match self.stage {
            Stage::Pausing(until) => Some(until.or_earlier(&[self.contact_due])),
            _ => self.contact_due,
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
}

fn reads_keys(read: &Read) -> bool {
    matches!(read, Read::V3Range { .. } | Read::V3ReadTxn { .. } | Read::LeaseKeys(_))
}

impl Replica {
    /// Enables importing: a cluster without data begins an import, and this member continues one whenever it
    /// leads.
    ///
    /// The driver must perform [`Job::Import`]. Call this before the first step.
    pub fn enable_import(&mut self) {
        self.importer = Some(Importer { has_driver: true, ..Importer::default() });
    }

    /// Whether clients cannot write, because an import is not finished or is about to begin.
    #[must_use]
    pub fn is_importing(&self) -> bool {
        self.state().is_importing() || self.awaits_import()
    }

    /// Whether this member has `--import-from` and the import is finished, but the replicated state needed to
    /// watch the source is missing, as after a restore.
    #[must_use]
    pub fn has_lost_import_watch(&self) -> bool {
        self.importer.as_ref().is_some_and(|importer| importer.has_driver)
            && self.state().live_import().is_some_and(|import| import.phase == Phase::Finished)
            && self.state().source_watch().is_none()
    }

    /// Why an import keeps this member from serving linearizable reads, if it does.
    #[must_use]
    pub fn import_obstacle(&self) -> Option<&'static str> {
        if !self.is_importing() {
            return None;
        }
        let Some(import) = self.state().live_import() else {
            return Some("the import from etcd has not begun");
        };
        match import.phase {
            Phase::Loading => Some("the import from etcd is loading a snapshot"),
            Phase::Releasing => Some("the import from etcd is removing its fence"),
            Phase::Aborted => Some("the import from etcd is aborted"),
            _ if !import.problem.is_empty() => Some("the import from etcd does not advance"),
            _ if self.import_hides_keys() => Some("the import from etcd cannot read its users"),
            Phase::Following | Phase::Finishing | Phase::Finished => None,
        }
    }

    /// Whether clients may not read keys yet, because the copy is incomplete or the source's users are not
    /// known.
    #[must_use]
    pub fn import_hides_keys(&self) -> bool {
        let lacks_users = |watch: &SourceWatch| watch.observed.are_users_unknown;
        self.lacks_imported_keys()
            || self.state().live_import().is_some_and(|it| it.phase == Phase::Loading)
            || self.is_importing() && self.state().source_watch().is_some_and(lacks_users)
    }

    /// Whether a snapshot download is refused during an import.
    ///
    /// This is less strict than [`Self::import_hides_keys`]: `root` may save a complete copy of the source,
    /// because no other copy may be left.
    #[must_use]
    pub fn import_forbids_snapshot(&self) -> bool {
        let state = self.state();
        let lacks_users = state.source_watch().is_some_and(|it| it.observed.are_users_unknown);
        self.lacks_imported_keys()
            || self.is_importing() && lacks_users && !state.v3_auth().is_enabled()
    }

    fn lacks_imported_keys(&self) -> bool {
        self.is_importing()
            && (self.state().live_import().is_none() || self.state().has_partial_import())
    }

    /// Whether the import forbids this read. Keys cannot be read while the copy is incomplete. They cannot be
    /// watched until the import is finished, because it may reload the whole store.
    pub(super) fn import_forbids(&self, read: &Read) -> bool {
        match read {
            _ if !self.is_importing() => false,
            Read::V3Watch { .. } => true,
            _ if !reads_keys(read) => false,
            _ if self.import_hides_keys() => true,
            _ if read.is_linearizable() => self.import_obstacle().is_some(),
            _ => {
                let import = self.state().live_import();
                !import.is_some_and(|it| matches!(it.phase, Phase::Following | Phase::Finishing))
            }
        }
    }

    /// Whether an expired lease must not be revoked yet, because it may have been renewed at the source.
    pub(super) fn holds_imported_lease(&mut self, id: LeaseId) -> bool {
        let (now, state) = (self.now.monotonic, self.machine.state());
        self.importer.as_mut().is_some_and(|importer| importer.leases.holds(id, now, state))
    }

    /// Whether a lease may be renewed at the source without this cluster noticing. If so, recording its
    /// remaining TTL in the log (a lease checkpoint) could make the next leader expire it early.
    pub(super) fn shares_imported_lease(&self, id: LeaseId) -> bool {
        let (now, state) = (self.now.monotonic, self.machine.state());
        match &self.importer {
            Some(importer) => importer.leases.is_shared(id, now, state),
            None => SourceLeases::default().is_shared(id, now, state),
        }
    }

    /// Sends the driver its next report if one is due. `term` is set only while this member is the leader.
    pub(super) fn advance_import(&mut self, term: Option<Term>, effects: &mut Effects) {
        let state = self.machine.state();
        if self.wants_import() && !state.is_unused() {
            return self.stop(StopReason::ImportTooLate, effects);
        }
        if term.is_some() && (state.is_importing() || state.watches_source()) {
            self.importer.get_or_insert_default();
        }
        let Some(importer) = &mut self.importer else { return };
        let Importer { has_driver, begin_due, .. } = *importer;
        if term != Some(importer.term) {
            let term = term.unwrap_or_default();
            *importer = Importer { has_driver, term, begin_due, ..Importer::default() };
        }
        let Some(term) = term else { return self.ask_leader_to_begin(effects) };
        self.record_contact(effects);
        let (Some(importer), state) = (&mut self.importer, self.machine.state()) else { return };
        let is_due = match state.live_import().map(|import| import.phase) {
            None => state.level() >= Level::Three && state.is_unused(),
            Some(Phase::Aborted | Phase::Finished) => state.watches_source(),
            Some(_) => true,
        };
        if !is_due {
            importer.stage = Stage::Ready;
            return;
        }
        let (hash, inspects) = match importer.stage {
            Stage::Ready => (None, false),
            Stage::Inspecting(_) => (None, true),
            Stage::Hashed(hashed) => (Some(hashed), false),
            Stage::Pausing(until) if until <= self.now.monotonic => (None, false),
            Stage::Proposed(index) if index <= self.machine.applied().index => (None, false),
            _ => return,
        };
        let checkpoint = if let Stage::Inspecting(file) = importer.stage { file } else { None };
        let is_finished = !state.is_importing();
        let leases = if is_finished { importer.leases.leases_to_query(state) } else { Vec::new() };
        let (progress, watch) = (state.live_import().cloned(), state.source_watch().cloned());
        let copies = progress
            .as_ref()
            .is_none_or(|it| matches!(it.phase, Phase::Loading | Phase::Following));
        let lacks_id = copies && watch.is_none() && state.level() >= Level::Three;
        let Some(progress) = progress.filter(|_| !lacks_id) else {
            return self.propose_import(Command::Begin(self.new_import_id()), effects);
        };
        let is_short = self.storage.is_short() || self.short_of_memory().next().is_some();
        if copies && is_short || !has_driver {
            return self.record_problem(if has_driver { NO_ROOM } else { NO_FLAGS }, effects);
        }
        let (id, steps) = (self.jobs.next_id(), progress.steps);
        let inspect = || ImportInspection {
            sample: state.import_sample(),
            keys_hash: state.v3().keys_hash(),
            users: Users::of(state.v3_auth()),
            applied: self.machine.applied().index,
            checkpoint,
        };
        let report = ImportReport {
            term,
            cluster: state.membership().cluster,
            progress,
            revision: state.revision(),
            compact_revision: state.v3().compact_revision(),
            auth_revision: state.v3_auth().revision(),
            hash,
            watch,
            inspection: inspects.then(inspect),
            leases,
        };
        effects.push(Effect::Job(id, Job::Import(Box::new(report))));
        self.set_import_stage(Stage::Reported(id, steps));
    }

    /// Records why the driver gets no report.
    fn record_problem(&mut self, problem: &str, effects: &mut Effects) {
        let state = self.machine.state();
        let command = match state.source_watch().filter(|_| state.watches_source()) {
            Some(SourceWatch { observed, .. }) => (observed.unverified != problem).then(|| {
                let unverified = problem.into();
                Command::Observed(Box::new(Observation { unverified, ..observed.clone() }))
            }),
            None => {
                let is_new = state.live_import().is_some_and(|import| import.problem != problem);
                is_new.then(|| Command::Problem(problem.into()))
            }
        };
        match command {
            Some(command) => self.propose_import(command, effects),
            None => self.set_import_stage(Stage::Pausing(self.now.monotonic + PAUSE)),
        }
    }

    /// Records whether the source is reachable. The driver cannot report that, because it may be blocked on
    /// the source.
    fn record_contact(&mut self, effects: &mut Effects) {
        let (Some(importer), state) = (&mut self.importer, self.machine.state()) else { return };
        let now = self.now.monotonic;
        let contact = importer.leases.pass(now, state);
        importer.contact_due = contact.and_then(|_| importer.leases.next_change(now));
        let recorded = state.source_watch().map(|watch| watch.contact);
        let Some(contact) = contact.filter(|_| contact != recorded) else { return };
        importer.contact_due = Some(now + PAUSE);
        if importer.contact_entry > self.machine.applied().index {
            return;
        }
        let (proposals, mut way) = self.way(effects);
        if proposals.propose_now(Body::Import(Box::new(Command::Contact(contact))), &mut way)
            && let Some(importer) = &mut self.importer
        {
            importer.contact_entry = self.raft.last().index;
        }
    }

    fn on_source_answer(&mut self, left: &[(LeaseId, i64)]) {
        let (Some(importer), state) = (&mut self.importer, self.machine.state()) else { return };
        importer.leases.on_answer(left, self.now.monotonic, state);
        importer.stage = Stage::Ready;
        for &(id, seconds) in left {
            if let (Some(ttl), Ok(seconds)) = (state.imported_lease_ttl(id), u64::try_from(seconds))
            {
                // Add a second, because the source rounds the remaining TTL down.
                self.leases.prolong(id, ttl.min(seconds + 1));
            }
        }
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
            ImportNext::Inspect => self.set_import_stage(Stage::Inspecting(None)),
            ImportNext::Checkpoint(index) => {
                let reached = self.storage.checkpoint_reaching(index);
                self.set_import_stage(Stage::Inspecting(reached.map(|it| File::Checkpoint(it.0))));
            }
            ImportNext::ServeReads(number) => {
                self.propose_import(Command::ServeReads(number), effects);
            }
            ImportNext::Observed(seen) => self.propose_import(Command::Observed(seen), effects),
            ImportNext::Answered(left) => self.on_source_answer(&left),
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
