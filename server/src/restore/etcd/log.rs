//! The WAL of an etcd member: its IDs, its hard state, its entries and its snapshot records.
//!
//! ```text
//! frame     length (8, little-endian; the highest byte tells the padding)  record  padding
//! record    type  CRC-32C over the contents of all records so far  content
//! ```

use std::collections::BTreeMap;
use std::fs;
use std::ops::Bound;
use std::path::Path;

use bytes::Bytes;
use crc32c::crc32c_append;
use quorra_core::codec::Reader;
use quorra_core::identity::{ClusterId, MemberId};
use quorra_core::store::import::{Message, Release};

use super::entry::{Payload, RequestId};

/// Types of records.
mod kind {
    pub(super) const METADATA: u64 = 1;
    pub(super) const ENTRY: u64 = 2;
    pub(super) const STATE: u64 = 3;
    pub(super) const CHECKSUM: u64 = 4;
    pub(super) const SNAPSHOT: u64 = 5;
}

/// The unit of atomic disk writes. A crash may leave any unsynced sector unwritten.
const SECTOR_BYTES: usize = 512;
const CUT: &str = "the file ends within a record";

/// The decoded content of etcd's WAL.
#[derive(Clone, Debug, Default)]
pub(super) struct Log {
    pub(super) member: MemberId,
    pub(super) cluster: ClusterId,
    pub(super) term: u64,
    pub(super) commit_index: u64,
    /// The ID of the last request that this member proposed. It proposes one at every start.
    pub(super) last_request: Option<RequestId>,
    /// The term and payload of each entry, by index.
    entries: BTreeMap<u64, (u64, Payload)>,
    /// The term of each snapshot that the member has taken or received, by index.
    snapshots: BTreeMap<u64, u64>,
    checksum: u32,
    applied_index: u64,
}

impl Log {
    /// Reads all WAL files in `directory`. etcd's database already includes the entries up to
    /// `applied_index`.
    pub(super) fn read(directory: &Path, applied_index: u64) -> Result<Self, String> {
        let named =
            |path: &Path, reason: &dyn std::fmt::Display| format!("{}: {reason}", path.display());
        let entries = fs::read_dir(directory).map_err(|error| named(directory, &error))?;
        let paths = entries.map(|entry| entry.map(|entry| entry.path()));
        let mut paths = paths.collect::<Result<Vec<_>, _>>().map_err(|e| named(directory, &e))?;
        paths.retain(|path| path.extension().is_some_and(|extension| extension == "wal"));
        paths.sort();
        let mut log = Self { applied_index, ..Self::default() };
        for (at, path) in paths.iter().enumerate() {
            let bytes = fs::read(path).map_err(|error| named(path, &error))?;
            let is_last = at + 1 == paths.len();
            log.take(bytes.into(), is_last, at == 0).map_err(|reason| named(path, &reason))?;
        }
        match log.member {
            MemberId(0) => Err(named(directory, &"the WAL has no member ID")),
            _ => Ok(log),
        }
    }

    /// The index of the last entry, or 0.
    pub(super) fn last_index(&self) -> u64 {
        self.entries.keys().next_back().copied().unwrap_or_default()
    }

    /// The index and term of each valid snapshot, oldest first. etcd ignores a snapshot if it crashed
    /// before it saved a commit index that includes it.
    pub(super) fn snapshots(&self) -> impl DoubleEndedIterator<Item = (u64, u64)> {
        self.snapshots.range(..=self.commit_index).map(|(index, term)| (*index, *term))
    }

    /// The cluster version that was set last, if that entry is still in the WAL.
    pub(super) fn cluster_version(&self) -> Option<Release> {
        self.entries.values().rev().find_map(|(_, payload)| match payload {
            Payload::ClusterVersion(release) => Some(*release),
            _ => None,
        })
    }

    /// The entries after index `start`, up to and including `end`.
    pub(super) fn entries(
        &self,
        start: u64,
        end: u64,
    ) -> Result<impl Iterator<Item = (u64, &Payload)>, String> {
        let end = end.max(start);
        let entries = self.entries.range((Bound::Excluded(start), Bound::Included(end)));
        // A snapshot from the leader supersedes the entries before it, but they stay in the files.
        let is_superseded = self.snapshots().any(|(index, term)| {
            let entry = self.entries.get(&index).filter(|_| start < index && index <= end);
            entry.is_some_and(|(entry_term, _)| *entry_term != term)
        });
        if is_superseded || entries.clone().count() as u64 != end - start {
            return Err(format!("the WAL does not have all entries from {} to {end}", start + 1));
        }
        Ok(entries.map(|(index, (_, payload))| (*index, payload)))
    }

    /// Reads the records of one WAL file. Only the last file may end in a partial record: that is a torn
    /// write, which was never acknowledged.
    pub(super) fn take(
        &mut self,
        bytes: Bytes,
        is_last: bool,
        is_first: bool,
    ) -> Result<(), String> {
        let mut reader = Reader::new(bytes.clone());
        let whole = reader.remaining();
        while reader.remaining() > 0 {
            let offset = whole - reader.remaining();
            match self.take_record(&mut reader, is_first && offset == 0) {
                Ok(true) => {}
                Ok(false) => break,
                Err(CUT) if is_last => break,
                Err(_) if is_last && is_torn(&bytes, offset, whole - reader.remaining()) => break,
                Err(rule) => return Err(format!("{rule} at offset {offset}")),
            }
        }
        Ok(())
    }

