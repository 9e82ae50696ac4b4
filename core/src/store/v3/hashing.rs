//! etcd's `HashKV`, by which members compare their histories, computed in slices.
//!
//! It is a checksum over the records that etcd's database file would hold for this history: the revision and
//! key-value pair of each change. From compacted revisions, only versions that are still readable count.

use alloc::vec::Vec;
use core::fmt;

use crc32c::{crc32c, crc32c_append};

use super::content::Content;
use super::hashed::Hashed;
use super::history::Slot;
use super::{Record, Revision, crc};
use crate::codec::Write;

/// Hashing this many bytes takes about as long as looking up one key.
const BYTES_PER_KEY: usize = 256;

/// A hash under way.
pub(super) struct Hashing {
    revision: i64,
    compact_revision: i64,
    /// The next change: its main revision, and its position within that revision.
    next: (i64, usize),
    digest: u32,
    /// The result goes to [`Remembered`](super::hashed::Remembered), and no client waits for it.
    pub(super) is_remembered: bool,
}

impl fmt::Debug for Hashing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Hashing({} of {}, at {:?})", self.revision, self.compact_revision, self.next)
    }
}

impl Hashing {
    /// Starts hashing up to `revision`, for a store that is compacted to `compact_revision`.
    pub(super) fn new(revision: i64, compact_revision: i64, is_remembered: bool) -> Self {
        let digest = crc32c(b"key");
        Self { revision, compact_revision, next: (0, 0), digest, is_remembered }
    }

    /// Whether it reads versions that a compaction to this revision would free.
    pub(super) fn needs_what_goes_at(&self, compact_revision: i64) -> bool {
        self.compact_revision < compact_revision
    }

    /// Hashes about `keys` more changes at most. Returns whether it has finished.
    pub(super) fn advance(&mut self, content: &Content, keys: &mut usize) -> bool {
        let (mut bytes, mut buffer) = (0, Vec::new());
        while let Some(main) =
            content.history.next_revision(self.next.0).filter(|main| *main <= self.revision)
        {
            if main != self.next.0 {
                self.next = (main, 0);
            }
            for (place, before, slot) in content.history.changes_of(main) {
                let changes = match slot {
                    Slot::Put(_) => 1,
                    Slot::Removal(removed) => removed.ended.len(),
                };
                let first = self.next.1.saturating_sub(before).min(changes);
                for at in first..changes {
                    if *keys == 0 {
                        return false;
                    }
                    buffer.clear();
                    match slot {
                        Slot::Put(record) if self.counts(place, record, content) => {
                            put_revision(&mut buffer, main, before);
                            bytes += self.put_record(&mut buffer, record);
                        }
                        Slot::Removal(removed) if main > self.compact_revision => {
                            put_tombstone(&mut buffer, main, before + at, removed.ended.key(at));
                        }
                        _ => {}
                    }
                    self.digest = crc32c_append(self.digest, &buffer);
                    self.next.1 = before + at + 1;
                    bytes += buffer.len();
                    *keys = keys.saturating_sub(1 + bytes / BYTES_PER_KEY);
                    bytes %= BYTES_PER_KEY;
                }
            }
            self.next = (main + 1, 0);
            *keys = keys.saturating_sub(1);
        }
        true
    }

    /// Appends a record to `pending`, the buffer of bytes that are not hashed yet.
    ///
    /// A large value is not buffered: `pending` and then the value are hashed at once. Returns how many bytes
    /// of such a value had to be read.
    fn put_record(&mut self, pending: &mut Vec<u8>, record: &Record) -> usize {
        put_text(pending, 1, record.key());
        put_number(pending, 2, record.create_revision());
        put_number(pending, 3, record.mod_revision());
        put_number(pending, 4, record.version());
        let (value, mut read) = (record.value(), 0);
        if let Some(large) = record.large().filter(|_| !value.is_empty()) {
            pending.put_byte(5 << 3 | 2);
            pending.put_count(value.len());
            // A client that requests the hash is looking for corruption, so do not use the cached CRC for it.
            let (checksum, bytes) =
                if self.is_remembered { large.value_crc() } else { (crc32c(value), value.len()) };
            self.digest = crc::combine(crc32c_append(self.digest, pending), checksum, value.len());
            read = pending.len() + bytes;
            pending.clear();
        } else {
            put_text(pending, 5, value);
        }
        put_number(pending, 6, record.lease());
        read
    }

