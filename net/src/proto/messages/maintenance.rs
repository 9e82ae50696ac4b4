//! The messages of `etcdserverpb.Maintenance`.

use bytes::Bytes;

use super::kv::ResponseHeader;
use crate::proto::declare::{enums, messages};

messages! {
    package "etcdserverpb";

    AlarmRequest {
        1 action: i32 as AlarmAction,
        /// The member that the alarm concerns. GET ignores it.
        2 member_id "memberID": u64,
        3 alarm: i32 as AlarmType,
    }

    AlarmResponse {
        1 header: Option<ResponseHeader>,
        /// The alarms that were listed or changed.
        2 alarms: Vec<AlarmMember>,
    }

    AlarmMember {
        /// The member that the alarm concerns.
        1 member_id "memberID": u64,
        2 alarm: i32 as AlarmType,
    }

    StatusRequest {}

    StatusResponse {
        1 header: Option<ResponseHeader>,
        /// The etcd version that this member reports.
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
        /// The member's alarms and health errors.
        8 errors: Vec<String>,
        /// Bytes that hold content.
        9 db_size_in_use "dbSizeInUse": i64,
        /// Whether this member is a learner.
        10 is_learner "isLearner": bool,
        /// The etcd storage version. Empty until the cluster version is decided.
        11 storage_version "storageVersion": String,
        /// `--quota-backend-bytes`; zero is none.
        12 db_size_quota "dbSizeQuota": i64,
        /// Always set.
        13 downgrade_info "downgradeInfo": Option<DowngradeInfo>,
    }

    DowngradeInfo {
        /// Whether a downgrade is in progress.
        1 enabled: bool,
        /// The target version, such as `3.6.0`.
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
        /// The last revision to hash. Zero means the current one.
        1 revision: i64,
    }

    HashKvResponse "HashKVResponse" {
        1 header: Option<ResponseHeader>,
        /// CRC-32C.
        2 hash: u32,
        /// The compacted revision at the time of hashing.
        3 compact_revision: i64,
        /// The last revision that the hash covers.
        4 hash_revision: i64,
    }

    SnapshotRequest {}

    SnapshotResponse {
        /// Never set.
        1 header: Option<ResponseHeader>,
        /// The bytes of the file that remain after this chunk.
        2 remaining_bytes: u64,
        /// The next chunk. After the last chunk, one more message carries the file's checksum.
        3 blob: Bytes,
        /// The cluster version, which `etcdctl snapshot save` prints.
        4 version: String,
    }

    MoveLeaderRequest {
        /// The member to transfer leadership to.
        1 target_id "targetID": u64,
    }

    MoveLeaderResponse {
        1 header: Option<ResponseHeader>,
    }

    DowngradeRequest {
        1 action: i32 as DowngradeAction,
        /// The target version.
        2 version: String,
    }

    DowngradeResponse {
        1 header: Option<ResponseHeader>,
        /// The cluster version, such as `3.7`.
        2 version: String,
    }
}

enums! {
    package "etcdserverpb";

    AlarmAction "AlarmRequest.AlarmAction" { GET = 0, ACTIVATE = 1, DEACTIVATE = 2 }
    AlarmType "AlarmType" { NONE = 0, NOSPACE = 1, CORRUPT = 2 }
    DowngradeAction "DowngradeRequest.DowngradeAction" { VALIDATE = 0, ENABLE = 1, CANCEL = 2 }
}
