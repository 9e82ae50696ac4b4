//! JSON exactly as Go's encoder writes it: compact, fields in the order of the structs, and `<`,
//! `>`, `&`, U+2028, U+2029 escaped. Bytes that are not UTF-8 become `\ufffd`, one each.
//!
//! Written by hand, into one buffer and in one pass: this is the hot path of a v2 read.

use bytes::{BufMut, Bytes, BytesMut};
use quorra_core::store::v2::{Action, Event, NodeView, Seen};
use quorra_core::time::WallTime;

/// An upper bound on the size of a node's JSON, without its key and value.
const NODE_BYTES: usize = 160;
/// The block size in which text is scanned for bytes that need escaping.
const BLOCK_BYTES: usize = 32;
const HEXADECIMAL: &[u8; 16] = b"0123456789abcdef";
const NANOS: i64 = 1_000_000_000;

type PutValue<'a> = dyn FnMut(&mut BytesMut, &Bytes) + 'a;

/// An event, printed at once.
#[cfg(test)]
pub(super) fn event(event: &Event, now: WallTime) -> BytesMut {
    let mut out = BytesMut::with_capacity(size_hint(event));
    put_event(&mut out, event, false, now, &mut |out, value| put_string(out, value));
    out
}

/// Writes an event as one line, or only its action; `put_value` writes each value as a string.
pub(super) fn put_event(
    out: &mut BytesMut,
    event: &Event,
    without_nodes: bool,
    now: WallTime,
    put_value: &mut PutValue<'_>,
) {
    let at = event.at.unwrap_or(now);
    put_raw(out, "{\"action\":\"");
    put_raw(out, action_name(event.action));
    put_raw(out, "\"");
    if !without_nodes {
        put_raw(out, ",\"node\":");
        put_node(out, &event.node, at, put_value);
        if let Some(previous) = &event.previous {
            put_raw(out, ",\"prevNode\":");
            put_node(out, previous, at, put_value);
        }
    }
    put_raw(out, "}\n");
}

/// About what an event takes if nothing in it needs an escape.
pub(super) fn size_hint(event: &Event) -> usize {
    let size = |node: &NodeView| {
        let value = node.value.as_ref().map_or(0, Bytes::len);
        NODE_BYTES + node.path.as_bytes().len() + value
    };
    let previous = event.previous.as_ref().map_or(0, |node| size(node));
    let nodes: usize = event.node.nodes.iter().map(size).sum();
    32 + size(&event.node) + previous + nodes
}

fn action_name(action: Action) -> &'static str {
    match action {
        Action::Get => "get",
        Action::Set => "set",
        Action::Create => "create",
        Action::Update => "update",
        Action::CompareAndSwap => "compareAndSwap",
        Action::Delete => "delete",
        Action::CompareAndDelete => "compareAndDelete",
        Action::Expire => "expire",
    }
}

/// Writes a node and its listed descendants.
///
/// Zero and empty fields are left out, as by Go's `omitempty`. An empty `value` is written, because etcd's
/// field is a pointer. The loop uses an explicit stack, because deep paths could overflow the call stack.
fn put_node(out: &mut BytesMut, node: &NodeView, at: WallTime, put_value: &mut PutValue<'_>) {
    let seen = node.seen();
    put_head(out, &seen, at, put_value);
    if node.nodes.is_empty() {
        put_tail(out, &seen);
        return;
    }
    let mut levels = vec![(node, node.nodes.iter())];
    while let Some((parent, nodes)) = levels.last_mut() {
        let is_first = nodes.len() == parent.nodes.len();
        if let Some(child) = nodes.next() {
            let separator = match (is_first, out.ends_with(b"{")) {
                (true, true) => "\"nodes\":[",
                (true, false) => ",\"nodes\":[",
                (false, _) => ",",
            };
            put_raw(out, separator);
            put_head(out, &child.seen(), at, put_value);
            levels.push((child, child.nodes.iter()));
            continue;
        }
        if !parent.nodes.is_empty() {
            put_raw(out, "]");
        }
        put_tail(out, &parent.seen());
        levels.pop();
    }
}

/// Writes the fields that precede a node's list of children.
fn put_head(out: &mut BytesMut, node: &Seen<'_>, at: WallTime, put_value: &mut PutValue<'_>) {
    put_key(out, node);
    if let Some(value) = node.value {
        put_name(out, "value");
        put_value(out, value);
    }
    put_rest(out, node, at);
}

