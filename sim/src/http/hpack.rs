//! Header compression on the client's side (RFC 7541): a dynamic table, and Huffman coding.

use std::collections::VecDeque;

use bytes::{BufMut, BytesMut};

/// The index of the newest entry of the dynamic table.
const FIRST_DYNAMIC_INDEX: usize = 62;
/// The bytes that a table entry counts in addition to its name and value (RFC 7541, 4.1).
const ENTRY_OVERHEAD: usize = 32;
const DEFAULT_TABLE_BYTES: usize = 4_096;
const STATIC_FIELDS: [(usize, &str, &str); 3] =
    [(2, ":method", "GET"), (3, ":method", "POST"), (6, ":scheme", "http")];
const STATIC_NAMES: [(usize, &str); 3] = [(1, ":authority"), (4, ":path"), (31, "content-type")];

/// Encodes the header blocks of one connection.
#[derive(Debug)]
pub(super) struct Encoder {
    table_bytes: usize,
    /// The server knows `table_bytes`, so no dynamic table size update is due.
    is_announced: bool,
    uses_huffman: bool,
    /// The dynamic table, newest entry first.
    table: VecDeque<(String, String)>,
}

impl Encoder {
    pub(super) fn new(table_bytes: usize, uses_huffman: bool) -> Self {
        let is_announced = table_bytes == DEFAULT_TABLE_BYTES;
        Self { table_bytes, is_announced, uses_huffman, table: VecDeque::new() }
    }

    pub(super) fn encode<'a>(
        &mut self,
        fields: impl Iterator<Item = (&'a str, &'a str)>,
    ) -> BytesMut {
        let mut block = BytesMut::new();
        if !std::mem::replace(&mut self.is_announced, true) {
            put_integer(&mut block, 0x20, 5, self.table_bytes);
        }
        fields.for_each(|(name, value)| self.put_field(&mut block, name, value));
        block
    }

    fn put_field(&mut self, out: &mut BytesMut, name: &str, value: &str) {
        let dynamic = || (FIRST_DYNAMIC_INDEX..).zip(&self.table);
        let fixed = STATIC_FIELDS.iter().find(|it| (it.1, it.2) == (name, value)).map(|it| it.0);
        let remembered = dynamic().find(|(_, it)| it.0 == name && it.1 == value).map(|it| it.0);
        if let Some(index) = fixed.or(remembered) {
            return put_integer(out, 0x80, 7, index);
        }
        let named = dynamic().find(|(_, it)| it.0 == name).map(|it| it.0);
        let named = named.or_else(|| STATIC_NAMES.iter().find(|it| it.1 == name).map(|it| it.0));
        // Use all three literal forms: never indexed, without indexing, and with incremental indexing.
        let (pattern, bits) = match name {
            "authorization" => (0x10, 4),
            "te" => (0, 4),
            _ => (0x40, 6),
        };
        put_integer(out, pattern, bits, named.unwrap_or(0));
        for text in [name, value].into_iter().skip(usize::from(named.is_some())) {
            self.put_text(out, text);
        }
        if pattern == 0x40 {
            self.table.push_front((name.into(), value.into()));
            let size = |(name, value): &(String, String)| name.len() + value.len() + ENTRY_OVERHEAD;
            while self.table.iter().map(size).sum::<usize>() > self.table_bytes {
                self.table.pop_back();
            }
        }
    }

    fn put_text(&self, out: &mut BytesMut, text: &str) {
        let mut coded = Vec::new();
        match self.uses_huffman {
            true => httlib_huffman::encode(text.as_bytes(), &mut coded).expect("bytes have codes"),
            false => coded.extend(text.as_bytes()),
        }
        put_integer(out, u8::from(self.uses_huffman) << 7, 7, coded.len());
        out.put_slice(&coded);
    }
}

/// Encodes an integer with a prefix of `bits` bits (RFC 7541, 5.1). `pattern` supplies the high bits.
fn put_integer(out: &mut BytesMut, pattern: u8, bits: u32, number: usize) {
    let full = (1 << bits) - 1;
    out.put_u8(pattern | number.min(full) as u8);
    if let Some(rest) = number.checked_sub(full) {
        prost::encoding::encode_varint(rest as u64, out);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// RFC 7541, C.4.1, and the same fields again.
    #[test]
    fn a_field_is_sent_once_and_then_by_its_index() {
        let fields = [(":method", "GET"), (":scheme", "http"), (":authority", "www.example.com")];
        let mut encoder = Encoder::new(DEFAULT_TABLE_BYTES, true);
        let first = b"\x82\x86\x41\x8c\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff";
        assert_eq!(encoder.encode(fields.into_iter()), first[..]);
        assert_eq!(encoder.encode(fields.into_iter()), b"\x82\x86\xbe"[..]);
    }
}
