//! Encodes watch responses.
//!
//! Events are encoded separately from the rest, so that watches with the same events can share the bytes.

use bytes::{BufMut, BytesMut};
use quorra_core::store::v3::{Change, Detail, Record};

use super::answer::{Header, put_record};
use super::pieces::Place;
use super::wire::{delimited_bytes, number_bytes, put_delimited, put_number, put_text};
use crate::grpc;

/// An `etcdserverpb.WatchResponse` without its events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WatchAnswer {
    /// The response header.
    pub header: Header,
    /// The watch ID, or -1 if the response concerns no single watch.
    pub watch_id: i64,
    /// This is the response to a create request.
    pub created: bool,
    /// The watch was canceled.
    pub canceled: bool,
    /// The compacted revision, if the watch was canceled because its events were compacted.
    pub compact_revision: i64,
    /// The reason for any other cancellation.
    pub cancel_reason: &'static str,
    /// More fragments of this response follow.
    pub fragment: bool,
}

impl WatchAnswer {
    /// Appends the gRPC length prefix and the response. `events` are the bytes that [`put_event`] has
    /// written.
    pub fn put(&self, out: &mut BytesMut, events: &[u8]) {
        let bytes = self.bytes() + events.len();
        out.reserve(grpc::PREFIX_BYTES + bytes);
        grpc::put_prefix(out, bytes);
        self.put_fields(out);
        out.put_slice(events);
    }

    /// Like `put`, but without the events. The caller must send `events_bytes` bytes of events next.
    pub(crate) fn put_head(&self, out: &mut BytesMut, events_bytes: usize) {
        grpc::put_prefix(out, self.bytes() + events_bytes);
        self.put_fields(out);
    }

    fn put_fields(&self, out: &mut BytesMut) {
        self.header.put(out);
        put_number(out, 2, self.watch_id as u64);
        put_number(out, 3, self.created.into());
        put_number(out, 4, self.canceled.into());
        put_number(out, 5, self.compact_revision as u64);
        put_text(out, 6, self.cancel_reason.as_bytes());
        put_number(out, 7, self.fragment.into());
    }

    /// How long the message is without events.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let reason = self.cancel_reason.len();
        delimited_bytes(self.header.bytes())
            + number_bytes(self.watch_id as u64)
            + number_bytes(self.created.into())
            + number_bytes(self.canceled.into())
            + number_bytes(self.compact_revision as u64)
            + if reason == 0 { 0 } else { delimited_bytes(reason) }
            + number_bytes(self.fragment.into())
    }
}

/// Appends one `mvccpb.Event`. For a deletion, its `KeyValue` has only the key and the revision.
pub fn put_event(out: &mut BytesMut, change: Change<'_>, previous: Option<&Record>) {
    const EVENTS: u8 = 11;
    let (record, revision) = (change.record, change.revision as u64);
    let removed = delimited_bytes(record.key().len()) + number_bytes(revision);
    let pair = if change.is_removal { removed } else { record.message_bytes(Detail::Whole) };
    let before = previous.map_or(0, |record| delimited_bytes(record.message_bytes(Detail::Whole)));
    let kind = u64::from(change.is_removal);
    put_delimited(out, EVENTS, number_bytes(kind) + delimited_bytes(pair) + before);
    put_number(out, 1, kind);
    if change.is_removal {
        put_delimited(out, 2, pair);
        put_text(out, 1, record.key());
        put_number(out, 3, revision);
    } else {
        put_record(out, record, Place { field: 2, detail: Detail::Whole, first: true });
    }
    if let Some(record) = previous {
        put_record(out, record, Place { field: 3, detail: Detail::Whole, first: true });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_of_an_answer() {
        let (old, new) = (Record::new(2, 2, 1, 0, b"a", b"b"), Record::new(2, 3, 2, 0, b"a", b"c"));
        let mut events = BytesMut::new();
        let put = Change { revision: 3, record: &new, is_removal: false };
        put_event(&mut events, put, Some(&old));
        put_event(&mut events, Change { revision: 4, record: &new, is_removal: true }, None);
        let header = Header { revision: 4, ..Header::default() };
        let answer = WatchAnswer { header, watch_id: 7, fragment: true, ..WatchAnswer::default() };
        let mut out = BytesMut::new();
        answer.put(&mut out, &events);
        let expected = [
            &b"\0\0\0\0\x31\x0a\x02\x18\x04\x10\x07\x38\x01"[..],
            b"\x5a\x1c\x12\x0c\x0a\x01a\x10\x02\x18\x03\x20\x02\x2a\x01c",
            b"\x1a\x0c\x0a\x01a\x10\x02\x18\x02\x20\x01\x2a\x01b",
            b"\x5a\x09\x08\x01\x12\x05\x0a\x01a\x18\x04",
        ];
        assert_eq!(out, expected.concat());
        out.clear();
        let reason = WatchAnswer { cancel_reason: "no", watch_id: -1, ..WatchAnswer::default() };
        reason.put(&mut out, b"");
        assert_eq!(out.len(), grpc::PREFIX_BYTES + reason.bytes());
    }
}
