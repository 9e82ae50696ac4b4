//! The messages of `v3lockpb.Lock` and `v3electionpb.Election`.

use bytes::Bytes;

use super::kv::{KeyValue, ResponseHeader};
use crate::proto::declare::messages;

messages! {
    package "v3lockpb";

    LockRequest {
        /// What is contended for.
        1 name: Bytes,
        /// Under which lease; zero is a new one.
        2 lease: i64,
    }

    LockResponse {
        1 header: Option<ResponseHeader>,
        /// As long as it exists, the lock is held.
        2 key: Bytes,
    }

    UnlockRequest {
        /// What `Lock` has answered.
        1 key: Bytes,
    }

    UnlockResponse {
        1 header: Option<ResponseHeader>,
    }
}

messages! {
    package "v3electionpb";

    CampaignRequest {
        /// What is contended for.
        1 name: Bytes,
        /// Under which lease; zero is a new one.
        2 lease: i64,
        /// What a leader has to say.
        3 value: Bytes,
    }

    CampaignResponse {
        1 header: Option<ResponseHeader>,
        /// What the leader proves himself with.
        2 leader: Option<LeaderKey>,
    }

    LeaderKey {
        /// Of which election.
        1 name: Bytes,
        /// As long as it exists, its owner leads.
        2 key: Bytes,
        /// The revision that created the key.
        3 rev: i64,
        /// The key's.
        4 lease: i64,
    }

    ProclaimRequest {
        /// Who leads.
        1 leader: Option<LeaderKey>,
        /// What he has to say from now on.
        2 value: Bytes,
    }

    ProclaimResponse {
        1 header: Option<ResponseHeader>,
    }

    LeaderRequest {
        /// Of which election.
        1 name: Bytes,
    }

    LeaderResponse {
        1 header: Option<ResponseHeader>,
        2 kv: Option<KeyValue>,
    }

    ResignRequest {
        /// Who leads.
        1 leader: Option<LeaderKey>,
    }

    ResignResponse {
        1 header: Option<ResponseHeader>,
    }
}
