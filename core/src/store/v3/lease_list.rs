//! A point-in-time list of all lease IDs, for a response that is encoded as the client reads it.
//!
//! Visiting a million leases at once, to copy them or to compute the response's length, would stall the event
//! loop. A list therefore shares the pages of its source map, and the owner of that map keeps a running total
//! of the length.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::LeaseId;
use super::lease::LeaseTable;
use crate::codec::varint_bytes;
use crate::paged_map::PagedMap;
use crate::time::Instant;

/// A list of lease IDs that later grants, renewals and revocations do not change.
#[derive(Clone, Debug)]
pub struct LeaseList {
    order: Order,
    message_bytes: usize,
}

#[derive(Clone, Debug)]
enum Order {
    ByName(LeaseTable),
    /// The few expired leases that are being revoked, and then the others in order of expiry.
    ByEnd(Vec<LeaseId>, PagedMap<(Instant, LeaseId), ()>),
}

impl LeaseList {
    /// A list in order of ID. `message_bytes` is the sum of [`LeaseId::message_bytes`] over all leases.
    pub(super) fn by_name(table: LeaseTable, message_bytes: usize) -> Self {
        Self { order: Order::ByName(table), message_bytes }
    }

    /// Like `by_name`, but in order of expiry, which only the leader knows.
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

    /// The encoded size as a repeated `etcdserverpb.LeaseStatus` field, including tags and lengths.
    #[must_use]
    pub fn message_bytes(&self) -> usize {
        self.message_bytes
    }

    /// The most memory that the list can keep alive. That happens if every lease changes before the list is
    /// read, so that no page is shared any more.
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
    /// Its share of [`LeaseList::message_bytes`]: a tag, a length, and the ID field.
    pub(crate) fn message_bytes(self) -> usize {
        2 + if self.0 == 0 { 0 } else { 1 + varint_bytes(self.0.cast_unsigned()) }
    }
}
