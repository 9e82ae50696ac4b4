//! The answer that is due, or under way.

use super::write::Delimiter;
use crate::http::{Body, LazyBody};

#[derive(Debug)]
pub(super) struct Answering {
    /// HEAD: no body is sent.
    pub(super) head_only: bool,
    /// HTTP/1.0
    pub(super) old: bool,
    pub(super) keep_alive: bool,
    /// The request's body was not read to its end.
    pub(super) unread: bool,
    pub(super) content: Content,
}

/// What is sent of an answer.
#[derive(Debug)]
pub(super) enum Content {
    /// It has not begun; its request holds so many bytes.
    Due(usize),
    /// A lazy body; with its chunks if it has.
    Lazy(Box<dyn LazyBody>, Delimiter),
    /// Comes by [`Protocol::data`](crate::http::Protocol::data).
    Stream(Delimiter),
    /// The same, when there is room: [`Protocol::next_pull`](crate::http::Protocol::next_pull).
    Pulled(Delimiter),
    /// The same, but it has nothing to say now.
    Asleep(Delimiter),
}

impl Content {
    /// How a body ends that comes piece by piece.
    pub(super) fn delimiter(&self) -> Option<Delimiter> {
        match self {
            Self::Stream(delimiter) | Self::Pulled(delimiter) | Self::Asleep(delimiter) => {
                Some(*delimiter)
            }
            Self::Due(_) | Self::Lazy(..) => None,
        }
    }
}

impl Answering {
    /// How the end of a body is told, by what is known of it.
    pub(super) fn delimiter(&mut self, status: u16, body: &Body) -> Delimiter {
        let known = match body {
            Body::Full(bytes) => u64::try_from(bytes.len()).ok(),
            Body::Lazy(lazy) => lazy.remaining(),
            Body::Stream | Body::Pulled | Body::Untold => None,
            Body::Sized(length) => Some(*length),
        };
        match known {
            _ if matches!(status, 100..200 | 204 | 304) => Delimiter::None,
            _ if matches!(body, Body::Untold) => Delimiter::None,
            Some(length) => Delimiter::Length(length),
            None if !self.old => Delimiter::Chunked,
            None => {
                self.keep_alive = false;
                Delimiter::Close
            }
        }
    }

    /// What the field `Connection` says, if it is needed.
    pub(super) fn connection(&self) -> Option<&'static str> {
        match (self.old, self.keep_alive) {
            (false, false) => Some("close"),
            (true, true) => Some("keep-alive"),
            _ => None,
        }
    }
}
