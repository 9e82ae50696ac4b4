//! How a run ends: the operator follows the runbook, or another cluster takes the source's place.
//!
//! A live import replicates a running cluster (the "source") into a new one (the "copy"). To finish, it makes
//! the source reject writes with a CORRUPT alarm (the "fence"), and then the copy starts to accept writes
//! (the "switch"). Afterwards the copy keeps watching the source, where clients may still renew leases.
//! `force-end-watch` ends that.

use bytes::Bytes;
use quorra_core::identity::ClusterId;
use quorra_core::store::live_import::Phase;
use quorra_net::proto::admin::ImportResponse;
use quorra_net::proto::{DeleteRangeRequest, PutRequest};

use super::checker::{BOUND, PASSWORD_BOUND};
use super::clients::TTL_MAX;
use super::operator::{Act, PATIENCE, SOURCE_ID, command, compact, disarm};
use super::{COPY, ImportWorld, MACHINES, RIVAL, SECOND, SOURCE};
use crate::check::{Rule, Verdict, Violation};
use crate::fleet::waiting::Waiting;
use crate::tasks::Node;

/// What runs at the source's addresses once the source has been replaced.
#[derive(Clone, Copy, Debug)]
enum Replacement {
    Wiped,
    Restored,
    OtherCluster,
    TheCopy,
}

impl ImportWorld {
    async fn command(&mut self, action: &'static str) -> Result<ImportResponse, Violation> {
        self.repeat(action, async move |it| command(&it, COPY, action).await).await
    }

    /// Waits until no fault has an effect any more, and then for this long.
    async fn wait_calm(&mut self, time: u64) -> Verdict {
        let is_calm = |it: &Self| it.fleet.now >= it.calm_from() && !it.calls.has_late_requests();
        self.wait_until(PATIENCE, is_calm).await?;
        self.wait(time).await
    }

    async fn check_not_ready(&mut self) -> Verdict {
        let is_ready = self.perform(async |it| it.open(COPY).is_ready().await).await?;
        Rule::TruthfulImport.require(!is_ready, || format!("m{COPY} is ready, and cannot serve"))
    }

    pub(super) async fn follow_runbook(&mut self, clients: &mut Node) -> Verdict {
        self.remove_import(RIVAL..MACHINES);
        self.wait_calm(0).await?;
        if self.copy_view().phase == Some(Phase::Following) && self.chance.per_mille(200) {
            let has_passwords =
                |it: &Self| it.copy_view().passwords == it.checker.source().passwords;
            self.wait_until(2 * PASSWORD_BOUND, has_passwords).await?;
        }
        if self.chance.per_mille(500) {
            self.act(Act::SwitchAuth)?;
            let pause = self.chance.pick(&[0, SECOND, BOUND + SECOND]);
            self.wait(pause).await?;
        }
        if self.chance.per_mille(400) {
            self.act(Act::Finish)?;
            self.await_any_step().await?;
            self.act(Act::Abort)?;
        }
        if self.finish().await? == Phase::Aborted {
            self.fleet.trace.count("imports aborted");
            self.wait(BOUND + SECOND).await?;
            return self.check_not_ready().await;
        }
        self.fleet.trace.count("imports finished");
        if self.chance.per_mille(500) {
            self.act(Act::Disarm)?;
        }
        self.wait(BOUND + 2 * SECOND).await?;
        self.check_slipped_writes().await?;
        if self.chance.per_mille(500) {
            self.stop_source().await?;
        }
        self.note("the clients stop");
        clients.restart();
        let are_gone = self.wait_until(PATIENCE, |it| it.copy_view().leases == 0).await?;
        Rule::LeaseEnds.require(are_gone, || "imported leases do not expire".into())?;
        self.await_backup(COPY).await
    }

    /// Repeats `import finish` until the import is over, and returns its last phase.
    pub(super) async fn finish(&mut self) -> Result<Phase, Violation> {
        let end = self.fleet.now + PATIENCE;
        loop {
            let view = self.copy_view();
            if let Some(phase @ (Phase::Finished | Phase::Aborted)) = view.phase {
                return Ok(phase);
            }
            // An alarm that is not this import's is the fence of a deleted import. The operator must disarm
            // it.
            let is_orphan = |id: &u64| view.fences.is_some_and(|own| !own.contains(*id));
            if self.checker.source().alarms.keys().any(is_orphan) {
                self.perform(async |it| disarm(&it, SOURCE).await).await?;
            }
            let status = self.command("finish").await?;
            Rule::Completes.require(self.fleet.now < end, || {
                format!("the import does not finish: {status:?}")
            })?;
            self.wait(SECOND).await?;
        }
    }

