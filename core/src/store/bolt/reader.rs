//! Reads bbolt files, treating their content as untrusted.
//!
//! Pages are read on demand, so a file may be larger than memory. Keys must ascend strictly through a whole
//! tree, and its depth is limited. So no pair is returned twice, and a cycle of pages results in an error.

#![deny(clippy::indexing_slicing, clippy::panic, clippy::as_conversions)]

use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;

use super::page::{
    CHECKED_META_BYTES, ELEMENT_BYTES, HEADER_BYTES, MAGIC, META_BYTES, VERSION, fnv, kind,
};
use super::tree::IS_BUCKET;
use crate::codec::{DecodeError, Reader};

/// The maximum tree depth. Even with only two children per branch, a deeper tree would fit on no disk.
const DEPTH_MAX: usize = 64;
/// The maximum number of buckets. etcd's files have at most fifteen.
const BUCKETS_MAX: usize = 64;
/// The accepted page sizes, in bytes.
const PAGE_BYTES: core::ops::RangeInclusive<u64> = 512..=65_536;

/// Random read access to a bbolt file.
pub trait File {
    /// The error of a failed read.
    type Error: From<Damage>;

    /// The file's length in bytes, excluding the checksum that is appended to a snapshot.
    fn bytes(&self) -> u64;

    /// Reads `bytes` bytes at `offset`. The range lies within the file's length.
    ///
    /// # Errors
    /// If the range cannot be read.
    fn read(&self, offset: u64, bytes: usize) -> Result<Bytes, Self::Error>;
}

/// A file in memory.
impl File for Bytes {
    type Error = Damage;

    fn bytes(&self) -> u64 {
        u64::try_from(self.len()).unwrap_or(u64::MAX)
    }

    fn read(&self, offset: u64, bytes: usize) -> Result<Bytes, Damage> {
        let start = usize::try_from(offset).unwrap_or(usize::MAX);
        match start.checked_add(bytes) {
            Some(end) if end <= self.len() => Ok(self.slice(start..end)),
            _ => Err(Damage { rule: "the file is truncated", offset }),
        }
    }
}

/// What is wrong with a file, and where.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Damage {
    /// The rule that is broken.
    pub rule: &'static str,
    /// Where it was noticed, in bytes from the start of the file.
    pub offset: u64,
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at offset {}", self.rule, self.offset)
    }
}

impl core::error::Error for Damage {}

/// An opened file.
#[derive(Debug)]
pub struct Bolt<'a, F> {
    file: &'a F,
    page_bytes: u64,
    pages: u64,
    root: u64,
}

/// Where the pairs of a bucket are.
#[derive(Clone, Debug)]
enum Place {
    /// In a tree of pages.
    Root(u64),
    /// In a leaf page embedded in the bucket's value. Holds that page and its file offset.
    Inline(Bytes, u64),
}

/// The pairs of a bucket, in the order of their keys.
#[derive(Debug)]
pub struct Items<'a, F> {
    bolt: &'a Bolt<'a, F>,
    /// The bucket's root. It is taken when the first pair is requested.
    beginning: Option<Place>,
    /// The pages from the root down to the current leaf.
    path: Vec<Page>,
    last: Option<Bytes>,
}

/// A branch or a leaf, and which of its items comes next.
#[derive(Debug)]
struct Page {
    bytes: Bytes,
    offset: u64,
    is_leaf: bool,
    count: usize,
    next: usize,
}

/// An item of a page.
struct Item {
    key: Bytes,
    content: Content,
}

enum Content {
    Child(u64),
    Pair { is_bucket: bool, value: Bytes, offset: u64 },
}

impl<'a, F: File> Bolt<'a, F> {
    /// Opens a file, using the newest of its meta pages that is intact.
    ///
    /// # Errors
    /// If it is not a bbolt file, is truncated, or cannot be read.
    pub fn open(file: &'a F) -> Result<Self, F::Error> {
        let mut newest: Option<(u64, Self)> = None;
        // The second meta page's offset is the page size. The first page, which states that size, may be
        // damaged, so try every possible size.
        let sizes = core::iter::successors(Some(*PAGE_BYTES.start()), |bytes| Some(bytes * 2));
        let second = sizes.take_while(|bytes| PAGE_BYTES.contains(bytes));
        for offset in core::iter::once(0).chain(second) {
            let Some((transaction, bolt)) = Self::meta(file, offset)? else { continue };
            if offset != 0 && offset != bolt.page_bytes {
                continue;
            }
            if newest.as_ref().is_none_or(|(known, _)| *known < transaction) {
                newest = Some((transaction, bolt));
            }
        }
        let damage = |rule, offset| Err(Damage { rule, offset }.into());
        let Some((_, bolt)) = newest else { return damage("not a bbolt database file", 0) };
        match bolt.pages.checked_mul(bolt.page_bytes) {
            Some(bytes) if bytes <= file.bytes() => Ok(bolt),
            _ => damage("the file is truncated", file.bytes()),
        }
    }

