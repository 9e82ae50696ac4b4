//! From a data directory to a running replica.
//!
//! A *checkpoint* is a Raft snapshot on disk. The `origin` file records whether the member bootstrapped or
//! joined its cluster. The `mark` file holds a *note* of the newest durable WAL record, which reveals a
//! truncated WAL. An *incarnation* numbers one start.
//!
//! A *forced start* is one with `--force-new-cluster`, which begins a new *history* (line of committed
//! entries). A *self-repair* moves damaged files to `set-aside/`, and fetches the data from the leader.
//!
//! The *driver* is the caller, which performs the disk reads and writes that recovery requests.

mod alone;
mod assembly;
mod error;
mod former;
mod options;
mod repair;
mod replayed;

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;

pub(crate) use assembly::Parts;
pub use error::{Damage, RecoveryError};
pub use former::Former;
pub use options::Options;
pub(crate) use repair::truncations;
use repair::{Assessed, Assessment};
use replayed::{Recent, Replayed};

use super::origin::{Bootstrap, Life, Origin, publish};
use crate::codec::DecodeError;
use crate::disk::{DiskOp, DiskRead, File};
use crate::history::Foundation;
use crate::identity::MemberId;
use crate::limits::{SET_ASIDE_STATES_MAX, TERM_LEAP_MAX};
use crate::plant::Bug;
use crate::raft::{HardState, Position};
use crate::replica::Replica;
use crate::replica::snapshots::outbound::Published;
use crate::replica::storage::mark::Remembered;
use crate::store::State;
use crate::store::checkpoint::Loader;
use crate::time::Now;
use crate::wal::{self, Found, Wal};

/// How much of a checkpoint is read at a time.
const READ_BYTES: u64 = 4 << 20;

/// What the driver must do next for a recovery.
pub enum RecoveryStep {
    /// Read this part of a file.
    Read(DiskRead),
    /// Perform these writes in order and sync them. If that fails, the driver must abort the start.
    ///
    /// A first start writes the `origin` file. Later starts rewrite the end of the WAL as it was read,
    /// because a failed fsync may have left it only in the page cache, and then update the mark. A
    /// self-repair sets the damaged files aside. A forced start writes the entries that begin its history.
    Write(Vec<DiskOp>),
    /// Recovery is complete. The driver persists the new incarnation now, before the replica's first step. It
    /// must not do so earlier, so that a stored incarnation proves that the directory has had data.
    Ready(Box<Replica>),
    /// The directory cannot be used; nothing was changed.
    Failed(RecoveryError),
}

/// The startup state machine. It requests disk reads and writes until the replica is ready.
///
/// It reads the `origin` and `mark` files if they exist, then the newest intact checkpoint, then the WAL
/// after it. Committed entries are applied as they are read. No data is changed except by a self-repair or a
/// forced start, so after a crash the same recovery runs again.
pub struct Recovery {
    options: Options,
    found: Vec<Found>,
    /// How the member was bootstrapped or joined. None once the log has made that record redundant.
    origin: Option<Origin>,
    /// The content of the `mark` file.
    remembered: Option<Remembered>,
    /// The hash of the loaded checkpoint, if that is the state that the cluster was restored to.
    restored: Option<Foundation>,
    /// The members listed in the loaded checkpoint. They tell a restored member from one that joined later
    /// and was sent the same checkpoint.
    restored_members: Vec<MemberId>,
    alone: bool,
    /// The cluster as it was before a forced start changed it.
    former: Option<Former>,
    repairs: bool,
    skips_covered: bool,
    memory_limit: usize,
    /// How many earlier states of this member are kept in `set-aside/`.
    set_aside: usize,
    /// The damage for which a self-repair has just begun.
    repair_cause: Option<RecoveryError>,
    /// Why no self-repair is possible.
    obstacle: Option<&'static str>,
    now: Now,
    stage: Stage,
    /// The newest checkpoint that was skipped as damaged.
    damage: Option<Damage>,
    dropped: Option<wal::Tail>,
    /// The newest term and vote in that tail or in an earlier one, or zero.
    rescued: HardState,
}

