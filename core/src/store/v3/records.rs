//! The records of an answer, measured as they are gathered.

use core::ops::Deref;

use super::{Blocks, Record};
use crate::codec::varint_bytes;

/// What an answer tells of its records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Detail {
    /// All of each.
    #[default]
    Whole,
    /// No values.
    Valueless,
    /// Neither values nor leases: what an index knows.
    Indexed,
}

/// Versions in an answer, and how long they will be when they are sent.
///
/// etcd's messages tell the length of everything before its first byte. Nobody can walk over a
/// million records at once to find it out, so it is added up while they are gathered, a slice at a
/// time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Records {
    list: Blocks<Record>,
    /// As they are told, by [`Detail`].
    message_bytes: [usize; 3],
    keys_bytes: usize,
}

impl Records {
    /// Adds a version behind the others.
    pub fn push(&mut self, record: Record) {
        for (sum, bytes) in self.message_bytes.iter_mut().zip(record.message_sizes()) {
            *sum += delimited_bytes(bytes);
        }
        self.keys_bytes += delimited_bytes(record.key().len());
        self.list.push(record);
    }

    /// How long their keys are as a list of texts in a message, each with what stands in front of it.
    #[must_use]
    pub fn keys_bytes(&self) -> usize {
        self.keys_bytes
    }

    /// How long they are as a list of `mvccpb.KeyValue` in a message, each with what stands in
    /// front of it.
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

    /// The same for each [`Detail`].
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

/// With a key of one byte and a length in front.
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