    async fn check_slipped_writes(&mut self) -> Verdict {
        let status = self.command("status").await?;
        let (source, switch) = (self.checker.source(), self.copy_view().switch_revision);
        // The status must list the keys written at the source after the switch, but cannot list one that was
        // deleted and compacted since.
        let exists = |key: &&Bytes| source.keys.iter().any(|pair| pair.key == **key);
        let mut slipped =
            self.checker.written.range(switch + 1..).map(|(_, key)| key).filter(exists);
        let is_reported = status.unverified.is_empty()
            && status.slipped_revisions == source.revision - switch
            && slipped.all(|key| status.slipped_keys.contains(key));
        Rule::OneWriter.require(is_reported, || {
            format!(
                "the source went from revision {switch} to {}, and the status is {status:?}",
                source.revision
            )
        })
    }

    /// Cuts the import off from the source, which still renews leases. Then stops the source, and sends
    /// `force-end-watch`.
    async fn stop_source(&mut self) -> Verdict {
        self.separate(PATIENCE);
        self.wait(BOUND + SECOND).await?;
        let status = self.command("status").await?;
        Rule::TruthfulImport
            .require(status.leases_suspended && !status.unverified.is_empty(), || {
                format!("the source is silent, and the status is {status:?}")
            })?;
        self.note("the operator stops the source, and ends the watch");
        self.checker.is_source_gone = true;
        self.remove(self.source.clone());
        self.command("force-end-watch").await?;
        if self.chance.per_mille(500) {
            self.act(Act::RestartCopy)?;
        }
        self.wait(TTL_MAX * SECOND).await
    }

    /// Replaces the source with another cluster, which the import must neither copy nor fence.
    pub(super) async fn replace_source(&mut self, backup: Bytes) -> Verdict {
        use Replacement::*;
        self.remove_import(RIVAL..MACHINES);
        let has_copy =
            |it: &Self| it.copy_view().copied > 0 || it.copy_view().phase == Some(Phase::Aborted);
        let has_copy = self.wait_until(PATIENCE, has_copy).await?;
        Rule::Completes.require(has_copy, || "the import never follows".into())?;
        if self.chance.per_mille(400) {
            self.act(Act::Finish)?;
            self.await_any_step().await?;
        }
        let replacement =
            self.chance.pick(&[Wiped, Wiped, Restored, Restored, OtherCluster, TheCopy]);
        self.note(&format!("the source is replaced: {replacement:?}"));
        self.fleet.trace.count("import sources replaced");
        self.checker.is_source_gone = true;
        self.remove(self.source.clone());
        match replacement {
            Wiped => self.deploy_source(SOURCE_ID, None)?,
            Restored => self.deploy_source(SOURCE_ID, Some(&backup))?,
            OtherCluster => self.deploy_source(ClusterId(SOURCE_ID.0 + 1), None)?,
            TheCopy => self.calls.redirected_to = Some(COPY),
        }
        if matches!(replacement, Wiped | Restored) && self.chance.per_mille(600) {
            let has_keys = !self.copy_view().keys.is_empty();
            let passes_log = matches!(replacement, Wiped) && has_keys && self.chance.per_mille(600);
            self.outgrow_copy(passes_log).await?;
        }
        self.wait_calm(0).await?;
        let status = self.command("finish").await?;
        self.wait(BOUND).await?;
        let ImportResponse { phase, problem, unverified, .. } = self.command("status").await?;
        let says_why = match phase.as_str() {
            "finished" => status.phase == phase && !unverified.is_empty(),
            "aborted" => true,
            _ => !problem.is_empty(),
        };
        Rule::TruthfulImport.require(says_why, || {
            format!("the import is {phase} without its source, and reports nothing")
        })?;
        if phase == "finished" { Ok(()) } else { self.check_not_ready().await }
    }

    /// Writes to the source's replacement, while the import is cut off, until it passes the copy's revision.
    ///
    /// Then the replacement is compacted. With `passes_log`, its Raft index is instead raised above the old
    /// source's, so that the import can tell the two clusters apart only by their keys.
    pub(super) async fn outgrow_copy(&mut self, passes_log: bool) -> Verdict {
        self.separate(if passes_log { PATIENCE / 2 } else { BOUND });
        let (wanted, entries) = (self.checker.source().revision, self.checker.source().applied);
        self.repeat("a write to the new cluster", async move |dialer| {
            let source = dialer.open(SOURCE);
            let request = PutRequest { key: "new".into(), ..Default::default() };
            for _ in 0..wanted {
                source.ask::<()>("KV/Put", request.clone()).await?;
            }
            if !passes_log {
                return compact(&source).await.map(drop);
            }
            // Deleting an absent key adds a log entry, but no revision.
            let request = DeleteRangeRequest { key: "none".into(), ..Default::default() };
            for _ in 0..entries {
                source.ask::<()>("KV/DeleteRange", request.clone()).await?;
            }
            Some(())
        })
        .await
    }
}
