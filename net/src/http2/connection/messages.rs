//! Buffers a client's gRPC messages until the handler of their call can take them.
//!
//! They are kept in the stream's inbox, and the stream's window is not replenished meanwhile. A client that
//! sends faster than it is served, or than it reads responses, can therefore fill only one window.

use super::{Class, Connection};
use crate::http::{Event, StreamId};
use crate::http2::inbox::Waiting;

impl Connection {
    /// Pauses or resumes the delivery of a call's messages.
    pub(super) fn hold_messages(&mut self, id: u32, is_held: bool) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        if !is_held && stream.inbox.is_none() {
            return;
        }
        self.inboxes += usize::from(stream.inbox.is_none());
        let inbox = stream.inbox.get_or_insert_default();
        if std::mem::replace(&mut inbox.is_held, is_held) && !is_held {
            self.resumed.push_back(id);
        }
    }

    /// Defers a request, and its later messages, until fewer responses are pending for its class of requests
    /// (such as writes or lists).
    pub(super) fn put_off(&mut self, class: Class, request: Event) {
        if let Event::Request(StreamId(id), _) = &request {
            self.hold_messages(*id, true);
            if let Some(stream) = self.streams.get_mut(id) {
                stream.late = true;
            }
        }
        self.shares[class as usize].late.push_back(request);
        self.late += 1;
    }

    /// Moves a message or end event to its stream's inbox, if there is one. Returns whether it did.
    pub(super) fn is_set_aside(&mut self, event: &Event) -> bool {
        let (Event::Message(StreamId(id), _) | Event::End(StreamId(id))) = event else {
            return false;
        };
        if self.inboxes == 0 {
            return false;
        }
        let Some(stream) = self.streams.get_mut(id) else { return false };
        let Some(inbox) = &mut stream.inbox else { return false };
        self.held_bytes -= inbox.bytes();
        match event {
            Event::Message(_, message) => inbox.push(message.clone()),
            _ => inbox.end(),
        }
        self.held_bytes += inbox.bytes();
        true
    }

    /// The next inbox message of a resumed call.
    pub(super) fn next_message(&mut self) -> Option<Event> {
        while let Some(id) = self.resumed.front().copied() {
            let stream = self.streams.get_mut(&id);
            let inbox = stream.and_then(|stream| stream.inbox.as_mut());
            let Some(inbox) = inbox.filter(|inbox| !inbox.is_held) else {
                self.resumed.pop_front();
                continue;
            };
            self.held_bytes -= inbox.bytes();
            let waiting = inbox.pop();
            self.held_bytes += inbox.bytes();
            if inbox.is_empty() {
                self.resumed.pop_front();
                self.close_inbox(id);
            }
            match waiting {
                Some(Waiting::Message(message)) => {
                    return Some(Event::Message(StreamId(id), message));
                }
                Some(Waiting::End) => return Some(Event::End(StreamId(id))),
                None => {}
            }
        }
        None
    }

    /// Removes an empty inbox and replenishes the stream's window.
    fn close_inbox(&mut self, id: u32) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        self.held_bytes -= stream.held_bytes();
        self.inboxes -= usize::from(stream.inbox.take().is_some());
        self.held_bytes += stream.held_bytes();
        if !self.open_window(id) {
            self.wait_for_room(id);
        }
    }
}
