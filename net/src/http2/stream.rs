//! One request and its answer.

use super::STREAM_BYTES;
use super::class::Class;
use super::inbox::Inbox;
use super::incoming::Incoming;
use super::sender::Outgoing;
use crate::http::{Method, Request};

/// A stream, from its head until both sides have ended it.
#[derive(Debug)]
pub(super) struct Stream {
    pub(super) incoming: Incoming,
    /// None until the answer has begun.
    pub(super) outgoing: Option<Box<Outgoing>>,
    /// The stream's send window.
    pub(super) window: i64,
    /// The stream's receive window.
    pub(super) window_in: BodyWindow,
    /// The stream is in the queue of those that wait for memory before they may receive more of their body.
    pub(super) hungry: bool,
    /// The stream is in a send queue.
    pub(super) ready: bool,
    /// The stream is in the queue of those whose response's producer will be asked for more data.
    pub(super) pulled: bool,
    /// Its response is large, and waits until an earlier one is sent.
    pub(super) parked: bool,
    /// How many periodic stall checks in a row have found the stream's large response without a send window.
    pub(super) idle_checks: u8,
    /// Messages that arrived while delivery was paused, and are still undelivered.
    pub(super) inbox: Option<Box<Inbox>>,
    /// The request was delivered, so the API must be notified of a cancellation.
    pub(super) told: bool,
    /// The request is deferred, because too many responses of its class are pending.
    pub(super) late: bool,
    /// The kind of request, which decides the limits that apply. Set when the request is delivered to the
    /// API.
    pub(super) class: Class,
    /// The request's size, from its delivery until the response starts. Otherwise zero.
    pub(super) due_bytes: usize,
    /// Only the head is answered (HEAD).
    pub(super) head_only: bool,
    pub(super) rpc: bool,
}

impl Stream {
    /// A stream whose request has begun.
    pub(super) fn new(request: Request, body_bytes_max: usize, window: i64) -> Self {
        let (head_only, rpc) = (request.method == Method::Head, request.rpc);
        let incoming = Incoming::new(request, body_bytes_max);
        Self { incoming, head_only, rpc, ..Self::refused(true, window) }
    }

    /// A stream whose request is refused without reaching the API. `open` means that the client is still
    /// sending.
    pub(super) fn refused(open: bool, window: i64) -> Self {
        Self {
            incoming: if open { Incoming::Ignored } else { Incoming::Ended },
            outgoing: None,
            window,
            window_in: BodyWindow::default(),
            hungry: false,
            ready: false,
            pulled: false,
            parked: false,
            idle_checks: 0,
            inbox: None,
            told: false,
            late: false,
            class: Class::default(),
            due_bytes: 0,
            head_only: false,
            rpc: true,
        }
    }
}

impl Stream {
    /// The memory charged for the receiving side: buffered input, and window granted beyond the initial one.
    pub(super) fn held_bytes(&self) -> usize {
        let waiting = self.inbox.as_ref().map_or(0, |inbox| inbox.bytes());
        match self.incoming {
            Incoming::Ended => waiting,
            _ => waiting + STREAM_BYTES + self.incoming.bytes() + self.window_in.promised_bytes(),
        }
    }
}

/// A stream's receive window (RFC 9113, 5.2). It starts small, and grows once the size of the body or message
/// is known.
#[derive(Debug)]
pub(super) struct BodyWindow {
    bytes: u32,
}

impl Default for BodyWindow {
    fn default() -> Self {
        Self { bytes: Self::INITIAL }
    }
}

impl BodyWindow {
    /// The initial window of every stream.
    pub(super) const INITIAL: u32 = 65_535;
    /// The largest window that is granted.
    const LARGEST: u32 = 4 << 20;

    /// Consumes window for received bytes.
    pub(super) fn take(&mut self, bytes: u32) -> Result<(), Exceeded> {
        self.bytes = self.bytes.checked_sub(bytes).ok_or(Exceeded)?;
        Ok(())
    }

    /// The increment to grant if `missing_bytes` remain to be buffered.
    pub(super) fn wanted(&self, missing_bytes: usize) -> u32 {
        let missing = u32::try_from(missing_bytes).unwrap_or(u32::MAX).min(Self::LARGEST);
        let (enough, target) = match missing {
            // The stream is between messages, or its input is being discarded.
            0 => (Self::INITIAL / 2, Self::INITIAL),
            missing => (missing.min(Self::LARGEST / 2), missing),
        };
        if self.bytes >= enough { 0 } else { target - self.bytes }
    }

    /// Records a granted increment.
    pub(super) fn open(&mut self, bytes: u32) {
        self.bytes += bytes;
    }

    /// The unused window beyond the initial size.
    fn promised_bytes(&self) -> usize {
        self.bytes.saturating_sub(Self::INITIAL) as usize
    }
}

/// The connection's receive window, replenished when half of it is used.
#[derive(Debug)]
pub(super) struct ReceiveWindow {
    bytes_max: u32,
    /// Bytes received since the last window update.
    received: u32,
}

/// The peer has sent more than it may.
#[derive(Debug)]
pub(super) struct Exceeded;

impl ReceiveWindow {
    pub(super) fn new(bytes_max: u32) -> Self {
        Self { bytes_max, received: 0 }
    }

    /// Counts received bytes. Returns the increment if a window update is due.
    pub(super) fn take(&mut self, bytes: u32) -> Result<Option<u32>, Exceeded> {
        self.received += bytes;
        if self.received > self.bytes_max {
            return Err(Exceeded);
        }
        let used = self.received >= self.bytes_max / 2;
        Ok(used.then(|| std::mem::take(&mut self.received)))
    }
}
