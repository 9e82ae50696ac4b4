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
    /// What the peer takes on this stream.
    pub(super) window: i64,
    /// What the peer may send on this stream.
    pub(super) window_in: BodyWindow,
    /// It stands in the queue of those that wait for room.
    pub(super) hungry: bool,
    /// It stands in the queue of those that can send.
    pub(super) ready: bool,
    /// It stands in the queue of those whose answers are asked for when there is room.
    pub(super) pulled: bool,
    /// Its response is large, and waits until an earlier one is sent.
    pub(super) parked: bool,
    /// Messages that its call cannot take, or could not a moment ago.
    pub(super) inbox: Option<Box<Inbox>>,
    /// The request was handed out: what happens to the stream must be told.
    pub(super) told: bool,
    /// The request may not begin yet.
    pub(super) late: bool,
    /// Known once the request is handed out.
    pub(super) class: Class,
    /// What it was handed out with, until its answer begins; zero before and behind that.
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

    /// A stream that is answered without its request.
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
    /// What its client side holds, or may send at any time because it was promised room.
    pub(super) fn held_bytes(&self) -> usize {
        let waiting = self.inbox.as_ref().map_or(0, |inbox| inbox.bytes());
        match self.incoming {
            Incoming::Ended => waiting,
            _ => waiting + STREAM_BYTES + self.incoming.bytes() + self.window_in.promised_bytes(),
        }
    }
}

/// What the peer may still send on one stream (RFC 9113, 5.2): little at first, and all that it
/// needs as soon as that is known.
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
    /// With which every stream begins.
    pub(super) const INITIAL: u32 = 65_535;
    /// As far as it is opened at once.
    const LARGEST: u32 = 4 << 20;

    /// So many bytes came.
    pub(super) fn take(&mut self, bytes: u32) -> Result<(), Exceeded> {
        self.bytes = self.bytes.checked_sub(bytes).ok_or(Exceeded)?;
        Ok(())
    }

    /// By how much it should be opened while so much is missing that will be held.
    pub(super) fn wanted(&self, missing_bytes: usize) -> u32 {
        let missing = u32::try_from(missing_bytes).unwrap_or(u32::MAX).min(Self::LARGEST);
        let (enough, target) = match missing {
            // Nothing is under way: the next message may begin, or what comes is dropped.
            0 => (Self::INITIAL / 2, Self::INITIAL),
            missing => (missing.min(Self::LARGEST / 2), missing),
        };
        if self.bytes >= enough { 0 } else { target - self.bytes }
    }

    /// It is opened by so much.
    pub(super) fn open(&mut self, bytes: u32) {
        self.bytes += bytes;
    }

    /// What may come beyond that with which every stream begins.
    fn promised_bytes(&self) -> usize {
        self.bytes.saturating_sub(Self::INITIAL) as usize
    }
}

/// What the peer may send on all streams: opened again when half of it is used.
#[derive(Debug)]
pub(super) struct ReceiveWindow {
    bytes_max: u32,
    /// Received, and not given back yet.
    received: u32,
}

/// The peer has sent more than it may.
#[derive(Debug)]
pub(super) struct Exceeded;

impl ReceiveWindow {
    pub(super) fn new(bytes_max: u32) -> Self {
        Self { bytes_max, received: 0 }
    }

    /// So many bytes came; says by how many the window is to be opened again, if it is.
    pub(super) fn take(&mut self, bytes: u32) -> Result<Option<u32>, Exceeded> {
        self.received += bytes;
        if self.received > self.bytes_max {
            return Err(Exceeded);
        }
        let used = self.received >= self.bytes_max / 2;
        Ok(used.then(|| std::mem::take(&mut self.received)))
    }
}
