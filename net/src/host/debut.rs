//! A new member's first answers, which wait until its start is complete.
//!
//! etcd serves nobody before it is published and its cluster has a version, so scripts take the first
//! read or write that succeeds, or `/health`, for a sign of both. A member here serves at once, leader or not.
//! But once there is a leader both are one write away: so from then on such a reply waits for them.
//!
//! The invariant: replies wait at most once after each start, for a second at most, in their order.

use quorra_core::replica::{Replica, Reply, RequestId};
use quorra_core::time::{Duration, Instant, Now};

use super::Host;

const PATIENCE: Duration = Duration::from_secs(1);
/// When so many replies wait, the patience is over: they count in no budget.
const REPLIES_MAX: usize = 256;

/// How far the start is.
#[derive(Debug)]
pub(super) enum Debut {
    /// Nothing has succeeded under a leader yet.
    Ahead,
    /// Something has, and nobody knows.
    Waiting { until: Instant, replies: Vec<(RequestId, Reply)> },
    /// Replies go out as they come.
    Over,
}

impl Debut {
    /// When a flush is wanted.
    pub(super) fn deadline(&self) -> Option<Instant> {
        match self {
            Self::Waiting { until, .. } => Some(*until),
            Self::Ahead | Self::Over => None,
        }
    }

    /// Whether a reply to something else than a watch has to wait.
    pub(super) fn delays(&self, reply: &Reply, replica: &Replica) -> bool {
        !matches!(self, Self::Over)
            && replica.raft().leader().is_some()
            && reply.outcome.as_ref().is_ok_and(|response| !response.is_open())
    }
}

impl Host {
    /// Keeps a reply that the debut delays.
    #[cold]
    pub(super) fn put_off(&mut self, now: Now, request: RequestId, reply: Reply) {
        if matches!(self.debut, Debut::Ahead) {
            self.debut = Debut::Waiting { until: now.monotonic + PATIENCE, replies: Vec::new() };
        }
        let Debut::Waiting { replies, .. } = &mut self.debut else { unreachable!("it is over") };
        replies.push((request, reply));
        self.end_debut_if_due(now);
    }

    /// Hands on what waits, if the start is complete, has taken too long, or is broken off.
    pub(super) fn end_debut_if_due(&mut self, now: Now) {
        let is_impatient = match &self.debut {
            Debut::Ahead => false,
            Debut::Waiting { until, replies } => {
                *until <= now.monotonic || replies.len() == REPLIES_MAX || self.is_ending()
            }
            Debut::Over => return,
        };
        let is_complete = self.replica.is_published() && self.replica.cluster_version().is_some();
        if (is_complete || is_impatient)
            && let Debut::Waiting { replies, .. } = std::mem::replace(&mut self.debut, Debut::Over)
        {
            replies.into_iter().for_each(|(request, reply)| self.on_reply(now, request, reply));
        }
    }
}
