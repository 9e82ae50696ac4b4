//! What comes in on one stream: the body of a request, or the messages of a call.

use bytes::{Bytes, BytesMut};

use super::STREAM_BYTES;
use crate::grpc::{MessageError, MessageReader, gzip};
use crate::http::{Event, Request, StreamId};

/// What a stream has received, and what may still come.
#[derive(Debug)]
pub(super) enum Incoming {
    /// A plain request, which is delivered when its body is complete.
    Body {
        /// Its head.
        head: Box<Request>,
        /// The body received so far.
        body: BytesMut,
        /// The size limit of the body.
        bytes_max: usize,
    },
    /// A gRPC call, which is delivered with its first message or, if bidirectional, before it.
    Call {
        /// Its head, until it is delivered.
        head: Option<Box<Request>>,
        /// The message that is not complete yet.
        reader: MessageReader,
    },
    /// Whatever comes is dropped: the answer does not need it.
    Ignored,
    /// The client has ended its side.
    Ended,
}

/// What a stream delivers to the API.
#[derive(Debug)]
pub(super) enum Told {
    /// The request, or the call with its first message.
    Request(Box<Request>),
    /// A further message.
    Message(Bytes),
    /// The call's last message has come.
    End,
}

impl Incoming {
    /// The initial state for a request with this head.
    pub(super) fn new(head: Request, bytes_max: usize) -> Self {
        let head = Box::new(head);
        if head.rpc {
            let reader = match gzip::is_spoken_by(&head) {
                true => MessageReader::packed(),
                false => MessageReader::default(),
            };
            return Self::Call { head: Some(head), reader };
        }
        Self::Body { head, body: BytesMut::new(), bytes_max }
    }

    /// Takes the head of a bidirectional call, which is delivered before its first message.
    pub(super) fn take_conversation(&mut self) -> Option<Box<Request>> {
        let Self::Call { head, .. } = self else { return None };
        head.take_if(|head| head.is_conversation())
    }

    /// The buffered bytes, including the head until it is delivered.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Body { head, body, .. } => head.bytes() + body.len(),
            Self::Call { head, reader } => {
                head.as_deref().map_or(0, Request::bytes) + reader.pending_bytes()
            }
            Self::Ignored | Self::Ended => 0,
        }
    }

    /// The bytes of the current body or message that remain to be buffered. Without a `content-length`, a
    /// body is assumed to have the maximum size.
    pub(super) fn missing_bytes(&self) -> usize {
        match self {
            Self::Body { head, body, bytes_max } if !head.oversized => {
                let said = head.headers.first("content-length");
                let said = said.and_then(|text| std::str::from_utf8(text).ok()?.parse().ok());
                let length = said.filter(|length| *length > body.len()).unwrap_or(*bytes_max);
                length.min(*bytes_max) - body.len()
            }
            Self::Call { reader, .. } => reader.missing_bytes(),
            Self::Body { .. } | Self::Ignored | Self::Ended => 0,
        }
    }

    /// See [`MessageReader::take_unpacked_bytes`].
    pub(super) fn take_unpacked_bytes(&mut self) -> usize {
        match self {
            Self::Call { reader, .. } => reader.take_unpacked_bytes(),
            _ => 0,
        }
    }

    /// Whether more input is needed before the request can be delivered.
    pub(super) fn is_unfinished(&self) -> bool {
        matches!(self, Self::Body { .. } | Self::Call { head: Some(_), .. })
    }

    /// Processes the payload of a DATA frame.
    pub(super) fn data(
        &mut self,
        bytes: &[u8],
        message_bytes_max: usize,
        mut tell: impl FnMut(Told),
    ) -> Result<(), MessageError> {
        match self {
            Self::Body { head, body, bytes_max } => {
                head.oversized |= body.len() + bytes.len() > *bytes_max;
                if head.oversized {
                    body.clear();
                } else {
                    body.extend_from_slice(bytes);
                }
                Ok(())
            }
            Self::Call { head, reader } => {
                reader.read(bytes, message_bytes_max, |message| match head.take() {
                    Some(mut request) => {
                        request.body = message;
                        tell(Told::Request(request));
                    }
                    None => tell(Told::Message(message)),
                })
            }
            Self::Ignored | Self::Ended => Ok(()),
        }
    }

    /// The client has ended its side.
    pub(super) fn end(&mut self, mut tell: impl FnMut(Told)) -> Result<(), MessageError> {
        match std::mem::replace(self, Self::Ended) {
            Self::Body { mut head, body, .. } => {
                head.body = body.freeze();
                tell(Told::Request(head));
            }
            Self::Call { reader, .. } if reader.pending_bytes() > 0 => {
                return Err(MessageError::Truncated);
            }
            Self::Call { head: Some(_), .. } => return Err(MessageError::Missing),
            Self::Call { .. } => tell(Told::End),
            Self::Ignored | Self::Ended => {}
        }
        Ok(())
    }
}

/// Converts a delivery of stream `id` to an event.
pub(super) fn event(id: u32, told: Told) -> Event {
    let id = StreamId(id);
    match told {
        Told::Request(request) => Event::Request(id, request),
        Told::Message(message) => Event::Message(id, message),
        Told::End => Event::End(id),
    }
}

/// The memory of a queued event. For a request this includes the fixed overhead of its stream, because the
/// stream stops counting that overhead once the client has ended its side.
pub(super) fn event_bytes(event: &Event) -> usize {
    match event {
        Event::Request(_, request) => STREAM_BYTES + request.bytes(),
        Event::Message(_, message) => size_of::<Event>() + message.len(),
        Event::End(_) | Event::Cancelled(_) => size_of::<Event>(),
    }
}
