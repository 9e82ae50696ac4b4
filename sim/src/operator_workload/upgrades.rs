//! Upgrades, rollbacks and their finalization.
//!
//! The format level is the version of the data formats that a cluster uses. The previous release is simulated
//! by this code, limited to the highest level that an upgraded cluster reaches without `upgrade finalize`.

use quorra_core::format::Level;

use super::intent::Command;
use super::{MACHINES, OperatorWorld, SECOND};
use crate::check::{Rule, Verdict};
use crate::disk::Crash;
use crate::story::Kind;

pub(super) const PREVIOUS: Level = Level::AUTOMATIC;

impl OperatorWorld {
    /// Whether the cluster ran the previous version, and the product promises a way back to that.
    fn can_roll_back(&self) -> bool {
        self.deployment.begins_with_previous_version
            && !self.is_finalizing
            && !self.ledger.has_split
    }

    /// Upgrades or rolls back one machine after the other, perhaps not all. Then it may finalize.
    pub(super) async fn change_version(&mut self) -> Verdict {
        if self.ledger.newest_acknowledged().is_none() {
            return Ok(());
        }
        let is_upgraded =
            self.wanted.iter().any(|at| self.fleet.machines[*at].flags.version > Some(PREVIOUS));
        let rolls_back = is_upgraded && self.can_roll_back() && self.fleet.chance.per_mille(600);
        self.fleet.trace.count(if rolls_back { "rollbacks" } else { "upgrades" });
        let first = self.fleet.chance.pick(&[0, 0, 1]);
        for at in first..MACHINES {
            if rolls_back && !self.can_roll_back() {
                break;
            }
            if self.install(at, if rolls_back { PREVIOUS } else { Level::CURRENT }) {
                self.pause(2 * SECOND).await?;
            }
        }
        if self.fleet.machines.iter().all(|it| it.flags.version > Some(PREVIOUS))
            && self.fleet.chance.per_mille(400)
        {
            self.is_finalizing = true;
            self.start_carelessly(&Command::Finalize);
        }
        Ok(())
    }

    /// Installs a version. Returns whether a member was restarted for that.
    pub(super) fn install(&mut self, at: usize, version: Level) -> bool {
        let machine = &mut self.fleet.machines[at];
        if machine.flags.version.replace(version) == Some(version) || machine.held_down {
            return false;
        }
        self.note(Kind::Member(at), format!("m{at} gets the version of format level {version}"));
        self.kill(at, Crash::Process);
        true
    }

    /// Checks the format level that a member has applied.
    pub(super) fn check_level(&self, at: usize, level: Level) -> Verdict {
        Rule::FormatLevel.require(level <= PREVIOUS || !self.can_roll_back(), || {
            format!("m{at} applies format level {level}, although the upgrade was not finalized")
        })
    }
}