/// The beginning of a node: its key, unless it is the root.
pub(super) fn put_key(out: &mut BytesMut, node: &Seen<'_>) {
    put_raw(out, "{");
    if node.path != b"/" {
        put_name(out, "key");
        put_string(out, node.path);
    }
}

/// Writes the fields between a node's value and its list of children.
pub(super) fn put_rest(out: &mut BytesMut, node: &Seen<'_>, at: WallTime) {
    if node.directory {
        put_name(out, "dir");
        put_raw(out, "true");
    }
    if let Some(expiration) = node.expiration {
        put_name(out, "expiration");
        put_raw(out, "\"");
        put_time(out, expiration);
        put_raw(out, "\"");
        let ttl = seconds_left(expiration, at);
        if ttl != 0 {
            put_name(out, "ttl");
            if ttl < 0 {
                put_raw(out, "-");
            }
            put_number(out, ttl.unsigned_abs());
        }
    }
}

/// Writes the fields that follow a node's list of children.
pub(super) fn put_tail(out: &mut BytesMut, node: &Seen<'_>) {
    for (name, index) in
        [("modifiedIndex", node.modified_index), ("createdIndex", node.created_index)]
    {
        if index != 0 {
            put_name(out, name);
            put_number(out, index);
        }
    }
    put_raw(out, "}");
}

/// The name of the next field of an object, behind a comma unless it is the first.
#[inline(always)]
pub(super) fn put_name(out: &mut BytesMut, name: &str) {
    put_raw(out, if out.ends_with(b"{") { "\"" } else { ",\"" });
    put_raw(out, name);
    put_raw(out, "\":");
}

/// The remaining TTL in seconds, rounded up. As in etcd, it can be negative once the key is overdue.
fn seconds_left(expiration: WallTime, at: WallTime) -> i64 {
    let left = expiration.0.saturating_sub(at.0);
    left / NANOS + i64::from(left % NANOS > 0)
}

/// Writes bytes that need no escape.
pub(super) fn put_raw(out: &mut BytesMut, text: &str) {
    out.extend_from_slice(text.as_bytes());
}

/// Writes a decimal number.
pub(in crate::api) fn put_number(out: &mut BytesMut, number: u64) {
    let mut digits = [0; 20];
    out.extend_from_slice(decimal(number, &mut digits));
}

/// Writes a hexadecimal number without leading zeros, as ids are written.
pub(super) fn put_hexadecimal(out: &mut BytesMut, number: u64) {
    let digits: [u8; 16] =
        std::array::from_fn(|place| HEXADECIMAL[(number >> (60 - 4 * place) & 15) as usize]);
    out.extend_from_slice(&digits[(number | 1).leading_zeros() as usize / 4..]);
}

/// A decimal number.
pub(in crate::api) fn number(number: u64) -> Bytes {
    let mut digits = [0; 20];
    Bytes::copy_from_slice(decimal(number, &mut digits))
}

fn decimal(mut number: u64, digits: &mut [u8; 20]) -> &[u8] {
    let mut start = digits.len();
    loop {
        start -= 1;
        digits[start] = b'0' + u8::try_from(number % 10).expect("a digit fits a byte");
        number /= 10;
        if number == 0 {
            return &digits[start..];
        }
    }
}

/// Writes a string with its quotes. Runs of plain bytes are copied whole.
pub(super) fn put_string(out: &mut BytesMut, text: &[u8]) {
    out.put_u8(b'"');
    put_text(out, text);
    out.put_u8(b'"');
}

/// Writes what is inside a string.
pub(in crate::api) fn put_text(out: &mut BytesMut, text: &[u8]) {
    if text.is_ascii() {
        put_ascii(out, text);
    } else {
        for chunk in text.utf8_chunks() {
            put_valid(out, chunk.valid());
            chunk.invalid().iter().for_each(|_| put_raw(out, "\\ufffd"));
        }
    }
}

/// The length of a prefix that splits no UTF-8 character: about `most`, and at least one character.
pub(in crate::api) fn piece_of(text: &[u8], most: usize) -> usize {
    const LONGEST_CHARACTER: usize = 4;
    let most = most.max(LONGEST_CHARACTER);
    if text.len() <= most {
        return text.len();
    }
    // Cut before a byte that starts a character. Four continuation bytes in a row are invalid anyway.
    let begins = |place: &usize| text[*place] & 0b1100_0000 != 0b1000_0000;
    (most - LONGEST_CHARACTER + 1..=most).rev().find(begins).unwrap_or(most)
}

