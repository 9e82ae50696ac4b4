//! The other members' backup reports, and the check of this member's encryption key against them.

use alloc::collections::BTreeMap;
use alloc::string::String;

use super::context::Context;
use crate::backup::{Fitness, KeyId, KeyRing, Progress, Record, Report, Retention};
use crate::identity::MemberId;
use crate::plant::Bug;
use crate::raft::{Index, Term};
use crate::time::{Duration, Instant, WallTime};

/// The peers' backup reports. A member without a backup target keeps them too.
#[derive(Default)]
pub(in crate::replica) struct PeerReports {
    /// The latest report of each connected member.
    pub(super) reports: BTreeMap<MemberId, Report>,
    /// The last reported `--backup-keep` of each member, which is kept while the member is down.
    pub(super) retentions: BTreeMap<MemberId, Retention>,
    /// Where the last leader (possibly this member) backs up, and the last entry that it has stored there.
    pub(super) stored: Option<(Record, Index)>,
    /// The last term whose leader has reported a completed round of log uploads.
    pub(super) stored_in: Term,
    /// When a leader last verified all backup files. None if it has reported a problem.
    pub(super) verified: Option<WallTime>,
    /// The newest restorable time, its age in the leader's report, and when that report arrived.
    complete: Option<(WallTime, Duration, Instant)>,
}

impl PeerReports {
    pub(in crate::replica) fn forget(&mut self, peer: MemberId) {
        self.reports.remove(&peer);
    }

    pub(super) fn note_progress(&mut self, now: Instant, progress: &Progress) {
        let is_intact = progress.losses.is_empty() && progress.check_failure.is_none();
        self.verified = progress.verified.or(self.verified).filter(|_| is_intact);
        self.stored = progress.stored.clone().or_else(|| self.stored.take());
        self.complete = progress.complete.map(|(time, age)| (time, age, now)).or(self.complete);
    }

    pub(super) fn complete(&self, now: Instant) -> Option<(WallTime, Duration)> {
        self.complete.map(|(time, age, heard)| (time, age.saturating_add(now.since(heard))))
    }
}

impl Context<'_> {
    /// The cluster's backup target and key. From format level 3 (version 0.3.0) on, they are in the
    /// replicated state. Otherwise they come from the last leader's report.
    pub(super) fn record(&self) -> Option<&Record> {
        self.state.backup_record().or_else(|| self.peers.stored.as_ref().map(|(record, _)| record))
    }

    /// The combined retention of all members, so that one with a shorter `--backup-keep` does not delete what
    /// another would keep.
    pub(super) fn retention(&self) -> Retention {
        let others = self
            .state
            .membership()
            .members
            .keys()
            .filter_map(|id| self.peers.retentions.get(id).copied());
        others.fold(self.safeguards.retention, Retention::join)
    }

    /// Whether every other member has read its key file, and reported.
    pub(super) fn has_heard_all(&self) -> bool {
        let checked = self.peers.reports.values().filter(|it| it.fitness != Fitness::Unknown);
        checked.count() + 1 >= self.state.membership().members.len()
    }

    /// Whether the cluster has no backup yet, and another member has reported an encryption key.
    pub(super) fn expects_encryption(&self) -> bool {
        self.record().is_none() && self.peers.reports.values().any(|report| report.key.is_some())
    }

    /// Whether a leader has encrypted the backup, and this member may not continue it in plaintext. A leader's
    /// key alone proves nothing, because that leader may be unable to reach the target.
    pub(super) fn forbids_plaintext(&self) -> bool {
        let has_encrypted = |report: &Report| {
            report.key.is_some() && report.progress.as_ref().is_some_and(|it| it.complete.is_some())
        };
        let is_recorded = self.record().is_some_and(|record| record.key.is_some());
        !self.safeguards.allows_plaintext
            && (is_recorded || self.peers.reports.values().any(has_encrypted))
    }

    /// Checks that a member with these keys may continue the backup. `found` is the key that the
    /// target shows, if any.
    pub(super) fn admit(&self, keys: &KeyRing, found: Option<KeyId>) -> Result<(), String> {
        let used = [self.record().and_then(|record| record.key), found];
        let (reports, members) = (&self.peers.reports, self.state.membership().members.len());
        let is_unanimous = reports.len() + 1 >= members
            && reports.values().all(|report| report.key == keys.current);
        match keys.current {
            _ if used == [None; 2] || Bug::BackupKeyIsLocal.is_planted() => Ok(()),
            None if self.safeguards.allows_plaintext => Ok(()),
            None => {
                Err("the backup is encrypted, but this member has no --backup-key-file. Give it \
                         the key, or set --backup-allow-plaintext to stop encrypting"
                    .into())
            }
            Some(_) if used.iter().flatten().any(|key| keys.known.contains(key)) => Ok(()),
            Some(_) if is_unanimous => Ok(()),
            Some(_) => Err("this member's --backup-key-file lacks the key that the backup is \
                            encrypted with. Give all members the same file"
                .into()),
        }
    }
}
