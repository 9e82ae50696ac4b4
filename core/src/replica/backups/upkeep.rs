//! The leader's maintenance of the stored backup: it audits the target's listing often, and periodically
//! reads all pieces to verify them.
//!
//! A *piece* is a backup file: a full backup, or a run of log entries. An *audit* looks for missing pieces by
//! their names, and deletes the expired ones.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::context::{Context, check_interval, patience};
use super::log::Leadership;
use crate::backup::audit::{Audit, Audited, Stall};
use crate::backup::note::Label;
use crate::backup::work::{Outcome, Step};
use crate::backup::{Piece, Policy, Progress, Series};
use crate::limits::BACKUP_VERIFY_BYTES_PER_SECOND;
use crate::raft::Index;
use crate::replica::JobId;
use crate::time::{Duration, Instant, Now, WallTime};

/// The least time between the reads of two pieces.
const READ_PAUSE: Duration = Duration::from_millis(10);
/// After this many consecutive read failures, the error is reported and the piece is skipped.
const TRIES: u32 = 3;
/// The most items in each list of the leader's report, such as lost files or other clusters' backups.
const NAMED_MAX: usize = 3;

/// One verification pass over the retained pieces.
struct Pass {
    begun: Now,
    /// The pieces still to verify, taken from the end.
    left: Vec<Piece>,
    job: Option<JobId>,
    due: Instant,
    failures: u32,
    has_skipped: bool,
}

/// The state of the leader's audits and verification passes.
#[derive(Default)]
pub(super) struct Upkeep {
    /// The audit that is under way, and its start.
    audit: Option<(JobId, Instant)>,
    audit_due: Instant,
    /// Nothing is deleted before then.
    pub(super) prunes_from: Instant,
    /// How long the leader had led, in milliseconds, when it reached the target.
    pub(super) uptime_at_contact: u64,
    audit_failure: Option<String>,
    found: Audited,
    /// The full backup that this leader has stored last.
    latest: Option<Piece>,
    pass: Option<Pass>,
    pass_due: Instant,
    passes: usize,
    /// When the previous leader verified all pieces. The next pass is scheduled from this time, so that an
    /// election causes no extra pass.
    pub(super) inherited: Option<WallTime>,
    /// The last audit began while uploads were failing. If the audit fails too, that is not reported
    /// separately.
    is_stalled: bool,
    verified: Option<WallTime>,
    read_failure: Option<String>,
    /// The pieces that have failed their last check, with the reason.
    failed: BTreeMap<Piece, String>,
    /// The start time of a finished pass whose failures no audit has assessed yet, and whether such an audit
    /// has begun.
    unjudged: Option<(WallTime, bool)>,
    /// A loss that has left no trace in the target, and until when it is reported.
    vanished: Option<(String, Instant)>,
}

impl Upkeep {
    pub(super) fn on_full(&mut self, piece: Piece) {
        // If the wall clock stands still, the new backup has the same name as a damaged one that it replaces.
        self.failed.remove(&piece);
        (self.latest, self.audit_due) = (Some(piece), Instant(0));
    }

    /// Reports a loss until retention would have deleted the lost restore points anyway.
    pub(super) fn note_loss(&mut self, what: String, context: &Context<'_>) {
        let time = context.retention().window.max(context.policy.full_interval);
        self.vanished = Some((what, context.now.monotonic + time));
    }

    /// The full backup that this leader has stored last, unless it is damaged or gone.
    pub(super) fn intact_latest(&self) -> Option<Piece> {
        self.latest.filter(|latest| !self.failed.contains_key(latest))
    }

