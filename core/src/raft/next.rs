//! What follows when a role has handled something: each says it, and only [`Raft`](super::Raft) does it.

use super::state::Common;

/// What kind of election it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Campaign {
    /// Asks only.
    Pre,
    /// For a new term.
    Real,
    /// The same, ordered by the leader.
    Transfer,
}

/// What a handler wants to happen next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// Nothing.
    Stay,
    /// Wait for a leader, in the same term.
    Follow,
    /// Ask for votes.
    Campaign(Campaign),
    /// The election is won.
    Lead,
    /// Give leadership up, for this reason.
    Resign(&'static str),
}

impl Next {
    /// The election timeout is over.
    pub(super) fn campaign(state: &Common) -> Self {
        match state.options.pre_vote {
            _ if !state.may_campaign() => Self::Follow,
            true => Self::Campaign(Campaign::Pre),
            false => Self::Campaign(Campaign::Real),
        }
    }
}
