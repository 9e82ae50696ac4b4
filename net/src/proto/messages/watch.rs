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
            /// Ends one.
            2 Cancel "cancel_request": WatchCancelRequest,
            /// Asks how far the stream's watches have come.
            3 Progress "progress_request": WatchProgressRequest,
        }
    }

    WatchCreateRequest {
        /// The first key.
        1 key: Bytes,
        /// As in a range.
        2 range_end: Bytes,
        /// The first revision that is told; zero is the next one.
        3 start_revision: i64,
        /// Tell now and then how far the watch has come.
        4 progress_notify: bool,
        5 filters: Vec<i32> as FilterType,
        /// Tell the pair before each event.
        6 prev_kv: bool,
        /// The id that the client wants; zero is any.
        7 watch_id: i64,
        /// Split answers that are too long.
        8 fragment: bool,
    }

    WatchCancelRequest {
        1 watch_id: i64,
    }

    WatchProgressRequest {}

    WatchResponse {
        1 header: Option<ResponseHeader>,
        /// Of which watch; -1 of none or all.
        2 watch_id: i64,
        /// The watch begins.
        3 created: bool,
        /// It is over.
        4 canceled: bool,
        /// Why, if it wanted events that are gone.
        5 compact_revision: i64,
        /// Why, else.
        6 cancel_reason: String,
        /// More of the same answer follows.
        7 fragment: bool,
        /// In the order of their revisions.
        11 events: Vec<Event>,
    }
}

messages! {
    package "mvccpb";

    Event {
        1 kind "type": i32 as EventType,
        /// The pair as it is now; of one that was removed the key, and when.
        2 kv: Option<KeyValue>,
        /// The pair before, if that was asked for.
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
