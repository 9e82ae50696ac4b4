//! An answer that quotes long texts, escaped as its reader takes it.
//!
//! A write is answered with the value before and after it, each up to ten megabytes, and six times that
//! if every byte needs an escape. The invariant: the pieces make what would be printed at once.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use quorra_core::store::v2::Event;
use quorra_core::time::WallTime;

use super::json;
use crate::http::{Body, LazyBody};

/// Shorter texts are escaped at once: in under 2 ms, whatever they hold.
pub(super) const LONG_BYTES: usize = 64 << 10;

/// JSON whose long strings are put off.
#[derive(Debug, Default)]
pub(super) struct Quotation {
    /// Each is what is printed, and a text to escape behind it.
    parts: VecDeque<(Bytes, Bytes)>,
    /// Of all texts: none is given back before its end is sent.
    held_bytes: usize,
}

impl Quotation {
    /// The body that shows an event: one line. A read is of the present: `now`.
    pub(super) fn of_event(event: &Event, without_nodes: bool, now: WallTime) -> Body {
        let mut quotation = Self::default();
        let bytes = json::size_hint(event) - Self::long_bytes(event);
        let mut out = BytesMut::with_capacity(bytes.min(LONG_BYTES));
        json::put_event(&mut out, event, without_nodes, now, &mut |out, value| {
            quotation.put_string(out, value);
        });
        quotation.end(out)
    }

    /// What the values of a change take that are put off: they stay the store's, and are not copied.
    pub(super) fn long_bytes(event: &Event) -> usize {
        let nodes = std::iter::once(&event.node).chain(event.previous.as_deref());
        let lengths = nodes.filter_map(|node| node.value.as_ref()).map(Bytes::len);
        lengths.filter(|length| *length >= LONG_BYTES).sum()
    }

    /// Writes a string with its quotes; if it is long, takes it and all of `out` for later.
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

    /// Ten megabytes of control characters were answered in one step of 270 ms.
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
