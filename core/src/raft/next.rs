//! Role transitions. A role's handler returns one, and only [`Raft`](super::Raft) carries it out.

use super::state::Common;

/// What kind of election it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Campaign {
    /// A pre-vote, which does not increment the term.
    Pre,
    /// An election in a new term.
    Real,
    /// An election in a new term, started by the leader's `TimeoutNow`.
    Transfer,
}

/// What a handler wants to happen next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// Keep the current role.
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
    /// The transition to make when the election timeout expires.
    pub(super) fn campaign(state: &Common) -> Self {
        match state.options.pre_vote {
            _ if !state.may_campaign() => Self::Follow,
            true => Self::Campaign(Campaign::Pre),
            false => Self::Campaign(Campaign::Real),
        }
    }
}
