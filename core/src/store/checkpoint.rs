//! The format of a checkpoint (a Raft snapshot). A member loads one at startup, and a leader sends one to a
//! follower that is too far behind.
//!
//! *Level* means format level: the cluster-wide version of the data formats (module `format`).
//!
//! ```text
//! chunk    length (4)  CRC-32C (4)  payload: kind (1), content
//! file     header | v3 users | leases ... | v3 keys ... | v2 items ... | trailer
//! ```
//!
//! The *header* identifies the state: its last applied entry, the membership and the v3 revision. Chunks of
//! about 1 MiB follow, first for the v3 store and then for the v2 store. Both stores accept writes meanwhile:
//! the v3 revision is pinned, and v2 retains old versions of nodes until they are written. The *trailer*
//! holds the numbers of chunks and keys, and the state's hash. The loader recomputes the hash, and rejects
//! the checkpoint if it differs.
//!
//! **Invariant**: the writer never produces a chunk that is too large for the loader. It checks the size
//! after every item, so a chunk exceeds the target size by at most one item. `limits` bounds the size of an
//! item.

mod chunk_search;
pub(crate) mod gaps;
mod loading;
pub(crate) mod partial;

use alloc::collections::VecDeque;
use alloc::rc::Rc;
use alloc::vec::Vec;

use bytes::Bytes;
use crc32c::crc32c;

pub use self::loading::{Loader, Remains, Summary, Verifier, summary};
use super::client_limits::ClientLimits;
use super::live_import::{Progress, SourceWatch};
use super::state::{ClusterMetadata, State};
use super::term_marks::TermMarks;
use super::v3;
use crate::codec::Write;
use crate::format::{CHECKPOINT_VERSION as VERSION, Level};
use crate::history::Lineage;
use crate::limits::{CHECKPOINT_CHUNK_BYTES, CHECKPOINT_CHUNK_BYTES_MAX, SLICE_KEYS};
use crate::plant::Bug;
use crate::raft::{Entry, Position};
use crate::store::backup_record;

/// The start of the header chunk's content. It is followed by one byte with the format version.
const MAGIC: &[u8; 7] = b"quorra\0";

/// The limit on the value bytes of v2's event history in a checkpoint that is written when space is low.
const SMALL_HISTORY_BYTES: usize = 1 << 20;

/// Length and checksum in front of a chunk's payload.
const FRONT_BYTES: usize = 8;

mod kind {
    pub(super) const HEADER: u8 = 1;
    pub(super) const V3: u8 = 2;
    pub(super) const V2: u8 = 3;
    pub(super) const TRAILER: u8 = 4;
    /// Like `V3`, but starts with the remaining versions of the previous chunk's last key.
    pub(super) const V3_REST: u8 = 5;
    /// v3 leases, before the first key. Absent if there are none.
    pub(super) const LEASES: u8 = 6;
    /// The revision up to which v3 history has been physically removed, after the header. Absent in the usual
    /// case that it equals the compacted revision.
    pub(super) const SWEPT: u8 = 7;
    /// v3 users and roles, after the header. Absent if they were never changed.
    pub(super) const V3_AUTH: u8 = 8;
    /// The names of the users who have written to the v3 store, after `V3_AUTH`.
    pub(super) const AUTHORS: u8 = 9;
    /// The limits of clients, before the leases. Absent if there are none.
    pub(super) const CLIENT_LIMITS: u8 = 26;
    /// The point of an earlier cluster's log from which this cluster was restored or forced
    /// (`--force-new-cluster`). It precedes the leases, and exists only from level 3 on.
    pub(super) const LINEAGE: u8 = 24;
    /// Where the cluster is backed up, after the lineage. Only from level 3 on.
    pub(super) const BACKUP: u8 = 25;
    /// One checksum per Raft term, to identify the log. It precedes the leases, and exists only from level 4
    /// on.
    pub(super) const TERM_MARKS: u8 = 27;
    /// The log entries that follow the state, before the trailer. Only in the copy that a member saves for
    /// recovery before the leader's snapshot replaces its state.
    pub(super) const ENTRIES: u8 = 28;
    /// The format level and whether the v2 API is off by default, directly after the header.
    /// Absent at level 1.
    pub(super) const LEVEL: u8 = 10;
    /// The progress of a live import (the copying of a running etcd cluster). It follows `AUTHORS`.
    pub(super) const IMPORT: u8 = 11;
}

