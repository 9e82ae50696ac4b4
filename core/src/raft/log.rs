//! The Raft log: its base, its newest entries in memory (the tail), and the replacement of entries that
//! conflict with a leader's.
//!
//! ```text
//!   base            before                         last
//!    |  only on disk  |  tail, in memory             |
//!    5  6  7  8  9   10  11  12  13  14  15  16  17  18
//! ```
//!
//! After compaction, the entries up to the new base are evicted a few at a time. There may be hundreds
//! of thousands, and freeing them at once would stall the event loop.
//!
//! [`Writes`](super::writes::Writes) tracks which entries are durable.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::{Entry, EntryKind, Index, Position, Term};

/// The memory that an entry uses in addition to its payload.
const ENTRY_OVERHEAD_BYTES: usize = 64;
/// How many unneeded entries one `evict` call frees. It is above one so that eviction outpaces new
/// entries.
const SURPLUS_ENTRIES: usize = 4;

/// The size with which an entry counts toward byte limits.
pub(super) fn entry_bytes(entry: &Entry) -> usize {
    entry.payload.len() + ENTRY_OVERHEAD_BYTES
}

/// The in-memory part of the Raft log.
///
/// # Invariants
/// - The tail holds `before + 1 ..= last`, without gaps.
/// - Terms never decrease along the log.
/// - Only applied entries leave the tail from the front, only uncommitted ones from the back.
/// - `changes` holds the indexes of all configuration entries that are not applied, ascending.
#[derive(Debug)]
pub(super) struct Log {
    base: Position,
    before: Index,
    before_term: Option<Term>,
    tail: VecDeque<Entry>,
    tail_bytes: usize,
    changes: VecDeque<Index>,
}

impl Log {
    /// The log as recovery found it; `tail` ends at `last`.
    pub(super) fn new(base: Position, tail: Vec<Entry>, last: Position, applied: Index) -> Self {
        let before = tail.first().map_or(last.index, |first| first.index.previous());
        assert!(base.index <= before, "the log begins behind its base");
        assert!(before <= applied, "what is not applied is in memory");
        let before_term = match tail.first() {
            None => Some(last.term),
            Some(_) if before == base.index => Some(base.term),
            Some(_) => None,
        };
        let mut log = Self {
            base,
            before,
            before_term,
            tail: VecDeque::with_capacity(tail.len()),
            tail_bytes: 0,
            changes: VecDeque::new(),
        };
        tail.into_iter().for_each(|entry| log.push(entry));
        assert!(log.last() == last, "the tail reaches to the last entry");
        log.applied(applied);
        log
    }

    /// The position just before the log's first entry.
    pub(super) fn base(&self) -> Position {
        self.base
    }

    /// All entries after this index are in memory.
    pub(super) fn before(&self) -> Index {
        self.before
    }

    /// The last entry, or the base of an empty log.
    pub(super) fn last(&self) -> Position {
        match self.tail.back() {
            Some(entry) => Position { term: entry.term, index: entry.index },
            None => {
                let term = self.before_term.unwrap_or(self.base.term);
                Position { term, index: self.before }
            }
        }
    }

    /// The bytes of the tail.
    pub(super) fn tail_bytes(&self) -> usize {
        self.tail_bytes
    }

    /// The first configuration entry that is not applied.
    pub(super) fn first_change(&self) -> Option<Index> {
        self.changes.front().copied()
    }

    /// An entry of the tail.
    pub(super) fn entry(&self, index: Index) -> Option<&Entry> {
        self.tail.get(self.place(index)?)
    }

    /// The term of an entry, where it is known without the disk.
    pub(super) fn term(&self, index: Index) -> Option<Term> {
        if index == self.base.index {
            Some(self.base.term)
        } else if index == self.before {
            self.before_term
        } else {
            self.entry(index).map(|entry| entry.term)
        }
    }

    /// Returns the tail's entries starting at `from`, up to `bytes_max`, and their size. The first
    /// entry is included even if it exceeds the limit.
    pub(super) fn slice(&self, from: Index, bytes_max: usize) -> (Vec<Entry>, usize) {
        let Some(place) = self.place(from).filter(|&place| place < self.tail.len()) else {
            return (Vec::new(), 0);
        };
        let mut bytes = 0;
        let mut count = 0;
        for entry in self.tail.range(place..) {
            let more = bytes + entry_bytes(entry);
            if count > 0 && more > bytes_max {
                break;
            }
            bytes = more;
            count += 1;
        }
        (self.tail.range(place..place + count).cloned().collect(), bytes)
    }