enum Stage {
    /// Nothing was read yet.
    Start,
    /// The `origin` file is being read.
    Beginning,
    /// The `mark` file is being read.
    Remembering,
    /// The `origin` file is being written.
    Recording,
    /// A checkpoint is being read.
    Loading {
        untried: Vec<Found>,
        file: Found,
        offset: u64,
        loader: Box<Loader>,
    },
    /// The log is being read.
    Replaying(Box<Replaying>),
    /// The end of the WAL is being rewritten, to make sure that it is durable.
    Proving(Box<Replayed>, Box<wal::Recovered>),
    /// The mark is being updated.
    Marking(Box<Replayed>, Box<wal::Recovered>),
    /// The entries of a forced start are being written.
    Forcing(Box<Replica>),
    /// The files are damaged, and the term and the vote are being looked for.
    Assessing(Box<Assessment>),
    /// The `repair` file of an interrupted self-repair is being read.
    Resuming,
    Over,
}

struct Replaying {
    log: wal::Recovery,
    replayed: Replayed,
}

impl Recovery {
    /// Begins with the listing of the data directory. `bootstrap` is used only if the directory is empty:
    /// later starts ignore the bootstrap flags.
    #[must_use]
    pub fn start(
        options: Options,
        found: Vec<Found>,
        bootstrap: Option<Bootstrap>,
        now: Now,
    ) -> Self {
        let incarnation = options.incarnation;
        let overrides =
            Bug::LaterFlags.is_planted() && found.iter().any(|it| it.file == File::Origin);
        let first = bootstrap.filter(|_| is_first(&found) || overrides);
        let origin = first.map(|bootstrap| Origin { bootstrap, incarnation, repair: None });
        let stage = Stage::Start;
        Self {
            options,
            found,
            origin,
            remembered: None,
            restored: None,
            restored_members: Vec::new(),
            alone: false,
            former: None,
            repairs: false,
            skips_covered: false,
            memory_limit: usize::MAX,
            set_aside: 0,
            repair_cause: None,
            obstacle: None,
            now,
            stage,
            damage: None,
            dropped: None,
            rescued: HardState::default(),
        }
    }

    /// `--force-new-cluster`: makes this member the only one of its cluster, with the data in its WAL and its
    /// checkpoint. A data directory that has neither is initialized as usual.
    #[must_use]
    pub fn forcing_new_cluster(mut self) -> Self {
        self.alone = true;
        self
    }

    /// Allows a self-repair: see module `repair`. The driver must perform the writes that it is
    /// asked for.
    #[must_use]
    pub fn repairing(mut self) -> Self {
        self.repairs = true;
        self
    }

    /// Whether old WAL segments that the checkpoint covers are removed without being read. A member
    /// with a continuous backup must read them, because it may still have to upload them.
    #[must_use]
    pub fn skipping_covered_wal(mut self, skips: bool) -> Self {
        self.skips_covered = skips;
        self
    }

    /// Scales the log entries and v2 events that a replay keeps to the member's memory limit.
    #[must_use]
    pub fn within_memory(mut self, limit_bytes: u64) -> Self {
        self.memory_limit = usize::try_from(limit_bytes).unwrap_or(usize::MAX);
        self
    }

    /// Sets how many earlier states of this member are kept in `set-aside/`. If that number has reached its
    /// limit, no self-repair begins.
    #[must_use]
    pub fn with_set_aside(mut self, states: usize) -> Self {
        self.set_aside = states;
        self
    }

    /// Continues with the bytes that the last step requested. Pass None on the first call, after a write, and
    /// if the read failed.
    pub fn next(&mut self, bytes: Option<Bytes>) -> RecoveryStep {
        self.next_announcing(bytes, &mut |_| {})
    }

