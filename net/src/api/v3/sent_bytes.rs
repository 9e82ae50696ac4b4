//! Counts the bytes of response messages, without gRPC's framing, as etcd does.

use std::rc::Rc;

use bytes::BytesMut;

use super::format::Format;
use crate::api::View;
use crate::grpc;
use crate::http::{Body, LazyBody};
use crate::statistics::Counter;

/// Counts `messages` messages that take `bytes` bytes with their framing.
pub(super) fn count(format: Format, messages: usize, bytes: u64, view: View<'_>) {
    let framing = if format == Format::Grpc { messages * grpc::PREFIX_BYTES } else { 0 };
    view.statistics.requests.sent_bytes.add(bytes.saturating_sub(framing as u64));
}

/// Counts a body of one message: now if its size is known, and otherwise while it is sent.
pub(super) fn counted(format: Format, body: Body, view: View<'_>) -> Body {
    let bytes = match body {
        Body::Full(ref bytes) => bytes.len() as u64,
        Body::Lazy(body) if body.remaining().is_none() => {
            let counter = Rc::clone(&view.statistics.requests.sent_bytes);
            return Body::Lazy(Box::new(CountedBody { body, counter }));
        }
        Body::Lazy(ref body) => body.remaining().unwrap_or_default(),
        _ => 0,
    };
    count(format, 1, bytes, view);
    body
}

#[derive(Debug)]
struct CountedBody {
    body: Box<dyn LazyBody>,
    counter: Rc<Counter>,
}

impl LazyBody for CountedBody {
    fn remaining(&self) -> Option<u64> {
        self.body.remaining()
    }

    fn held_bytes(&self) -> usize {
        self.body.held_bytes()
    }

    fn fill(&mut self, out: &mut BytesMut, wanted: usize) -> bool {
        let before = out.len();
        let has_more = self.body.fill(out, wanted);
        self.counter.add((out.len() - before) as u64);
        has_more
    }
}
