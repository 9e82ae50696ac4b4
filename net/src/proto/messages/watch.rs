//! The messages of `etcdserverpb.Watch`.

use bytes::Bytes;

use super::kv::{KeyValue, ResponseHeader};
use crate::proto::declare::{enums, messages};

messages! {
    package "etcdserverpb";

    WatchRequest {
        oneof request "request_union": WatchRequestKind {
            /// Begins a watch.
            1 Create "create_request": WatchCreateRequest,
            /// Cancels a watch.
            2 Cancel "cancel_request": WatchCancelRequest,
            /// Requests a progress notification for the stream.
            3 Progress "progress_request": WatchProgressRequest,
        }
    }

    WatchCreateRequest {
        /// The first key.
        1 key: Bytes,
        /// The end of the key range, as in `RangeRequest`.
        2 range_end: Bytes,
        /// The first revision to report. Zero means the next one.
        3 start_revision: i64,
        /// Send periodic progress notifications.
        4 progress_notify: bool,
        5 filters: Vec<i32> as FilterType,
        /// Include the previous key-value pair in each event.
        6 prev_kv: bool,
        /// The watch ID to use. Zero lets the server choose.
        7 watch_id: i64,
        /// Split large responses into fragments.
        8 fragment: bool,
    }

    WatchCancelRequest {
        1 watch_id: i64,
    }

    WatchProgressRequest {}

    WatchResponse {
        1 header: Option<ResponseHeader>,
        /// The watch ID, or -1 if the response concerns no single watch.
        2 watch_id: i64,
        /// This is the response to a create request.
        3 created: bool,
        /// The watch was canceled.
        4 canceled: bool,
        /// The compacted revision, if the watch was canceled because its events were compacted.
        5 compact_revision: i64,
        /// The reason for any other cancellation.
        6 cancel_reason: String,
        /// More fragments of this response follow.
        7 fragment: bool,
        /// In the order of their revisions.
        11 events: Vec<Event>,
    }
}

messages! {
    package "mvccpb";

    Event {
        1 kind "type": i32 as EventType,
        /// The new key-value pair. For a deletion, only the key and the deletion's revision.
        2 kv: Option<KeyValue>,
        /// The previous pair, if `prev_kv` was set.
        3 prev_kv: Option<KeyValue>,
    }
}

enums! {
    package "etcdserverpb";

    FilterType "WatchCreateRequest.FilterType" { NOPUT = 0, NODELETE = 1 }
}

enums! {
    package "mvccpb";

    EventType "Event.EventType" { PUT = 0, DELETE = 1 }
}