/// Produces a checkpoint chunk by chunk, while the state continues to apply entries.
///
/// The caller must read it to the end or call `abandon`. Until then the state retains old data for it.
#[derive(Debug)]
pub struct Writer {
    stage: Stage,
    level: Level,
    is_v2_closed: bool,
    auth: Rc<v3::auth::Auth>,
    authors: Rc<v3::Authors>,
    client_limits: ClientLimits,
    live_import: Option<Progress>,
    lineage: Option<Lineage>,
    backup: Option<backup_record::Record>,
    source_watch: Option<Rc<SourceWatch>>,
    term_marks: TermMarks,
    /// See [`Self::add_entries`].
    entries: VecDeque<Entry>,
    v3: v3::Snapshot,
    /// The hash of everything but the v3 store, and the v3 store's hash if it was known at the start.
    hashes: (u64, Option<u64>),
    /// The chunk that is being filled, including room for its length and checksum.
    chunk: Vec<u8>,
    /// The size at which a chunk is closed.
    chunk_bytes: usize,
    chunks: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Leases,
    V3,
    V2,
    Entries,
    End,
}

impl State {
    /// Begins a checkpoint of the current state, whose last applied entry is `at`. Returns None while an
    /// entry is only partly applied, or a compaction is removing history.
    pub fn begin_checkpoint(&mut self, at: Position) -> Option<Writer> {
        self.begin_checkpoint_with(at, usize::MAX)
    }

    /// Like `begin_checkpoint`, but for use when space is low.
    ///
    /// v2's event history can be much larger than the state, so only the newest events are included if their
    /// values are large. A watch that starts at an older index gets the usual error that the history was
    /// cleared.
    pub fn begin_small_checkpoint(&mut self, at: Position) -> Option<Writer> {
        self.begin_checkpoint_with(at, SMALL_HISTORY_BYTES)
    }

    fn begin_checkpoint_with(&mut self, at: Position, events_bytes: usize) -> Option<Writer> {
        let is_blocked = self.is_blocked();
        if self.v3_mut().awaits_snapshot(is_blocked) {
            return None;
        }
        let v3 = v3::Snapshot::of(self.v3());
        self.v3_mut().keep_for_snapshot(true);
        let hashes = (self.hash_beside_v3(), self.v3().hash());
        self.v2_mut().begin_checkpoint(events_bytes);
        Some(Writer::new(at, self.metadata(), v3, hashes))
    }
}

impl Writer {
    fn new(
        at: Position,
        metadata: &ClusterMetadata,
        v3: v3::Snapshot,
        hashes: (u64, Option<u64>),
    ) -> Self {
        let mut chunk = Vec::new();
        open_chunk(&mut chunk, kind::HEADER);
        chunk.put_bytes(MAGIC);
        chunk.put_byte(VERSION);
        chunk.put_u64(at.index.0);
        chunk.put_u64(at.term.0);
        chunk.put_i64(v3.revision());
        chunk.put_i64(v3.compact_revision());
        metadata.write(&mut chunk);
        let chunk_bytes = CHECKPOINT_CHUNK_BYTES;
        let stage = if v3.has_leases() { Stage::Leases } else { Stage::V3 };
        // The fields that are ignored here are in the header.
        let ClusterMetadata {
            level,
            is_v2_closed,
            auth,
            authors,
            client_limits,
            live_import,
            lineage,
            backup,
            source_watch,
            term_marks,
            membership: _,
            cluster_version: _,
            stamp: _,
            cluster_key: _,
            published_in: _,
            alarms: _,
            downgrade: _,
        } = metadata.clone();
        Self {
            stage,
            level,
            is_v2_closed,
            auth,
            authors,
            client_limits,
            live_import,
            lineage,
            backup: backup.map(|record| *record),
            source_watch,
            term_marks,
            entries: VecDeque::new(),
            v3,
            hashes,
            chunk,
            chunk_bytes,
            chunks: 0,
        }
    }

