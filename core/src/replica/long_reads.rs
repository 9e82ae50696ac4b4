//! Tracks pending long reads by client, so that under overload the client with the most is refused first.

use alloc::collections::{BTreeMap, BTreeSet};

use super::RequestId;

#[derive(Default)]
pub(super) struct LongReads {
    /// The client of each pending read. It is None at first, because the driver names the client only after
    /// the read has begun.
    clients: BTreeMap<RequestId, Option<u64>>,
    by_client: BTreeMap<u64, BTreeSet<RequestId>>,
}

impl LongReads {
    pub(super) fn add(&mut self, read: RequestId) {
        self.clients.insert(read, None);
    }

    /// Records the client of a read. Requests that were not added are ignored, so a write is never aborted.
    pub(super) fn assign(&mut self, read: RequestId, client: u64) {
        if let Some(unknown @ None) = self.clients.get_mut(&read) {
            *unknown = Some(client);
            self.by_client.entry(client).or_default().insert(read);
        }
    }

    pub(super) fn remove(&mut self, read: RequestId) {
        if let Some(Some(client)) = self.clients.remove(&read)
            && let Some(reads) = self.by_client.get_mut(&client)
            && reads.remove(&read)
            && reads.is_empty()
        {
            self.by_client.remove(&client);
        }
    }

    /// Whether any read has a known client, and can therefore be refused.
    pub(super) fn has_clients(&self) -> bool {
        !self.by_client.is_empty()
    }

    /// The newest read of the client with the most.
    pub(super) fn next_to_refuse(&self) -> Option<RequestId> {
        self.by_client.values().max_by_key(|reads| (reads.len(), reads.last()))?.last().copied()
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    #[test]
    fn the_client_with_the_most_reads_gives_way_first() {
        let mut reads = LongReads::default();
        for (read, client) in [(1, 7), (2, 7), (3, 7), (4, 8)] {
            reads.add(RequestId(read));
            reads.assign(RequestId(read), client);
        }
        let write = RequestId(5);
        reads.assign(write, 7);
        let refused =
            core::iter::from_fn(|| reads.next_to_refuse().inspect(|it| reads.remove(*it)));
        assert_eq!(Vec::from_iter(refused), [3, 2, 4, 1].map(RequestId));
        assert!(!reads.has_clients());
    }
}
