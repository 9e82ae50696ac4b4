//! The replicated state of a live import from etcd, and the commands that advance it.
//!
//! A live import copies a running etcd cluster, the *source*, into this one. It loads a snapshot, starting
//! with the *base* (the keys that were alive at its oldest revision), and then follows new writes. To finish,
//! the leader *fences* the source: it raises a CORRUPT alarm there, so that the source rejects writes. The
//! *switch* then makes this cluster writable. To *release* the source is to disarm that alarm.
//!
//! ```text
//! Loading --> Following --> Finishing --> Finished
//!    ^  <--------+ ^            |
//!    |             +------- Releasing --> Aborted
//! ```
//!
//! A task on the leader, the *driver*, talks to the source and proposes [`Step`]s. Every step names the
//! number of steps before it, so a repeated step or one from a former leader changes nothing, and a new
//! leader continues from this state alone.
//!
//! **There are never two writable stores.** Clients cannot write here before `Finished`. The source
//! is fenced only in `Finishing`, and `Finished` is only reached from there. It is released only in
//! `Releasing`. Each attempt has a fence of its own, so a late release cannot undo a later fence.
//! Anybody can disarm the alarm, and a delayed request can raise it after an abort. So the leader goes on
//! checking the source in `Finished` and `Aborted`: see [`SourceWatch`].

mod codec;
mod sample;
#[cfg(test)]
mod tests;
mod users;
mod watch;

use alloc::boxed::Box;
use alloc::rc::Rc;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

pub use self::sample::{Lineage, Witness};
pub use self::users::{Listing, Users};
pub use self::watch::{Contact, Fences, Observation, SourceWatch};
use super::v3::{self, LeaseId, Pair};
use super::{State, WorkId, hash};
use crate::codec::Reader;
use crate::format::Level;
use crate::plant::Bug;

/// How far an import is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Phase {
    /// A snapshot of the source is being copied. Keys cannot be read.
    #[default]
    Loading,
    /// The source's new revisions are copied as they are made.
    Following,
    /// The source may be fenced.
    Finishing,
    /// The fence is being removed, after a failure or an abort.
    Releasing,
    /// The source is writable, and this cluster never will be.
    Aborted,
    /// This cluster is writable, and the source stays fenced.
    Finished,
}

impl Phase {
    const ALL: [Self; 6] = [
        Self::Loading,
        Self::Following,
        Self::Finishing,
        Self::Releasing,
        Self::Aborted,
        Self::Finished,
    ];

    /// The name of the phase that is shown to operators.
    #[must_use]
    pub fn name(self) -> &'static str {
        ["loading", "following", "finishing", "releasing", "aborted", "finished"][self as usize]
    }
}

/// The cluster that is imported.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    /// Its client URLs, separated by commas.
    pub endpoints: String,
    /// Its cluster ID. Zero until the first snapshot.
    pub cluster: u64,
    /// Warnings for the operator, one per line: first about data that is not imported, then others. May be
    /// empty.
    pub warning: String,
}

/// The replicated progress of a live import.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The current phase.
    pub phase: Phase,
    /// The phase that follows `Releasing`.
    pub after_release: Phase,
    /// How many steps were applied.
    pub steps: u64,
    /// How many attempts the operator has started with `import finish`.
    pub attempts: u64,
    /// The source.
    pub origin: Origin,
    /// The newest revision that the source is known to have.
    pub source_revision: i64,
    /// Why the import does not advance. Empty while it does.
    pub problem: String,
    /// Why the last `finish` has failed. Empty unless it has.
    pub failure: String,
    /// How long writes were paused: from fencing the source until the switch was proposed, in milliseconds.
    pub pause_millis: u64,
}

/// What a log entry asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Begins an import without an ID. Only version 0.2.0 proposes it.
    Open,
    /// The operator's `import finish`.
    Finish,
    /// The operator's `import abort`.
    Abort,
    /// Records why the import does not advance.
    Problem(String),
    /// A step, and how many came before it.
    Step(u64, Step),
    /// Begins an import with this random ID in an unused cluster, which then rejects client writes.
    ///
    /// If `Open` has already begun an import, that import gets this ID, but only in `Loading` or `Following`.
    /// The ID determines which alarm is the fence, so it must not change while the source may be fenced.
    Begin(u64),
    /// A linearizable read waits until the import has caught up: see [`SourceWatch::reads_wanted`].
    WantReads(u64),
    /// The import has caught up with the source since the `WantReads` with this number was applied.
    ServeReads(u64),
    /// Records the result of a check of the source.
    Observed(Box<Observation>),
    /// Records whether the source answers.
    Contact(Contact),
    /// The operator's `import end-watch`.
    EndWatch,
}