    /// Overrides the default chunk size, in bytes.
    #[must_use]
    pub fn in_chunks_of(self, chunk_bytes: usize) -> Self {
        Self { chunk_bytes, ..self }
    }

    /// Adds the log entries that follow the state. Only the recovery code in `salvage` can read such a file.
    pub(crate) fn add_entries(&mut self, entries: impl Iterator<Item = Entry>) {
        self.entries.extend(entries);
    }

    /// The next bytes of the file. They are empty while a chunk is still being filled, and `None` at the end.
    pub fn next_chunk(&mut self, state: &mut State) -> Option<Bytes> {
        let is_header = self.chunk.get(FRONT_BYTES) == Some(&kind::HEADER);
        let is_complete = match self.stage {
            _ if is_header => true,
            Stage::Leases => self.v3.put_leases(SLICE_KEYS, self.chunk_bytes, &mut self.chunk),
            Stage::V3 => self.fill_v3(state),
            Stage::V2 => self.fill_v2(state),
            Stage::Entries => self.fill_entries(),
            Stage::End => return None,
        };
        if !is_complete && self.chunk.len() < self.chunk_bytes {
            return Some(Bytes::new());
        }
        let mut out = self.close_chunk();
        if is_header && self.level > Level::One {
            open_chunk(&mut self.chunk, kind::LEVEL);
            self.chunk.put_byte(self.level.number());
            self.chunk.put_flag(self.is_v2_closed);
            out.extend_from_slice(&self.close_chunk());
        }
        if is_header && let Some(swept) = self.v3.swept() {
            open_chunk(&mut self.chunk, kind::SWEPT);
            self.chunk.put_i64(swept);
            out.extend_from_slice(&self.close_chunk());
        }
        if is_header && !self.auth.is_new() {
            open_chunk(&mut self.chunk, kind::V3_AUTH);
            v3::auth::record::put_all(&mut self.chunk, &self.auth);
            out.extend_from_slice(&self.close_chunk());
        }
        if is_header && !self.authors.is_empty() {
            open_chunk(&mut self.chunk, kind::AUTHORS);
            self.authors.write(&mut self.chunk);
            out.extend_from_slice(&self.close_chunk());
        }
        if let Some(import) = self.live_import.take() {
            open_chunk(&mut self.chunk, kind::IMPORT);
            import.write(&mut self.chunk);
            if let Some(watch) = self.source_watch.take() {
                watch.write(&mut self.chunk);
            }
            out.extend_from_slice(&self.close_chunk());
        }
        if is_header && !self.client_limits.is_empty() {
            open_chunk(&mut self.chunk, kind::CLIENT_LIMITS);
            self.client_limits.write(&mut self.chunk);
            out.extend_from_slice(&self.close_chunk());
        }
        if let Some(lineage) = self.lineage.take() {
            open_chunk(&mut self.chunk, kind::LINEAGE);
            lineage.write(&mut self.chunk);
            out.extend_from_slice(&self.close_chunk());
        }
        if let Some(record) = self.backup.take() {
            open_chunk(&mut self.chunk, kind::BACKUP);
            record.write(&mut self.chunk);
            out.extend_from_slice(&self.close_chunk());
        }
        if is_header && !self.term_marks.is_empty() {
            open_chunk(&mut self.chunk, kind::TERM_MARKS);
            self.term_marks.write(&mut self.chunk);
            out.extend_from_slice(&self.close_chunk());
        }
        match self.stage {
            Stage::Leases if is_header || !is_complete => {
                open_chunk(&mut self.chunk, kind::LEASES);
            }
            Stage::Leases => {
                self.stage = Stage::V3;
                open_chunk(&mut self.chunk, kind::V3);
            }
            _ if is_header => open_chunk(&mut self.chunk, kind::V3),
            Stage::V3 if is_complete => {
                self.check_v3();
                state.end_v3_snapshot();
                self.stage = Stage::V2;
                open_chunk(&mut self.chunk, kind::V2);
            }
            Stage::V3 if self.v3.has_rest() => open_chunk(&mut self.chunk, kind::V3_REST),
            Stage::V3 => open_chunk(&mut self.chunk, kind::V3),
            Stage::V2 if !is_complete => open_chunk(&mut self.chunk, kind::V2),
            Stage::V2 | Stage::Entries if self.entries.is_empty() => {
                state.v2_mut().end_checkpoint();
                self.stage = Stage::End;
                out.extend_from_slice(&self.trailer());
            }
            Stage::V2 | Stage::Entries => {
                self.stage = Stage::Entries;
                open_chunk(&mut self.chunk, kind::ENTRIES);
            }
            Stage::End => {}
        }
        Some(out.into())
    }

