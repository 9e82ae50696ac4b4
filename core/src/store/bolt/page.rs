//! The layout of a bbolt page, and the buffer that pages are written to.

use alloc::vec::Vec;

use crate::codec::Write;

/// The page size. A larger item continues in overflow pages directly after its page.
pub const PAGE_BYTES: usize = 4096;
/// The size of a page header.
pub(super) const HEADER_BYTES: usize = 16;
/// The size of an element, which describes one item. A page's elements precede its keys and values.
pub(super) const ELEMENT_BYTES: usize = 16;

/// The used part of a meta page, including the page header.
pub(super) const META_BYTES: u64 = 80;
/// The number of bytes after the page header that the meta checksum covers.
pub(super) const CHECKED_META_BYTES: usize = 56;

pub(super) const MAGIC: u32 = 0xED0C_DAED;
pub(super) const VERSION: u32 = 2;
/// Says that no freelist is stored. bbolt then treats every unreachable page as free.
const NO_FREE_LIST: u64 = u64::MAX;

/// Page types, as stored in the header's flags.
pub(super) mod kind {
    pub(in crate::store) const BRANCH: u16 = 1;
    pub(in crate::store) const LEAF: u16 = 2;
    pub(in crate::store) const META: u16 = 4;
}

/// Collects the pages that follow a file's two meta pages, and assigns their IDs.
#[derive(Debug)]
pub struct Pages {
    next: u64,
    /// The buffered output. None if pages are only counted.
    out: Option<Vec<u8>>,
}

impl Pages {
    /// Counts pages without producing their bytes.
    #[must_use]
    pub fn counted() -> Self {
        Self { next: 2, out: None }
    }

    /// Buffers the pages' bytes until `take` is called.
    #[must_use]
    pub fn written() -> Self {
        Self { next: 2, out: Some(Vec::new()) }
    }

    /// How many pages the file has by now.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.next
    }

    /// Whether the pages' bytes are produced, rather than only counted.
    pub(super) fn are_written(&self) -> bool {
        self.out.is_some()
    }

    /// How many bytes wait to be taken.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.out.as_ref().map_or(0, Vec::len)
    }

    /// Takes what was written.
    pub fn take(&mut self) -> Vec<u8> {
        self.out.as_mut().map(core::mem::take).unwrap_or_default()
    }

    /// Appends a page and returns its ID. `bytes` includes the header.
    pub(super) fn put(
        &mut self,
        kind: u16,
        items: usize,
        bytes: usize,
        content: impl FnOnce(&mut Vec<u8>),
    ) -> u64 {
        let (id, pages) = (self.next, bytes.div_ceil(PAGE_BYTES));
        self.next += pages as u64;
        if let Some(out) = &mut self.out {
            let start = out.len();
            out.reserve(pages * PAGE_BYTES);
            put_header(out, id, kind, items, pages - 1);
            content(out);
            assert!(out.len() - start == bytes, "a page is as long as it was said to be");
            out.resize(start + pages * PAGE_BYTES, 0);
        }
        id
    }
}

pub(super) fn put_header(out: &mut Vec<u8>, id: u64, kind: u16, items: usize, overflow: usize) {
    let items = u16::try_from(items).expect("a page is closed before it has so many items");
    let overflow = u32::try_from(overflow).expect("an item is smaller than an entry");
    out.put_u64(id);
    out.put_bytes(&kind.to_le_bytes());
    out.put_bytes(&items.to_le_bytes());
    out.put_u32(overflow);
}

/// Encodes meta page 0 or 1. Both name the same root. Page 0 has the higher transaction ID, so bbolt uses
/// that one.
#[must_use]
pub fn meta(id: u64, root: u64, pages: u64) -> Vec<u8> {
    let mut out = Vec::with_capacity(PAGE_BYTES);
    put_header(&mut out, id, kind::META, 0, 0);
    out.put_u32(MAGIC);
    out.put_u32(VERSION);
    out.put_u32(u32::try_from(PAGE_BYTES).expect("a page is short"));
    out.put_u32(0);
    out.put_u64(root);
    out.put_u64(0);
    out.put_u64(NO_FREE_LIST);
    out.put_u64(pages);
    out.put_u64(2 - id);
    let checksum = fnv(&out[HEADER_BYTES..]);
    out.put_u64(checksum);
    out.resize(PAGE_BYTES, 0);
    out
}

/// FNV-1a.
pub(super) fn fnv(bytes: &[u8]) -> u64 {
    const START: u64 = 0xCBF2_9CE4_8422_2325;
    const PRIME: u64 = 0x0000_0100_0000_01B3;
    bytes.iter().fold(START, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(PRIME))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected bytes are those of a meta page that bbolt accepts.
    #[test]
    fn a_meta_page_is_the_one_that_bbolt_expects() {
        let expected = [
            0xED, 0xDA, 0x0C, 0xED, 2, 0, 0, 0, 0, 0x10, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0,
            0, 0, 0, 0, 0, 0, 0, 0, 255, 255, 255, 255, 255, 255, 255, 255, 3, 0, 0, 0, 0, 0, 0, 0,
            2, 0, 0, 0, 0, 0, 0, 0, 0x40, 0x67, 0xAF, 0x04, 0xA0, 0xB1, 0x68, 0xE3,
        ];
        assert_eq!(meta(0, 2, 3)[HEADER_BYTES..][..64], expected);
    }
}
