//! Replays WAL records into a Raft log. It resolves overwritten entries, releases entries to the caller
//! once they are known to be committed, and holds back the rest.
//!
//! A released entry is never retracted. It was committed, so a record that overwrites it is corrupt.

#![deny(clippy::indexing_slicing, clippy::expect_used, clippy::panic)]
#![deny(clippy::arithmetic_side_effects, clippy::as_conversions)]

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::error::{GAP_AFTER_SNAPSHOT, RESET_WITHOUT_SNAPSHOT};
use super::record::{NUMBER_MAX, RecordHeader};
use crate::raft::{Entry, HardState, Index, Position, Term};

/// The log, read from its first record on.
///
/// # Invariants
/// - `held` follows `released` or the checkpoint without a gap, and ends at `last` if not empty.
/// - `released <= committed <= last`, each in the log's own indexes.
#[derive(Debug)]
pub(super) struct Replay {
    checkpoint: Position,
    hard_state: HardState,
    base: Position,
    /// Entries up to and including this index precede the start of the log.
    floor: Index,
    last: Position,
    /// The newest entry that was ever read, overwritten or not.
    newest: Position,
    /// The term of the log's entry at the checkpoint's index.
    checkpoint_term: Option<Term>,
    committed: Index,
    released: Index,
    held: VecDeque<Entry>,
    begun: bool,
}

/// The end of the log.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct End {
    pub(super) hard_state: HardState,
    /// The snapshot position to which the log was last reset.
    pub(super) base: Position,
    pub(super) last: Position,
    /// The most up-to-date entry in any replayed record, even if overwritten. At least the checkpoint's.
    pub(super) newest: Position,
    pub(super) commit_index: Index,
    /// The entries after `commit_index`.
    pub(super) uncommitted: Vec<Entry>,
    /// The log ends before the checkpoint or conflicts with it, so its entries are discarded.
    pub(super) void: bool,
}

impl Replay {
    /// Replays on top of the newest checkpoint (a Raft snapshot on disk).
    pub(super) fn new(checkpoint: Position) -> Self {
        Self {
            checkpoint,
            hard_state: HardState::default(),
            base: Position::default(),
            floor: Index(0),
            last: Position::default(),
            newest: checkpoint,
            checkpoint_term: None,
            committed: Index(0),
            released: checkpoint.index,
            held: VecDeque::new(),
            begun: false,
        }
    }

