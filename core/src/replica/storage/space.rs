//! Tracks free disk space and keeps a reserve.
//!
//! Only a checkpoint reclaims disk space, because the WAL is removed after one is verified. A completely full
//! disk has no room for that, nor for the entry that deletes a key. So writes that add data are refused while
//! there is still room for a checkpoint of the whole state plus a reserve. Deletions continue and use the
//! reserve, and checkpoints are taken as soon as they would free enough.

use alloc::vec::Vec;

use super::bulk_lane::{BulkLane, Purpose};
use crate::disk::DiskOp;
use crate::limits::DISK_RESERVE_BYTES;
use crate::replica::Effects;
use crate::time::{Duration, Instant};

/// How often free space is checked while it is low.
const RETRY: Duration = Duration::from_secs(1);

/// The result of the last free-space check.
#[derive(Default)]
pub(crate) struct Space {
    is_short: bool,
    is_asked: bool,
    /// When to check again if space was low.
    next_at: Instant,
}

impl Space {
    /// Whether space is so low that writes that add data are refused.
    pub(crate) fn is_short(&self) -> bool {
        self.is_short
    }

    /// Checks whether a checkpoint of the state would fit: whenever the WAL grows, and periodically while
    /// space is low.
    pub(crate) fn ask(
        &mut self,
        now: Instant,
        (has_grown, state_bytes): (bool, u64),
        bulk: &mut BulkLane,
        effects: &mut Effects,
    ) {
        let is_due = has_grown || (self.is_short && now >= self.next_at);
        if self.is_asked || !is_due {
            return;
        }
        self.is_asked = true;
        let room = DiskOp::Room(DISK_RESERVE_BYTES.saturating_add(state_bytes));
        bulk.submit(Purpose::Room, Vec::from([room]), effects);
    }

    /// Records the result of a check.
    pub(crate) fn answered(&mut self, now: Instant, has_room: bool) {
        self.is_asked = false;
        self.is_short = !has_room;
        self.next_at = now + RETRY;
    }

    /// When the next periodic check is due.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        (self.is_short && !self.is_asked).then_some(self.next_at)
    }
}