    /// Whether a put is hashed. At or below the compacted revision, only versions that are alive at
    /// `revision` are.
    fn counts(&self, place: Revision, record: &Record, content: &Content) -> bool {
        if record.is_forgotten() {
            return false;
        }
        if place.main > self.compact_revision {
            return true;
        }
        let versions = content.index.versions(record.key());
        let at = Revision::end_of(self.revision);
        versions.and_then(|versions| content.alive(record.key(), versions, at)) == Some(place)
    }

    pub(super) fn finish(self) -> Hashed {
        let Self { revision, compact_revision, digest, .. } = self;
        Hashed { hash: digest, revision, compact_revision }
    }
}

/// Encodes a revision as in etcd's database file, with both numbers big-endian.
pub(in crate::store) fn put_revision(out: &mut Vec<u8>, main: i64, sub: usize) {
    out.put_bytes(&main.to_be_bytes());
    out.put_byte(b'_');
    out.put_bytes(&(sub as u64).to_be_bytes());
}

fn put_tombstone(out: &mut Vec<u8>, main: i64, sub: usize, key: &[u8]) {
    put_revision(out, main, sub);
    out.put_byte(b't');
    put_text(out, 1, key);
}

/// A field of a `mvccpb.KeyValue`, which is left out when it is empty.
pub(super) fn put_text(out: &mut Vec<u8>, field: u8, text: &[u8]) {
    if !text.is_empty() {
        out.put_byte(field << 3 | 2);
        out.put_block(text);
    }
}

pub(super) fn put_number(out: &mut Vec<u8>, field: u8, number: i64) {
    if number != 0 {
        out.put_byte(field << 3);
        out.put_varint(number.cast_unsigned());
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use bytes::Bytes;

    use super::super::{Answer, DeleteRange, Error, Interval, LeaseId, Op, Put, Store, Txn, Write};
    use crate::store::WorkId;

    fn put(key: &'static str, value: &'static str) -> Put {
        let (key, value) = (Bytes::from(key), Some(Bytes::from(value)));
        Put { key, value, lease: Some(None::<LeaseId>), previous: false }
    }

    fn hash(store: &mut Store, revision: i64) -> Result<(u32, i64), Error> {
        let mut finished = store.hash_history(revision, WorkId(1));
        while finished.is_none() {
            finished = store.work().pop().map(|(_, finished)| finished);
        }
        match finished {
            Some(Ok(Answer::Hash { hashed, .. })) => Ok((hashed.hash, hashed.compact_revision)),
            Some(Err(error)) => Err(error),
            other => panic!("a hash is answered by a hash: {other:?}"),
        }
    }

    /// The expected hashes are those that etcd computes for the same history.
    #[test]
    fn hashes_are_those_of_etcd() {
        let mut store = Store::new(2);
        store.remember_hashes();
        assert_eq!(hash(&mut store, 0), Ok((1_084_519_789, -1)));
        let delete = DeleteRange { interval: Interval::Key("a".into()), previous: false };
        let both =
            Txn { success: vec![Op::Put(put("c", "x")), Op::Put(put("d", "y"))], ..Txn::default() };
        let history = [
            (Write::Put(put("a", "1")), 2_587_454_935),
            (Write::Put(put("a", "2")), 535_221_974),
            (Write::Put(put("b", "1")), 1_662_700_350),
            (Write::DeleteRange(delete), 475_587_494),
            (Write::Txn(both), 238_578_563),
        ];
        for (write, expected) in history {
            assert!(store.apply(write, WorkId(0)).is_some());
            assert_eq!(hash(&mut store, 0), Ok((expected, -1)));
        }
        for (to, expected) in
            [(4, vec![(5, 1_010_904_130), (6, 236_119_090)]), (5, vec![(6, 2_129_001_462)])]
        {
            let compact = Write::Compact { revision: to, physical: false };
            assert!(store.apply(compact, WorkId(2)).is_some());
            for is_swept in [false, true] {
                for (revision, expected) in &expected {
                    assert_eq!(hash(&mut store, *revision), Ok((*expected, to)), "{is_swept}");
                }
                while store.has_work() {
                    assert_eq!(store.work(), []);
                }
            }
        }
        assert_eq!(hash(&mut store, 4), Ok((1_662_700_350, -1)), "as it was before the compaction");
        assert_eq!(hash(&mut store, 3), Err(Error::Compacted));
        assert_eq!(hash(&mut store, 7), Err(Error::FutureRevision));
    }
}
