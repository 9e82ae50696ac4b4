//! One version of one key.

mod fields;
mod inline;
mod large;

use alloc::rc::Rc;
use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;

use self::fields::{AUTHORSHIP_BYTES, HEADER_BYTES};
pub(super) use self::fields::{Fields, validated};
use self::inline::Inline;
pub(super) use self::large::{Large, Usage};
use super::Authorship;
use crate::codec::Write;
use crate::store::fragmentation::CacheBypass;
use crate::store::hash;

/// A version of a key: a shared handle to its time, author, numbers, key and value.
///
/// Clones are cheap and keep the bytes alive, so a large response can be encoded while the store changes. The
/// default value is the empty record, which replaces a version that compaction has freed.
#[derive(Clone)]
pub struct Record(Layout);

#[derive(Clone)]
enum Layout {
    Inline(Inline),
    Large(Rc<Large>),
}

/// Up to this encoded size, the allocator's rounding costs less than the header of a [`Large`].
pub(super) const INLINE_BYTES_MAX: usize = 1_024;
/// The version number of a [placeholder](Record::placeholder). No key is put that often.
pub(super) const PLACEHOLDER_VERSION: i64 = i64::MAX;

impl Record {
    /// Copies key and value into a new allocation. Use [`Self::by`] to set the time and author.
    #[must_use]
    pub fn new(
        create_revision: i64,
        mod_revision: i64,
        version: i64,
        lease: i64,
        key: &[u8],
        value: &[u8],
    ) -> Self {
        Self::of(&Fields::new([create_revision, mod_revision, version, lease], key, value))
    }

    /// Copies a version into a new allocation.
    pub(super) fn of(fields: &Fields<'_>) -> Self {
        Self::inline(fields).unwrap_or_else(|| Self::of_large(Large::new(fields.encoded()).into()))
    }

    /// A short-lived record of a valid encoding. It may keep the buffer that `encoded` is a part of.
    pub(super) fn transient(encoded: Bytes) -> Self {
        Self::inline(&Fields::of(&encoded))
            .unwrap_or_else(|| Self::of_large(Large::new(encoded).into()))
    }

    fn inline(fields: &Fields<'_>) -> Option<Self> {
        let is_small = fields.encoded_bytes() <= INLINE_BYTES_MAX;
        is_small.then(|| Inline::new(fields))?.map(|inline| Self(Layout::Inline(inline)))
    }

    pub(super) fn of_large(large: Rc<Large>) -> Self {
        Self(Layout::Large(large))
    }

    /// The same version with this author and time (in whole milliseconds, not before 1970).
    #[must_use]
    pub fn by(self, authorship: Authorship) -> Self {
        let signed = self.fields().by(authorship);
        if signed.authorship == self.fields().authorship { self } else { Self::of(&signed) }
    }

    /// Whether this is the empty record, which replaces a freed version.
    pub(crate) fn is_forgotten(&self) -> bool {
        matches!(&self.0, Layout::Inline(inline) if inline.is_empty())
    }

    /// A record with a key but no value. It replaces a deleted version that compaction has dropped while
    /// keeping its tombstone.
    ///
    /// `revision` must be below the compacted revision, where no client can read.
    pub(super) fn placeholder(revision: i64, key: &[u8]) -> Self {
        Self::new(revision, revision, PLACEHOLDER_VERSION, 0, key, &[])
    }

    /// Whether this is a version that a client wrote: neither the empty record nor a placeholder.
    pub(super) fn is_real(&self) -> bool {
        !self.is_forgotten() && self.version() != PLACEHOLDER_VERSION
    }

    pub(super) fn large(&self) -> Option<&Large> {
        match &self.0 {
            Layout::Inline(_) => None,
            Layout::Large(large) => Some(large),
        }
    }

    /// Whether both are handles to the same copy of a version.
    pub(super) fn is_same_copy(&self, other: &Self) -> bool {
        match (&self.0, &other.0) {
            (Layout::Inline(one), Layout::Inline(other)) => one.is_same_copy(other),
            (Layout::Large(one), Layout::Large(other)) => Rc::ptr_eq(one, other),
            _ => false,
        }
    }

