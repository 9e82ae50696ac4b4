//! Limits the large responses of a connection.
//!
//! A large response is encoded while it is sent, and until then keeps its store records in memory, even after
//! a compaction. Only `SENT_MAX` are sent at a time. Further ones are *parked* in a queue, so that later
//! requests can still begin: most of those turn out to have small responses. The limits apply separately to
//! each class of requests, such as writes or lists.

use std::collections::VecDeque;

use quorra_core::time::{Duration, Instant};

use super::{Connection, Stream};
use crate::http::Protocol;
use crate::http2::frame::ErrorCode;
use crate::http2::sender::Outgoing;

/// At this many large responses, further requests of the class are deferred.
const LARGE_ANSWERS_MAX: usize = 1_024;
/// Further requests of the class are also deferred once its parked responses total this size.
const PARKED_BYTES_MAX: u64 = 256 << 20;
/// The assumed size of a response whose size is unknown.
const UNKNOWN_BYTES: u64 = 2 << 20;
/// How many large responses are sent at a time. Each of them buffers some encoded data.
pub(super) const SENT_MAX: usize = 64;
/// How often stalled responses are searched for. A response is canceled after `IDLE_CHECKS_MAX` checks in a
/// row (a minute) have found it without a flow-control window.
const CHECK_INTERVAL: Duration = Duration::from_secs(15);
const IDLE_CHECKS_MAX: u8 = 4;

/// The large responses of one class.
#[derive(Debug, Default)]
pub(super) struct Large {
    /// The number of large responses, including the parked ones.
    pub(super) count: usize,
    /// The stream ID and size of each parked response, oldest first.
    pub(super) parked: VecDeque<(u32, u64)>,
    parked_bytes: u64,
}

impl Large {
    pub(super) fn has_room(&self) -> bool {
        self.count < LARGE_ANSWERS_MAX && self.parked_bytes < PARKED_BYTES_MAX
    }

    /// Returns whether the new response is parked.
    pub(super) fn add(&mut self, id: u32, bytes: Option<u64>) -> bool {
        self.count += 1;
        if self.count > SENT_MAX {
            let bytes = bytes.unwrap_or(UNKNOWN_BYTES);
            self.parked.push_back((id, bytes));
            self.parked_bytes += bytes;
        }
        self.count > SENT_MAX
    }

    /// Removes a response. If it was being sent, returns the parked stream that may start in its place.
    fn remove(&mut self, id: u32) -> Option<u32> {
        self.count -= 1;
        let own = self.parked.iter().position(|(other, _)| *other == id);
        let (next, bytes) = self.parked.remove(own.unwrap_or(0))?;
        self.parked_bytes -= bytes;
        own.is_none().then_some(next)
    }
}

/// The next search for stalled responses.
#[derive(Clone, Copy, Debug)]
pub(super) struct StallCheck {
    pub(super) at: Instant,
    /// The total of DATA bytes that the connection had sent when this check was scheduled.
    data_bytes: u64,
}

impl Connection {
    /// A stream was removed. If it was sending a large response, the next parked one begins.
    pub(super) fn release_place(&mut self, id: u32, stream: &Stream) {
        if is_large(stream)
            && let Some(next) = self.shares[stream.class as usize].large.remove(id)
        {
            self.streams.get_mut(&next).expect("a parked stream exists").parked = false;
            self.make_ready(next);
        }
    }

    pub(super) fn schedule_stall_check(&mut self, now: Instant) {
        if self.stall_check.is_none() && self.shares.iter().any(|share| share.large.count > 0) {
            let (at, data_bytes) = (now + CHECK_INTERVAL, self.sender.data_bytes);
            self.stall_check = Some(StallCheck { at, data_bytes });
        }
    }

    /// Cancels large responses that have had no flow-control window for too long. They leave the output
    /// empty, so the socket's write timeout does not catch them.
    pub(super) fn cancel_stalled(&mut self, now: Instant) {
        let Some(check) = self.stall_check.take_if(|check| check.at <= now) else { return };
        let is_stuck = self.sender.window <= 0 && self.sender.data_bytes == check.data_bytes;
        let mut stalled = Vec::new();
        for (id, stream) in self.streams.iter_mut().filter(|(_, stream)| is_large(stream)) {
            let is_idle = is_stuck || stream.window <= 0;
            stream.idle_checks = if is_idle { stream.idle_checks + 1 } else { 0 };
            stalled.extend((stream.idle_checks > IDLE_CHECKS_MAX).then_some(*id));
        }
        stalled.into_iter().for_each(|id| self.reset(id, ErrorCode::Cancel));
        self.schedule_stall_check(now);
        self.pump();
    }
}

fn is_large(stream: &Stream) -> bool {
    stream.outgoing.as_deref().is_some_and(Outgoing::is_large)
}
