//! Records which revisions and sub-revisions have a change, to verify that a checkpoint holds a valid history
//! without loading it.
//!
//! Nearly every change is a put and the first of its revision, and takes one bit in a bitmap. The others go
//! into a map.
//!
//! A *place* is a main revision and a sub-revision. A *removal* is one operation that deletes keys.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;

use super::Revision;
use crate::codec::DecodeError;

/// Main revisions in one page: two bits for each.
const PAGE_REVISIONS: usize = 4096;
const WORD_BITS: usize = 64;

type Bits = [u64; PAGE_REVISIONS / WORD_BITS];

#[derive(Debug)]
struct Page {
    /// The revision has a change.
    any: Bits,
    /// Its first operation was a put.
    puts: Bits,
}

/// One bit for each of 32 consecutive operations of a transaction.
#[derive(Debug, Default)]
struct Operations {
    any: u32,
    removals: u32,
}

/// Counts changes, in any order.
///
/// # Invariants
/// - `revisions` is the number of bits in all `any` that belong to revisions above
///   `compact_revision`. Below it there may be holes.
#[derive(Debug)]
pub(in crate::store) struct Census {
    compact_revision: i64,
    pages: BTreeMap<i64, Box<Page>>,
    /// Removals, and puts that are not the first operation of their revision. Up to 32 consecutive operations
    /// of a transaction share an entry.
    others: BTreeMap<Revision, Operations>,
    revisions: i64,
}

impl Census {
    /// Creates an empty census for a store that was compacted to this revision.
    pub(super) fn new(compact_revision: i64) -> Self {
        let (pages, others) = (BTreeMap::new(), BTreeMap::new());
        // Revision 1 is that of an empty store, so no change is expected for it.
        Self { compact_revision: compact_revision.max(1), pages, others, revisions: 0 }
    }

    /// Records a change, and fails if its place is taken. The tombstones of one removal share a place.
    pub(super) fn count(
        &mut self,
        place: Revision,
        is_tombstone: bool,
    ) -> Result<(), &'static str> {
        const PAGE: i64 = PAGE_REVISIONS as i64;
        let at = usize::try_from(place.main.rem_euclid(PAGE)).expect("below a page's length");
        let new = || Box::new(Page { any: [0; _], puts: [0; _] });
        let page = self.pages.entry(place.main.div_euclid(PAGE)).or_insert_with(new);
        let is_new = set(&mut page.any, at);
        self.revisions += i64::from(is_new && place.main > self.compact_revision);
        let is_first_put = place.sub == 0 && !is_tombstone;
        let group = Revision { sub: place.sub / u32::BITS, ..place };
        let bit = 1_u32 << (place.sub % u32::BITS);
        let known = self.others.get(&group).filter(|it| it.any & bit != 0);
        let is_taken = match known {
            Some(known) => known.removals & bit == 0 || !is_tombstone,
            None if is_first_put => !set(&mut page.puts, at),
            None => place.sub == 0 && is_set(&page.puts, at),
        };
        if is_taken {
            return Err("two changes have the same revision and sub-revision");
        }
        if !is_first_put {
            let operations = self.others.entry(group).or_default();
            operations.any |= bit;
            operations.removals |= if is_tombstone { bit } else { 0 };
        }
        Ok(())
    }

    /// Frees up to `places` entries. Returns whether none is left.
    pub(in crate::store) fn dismantle(&mut self, places: usize) -> bool {
        let mut places = 0..places;
        places.all(|_| self.others.pop_first().is_some() || self.pages.pop_first().is_some());
        self.others.is_empty() && self.pages.is_empty()
    }

    /// Checks that each revision up to this one has a change.
    pub(super) fn finish(&self, revision: i64) -> Result<(), DecodeError> {
        if self.revisions == revision - self.compact_revision {
            return Ok(());
        }
        Err(DecodeError { rule: "a revision in the history has no changes", offset: 0 })
    }
}

fn is_set(bits: &Bits, at: usize) -> bool {
    bits[at / WORD_BITS] & (1 << (at % WORD_BITS)) != 0
}

/// Sets a bit; whether it was not set before.
fn set(bits: &mut Bits, at: usize) -> bool {
    let was_set = is_set(bits, at);
    bits[at / WORD_BITS] |= 1 << (at % WORD_BITS);
    !was_set
}