    fn fill_v3(&mut self, state: &State) -> bool {
        self.v3.advance(state.v3(), state.slice_keys(), self.chunk_bytes, &mut self.chunk)
    }

    fn fill_v2(&mut self, state: &mut State) -> bool {
        let (limit, bytes_max) = match Bug::LongChunks.is_planted() {
            true => (16, usize::MAX),
            false => (state.slice_keys(), self.chunk_bytes),
        };
        state.v2_mut().next_items(limit, bytes_max, &mut self.chunk) == 0
    }

    fn fill_entries(&mut self) -> bool {
        while let Some(entry) = self.entries.pop_front() {
            self.chunk.put_varint(entry.term.0);
            self.chunk.put_byte(entry.kind.code());
            self.chunk.put_block(&entry.payload);
            if self.chunk.len() >= self.chunk_bytes {
                break;
            }
        }
        self.entries.is_empty()
    }

    /// Asserts that the hash of the written keys equals the store's own hash, if that was known at the start.
    fn check_v3(&self) {
        if let Some(hash) = self.hashes.1 {
            assert!(hash == self.v3.hash(), "a snapshot has the hash of the store it is of");
        }
    }

    fn trailer(&mut self) -> Vec<u8> {
        open_chunk(&mut self.chunk, kind::TRAILER);
        self.chunk.put_u64(self.chunks);
        self.chunk.put_u64(self.v3.keys());
        self.chunk.put_u64(self.hashes.0.wrapping_add(self.v3.hash()));
        self.close_chunk()
    }

    fn close_chunk(&mut self) -> Vec<u8> {
        let mut chunk = core::mem::take(&mut self.chunk);
        let (front, payload) = chunk.split_at_mut(FRONT_BYTES);
        assert!(payload.len() <= CHECKPOINT_CHUNK_BYTES_MAX, "a chunk that is written can be read");
        let length = u32::try_from(payload.len()).expect("a chunk is smaller than 4 GiB");
        front[..4].copy_from_slice(&length.to_le_bytes());
        front[4..].copy_from_slice(&crc32c(payload).to_le_bytes());
        self.chunks += 1;
        chunk
    }

    /// Whether the last chunk was handed out.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.stage == Stage::End
    }

    /// Cancels the checkpoint, so that the state stops retaining data for it.
    pub fn abandon(self, state: &mut State) {
        if self.stage != Stage::End {
            state.end_v3_snapshot();
            state.v2_mut().end_checkpoint();
        }
    }
}

fn open_chunk(chunk: &mut Vec<u8>, kind: u8) {
    assert!(chunk.is_empty(), "a chunk is closed before the next one is opened");
    chunk.put_bytes(&[0; FRONT_BYTES]);
    chunk.put_byte(kind);
}

/// For the fuzzer: recomputes the chunk checksums of a mutated checkpoint, so that the input reaches the
/// loader's other checks. The trailer's counts and hash are left as they are.
#[must_use]
pub fn reseal(bytes: &[u8]) -> Vec<u8> {
    let (mut out, mut rest) = (Vec::with_capacity(bytes.len()), bytes);
    while let Some((length, behind)) = rest.split_first_chunk() {
        let wanted = usize::try_from(u32::from_le_bytes(*length)).unwrap_or(usize::MAX);
        let payload = behind.get(4..).and_then(|payload| payload.get(..wanted));
        let Some(payload) = payload else { break };
        out.put_bytes(length);
        out.put_u32(crc32c(payload));
        out.put_bytes(payload);
        rest = bytes.get(out.len()..).unwrap_or_default();
    }
    out.put_bytes(rest);
    out
}

#[cfg(test)]
pub(super) mod tests;