    /// Parses the meta page at `offset`, and also returns its transaction ID. None if it is not valid.
    fn meta(file: &'a F, offset: u64) -> Result<Option<(u64, Self)>, F::Error> {
        if offset.saturating_add(META_BYTES) > file.bytes() {
            return Ok(None);
        }
        let length = usize::try_from(META_BYTES).unwrap_or(0);
        let bytes = file.read(offset, length)?;
        let Some(meta) = bytes.get(HEADER_BYTES..) else { return Ok(None) };
        let read = || -> Result<_, DecodeError> {
            let mut reader = Reader::new(bytes.slice(HEADER_BYTES..));
            let (magic, version) = (reader.u32()?, reader.u32()?);
            let (page_bytes, _flags) = (u64::from(reader.u32()?), reader.u32()?);
            let (root, _sequence, _free) = (reader.u64()?, reader.u64()?, reader.u64()?);
            let (pages, transaction, checksum) = (reader.u64()?, reader.u64()?, reader.u64()?);
            let covered = meta.get(..CHECKED_META_BYTES).unwrap_or_default();
            let is_whole = (magic, version, checksum) == (MAGIC, VERSION, fnv(covered));
            let is_sized = page_bytes.is_power_of_two() && PAGE_BYTES.contains(&page_bytes);
            let bolt = Self { file, page_bytes, pages, root };
            Ok((is_whole && is_sized).then_some((transaction, bolt)))
        };
        Ok(read().unwrap_or_default())
    }

    /// The total size of all pages, in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.pages.saturating_mul(self.page_bytes)
    }

    /// The name and the pairs of each bucket, sorted by name.
    ///
    /// # Errors
    /// When the file is damaged, or cannot be read.
    pub fn buckets(&'a self) -> Result<Vec<(Bytes, Items<'a, F>)>, F::Error> {
        let mut buckets = Vec::new();
        let mut root = self.items(Place::Root(self.root));
        while let Some((key, content, offset)) = root.next_item()? {
            let Content::Pair { is_bucket: true, value, offset: at } = content else {
                return Err(Damage { rule: "a key outside of any bucket", offset }.into());
            };
            if buckets.len() == BUCKETS_MAX {
                return Err(Damage { rule: "too many buckets", offset }.into());
            }
            buckets.push((key, self.items(place(value, at)?)));
        }
        Ok(buckets)
    }

    fn items(&'a self, place: Place) -> Items<'a, F> {
        Items { bolt: self, beginning: Some(place), path: Vec::new(), last: None }
    }

    /// Reads a page, including its overflow pages.
    fn page(&self, id: u64) -> Result<Page, F::Error> {
        let offset = id.saturating_mul(self.page_bytes);
        let damage = |rule| Damage { rule, offset };
        if id < 2 || id >= self.pages {
            return Err(damage("a page number beyond the end of the file").into());
        }
        let header = self.file.read(offset, HEADER_BYTES)?;
        let overflow = || -> Result<u64, DecodeError> {
            let mut reader = Reader::new(header.clone());
            let (_id, _kind) = (reader.u64()?, reader.u32()?);
            reader.u32().map(u64::from)
        };
        let overflow = overflow().map_err(|error| damage(error.rule))?;
        let length = overflow.saturating_add(1);
        if length > self.pages.saturating_sub(id) {
            return Err(damage("a page that extends beyond the end of the file").into());
        }
        let length = usize::try_from(length.saturating_mul(self.page_bytes));
        let length = length.map_err(|_| damage("a page that is too large"))?;
        Ok(Page::read(self.file.read(offset, length)?, offset, Some(id))?)
    }
}

/// Parses a bucket's value, which holds either its root page ID or an inline page.
fn place(value: Bytes, offset: u64) -> Result<Place, Damage> {
    const BUCKET_BYTES: usize = 16;
    let root = Reader::new(value.clone()).u64();
    match root {
        Ok(0) if value.len() >= BUCKET_BYTES + HEADER_BYTES => {
            let behind = u64::try_from(BUCKET_BYTES).unwrap_or(0);
            Ok(Place::Inline(value.slice(BUCKET_BYTES..), offset.saturating_add(behind)))
        }
        Ok(root) if root > 0 => Ok(Place::Root(root)),
        _ => Err(Damage { rule: "a truncated bucket header", offset }),
    }
}