    /// Begins an audit if one is due. The caller must just have confirmed its leadership.
    ///
    /// A completed round of uploads does that. While uploads fail, `stalled_at` is the time of a separate
    /// confirmation, in milliseconds since this member became the leader.
    pub(super) fn audit(
        &mut self,
        (series, tip): (Series, Index),
        (label, leadership): (Label, Leadership),
        stalled_at: Option<u64>,
        context: &mut Context<'_>,
    ) {
        let now = context.now.monotonic;
        if self.audit.is_some() || now < self.audit_due {
            return;
        }
        let fulls = self.found.pieces.iter().filter(|piece| piece.taken().is_some());
        let proven = self.found.stall.and_then(|stall| stall.proven);
        self.is_stalled = stalled_at.is_some();
        let audit = Audit {
            series,
            stall: stalled_at.map(|uptime| Stall {
                uptime,
                uptime_at_contact: self.uptime_at_contact,
                proven,
            }),
            label,
            term: leadership.term,
            in_term_from: leadership.first,
            tip,
            latest: self.latest,
            retention: (now >= self.prunes_from).then(|| context.retention()),
            has_new_loss: self.vanished.is_some() && self.found.pieces.is_empty(),
            failed: self.failed.clone(),
            expected: fulls.copied().chain(self.latest).collect(),
        };
        self.unjudged = self.unjudged.map(|(begun, _)| (begun, true));
        self.audit_due = now + check_interval(context.policy);
        self.audit = Some((context.begin(Step::Audit(audit)), now));
    }

    pub(super) fn is_verifying(&self, id: JobId) -> bool {
        self.pass.as_ref().is_some_and(|pass| pass.job == Some(id))
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.pass.as_ref().filter(|pass| pass.job.is_none()).map(|pass| pass.due)
    }

    pub(super) fn advance(&mut self, context: &mut Context<'_>) {
        let now = context.now.monotonic;
        let Some(pass) = self.pass.as_mut().filter(|it| it.job.is_none() && it.due <= now) else {
            return;
        };
        if let Some(piece) = pass.left.last() {
            let (all, first) = (&self.found.pieces, piece.log_start().unwrap_or(piece.end.index));
            let ends =
                all[all.partition_point(|it| it.end.index < first)..].iter().map(|it| it.end);
            let ends = ends.take_while(|end| end.index <= piece.end.index).collect();
            pass.job = Some(context.begin(Step::Verify(*piece, ends)));
            return;
        }
        self.pass_due = pass.begun.monotonic + pass_interval(&self.found, context);
        match (pass.has_skipped, self.failed.is_empty()) {
            (true, _) => {}
            (false, true) => (self.verified, self.read_failure) = (Some(pass.begun.wall), None),
            (false, false) => {
                (self.unjudged, self.read_failure) = (Some((pass.begun.wall, false)), None);
            }
        }
        self.pass = None;
    }

    /// Takes the result of an audit or a verification, and ignores other tasks. Returns an audit's findings.
    pub(super) fn on_done(
        &mut self,
        id: JobId,
        outcome: Outcome,
        context: &Context<'_>,
    ) -> Option<&Audited> {
        if self.audit.take_if(|(own, _)| *own == id).is_none() {
            self.on_verified(id, outcome, context);
            return None;
        }
        match outcome {
            Outcome::Audited(found) => return Some(self.on_audited(*found, context)),
            Outcome::Failed(reason, _) if !self.is_stalled => self.audit_failure = Some(reason),
            _ => {}
        }
        self.audit_due = Instant(0);
        None
    }

    fn on_audited(&mut self, found: Audited, context: &Context<'_>) -> &Audited {
        let is_kept = |piece: &Piece| {
            let start = found.pieces.partition_point(|it| it.end.index < piece.end.index);
            let same =
                found.pieces[start..].iter().take_while(|it| it.end.index == piece.end.index);
            same.into_iter().any(|it| it == piece)
        };
        if let Some(full) = found.vanished {
            self.note_loss(format!("{full} has disappeared"), context);
            self.latest.take_if(|latest| !is_kept(latest));
        }
        self.failed.extend(found.damaged.iter().cloned());
        self.failed.retain(|piece, _| is_kept(piece));
        if let Some(verified) = self.inherited.take().filter(|it| *it <= context.now.wall) {
            let age = Duration::from_nanos(context.now.wall.0.abs_diff(verified.0));
            let left = pass_interval(&found, context).saturating_sub(age);
            (self.verified, self.pass_due) = (Some(verified), context.now.monotonic + left);
        }
        let judged = self.unjudged.take_if(|(_, is_judged)| *is_judged);
        self.verified = judged.map(|(begun, _)| begun).or(self.verified);
        match &mut self.pass {
            Some(pass) => pass.left.retain(is_kept),
            None if context.now.monotonic >= self.pass_due && self.unjudged.is_none() => {
                let (begun, left, due) = (context.now, self.next_pass(&found.pieces), Instant(0));
                self.pass =
                    Some(Pass { begun, left, job: None, due, failures: 0, has_skipped: false });
            }
            None => {}
        }
        (self.audit_failure, self.found) = (None, found);
        &self.found
    }