    /// Replays the next record. An error names the failed check.
    pub(super) fn accept(
        &mut self,
        header: &RecordHeader,
        entries: Vec<Entry>,
    ) -> Result<(), &'static str> {
        self.begin(header)?;
        self.vote(header.hard_state)?;
        if header.reset {
            self.reset(header.base)?;
        } else if header.base != self.base {
            return Err("the first index of the log changed without a reset");
        }
        if header.previous_index > self.last.index {
            return Err("entries are missing before a record");
        }
        if !entries.is_empty() {
            self.overwrite(header.previous_index)?;
        }
        for entry in entries {
            self.push(entry)?;
        }
        if self.last.index.0 > NUMBER_MAX {
            return Err("an index is out of range");
        }
        if self.last.term > header.hard_state.term {
            return Err("an entry's term is above the member's term");
        }
        self.committed = self.committed.max(header.commit_index.min(self.last.index));
        Ok(())
    }

    /// The first record tells where the log begins.
    fn begin(&mut self, header: &RecordHeader) -> Result<(), &'static str> {
        if self.begun {
            return Ok(());
        }
        self.begun = true;
        if header.previous_index < header.base.index {
            return Err("a record is below the first index of the log");
        }
        self.base = header.base;
        self.floor = header.previous_index;
        self.last.index = header.previous_index;
        if self.last.index == header.base.index {
            self.last.term = header.base.term;
        }
        if self.checkpoint.index == header.base.index {
            self.checkpoint_term = Some(header.base.term);
        }
        Ok(())
    }

    /// Checks that the term never decreases, and that a vote never changes within a term (Raft paper,
    /// figure 2).
    fn vote(&mut self, next: HardState) -> Result<(), &'static str> {
        let present = self.hard_state;
        if next.term < present.term {
            return Err("the term decreases");
        }
        if next.term.0 > NUMBER_MAX {
            return Err("a term is out of range");
        }
        let changed = present.vote.is_some() && present.vote != next.vote;
        if next.term == present.term && changed {
            return Err("the vote changes within a term");
        }
        self.hard_state = next;
        Ok(())
    }

    fn reset(&mut self, base: Position) -> Result<(), &'static str> {
        if self.checkpoint.index < base.index {
            return Err(RESET_WITHOUT_SNAPSHOT);
        }
        if self.released > self.checkpoint.index {
            return Err("the log was reset below a committed entry");
        }
        self.held.clear();
        self.base = base;
        self.last = base;
        self.floor = base.index;
        self.committed = base.index;
        self.checkpoint_term = (self.checkpoint.index == base.index).then_some(base.term);
        Ok(())
    }

    /// Truncates the log after `index`.
    fn overwrite(&mut self, index: Index) -> Result<(), &'static str> {
        if index < self.base.index {
            return Err("a record overwrites a compacted entry");
        }
        if index >= self.last.index {
            return Ok(());
        }
        if index < self.committed {
            return Err("a record overwrites a committed entry");
        }
        while self.held.back().is_some_and(|entry| entry.index > index) {
            self.held.pop_back();
        }
        if index < self.checkpoint.index {
            self.checkpoint_term = None;
        }
        self.floor = self.floor.min(index);
        let term = self.held.back().map_or(Term(0), |entry| entry.term);
        self.last = Position { term, index };
        Ok(())
    }

    fn push(&mut self, entry: Entry) -> Result<(), &'static str> {
        if entry.term < self.last.term {
            return Err("the terms of the entries decrease");
        }
        self.last = Position { term: entry.term, index: entry.index };
        self.newest = self.newest.max(self.last);
        if entry.index == self.checkpoint.index {
            self.checkpoint_term = Some(entry.term);
        }
        if entry.index > self.checkpoint.index {
            self.held.push_back(entry);
        }
        Ok(())
    }

    /// Whether the log matches the checkpoint's last entry. A log that starts right after that index is
    /// assumed to match, because only committed, checkpointed entries are purged.
    fn is_joined(&self) -> bool {
        let term_agrees = self.checkpoint_term.is_none_or(|term| term == self.checkpoint.term);
        let at_floor = self.floor == self.checkpoint.index;
        term_agrees && (at_floor || self.checkpoint_term.is_some())
    }

    /// Entries that are known to be committed and were not released before, in order.
    pub(super) fn release(&mut self) -> Result<Vec<Entry>, &'static str> {
        if self.committed <= self.released || self.floor > self.checkpoint.index {
            return Ok(Vec::new());
        }
        if !self.is_joined() {
            return Err("the committed log conflicts with the snapshot");
        }
        let count = self.held.partition_point(|entry| entry.index <= self.committed);
        self.released = self.committed;
        Ok(self.held.drain(..count).collect())
    }

    /// The log has no more records. Everything committed must have been released.
    pub(super) fn end(self) -> Result<End, &'static str> {
        if self.begun && self.floor > self.checkpoint.index {
            return Err(GAP_AFTER_SNAPSHOT);
        }
        let void = self.last.index < self.checkpoint.index || !self.is_joined();
        // If the log starts right after the checkpoint and has no entries, only the checkpoint knows the term
        // of the last index.
        let at_checkpoint = self.last.index == self.checkpoint.index;
        let end = End {
            hard_state: self.hard_state,
            base: self.base,
            last: if at_checkpoint { self.checkpoint } else { self.last },
            newest: self.newest,
            commit_index: self.committed.max(self.checkpoint.index),
            uncommitted: self.held.into(),
            void,
        };
        if !void {
            return Ok(end);
        }
        // A received snapshot may become durable before its term does. Adopting that term without a
        // vote is safe, because a vote is sent only once it is durable.
        let hard_state = if self.hard_state.term < self.checkpoint.term {
            HardState { term: self.checkpoint.term, vote: None }
        } else {
            self.hard_state
        };
        let (base, last) = (self.checkpoint, self.checkpoint);
        Ok(End { hard_state, base, last, uncommitted: Vec::new(), ..end })
    }
}
