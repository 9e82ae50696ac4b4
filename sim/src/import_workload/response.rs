//! What the simulated clients and operator report to the checker of a live import, which copies one running
//! cluster into another.

use bytes::Bytes;

use super::Deployment;

/// What a client was told, and by which cluster.
#[derive(Debug)]
pub(super) enum Response {
    Written {
        by: Deployment,
        revision: i64,
        key: Bytes,
    },
    /// A linearizable read, and when it was sent.
    Read {
        by: Deployment,
        revision: i64,
        sent: u64,
    },
    Holds(Promise),
    /// The holder of this lease has stopped using the lock.
    Released(i64),
    /// A cluster has accepted `import abort`.
    Aborted(Deployment),
    /// The operator is about to disarm the alarm with this member ID.
    Disarming(u64),
}

/// A cluster has confirmed a lock's lease.
#[derive(Clone, Copy, Debug)]
pub(super) struct Promise {
    pub(super) by: Deployment,
    pub(super) lease: i64,
    /// The cluster at which the lock was acquired, and the revision.
    pub(super) acquired: (Deployment, i64),
    pub(super) until: u64,
}
