//! What a client can do, and on which connection.

use crate::faults::Part;

/// Where a call is sent, and with which token.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Client {
    pub(super) connection: usize,
    pub(super) token: Option<usize>,
    pub(super) prefers_json: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Activity {
    Put,
    /// Puts many keys, so that the member has to spread later requests over several event-loop iterations.
    Fill,
    Range,
    RangeStream,
    Delete,
    Txn,
    Compact,
    Hash,
    Snapshot,
    Browse,
    Lease,
    KeepAlive,
    Watch,
    V2,
    V2Watch,
    /// Reads or changes users and roles.
    Auth,
    LogIn,
    Alarm,
    Limit,
    Cancel,
    /// Stops reading from a connection for a while.
    Stall,
}

impl Activity {
    /// Each activity with its default weight, which says how often it is drawn relative to the others.
    pub(super) const ALL: [(Self, usize); 21] = [
        (Self::Put, 5),
        (Self::Fill, 2),
        (Self::Range, 4),
        (Self::RangeStream, 2),
        (Self::Delete, 2),
        (Self::Txn, 8),
        (Self::Compact, 2),
        (Self::Hash, 1),
        (Self::Snapshot, 1),
        (Self::Browse, 4),
        (Self::Lease, 6),
        (Self::KeepAlive, 1),
        (Self::Watch, 5),
        (Self::V2, 10),
        (Self::V2Watch, 3),
        (Self::Auth, 8),
        (Self::LogIn, 2),
        (Self::Alarm, 2),
        (Self::Limit, 1),
        (Self::Cancel, 1),
        (Self::Stall, 1),
    ];

    pub(super) fn part(self) -> Option<Part> {
        match self {
            Self::Compact => Some(Part::Compaction),
            Self::Lease | Self::KeepAlive => Some(Part::Leases),
            Self::Watch => Some(Part::V3Watchers),
            Self::V2Watch => Some(Part::V2Watchers),
            _ => None,
        }
    }
}
