//! The failover policy of `quorractl`'s v3 and diagnostics subcommands.
//!
//! - A read moves on to the next endpoint whenever one is unavailable or slow.
//! - A write moves on only if it was not sent, or was refused before it was proposed.
//! - So the endpoint for a write is selected beforehand, by a probe: a linearizable `MemberList`, which
//!   a member cannot serve while it is cut off, behind or frozen. If no probe succeeds, the request is
//!   still sent, because some requests need no quorum.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use quorra_net::grpc::{Code, Status};
use tokio::time::{Instant, sleep_until};

/// How long a read waits for one endpoint before it is sent to the next one as well.
pub const READ_DELAY: Duration = Duration::from_secs(1);
/// The same for a probe, which costs a member little.
pub const PROBE_DELAY: Duration = Duration::from_millis(250);
/// The time limit for selecting an endpoint. It outlasts an election.
pub const SELECTION_TIME: Duration = Duration::from_secs(3);
/// For so long after a successful probe or write, an endpoint is not probed again.
pub const CONFIRMATION_TIME: Duration = Duration::from_secs(1);
/// The pause before an endpoint is tried again.
pub(super) const PAUSE: Duration = Duration::from_millis(25);

/// Whether a call is safe to retry after a server may have received it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// It changes nothing.
    Read,
    /// A retry could apply it twice.
    Write,
}

impl Kind {
    /// Whether a request that failed with this status may be sent to another endpoint.
    pub fn may_fail_over(self, status: &Status) -> bool {
        match Cause::of(status) {
            Cause::NoLeader | Cause::Learner => true,
            Cause::LeaderChanged | Cause::Unavailable => self == Self::Read,
            _ => false,
        }
    }
}

/// What a status means to a client. etcd's errors share codes, so its clients compare the exact messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Cause {
    /// The member has no leader, and has not proposed the request.
    NoLeader,
    /// The member is a learner, and has not proposed the request.
    Learner,
    /// An election has interrupted the request.
    LeaderChanged,
    /// Any other failure of the member or the connection. A write may have been applied.
    Unavailable,
    /// The request needs a user.
    NoUser,
    /// The token has expired, or is unknown.
    InvalidToken,
    /// There is no login, because authentication is not enabled.
    AuthDisabled,
    /// Any other error.
    Other,
}

impl Cause {
    /// Classifies a status.
    pub fn of(status: &Status) -> Self {
        match (status.code, &*status.message) {
            (Code::Unavailable, "etcdserver: no leader") => Self::NoLeader,
            (_, "etcdserver: rpc not supported for learner") => Self::Learner,
            (Code::Unavailable, "etcdserver: leader changed") => Self::LeaderChanged,
            (Code::Unavailable, _) => Self::Unavailable,
            (_, "etcdserver: user name is empty") => Self::NoUser,
            (_, "etcdserver: invalid auth token") => Self::InvalidToken,
            (_, "etcdserver: authentication is not enabled") => Self::AuthDisabled,
            _ => Self::Other,
        }
    }
}

/// The result of a request to one endpoint in a [`race`].
#[derive(Debug)]
#[non_exhaustive]
pub enum Attempt<T> {
    /// The race ends with this result.
    Done(T),
    /// The endpoint is tried again after the others.
    Retry,
    /// The endpoint is not tried again.
    GiveUp,
}

/// The indexes of `count` endpoints, starting at `first`.
pub fn order(first: usize, count: usize) -> VecDeque<usize> {
    (first..first + count).map(|at| at % count).collect()
}

/// Tries a read at the endpoints in `waiting`, and returns the first result with the endpoint's index.
///
/// The next attempt starts when one fails, or after `delay`. Earlier ones go on, so a slow cluster still
/// serves the read. Returns `None` once all endpoints are given up.
pub async fn race<T, F: Future<Output = Attempt<T>>>(
    mut waiting: VecDeque<usize>,
    delay: Duration,
    attempt: impl Fn(usize) -> F,
) -> Option<(usize, T)> {
    let mut running = Vec::<(usize, Pin<Box<F>>)>::new();
    let (mut untried, mut next) = (waiting.len(), Instant::now());
    while !waiting.is_empty() || !running.is_empty() {
        if next <= Instant::now()
            && let Some(at) = waiting.pop_front()
        {
            running.push((at, Box::pin(attempt(at))));
            (untried, next) = (untried.saturating_sub(1), Instant::now() + delay);
        }
        let first_ended = poll_fn(|context| {
            for (slot, (_, future)) in running.iter_mut().enumerate() {
                if let Poll::Ready(result) = future.as_mut().poll(context) {
                    return Poll::Ready((slot, result));
                }
            }
            Poll::Pending
        });
        let (slot, result) = tokio::select! {
            biased;
            ended = first_ended => ended,
            () = sleep_until(next), if !waiting.is_empty() => continue,
        };
        let (at, _) = running.remove(slot);
        match result {
            Attempt::Done(result) => return Some((at, result)),
            Attempt::Retry => waiting.push_back(at),
            Attempt::GiveUp => {}
        }
        next = Instant::now() + if untried == 0 { PAUSE } else { Duration::ZERO };
    }
    None
}