/// What the leader has read from the source, or done to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Empties the v3 store for a new snapshot.
    Reset {
        /// The source.
        origin: Origin,
        /// The revision of the base.
        revision: i64,
    },
    /// Replaces users and roles with these, in the layout of a checkpoint.
    Auth(Bytes),
    /// Keys that were alive at the revision of the base.
    Base(Vec<Pair>),
    /// All key changes of the next revisions (a revision is never split between steps), and the newest
    /// revision that the source is known to have.
    Changes(Vec<Pair>, i64),
    /// The snapshot is copied.
    Loaded,
    /// The source was compacted at this revision.
    Compact(i64),
    /// All leases of the source, with their TTLs in seconds.
    Leases(Vec<(LeaseId, u64)>),
    /// Makes this cluster writable. The source is fenced, and holds the same data as this cluster.
    Switch {
        /// See [`Progress::pause_millis`].
        pause_millis: u64,
    },
    /// `finish` has failed.
    Fail {
        /// The error message.
        reason: String,
        /// The copy cannot be trusted, and has to be loaded again.
        reloads: bool,
    },
    /// The source is not fenced.
    Released,
    /// Leases that the next keys are attached to, with their TTLs in seconds.
    Grant(Vec<(LeaseId, u64)>),
}

impl Command {
    pub(super) fn level(&self) -> Level {
        match self {
            Self::Step(_, Step::Grant(_))
            | Self::Begin(_)
            | Self::WantReads(_)
            | Self::ServeReads(_)
            | Self::Observed(_)
            | Self::Contact(_)
            | Self::EndWatch => Level::Three,
            Self::Open | Self::Finish | Self::Abort | Self::Problem(_) | Self::Step(..) => {
                Level::Two
            }
        }
    }

    /// Whether the command rewrites the v3 history, and so must wait until nothing reads that history.
    pub(super) fn changes_past(&self) -> bool {
        matches!(self, Self::Step(_, Step::Reset { .. } | Step::Base(_)))
    }
}

impl Progress {
    /// Identifies the current attempt's fence: a made-up member ID, for which the CORRUPT alarm is raised on
    /// the source. Valid only for an import without a random ID. [`Fences`] handles imports with and without
    /// one.
    #[must_use]
    pub fn fence(&self, own_cluster: u64) -> u64 {
        hash::of_pair(own_cluster, self.attempts)
    }

    pub(super) fn hash(&self) -> u64 {
        hash::of_pair(hash::of_pair(self.steps, self.attempts), self.phase as u64)
    }

    fn release(&mut self, then: Phase) {
        (self.phase, self.after_release) = (Phase::Releasing, then);
    }
}

impl State {
    /// The live import that this cluster began with, if any.
    #[must_use]
    pub fn live_import(&self) -> Option<&Progress> {
        self.metadata().live_import.as_ref()
    }

    /// Whether clients cannot write, because an import is not finished.
    #[must_use]
    pub fn is_importing(&self) -> bool {
        self.live_import().is_some_and(|import| import.phase != Phase::Finished)
    }

    /// Forgets the import but keeps the copied data, so that a cluster restored from this state is writable.
    pub fn detach_import(&mut self) {
        let metadata = self.metadata_mut();
        (metadata.live_import, metadata.source_watch) = (None, None);
    }

    /// Whether an import may begin: the cluster has no data of either API.
    #[must_use]
    pub fn is_unused(&self) -> bool {
        self.is_v3_unused() && self.v2().is_empty()
    }

    fn is_v3_unused(&self) -> bool {
        let is_empty = self.revision() == 1 && self.v3().leases_len() == 0;
        is_empty && self.v3_auth().is_new() && self.live_import().is_none()
    }