fn put_valid(out: &mut BytesMut, text: &str) {
    // U+2028 and U+2029, which are no line ends in JSON but are in JavaScript.
    let mut rest = text;
    while let Some(place) = rest.find(['\u{2028}', '\u{2029}']) {
        let (plain, behind) = rest.split_at(place);
        put_ascii(out, plain.as_bytes());
        let is_first = behind.starts_with('\u{2028}');
        put_raw(out, if is_first { "\\u2028" } else { "\\u2029" });
        rest = behind.get(3..).unwrap_or_default();
    }
    put_ascii(out, rest.as_bytes());
}

/// Writes bytes of which those below 128 may need an escape.
fn put_ascii(out: &mut BytesMut, text: &[u8]) {
    let mut rest = text;
    while let Some(place) = first_escaped(rest) {
        let (plain, behind) = rest.split_at(place);
        out.extend_from_slice(plain);
        // Escapes tend to cluster, so handling a whole block is cheaper than searching for each.
        let (near, far) = behind.split_at(behind.len().min(BLOCK_BYTES));
        put_escaped(out, near);
        rest = far;
    }
    out.extend_from_slice(rest);
}

/// Where the first byte is that needs an escape. Whole blocks are looked at without a branch for
/// each byte, which compiles to vector instructions.
fn first_escaped(text: &[u8]) -> Option<usize> {
    let (blocks, _) = text.as_chunks::<BLOCK_BYTES>();
    let has_escape =
        |block: &&[u8; BLOCK_BYTES]| block.iter().fold(false, |any, byte| any | escaped(*byte));
    let plain = BLOCK_BYTES * blocks.iter().take_while(|block| !has_escape(block)).count();
    text[plain..].iter().position(|byte| escaped(*byte)).map(|place| plain + place)
}

fn escaped(byte: u8) -> bool {
    (byte < 0x20)
        | (byte == b'"')
        | (byte == b'\\')
        | (byte == b'<')
        | (byte == b'>')
        | (byte == b'&')
}

/// Escapes and writes at most `BLOCK_BYTES` bytes, one by one.
fn put_escaped(out: &mut BytesMut, block: &[u8]) {
    let (mut written, mut end) = ([0; 6 * BLOCK_BYTES], 0);
    let mut put = |form: &[u8]| {
        written[end..end + form.len()].copy_from_slice(form);
        end += form.len();
    };
    let digit = |number: u8| HEXADECIMAL[usize::from(number)];
    for &byte in block {
        match byte {
            b'"' | b'\\' => put(&[b'\\', byte]),
            b'\n' => put(b"\\n"),
            b'\r' => put(b"\\r"),
            b'\t' => put(b"\\t"),
            _ if escaped(byte) => {
                put(&[b'\\', b'u', b'0', b'0', digit(byte >> 4), digit(byte & 15)]);
            }
            _ => put(&[byte]),
        }
    }
    out.extend_from_slice(&written[..end]);
}

/// Writes RFC 3339 in UTC, the fraction without trailing zeros.
pub(crate) fn put_time(out: &mut BytesMut, time: WallTime) {
    let (seconds, nanos) = (time.0.div_euclid(NANOS), time.0.rem_euclid(NANOS));
    let (days, second) = (seconds.div_euclid(86_400), seconds.rem_euclid(86_400));
    let (year, month, day) = date(days);
    let (hour, minute, second) = (second / 3_600, second / 60 % 60, second % 60);
    let mut text = format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}");
    if nanos > 0 {
        text.push_str(format!(".{nanos:09}").trim_end_matches('0'));
    }
    put_raw(out, &text);
    put_raw(out, "Z");
}

