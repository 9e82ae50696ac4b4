//! The parts of protobuf's wire format that responses need: functions that write a field, and functions that
//! compute its encoded size.
//!
//! Zero values are left out (proto3), by sizes and writers alike.

use bytes::{BufMut, BytesMut};
use quorra_core::codec::varint_bytes;

/// Appends a varint.
#[inline]
pub(super) fn put_varint(out: &mut BytesMut, value: u64) {
    if value < 0x80 { out.put_u8(value as u8) } else { put_long_varint(out, value) }
}

/// Appends a varint of several bytes with one copy, instead of byte by byte. Speed matters here, because
/// every response header has two IDs of up to ten bytes.
fn put_long_varint(out: &mut BytesMut, value: u64) {
    let mut bytes: [u8; 10] = std::array::from_fn(|place| (value >> (7 * place)) as u8 | 0x80);
    let length = varint_bytes(value);
    bytes[length - 1] &= 0x7f;
    out.put_slice(&bytes[..length]);
}

/// The encoded size of a varint field with a one-byte tag.
pub(super) fn number_bytes(value: u64) -> usize {
    if value == 0 { 0 } else { 1 + varint_bytes(value) }
}

/// Appends a varint field. `field` must be below 16, so that the tag takes one byte.
pub(super) fn put_number(out: &mut BytesMut, field: u8, value: u64) {
    if value != 0 {
        out.put_u8(field << 3);
        put_varint(out, value);
    }
}

/// The encoded size of a length-delimited field with a one-byte tag and `bytes` of content.
pub(super) fn delimited_bytes(bytes: usize) -> usize {
    1 + varint_bytes(bytes as u64) + bytes
}

/// Appends the tag and length of a length-delimited field.
pub(super) fn put_delimited(out: &mut BytesMut, field: u8, bytes: usize) {
    out.put_u8(field << 3 | 2);
    put_varint(out, bytes as u64);
}

/// Appends a text field.
pub(super) fn put_text(out: &mut BytesMut, field: u8, text: &[u8]) {
    if !text.is_empty() {
        put_delimited(out, field, text.len());
        out.put_slice(text);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_what_is_written() {
        let edges = (0..64).flat_map(|bit| [(1u64 << bit) - 1, 1 << bit]).chain([u64::MAX]);
        for value in edges {
            let mut out = BytesMut::new();
            put_varint(&mut out, value);
            assert_eq!(out.len(), varint_bytes(value), "{value}");
            out.clear();
            put_number(&mut out, 4, value);
            assert_eq!(out.len(), number_bytes(value), "{value}");
        }
    }
}
