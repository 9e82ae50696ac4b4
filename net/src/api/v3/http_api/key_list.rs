//! The JSON of `GET /kv/PREFIX?prefix`, written as the connection drains.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::{BufMut, BytesMut};
use quorra_core::store::v3::{Detail, RangeAnswer, Record, Records};

use super::response;
use crate::api::v2::json::{piece_of, put_number, put_text};
use crate::http::{Body, LazyBody};

/// The approximate size of the JSON around one key and its value.
const FRAME_BYTES: usize = 48;

pub(super) fn body(RangeAnswer { records, detail, more, .. }: RangeAnswer, revision: i64) -> Body {
    let bytes = records.message_bytes(detail) + FRAME_BYTES * (records.len() + 1);
    let more = if more { ",\"more\":true" } else { "" };
    let list = KeyList {
        head: Some(format!("{{\"revision\":{revision}{more},\"kvs\":[")),
        held_bytes: records.len() * size_of::<Record>(),
        records: records.into_iter(),
        has_values: detail == Detail::Whole,
        open: None,
    };
    response::body_of(list, bytes)
}

struct KeyList {
    head: Option<String>,
    records: <Records as IntoIterator>::IntoIter,
    has_values: bool,
    open: Option<OpenValue>,
    held_bytes: usize,
}

/// A value of which only a part is written.
struct OpenValue {
    record: Record,
    is_text: bool,
    written: usize,
}

impl fmt::Debug for KeyList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KeyList")
    }
}

impl LazyBody for KeyList {
    fn remaining(&self) -> Option<u64> {
        None
    }

    fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    fn fill(&mut self, out: &mut BytesMut, wanted: usize) -> bool {
        let enough = out.len() + wanted;
        while out.len() < enough {
            if let Some(open) = self.open.take() {
                self.open = open.advance(out, enough - out.len());
                continue;
            }
            let head = self.head.take();
            let Some(record) = self.records.next() else {
                out.put_slice(head.unwrap_or_default().as_bytes());
                out.put_slice(b"]}\n");
                return false;
            };
            out.put_slice(head.as_deref().unwrap_or(",").as_bytes());
            let is_text = open_field(out, "{\"key", record.key());
            put_piece(out, record.key(), is_text);
            if self.has_values {
                let is_text = open_field(out, "\",\"value", record.value());
                self.open = Some(OpenValue { record, is_text, written: 0 });
            } else {
                close_record(out, &record);
            }
        }
        true
    }
}

impl OpenValue {
    /// Writes about `wanted` bytes of the value. Returns what remains, or `None` once the record is complete.
    fn advance(mut self, out: &mut BytesMut, wanted: usize) -> Option<Self> {
        let rest = &self.record.value()[self.written..];
        let length = match self.is_text {
            true => piece_of(rest, wanted),
            false => rest.len().min(wanted.next_multiple_of(3)),
        };
        put_piece(out, &rest[..length], self.is_text);
        if length == rest.len() {
            close_record(out, &self.record);
            return None;
        }
        self.written += length;
        Some(self)
    }
}

/// Completes the name of a field, and opens its string. Returns whether `content` is UTF-8.
fn open_field(out: &mut BytesMut, start: &str, content: &[u8]) -> bool {
    let is_text = str::from_utf8(content).is_ok();
    out.put_slice(start.as_bytes());
    out.put_slice(if is_text { b"\":\"" } else { b"_base64\":\"" });
    is_text
}

fn put_piece(out: &mut BytesMut, piece: &[u8], is_text: bool) {
    if is_text { put_text(out, piece) } else { out.put_slice(STANDARD.encode(piece).as_bytes()) }
}

fn close_record(out: &mut BytesMut, record: &Record) {
    out.put_slice(b"\",\"mod_revision\":");
    put_number(out, record.mod_revision().unsigned_abs());
    out.put_u8(b'}');
}
