//! A small version in one allocation, with a header that omits what most versions do not need.
//!
//! ```text
//! authorship (8)  mod revision (6)  key length and flags (2)  key  value
//! [create revision (8)  version (8)]  [lease (8)]
//! ```

use alloc::rc::Rc;

use super::{AUTHORSHIP_BYTES, Fields, array};
use crate::store::fragmentation::CacheBypass;

const REVISION_BITS: u32 = 48;
const KEY_BYTES_MAX: usize = (1 << 14) - 1;
/// The flag for a version that is not its key's first, and so stores its create revision and version.
const IS_REWRITE: u64 = 1 << 62;
const HAS_LEASE: u64 = 1 << 63;
const HEADER_BYTES: usize = AUTHORSHIP_BYTES + 8;

/// A small version of a key, encoded as above. The default value is empty, and its fields must not be read.
#[derive(Clone, Default)]
pub(super) struct Inline(Rc<[u8]>);

impl Inline {
    /// None if the revision or the key's length does not fit the header.
    pub(super) fn new(fields: &Fields<'_>) -> Option<Self> {
        let &Fields { create_revision, mod_revision, version, lease, key, value, .. } = fields;
        if mod_revision >> REVISION_BITS != 0 || key.len() > KEY_BYTES_MAX {
            return None;
        }
        let is_rewrite = (create_revision, version) != (mod_revision, 1);
        let word = mod_revision.cast_unsigned()
            | (key.len() as u64) << REVISION_BITS
            | if is_rewrite { IS_REWRITE } else { 0 }
            | if lease != 0 { HAS_LEASE } else { 0 };
        let length = HEADER_BYTES + key.len() + value.len() + trailer_bytes(word);
        let mut bytes: Rc<[u8]> = core::iter::repeat_n(0, length).collect();
        let (out, mut at) = (Rc::get_mut(&mut bytes)?, 0);
        let mut put = |part: &[u8]| {
            out[at..at + part.len()].copy_from_slice(part);
            at += part.len();
        };
        put(&fields.authorship);
        put(&word.to_le_bytes());
        put(key);
        put(value);
        if is_rewrite {
            put(&create_revision.to_le_bytes());
            put(&version.to_le_bytes());
        }
        if lease != 0 {
            put(&lease.to_le_bytes());
        }
        Some(Self(bytes))
    }

    pub(super) fn is_same_copy(&self, other: &Self) -> bool {
        Rc::ptr_eq(&self.0, &other.0)
    }

    pub(super) fn handles(&self) -> usize {
        Rc::strong_count(&self.0)
    }

    pub(super) fn reallocated(&self, cache: &mut CacheBypass) -> Self {
        // The allocation begins with two reference counts.
        cache.prepare(2 * size_of::<usize>() + self.0.len());
        Self(Rc::from(&*self.0))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[inline]
    fn word(&self) -> u64 {
        u64::from_le_bytes(array(&self.0, AUTHORSHIP_BYTES))
    }

    /// Always inlined, so that a caller pays only for the fields that it uses.
    #[inline(always)]
    pub(super) fn fields(&self) -> Fields<'_> {
        let word = self.word();
        let mod_revision = (word & ((1 << REVISION_BITS) - 1)).cast_signed();
        let mut pair = &self.0[HEADER_BYTES..];
        let mut take_last = |flag: u64, default: i64| match pair.split_last_chunk() {
            Some((rest, number)) if word & flag != 0 => {
                pair = rest;
                i64::from_le_bytes(*number)
            }
            _ => default,
        };
        let lease = take_last(HAS_LEASE, 0);
        let version = take_last(IS_REWRITE, 1);
        let create_revision = take_last(IS_REWRITE, mod_revision);
        let key = self.key();
        let (authorship, value) = (array(&self.0, 0), pair.get(key.len()..).unwrap_or_default());
        Fields { authorship, create_revision, mod_revision, version, lease, key, value }
    }

    #[inline]
    pub(super) fn key(&self) -> &[u8] {
        &self.0[HEADER_BYTES..][..(self.word() >> REVISION_BITS) as usize & KEY_BYTES_MAX]
    }

    /// The key, followed by the value.
    #[inline]
    pub(super) fn pair(&self) -> &[u8] {
        &self.0[HEADER_BYTES..self.0.len() - trailer_bytes(self.word())]
    }
}

#[inline]
fn trailer_bytes(word: u64) -> usize {
    16 * usize::from(word & IS_REWRITE != 0) + 8 * usize::from(word & HAS_LEASE != 0)
}
