//! A queue for the gRPC messages that a client has sent, while the handler of their call cannot take them.

use std::collections::VecDeque;

use bytes::Bytes;

/// A call's undelivered messages, in order.
#[derive(Debug, Default)]
pub(super) struct Inbox {
    /// Delivery is paused.
    pub(super) is_held: bool,
    messages: VecDeque<Bytes>,
    /// The client has half-closed the stream after these messages.
    ended: bool,
    message_bytes: usize,
}

/// The next item to deliver to a call.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Waiting {
    Message(Bytes),
    End,
}

impl Inbox {
    pub(super) fn push(&mut self, message: Bytes) {
        self.message_bytes += message.len();
        self.messages.push_back(message);
    }

    pub(super) fn end(&mut self) {
        self.ended = true;
    }

    pub(super) fn pop(&mut self) -> Option<Waiting> {
        if let Some(message) = self.messages.pop_front() {
            self.message_bytes -= message.len();
            return Some(Waiting::Message(message));
        }
        std::mem::take(&mut self.ended).then_some(Waiting::End)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.messages.is_empty() && !self.ended
    }

    /// The memory that the inbox holds.
    pub(super) fn bytes(&self) -> usize {
        self.message_bytes + self.messages.capacity() * size_of::<Bytes>()
    }
}
