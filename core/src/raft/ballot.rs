//! Who gets this member's vote (Raft paper, 5.2 and 5.4.1; thesis, 4.2.3 and 9.6).

use super::claims::Needs;
use super::state::Common;
use super::{HardState, Index, Message, Output, Position, Term};
use crate::identity::MemberId;
use crate::plant::Bug;

/// A request for a vote.
#[derive(Clone, Copy, Debug)]
pub(super) struct Request {
    /// The election's term.
    pub(super) term: Term,
    /// Whether this is a pre-vote.
    pub(super) pre: bool,
    /// The candidate's last entry.
    pub(super) last: Position,
}

/// Responds to a vote request of the current term, or to a pre-vote of any term. Returns true if a real
/// vote was granted.
///
/// Learners answer too: the candidate may know of their promotion before they do
/// (etcd-io/etcd#10998).
pub(super) fn answer(
    state: &mut Common,
    from: MemberId,
    request: Request,
    leader: Option<MemberId>,
    out: &mut Output,
) -> bool {
    assert!(request.pre || request.term == state.term(), "the term was checked before");
    let granted = is_granted(state, from, request, leader);
    let Request { term, pre, .. } = request;
    if !granted {
        refuse(state, from, pre, out);
        return false;
    }
    // A granted pre-vote carries the requested term.
    if pre {
        state.claim_term(from, Message::Vote { term, pre, granted }, out);
        return false;
    }
    state.hard_state.vote = Some(from);
    let needs = Needs { hard_state: state.hard_state, index: Index(0) };
    state.claim(from, Message::Vote { term, pre, granted }, needs, out);
    true
}

/// Sends a vote rejection with the current term. This also informs the sender of a stale message of
/// that term.
pub(super) fn refuse(state: &mut Common, from: MemberId, pre: bool, out: &mut Output) {
    // A wiped member has no term yet, and its peers would report a message without one as invalid.
    if state.term() == Term(0) {
        return;
    }
    let refusal = Message::Vote { term: state.term(), pre, granted: false };
    state.claim_term(from, refusal, out);
}

fn is_granted(state: &Common, from: MemberId, request: Request, leader: Option<MemberId>) -> bool {
    let HardState { term, vote } = state.hard_state;
    let is_free = if request.pre {
        request.term > term
    } else {
        vote == Some(from) || (vote.is_none() && leader.is_none())
    };
    // A member that may have lost acknowledged entries cannot check that a candidate is up to date.
    let is_complete = state.mark.is_none() || Bug::IncompleteVoter.is_planted();
    is_free && is_complete && state.accepts_candidate(request.last)
}
