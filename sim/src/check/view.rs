//! The state of a running member that checkers can observe.

use quorra_core::raft::{Index, Term};

/// A member's Raft position and state hash after an event-loop iteration.
#[derive(Clone, Copy, Debug)]
pub struct View {
    /// The present term.
    pub term: Term,
    /// Whether it leads in that term.
    pub leads: bool,
    /// Its commit index.
    pub commit_index: Index,
    /// Its applied index.
    pub applied_index: Index,
    /// Its last entry.
    pub last_index: Index,
    /// The index just before the first entry of its log.
    pub base_index: Index,
    /// The hash of its state, and the index that the hash belongs to; none while an entry is
    /// half applied.
    pub state_hash: Option<(Index, u64)>,
}