    /// Like `next`, but lets the driver read ahead.
    ///
    /// Before any long work, `announce` is called with the read that this step will request unless it finds
    /// damage. The driver can start that read while the work goes on.
    pub fn next_announcing(
        &mut self,
        bytes: Option<Bytes>,
        announce: &mut dyn FnMut(DiskRead),
    ) -> RecoveryStep {
        let is_assessing = matches!(self.stage, Stage::Assessing(_));
        let step = match self.advance(bytes, announce) {
            Err(cause) if self.may_repair() && !is_assessing && cause.damaged_file().is_some() => {
                match Assessment::new(cause, &self.found, self.remembered) {
                    Ok(assessment) => self.assess(Box::new(assessment), None),
                    Err(obstacle) => self.give_up(cause, obstacle),
                }
            }
            step => step,
        };
        step.unwrap_or_else(|error| {
            self.stage = Stage::Over;
            RecoveryStep::Failed(error)
        })
    }

    /// If the writes of the last step begin a self-repair, the damage that caused it. It is returned only
    /// once.
    pub fn take_repair_cause(&mut self) -> Option<RecoveryError> {
        self.repair_cause.take()
    }

    /// After a failure: why the member cannot repair itself, if that was tried.
    #[must_use]
    pub fn obstacle(&self) -> Option<&'static str> {
        self.obstacle
    }

    /// The torn tail of the WAL that recovery has dropped, if any. No record shows that it was synced
    /// before the crash.
    #[must_use]
    pub fn dropped(&self) -> Option<wal::Tail> {
        self.dropped
    }

    fn advance(
        &mut self,
        bytes: Option<Bytes>,
        announce: &mut dyn FnMut(DiskRead),
    ) -> Result<RecoveryStep, RecoveryError> {
        match mem::replace(&mut self.stage, Stage::Over) {
            Stage::Start => self.begin(),
            Stage::Beginning => self.on_origin(bytes),
            Stage::Remembering => self.on_mark(bytes),
            Stage::Recording => self.bootstrap(),
            Stage::Loading { untried, file, offset, loader } => {
                let next = offset + bytes.as_ref().map_or(0, |bytes| bytes.len() as u64);
                if next < file.length {
                    announce(DiskRead { file: file.file, offset: next, length: READ_BYTES });
                }
                self.load(untried, file, offset, loader, bytes)
            }
            Stage::Replaying(replaying) => self.replay(replaying, bytes, announce),
            Stage::Proving(replayed, recovered) => self.update_mark(replayed, recovered),
            Stage::Marking(replayed, recovered) => self.finish(*replayed, *recovered),
            Stage::Forcing(replica) => Ok(RecoveryStep::Ready(replica)),
            Stage::Assessing(assessment) => self.assess(assessment, bytes),
            Stage::Resuming => self.resume_repair(bytes),
            Stage::Over => unreachable!("a recovery that has ended is not asked again"),
        }
    }

    fn begin(&mut self) -> Result<RecoveryStep, RecoveryError> {
        let find = |file| self.found.iter().find(|found| found.file == file).copied();
        let (stage, Found { file, length }) = match (find(File::Repair), find(File::Origin)) {
            (Some(_), _) if !self.may_repair() => return Err(RecoveryError::Repairing),
            (Some(repair), _) => (Stage::Resuming, repair),
            (None, Some(origin)) => (Stage::Beginning, origin),
            (None, None) => return self.remember(),
        };
        self.stage = stage;
        Ok(RecoveryStep::Read(DiskRead { file, offset: 0, length: length.min(READ_BYTES) }))
    }

    fn may_repair(&self) -> bool {
        self.repairs && !self.alone
    }

    fn is_at_set_aside_limit(&self) -> bool {
        let precautions = self.remembered.unwrap_or_default().precautions;
        self.set_aside >= SET_ASIDE_STATES_MAX + precautions.numbers().count()
    }

    fn assess(
        &mut self,
        mut assessment: Box<Assessment>,
        bytes: Option<Bytes>,
    ) -> Result<RecoveryStep, RecoveryError> {
        match assessment.next(bytes, self.options.incarnation) {
            Ok(Assessed::Read(read)) => {
                self.stage = Stage::Assessing(assessment);
                Ok(RecoveryStep::Read(read))
            }
            Ok(Assessed::Repairable(_)) if self.is_at_set_aside_limit() => {
                self.give_up(assessment.cause, repair::AT_LIMIT)
            }
            Ok(Assessed::Repairable(origin)) => {
                self.repair_cause = Some(assessment.cause);
                Ok(self.start_over(&origin))
            }
            Err(obstacle) => self.give_up(assessment.cause, obstacle),
        }
    }

    fn give_up(
        &mut self,
        cause: RecoveryError,
        obstacle: &'static str,
    ) -> Result<RecoveryStep, RecoveryError> {
        self.obstacle = Some(obstacle);
        Err(cause)
    }

    fn resume_repair(&mut self, bytes: Option<Bytes>) -> Result<RecoveryStep, RecoveryError> {
        let bytes = bytes.ok_or(RecoveryError::Unreadable(File::Repair))?;
        let origin = Origin::decode(&bytes).map_err(|bad| RecoveryError::RepairFile(bad.rule))?;
        Ok(self.start_over(&origin))
    }

    /// Replaces the damaged files, and then recovers from the new ones.
    fn start_over(&mut self, origin: &Origin) -> RecoveryStep {
        let (operations, found) = repair::start_over(origin, &self.found);
        (self.found, self.stage) = (found, Stage::Start);
        (self.origin, self.remembered, self.damage, self.dropped) = (None, None, None, None);
        // The new files hold the newest term and vote.
        self.rescued = HardState::default();
        RecoveryStep::Write(operations)
    }

    fn on_origin(&mut self, bytes: Option<Bytes>) -> Result<RecoveryStep, RecoveryError> {
        let bytes = bytes.ok_or(RecoveryError::Unreadable(File::Origin))?;
        let mut origin = Origin::decode(&bytes).map_err(|bad| RecoveryError::Origin(bad.rule))?;
        if let Some(flags) = self.origin.take_if(|_| Bug::LaterFlags.is_planted()) {
            origin.bootstrap.members = flags.bootstrap.members;
        }
        // The recorded first incarnation must not exceed the current one. Incarnations come from the clock,
        // which may have gone back since a start that wrote `origin` and crashed before it persisted its own.
        origin.incarnation = origin.incarnation.min(self.options.incarnation);
        self.origin = Some(origin);
        self.remember()
    }

    fn remember(&mut self) -> Result<RecoveryStep, RecoveryError> {
        if !self.found.iter().any(|found| found.file == File::Mark) {
            return self.choose(self.checkpoints());
        }
        self.stage = Stage::Remembering;
        Ok(RecoveryStep::Read(Remembered::READ))
    }

    fn on_mark(&mut self, bytes: Option<Bytes>) -> Result<RecoveryStep, RecoveryError> {
        if Bug::UnnoticedLoss.is_planted() {
            return self.choose(self.checkpoints());
        }
        let remembered = match bytes.as_ref().and_then(Remembered::decode) {
            Some(remembered) => remembered,
            // A forced start uses whatever is left, and writes a new `mark` file.
            None if self.alone => return self.choose(self.checkpoints()),
            None => return Err(RecoveryError::Unreadable(File::Mark)),
        };
        (self.remembered, self.rescued) = (Some(remembered), remembered.rescued);
        // The segment that the `mark` file names is removed only after a later segment has records. So if
        // neither it nor a later one exists, WAL data is lost.
        let known = remembered.mark;
        let is_there = |found: &Found| matches!(found.file, File::Segment(n) if n >= known.segment);
        if !self.alone && remembered.has_wal() && !self.found.iter().any(is_there) {
            return Err(RecoveryError::Lost { known, found: None });
        }
        self.choose(self.checkpoints())
    }

    /// Fails if the WAL is shorter than the `mark` file says. Replacing entries appends records, so it never
    /// shortens the WAL.
    fn check_end(&self, found: wal::Mark) -> Result<(), RecoveryError> {
        let Some(note) = self.remembered.filter(|_| !self.alone) else { return Ok(()) };
        if found.record < note.mark.record {
            return Err(RecoveryError::Lost { known: note.mark, found: Some(found) });
        }
        match truncations(note, &self.found).next() {
            Some((prepared, found)) => Err(RecoveryError::Truncated { prepared, found }),
            None => Ok(()),
        }
    }

    /// Keeps the term and vote of a dropped tail, if they are later than those of the intact WAL.
    fn rescue(&mut self, dropped: Option<HardState>, logged: HardState) {
        // A client can imitate a record header in a value, so the term has the same limit as in a message.
        let is_credible = |it: &HardState| it.term.0.abs_diff(logged.term.0) <= TERM_LEAP_MAX;
        if let Some(dropped) = dropped.filter(|it| is_credible(it) && logged.later(*it) != logged) {
            self.rescued = self.rescued.later(dropped);
        }
    }

    /// Updates the `mark` file, now that the end of the WAL is durable: see [`Remembered::restarted`]. A new
    /// member may not have that file yet, and gets it here if it has a rescued vote to keep.
    fn update_mark(
        &mut self,
        replayed: Box<Replayed>,
        recovered: Box<wal::Recovered>,
    ) -> Result<RecoveryStep, RecoveryError> {
        let rescued = self.rescued;
        // A forced start creates the file later, and begins a higher term, so it needs no rescued vote.
        if self.remembered.is_none() && !self.alone && rescued != HardState::default() {
            let mut note = Remembered::default().restarted(recovered.wal.mark());
            (note.member, note.rescued) = (Some(recovered.wal.identity().member), rescued);
            note.tenure = Some(self.tenure(replayed.published.is_some()));
            (self.remembered, self.stage) = (Some(note), Stage::Marking(replayed, recovered));
            return Ok(RecoveryStep::Write(publish(File::Mark, note.file()).into()));
        }
        let is_outdated = |it: &Remembered| it.prepared().next().is_some() || it.rescued != rescued;
        let Some(mut note) = self.remembered.filter(is_outdated) else {
            return self.finish(*replayed, *recovered);
        };
        note.rescued = rescued;
        let end = recovered.wal.mark();
        // Only a forced start gets here with a truncated WAL. The note must keep showing that loss until the
        // new history is durable, so that a normal start after a crash still detects it.
        let has_loss = note.is_ahead_of(end.record, &self.found);
        let note = if has_loss { note.without_repair() } else { note.restarted(end) };
        (self.remembered, self.stage) = (Some(note), Stage::Marking(replayed, recovered));
        Ok(RecoveryStep::Write(Vec::from([note.operation()])))
    }

    /// The checkpoint files in the data directory, the newest last.
    fn checkpoints(&self) -> Vec<Found> {
        let found = self.found.iter().copied();
        let mut all: Vec<Found> =
            found.filter(|found| matches!(found.file, File::Checkpoint(_))).collect();
        all.sort_by_key(|found| found.file);
        all
    }

    /// Loads the newest checkpoint that was not tried yet. If none is left, replays the WAL from its start,
    /// or bootstraps if there is no WAL.
    fn choose(&mut self, mut untried: Vec<Found>) -> Result<RecoveryStep, RecoveryError> {
        if let Some(file) = untried.pop() {
            let loader = Box::new(Loader::new(self.options.slice_keys).adopting());
            return Ok(self.read_checkpoint(untried, file, 0, loader));
        }
        if let Some(origin) = self.origin.as_ref().filter(|_| is_first(&self.found)) {
            self.stage = Stage::Recording;
            return Ok(RecoveryStep::Write(origin.operations()));
        }
        if !self.found.iter().any(|found| matches!(found.file, File::Segment(_))) {
            return self.bootstrap();
        }
        let state = State::new(self.options.slice_keys);
        self.begin_replay(state, Position::default(), None)
    }

    fn read_checkpoint(
        &mut self,
        untried: Vec<Found>,
        file: Found,
        offset: u64,
        loader: Box<Loader>,
    ) -> RecoveryStep {
        self.stage = Stage::Loading { untried, file, offset, loader };
        RecoveryStep::Read(DiskRead { file: file.file, offset, length: READ_BYTES })
    }

    /// Takes the next part of a checkpoint. A damaged checkpoint is skipped, because the WAL may still reach
    /// back to an older one. If it does not, the WAL's recovery fails.
    fn load(
        &mut self,
        untried: Vec<Found>,
        file: Found,
        offset: u64,
        mut loader: Box<Loader>,
        bytes: Option<Bytes>,
    ) -> Result<RecoveryStep, RecoveryError> {
        let Some(bytes) = bytes else {
            let reason = "the disk does not read it";
            let damage = Damage { file: file.file, offset, reason, is_garbled: false };
            self.damage.get_or_insert(damage);
            return self.choose(untried);
        };
        let offset = offset + bytes.len() as u64;
        let ended = bytes.is_empty();
        let fed = loader.feed(bytes);
        let understood = offset - loader.unread() as u64;
        if fed.is_ok() && !ended && offset < file.length {
            return Ok(self.read_checkpoint(untried, file, offset, loader));
        }
        let is_garbled = loader.is_garbled();
        match fed.and_then(|()| loader.finish()) {
            Ok((at, state)) => {
                let hash = state.hash().filter(|_| Bootstrap::is_initial_state(at));
                self.restored = hash.map(Foundation::restored);
                self.restored_members = state.membership().members.keys().copied().collect();
                let published = Published { at, bytes: file.length };
                self.begin_replay(state, at, Some(published))
            }
            Err(DecodeError { rule, .. }) => {
                let damage =
                    Damage { file: file.file, offset: understood, reason: rule, is_garbled };
                self.damage.get_or_insert(damage);
                self.choose(untried)
            }
        }
    }

    /// Converts a WAL error. If a damaged checkpoint was skipped, the error names that checkpoint as the
    /// likely cause, because the entries that the checkpoint covered may have been removed from the WAL.
    fn blame(&self, error: wal::RecoveryError) -> RecoveryError {
        match self.damage {
            Some(damage) => RecoveryError::Damaged(damage, error),
            None => error.into(),
        }
    }

    fn begin_replay(
        &mut self,
        state: State,
        applied: Position,
        published: Option<Published>,
    ) -> Result<RecoveryStep, RecoveryError> {
        let loaded = File::Checkpoint(applied.index.0);
        let others = self.found.iter().map(|found| found.file).filter(|file| *file != loaded);
        let superseded = others.filter(|file| matches!(file, File::Checkpoint(_))).collect();
        let (recent, life) = (Recent::default(), self.life());
        let replayed = Replayed { state, applied, published, superseded, recent, life };
        let (incarnation, segment_bytes) = (self.options.incarnation, self.options.segment_bytes);
        let mut log = match wal::Recovery::new(&self.found, applied, incarnation, segment_bytes) {
            Ok(log) => log,
            Err(error) => {
                let behind = self.begins_behind().filter(|_| error == wal::RecoveryError::NoLog);
                let Some(member) = behind else { return Err(self.blame(error)) };
                let cluster = replayed.state.membership().cluster;
                let identity = wal::Identity { cluster, member, incarnation };
                return self.assemble(replayed, self.log_behind(applied, identity));
            }
        };
        if let Some(note) = self.remembered.filter(|_| self.skips_covered && !self.alone) {
            log.skip_covered(applied, note.mark);
        }
        let replaying = Replaying { log, replayed };
        self.replay(Box::new(replaying), None, &mut |_| {})
    }

    fn replay(
        &mut self,
        mut replaying: Box<Replaying>,
        mut bytes: Option<Bytes>,
        announce: &mut dyn FnMut(DiskRead),
    ) -> Result<RecoveryStep, RecoveryError> {
        loop {
            match replaying.log.next(bytes.take()).map_err(|error| self.blame(error))? {
                wal::Step::Read(read) => {
                    self.stage = Stage::Replaying(replaying);
                    return Ok(RecoveryStep::Read(read));
                }
                wal::Step::Committed(entries) => {
                    replaying.log.upcoming().into_iter().for_each(&mut *announce);
                    replaying.replayed.apply(entries, self.memory_limit)?;
                }
                wal::Step::Done(mut recovered) => {
                    let damaged = replaying.log.damaged_tail();
                    self.dropped = damaged.or(recovered.dropped);
                    self.rescue(replaying.log.dropped_hard_state(), recovered.hard_state);
                    self.check_end(recovered.wal.mark())?;
                    // A forced start continues with whatever is left.
                    if let Some(wal::Tail { file, offset, reason }) =
                        damaged.filter(|_| !self.alone)
                    {
                        return Err(wal::RecoveryError::Corrupt { file, offset, reason }.into());
                    }
                    if Bug::TrustedCache.is_planted() {
                        recovered.unproven.clear();
                    }
                    let unproven = mem::take(&mut recovered.unproven);
                    self.stage = Stage::Proving(Box::new(replaying.replayed), recovered);
                    return Ok(RecoveryStep::Write(unproven));
                }
            }
        }
    }

    /// The member's ID if it may start a new WAL after its checkpoint: in a forced start, or as an initial
    /// member without a `mark` file.
    fn begins_behind(&self) -> Option<MemberId> {
        match (self.remembered.filter(Remembered::has_wal), &self.origin) {
            (Some(known), _) => known.member.filter(|_| self.alone),
            (None, Some(origin)) if origin.is_founder() => Some(origin.bootstrap.member),
            _ => None,
        }
    }

    fn life(&self) -> Option<Life> {
        let (origin, last) = (self.origin.as_ref()?, self.options.incarnation);
        let (member, is_founder) = (origin.bootstrap.member, origin.is_founder());
        Some(Life { member, first: origin.incarnation, last, is_founder })
    }

    /// A new, empty WAL that starts after `checkpoint`: for a new member, or for a forced start whose WAL is
    /// lost.
    fn log_behind(&self, checkpoint: Position, identity: wal::Identity) -> wal::Recovered {
        wal::Recovered {
            wal: Wal::create(identity, self.options.segment_bytes),
            hard_state: HardState { term: checkpoint.term, vote: None },
            last: checkpoint,
            newest: checkpoint,
            commit_index: checkpoint.index,
            uncommitted: Vec::new(),
            dropped: None,
            unproven: Vec::new(),
        }
    }

    /// Starts a member that has no WAL yet, with an empty state.
    fn bootstrap(&mut self) -> Result<RecoveryStep, RecoveryError> {
        let Some(origin) = &self.origin else { return Err(RecoveryError::Empty) };
        let identity = wal::Identity {
            cluster: origin.bootstrap.cluster,
            member: origin.bootstrap.member,
            incarnation: self.options.incarnation,
        };
        let recovered = self.log_behind(Position::default(), identity);
        self.alone = false;
        let replayed = Replayed {
            state: State::new(self.options.slice_keys),
            applied: Position::default(),
            published: None,
            superseded: Vec::new(),
            recent: Recent::default(),
            life: self.life(),
        };
        self.assemble(replayed, recovered)
    }

    fn finish(
        &mut self,
        replayed: Replayed,
        recovered: wal::Recovered,
    ) -> Result<RecoveryStep, RecoveryError> {
        let wal::Identity { cluster, member, .. } = recovered.wal.identity();
        if let Some(Published { at, .. }) = replayed.published
            && replayed.state.membership().cluster != cluster
        {
            return Err(RecoveryError::Foreign(File::Checkpoint(at.index.0)));
        }
        if let Some(Origin { bootstrap, .. }) = &self.origin
            && (bootstrap.cluster, bootstrap.member) != (cluster, member)
        {
            return Err(RecoveryError::Foreign(File::Origin));
        }
        self.assemble(replayed, recovered)
    }
}

/// Whether a start on these files uses the `--initial-*` flags, and so needs a [`Bootstrap`].
///
/// `has_run` means that the directory records an earlier start. Having no files then means data loss, not a
/// first start.
#[must_use]
pub fn needs_bootstrap(found: &[Found], has_run: bool, is_forced: bool) -> bool {
    let has_run = has_run && !Bug::ForgottenStart.is_planted();
    found.is_empty() && !has_run || is_forced && is_first(found)
}

/// Whether a data directory has no data to recover. A lone `mark` file shows that it once had some, so only a
/// forced start may then bootstrap.
fn is_first(found: &[Found]) -> bool {
    found.iter().all(|found| found.file == File::Mark)
}
