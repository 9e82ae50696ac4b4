//! A *page* is one batch of a watch stream's output, built when the connection has room. It is limited in
//! bytes, and in *visits*: the changes in the store that are examined to fill it.

use bytes::{Bytes, BytesMut};

use super::large::LargeResponse;
use super::reading::EncodedEvents;
use crate::api::v3::Format;
use crate::json;
use crate::proto::{Header, WatchAnswer};

/// The most changes that one page visits.
const VISITS_MAX: usize = 2_000;

#[derive(Debug)]
pub(super) struct Page {
    pub(super) format: Format,
    /// The response header, with the newest visible revision.
    pub(super) header: Header,
    /// About how many bytes are wanted.
    pub(super) bytes: usize,
    pub(super) events: EncodedEvents,
    /// How many more changes may be looked at.
    pub(super) visits: usize,
    /// A response that is too large for a page. It ends this page, and is sent in parts after it.
    pub(super) large: Option<Box<LargeResponse>>,
    out: BytesMut,
    /// The number of messages in `out`.
    messages: usize,
}

impl Page {
    pub(super) fn new(format: Format, header: Header, bytes: usize) -> Self {
        let (events, out) = (EncodedEvents::default(), BytesMut::new());
        Self { format, header, bytes, events, visits: VISITS_MAX, large: None, out, messages: 0 }
    }

    /// Whether the page is still below both its size limit and its limit on visits.
    pub(super) fn has_room(&self) -> bool {
        self.out.len() < self.bytes && self.visits > 0 && self.large.is_none()
    }

    /// Appends an answer with its events.
    pub(super) fn put(&mut self, answer: &WatchAnswer, events: &[u8]) {
        put(self.format, &mut self.out, answer, events);
        self.messages += 1;
    }

    /// Appends the responses for the events that were read last; see [`EncodedEvents::for_each_answer`].
    pub(super) fn put_events(&mut self, id: i64, is_behind: bool, bytes_max: Option<usize>) {
        let Self { format, header, events, out, messages, .. } = self;
        let answer = WatchAnswer { header: *header, watch_id: id, ..WatchAnswer::default() };
        out.reserve(events.response_bytes(is_behind));
        events.for_each_answer(is_behind, answer, bytes_max, |answer, events| {
            put(*format, out, answer, events);
            *messages += 1;
        });
    }

    /// The number of messages, and their bytes.
    pub(super) fn finish(self) -> (usize, Bytes) {
        (self.messages, self.out.freeze())
    }
}

fn put(format: Format, out: &mut BytesMut, answer: &WatchAnswer, events: &[u8]) {
    match format {
        Format::Grpc => answer.put(out, events),
        Format::Json => json::put_watch(out, answer, events),
    }
}
