//! The messages of `v3lockpb.Lock` and `v3electionpb.Election`.

use bytes::Bytes;

use super::kv::{KeyValue, ResponseHeader};
use crate::proto::declare::messages;

messages! {
    package "v3lockpb";

    LockRequest {
        /// The name of the lock.
        1 name: Bytes,
        /// The lease that holds the lock. Zero grants a new one.
        2 lease: i64,
    }

    LockResponse {
        1 header: Option<ResponseHeader>,
        /// As long as it exists, the lock is held.
        2 key: Bytes,
    }

    UnlockRequest {
        /// The key that `Lock` returned.
        1 key: Bytes,
    }

    UnlockResponse {
        1 header: Option<ResponseHeader>,
    }
}

messages! {
    package "v3electionpb";

    CampaignRequest {
        /// The name of the election.
        1 name: Bytes,
        /// The lease that holds the leadership. Zero grants a new one.
        2 lease: i64,
        /// The value to proclaim once elected.
        3 value: Bytes,
    }

    CampaignResponse {
        1 header: Option<ResponseHeader>,
        /// Identifies the leader in `Proclaim` and `Resign`.
        2 leader: Option<LeaderKey>,
    }

    LeaderKey {
        /// The name of the election.
        1 name: Bytes,
        /// As long as it exists, its owner leads.
        2 key: Bytes,
        /// The revision that created the key.
        3 rev: i64,
        /// The lease of the key.
        4 lease: i64,
    }

    ProclaimRequest {
        /// The leader key that `Campaign` returned.
        1 leader: Option<LeaderKey>,
        /// The leader's new value.
        2 value: Bytes,
    }

    ProclaimResponse {
        1 header: Option<ResponseHeader>,
    }

    LeaderRequest {
        /// The name of the election.
        1 name: Bytes,
    }

    LeaderResponse {
        1 header: Option<ResponseHeader>,
        2 kv: Option<KeyValue>,
    }

    ResignRequest {
        /// The leader key that `Campaign` returned.
        1 leader: Option<LeaderKey>,
    }

    ResignResponse {
        1 header: Option<ResponseHeader>,
    }
}
