//! Holds back a member's first responses until its startup is complete.
//!
//! etcd serves no client before the member is published and the cluster has a version. Scripts
//! therefore take the first successful read, write or `/health` as proof of both. A Quorra member
//! serves at once, even without a leader. But once there is a leader, both are only one write away,
//! so successful replies wait for them.
//!
//! The invariant: replies are held at most once per start, for at most a second, and keep their order.
//!
//! A member is *published* once its name and client URLs are committed to the cluster's member list.

use quorra_core::replica::{Replica, Reply, RequestId};
use quorra_core::time::{Duration, Instant, Now};

use super::Host;

const PATIENCE: Duration = Duration::from_secs(1);
/// The wait ends early at this many held replies, because no memory budget covers them.
const REPLIES_MAX: usize = 256;

/// Whether replies are being held.
#[derive(Debug)]
pub(super) enum StartupGate {
    /// Nothing has succeeded under a leader yet.
    Idle,
    /// Requests have succeeded, and their replies are held.
    Waiting { until: Instant, replies: Vec<(RequestId, Reply)> },
    /// Replies go out as they come.
    Open,
}

impl StartupGate {
    /// When the event loop must wake up to release the held replies.
    pub(super) fn deadline(&self) -> Option<Instant> {
        match self {
            Self::Waiting { until, .. } => Some(*until),
            Self::Idle | Self::Open => None,
        }
    }

    /// Whether a reply to something else than a watch has to wait.
    pub(super) fn delays(&self, reply: &Reply, replica: &Replica) -> bool {
        !matches!(self, Self::Open)
            && replica.raft().leader().is_some()
            && reply.outcome.as_ref().is_ok_and(|response| !response.is_open())
    }
}

impl Host {
    /// Keeps a reply that the gate delays.
    #[cold]
    pub(super) fn put_off(&mut self, now: Now, request: RequestId, reply: Reply) {
        if matches!(self.startup_gate, StartupGate::Idle) {
            self.startup_gate =
                StartupGate::Waiting { until: now.monotonic + PATIENCE, replies: Vec::new() };
        }
        let StartupGate::Waiting { replies, .. } = &mut self.startup_gate else {
            unreachable!("it is over")
        };
        replies.push((request, reply));
        self.open_startup_gate_if_due(now);
    }

    /// Releases the held replies if the startup is complete, a limit is reached, or the member
    /// shuts down.
    pub(super) fn open_startup_gate_if_due(&mut self, now: Now) {
        let is_impatient = match &self.startup_gate {
            StartupGate::Idle => false,
            StartupGate::Waiting { until, replies } => {
                *until <= now.monotonic || replies.len() == REPLIES_MAX || self.is_ending()
            }
            StartupGate::Open => return,
        };
        let is_complete = self.replica.is_published() && self.replica.cluster_version().is_some();
        if (is_complete || is_impatient)
            && let StartupGate::Waiting { replies, .. } =
                std::mem::replace(&mut self.startup_gate, StartupGate::Open)
        {
            replies.into_iter().for_each(|(request, reply)| self.on_reply(now, request, reply));
        }
    }
}
