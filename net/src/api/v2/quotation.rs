//! A JSON response with long strings, which are escaped as the client reads them.
//!
//! The response to a write has the old and the new value. Each may be ten megabytes, and six times
//! that if every byte needs escaping. The invariant: the pieces add up to the same bytes as
//! encoding it at once.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use quorra_core::store::v2::Event;
use quorra_core::time::WallTime;

use super::json;
use crate::http::{Body, LazyBody};

/// Shorter texts are escaped at once: in under 2 ms, whatever they hold.
pub(super) const LONG_BYTES: usize = 64 << 10;

/// JSON whose long strings are escaped later.
#[derive(Debug, Default)]
pub(super) struct Quotation {
    /// Pairs of finished JSON and the unescaped string that follows it.
    parts: VecDeque<(Bytes, Bytes)>,
    /// The size of all parts. It does not shrink while they are sent.
    held_bytes: usize,
}

impl Quotation {
    /// The body for an event, on one line. An event without its own time, such as a read, uses
    /// `now` for its TTLs.
    pub(super) fn of_event(event: &Event, without_nodes: bool, now: WallTime) -> Body {
        let mut quotation = Self::default();
        let bytes = json::size_hint(event) - Self::long_bytes(event);
        let mut out = BytesMut::with_capacity(bytes.min(LONG_BYTES));
        json::put_event(&mut out, event, without_nodes, now, &mut |out, value| {
            quotation.put_string(out, value);
        });
        quotation.end(out)
    }

    /// The size of an event's long values, which are shared with the store instead of copied.
    pub(super) fn long_bytes(event: &Event) -> usize {
        let nodes = std::iter::once(&event.node).chain(event.previous.as_deref());
        let lengths = nodes.filter_map(|node| node.value.as_ref()).map(Bytes::len);
        lengths.filter(|length| *length >= LONG_BYTES).sum()
    }

    /// Writes a quoted string. A long one is instead queued unescaped, after the contents of `out`, which
    /// move to the queue too.
    pub(super) fn put_string(&mut self, out: &mut BytesMut, text: &Bytes) {
        if text.len() < LONG_BYTES {
            return json::put_string(out, text);
        }
        json::put_raw(out, "\"");
        self.held_bytes += out.capacity() + text.len();
        self.parts.push_back((out.split().freeze(), text.clone()));
        json::put_raw(out, "\"");
    }

    /// The body that ends with `out`.
    pub(super) fn end(mut self, out: BytesMut) -> Body {
        if self.parts.is_empty() {
            return Body::Full(out.freeze());
        }
        self.held_bytes += out.len();
        self.parts.push_back((out.freeze(), Bytes::new()));
        Body::Lazy(Box::new(self))
    }
}

impl LazyBody for Quotation {
    fn remaining(&self) -> Option<u64> {
        None
    }

    fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    fn fill(&mut self, out: &mut BytesMut, wanted: usize) -> bool {
        let Some((printed, text)) = self.parts.front_mut() else { return false };
        out.extend_from_slice(&std::mem::take(printed));
        json::put_text(out, &text.split_to(json::piece_of(text, wanted)));
        if text.is_empty() {
            self.parts.pop_front();
        }
        !self.parts.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Escaping ten megabytes of control characters at once would stall the event loop for 270 ms.
    #[test]
    fn long_texts_are_escaped_in_pieces_that_make_the_whole() {
        let long = Bytes::from(b"\x01a\xe2\x80\xa8\xff\"".repeat(LONG_BYTES / 4));
        let (mut quotation, mut out, mut whole) =
            (Quotation::default(), BytesMut::new(), BytesMut::new());
        for text in [&long, &Bytes::from_static(b"<"), &long] {
            quotation.put_string(&mut out, text);
            json::put_string(&mut whole, text);
        }
        let Body::Lazy(mut body) = quotation.end(out) else { panic!("it is put off") };
        assert!(body.held_bytes() > 2 * long.len());
        let (mut sent, mut more) = (BytesMut::new(), true);
        while more {
            let before = sent.len();
            more = body.fill(&mut sent, 1_000);
            assert!((1..=6_000).contains(&(sent.len() - before)));
        }
        assert!(sent == whole);
    }
}
