//! A revision that is too large to encode at once, for a watch that did not ask for fragments.
//!
//! Clients resume after the last revision that they saw, so it has to be one message. A message
//! begins with its length, so the events are read from the store twice, in slices: to measure them, and
//! to send them. Nothing is held in between. A slow client therefore costs no memory and delays no
//! compaction, but a compaction can make it impossible to complete the message.

use std::sync::Arc;

use bytes::{Buf, BufMut, BytesMut};
use quorra_core::store::v3::{Interval, Store};

use super::options::Options;
use super::reading::{Extent, put_event};
use crate::api::v3::Format;
use crate::grpc::{self, Code, Status};
use crate::json;
use crate::proto::WatchAnswer;

/// etcd sends no longer gRPC message, and protobuf libraries read none.
const MESSAGE_BYTES_MAX: usize = if cfg!(test) { 1 << 20 } else { i32::MAX as usize };

/// A position in the events that one watch gets of one revision.
#[derive(Debug)]
pub(super) struct LargeRevision {
    interval: Arc<Interval>,
    options: Options,
    revision: i64,
    /// Whether a compaction had removed the previous values when the first event was read.
    lacks_previous: bool,
    /// The events before the position.
    read: Extent,
}

impl LargeRevision {
    /// Continues after the events that were just read from this store.
    pub(super) fn new(
        interval: Arc<Interval>,
        options: Options,
        revision: i64,
        read: Extent,
        store: &Store,
    ) -> Self {
        let lacks_previous = revision <= store.compact_revision();
        Self { interval, options, revision, lacks_previous, read }
    }

    /// The number of events that were read.
    pub(super) fn events(&self) -> usize {
        self.read.events
    }

    /// Whether the store still returns the same events.
    pub(super) fn is_unchanged(&self, store: &Store) -> bool {
        let lacks_previous = self.revision <= store.compact_revision();
        self.revision <= store.shown_revision()
            && store.is_whole_from(self.revision)
            && (!self.options.previous || lacks_previous == self.lacks_previous)
    }

    /// Encodes about `bytes` of the next events. Also returns whether they are the last ones.
    pub(super) fn read(&mut self, store: &Store, format: Format, bytes: usize) -> (BytesMut, bool) {
        let Self { interval, options, revision, read, .. } = self;
        let mut changes = store.filtered_changes(interval, options.filter, *revision, read.events);
        let mut out = BytesMut::new();
        while out.len() < bytes.max(1)
            && let Some(change) = changes.next()
        {
            put_event(&mut out, change, *options, store, format);
            read.events += 1;
        }
        read.bytes += out.len();
        (out, changes.next().is_none())
    }
}

/// The message of a measured [`LargeRevision`], while it is sent.
#[derive(Debug)]
pub(super) struct LargeResponse {
    events: LargeRevision,
    measured: Extent,
    format: Format,
    /// The bytes before the events, until they are sent.
    head: BytesMut,
}

impl LargeResponse {
    /// Starts again at the first event. All must have been read once.
    pub(super) fn new(mut events: LargeRevision, answer: &WatchAnswer, format: Format) -> Self {
        let (measured, mut head) = (std::mem::take(&mut events.read), BytesMut::new());
        match format {
            Format::Grpc => answer.put_head(&mut head, measured.bytes),
            Format::Json => json::put_watch_head(&mut head, answer),
        }
        Self { events, measured, format, head }
    }

    /// The length of all slices together. Only valid before the first one.
    pub(super) fn bytes(&self) -> usize {
        let (separator, tail) = self.framing();
        self.head.len() + self.measured.bytes - separator + tail.len()
    }

    /// Whether a slice was returned.
    pub(super) fn has_begun(&self) -> bool {
        self.head.is_empty()
    }

    /// Whether the last slice was returned.
    pub(super) fn is_complete(&self) -> bool {
        self.events.read == self.measured
    }

    /// Returns about `bytes` more of the message.
    ///
    /// # Errors
    /// It cannot be completed, so its stream has to end.
    pub(super) fn next_slice(&mut self, store: &Store, bytes: usize) -> Result<BytesMut, Status> {
        self.check_length()?;
        if !self.events.is_unchanged(store) {
            return Err(self.interrupted());
        }
        let (mut events, is_last) = self.events.read(store, self.format, bytes);
        // A repair may have replaced the store. No client may take other events for the whole message.
        if (is_last || self.events.read.bytes >= self.measured.bytes)
            && !(is_last && self.is_complete())
        {
            return Err(self.interrupted());
        }
        let (separator, tail) = self.framing();
        if !self.has_begun() {
            events.advance(separator);
            self.head.put_slice(&events);
            events = std::mem::take(&mut self.head);
        }
        if is_last {
            events.put_slice(tail);
        }
        Ok(events)
    }

    /// The error when the events are no longer available. Clients resume their watches after it.
    pub(super) fn interrupted(&self) -> Status {
        let revision = self.events.revision;
        let text = format!(
            "etcdserver: a compaction or a repair interrupted the watch response for revision \
             {revision}; resume the watch"
        );
        Status::new(Code::Unavailable, text)
    }

    fn check_length(&self) -> Result<(), Status> {
        let (bytes, revision) = (self.bytes() - grpc::PREFIX_BYTES, self.events.revision);
        if self.format == Format::Json || bytes <= MESSAGE_BYTES_MAX {
            return Ok(());
        }
        let text = format!(
            "trying to send message larger than max ({bytes} vs. {MESSAGE_BYTES_MAX}); watch \
             revision {revision} with the fragment option, or without previous values"
        );
        Err(Status::new(Code::ResourceExhausted, text))
    }

    /// The length of the separator that the first event omits, and what follows the last event.
    fn framing(&self) -> (usize, &'static [u8]) {
        match self.format {
            Format::Grpc => (0, b""),
            Format::Json => (1, json::WATCH_TAIL),
        }
    }
}
