//! The messages of `etcdserverpb.Cluster`.

use super::kv::ResponseHeader;
use crate::proto::declare::messages;

messages! {
    package "etcdserverpb";

    MemberAddRequest {
        /// Where other members will reach it.
        1 peer_urls "peerURLs": Vec<String>,
        /// Whether it counts in no quorum.
        2 is_learner "isLearner": bool,
    }

    MemberAddResponse {
        /// Without a revision.
        1 header: Option<ResponseHeader>,
        /// The new one.
        2 member: Option<Member>,
        /// All of them, by id.
        3 members: Vec<Member>,
    }

    Member {
        1 id "ID": u64,
        /// Empty until it has started.
        2 name: String,
        /// For members.
        3 peer_urls "peerURLs": Vec<String>,
        /// For clients; empty until it has started.
        4 client_urls "clientURLs": Vec<String>,
        /// Whether it counts in no quorum.
        5 is_learner "isLearner": bool,
    }

    MemberRemoveRequest {
        /// Whom.
        1 id "ID": u64,
    }

    MemberRemoveResponse {
        1 header: Option<ResponseHeader>,
        2 members: Vec<Member>,
    }

    MemberUpdateRequest {
        /// Whom.
        1 id "ID": u64,
        /// Where other members reach it from now on.
        2 peer_urls "peerURLs": Vec<String>,
    }

    MemberUpdateResponse {
        1 header: Option<ResponseHeader>,
        2 members: Vec<Member>,
    }

    MemberListRequest {
        /// Ask the leader first.
        1 linearizable: bool,
    }

    MemberListResponse {
        /// Without a revision.
        1 header: Option<ResponseHeader>,
        /// By id.
        2 members: Vec<Member>,
    }

    MemberPromoteRequest {
        /// Whom.
        1 id "ID": u64,
    }

    MemberPromoteResponse {
        1 header: Option<ResponseHeader>,
        2 members: Vec<Member>,
    }
}
