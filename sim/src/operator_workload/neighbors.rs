//! Starts unrelated clusters ("neighbors") at addresses that the tested cluster uses, and lets hours pass.
//! Neither may stop the tested cluster from serving.

use super::intent::Command;
use super::settings::Listing;
use super::splits::OBSERVATION;
use super::{OperatorWorld, SECOND};
use crate::check::Verdict;
use crate::story::Kind;

impl OperatorWorld {
    /// Starts a single-member cluster with another `--initial-cluster-token`. The member keeps the machine's
    /// name, and may start from a snapshot.
    pub(super) async fn start_neighbor(&mut self, at: usize) -> Verdict {
        self.wipe(at)?;
        self.note(Kind::Member(at), format!("m{at} belongs to an unrelated cluster"));
        (self.services[at].listing, self.services[at].is_neighbor) = (Listing::Alone, true);
        if let Some(file) = self.snapshot.clone().filter(|_| self.fleet.chance.per_mille(400)) {
            self.restore_onto(at, file, self.fleet.now)?;
        }
        self.enable(at, 0);
        self.pause(3 * SECOND).await
    }

    /// A member's host is lost, and a neighbor gets its address for a while.
    pub(super) async fn recycle_address(&mut self, at: usize) -> Verdict {
        self.start_neighbor(at).await?;
        self.pause(OBSERVATION).await?;
        self.wipe_one(at).await
    }

    /// `member add` names a host on which a neighbor runs.
    pub(super) async fn add_neighbor(&mut self) -> Verdict {
        let Some(&at) = self.free_machines().first() else { return Ok(()) };
        self.start_neighbor(at).await?;
        self.start_command(Command::Add { at, is_learner: true });
        self.pause(OBSERVATION).await?;
        self.wipe(at)
    }

    /// Deploys the cluster while one initial member still runs a neighbor, as if left over from a trial.
    /// Later that machine is wiped and started properly.
    pub(super) async fn deploy_with_stale_directory(&mut self) -> Verdict {
        let stale = self.wanted.len() - 1;
        self.start_neighbor(stale).await?;
        (0..stale).for_each(|at| self.enable(at, SECOND));
        self.pause(OBSERVATION).await?;
        self.wipe(stale)?;
        self.services[stale].listing = Listing::Wanted;
        self.enable(stale, 0);
        self.pause(3 * SECOND).await
    }

    /// Makes all wall clocks jump by hours, because simulating that time would take too long.
    pub(super) fn age(&mut self) {
        let hours = self.fleet.chance.between(1, 30);
        self.note(Kind::Phase, format!("{hours} hours pass"));
        self.fleet
            .machines
            .iter_mut()
            .for_each(|it| it.clock.jump((hours * 3_600 * SECOND).cast_signed()));
    }
}
