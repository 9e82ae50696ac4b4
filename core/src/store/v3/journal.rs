//! The history in the form of etcd's database file: one record for each change, in revision order.
//!
//! A journal is a cursor up to a pinned revision, and stores only its position. While a [`Pin`] is held,
//! compaction waits and frees nothing.

use alloc::vec::Vec;

use super::hashing::{put_number, put_revision, put_text};
use super::history::Slot;
use super::records::Detail;
use super::{Authorship, Pin, Record, Store};
use crate::codec::{Write, varint_bytes};

/// One change, as a record of etcd's file.
#[derive(Clone, Copy, Debug)]
pub struct Entry<'a> {
    main: i64,
    /// How many changes its transaction had made before.
    sub: usize,
    /// The version that was put or deleted.
    record: &'a Record,
    is_removal: bool,
    authorship: Authorship,
}

impl Entry<'_> {
    /// The main revision of the change.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.main
    }

    /// When the change was made, and by whom.
    #[must_use]
    pub fn authorship(&self) -> Authorship {
        self.authorship
    }

    /// The record's key: its revision, and whether it is a tombstone.
    #[must_use]
    pub fn key(&self) -> Vec<u8> {
        let mut key = Vec::with_capacity(18);
        put_revision(&mut key, self.main, self.sub);
        if self.is_removal {
            key.put_byte(b't');
        }
        key
    }

    /// The number of bytes that [`Self::put_value`] appends.
    #[must_use]
    pub fn value_bytes(&self) -> usize {
        let key_bytes = self.record.key().len();
        match self.is_removal {
            true => 1 + varint_bytes(key_bytes as u64) + key_bytes,
            false => self.record.message_bytes(Detail::Whole),
        }
    }

    /// Appends the record's value: a `mvccpb.KeyValue`, which has only the key for a tombstone.
    pub fn put_value(&self, out: &mut Vec<u8>) {
        let record = self.record;
        put_text(out, 1, record.key());
        if !self.is_removal {
            put_number(out, 2, record.create_revision());
            put_number(out, 3, record.mod_revision());
            put_number(out, 4, record.version());
            put_text(out, 5, record.value());
            put_number(out, 6, record.lease());
        }
    }
}

/// A cursor over the history, up to a pinned revision.
#[derive(Clone, Debug)]
pub struct Journal {
    /// The next change: its main revision, and its position within that revision.
    next: (i64, usize),
    last: i64,
}

impl Journal {
    /// Creates a cursor over all changes up to the pin.
    #[must_use]
    pub fn of(pin: &Pin) -> Self {
        Self { next: (0, 0), last: pin.revision }
    }

    /// Passes entries to `take` until it returns false or the budget `visits` runs out. Returns true at the
    /// end of the journal.
    pub fn advance(
        &mut self,
        store: &Store,
        visits: &mut usize,
        mut take: impl FnMut(Entry<'_>) -> bool,
    ) -> bool {
        let history = &store.content.history;
        while let Some(main) = history.next_revision(self.next.0).filter(|main| *main <= self.last)
        {
            if main != self.next.0 {
                self.next = (main, 0);
            }
            for (_, before, slot) in history.changes_of(main) {
                let changes = match slot {
                    Slot::Put(_) => 1,
                    Slot::Removal(removed) => removed.ended.len(),
                };
                for at in self.next.1.saturating_sub(before).min(changes)..changes {
                    if *visits == 0 {
                        return false;
                    }
                    *visits -= 1;
                    let sub = before + at;
                    self.next.1 = sub + 1;
                    let placeholder;
                    let (record, is_removal, authorship) = match slot {
                        Slot::Put(record) if !record.is_real() => continue,
                        Slot::Put(record) => (record, false, record.authorship()),
                        Slot::Removal(removed) if removed.ended.is_packed() => {
                            placeholder = Record::placeholder(main - 1, removed.ended.key(at));
                            (&placeholder, true, removed.authorship)
                        }
                        Slot::Removal(removed) => {
                            (removed.ended.record(at), true, removed.authorship)
                        }
                    };
                    if !take(Entry { main, sub, record, is_removal, authorship }) {
                        return false;
                    }
                }
            }
            self.next = (main + 1, 0);
            *visits = visits.saturating_sub(1);
        }
        true
    }
}
