//! The requests that browse keys.

use bytes::Bytes;
use quorra_net::proto::Declared;
use quorra_net::proto::insight::{ChangesRequest, ChildrenRequest, FindRequest, HistoryRequest};

use super::operations::Operation;

#[derive(Debug)]
pub(super) enum Query {
    Children(ChildrenRequest),
    Find(FindRequest),
    History(HistoryRequest),
    Changes(ChangesRequest),
}

impl Query {
    /// The request's gRPC method, gateway path and message, as in [`super::v3::Request::route`].
    pub(super) fn route(&self) -> (&'static str, &'static str, &dyn Declared) {
        match self {
            Self::Children(it) => ("Insight/Children", "quorra/children", it),
            Self::Find(it) => ("Insight/Find", "quorra/find", it),
            Self::History(it) => ("Insight/History", "quorra/history", it),
            Self::Changes(it) => ("Insight/Changes", "quorra/changes", it),
        }
    }

    pub(super) fn operation(&self) -> Operation {
        match self {
            Self::Children(ChildrenRequest { prefix, .. })
            | Self::Find(FindRequest { prefix, .. })
            | Self::Changes(ChangesRequest { prefix, .. }) => Operation::of_prefix(prefix),
            Self::History(history) => Operation::read("get", &history.key, &Bytes::new()),
        }
    }
}
