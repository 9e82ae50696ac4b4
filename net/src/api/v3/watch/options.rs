//! The options of a watch.

use quorra_core::store::v3::Filter;

use crate::proto::{FilterType, WatchCreateRequest};

/// The options from a create request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Options {
    /// `prev_kv`: include the previous key-value pair in each event.
    pub(super) previous: bool,
    /// Split large responses into fragments.
    pub(super) fragment: bool,
    /// `progress_notify`: send periodic progress notifications.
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
