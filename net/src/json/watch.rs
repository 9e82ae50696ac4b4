//! Watch responses as JSON, one per line.

use bytes::{BufMut, BytesMut};
use quorra_core::store::v3::{Change, Record};

use super::answer::{put_header, put_pair};
use super::object::Object;
use crate::proto::WatchAnswer;

/// What follows the last event of a response.
pub(crate) const WATCH_TAIL: &[u8] = b"]}}\n";

/// Appends a watch response as one line of JSON. `events` is the output of [`put_event`].
pub fn put_watch(out: &mut BytesMut, answer: &WatchAnswer, events: &[u8]) {
    // `put_event` writes a comma before each event, so drop the first comma.
    if let Some((_comma, events)) = events.split_first() {
        put_watch_head(out, answer);
        out.put_slice(events);
        out.put_slice(WATCH_TAIL);
    } else {
        put_fields(out, answer).close();
        out.put_slice(b"}\n");
    }
}

/// Appends everything before the first event.
pub(crate) fn put_watch_head(out: &mut BytesMut, answer: &WatchAnswer) {
    put_fields(out, answer).name("events").put_u8(b'[');
}

fn put_fields<'a>(out: &'a mut BytesMut, answer: &WatchAnswer) -> Object<'a> {
    out.put_slice(b"{\"result\":");
    let mut object = Object::open(out);
    put_header(object.name("header"), &answer.header);
    object.number("watch_id", answer.watch_id);
    object.truth("created", answer.created);
    object.truth("canceled", answer.canceled);
    object.number("compact_revision", answer.compact_revision);
    object.text("cancel_reason", answer.cancel_reason);
    object.truth("fragment", answer.fragment);
    object
}

/// Appends a comma and one event.
pub fn put_event(out: &mut BytesMut, change: Change<'_>, previous: Option<&Record>) {
    out.put_u8(b',');
    let mut object = Object::open(out);
    if change.is_removal {
        object.name("type").put_slice(b"\"DELETE\"");
        let mut pair = Object::open(object.name("kv"));
        pair.bytes("key", change.record.key());
        pair.number("mod_revision", change.revision);
        pair.close();
    } else {
        put_pair(object.name("kv"), change.record);
    }
    if let Some(record) = previous {
        put_pair(object.name("prev_kv"), record);
    }
    object.close();
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::Header;

    #[test]
    fn an_answer_is_a_line() {
        let record = Record::new(2, 3, 2, 0, b"a", b"b");
        let mut events = BytesMut::new();
        let put = Change { revision: 3, record: &record, is_removal: false };
        put_event(&mut events, put, None);
        let removal = Change { revision: 4, record: &record, is_removal: true };
        put_event(&mut events, removal, Some(&record));
        let header = Header { revision: 4, ..Header::default() };
        let mut out = BytesMut::new();
        let answer = WatchAnswer { header, watch_id: -1, ..WatchAnswer::default() };
        put_watch(&mut out, &answer, &events);
        let pair = r#"{"key":"YQ==","create_revision":"2","mod_revision":"3","version":"2","value":"Yg=="}"#;
        let expected = [
            r#"{"result":{"header":{"revision":"4"},"watch_id":"-1","events":[{"kv":"#,
            pair,
            r#"},{"type":"DELETE","kv":{"key":"YQ==","mod_revision":"4"},"prev_kv":"#,
            pair,
            "}]}}\n",
        ];
        assert_eq!(out, expected.concat());
    }
}
