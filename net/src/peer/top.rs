//! The messages with which a member measures the load of its peers. They carry the diagnostics API's protobuf
//! messages, and Raft never sees them.
//!
//! Older members, which support only version 2 of the wire format (format level 2), skip them.

use bytes::BytesMut;
use quorra_core::codec::DecodeError;

use super::codes::message as code;
use super::control::{self, Fields};
use super::frame::{self, Frame, Kind};

/// The number pairs a response with its request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TopMessage {
    Request(u64, Vec<u8>),
    /// Without content if the member cannot measure now.
    Response(u64, Option<Vec<u8>>),
}

impl TopMessage {
    pub(super) fn encode(&self, out: &mut BytesMut) {
        frame::put(out, Kind::Control, |out| match self {
            Self::Request(number, body) => control::put(out, &(code::TOP_REQUEST, number, body)),
            Self::Response(number, body) => control::put(out, &(code::TOP_RESPONSE, number, body)),
        });
    }

    /// None if the frame carries another message.
    pub(super) fn decode(frame: &Frame) -> Result<Option<Self>, DecodeError> {
        if frame.kind != Kind::Control {
            return Ok(None);
        }
        let mut fields = Fields(&frame.content);
        Ok(match fields.take()? {
            code::TOP_REQUEST => Some(Self::Request(fields.take()?, fields.take()?)),
            code::TOP_RESPONSE => Some(Self::Response(fields.take()?, fields.take()?)),
            _ => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_messages_keep_their_bytes_and_other_readers_skip_them() {
        for (message, content) in [
            (TopMessage::Request(7, vec![9]), &[30, 7, 1, 9][..]),
            (TopMessage::Response(7, Some(vec![9])), &[31, 7, 1, 1, 9]),
            (TopMessage::Response(7, None), &[31, 7, 0]),
        ] {
            let mut out = BytesMut::new();
            message.encode(&mut out);
            let frame = frame::next(&mut out, |_| true).expect("intact").expect("complete");
            assert_eq!(frame.content, content);
            assert_eq!(TopMessage::decode(&frame), Ok(Some(message)));
            assert!(matches!(crate::peer::decode(frame), Ok(None)));
        }
    }
}
