//! Decodes the revision keys and protobuf values in etcd's buckets.

use alloc::vec::Vec;

use bytes::Bytes;

use crate::codec::{DecodeError, Reader};

/// Parses a revision key into the main revision, the sub-revision, and whether it marks a tombstone.
pub(super) fn read_revision(key: &[u8]) -> Result<(i64, i64, bool), &'static str> {
    const SHAPE: &str = "a malformed revision";
    /// No transaction has this many changes. Quorra's checkpoints use higher sub-revisions internally.
    const CHANGES_MAX: i64 = 1 << 30;
    let (main, rest) = key.split_first_chunk().ok_or(SHAPE)?;
    let rest = rest.strip_prefix(b"_").ok_or(SHAPE)?;
    let (sub, mark) = rest.split_first_chunk().ok_or(SHAPE)?;
    let is_tombstone = match mark {
        [] => false,
        b"t" => true,
        _ => return Err(SHAPE),
    };
    let (main, sub) = (i64::from_be_bytes(*main), i64::from_be_bytes(*sub));
    if main < 0 || !(0..CHANGES_MAX).contains(&sub) {
        Err(SHAPE)
    } else {
        Ok((main, sub, is_tombstone))
    }
}

/// The varint and length-delimited fields of a protobuf message in etcd's files. A missing field reads as
/// zero or empty. If a field occurs more than once, the last value wins.
#[derive(Clone, Debug)]
pub struct Message {
    numbers: [Option<u64>; Self::FIELDS],
    texts: [Bytes; Self::FIELDS],
}

impl Message {
    /// Fields with this number or a higher one are ignored.
    const FIELDS: usize = 18;

    /// Reads a message.
    ///
    /// # Errors
    /// If `bytes` is not a valid protobuf message.
    pub fn read(bytes: Bytes) -> Result<Self, &'static str> {
        let mut message = Self { numbers: Default::default(), texts: Default::default() };
        each_field(bytes, |field, number, text| {
            if let (Some(own), Some(texts)) =
                (message.numbers.get_mut(field), message.texts.get_mut(field))
            {
                (*own, *texts) = (number, text);
            }
        })?;
        Ok(message)
    }

    /// All values of a repeated length-delimited field.
    ///
    /// # Errors
    /// If `bytes` is not a valid protobuf message.
    pub fn repeated(bytes: Bytes, wanted: usize) -> Result<Vec<Bytes>, &'static str> {
        let fields = Self::nested(bytes)?.into_iter();
        Ok(fields.filter(|(field, _)| *field == wanted).map(|(_, text)| text).collect())
    }

    /// All fields that hold a message or a text, with their numbers.
    ///
    /// # Errors
    /// If `bytes` is not a message.
    pub fn nested(bytes: Bytes) -> Result<Vec<(usize, Bytes)>, &'static str> {
        let mut found = Vec::new();
        each_field(bytes, |field, number, text| {
            if number.is_none() {
                found.push((field, text));
            }
        })?;
        Ok(found)
    }

    /// The value of a varint field, or zero if it is missing.
    #[must_use]
    pub fn number(&self, field: usize) -> u64 {
        self.given(field).unwrap_or_default()
    }

    /// The value of a varint field, or None if it is missing.
    #[must_use]
    pub fn given(&self, field: usize) -> Option<u64> {
        self.numbers.get(field).copied().flatten()
    }

    /// The value of a length-delimited field. Empty if it is missing.
    #[must_use]
    pub fn text(&self, field: usize) -> Bytes {
        self.texts.get(field).cloned().unwrap_or_default()
    }
}

/// Calls `take` with each field's number, and its varint or length-delimited value.
fn each_field(
    bytes: Bytes,
    mut take: impl FnMut(usize, Option<u64>, Bytes),
) -> Result<(), &'static str> {
    let mut reader = Reader::new(bytes);
    while reader.remaining() > 0 {
        let (field, number, text) = next_field(&mut reader).map_err(|error| error.rule)?;
        take(field, number, text);
    }
    Ok(())
}

fn next_field(reader: &mut Reader) -> Result<(usize, Option<u64>, Bytes), DecodeError> {
    let tag = reader.varint()?;
    let (mut number, mut text) = (None, Bytes::new());
    match tag & 7 {
        0 => number = Some(reader.varint()?),
        1 => drop(reader.u64()?),
        2 => text = reader.block()?,
        5 => drop(reader.u32()?),
        _ => return Err(reader.error("a field of an unknown type")),
    }
    Ok((usize::try_from(tag >> 3).unwrap_or(usize::MAX), number, text))
}
