//! A new leader finds out which series in the backup target is its cluster's, and whether its encryption key
//! may continue that series.
//!
//! A *piece* is a backup file: a full backup, or a run of log entries. A *series* is a chain of pieces
//! without gaps. A *history* is a cluster's log since a bootstrap, a restore or `--force-new-cluster`. A
//! history has one *branch*, or several if its log has diverged, as after a start from an old copy of a disk.
//! A *candidate* is the newest series of a branch, as found by listing the target (the *survey*).

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;

use super::context::Context;
use crate::backup::note::{Branch, Extent, Fact, Label, Parent};
use crate::backup::survey::{Candidate, Survey};
use crate::backup::{KeyId, Piece, Point, Series};
use crate::disk::DiskRead;
use crate::raft::{Entry, Index, Term};
use crate::replica::ReadId;
use crate::store::command::stamp_of;

/// The result of a takeover: where and how the leader continues the backup.
pub(super) struct Start {
    pub(super) label: Label,
    pub(super) key: Option<KeyId>,
    /// The point to continue at, and the newest full backup of its series. None for a new series.
    pub(super) tip: Option<(Point, Piece)>,
    /// The series of the branch that reaches furthest, even if it cannot be continued.
    pub(super) former: Option<Series>,
    /// The series in the target. A new one must have another name.
    pub(super) existing: BTreeSet<Series>,
    /// A full backup is due at once, because no series can be continued or the encryption key has changed.
    pub(super) needs_full: bool,
    /// The cluster is known to have backed up to this target, but those files are gone.
    pub(super) has_vanished: bool,
    /// To be stored before the first log piece.
    pub(super) facts: Vec<Fact>,
}

/// Finds this cluster's series by comparing each candidate's last entry with the member's log. It starts with
/// the candidate that reaches furthest.
pub(super) struct Takeover {
    survey: Survey,
    /// The candidates before this index have yet to be compared.
    left: usize,
    /// The next earlier entry to read, because the entry at the candidate's end has no timestamp to compare.
    earlier: Option<Index>,
    /// The candidates that the log neither confirms nor contradicts, as when it no longer has their entries.
    undecided: Vec<Candidate>,
    confirmed: Option<Candidate>,
    /// Branches that a copy of this cluster has also written to. They are not continued, even if their ends
    /// match the log.
    mixed: Vec<Branch>,
}

impl Takeover {
    pub(super) fn new(survey: Survey, mixed: Vec<Branch>) -> Self {
        Self {
            left: survey.candidates.len(),
            survey,
            undecided: Vec::new(),
            confirmed: None,
            earlier: None,
            mixed,
        }
    }

    /// Requests the next entry to compare. None if the search is over.
    ///
    /// `own` is the most that this cluster can have uploaded. Leadership must have been confirmed after the
    /// survey, so that a candidate beyond `own` is known to be another cluster's, and not a later leader's.
    pub(super) fn read_next(
        &mut self,
        own: Extent,
        context: &mut Context<'_>,
    ) -> Option<(ReadId, DiskRead, Index)> {
        if let Some(index) = self.earlier.take() {
            match context.storage.read_entries(index, 1, context.effects) {
                Some((id, read)) => return Some((id, read, index)),
                None => self.undecided.push(self.survey.candidates[self.left]),
            }
        }
        while self.confirmed.is_none() {
            self.left = self.left.checked_sub(1)?;
            let candidate = self.survey.candidates[self.left];
            // After `--force-new-cluster`, the log also matches the end of the old history's series. So a
            // series that does not name its history cannot be taken for this cluster's.
            let may_be_parent = candidate.label.is_none() && context.history().parent.is_some();
            if !own.includes(candidate.extent)
                || may_be_parent
                || candidate.label.is_some_and(|label| self.mixed.contains(&label.branch))
            {
                continue;
            }
            if let Some(Point { index, .. }) = candidate.end
                && let Some((id, read)) = context.storage.read_entries(index, 1, context.effects)
            {
                return Some((id, read, index));
            }
            self.undecided.push(candidate);
        }
        None
    }

