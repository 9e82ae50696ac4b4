//! Checks that the source (the etcd cluster being imported) was not wiped or restored since it supplied the
//! copy, which is its data in this cluster.

use quorra_core::plant::Bug;
use quorra_core::replica::ImportReport;
use quorra_core::store::live_import::{Lineage, Phase};

use super::Session;
use crate::procedures::import::comparison::has_all_keys;
use crate::procedures::import::lineage::Sample;
use crate::procedures::import::{Environment, Member, Stop, old_copy};

pub(super) fn gone_back(revision: i64, report: &ImportReport) -> Stop {
    Stop::Failed(format!(
        "the source has gone back from revision {} to {revision}. {}",
        old_copy::newest_revision(report),
        old_copy::advice(report)
    ))
}

impl<E: Environment, M: Member> Session<'_, '_, E, M> {
    /// Fails unless the source continues the history of the copy. Sets [`Link::difference`] if it does, but
    /// the copy has missed some of its changes.
    pub(super) async fn check_history(&mut self) -> Result<(), Stop> {
        if Bug::UncheckedSource.is_planted() {
            return Ok(());
        }
        let (sample, seen) = (self.link.inspect().await?.sample, self.link.seen());
        let (revision, copied) =
            (self.source.header().await?.revision, self.link.report().revision);
        // Record a failure of this check permanently. A wiped or restored source would pass it later, once
        // its revision and Raft index have grown.
        if revision < old_copy::newest_revision(self.link.report()) {
            self.link.record(|seen| seen.is_replaced = true).await?;
            return Err(gone_back(revision, self.link.report()));
        }
        let is_replaced = seen.is_replaced
            || seen.rules_out(revision, self.source.read_status().await?.raft_index);
        // Record it before the next requests, which may fail until the source has grown.
        self.link.record(|seen| seen.is_replaced = is_replaced).await?;
        let compared = Sample::new(copied, &sample);
        let (mut lineage, mut is_exact) = compared.compare(self.source).await?;
        // A copy that rejects a change returns to the phase `Loading`, possibly in the middle of a revision.
        let may_be_partial = self.link.phase() == Phase::Loading && copied > 1;
        if lineage == Lineage::Different
            && compared.has_only_missed_changes(self.source, may_be_partial).await?
        {
            (lineage, is_exact) = (Lineage::Same, false);
            self.link.set_difference(Some("the source's watch has omitted changes"));
        }
        // A restored source is accepted only if it lacks nothing. An empty copy would match a wiped one too.
        let may_have_all = lineage == Lineage::Same
            && is_exact
            && !sample.is_empty()
            && self.link.phase() != Phase::Loading;
        let has_all = is_replaced && may_have_all && has_all_keys(self.source, self.link).await?;
        if has_all {
            self.is_proven = true;
            self.link.set_difference(None);
            // Otherwise the next check would take the new Raft log for another restore.
            self.record_position().await?;
        }
        let is_replaced = lineage == Lineage::Different || is_replaced && !has_all;
        self.link.record(|seen| seen.is_replaced = is_replaced).await?;
        let finding = match lineage {
            Lineage::Same if !is_replaced => return Ok(()),
            Lineage::Same => "has begun a new Raft log, and may lack the changes up to",
            Lineage::Different => "has other keys than the copy at",
            Lineage::Unknown => "has none of the compared keys left, and is compacted beyond",
        };
        let advice = old_copy::advice(self.link.report());
        Err(Stop::Failed(format!("the source {finding} revision {copied}. {advice}")))
    }

    /// Records the source's Raft index and revision. A restore begins a new Raft log, so they reveal a later
    /// restore of the source.
    pub(super) async fn record_position(&mut self) -> Result<(), Stop> {
        let position =
            (self.source.read_status().await?.raft_index, self.source.header().await?.revision);
        self.link.record(|seen| (seen.raft_index, seen.revision) = position).await
    }
}
