//! What a client wants of a watch.

use quorra_core::store::v3::Filter;

use crate::proto::{FilterType, WatchCreateRequest};

/// See the module.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Options {
    /// The pair before each event.
    pub(super) previous: bool,
    /// Long answers in parts.
    pub(super) fragment: bool,
    /// To hear now and then how far it has come.
    pub(super) progress: bool,
    pub(super) filter: Filter,
}

impl Options {
    pub(super) fn of(request: &WatchCreateRequest) -> Self {
        // Unknown filters filter nothing, as in etcd.
        Self {
            previous: request.prev_kv,
            fragment: request.fragment,
            progress: request.progress_notify,
            filter: Filter {
                no_puts: request.filters.contains(&FilterType::NOPUT),
                no_removals: request.filters.contains(&FilterType::NODELETE),
            },
        }
    }
}
