//! The state of the current response.

use super::write::Delimiter;
use crate::http::{Body, LazyBody};

#[derive(Debug)]
pub(super) struct Answering {
    /// HEAD: no body is sent.
    pub(super) head_only: bool,
    /// The request uses HTTP/1.0.
    pub(super) old: bool,
    pub(super) keep_alive: bool,
    /// The request's body was not read to its end.
    pub(super) unread: bool,
    pub(super) content: Content,
}

/// The source of a response's body.
#[derive(Debug)]
pub(super) enum Content {
    /// The response has not started. Holds the request's size.
    Due(usize),
    /// A body that is encoded as the output drains.
    Lazy(Box<dyn LazyBody>, Delimiter),
    /// Pushed through [`Protocol::data`](crate::http::Protocol::data).
    Stream(Delimiter),
    /// Pulled when the output has room: see [`Protocol::next_pull`](crate::http::Protocol::next_pull).
    Pulled(Delimiter),
    /// A pulled body whose producer has no data at the moment.
    Asleep(Delimiter),
}

impl Content {
    /// The framing of a pushed or pulled body.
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
    /// Chooses a body's framing. Disables keep-alive if only closing the connection can end the body.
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

    /// The value of the `Connection` header, if one is needed.
    pub(super) fn connection(&self) -> Option<&'static str> {
        match (self.old, self.keep_alive) {
            (false, false) => Some("close"),
            (true, true) => Some("keep-alive"),
            _ => None,
        }
    }
}
