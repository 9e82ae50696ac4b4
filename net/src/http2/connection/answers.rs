//! Sends responses as the flow-control windows and the output buffer allow.
//!
//! A stream that could not send everything is queued, at most once, to continue later.
//!
//! A *pulled* body is requested from its producer one *piece* at a time, when there is room to send it. A
//! *lazy* body is encoded while it is sent.

use bytes::Bytes;

use super::{Class, Connection, line_up};
use crate::http::{Body, Response};
use crate::http2::frame::ErrorCode;
use crate::http2::incoming::Incoming;
use crate::http2::sender::{self, Outgoing, Progress};

/// The memory held by unsent responses.
#[derive(Debug, Default)]
pub(super) struct Unsent {
    pub(super) bytes: [usize; Class::COUNT],
    /// The part that belongs to pulled bodies.
    pub(super) pieces_bytes: usize,
}

impl Unsent {
    pub(super) fn add(&mut self, outgoing: &Outgoing) {
        self.bytes[outgoing.class as usize] += outgoing.bytes();
        self.pieces_bytes += outgoing.pieces_bytes();
    }

    pub(super) fn remove(&mut self, outgoing: &Outgoing) {
        self.bytes[outgoing.class as usize] -= outgoing.bytes();
        self.pieces_bytes -= outgoing.pieces_bytes();
    }
}

impl Connection {
    /// Puts a stream that has something to send into the queue.
    pub(super) fn make_ready(&mut self, id: u32) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        if let Some(outgoing) = &stream.outgoing
            && !stream.ready
            && !stream.parked
        {
            stream.ready = true;
            let is_large = outgoing.is_large() || stream.class == Class::List;
            let queue = if is_large { &mut self.ready_large } else { &mut self.ready };
            line_up(queue, id, &self.streams);
        }
    }

    /// Sends a response's headers, and as much of its body as can be sent at once.
    pub(super) fn answer(&mut self, id: u32, response: Response) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        assert!(stream.outgoing.is_none(), "a stream is answered once");
        let due_bytes = std::mem::take(&mut stream.due_bytes);
        let share = &mut self.shares[stream.class as usize];
        share.due -= usize::from(due_bytes > 0);
        share.due_bytes -= due_bytes;
        self.keepalive.on_sent();
        let Response { status, headers, forwarded, body, trailers } = response;
        let length = match &body {
            Body::Full(bytes) if !stream.rpc => Some(bytes.len() as u64),
            Body::Lazy(body) if !stream.rpc => body.remaining(),
            Body::Sized(bytes) => Some(*bytes),
            _ => None,
        };
        let empty = match &body {
            Body::Full(bytes) => bytes.is_empty(),
            other => matches!(other, Body::Untold),
        };
        let ends = stream.head_only || (empty && trailers.is_empty());
        self.sender.head(id, status, &headers, forwarded.as_deref(), length, ends);
        if ends {
            return self.finish(id);
        }
        let mut outgoing = match body {
            Body::Full(bytes) if self.sender.has_room(bytes.len(), stream.window) => {
                self.sender.whole(id, &bytes, &trailers);
                return self.finish(id);
            }
            Body::Full(bytes) => Outgoing::full(bytes, trailers),
            Body::Lazy(body) => Outgoing::lazy(body, trailers),
            Body::Stream | Body::Sized(_) | Body::Untold => Outgoing::stream(),
            Body::Pulled => Outgoing::pulled(),
        };
        outgoing.class = stream.class;
        self.unsent.add(&outgoing);
        stream.parked = outgoing.is_large() && share.large.add(id, outgoing.remaining());
        stream.outgoing = Some(Box::new(outgoing));
        self.advance(id);
    }

    /// Sends a stream's next frame if possible, and queues the stream again if it has more.
    pub(super) fn advance(&mut self, id: u32) {
        let room = self.sender.output.len() < sender::OUTPUT_BYTES_TARGET;
        let Some(stream) = self.streams.get_mut(&id) else { return };
        let Some(outgoing) = &mut stream.outgoing else { return };
        if !room || stream.ready || stream.parked {
            return self.make_ready(id);
        }
        self.unsent.remove(outgoing);
        let sent_before = self.sender.output.len();
        let progress = outgoing.advance(id, &mut stream.window, &mut self.sender);
        self.unsent.add(outgoing);
        // Clients ping while they receive, to estimate the bandwidth-delay product. Those pings must not
        // count towards `too_many_pings`.
        if self.sender.output.len() > sent_before {
            self.keepalive.on_sent();
            stream.idle_checks = 0;
        }
        match progress {
            Progress::More => self.make_ready(id),
            Progress::Finished => self.finish(id),
            Progress::Wanting if stream.window > 0 && !stream.pulled => {
                stream.pulled = true;
                line_up(&mut self.pulled, id, &self.streams);
            }
            // A window update queues a blocked stream again.
            Progress::Wanting | Progress::Idle | Progress::Blocked => {}
        }
    }

    /// Records that a stream has got the piece it was waiting for: removes it from the queue `pulled`, if it
    /// is at the front.
    pub(super) fn give(&mut self, id: u32) {
        let was_asked = self.pulled.pop_front_if(|first| *first == id).is_some();
        if let Some(stream) = self.streams.get_mut(&id).filter(|_| was_asked) {
            stream.pulled = false;
        }
    }

    /// Removes a stream whose response is complete.
    fn finish(&mut self, id: u32) {
        let Some(stream) = self.streams.remove(&id) else { return };
        self.held_bytes -= stream.held_bytes();
        self.release_place(id, &stream);
        self.inboxes -= usize::from(stream.inbox.is_some());
        if !matches!(stream.incoming, Incoming::Ended) {
            // The rest of the request is not wanted (RFC 9113, 8.1).
            self.sender.reset(id, ErrorCode::NoError);
        }
    }

    /// Ends a streamed answer.
    pub(super) fn end_with(&mut self, id: u32, trailers: Vec<(&'static str, Bytes)>) {
        self.give(id);
        let Some(stream) = self.streams.get_mut(&id) else { return };
        // The body's producer is gone, so the stream must not be pulled even if it is still queued.
        stream.pulled = false;
        let Some(outgoing) = &mut stream.outgoing else { return };
        // Ending drops a lazy body, so the memory is counted again.
        self.unsent.remove(outgoing);
        outgoing.end(trailers);
        self.unsent.add(outgoing);
        self.advance(id);
    }
}
