//! Unrelated clusters at the addresses of this one, and the passing of hours. None of that may stop it.

use super::intent::Command;
use super::settings::Listing;
use super::splits::OBSERVATION;
use super::{OperatorWorld, SECOND};
use crate::check::Verdict;
use crate::story::Kind;

impl OperatorWorld {
    /// Starts a cluster of one with another token. It keeps the machine's name, and may be restored.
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

    /// One initial member first runs on the stale directory of an earlier trial.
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

    /// All wall clocks advance by hours, which would take too long to simulate.
    pub(super) fn age(&mut self) {
        let hours = self.fleet.chance.between(1, 30);
        self.note(Kind::Phase, format!("{hours} hours pass"));
        self.fleet
            .machines
            .iter_mut()
            .for_each(|it| it.clock.jump((hours * 3_600 * SECOND).cast_signed()));
    }
}
