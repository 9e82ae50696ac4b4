//! One version of one key, in one allocation.

use alloc::rc::Rc;

use super::{Author, Authorship};
use crate::codec::DecodeError;
use crate::time::WallTime;

/// A version of a key: a shared handle to one compact block (time, author, numbers, key, value).
///
/// Clones are cheap and keep the block alive, so a large answer can be encoded while the store
/// moves on. The default one is no version, but stands where one was let go.
#[derive(Clone, Debug, Default)]
pub struct Record(Rc<[u8]>);

/// Milliseconds since 1970: 48 bits of them last for 8,900 years.
const TIME_BYTES: usize = 6;
/// The time, and the number of the author.
const AUTHORSHIP_BYTES: usize = TIME_BYTES + 2;
const KEY_LENGTH_AT: usize = AUTHORSHIP_BYTES + 4 * 8;
const HEADER_BYTES: usize = KEY_LENGTH_AT + 4;
const NANOSECONDS: i64 = 1_000_000;
/// The version number of a [placeholder](Record::placeholder). No key is put that often.
pub(super) const PLACEHOLDER_VERSION: i64 = i64::MAX;

impl Record {
    /// Copies key and value into a new block. When it was made, and by whom, is told by [`Self::by`].
    #[must_use]
    pub fn new(
        create_revision: i64,
        mod_revision: i64,
        version: i64,
        lease: i64,
        key: &[u8],
        value: &[u8],
    ) -> Self {
        let bytes = HEADER_BYTES + key.len() + value.len();
        let mut shared: Rc<[u8]> = core::iter::repeat_n(0, bytes).collect();
        let block = Rc::get_mut(&mut shared).expect("a new block has one handle");
        let (header, pair) = block.split_at_mut(HEADER_BYTES);
        let numbers = [create_revision, mod_revision, version, lease];
        for (place, number) in header[AUTHORSHIP_BYTES..].chunks_exact_mut(8).zip(numbers) {
            place.copy_from_slice(&number.to_le_bytes());
        }
        let key_bytes = u32::try_from(key.len()).expect("a key is smaller than an entry");
        header[KEY_LENGTH_AT..].copy_from_slice(&key_bytes.to_le_bytes());
        pair[..key.len()].copy_from_slice(key);
        pair[key.len()..].copy_from_slice(value);
        Self(shared)
    }

    /// The same version, made then and by him (the time in whole milliseconds, not before 1970).
    #[must_use]
    pub fn by(mut self, Authorship { time, author }: Authorship) -> Self {
        let milliseconds = (time.0 / NANOSECONDS).max(0).to_le_bytes();
        let block = Rc::get_mut(&mut self.0).expect("a version is signed when it is made");
        block[..TIME_BYTES].copy_from_slice(&milliseconds[..TIME_BYTES]);
        block[TIME_BYTES..AUTHORSHIP_BYTES].copy_from_slice(&author.0.to_le_bytes());
        self
    }

    /// Takes over a block that [`Self::block`] once was, in a checkpoint of this version. Up to the
    /// second one blocks began behind the time, and up to the fourth one there was no author.
    ///
    /// # Errors
    /// When it cannot have been one.
    pub(crate) fn of_block(block: &[u8], version: u8) -> Result<Self, DecodeError> {
        let error = |rule| Err(DecodeError { rule, offset: 0 });
        let known_bytes = match version {
            0..=2 => 0,
            3 | 4 => TIME_BYTES,
            _ => AUTHORSHIP_BYTES,
        };
        if known_bytes < AUTHORSHIP_BYTES {
            let Some((known, rest)) = block.split_at_checked(known_bytes) else {
                return error("a record has a truncated timestamp");
            };
            let unknown = &[0; AUTHORSHIP_BYTES][known_bytes..];
            return Self::of_block(&[known, unknown, rest].concat(), u8::MAX);
        }
        let Some(length) = block.get(KEY_LENGTH_AT..HEADER_BYTES) else {
            return error("a record has a truncated header");
        };
        let length = u32::from_le_bytes(length.try_into().expect("four bytes")) as usize;
        if length == 0 || length > block.len() - HEADER_BYTES {
            return error("a record's key is empty, or longer than the record");
        }
        let record = Self(block.into());
        if record.create_revision() < 1 || record.mod_revision() < record.create_revision() {
            return error("a record's revisions are out of order");
        }
        if record.version() < 1 {
            return error("a record's version is below one");
        }
        Ok(record)
    }

    /// Whether it is no version any more.
    pub(crate) fn is_forgotten(&self) -> bool {
        self.0.is_empty()
    }

    /// Stands in for the version that a tombstone has ended, once a compaction has dropped that
    /// version and kept the tombstone. `revision` must be below the compacted revision, where no
    /// client can read.
    pub(super) fn placeholder(revision: i64, key: &[u8]) -> Self {
        Self::new(revision, revision, PLACEHOLDER_VERSION, 0, key, &[])
    }

    /// Whether it is a version that a client wrote: neither forgotten nor a placeholder.
    pub(super) fn is_real(&self) -> bool {
        !self.is_forgotten() && self.version() != PLACEHOLDER_VERSION
    }

    /// Everything: time, author, numbers, key and value.
    pub(crate) fn block(&self) -> &[u8] {
        &self.0
    }

    /// What clients see of it, as one block.
    fn content(&self) -> &[u8] {
        self.0.get(AUTHORSHIP_BYTES..).unwrap_or_default()
    }

    /// The hash of everything but time and author.
    pub(crate) fn hash(&self) -> u64 {
        crate::store::hash::of_block(self.content())
    }

    fn number(&self, at: usize) -> i64 {
        let at = AUTHORSHIP_BYTES + at;
        i64::from_le_bytes(self.0[at..at + 8].try_into().expect("eight bytes"))
    }

    fn key_bytes(&self) -> usize {
        let length = &self.0[KEY_LENGTH_AT..HEADER_BYTES];
        u32::from_le_bytes(length.try_into().expect("four bytes")) as usize
    }

    /// When it was made, and by whom.
    #[must_use]
    pub fn authorship(&self) -> Authorship {
        let mut milliseconds = [0; 8];
        milliseconds[..TIME_BYTES].copy_from_slice(&self.0[..TIME_BYTES]);
        let time = WallTime(i64::from_le_bytes(milliseconds).saturating_mul(NANOSECONDS));
        let author = [self.0[TIME_BYTES], self.0[TIME_BYTES + 1]];
        Authorship { time, author: Author(u16::from_le_bytes(author)) }
    }

    /// The revision that created the key.
    #[must_use]
    pub fn create_revision(&self) -> i64 {
        self.number(0)
    }

    /// The revision of this version.
    #[must_use]
    pub fn mod_revision(&self) -> i64 {
        self.number(8)
    }

    /// How often the key was put since its creation.
    #[must_use]
    pub fn version(&self) -> i64 {
        self.number(16)
    }

    /// The attached lease, or zero.
    #[must_use]
    pub fn lease(&self) -> i64 {
        self.number(24)
    }

    /// The key.
    #[must_use]
    pub fn key(&self) -> &[u8] {
        &self.0[HEADER_BYTES..HEADER_BYTES + self.key_bytes()]
    }

    /// The value.
    #[must_use]
    pub fn value(&self) -> &[u8] {
        &self.0[HEADER_BYTES + self.key_bytes()..]
    }
}

/// Two versions are the same if no client can tell them apart.
impl PartialEq for Record {
    fn eq(&self, other: &Self) -> bool {
        self.content() == other.content()
    }
}

impl Eq for Record {}