    /// All entries of the tail after `index`.
    pub(super) fn entries_behind(&self, index: Index) -> impl Iterator<Item = &Entry> {
        let place = self.place(index.next()).unwrap_or(0).min(self.tail.len());
        self.tail.range(place..)
    }

    /// The last index at which a log with the entry `(index, term)` may match this one: the highest up
    /// to `index` whose term is at most `term`. The logs are known to match up to `floor`.
    ///
    /// It skips a whole term of conflicting entries at once (Raft paper, end of 5.3).
    pub(super) fn agreement(&self, index: Index, term: Term, floor: Index) -> Index {
        let bounded = index.min(self.last().index);
        if bounded <= self.before {
            return bounded.max(floor);
        }
        let agrees = |entry: &Entry| entry.index <= bounded && entry.term <= term;
        let count = self.tail.partition_point(agrees);
        let places = u64::try_from(count).expect("a count of entries fits 64 bits");
        Index(self.before.0 + places).max(floor)
    }

    /// Whether this log has another entry at the same index. Up to `trusted`, equal terms prove that the
    /// entries are equal (Raft paper, 5.3). Later ones are compared in full.
    fn conflicts_with(&self, entry: &Entry, trusted: Index) -> bool {
        self.term(entry.index).is_some_and(|term| term != entry.term)
            || entry.index > trusted && self.entry(entry.index).is_some_and(|own| own != entry)
    }

    /// The first index at which an append's `prev` or `entries` conflicts with this log.
    pub(super) fn first_conflict(
        &self,
        prev: Position,
        entries: &[Entry],
        trusted: Index,
    ) -> Option<Index> {
        if self.term(prev.index).is_some_and(|term| term != prev.term) {
            return Some(prev.index);
        }
        entries.iter().find(|entry| self.conflicts_with(entry, trusted)).map(|entry| entry.index)
    }

    /// Appends an entry.
    pub(super) fn push(&mut self, entry: Entry) {
        let last = self.last();
        assert!(entry.index == last.index.next(), "the log has no gaps");
        assert!(entry.term >= last.term || self.before_term.is_none(), "terms never decrease");
        self.tail_bytes += entry_bytes(&entry);
        if entry.kind == EntryKind::Configuration {
            self.changes.push_back(entry.index);
        }
        self.tail.push_back(entry);
    }

    /// Merges a leader's entries, which follow an entry that is known to match.
    ///
    /// An existing entry that conflicts with one of them is removed, along with all later ones (Raft paper,
    /// 5.3). If the log was truncated, returns the last index that was kept.
    pub(super) fn merge(
        &mut self,
        entries: Vec<Entry>,
        committed: Index,
        trusted: Index,
    ) -> Option<Index> {
        let mut kept = None;
        for entry in entries {
            match self.term(entry.index) {
                Some(_) if !self.conflicts_with(&entry, trusted) => {}
                Some(_) => {
                    assert!(entry.index > committed, "committed entries are never replaced");
                    assert!(kept.is_none(), "entries behind a conflict are new");
                    kept = Some(entry.index.previous());
                    self.truncate(entry.index.previous());
                    self.push(entry);
                }
                None => self.push(entry),
            }
        }
        kept
    }

    fn truncate(&mut self, last: Index) {
        assert!(last >= self.before, "only entries in memory are removed");
        while self.tail.back().is_some_and(|entry| entry.index > last) {
            let removed = self.tail.pop_back().expect("the loop saw it");
            self.tail_bytes -= entry_bytes(&removed);
        }
        while self.changes.back().is_some_and(|&change| change > last) {
            self.changes.pop_back();
        }
    }

    /// Marks the configuration changes up to `index` as applied.
    pub(super) fn applied(&mut self, index: Index) {
        while self.changes.front().is_some_and(|&change| change <= index) {
            self.changes.pop_front();
        }
    }

