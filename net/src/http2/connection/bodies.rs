//! Receives request bodies, with flow control.
//!
//! Each stream starts with a small receive window, and more is granted only within the memory budget. A
//! client without a window cannot send, so a waiting body uses no further memory.

use bytes::Bytes;

use super::{Connection, line_up};
use crate::grpc::{Code, Status, TOO_MANY_REQUESTS};
use crate::http::{Event, Response, StreamId};
use crate::http2::frame::{self, ErrorCode};
use crate::http2::incoming::{Incoming, event, event_bytes};
use crate::http2::reader::Fault;
use crate::http2::stream::{Exceeded, Stream};

impl Connection {
    pub(super) fn on_data(
        &mut self,
        id: u32,
        bytes: &[u8],
        frame_bytes: u32,
        end: bool,
    ) -> Result<(), Fault> {
        if id > self.last_stream {
            return Err(Fault(ErrorCode::Protocol, "data on an idle stream"));
        }
        self.take_window(frame_bytes)?;
        match self.streams.get(&id).map(|stream| &stream.incoming) {
            None => {}
            Some(Incoming::Ended) => self.reset(id, ErrorCode::StreamClosed),
            Some(_) => self.on_body(id, frame_bytes, bytes, end),
        }
        Ok(())
    }

    /// Counts received data and replenishes the connection's window. This is unconditional, so that
    /// incomplete bodies cannot exhaust the window and deadlock.
    fn take_window(&mut self, bytes: u32) -> Result<(), Fault> {
        let exceeded = |Exceeded| Fault(ErrorCode::FlowControl, "flow-control window is exceeded");
        if let Some(more) = self.receiving.take(bytes).map_err(exceeded)? {
            frame::put_window_update(&mut self.sender.output, 0, more);
        }
        Ok(())
    }

    /// Delivers a bidirectional streaming call without waiting for its first message.
    pub(super) fn begin_conversation(&mut self, id: u32) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        self.held_bytes -= stream.held_bytes();
        let request = stream.incoming.take_conversation();
        self.held_bytes += stream.held_bytes();
        if let Some(request) = request {
            let event = Event::Request(StreamId(id), request);
            self.held_bytes += event_bytes(&event);
            self.events.push_back(event);
        }
    }

    /// Data for a stream whose client side is open.
    fn on_body(&mut self, id: u32, frame_bytes: u32, bytes: &[u8], end: bool) {
        let stream = self.streams.get_mut(&id).expect("the caller has seen it");
        self.held_bytes -= stream.held_bytes();
        let taken = stream.window_in.take(frame_bytes);
        let (before, events) = (self.events.len(), &mut self.events);
        let read = stream.incoming.data(bytes, self.limits.message_bytes, |told| {
            events.push_back(event(id, told));
        });
        self.reader.work += stream.incoming.take_unpacked_bytes();
        self.held_bytes += stream.held_bytes();
        self.held_bytes += self.events.range(before..).map(event_bytes).sum::<usize>();
        if taken.is_err() {
            return self.reset(id, ErrorCode::FlowControl);
        }
        match read {
            Err(refusal) => self.refuse(id, end, &Status::from(refusal)),
            Ok(()) if self.is_crowded() => {
                let status = Status::new(Code::Unknown, TOO_MANY_REQUESTS);
                self.refuse(id, end, &status);
            }
            Ok(()) if end => self.on_end(id),
            Ok(()) if self.open_window(id) => {}
            Ok(()) => self.wait_for_room(id),
        }
    }

    /// Grants a stream more receive window if it needs some. Returns false if the memory budget forbids it.
    pub(super) fn open_window(&mut self, id: u32) -> bool {
        let stream = self.streams.get_mut(&id).map(Box::as_mut);
        let takes =
            |it: &&mut Stream| it.inbox.is_none() && !matches!(it.incoming, Incoming::Ended);
        let Some(stream) = stream.filter(takes) else { return true };
        let missing = stream.incoming.missing_bytes();
        let more = stream.window_in.wanted(missing);
        if more == 0 {
            return true;
        }
        // The budget applies only to data that will be buffered.
        if missing > 0 && self.held_bytes + more as usize > self.room {
            return false;
        }
        self.held_bytes -= stream.held_bytes();
        stream.window_in.open(more);
        self.held_bytes += stream.held_bytes();
        frame::put_window_update(&mut self.sender.output, id, more);
        true
    }

    pub(super) fn wait_for_room(&mut self, id: u32) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        if !std::mem::replace(&mut stream.hungry, true) {
            line_up(&mut self.hungry, id, &self.streams);
        }
    }

    /// Grants windows to the waiting streams, in order, as far as the memory budget allows.
    pub(super) fn feed(&mut self) {
        while let Some(id) = self.hungry.front().copied()
            && self.open_window(id)
        {
            self.hungry.pop_front();
            if let Some(stream) = self.streams.get_mut(&id) {
                stream.hungry = false;
            }
        }
    }

    /// The client has ended its side of a stream.
    pub(super) fn on_end(&mut self, id: u32) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        self.held_bytes -= stream.held_bytes();
        let (before, events) = (self.events.len(), &mut self.events);
        let ended = stream.incoming.end(|told| events.push_back(event(id, told)));
        // Count the stream's memory again: it may still hold messages that its call has not taken yet.
        self.held_bytes += stream.held_bytes();
        self.held_bytes += self.events.range(before..).map(event_bytes).sum::<usize>();
        if let Err(refusal) = ended {
            self.refuse(id, true, &Status::from(refusal));
        }
    }

    /// Ends a stream with an error response. If the API already has the request, it gets a cancellation.
    fn refuse(&mut self, id: u32, ended: bool, status: &Status) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        self.held_bytes -= stream.held_bytes();
        stream.incoming = if ended { Incoming::Ended } else { Incoming::Ignored };
        self.held_bytes += stream.held_bytes();
        let told = std::mem::take(&mut stream.told);
        let (begun, rpc) = (stream.outgoing.is_some(), stream.rpc);
        if told {
            self.tell_cancelled(id);
        }
        match (begun, rpc) {
            (true, _) => self.end_with(id, status.trailers()),
            (false, true) => self.answer(id, status.response()),
            (false, false) => self.answer(id, Response::new(503, Bytes::new())),
        }
    }
}