/// The civil date of a day counted from 1970-01-01 (Gregorian; years of any sign).
///
/// A year begins in March here, so that the leap day is its last, and 400 years have 146,097 days.
fn date(days: i64) -> (i64, i64, i64) {
    let shifted = days + 719_468;
    let (era, day_of_era) = (shifted.div_euclid(146_097), shifted.rem_euclid(146_097));
    let leaps = day_of_era / 1_460 - day_of_era / 36_524 + day_of_era / 146_096;
    let year_of_era = (day_of_era - leaps) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let march_month = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * march_month + 2) / 5 + 1;
    let month = if march_month < 10 { march_month + 3 } else { march_month - 9 };
    (era * 400 + year_of_era + i64::from(month <= 2), month, day)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn string(text: &[u8]) -> String {
        let mut out = BytesMut::new();
        put_string(&mut out, text);
        String::from_utf8(out.to_vec()).expect("JSON is UTF-8")
    }

    #[test]
    fn strings_are_escaped_as_go_escapes_them() {
        let rows: [(&[u8], &str); 9] = [
            (b"", r#""""#),
            (b"plain /x\x7f", "\"plain /x\x7f\""),
            (b"<a href=\"x\">&\\", r#""\u003ca href=\"x\"\u003e\u0026\\""#),
            (b"\n\r\t\x00\x08\x0c\x1f", r#""\n\r\t\u0000\u0008\u000c\u001f""#),
            ("h\u{e9}\u{20ac}\u{1f600}".as_bytes(), "\"h\u{e9}\u{20ac}\u{1f600}\""),
            ("a\u{2028}b\u{2029}".as_bytes(), r#""a\u2028b\u2029""#),
            (b"\xff\xfe x\x80", r#""\ufffd\ufffd x\ufffd""#),
            (b"\xe2\x82x", r#""\ufffd\ufffdx""#),
            ("\u{fffd}".as_bytes(), "\"\u{fffd}\""),
        ];
        for (text, expected) in rows {
            assert_eq!(string(text), expected);
        }
    }

    #[test]
    fn hexadecimal_numbers_have_no_leading_zeros() {
        for number in [0, 1, 0xf, 0x10, 0x0cdf_8181_94e3_a8c3, u64::MAX] {
            let mut out = BytesMut::new();
            put_hexadecimal(&mut out, number);
            assert_eq!(out, format!("{number:x}").as_bytes());
        }
    }

    #[test]
    fn times_are_trimmed_utc() {
        let rows = [
            (0, "1970-01-01T00:00:00Z"),
            (1_420_164_245_600_000_000, "2015-01-02T02:04:05.6Z"),
            (951_782_400_000_000_001, "2000-02-29T00:00:00.000000001Z"),
            (-1, "1969-12-31T23:59:59.999999999Z"),
            (i64::MAX, "2262-04-11T23:47:16.854775807Z"),
        ];
        for (nanos, expected) in rows {
            let mut out = BytesMut::new();
            put_time(&mut out, WallTime(nanos));
            assert_eq!(out, expected);
        }
    }

    #[test]
    fn ttls_are_rounded_up_until_they_are_overdue() {
        let rows = [
            (NANOS * 5, 5),
            (NANOS * 5 - 1, 5),
            (NANOS * 4 + 1, 5),
            (1, 1),
            (0, 0),
            (-1, 0),
            (-NANOS, -1),
            (-NANOS * 2 + 1, -1),
        ];
        for (left, expected) in rows {
            assert_eq!(seconds_left(WallTime(7 + left), WallTime(7)), expected, "{left} ns");
        }
    }

    proptest::proptest! {
        #[test]
        fn a_string_can_be_written_in_pieces(
            text in proptest::collection::vec(proptest::sample::select(&b"a<\x80\xbf\xc3\xe2\xf0\x9f\xa8"[..]), 0..40),
            most in 1..9_usize,
        ) {
            let (mut pieces, mut whole, mut rest) = (BytesMut::new(), BytesMut::new(), &text[..]);
            put_text(&mut whole, &text);
            while !rest.is_empty() {
                let (piece, behind) = rest.split_at(piece_of(rest, most));
                put_text(&mut pieces, piece);
                rest = behind;
            }
            proptest::prop_assert_eq!(pieces, whole);
        }

        #[test]
        fn any_string_reads_back(text: Vec<u8>) {
            let read: String = serde_json::from_str(&string(&text)).expect("it is JSON");
            let mut expected = String::new();
            for chunk in text.utf8_chunks() {
                expected.push_str(chunk.valid());
                chunk.invalid().iter().for_each(|_| expected.push('\u{fffd}'));
            }
            proptest::prop_assert_eq!(read, expected);
        }

        #[test]
        fn numbers_are_decimal(value: u64) {
            proptest::prop_assert_eq!(number(value), Bytes::from(value.to_string()));
        }
    }
}
