//! The fields of a version, and their encoding in checkpoints.
//!
//! ```text
//! time (6)  author (2)  create revision (8)  mod revision (8)  version (8)  lease (8)
//! key length (4)  key  value
//! ```

use alloc::vec::Vec;

use bytes::Bytes;

use super::array;
use crate::codec::DecodeError;
use crate::store::v3::{Author, Authorship};
use crate::time::WallTime;

/// Milliseconds since 1970: 48 bits of them last for 8,900 years.
const TIME_BYTES: usize = 6;
/// The time, and the number of the author.
pub(super) const AUTHORSHIP_BYTES: usize = TIME_BYTES + 2;
const KEY_LENGTH_AT: usize = AUTHORSHIP_BYTES + 4 * 8;
pub(super) const HEADER_BYTES: usize = KEY_LENGTH_AT + 4;
const NANOSECONDS: i64 = 1_000_000;

/// A version that borrows its key and value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::store::v3) struct Fields<'a> {
    pub(super) authorship: [u8; AUTHORSHIP_BYTES],
    pub(super) create_revision: i64,
    pub(super) mod_revision: i64,
    pub(super) version: i64,
    pub(super) lease: i64,
    pub(super) key: &'a [u8],
    pub(super) value: &'a [u8],
}

impl<'a> Fields<'a> {
    #[inline]
    pub(in crate::store::v3) fn new(
        [create_revision, mod_revision, version, lease]: [i64; 4],
        key: &'a [u8],
        value: &'a [u8],
    ) -> Self {
        Self { create_revision, mod_revision, version, lease, key, value, ..Self::default() }
    }

    /// Sets the author and the time, in whole milliseconds and not before 1970.
    pub(in crate::store::v3) fn by(mut self, Authorship { time, author }: Authorship) -> Self {
        // Every time fits, because 63 bits of nanoseconds are 44 bits of milliseconds.
        let milliseconds = (time.0 / NANOSECONDS).max(0).cast_unsigned();
        self.authorship = (milliseconds | u64::from(author.0) << (8 * TIME_BYTES)).to_le_bytes();
        self
    }

    pub(super) fn authorship(&self) -> Authorship {
        let mut milliseconds = self.authorship;
        milliseconds[TIME_BYTES..].fill(0);
        let time = WallTime(i64::from_le_bytes(milliseconds).saturating_mul(NANOSECONDS));
        Authorship { time, author: Author(u16::from_le_bytes(array(&self.authorship, TIME_BYTES))) }
    }

    /// Reads an encoding that is known to be valid.
    #[inline(always)]
    pub(in crate::store::v3) fn of(encoded: &'a [u8]) -> Self {
        let (header, pair) = encoded.split_at(HEADER_BYTES);
        let number = |at: usize| i64::from_le_bytes(array(header, AUTHORSHIP_BYTES + 8 * at));
        let (key, value) = pair.split_at(key_bytes(header));
        let numbers = [number(0), number(1), number(2), number(3)];
        Self { authorship: array(header, 0), ..Self::new(numbers, key, value) }
    }

    /// What precedes the key in the encoding.
    #[inline(always)]
    pub(super) fn header(&self) -> [u8; HEADER_BYTES] {
        let mut header = [0; HEADER_BYTES];
        header[..AUTHORSHIP_BYTES].copy_from_slice(&self.authorship);
        let numbers = [self.create_revision, self.mod_revision, self.version, self.lease];
        header[AUTHORSHIP_BYTES..KEY_LENGTH_AT]
            .copy_from_slice(numbers.map(i64::to_le_bytes).as_flattened());
        let key_bytes = u32::try_from(self.key.len()).expect("a key is smaller than an entry");
        header[KEY_LENGTH_AT..].copy_from_slice(&key_bytes.to_le_bytes());
        header
    }

    pub(in crate::store::v3) fn encoded_bytes(&self) -> usize {
        HEADER_BYTES + self.key.len() + self.value.len()
    }

    /// Passes the parts of the encoding to `put`.
    #[inline]
    pub(in crate::store::v3) fn encode(&self, mut put: impl FnMut(&[u8])) {
        put(&self.header());
        put(self.key);
        put(self.value);
    }

    /// The encoding, in an allocation of its own.
    pub(in crate::store::v3) fn encoded(&self) -> Bytes {
        let mut out = Vec::with_capacity(self.encoded_bytes());
        self.encode(|part| out.extend_from_slice(part));
        out.into()
    }
}

#[inline]
fn key_bytes(encoded: &[u8]) -> usize {
    u32::from_le_bytes(array(encoded, KEY_LENGTH_AT)) as usize
}

/// Checks a record from a checkpoint of this version, and returns its current encoding. Up to version 2
/// records had no time, and up to version 4 no author.
pub(in crate::store::v3) fn validated(stored: Bytes, version: u8) -> Result<Bytes, DecodeError> {
    let error = |rule| Err(DecodeError { rule, offset: 0 });
    let known_bytes = match version {
        0..=2 => 0,
        3 | 4 => TIME_BYTES,
        _ => AUTHORSHIP_BYTES,
    };
    if known_bytes < AUTHORSHIP_BYTES {
        let Some((known, rest)) = stored.split_at_checked(known_bytes) else {
            return error("a record has a truncated timestamp");
        };
        let unknown = &[0; AUTHORSHIP_BYTES][known_bytes..];
        return validated([known, unknown, rest].concat().into(), u8::MAX);
    }
    if stored.len() < HEADER_BYTES {
        return error("a record has a truncated header");
    }
    if !(1..=stored.len() - HEADER_BYTES).contains(&key_bytes(&stored)) {
        return error("a record's key is empty, or longer than the record");
    }
    let fields = Fields::of(&stored);
    if fields.create_revision < 1 || fields.mod_revision < fields.create_revision {
        return error("a record's revisions are out of order");
    }
    if fields.version < 1 {
        return error("a record's version is below one");
    }
    Ok(stored)
}
