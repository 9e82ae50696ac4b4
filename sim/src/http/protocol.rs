//! One connection, from the client's side, whichever protocol is spoken on it.

use bytes::BytesMut;

use super::habits::Habits;
use super::talk::{Call, Heard, Token, field};
use super::{http1, http2};
use crate::check::Violation;
use crate::coverage::{Coverage, Item};
use crate::wires::{Read, WireId, Wires, Written};

/// The protocol state of a client connection.
#[derive(Debug)]
pub(crate) enum Talk {
    Http1(http1::Talk),
    Http2(Box<http2::Talk>),
}

/// The result of one write and one read.
pub(crate) enum Exchanged {
    /// Bytes arrived, and yielded these response parts. There may be more to read.
    Heard(Vec<Heard>),
    Nothing,
    /// The connection has ended.
    Over,
}

impl Talk {
    pub(crate) fn http2(habits: Habits) -> Self {
        Self::Http2(Box::new(http2::Talk::new(habits)))
    }

    /// Writes pending output, and reads once.
    ///
    /// # Errors
    /// As [`Self::hear`].
    pub(crate) fn exchange(
        &mut self,
        wire: WireId,
        wires: &mut Wires,
        coverage: &mut Coverage,
    ) -> Result<Exchanged, Violation> {
        if let Self::Http2(talk) = self {
            talk.pump();
        }
        match wires.write(wire, 0, self.output()) {
            Written::Taken(count) => drop(self.output().split_to(count)),
            Written::Blocked => {}
            Written::Broken => return Ok(Exchanged::Over),
        }
        match wires.read(wire, 0, 64 << 10) {
            Read::Bytes(bytes) => self.hear_counting(&bytes, coverage).map(Exchanged::Heard),
            Read::Nothing => Ok(Exchanged::Nothing),
            Read::End | Read::Broken => Ok(Exchanged::Over),
        }
    }

    /// Like [`Self::hear`], and also records the requests and errors so far in `coverage`.
    pub(crate) fn hear_counting(
        &mut self,
        bytes: &[u8],
        coverage: &mut Coverage,
    ) -> Result<Vec<Heard>, Violation> {
        let parts = self.hear(bytes)?;
        parts.iter().for_each(|part| note_error(part, coverage));
        if let Self::Http2(talk) = self {
            coverage.absorb(&mut talk.coverage);
        }
        Ok(parts)
    }

    /// Puts a call into the output.
    pub(crate) fn ask(&mut self, token: Token, call: &Call) {
        match self {
            Self::Http1(talk) => talk.ask(token, call),
            Self::Http2(talk) => talk.ask(token, call),
        }
    }

    /// The bytes that wait to be sent.
    pub(crate) fn output(&mut self) -> &mut BytesMut {
        match self {
            Self::Http1(talk) => &mut talk.output,
            Self::Http2(talk) => &mut talk.output,
        }
    }

    /// Parses received bytes into response parts.
    ///
    /// # Errors
    /// If the member violates the protocol.
    pub(crate) fn hear(&mut self, bytes: &[u8]) -> Result<Vec<Heard>, Violation> {
        let mut heard = Vec::new();
        match self {
            Self::Http1(talk) => talk.hear(bytes, &mut heard)?,
            Self::Http2(talk) => talk.hear(bytes, &mut heard)?,
        }
        Ok(heard)
    }

    /// Cancels a call. Returns false for HTTP/1.1, where only closing the connection can do that.
    pub(crate) fn cancel(&mut self, token: Token) -> bool {
        match self {
            Self::Http1(_) => false,
            Self::Http2(talk) => {
                talk.cancel(token);
                true
            }
        }
    }
}

fn note_error(part: &Heard, coverage: &mut Coverage) {
    match part {
        Heard::Head(_, _, fields) | Heard::End(_, fields) => {
            coverage.error(field(fields, "grpc-message").unwrap_or_default());
        }
        Heard::Body(_, bytes) => {
            let digits = bytes.strip_prefix(b"{\"errorCode\":").and_then(|rest| rest.get(..3));
            let code = digits.and_then(|digits| std::str::from_utf8(digits).ok()?.parse().ok());
            code.into_iter().for_each(|code| coverage.reach(Item::V2Error(code)));
        }
        Heard::Cancelled(_) | Heard::Last => {}
    }
}
