//! The messages of `etcdserverpb.KV`.

use bytes::Bytes;

use crate::proto::declare::{enums, messages};

messages! {
    package "etcdserverpb";

    RangeRequest {
        /// The first key.
        1 key: Bytes,
        /// The exclusive end of the range. Empty means only `key`, and one zero byte means all keys from
        /// `key` on.
        2 range_end: Bytes,
        /// The maximum number of pairs to return. Unlimited if not positive.
        3 limit: i64,
        /// The revision to read. The current one if not positive.
        4 revision: i64,
        5 sort_order: i32 as SortOrder,
        6 sort_target: i32 as SortTarget,
        /// Answer from the local store.
        7 serializable: bool,
        /// Leave values out.
        8 keys_only: bool,
        /// Only count.
        9 count_only: bool,
        /// Inclusive; zero is none.
        10 min_mod_revision: i64,
        /// Inclusive; zero is none.
        11 max_mod_revision: i64,
        /// Inclusive; zero is none.
        12 min_create_revision: i64,
        /// Inclusive; zero is none.
        13 max_create_revision: i64,
    }

    RangeResponse {
        1 header: Option<ResponseHeader>,
        /// In the order that was asked for.
        2 kvs: Vec<KeyValue>,
        /// Whether the limit has left out some keys.
        3 more: bool,
        /// The total number of keys in the range.
        4 count: i64,
    }

    ResponseHeader {
        /// The cluster ID.
        1 cluster_id: u64,
        /// The ID of the responding member.
        2 member_id: u64,
        /// The store's revision.
        3 revision: i64,
        /// The present term.
        4 raft_term: u64,
    }

    RangeStreamResponse {
        /// The next keys; the last part has a header and the count.
        1 range_response: Option<RangeResponse>,
    }

    PutRequest {
        1 key: Bytes,
        /// Its value.
        2 value: Bytes,
        /// The lease to attach; zero is none.
        3 lease: i64,
        /// Return the previous key-value pair.
        4 prev_kv: bool,
        /// Keep the value.
        5 ignore_value: bool,
        /// Keep the lease.
        6 ignore_lease: bool,
    }

    PutResponse {
        1 header: Option<ResponseHeader>,
        /// What was replaced, if that was asked for.
        2 prev_kv: Option<KeyValue>,
    }

    DeleteRangeRequest {
        /// The first key, as in `RangeRequest`.
        1 key: Bytes,
        /// The end of the key range, as in `RangeRequest`.
        2 range_end: Bytes,
        /// Return the deleted key-value pairs.
        3 prev_kv: bool,
    }

    DeleteRangeResponse {
        1 header: Option<ResponseHeader>,
        /// The number of deleted keys.
        2 deleted: i64,
        /// The deleted pairs, if `prev_kv` was set.
        3 prev_kvs: Vec<KeyValue>,
    }

    TxnRequest {
        /// All must hold.
        1 compare: Vec<Compare>,
        /// The operations to run if all comparisons hold.
        2 success: Vec<RequestOp>,
        /// The operations to run otherwise.
        3 failure: Vec<RequestOp>,
    }

    Compare {
        1 result: i32 as CompareResult,
        2 target: i32 as ComparedField,
        /// The first key, as in `RangeRequest`.
        3 key: Bytes,
        /// The end of the key range, as in `RangeRequest`.
        64 range_end: Bytes,
        oneof target_union: CompareTarget {
            /// How often the key was put.
            4 Version "version": i64,
            /// The revision that created it.
            5 CreateRevision "create_revision": i64,
            /// The revision that last changed it.
            6 ModRevision "mod_revision": i64,
            7 Value "value": Bytes,
            8 Lease "lease": i64,
        }
    }

    RequestOp {
        oneof request: RequestOpKind {
            /// A read.
            1 Range "request_range": RangeRequest,
            /// A write.
            2 Put "request_put": PutRequest,
            /// A removal.
            3 DeleteRange "request_delete_range": DeleteRangeRequest,
            /// A nested transaction.
            4 Txn "request_txn": TxnRequest,
        }
    }

    TxnResponse {
        1 header: Option<ResponseHeader>,
        /// Whether all comparisons held.
        2 succeeded: bool,
        /// One for each operation that was done.
        3 responses: Vec<ResponseOp>,
    }

    ResponseOp {
        oneof response: ResponseOpKind {
            /// The response to a range.
            1 Range "response_range": RangeResponse,
            /// The response to a put.
            2 Put "response_put": PutResponse,
            /// The response to a deletion.
            3 DeleteRange "response_delete_range": DeleteRangeResponse,
            /// The response to a nested transaction.
            4 Txn "response_txn": TxnResponse,
        }
    }

    CompactionRequest {
        /// The revision to compact at. Afterwards, reads of older revisions fail.
        1 revision: i64,
        /// Respond only after the compacted revisions have been removed.
        2 physical: bool,
    }

    CompactionResponse {
        1 header: Option<ResponseHeader>,
    }
}

messages! {
    package "mvccpb";

    KeyValue {
        1 key: Bytes,
        /// The revision at which the key was last created.
        2 create_revision: i64,
        /// The revision at which the key was last modified.
        3 mod_revision: i64,
        /// How often it was written since it was created.
        4 version: i64,
        /// Its value.
        5 value: Bytes,
        /// The lease that it is attached to; zero is none.
        6 lease: i64,
    }
}

enums! {
    package "etcdserverpb";

    SortOrder "RangeRequest.SortOrder" { NONE = 0, ASCEND = 1, DESCEND = 2 }
    SortTarget "RangeRequest.SortTarget" { KEY = 0, VERSION = 1, CREATE = 2, MOD = 3, VALUE = 4 }
    CompareResult "Compare.CompareResult" { EQUAL = 0, GREATER = 1, LESS = 2, NOT_EQUAL = 3 }
    ComparedField "Compare.CompareTarget" {
        VERSION = 0, CREATE = 1, MOD = 2, VALUE = 3, LEASE = 4
    }
}
