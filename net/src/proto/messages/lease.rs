//! The messages of `etcdserverpb.Lease`.

use bytes::Bytes;

use super::kv::ResponseHeader;
use crate::proto::declare::messages;

messages! {
    package "etcdserverpb";

    LeaseGrantRequest {
        /// In seconds.
        1 ttl "TTL": i64,
        /// Zero leaves the choice to the server.
        2 id "ID": i64,
    }

    LeaseGrantResponse {
        1 header: Option<ResponseHeader>,
        2 id "ID": i64,
        /// In seconds.
        3 ttl "TTL": i64,
        /// Always empty.
        4 error: String,
    }

    LeaseRevokeRequest {
        1 id "ID": i64,
    }

    LeaseRevokeResponse {
        1 header: Option<ResponseHeader>,
    }

    LeaseKeepAliveRequest {
        1 id "ID": i64,
    }

    LeaseKeepAliveResponse {
        1 header: Option<ResponseHeader>,
        2 id "ID": i64,
        /// In seconds.
        3 ttl "TTL": i64,
    }

    LeaseTimeToLiveRequest {
        1 id "ID": i64,
        /// Whether its keys are wanted.
        2 keys: bool,
    }

    LeaseTimeToLiveResponse {
        1 header: Option<ResponseHeader>,
        2 id "ID": i64,
        /// The remaining TTL in seconds, or -1 if there is no such lease.
        3 ttl "TTL": i64,
        /// The granted TTL, in seconds.
        4 granted_ttl "grantedTTL": i64,
        /// Its keys, if they were asked for.
        5 keys: Vec<Bytes>,
    }

    LeaseLeasesRequest {}

    LeaseLeasesResponse {
        1 header: Option<ResponseHeader>,
        /// All leases.
        2 leases: Vec<LeaseStatus>,
    }

    LeaseStatus {
        1 id "ID": i64,
    }
}