    /// Chooses the pieces that the next pass reads.
    ///
    /// The daily backups of an idle cluster are copies of one state. While no piece has failed, a pass reads
    /// only the newest copy and one of the others, in rotation.
    fn next_pass(&mut self, pieces: &[Piece]) -> Vec<Piece> {
        self.passes += 1;
        let is_copy = |one: &Piece, next: &Piece| {
            self.failed.is_empty()
                && one.taken().is_some()
                && (one.series, one.end) == (next.series, next.end)
        };
        let chosen = pieces.chunk_by(is_copy).flat_map(|copies| {
            let newest = copies.len() - 1;
            self.passes.checked_rem(newest).into_iter().chain([newest]).map(|at| copies[at])
        });
        chosen.collect()
    }

    fn on_verified(&mut self, id: JobId, outcome: Outcome, context: &Context<'_>) {
        let Some(pass) = self.pass.as_mut().filter(|pass| pass.job == Some(id)) else { return };
        pass.job = None;
        match outcome {
            Outcome::Verified(piece, verdict) => {
                let bytes = verdict.as_ref().copied().unwrap_or(0);
                let pause = Duration::from_millis(bytes / (BACKUP_VERIFY_BYTES_PER_SECOND / 1_000));
                (pass.due, pass.failures) = (context.now.monotonic + pause.max(READ_PAUSE), 0);
                pass.left.pop_if(|next| *next == piece);
                let has_changed = match verdict {
                    Ok(_) => self.failed.remove(&piece).is_some(),
                    Err(reason) => self.failed.insert(piece, reason).is_none(),
                };
                if has_changed {
                    self.audit_due = Instant(0);
                }
            }
            Outcome::Failed(reason, _) => {
                pass.failures = pass.failures.saturating_add(1);
                pass.due = context.retry_at(pass.failures);
                if pass.failures >= TRIES {
                    (pass.has_skipped, self.read_failure) = (true, Some(reason));
                    pass.left.pop();
                }
            }
            _ => {}
        }
    }

    /// The fields of the leader's progress that come from audits and verification.
    pub(super) fn progress(&self, now: Instant, policy: &Policy) -> Progress {
        let vanished = self.vanished.iter().filter(|(_, until)| now < *until).map(|(what, _)| what);
        // Allow extra time: an audit may have to delete an hour's worth of log pieces.
        let hangs = self.audit.is_some_and(|(_, since)| now.since(since) > patience(policy) * 10);
        let hang = hangs.then(|| "the target does not respond".into());
        Progress {
            restorable_from: self.found.restorable_from,
            verified: self.verified,
            check_failure: self
                .audit_failure
                .as_ref()
                .or(self.read_failure.as_ref())
                .cloned()
                .or(hang),
            prune_failure: self.found.prune_failure.clone(),
            losses: vanished.chain(&self.found.losses).take(NAMED_MAX).cloned().collect(),
            rivals: self.found.rivals.iter().take(NAMED_MAX).copied().collect(),
            leftovers: self.found.leftovers.iter().take(NAMED_MAX).copied().collect(),
            ..Progress::default()
        }
    }
}

/// The time between verification passes: one log interval for each piece and each KiB, but at most
/// `--backup-verify-every`. So a tiny backup is verified more often.
fn pass_interval(found: &Audited, context: &Context<'_>) -> Duration {
    let cost = found.pieces.len() as u64 + (found.bytes >> 10);
    let pause = context.policy.log_interval.saturating_mul(cost.try_into().unwrap_or(u32::MAX));
    pause.min(context.safeguards.verify_interval)
}
