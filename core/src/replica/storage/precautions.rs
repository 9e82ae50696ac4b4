//! Tracks *precautionary copies*: files to which a member saved ("set aside") its state before a snapshot
//! replaced it, without proof that the leader lacked any of its writes.
//!
//! They must never hold up a member, so they do not count against the limit of set-aside states, and the
//! member deletes them itself. Their numbers are stored in the `mark` file. A copy whose number is lost
//! there becomes an ordinary one, which only the operator deletes.

use crate::limits::PRECAUTIONARY_COPIES_MAX;

/// The file numbers of the copies, in any order. Zero marks an unused slot. A newer copy has a higher number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Precautions(pub(super) [u64; PRECAUTIONARY_COPIES_MAX]);

impl Precautions {
    pub(crate) fn numbers(self) -> impl Iterator<Item = u64> {
        self.0.into_iter().filter(|number| *number > 0)
    }

    /// Adds a verified copy. If all slots are in use, it replaces the oldest copy, whose number is returned.
    pub(super) fn add(&mut self, number: u64) -> Option<u64> {
        let oldest = self.0.iter_mut().min()?;
        Some(core::mem::replace(oldest, number)).filter(|replaced| *replaced > 0)
    }

    pub(super) fn remove(&mut self, number: u64) {
        self.0.iter_mut().filter(|it| **it == number).for_each(|it| *it = 0);
    }
}
