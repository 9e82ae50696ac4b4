//! Copies of data directories, and the states that members have set aside.
//!
//! A member whose state differs from the quorum's sets it aside: it saves a copy before it repairs itself.

use quorra_core::store::State;

use super::Scenario;
use crate::disk::Disk;

/// A copy of the data that a machine had synced, like a snapshot of its volume.
#[derive(Debug)]
pub struct DirectoryCopy {
    at: usize,
    disk: Disk,
}

impl Scenario {
    /// Copies the data directory of a machine, which may be running.
    #[must_use]
    pub fn copy_directory(&mut self, at: usize) -> DirectoryCopy {
        let disk = self.step(&format!("the disk of m{at} is copied")).machines[at].disk.platter();
        DirectoryCopy { at, disk }
    }

    /// Kills the process, and replaces its data directory with the copy. The machine stays stopped. Reverting
    /// a quorum can lose committed entries, so this ends the consensus checks.
    pub fn revert(&mut self, DirectoryCopy { at, disk }: DirectoryCopy) {
        self.kill(at);
        self.step(&format!("the disk of m{at} is reverted to its copy")).revert_disk(at, disk);
    }

    /// Replaces the data directory of machine `to` with a copy of that of `from`. The machine stays stopped.
    #[track_caller]
    pub fn copy_to(&mut self, from: usize, to: usize) {
        self.step(&format!("the disk of m{from} is copied to m{to}"));
        self.run(async |world| world.provision_copy(from, to));
    }

    /// What `snapshot save --salvage` exports from the newest state that the running member has set aside.
    #[must_use]
    pub fn set_aside_state(&self, at: usize) -> Option<State> {
        let salvaged = self.world.fleet.machines[at].disk.salvage_outvoted()?;
        let mut salvaged = salvaged.expect("a state that was set aside can be read");
        salvaged.apply_unconfirmed().expect("its entries can be applied");
        Some(salvaged.state)
    }
}