    /// Reads one record. Returns false at the end of the written data.
    fn take_record(&mut self, reader: &mut Reader, begins: bool) -> Result<bool, &'static str> {
        let frame = reader.u64().map_err(|_| CUT)?;
        if frame == 0 {
            return Ok(false);
        }
        let padding = if frame >> 63 == 1 { (frame >> 56) & 7 } else { 0 };
        let length = usize::try_from(frame & ((1 << 56) - 1)).map_err(|_| CUT)?;
        let record = Message::read(reader.bytes(length).map_err(|_| CUT)?)?;
        reader.bytes(padding as usize).map_err(|_| CUT)?;
        let (content, checksum) = (record.text(3), record.number(2));
        if record.number(1) == kind::CHECKSUM {
            if !begins && self.checksum != 0 && u64::from(self.checksum) != checksum {
                return Err("a WAL segment that does not follow the previous one");
            }
            self.checksum = u32::try_from(checksum).map_err(|_| "a malformed checksum")?;
            return Ok(true);
        }
        self.checksum = crc32c_append(self.checksum, &content);
        if u64::from(self.checksum) != checksum {
            return Err("a record whose checksum does not match");
        }
        self.take_content(record.number(1), content)?;
        Ok(true)
    }

    fn take_content(&mut self, kind: u64, content: Bytes) -> Result<(), &'static str> {
        let content = Message::read(content)?;
        match kind {
            kind::METADATA => {
                self.member = MemberId(content.number(1));
                self.cluster = ClusterId(content.number(2));
            }
            kind::STATE => (self.term, self.commit_index) = (content.number(1), content.number(3)),
            kind::ENTRY => {
                let index = content.number(3);
                // A later leader has overwritten any entries from this index on.
                self.entries.split_off(&index);
                let is_in_database = index <= self.applied_index;
                let payload = Payload::decode(content.number(1), content.text(4), is_in_database)?;
                let request = RequestId::of_entry(content.number(1), content.text(4));
                self.last_request =
                    request.filter(|id| id.is_of(self.member)).or(self.last_request);
                self.entries.insert(index, (content.number(2), payload));
            }
            kind::SNAPSHOT => drop(self.snapshots.insert(content.number(1), content.number(2))),
            _ => {}
        }
        Ok(())
    }
}

/// Detects a torn write as etcd does: the record's part of some sector is all zeros. Any other damage is
/// corruption of data that may have been acknowledged.
fn is_torn(file: &[u8], start: usize, end: usize) -> bool {
    let mut at = start;
    while at < end {
        let next = (at / SECTOR_BYTES + 1) * SECTOR_BYTES;
        if file[at..next.min(end)].iter().all(|byte| *byte == 0) {
            return true;
        }
        at = next;
    }
    false
}

#[cfg(test)]
mod tests {
    use quorra_core::codec::Write;

    use super::*;

    /// Only a truncated or torn write may end the WAL. If corruption did too, one damaged byte would silently
    /// drop all later v2 writes.
    #[test]
    fn only_what_was_never_written_ends_a_log() {
        let (mut content, mut file) = (vec![15 << 3 | 2], Vec::new());
        content.put_block(&[7; 3_000]);
        append(&mut file, kind::METADATA, b"\x08\x01\x10\x02");
        append(&mut file, 9, &content);
        assert!(Log::read_all(&file).is_ok_and(|log| log.member == MemberId(1)));
        assert!(Log::read_all(&file[..2_000]).is_ok(), "it was cut");
        let mut torn = file.clone();
        torn[1_024..1_536].fill(0);
        assert!(Log::read_all(&torn).is_ok(), "a part of it was not written");
        file[1_024] ^= 1;
        let refused = Log::read_all(&file).expect_err("it is damaged");
        assert!(refused.starts_with("a record whose checksum does not match"), "{refused}");
    }

    /// CVE-2020-15106 and CVE-2020-15112: etcd allocated whatever length a frame claimed, and used an entry's
    /// index as an unchecked slice index.
    #[test]
    fn forged_lengths_and_indices_cost_no_memory() {
        for frame in [(1 << 56) - 1, u64::MAX] {
            let file = Bytes::copy_from_slice(&frame.to_le_bytes());
            assert_eq!(Log::default().take(file, false, true), Err(format!("{CUT} at offset 0")));
        }
        let (indices, mut file) = ([1, 1 << 40, u64::MAX], Vec::new());
        for index in indices {
            let mut entry = b"\x22\x05\x12\x03PUT\x18".to_vec();
            entry.put_varint(index);
            append(&mut file, kind::ENTRY, &entry);
        }
        let log = Log::read_all(&file).expect("snapshots leave gaps");
        assert!(log.entries.into_keys().eq(indices));
    }

    fn append(file: &mut Vec<u8>, kind: u64, content: &[u8]) {
        let log = Log::read_all(file).expect("it is whole so far");
        let checksum = crc32c_append(log.checksum, content);
        let mut record = Vec::new();
        for (field, number) in [(1, kind), (2, u64::from(checksum))] {
            record.put_byte(field << 3);
            record.put_varint(number);
        }
        record.put_byte(3 << 3 | 2);
        record.put_block(content);
        file.extend_from_slice(&(record.len() as u64).to_le_bytes());
        file.extend_from_slice(&record);
    }

    impl Log {
        fn read_all(file: &[u8]) -> Result<Self, String> {
            let mut log = Self::default();
            log.take(Bytes::copy_from_slice(file), true, true).map(|()| log)
        }
    }
}
