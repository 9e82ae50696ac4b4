//! Sends a revision that is too large to encode at once.
//!
//! Clients resume after the last revision that they saw, so a revision must be one message unless the watch
//! asks for fragments. A message begins with its length. Its events are therefore encoded twice, in slices:
//! to measure them, and to send them.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quorra_core::store::v3::{Change, Interval, KeptRevision};

use super::options::Options;
use super::reading::put_event;
use crate::api::Preparation;
use crate::api::kept_revisions::Shared;
use crate::api::v3::Format;
use crate::grpc::{Code, Status};
use crate::json;
use crate::proto::WatchAnswer;

/// etcd sends no gRPC message of this length or more, and protobuf libraries read none.
const MESSAGE_BYTES_LIMIT: usize = if cfg!(test) { 1 << 20 } else { 2 << 30 };
const MESSAGE_BYTES_MAX: usize = MESSAGE_BYTES_LIMIT - 1;
/// How much is measured at once.
const MEASURED_BYTES: usize = 64 << 10;

/// What a watch gets of the revision.
#[derive(Debug)]
pub(super) struct Selection {
    pub(super) interval: Arc<Interval>,
    pub(super) options: Options,
    pub(super) format: Format,
    /// The size that a fragment stays below, if the watch asks for fragments.
    pub(super) fragment_bytes: Option<usize>,
}

impl Selection {
    fn changes<'a>(
        &'a self,
        kept: &'a KeptRevision,
        skipped: usize,
    ) -> impl Iterator<Item = Change<'a>> {
        kept.changes(&self.interval, self.options.filter, skipped)
    }

    fn encode(&self, out: &mut BytesMut, kept: &KeptRevision, change: Change<'_>) {
        let previous = self.options.previous.then(|| kept.previous(change)).flatten();
        put_event(out, change, previous.as_ref(), self.format);
    }

    /// The length of the separator that the first event omits, and what follows the last event.
    fn framing(&self) -> (usize, &'static [u8]) {
        match self.format {
            Format::Grpc => (0, b""),
            Format::Json => (1, json::WATCH_TAIL),
        }
    }
}

/// The result of one call of `next_slice`.
#[derive(Default)]
pub(super) struct Slice {
    pub(super) bytes: Bytes,
    pub(super) events: usize,
    pub(super) begins_message: bool,
    pub(super) preparation: Preparation,
}

/// # Invariants
/// - `sent <= measured`, and both count events from the start of the revision.
#[derive(Debug)]
pub(super) struct LargeResponse {
    revision: Shared,
    selection: Selection,
    /// The other fields of the current message. `fragment` is set until the last event is measured.
    answer: WatchAnswer,
    sent: usize,
    measured: usize,
    /// The length of the current message's events so far.
    measured_bytes: usize,
    /// None while a message is being measured. Afterwards, the unsent bytes that precede its events.
    head: Option<BytesMut>,
}

impl LargeResponse {
    pub(super) fn new(revision: Shared, selection: Selection, answer: WatchAnswer) -> Self {
        let answer = WatchAnswer { fragment: true, ..answer };
        Self { revision, selection, answer, sent: 0, measured: 0, measured_bytes: 0, head: None }
    }

    /// Whether a message has begun with its length, and is not completely sent.
    pub(super) fn is_within_message(&self) -> bool {
        self.head.is_some()
    }

    pub(super) fn is_complete(&self) -> bool {
        self.head.is_none() && !self.answer.fragment
    }

    /// Measures a slice, or returns about `bytes` of a message.
    ///
    /// # Errors
    /// The revision cannot be sent, so the stream has to end.
    pub(super) fn next_slice(&mut self, bytes: usize) -> Result<Slice, Status> {
        let shared = self.revision.clone();
        let Some(kept) = &*shared.borrow() else {
            let reason = "it was read too slowly after a compaction or a snapshot installation";
            return Err(self.interrupted(reason));
        };
        match self.head.take() {
            Some(head) => Ok(self.send(kept, head, bytes)),
            None => Ok(Slice { preparation: self.measure(kept)?, ..Slice::default() }),
        }
    }

    /// An error after which clients resume their watches.
    pub(super) fn interrupted(&self, reason: &str) -> Status {
        let revision = self.answer.header.revision;
        let text = format!(
            "etcdserver: the watch response for revision {revision} was aborted, because {reason}"
        );
        Status::new(Code::Unavailable, text)
    }

    fn measure(&mut self, kept: &KeptRevision) -> Result<Preparation, Status> {
        let room = self.selection.fragment_bytes.unwrap_or(usize::MAX) - self.answer.bytes();
        let (mut preparation, mut event) = (Preparation::default(), BytesMut::new());
        let mut is_full = false;
        for change in self.selection.changes(kept, self.measured) {
            if preparation.measured_bytes >= MEASURED_BYTES {
                return Ok(preparation);
            }
            event.clear();
            self.selection.encode(&mut event, kept, change);
            preparation.measured_bytes += event.len();
            is_full = self.measured > self.sent && self.measured_bytes + event.len() >= room;
            if is_full {
                break;
            }
            self.measured += 1;
            self.measured_bytes += event.len();
        }
        self.answer.fragment = is_full;
        preparation.message_bytes = Some(self.begin_message()?);
        Ok(preparation)
    }

    /// Encodes the head of the measured message. Returns the message's full length, with the framing.
    fn begin_message(&mut self) -> Result<usize, Status> {
        let (events_bytes, mut head) = (std::mem::take(&mut self.measured_bytes), BytesMut::new());
        let (bytes, revision) = (self.answer.bytes() + events_bytes, self.answer.header.revision);
        match self.selection.format {
            Format::Grpc if bytes > MESSAGE_BYTES_MAX && !self.selection.options.fragment => {
                let text = format!(
                    "trying to send message larger than max ({bytes} vs. {MESSAGE_BYTES_MAX}); watch \
                     revision {revision} with a smaller range, without previous values, or in fragments"
                );
                return Err(Status::new(Code::ResourceExhausted, text));
            }
            Format::Grpc => self.answer.put_head(&mut head, events_bytes),
            Format::Json => json::put_watch_head(&mut head, &self.answer),
        }
        let (separator, tail) = self.selection.framing();
        Ok(self.head.insert(head).len() + events_bytes - separator + tail.len())
    }

    fn send(&mut self, kept: &KeptRevision, mut head: BytesMut, bytes: usize) -> Slice {
        let (before, mut out) = (self.sent, BytesMut::new());
        for change in self.selection.changes(kept, before).take(self.measured - before) {
            self.selection.encode(&mut out, kept, change);
            self.sent += 1;
            if out.len() >= bytes {
                break;
            }
        }
        let ((separator, tail), begins_message) = (self.selection.framing(), !head.is_empty());
        if begins_message {
            out.advance(separator);
            head.put_slice(&out);
            out = head;
        }
        match self.sent == self.measured {
            true => out.put_slice(tail),
            false => self.head = Some(BytesMut::new()),
        }
        Slice {
            bytes: out.freeze(),
            events: self.sent - before,
            begins_message,
            ..Slice::default()
        }
    }
}
