//! How the operator restores a snapshot.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use quorra_core::raft::Term;
use quorra_core::replica::Bootstrap;
use quorra_net::procedures::{RunningCluster, may_restore_if_new, restored_id};

use super::intent::Intent;
use super::late_restores::AFTERMATH;
use super::settings::Listing;
use super::{CLONE, MACHINES, MILLISECOND, OperatorWorld, SECOND};
use crate::check::{Rule, Verdict, Violation};
use crate::coverage::Activity;
use crate::fleet::waiting::Waiting;
use crate::restore;
use crate::story::Kind;

impl OperatorWorld {
    /// Runs `snapshot restore` on an empty directory. `began` is when the operator began to restore the
    /// cluster.
    pub(crate) fn restore_onto(&mut self, at: usize, file: Bytes, began: u64) -> Verdict {
        self.install_snapshot(at, &self.newcomer(at).intended(), (file, Term(0)), began)
    }

    /// Runs `quorractl restore`, which first queries the other members and may refuse. Returns whether the
    /// snapshot was restored.
    pub(crate) async fn restore_guarded(
        &mut self,
        at: usize,
        file: Bytes,
        began: u64,
        if_new: bool,
    ) -> Result<bool, Violation> {
        let (newcomer, link) = (self.newcomer(at), self.mailbox.link(at, Intent::Nothing));
        let mut first = newcomer.intended();
        first.cluster = restored_id(first.cluster, &newcomer.token);
        let (is_allowed, mut node) = (Arc::new(OnceLock::new()), self.scheduler.node());
        let (result, cluster) = (is_allowed.clone(), first.cluster);
        self.fleet.wires.power(at, true);
        node.spawn(move || async move {
            let is_wanted = !if_new || may_restore_if_new(&link, &newcomer).await;
            let running = RunningCluster::find(&link, &newcomer).await;
            _ = result.set(is_wanted && !running.is_some_and(|it| it.forbids(cluster)));
        });
        // The operator interrupts a command that keeps waiting for other members.
        self.wait_until(5 * SECOND, |_| is_allowed.get().is_some()).await?;
        node.restart();
        if is_allowed.get() != Some(&true) {
            return Ok(false);
        }
        self.install_snapshot(at, &first, (file, Term(0)), began).map(|()| true)
    }

    /// Fills an empty directory with a snapshot. `term` is the Raft term that clients have already seen,
    /// below which the new cluster must not start.
    pub(crate) fn install_snapshot(
        &mut self,
        at: usize,
        first: &Bootstrap,
        (file, term): (Bytes, Term),
        began: u64,
    ) -> Verdict {
        self.note(Kind::Member(at), format!("m{at} is restored from a snapshot"));
        let (_, state) = restore::onto(
            &mut self.fleet.machines[at].disk,
            file,
            first,
            Bootstrap::continuing(term),
        )?;
        (self.services[at].id, self.services[at].activity) =
            (Some(first.member), Some(Activity::Restore));
        self.fleet.histories.has_forked = true;
        self.fleet.assign(at, first);
        self.late_restores.replace(at, Some(self.fleet.now));
        self.ledger.restored(at, began, &state);
        Ok(())
    }

    /// Simulates an interrupted restore, which has written only the data directory's `layout` file, and
    /// starts the machine. The member must not bootstrap an empty cluster.
    pub(super) async fn start_incomplete_restore(&mut self) -> Verdict {
        self.wipe(CLONE)?;
        self.fleet.machines[CLONE].disk.establish(true);
        (self.services[CLONE].listing, self.services[CLONE].is_damaged) = (Listing::Alone, true);
        self.enable(CLONE, 0);
        self.wait(SECOND).await?;
        Rule::NoEmptyCluster.require(self.services[CLONE].id.is_none(), || {
            format!("m{CLONE} takes a part of a restored directory for a new one")
        })?;
        self.wipe(CLONE)
    }

    /// Restores a snapshot on a bare quorum, and later restores it again. The second restore misses a
    /// minority, and begins with the hosts that the first restore left out.
    pub(super) async fn restore_twice(&mut self) -> Verdict {
        let Some(file) = self.snapshot.clone() else { return Ok(()) };
        self.fleet.trace.count("repeated restores");
        let mut machines = self.wanted.clone();
        self.fleet.chance.shuffle(&mut machines);
        let quorum = machines.len() / 2 + 1;
        for is_repeated in [false, true] {
            (0..MACHINES).for_each(|at| self.disable(at));
            if is_repeated {
                self.wait(AFTERMATH + SECOND).await?;
                machines.reverse();
                machines[quorum..].iter().for_each(|at| self.enable(*at, 0));
            }
            let began = self.fleet.now;
            for &at in &machines[..quorum] {
                self.wipe(at)?;
                self.services[at].listing = Listing::Wanted;
                self.restore_onto(at, file.clone(), began)?;
                self.enable(at, 0);
                self.wait(if is_repeated { 3 * SECOND } else { 0 }).await?;
            }
            let first = machines[0];
            self.wait_until(5 * SECOND, |world| world.services[first].history.is_some()).await?;
            self.pause(SECOND).await?;
        }
        Ok(())
    }

    /// Restores a snapshot on one machine after the other. One may be missed, and keep its old data.
    pub(super) async fn restore(&mut self) -> Verdict {
        let Some(file) = self.snapshot.clone() else { return Ok(()) };
        self.fleet.trace.count("restores");
        let mut machines = self.wanted.clone();
        self.fleet.chance.shuffle(&mut machines);
        let missed = usize::from(machines.len() > 1 && self.fleet.chance.per_mille(600));
        if self.fleet.chance.per_mille(600) {
            (0..MACHINES).for_each(|at| self.disable(at));
        }
        let (began, is_guarded) = (self.fleet.now, self.fleet.chance.per_mille(250));
        machines[..missed].iter().for_each(|at| self.enable(*at, 4 * SECOND));
        for at in machines.into_iter().skip(missed) {
            self.wipe(at)?;
            self.services[at].listing = Listing::Wanted;
            if is_guarded {
                let if_new = self.fleet.chance.per_mille(300);
                self.restore_guarded(at, file.clone(), began, if_new).await?;
            } else {
                self.restore_onto(at, file.clone(), began)?;
            }
            self.enable(at, SECOND);
            let longest = self.fleet.chance.pick(&[100 * MILLISECOND, 5 * SECOND]);
            self.pause(longest).await?;
        }
        Ok(())
    }
}