impl Page {
    /// Parses a page header. `place` is the expected page ID, or None for an inline page.
    fn read(bytes: Bytes, offset: u64, place: Option<u64>) -> Result<Self, Damage> {
        let damage = |rule| Damage { rule, offset };
        let mut reader = Reader::new(bytes.clone());
        let (id, flags) = (reader.u64(), reader.u32());
        let (Ok(id), Ok(flags)) = (id, flags) else {
            return Err(damage("a truncated page header"));
        };
        let (found, count) = (flags & 0xFFFF, flags >> 16);
        if place.is_some_and(|place| place != id) {
            return Err(damage("a page with the wrong page number"));
        }
        let is_leaf = found == u32::from(kind::LEAF);
        let is_branch = found == u32::from(kind::BRANCH) && place.is_some();
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        if !is_leaf && !is_branch {
            return Err(damage("a page that is neither a branch nor a leaf"));
        }
        if is_branch && count == 0 {
            return Err(damage("a branch page without children"));
        }
        Ok(Self { bytes, offset, is_leaf, count, next: 0 })
    }

    /// The next item and the file offset of its element. None after the last item.
    fn next(&mut self) -> Result<Option<(Item, u64)>, Damage> {
        if self.next >= self.count {
            return Ok(None);
        }
        let at = self.next.saturating_mul(ELEMENT_BYTES).saturating_add(HEADER_BYTES);
        self.next = self.next.saturating_add(1);
        let offset = self.offset.saturating_add(u64::try_from(at).unwrap_or(u64::MAX));
        let item = self.item(at);
        item.map(|item| Some((item, offset))).map_err(|rule| Damage { rule, offset })
    }

    fn item(&self, at: usize) -> Result<Item, &'static str> {
        let element = self.slice(at, ELEMENT_BYTES)?;
        let mut reader = Reader::new(element);
        let mut number = || reader.u32().map_err(|error| error.rule);
        let (first, second, third, fourth) = (number()?, number()?, number()?, number()?);
        let size = |number: u32| usize::try_from(number).unwrap_or(usize::MAX);
        if !self.is_leaf {
            let key = self.slice(at.saturating_add(size(first)), size(second))?;
            let child = u64::from(fourth) << 32 | u64::from(third);
            return Ok(Item { key, content: Content::Child(child) });
        }
        let start = at.saturating_add(size(second));
        let behind = start.saturating_add(size(third));
        let key = self.slice(start, size(third))?;
        let value = self.slice(behind, size(fourth))?;
        let offset = self.offset.saturating_add(u64::try_from(behind).unwrap_or(u64::MAX));
        let is_bucket = first & IS_BUCKET != 0;
        Ok(Item { key, content: Content::Pair { is_bucket, value, offset } })
    }

    fn slice(&self, start: usize, length: usize) -> Result<Bytes, &'static str> {
        let end = start.saturating_add(length);
        if end > self.bytes.len() {
            return Err("an item that lies outside of its page");
        }
        Ok(self.bytes.slice(start..end))
    }
}

impl<F: File> Items<'_, F> {
    /// The next pair, or None after the last one. The pair shares the memory of its page.
    ///
    /// # Errors
    /// When the file is damaged, or cannot be read.
    pub fn next_pair(&mut self) -> Result<Option<(Bytes, Bytes)>, F::Error> {
        match self.next_item()? {
            None => Ok(None),
            Some((key, Content::Pair { is_bucket: false, value, .. }, _)) => Ok(Some((key, value))),
            Some((.., offset)) => Err(Damage { rule: "a nested bucket", offset }.into()),
        }
    }

    /// The file offset of the current page, for error messages.
    #[must_use]
    pub fn offset(&self) -> u64 {
        self.path.last().map_or(0, |page| page.offset)
    }

    fn next_item(&mut self) -> Result<Option<(Bytes, Content, u64)>, F::Error> {
        match self.beginning.take() {
            Some(Place::Root(id)) => self.path.push(self.bolt.page(id)?),
            Some(Place::Inline(bytes, offset)) => {
                self.path.push(Page::read(bytes, offset, None)?);
            }
            None => {}
        }
        while let Some(page) = self.path.last_mut() {
            let Some((Item { key, content }, offset)) = page.next()? else {
                self.path.pop();
                continue;
            };
            let Content::Child(id) = content else {
                if key.is_empty() || self.last.as_ref().is_some_and(|last| *last >= key) {
                    return Err(Damage { rule: "keys that are out of order", offset }.into());
                }
                self.last = Some(key.clone());
                return Ok(Some((key, content, offset)));
            };
            let child = self.bolt.page(id)?;
            if self.path.len() >= DEPTH_MAX {
                return Err(Damage { rule: "a tree that is too deep", offset }.into());
            }
            if child.count == 0 {
                return Err(Damage { rule: "an empty page below a branch", offset }.into());
            }
            self.path.push(child);
        }
        Ok(None)
    }
}
