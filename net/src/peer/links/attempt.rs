//! Connection attempts to one peer, with exponential backoff. Each *lane* (the connection for control
//! messages, for entries or for snapshots) is dialed separately.

use quorra_core::time::{Duration, Instant};

use super::super::handshake::Rejection;
use crate::machine::ConnectionId;

/// The pause before the second attempt; it doubles up to [`RETRY_MAX`].
const RETRY_MIN: Duration = Duration::from_millis(100);
/// The longest pause between attempts.
pub(super) const RETRY_MAX: Duration = Duration::from_secs(1);

/// The outgoing connection to a peer on one lane.
#[derive(Clone, Copy, Debug)]
pub(super) struct Outgoing {
    pub(super) state: Attempt,
    /// Attempts since the last success; also chooses the URL.
    pub(super) failures: u32,
    pub(super) refusal: Option<Rejection>,
}

/// The state of a connection attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Attempt {
    /// Backing off until this time.
    Waiting(Instant),
    /// The driver is connecting, with this deadline.
    Opening(ConnectionId, Instant),
    /// The hello has been sent, and the response is due by this deadline.
    Greeting(ConnectionId, Instant),
    /// The handshake has succeeded, so messages may be sent.
    Open(ConnectionId),
}

impl Outgoing {
    pub(super) fn connection(&self) -> Option<ConnectionId> {
        match self.state {
            Attempt::Waiting(_) => None,
            Attempt::Opening(connection, _)
            | Attempt::Greeting(connection, _)
            | Attempt::Open(connection) => Some(connection),
        }
    }

    /// Schedules the next attempt with capped exponential backoff, plus up to 50% of jitter.
    pub(super) fn fail(&mut self, now: Instant, thousandths: u64) {
        let doubled = RETRY_MIN * 2_u32.saturating_pow(self.failures.min(10));
        let pause = doubled.min(RETRY_MAX);
        let jitter = pause * u32::try_from(thousandths).unwrap_or(0) / 2_000;
        self.failures = self.failures.saturating_add(1);
        self.state = Attempt::Waiting(now + pause + jitter);
    }
}