    /// Applies an import command. One that is not valid in the current phase changes nothing.
    pub(super) fn advance_import(&mut self, command: Command) {
        let begins = match command {
            Command::Open => self.is_v3_unused(),
            Command::Begin(_) => self.is_unused(),
            _ => false,
        };
        if begins {
            self.metadata_mut().live_import = Some(Progress::default());
        }
        let Some(mut import) = self.metadata_mut().live_import.take() else { return };
        match (command, import.phase) {
            (Command::Begin(id), Phase::Loading | Phase::Following) => {
                let is_partial = import.phase == Phase::Loading;
                let new = || Rc::new(SourceWatch { id, is_partial, ..SourceWatch::default() });
                self.metadata_mut().source_watch.get_or_insert_with(new);
            }
            (Command::WantReads(number), _) => {
                self.change_watch(|watch| watch.reads_wanted = watch.reads_wanted.max(number));
            }
            (Command::ServeReads(number), _) => {
                self.change_watch(|watch| watch.reads_served = watch.reads_served.max(number));
            }
            (Command::Observed(seen), _) => self.change_watch(|watch| watch.observed = *seen),
            (Command::Contact(contact), _) => self.change_watch(|watch| watch.contact = contact),
            (Command::EndWatch, Phase::Aborted | Phase::Finished) => {
                self.change_watch(|watch| watch.is_ended = true);
            }
            (_, Phase::Aborted | Phase::Finished) => {}
            (Command::Finish, Phase::Following) => {
                (import.phase, import.attempts) = (Phase::Finishing, import.attempts + 1);
                import.failure.clear();
            }
            (Command::Abort, Phase::Loading | Phase::Following) => {
                import.phase = Phase::Aborted;
                import.problem.clear();
                let unverified = "the source has not been checked since the abort".into();
                self.change_watch(|watch| watch.observed.unverified = unverified);
            }
            (Command::Abort, Phase::Finishing | Phase::Releasing) => import.release(Phase::Aborted),
            (Command::Problem(text), _) => import.problem = text,
            (Command::Step(before, step), _) if before == import.steps => {
                match self.take_step(&mut import, step) {
                    Ok(false) => {}
                    Ok(true) => (import.steps, import.problem) = (before + 1, String::new()),
                    Err(rule) if import.phase == Phase::Finishing => {
                        import.failure = rule.into();
                        import.release(Phase::Loading);
                    }
                    Err(rule) => (import.phase, import.problem) = (Phase::Loading, rule.into()),
                }
            }
            _ => {}
        }
        self.metadata_mut().live_import = Some(import);
    }

    fn change_watch(&mut self, change: impl FnOnce(&mut SourceWatch)) {
        if let Some(watch) = &mut self.metadata_mut().source_watch {
            change(Rc::make_mut(watch));
        }
    }

    /// Applies a step, or returns false if it is not valid in this phase. After an error the keys have to be
    /// loaded again.
    fn take_step(&mut self, import: &mut Progress, step: Step) -> Result<bool, &'static str> {
        use Phase::{Finishing, Following, Loading, Releasing};
        match (step, import.phase) {
            (Step::Released, Releasing) => import.phase = import.after_release,
            (Step::Switch { .. }, Releasing) if Bug::SwitchAfterAbort.is_planted() => {
                import.phase = Phase::Finished;
            }
            (_, Releasing) => return Ok(false),
            (Step::Reset { origin, revision }, Loading | Following) => {
                let store = v3::Store::starting_at(revision, self.slice_keys());
                let replaced = self.revision();
                self.replace_v3(store.ok_or("a revision is out of range")?);
                self.change_watch(|watch| {
                    if !watch.is_partial {
                        (watch.is_partial, watch.replaced_revision) = (true, replaced);
                    }
                });
                (import.phase, import.origin) = (Loading, origin);
            }
            (Step::Auth(bytes), _) => {
                let auth = v3::auth::record::read_all(&mut Reader::new(bytes));
                self.metadata_mut().auth = Rc::new(auth.map_err(|error| error.rule)?);
                self.close_unused_v2();
            }
            (Step::Base(pairs), Loading) => self.v3_mut().adopt_base(&pairs)?,
            (Step::Changes(changes, source_revision), phase) => {
                // A snapshot does not say when its revisions were made.
                let time = if phase == Loading { Default::default() } else { self.stamp() };
                self.v3_mut().adopt(&changes, v3::Authorship { time, ..Default::default() })?;
                import.source_revision = source_revision;
            }
            (Step::Loaded, Loading) => {
                self.change_watch(|watch| watch.is_partial = false);
                import.phase = Following;
            }
            (Step::Compact(revision), _) => {
                let compact = v3::Write::Compact { revision, physical: false };
                self.v3_mut().apply(compact, WorkId(u64::MAX));
            }
            (Step::Leases(ttls), _) => self.v3_mut().adopt_leases(&ttls),
            (Step::Grant(ttls), _) => self.v3_mut().adopt_grants(&ttls),
            (Step::Switch { pause_millis }, Finishing) => {
                let at_switch = (self.revision(), self.import_sample());
                self.change_watch(|watch| (watch.switch_revision, watch.sample) = at_switch);
                (import.phase, import.pause_millis) = (Phase::Finished, pause_millis);
            }
            (Step::Fail { reason, reloads }, Finishing) => {
                import.failure = reason;
                import.release(if reloads { Loading } else { Following });
            }
            _ => return Ok(false),
        }
        Ok(true)
    }
}
