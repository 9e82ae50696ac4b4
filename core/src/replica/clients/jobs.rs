//! Tracks the client requests that wait for a job: work that the driver (the server or the simulator) runs
//! outside the replica.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use crate::replica::{JobId, RequestId};

/// # Invariants
/// - Each waiting request has one job, and ids of jobs are never reused.
#[derive(Default)]
pub(crate) struct Jobs {
    waiting: BTreeMap<JobId, RequestId>,
    begun: u64,
}

impl Jobs {
    /// How many requests wait for a job.
    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Allocates an ID for a job that the caller tracks itself.
    pub(crate) fn next_id(&mut self) -> JobId {
        self.begun += 1;
        JobId(self.begun)
    }

    /// Allocates a job ID, and records that the request waits for it.
    pub(crate) fn begin(&mut self, request: RequestId) -> JobId {
        let id = self.next_id();
        self.waiting.insert(id, request);
        id
    }

    /// Removes a finished job, and returns its request unless that was cancelled.
    pub(crate) fn finish(&mut self, id: JobId) -> Option<RequestId> {
        self.waiting.remove(&id)
    }

    /// The client has gone; the job's result will be dropped.
    pub(crate) fn cancel(&mut self, request: RequestId) {
        self.waiting.retain(|_, waiting| *waiting != request);
    }

    /// Takes all waiting requests.
    pub(crate) fn drain(&mut self) -> Vec<RequestId> {
        core::mem::take(&mut self.waiting).into_values().collect()
    }
}
