//! The messages of `etcdserverpb.Cluster`.

use super::kv::ResponseHeader;
use crate::proto::declare::messages;

messages! {
    package "etcdserverpb";

    MemberAddRequest {
        /// The new member's peer URLs.
        1 peer_urls "peerURLs": Vec<String>,
        /// Add the member as a non-voting learner.
        2 is_learner "isLearner": bool,
    }

    MemberAddResponse {
        /// Without a revision.
        1 header: Option<ResponseHeader>,
        /// The added member.
        2 member: Option<Member>,
        /// All members, sorted by ID.
        3 members: Vec<Member>,
    }

    Member {
        1 id "ID": u64,
        /// Empty until it has started.
        2 name: String,
        /// The URLs for peer traffic.
        3 peer_urls "peerURLs": Vec<String>,
        /// For clients; empty until it has started.
        4 client_urls "clientURLs": Vec<String>,
        /// Whether the member is a non-voting learner.
        5 is_learner "isLearner": bool,
    }

    MemberRemoveRequest {
        /// The member to remove.
        1 id "ID": u64,
    }

    MemberRemoveResponse {
        1 header: Option<ResponseHeader>,
        2 members: Vec<Member>,
    }

    MemberUpdateRequest {
        /// The member to update.
        1 id "ID": u64,
        /// Its new peer URLs.
        2 peer_urls "peerURLs": Vec<String>,
    }

    MemberUpdateResponse {
        1 header: Option<ResponseHeader>,
        2 members: Vec<Member>,
    }

    MemberListRequest {
        /// Use a linearizable read instead of the local state.
        1 linearizable: bool,
    }

    MemberListResponse {
        /// Without a revision.
        1 header: Option<ResponseHeader>,
        /// All members, sorted by ID.
        2 members: Vec<Member>,
    }

    MemberPromoteRequest {
        /// The learner to promote.
        1 id "ID": u64,
    }

    MemberPromoteResponse {
        1 header: Option<ResponseHeader>,
        2 members: Vec<Member>,
    }
}