    /// Evicts the oldest entries until the tail fits in `bytes_max`. Entries after `keep_behind` always
    /// stay.
    ///
    /// Also evicts a few entries that no follower needs: those up to the base or up to `unwanted`.
    pub(super) fn evict(&mut self, bytes_max: usize, keep_behind: Index, unwanted: Index) {
        let wanted_behind = unwanted.max(self.base.index);
        let mut surplus = SURPLUS_ENTRIES;
        while self.before < keep_behind {
            if self.tail_bytes <= bytes_max {
                if self.before >= wanted_behind || surplus == 0 {
                    return;
                }
                surplus -= 1;
            }
            let Some(evicted) = self.tail.pop_front() else { return };
            self.tail_bytes -= entry_bytes(&evicted);
            self.before = evicted.index;
            self.before_term = Some(evicted.term);
        }
    }

    /// Advances the base. `evict` frees the compacted entries later.
    pub(super) fn compact(&mut self, base: Position) {
        assert!(base.index >= self.base.index, "the base never goes back");
        assert!(base.index <= self.last().index, "the base is an entry of the log");
        assert!(self.term(base.index).is_none_or(|term| term == base.term), "and has its term");
        self.base = base;
    }

    /// Discards all entries and restarts the log after `base`, when a snapshot is installed.
    pub(super) fn reset(&mut self, base: Position) {
        self.base = base;
        self.before = base.index;
        self.before_term = Some(base.term);
        self.tail.clear();
        self.tail_bytes = 0;
        self.changes.clear();
    }

    /// Panics if an invariant is broken.
    pub(super) fn check(&self) {
        assert!(self.base.index <= self.last().index, "the base is an entry of the log");
        let mut previous =
            Position { term: self.before_term.unwrap_or_default(), index: self.before };
        let mut bytes = 0;
        for entry in &self.tail {
            assert!(entry.index == previous.index.next(), "the log has no gaps");
            assert!(entry.term >= previous.term, "terms never decrease");
            previous = Position { term: entry.term, index: entry.index };
            bytes += entry_bytes(entry);
        }
        assert!(bytes == self.tail_bytes, "the tail's bytes are counted");
        assert!(self.changes.iter().is_sorted(), "changes are in order");
        assert!(
            self.changes.iter().all(|&change| {
                self.entry(change).is_some_and(|entry| entry.kind == EntryKind::Configuration)
            }),
            "changes are configuration entries in memory"
        );
    }

    fn place(&self, index: Index) -> Option<usize> {
        let behind = index.0.checked_sub(self.before.0)?.checked_sub(1)?;
        usize::try_from(behind).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    #[test]
    fn an_untrusted_entry_is_replaced_if_only_its_payload_differs() {
        let entry = |index, payload: &'static str| {
            Entry::new(Term(2), Index(index), EntryKind::Command, Bytes::from(payload))
        };
        let theirs = [entry(1, "same"), entry(2, "theirs")];
        for (trusted, conflict, last) in [(3, None, 3), (0, Some(Index(2)), 2)] {
            let mut log = Log::new(Position::default(), Vec::new(), Position::default(), Index(0));
            for own in [entry(1, "same"), entry(2, "own"), entry(3, "own")] {
                log.push(own);
            }
            assert_eq!(log.first_conflict(Position::default(), &theirs, Index(trusted)), conflict);
            let kept = log.merge(theirs.to_vec(), Index(0), Index(trusted));
            assert_eq!((kept, log.last().index), (conflict.map(Index::previous), Index(last)));
            assert_eq!(log.entry(Index(2)) == Some(&theirs[1]), conflict.is_some());
        }
    }

    /// Freeing all entries of a checkpoint at once takes tens of milliseconds if there are many.
    #[test]
    fn entries_before_the_base_leave_memory_little_by_little() {
        let mut log = Log::new(Position::default(), Vec::new(), Position::default(), Index(0));
        let entry = |index| Entry::new(Term(1), Index(index), EntryKind::Empty, Bytes::new());
        (1..=100).for_each(|index| log.push(entry(index)));
        log.compact(Position { term: Term(1), index: Index(90) });
        let mut steps = 0;
        while log.before() < Index(90) {
            let before = log.before().0;
            log.evict(usize::MAX, Index(95), Index(0));
            assert!((1..=SURPLUS_ENTRIES as u64).contains(&(log.before().0 - before)));
            log.check();
            steps += 1;
        }
        assert!(steps > 20);
        log.evict(usize::MAX, Index(95), Index(0));
        assert_eq!((log.before(), log.last().index), (Index(90), Index(100)));
        for before in [94, 95, 95] {
            log.evict(usize::MAX, Index(95), Index(100));
            assert_eq!(log.before(), Index(before), "alone, it keeps only what is not applied");
        }
    }
}
