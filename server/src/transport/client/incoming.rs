//! Reads a complete HTTP response, which [`quorra_net::http1::client`] parses.

use std::io;
use std::time::Instant;

use quorra_net::http1::client::{Connection, Event, Malformed};

use super::stream::Stream;
use super::{ClientError, HttpResponse, Limits};

/// The maximum size of a response body.
const BODY_BYTES_MAX: usize = 64 << 20;

/// A stream on which a response is due.
pub(super) struct Incoming<'a> {
    stream: &'a mut Stream,
    wire: Connection,
    /// Whether any byte of the response has arrived.
    pub(super) began: bool,
}

impl<'a> Incoming<'a> {
    pub(super) fn new(stream: &'a mut Stream) -> Self {
        Self { stream, wire: Connection::new(), began: false }
    }

    /// Reads a complete response. Also returns whether the connection can be reused.
    pub(super) fn answer(
        &mut self,
        head_only: bool,
        limits: Limits,
    ) -> Result<(HttpResponse, bool), ClientError> {
        self.wire.expect_answer(head_only);
        let Event::Head(head) = self.next_event(limits.until_head())? else {
            unreachable!("an answer begins with its head")
        };
        let mut body = Vec::new();
        while let Event::Data(piece) = self.next_event(limits.whole)? {
            if body.len() + piece.len() > BODY_BYTES_MAX {
                return Err(ClientError::Malformed("the response is too large"));
            }
            body.extend_from_slice(&piece);
        }
        let text = String::from_utf8_lossy;
        let fields = head.headers.iter();
        let headers =
            fields.map(|(name, value)| (text(name).to_lowercase(), text(value).into())).collect();
        Ok((HttpResponse { status: head.status, headers, body }, self.wire.is_reusable()))
    }

    fn next_event(&mut self, deadline: Option<Instant>) -> Result<Event, ClientError> {
        let mut chunk = [0; 16 << 10];
        loop {
            let event = self.wire.next_event();
            if let Some(event) = event.map_err(|Malformed(why)| ClientError::Malformed(why))? {
                return Ok(event);
            }
            let count = self.stream.read(&mut chunk, deadline)?;
            if count == 0 {
                // A truncated response is an I/O error, which is worth retrying. A malformed one is not.
                let cut_off = |Malformed(why)| io::Error::new(io::ErrorKind::UnexpectedEof, why);
                return Ok(self.wire.ended().map_err(cut_off)?.unwrap_or(Event::End));
            }
            self.began = true;
            self.wire.receive(&chunk[..count]);
        }
    }
}
