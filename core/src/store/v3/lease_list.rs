//! The names of all leases at one moment, for an answer that is encoded as it is taken.
//!
//! Nobody can walk over a million of them at once, neither to copy them nor to find out how long the
//! answer will be. So a list shares the pages of the map that it is made of, and whoever keeps such a
//! map adds up the length as leases come and go.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::LeaseId;
use super::lease::LeaseTable;
use crate::codec::varint_bytes;
use crate::paged_map::PagedMap;
use crate::time::Instant;

/// Names of leases. It stays as it is while they are granted, kept alive and revoked.
#[derive(Clone, Debug)]
pub struct LeaseList {
    order: Order,
    message_bytes: usize,
}

#[derive(Clone, Debug)]
enum Order {
    ByName(LeaseTable),
    /// A few whose time is up, and then the others.
    ByEnd(Vec<LeaseId>, PagedMap<(Instant, LeaseId), ()>),
}

impl LeaseList {
    /// `message_bytes` is the sum of [`LeaseId::message_bytes`] of all.
    pub(super) fn by_name(table: LeaseTable, message_bytes: usize) -> Self {
        Self { order: Order::ByName(table), message_bytes }
    }

    /// The same, for a leader, who knows when they end.
    pub(crate) fn by_end(
        ended: Vec<LeaseId>,
        due: PagedMap<(Instant, LeaseId), ()>,
        message_bytes: usize,
    ) -> Self {
        Self { order: Order::ByEnd(ended, due), message_bytes }
    }

    /// How many there are.
    #[must_use]
    pub fn len(&self) -> usize {
        match &self.order {
            Order::ByName(table) => table.len(),
            Order::ByEnd(ended, due) => ended.len() + due.len(),
        }
    }

    /// Whether there is none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// How long they are as a list of `etcdserverpb.LeaseStatus` in a message, each with what stands
    /// in front of it.
    #[must_use]
    pub fn message_bytes(&self) -> usize {
        self.message_bytes
    }

    /// How much memory it keeps at most: if every lease changes before it is read.
    #[must_use]
    pub fn held_bytes(&self) -> usize {
        match &self.order {
            Order::ByName(table) => table.bytes(),
            Order::ByEnd(ended, due) => size_of_val(&ended[..]) + due.bytes(),
        }
    }
}

impl IntoIterator for LeaseList {
    type Item = LeaseId;
    type IntoIter = Box<dyn Iterator<Item = LeaseId>>;

    fn into_iter(self) -> Self::IntoIter {
        match self.order {
            Order::ByName(table) => Box::new(table.into_keys()),
            Order::ByEnd(ended, due) => {
                Box::new(ended.into_iter().chain(due.into_keys().map(|(_, id)| id)))
            }
        }
    }
}

impl FromIterator<LeaseId> for LeaseList {
    fn from_iter<I: IntoIterator<Item = LeaseId>>(leases: I) -> Self {
        let leases: Vec<LeaseId> = leases.into_iter().collect();
        let message_bytes = leases.iter().map(|lease| lease.message_bytes()).sum();
        Self::by_end(leases, PagedMap::default(), message_bytes)
    }
}

impl LeaseId {
    /// What it adds to [`LeaseList::message_bytes`]: a key, a length, and itself as a field.
    pub(crate) fn message_bytes(self) -> usize {
        2 + if self.0 == 0 { 0 } else { 1 + varint_bytes(self.0.cast_unsigned()) }
    }
}