    pub(super) fn on_entry(&mut self, entry: Option<&Entry>) {
        let candidate = self.survey.candidates[self.left];
        let Some((entry, end)) = entry.zip(candidate.end) else {
            return self.undecided.push(candidate);
        };
        if entry.index == end.index && entry.term != end.term {
            return;
        }
        // Compare the timestamp too: another history, or a copy of this one, can have the same index and
        // term.
        match stamp_of(&entry.payload).filter(|stamp| stamp.0 != 0) {
            Some(stamp) => self.confirmed = (stamp == end.time).then_some(candidate),
            None if candidate.label.is_some() && entry.index > Index(1) => {
                self.earlier = Some(entry.index.previous());
            }
            None => self.undecided.push(candidate),
        }
    }

    /// # Errors
    /// If the member's key is not the backup's.
    pub(super) fn finish(&self, term: Term, context: &Context<'_>) -> Result<Start, String> {
        let Survey { keys, candidates, parent, is_encrypted, existing } = &self.survey;
        let record = context.record().filter(|it| it.branch.history == context.history().id);
        let recorded = record.map(|record| record.branch);
        let labels = || candidates.iter().filter_map(|candidate| candidate.label);
        // If the log confirms no candidate, use the branch that the cluster has recorded as its backup. If
        // none is recorded and the history has only one branch, use that.
        let presumed = self.undecided.iter().chain(&candidates[..self.left]).find(|candidate| {
            let is_only = recorded.is_none() && labels().count() == 1;
            candidate.label.is_some_and(|label| is_only || recorded == Some(label.branch))
        });
        let own = self.confirmed.as_ref().or(presumed);
        let is_encrypted = *is_encrypted || context.expects_encryption();
        let foreign = (is_encrypted && keys.current.is_none()).then_some(KeyId::UNKNOWN);
        context.admit(keys, own.map_or(foreign, |own| own.key))?;

        let unused = recorded.filter(|branch| labels().all(|label| label.branch != *branch));
        let known = self.confirmed.iter().chain(presumed).find_map(|own| own.label);
        let label = known.unwrap_or_else(|| {
            let unique = context.now.wall.0.cast_unsigned() ^ context.now.monotonic.0 | 1;
            let number = if labels().next().is_some() { unique } else { 0 };
            let parent = context.history().parent.map(|fork| Parent {
                history: fork.id,
                revision: fork.revision,
                extent: *parent,
            });
            Label {
                branch: unused.unwrap_or_else(|| Branch { history: context.history().id, number }),
                born: own.map_or(context.now.wall, |own| own.series.begun),
                parent,
            }
        });
        let tip = self.confirmed.and_then(|own| own.tip);
        let is_same_target = record.is_some_and(|record| record.target == context.policy.target);
        let (now, continued) = (context.now.wall, self.confirmed.filter(|own| own.tip.is_some()));
        let former = own.filter(|own| own.label == Some(label));
        // Record no takeover for the final upload at shutdown, because this member may not be the leader.
        let takeover = continued
            .as_ref()
            .or(former)
            .filter(|own| own.extent.term < term && !context.is_stopping);
        let jump =
            own.and_then(|own| own.jump_to(now)).map(|jump| Fact::Clock(context.applied, jump));
        Ok(Start {
            facts: takeover
                .map(|own| Fact::Takeover(term, own.extent))
                .into_iter()
                .chain(jump)
                .collect(),
            label,
            key: keys.current,
            tip,
            former: former.map(|own| own.series),
            existing: existing.clone(),
            needs_full: own.is_none_or(|own| own.key != keys.current)
                || own.is_some_and(|own| own.may_lack_full_with_key)
                || tip.is_none_or(|(_, full)| full.is_encrypted != keys.current.is_some()),
            has_vanished: own.is_none() && unused.is_some() && is_same_target,
        })
    }
}
