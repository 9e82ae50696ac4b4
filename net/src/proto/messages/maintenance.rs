//! The messages of `etcdserverpb.Maintenance`.

use bytes::Bytes;

use super::kv::ResponseHeader;
use crate::proto::declare::{enums, messages};

messages! {
    package "etcdserverpb";

    AlarmRequest {
        1 action: i32 as AlarmAction,
        /// Whose; GET does not look at it.
        2 member_id "memberID": u64,
        3 alarm: i32 as AlarmType,
    }

    AlarmResponse {
        1 header: Option<ResponseHeader>,
        /// Those that were asked for, or changed.
        2 alarms: Vec<AlarmMember>,
    }

    AlarmMember {
        /// Whose.
        1 member_id "memberID": u64,
        2 alarm: i32 as AlarmType,
    }

    StatusRequest {}

    StatusResponse {
        1 header: Option<ResponseHeader>,
        /// The release that is spoken.
        2 version: String,
        /// Bytes on disk.
        3 db_size "dbSize": i64,
        /// Zero if none is known.
        4 leader: u64,
        /// The committed index.
        5 raft_index "raftIndex": u64,
        /// The present term.
        6 raft_term "raftTerm": u64,
        /// The applied index.
        7 raft_applied_index "raftAppliedIndex": u64,
        /// What is wrong.
        8 errors: Vec<String>,
        /// Bytes that hold content.
        9 db_size_in_use "dbSizeInUse": i64,
        /// Whether this member is a learner.
        10 is_learner "isLearner": bool,
        /// Of which release the data is; empty while the cluster has not decided.
        11 storage_version "storageVersion": String,
        /// `--quota-backend-bytes`; zero is none.
        12 db_size_quota "dbSizeQuota": i64,
        /// Always there.
        13 downgrade_info "downgradeInfo": Option<DowngradeInfo>,
    }

    DowngradeInfo {
        /// Whether the cluster is on its way back to an earlier release.
        1 enabled: bool,
        /// To which: `3.6.0`.
        2 target_version "targetVersion": String,
    }

    DefragmentRequest {}

    DefragmentResponse {
        1 header: Option<ResponseHeader>,
    }

    HashRequest {}

    HashResponse {
        1 header: Option<ResponseHeader>,
        /// CRC-32C.
        2 hash: u32,
    }

    HashKvRequest "HashKVRequest" {
        /// Up to which revision; zero is the present.
        1 revision: i64,
    }

    HashKvResponse "HashKVResponse" {
        1 header: Option<ResponseHeader>,
        /// CRC-32C.
        2 hash: u32,
        /// Which compaction the history had seen.
        3 compact_revision: i64,
        /// Up to which revision it is.
        4 hash_revision: i64,
    }

    SnapshotRequest {}

    SnapshotResponse {
        /// Never there.
        1 header: Option<ResponseHeader>,
        /// What is left of the file behind this part.
        2 remaining_bytes: u64,
        /// The next part; behind the last one the checksum of all.
        3 blob: Bytes,
        /// The cluster's release: `etcdctl snapshot save` tells it.
        4 version: String,
    }

    MoveLeaderRequest {
        /// Who is to lead.
        1 target_id "targetID": u64,
    }

    MoveLeaderResponse {
        1 header: Option<ResponseHeader>,
    }

    DowngradeRequest {
        1 action: i32 as DowngradeAction,
        /// To which release.
        2 version: String,
    }

    DowngradeResponse {
        1 header: Option<ResponseHeader>,
        /// The cluster's: `3.7`.
        2 version: String,
    }
}

enums! {
    package "etcdserverpb";

    AlarmAction "AlarmRequest.AlarmAction" { GET = 0, ACTIVATE = 1, DEACTIVATE = 2 }
    AlarmType "AlarmType" { NONE = 0, NOSPACE = 1, CORRUPT = 2 }
    DowngradeAction "DowngradeRequest.DowngradeAction" { VALIDATE = 0, ENABLE = 1, CANCEL = 2 }
}
