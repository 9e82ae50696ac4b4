//! The records of a response, with a running total of their encoded size.

use core::ops::Deref;

use super::{Blocks, Record};
use crate::codec::varint_bytes;

/// Which fields of its records a response includes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Detail {
    /// All fields.
    #[default]
    Whole,
    /// No values.
    Valueless,
    /// Neither values nor leases.
    Indexed,
}

/// The versions in a response, and their encoded size.
///
/// gRPC and protobuf put the length of a message before its content. Measuring a million records at once
/// would stall the event loop, so the size is summed as they are collected, a slice at a time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Records {
    list: Blocks<Record>,
    /// The encoded size for each [`Detail`].
    message_bytes: [usize; 3],
    keys_bytes: usize,
}

impl Records {
    /// Appends a version.
    pub fn push(&mut self, record: Record) {
        for (sum, bytes) in self.message_bytes.iter_mut().zip(record.message_sizes()) {
            *sum += delimited_bytes(bytes);
        }
        self.keys_bytes += delimited_bytes(record.key().len());
        self.list.push(record);
    }

    /// The encoded size of the keys as a repeated bytes field, including tags and lengths.
    #[must_use]
    pub fn keys_bytes(&self) -> usize {
        self.keys_bytes
    }

    /// The encoded size as a repeated `mvccpb.KeyValue` field, including tags and lengths.
    #[must_use]
    pub fn message_bytes(&self, detail: Detail) -> usize {
        self.message_bytes[detail as usize]
    }
}

impl Record {
    /// How long it is as a `mvccpb.KeyValue`: fields that are zero or empty are left out.
    #[must_use]
    pub fn message_bytes(&self, detail: Detail) -> usize {
        self.message_sizes()[detail as usize]
    }

    /// The result of `message_bytes` for each [`Detail`].
    fn message_sizes(&self) -> [usize; 3] {
        let number = |number: i64| match number.cast_unsigned() {
            0 => 0,
            number => 1 + varint_bytes(number),
        };
        let text = |text: &[u8]| if text.is_empty() { 0 } else { delimited_bytes(text.len()) };
        let indexed = text(self.key())
            + number(self.create_revision())
            + number(self.mod_revision())
            + number(self.version());
        let valueless = indexed + number(self.lease());
        [valueless + text(self.value()), valueless, indexed]
    }
}

/// The size of a length-delimited protobuf field with a one-byte tag.
fn delimited_bytes(bytes: usize) -> usize {
    1 + varint_bytes(bytes as u64) + bytes
}

impl Deref for Records {
    type Target = Blocks<Record>;

    fn deref(&self) -> &Blocks<Record> {
        &self.list
    }
}

impl FromIterator<Record> for Records {
    fn from_iter<I: IntoIterator<Item = Record>>(records: I) -> Self {
        let mut all = Self::default();
        records.into_iter().for_each(|record| all.push(record));
        all
    }
}

impl IntoIterator for Records {
    type Item = Record;
    type IntoIter = <Blocks<Record> as IntoIterator>::IntoIter;

    fn into_iter(self) -> Self::IntoIter {
        self.list.into_iter()
    }
}