    /// A new copy of a small version. `None` if it has more than `handles` references, because a reader would
    /// then keep the old copy alive.
    pub(super) fn reallocated(&self, handles: usize, cache: &mut CacheBypass) -> Option<Self> {
        let Layout::Inline(inline) = &self.0 else { return None };
        (inline.handles() <= handles).then(|| Self(Layout::Inline(inline.reallocated(cache))))
    }

    /// Roughly how many bytes dropping this handle frees, if it is the last handle to a small record.
    /// Otherwise zero.
    pub(super) fn exclusive_bytes(&self) -> usize {
        match &self.0 {
            Layout::Inline(inline) if inline.handles() == 1 && !inline.is_empty() => {
                self.encoded_bytes()
            }
            _ => 0,
        }
    }

    /// Call this when the record leaves the history. If it lies in a shared block of memory, its bytes no
    /// longer count as live there.
    pub(super) fn release(&self) {
        if let Some(large) = self.large() {
            large.release();
        }
    }

    #[inline(always)]
    fn fields(&self) -> Fields<'_> {
        match &self.0 {
            Layout::Inline(inline) if inline.is_empty() => Fields::default(),
            Layout::Inline(inline) => inline.fields(),
            Layout::Large(large) => large.fields(),
        }
    }

    /// Its size in a checkpoint, which does not depend on its layout in memory.
    pub(super) fn encoded_bytes(&self) -> usize {
        match &self.0 {
            Layout::Inline(inline) => HEADER_BYTES + inline.pair().len(),
            Layout::Large(large) => large.encoded_bytes(),
        }
    }

    /// Appends its size and its encoding to a checkpoint.
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        out.put_count(self.encoded_bytes());
        self.fields().encode(|part| out.put_bytes(part));
        self.assert_intact();
    }

    /// Stops the member if a large version no longer matches its cached hash, before the damage spreads.
    ///
    /// A small version needs no check: its hash is always recomputed, so damage shows in the store's hash.
    pub(super) fn assert_intact(&self) {
        assert!(
            self.large().is_none_or(Large::is_intact),
            "the value of revision {} was damaged in memory. Check this host's memory, and restart \
             the member to load its data from disk",
            self.mod_revision()
        );
    }

    /// The hash of its encoding without time and author.
    pub(crate) fn hash(&self) -> u64 {
        match &self.0 {
            Layout::Inline(inline) => {
                hash::of_joined(&inline.fields().header()[AUTHORSHIP_BYTES..], inline.pair())
            }
            Layout::Large(large) => large.hash(),
        }
    }

    /// When it was made, and by whom.
    #[must_use]
    pub fn authorship(&self) -> Authorship {
        self.fields().authorship()
    }

    /// The revision that created the key.
    #[must_use]
    #[inline(always)]
    pub fn create_revision(&self) -> i64 {
        self.fields().create_revision
    }

    /// The revision of this version.
    #[must_use]
    #[inline(always)]
    pub fn mod_revision(&self) -> i64 {
        self.fields().mod_revision
    }

    /// How often the key was put since its creation.
    #[must_use]
    #[inline(always)]
    pub fn version(&self) -> i64 {
        self.fields().version
    }

    /// The attached lease, or zero.
    #[must_use]
    #[inline(always)]
    pub fn lease(&self) -> i64 {
        self.fields().lease
    }

    /// The key.
    #[must_use]
    #[inline(always)]
    pub fn key(&self) -> &[u8] {
        self.fields().key
    }

    /// The value.
    #[must_use]
    #[inline(always)]
    pub fn value(&self) -> &[u8] {
        self.fields().value
    }
}

impl Default for Record {
    fn default() -> Self {
        Self(Layout::Inline(Inline::default()))
    }
}

impl fmt::Debug for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Record").field(&self.fields()).finish()
    }
}

/// Two versions are the same if no client can tell them apart.
impl PartialEq for Record {
    fn eq(&self, other: &Self) -> bool {
        let nobody = Authorship::default();
        self.fields().by(nobody) == other.fields().by(nobody)
    }
}

impl Eq for Record {}

#[inline]
fn array<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    *bytes[at..].first_chunk().expect("a record holds its fields")
}
