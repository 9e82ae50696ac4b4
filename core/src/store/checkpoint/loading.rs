//! Reads a checkpoint, to load it or only to verify it.

use alloc::rc::Rc;
use alloc::vec::Vec;

use bytes::{Buf, Bytes, BytesMut};
use crc32c::crc32c;

use super::{FRONT_BYTES, MAGIC, VERSION, kind};
use crate::codec::{DecodeError, Reader};
use crate::format::Level;
use crate::history::Lineage;
use crate::limits::{CHECKPOINT_CHUNK_BYTES_MAX, SLICE_KEYS};
use crate::raft::{Entry, EntryKind, Index, Position, Term};
use crate::store::backup_record;
use crate::store::client_limits::ClientLimits;
use crate::store::live_import::{Progress, SourceWatch};
use crate::store::state::{ClusterMetadata, State};
use crate::store::term_marks::TermMarks;
use crate::store::{v2, v3};
use crate::time::WallTime;

/// Checks that a checkpoint can be loaded, without keeping its keys or values.
///
/// It runs the loader, so it rejects the same input. The bytes may be fed in pieces of any size. It does keep
/// a record of v2 directories and v3 deletions, of which there may be many: see [`Remains`].
#[derive(Debug)]
pub struct Verifier(Loader);

impl Verifier {
    /// Creates a verifier that expects the start of a checkpoint.
    #[must_use]
    pub fn new() -> Self {
        Self(Loader { verifies: true, ..Loader::new(SLICE_KEYS) })
    }

    /// Like `new`, but also computes [`Remains::sample`] for this revision.
    pub(crate) fn sampling(sampled_up_to: i64) -> Self {
        Self(Loader { sampled_up_to, ..Self::new().0 })
    }

    /// See [`Loader::feed`].
    ///
    /// # Errors
    /// If the bytes are not those of a valid checkpoint.
    pub fn feed(&mut self, bytes: Bytes) -> Result<(), DecodeError> {
        self.0.feed(bytes)
    }

    /// Returns the checkpoint's last entry, and the retained data, which the caller should free in slices.
    ///
    /// # Errors
    /// See [`Loader::finish`].
    pub fn finish(self) -> Result<(Position, Remains), DecodeError> {
        let sample = self.0.v3.as_ref().and_then(v3::Loader::sample);
        let (at, state, census) = self.0.complete()?;
        Ok((at, Remains { state, census, sample }))
    }
}

/// The data that a [`Verifier`] has retained. Dropping it all at once could stall the event loop.
#[derive(Debug)]
pub struct Remains {
    state: State,
    census: v3::Census,
    sample: Option<(i64, WallTime)>,
}

impl Remains {
    /// The leader's timestamp in the checkpoint's newest command.
    #[must_use]
    pub fn stamp(&self) -> WallTime {
        self.state.stamp()
    }

    /// The hash of the checkpoint's live v3 keys, with their values, revisions and lease IDs.
    #[must_use]
    pub fn keys_hash(&self) -> u64 {
        self.state.v3().keys_hash()
    }

    /// The checkpoint's state, without its keys.
    pub(crate) fn outline(&self) -> &State {
        &self.state
    }

    /// The revision and time of the newest v3 change up to the revision of [`Verifier::sampling`].
    pub(crate) fn sample(&self) -> Option<(i64, WallTime)> {
        self.sample
    }

    /// A state without keys, which the member uses while it loads the checkpoint.
    pub(crate) fn placeholder(&self, slice_keys: usize) -> State {
        self.state.placeholder(slice_keys)
    }

    /// Frees a bounded part of the data. Returns true when nothing large is left.
    pub fn dismantle(&mut self) -> bool {
        self.census.dismantle(SLICE_KEYS) && self.state.dismantle()
    }
}

impl Default for Verifier {
    fn default() -> Self {
        Self::new()
    }
}

/// Builds a state from the bytes of a checkpoint, which may be split anywhere.
#[derive(Debug)]
pub struct Loader {
    slice_keys: usize,
    /// Set for a [`Verifier`]: keys and values are hashed, but not stored.
    verifies: bool,
    /// See [`Verifier::sampling`].
    sampled_up_to: i64,
    /// What was fed and is not yet a whole chunk.
    fed: BytesMut,
    /// See [`Self::adopting`].
    adopts: bool,
    buffers: v3::ReadBuffers,
    chunks: u64,
    head: Option<Head>,
    v3: Option<v3::Loader>,
    v2: Option<v2::Loader>,
    trailer: Option<Trailer>,
    /// A chunk with a valid checksum could not be loaded.
    is_misunderstood: bool,
    /// See [`Self::for_set_aside`].
    is_set_aside: bool,
    entries: Vec<Entry>,
}

#[derive(Debug)]
struct Head {
    at: Position,
    revision: i64,
    metadata: ClusterMetadata,
}

#[derive(Clone, Copy, Debug)]
struct Trailer {
    keys: u64,
    hash: u64,
}

impl Loader {
    /// Creates a loader that expects the start of a checkpoint.
    #[must_use]
    pub fn new(slice_keys: usize) -> Self {
        Self {
            slice_keys,
            verifies: false,
            sampled_up_to: 0,
            fed: BytesMut::new(),
            adopts: false,
            buffers: v3::ReadBuffers::default(),
            chunks: 0,
            head: None,
            v3: None,
            v2: None,
            trailer: None,
            is_misunderstood: false,
            is_set_aside: false,
            entries: Vec::new(),
        }
    }

    /// Lets the state keep the buffers that are fed, instead of copying large records out of them. Each
    /// should be a whole allocation of a few megabytes. Call it before the first byte.
    #[must_use]
    pub fn adopting(self) -> Self {
        assert!(self.chunks == 0 && self.fed.is_empty(), "adoption begins with the file");
        Self { adopts: true, ..self }
    }

    /// Prepares for a *set-aside* state: the copy that a diverged member saved before a snapshot replaced it.
    ///
    /// Such a file may contain log entries, and may not match its own hash if the state was corrupted in
    /// memory.
    pub(crate) fn for_set_aside(self) -> Self {
        Self { is_set_aside: true, ..self }
    }

    /// The log entries that follow a state that was set aside.
    pub(crate) fn take_entries(&mut self) -> Vec<Entry> {
        core::mem::take(&mut self.entries)
    }

    /// Consumes the next bytes of the checkpoint.
    ///
    /// # Errors
    /// If they are not valid. The loader must not be fed again after an error.
    pub fn feed(&mut self, mut bytes: Bytes) -> Result<(), DecodeError> {
        if self.adopts {
            self.buffers.push(bytes.clone());
        }
        self.load_chunks(&mut bytes).inspect_err(|_| self.fed.extend_from_slice(&bytes))
    }

    fn load_chunks(&mut self, bytes: &mut Bytes) -> Result<(), DecodeError> {
        while let Some(payload) = self.take_chunk(bytes)? {
            self.buffers.begin_chunk(FRONT_BYTES + payload.len());
            // A zeroed region parses as an empty chunk with a valid checksum. No version writes empty chunks,
            // so this is damage and not a newer format.
            let is_written = !payload.is_empty();
            self.load(payload).inspect_err(|_| self.is_misunderstood = is_written)?;
            self.chunks += 1;
        }
        Ok(())
    }

    /// After the last `feed`, builds the v3 store incrementally, by up to `changes` changes per call. Returns
    /// true once little work is left for [`Self::finish`].
    ///
    /// # Errors
    /// If the loaded data is inconsistent.
    pub fn found(&mut self, changes: usize) -> Result<bool, DecodeError> {
        self.v3.as_mut().map_or(Ok(true), |v3| v3.found(changes))
    }

    /// The number of bytes that were fed but not decoded yet.
    #[must_use]
    pub fn unread(&self) -> usize {
        self.fed.len()
    }

    /// Whether the file is corrupt or truncated. Call it after the last byte or an error. A checkpoint that
    /// fails to load but is not garbled may have been written by a newer version.
    pub(crate) fn is_garbled(&self) -> bool {
        !self.is_misunderstood && (self.trailer.is_none() || !self.fed.is_empty())
    }

    /// The next whole chunk's payload. Without one, all of `bytes` is kept for later.
    fn take_chunk(&mut self, bytes: &mut Bytes) -> Result<Option<Bytes>, DecodeError> {
        // Only v3 keys are decoded in place: the other decoders may keep slices of their input.
        let has_keys = matches!(bytes.get(FRONT_BYTES), Some(&(kind::V3 | kind::V3_REST)));
        if self.fed.is_empty() && has_keys && chunk_bytes(bytes)? <= bytes.len() {
            return split_chunk(bytes).map(Some);
        }
        while let missing @ 1.. = chunk_bytes(&self.fed)?.saturating_sub(self.fed.len()) {
            if bytes.is_empty() {
                return Ok(None);
            }
            self.fed.extend_from_slice(&bytes.split_to(missing.min(bytes.len())));
        }
        split_chunk(&mut self.fed).map(Some)
    }

    fn load(&mut self, payload: Bytes) -> Result<(), DecodeError> {
        let mut reader = Reader::new(payload);
        let kind = reader.u8()?;
        match (kind, &mut self.v3, &mut self.v2) {
            _ if self.trailer.is_some() => {
                Err(reader.error("there is a chunk after the snapshot's trailer"))
            }
            (kind::HEADER, None, None) => self.load_head(&mut reader),
            (kind::LEVEL, Some(_), None) if self.chunks == 1 => self.load_level(&mut reader),
            (kind::SWEPT, Some(v3), None) => v3.load_swept(&mut reader),
            (kind::V3_AUTH, Some(_), None) if self.chunks <= 3 => self.load_auth(&mut reader),
            (kind::AUTHORS, Some(_), None) if self.chunks <= 4 => self.load_authors(&mut reader),
            (kind::IMPORT, Some(_), None) if self.chunks <= 5 => self.load_import(&mut reader),
            (kind::CLIENT_LIMITS, Some(_), None) => self.load_client_limits(&mut reader),
            (kind::LINEAGE, Some(_), None) => self.load_lineage(&mut reader),
            (kind::BACKUP, Some(_), None) => self.load_backup(&mut reader),
            (kind::TERM_MARKS, Some(_), None) => self.load_term_marks(&mut reader),
            (kind::LEASES, Some(v3), None) => v3.load_leases(&mut reader),
            (kind::V3, Some(v3), None) => v3.load_from(&mut reader, &self.buffers),
            (kind::V3_REST, Some(v3), None) => v3.load_rest_from(&mut reader, &self.buffers),
            (kind::V2, Some(_), None) => {
                let v2 = if self.verifies { v2::Loader::verifying() } else { v2::Loader::new() };
                self.v2.insert(v2).load(&mut reader)
            }
            (kind::V2, Some(_), Some(v2)) => v2.load(&mut reader),
            (kind::ENTRIES, Some(_), Some(_)) if self.is_set_aside => {
                self.load_entries(&mut reader)
            }
            (kind::TRAILER, Some(_), Some(_)) => self.load_trailer(&mut reader),
            _ => Err(reader.error("a snapshot chunk has an unexpected type")),
        }
    }

    fn load_head(&mut self, reader: &mut Reader) -> Result<(), DecodeError> {
        let is_ours = reader.bytes(MAGIC.len())? == MAGIC[..];
        let version = reader.u8()?;
        if !is_ours || !(1..=VERSION).contains(&version) {
            return Err(reader.error("the file is not a snapshot, or has an unknown version"));
        }
        let index = Index(reader.u64()?);
        let at = Position { term: Term(reader.u64()?), index };
        let revision = reader.i64()?;
        let v3 = v3::Loader::new(revision, reader.i64()?, version)?;
        self.v3 = Some(if self.verifies {
            v3.verifying().sampling(self.sampled_up_to)
        } else {
            v3.with_slices_of(self.slice_keys)
        });
        let metadata = ClusterMetadata::read(reader, version)?;
        self.head = Some(Head { at, revision, metadata });
        reader.end()
    }

    fn load_level(&mut self, reader: &mut Reader) -> Result<(), DecodeError> {
        let (level, is_v2_closed) = (Level::read(reader)?, reader.flag()?);
        if let Some(head) = &mut self.head {
            head.metadata.level = level;
            head.metadata.is_v2_closed = is_v2_closed;
        }
        reader.end()
    }

    fn load_backup(&mut self, reader: &mut Reader) -> Result<(), DecodeError> {
        let record = backup_record::Record::read(reader)?;
        if let Some(head) = &mut self.head {
            head.metadata.backup = Some(record.into());
        }
        reader.end()
    }

    fn load_lineage(&mut self, reader: &mut Reader) -> Result<(), DecodeError> {
        let lineage = Lineage::read(reader)?;
        if let Some(head) = &mut self.head {
            head.metadata.lineage = Some(lineage);
        }
        reader.end()
    }

    fn load_term_marks(&mut self, reader: &mut Reader) -> Result<(), DecodeError> {
        let marks = TermMarks::read(reader)?;
        if let Some(head) = &mut self.head {
            head.metadata.term_marks = marks;
        }
        reader.end()
    }

    fn load_auth(&mut self, reader: &mut Reader) -> Result<(), DecodeError> {
        let auth = v3::auth::record::read_all(reader)?;
        if let Some(head) = &mut self.head {
            head.metadata.auth = Rc::new(auth);
        }
        reader.end()
    }

    fn load_client_limits(&mut self, reader: &mut Reader) -> Result<(), DecodeError> {
        let limits = ClientLimits::read(reader)?;
        if let Some(head) = &mut self.head {
            head.metadata.client_limits = limits;
        }
        reader.end()
    }

    fn load_authors(&mut self, reader: &mut Reader) -> Result<(), DecodeError> {
        let authors = v3::Authors::read(reader)?;
        if let Some(head) = &mut self.head {
            head.metadata.authors = Rc::new(authors);
        }
        reader.end()
    }

    fn load_import(&mut self, reader: &mut Reader) -> Result<(), DecodeError> {
        let import = Progress::read(reader)?;
        let watch = (reader.remaining() > 0).then(|| SourceWatch::read(reader)).transpose()?;
        if let Some(head) = &mut self.head {
            head.metadata.live_import = Some(import);
            head.metadata.source_watch = watch.map(Rc::new);
        }
        reader.end()
    }

    fn load_entries(&mut self, reader: &mut Reader) -> Result<(), DecodeError> {
        let applied = self.head.as_ref().map_or(0, |head| head.at.index.0);
        while reader.remaining() > 0 {
            let (term, kind) = (Term(reader.varint()?), EntryKind::of_code(reader.u8()?));
            let index = applied.checked_add(self.entries.len() as u64 + 1);
            let (index, kind) =
                index.zip(kind).ok_or_else(|| reader.error("an entry is invalid"))?;
            self.entries.push(Entry::new(term, Index(index), kind, reader.block()?));
        }
        Ok(())
    }

    fn load_trailer(&mut self, reader: &mut Reader) -> Result<(), DecodeError> {
        if reader.u64()? != self.chunks {
            return Err(reader.error("the snapshot is missing chunks"));
        }
        self.trailer = Some(Trailer { keys: reader.u64()?, hash: reader.u64()? });
        reader.end()
    }

    /// Returns the checkpoint's last entry and its state.
    ///
    /// # Errors
    /// If the checkpoint is incomplete, or the state does not match the trailer's hash.
    pub fn finish(self) -> Result<(Position, State), DecodeError> {
        self.complete().map(|(at, state, _)| (at, state))
    }

    fn complete(self) -> Result<(Position, State, v3::Census), DecodeError> {
        let error = |rule| DecodeError { rule, offset: 0 };
        let (Some(head), Some(v3), Some(v2), Some(trailer)) =
            (self.head, self.v3, self.v2, self.trailer)
        else {
            return Err(error("the snapshot ends before its trailer"));
        };
        if !self.fed.is_empty() {
            return Err(error("there is data after the snapshot's trailer"));
        }
        if v3.keys() != trailer.keys {
            return Err(error("the snapshot is missing keys"));
        }
        let Head { at, metadata, .. } = head;
        let (v2, (v3, census)) = (v2.finish()?, v3.finish(self.slice_keys)?);
        let state = State::restored((v2, v3), metadata, self.slice_keys);
        if !self.is_set_aside && state.hash() != Some(trailer.hash) {
            return Err(error("the hash of the snapshot's state does not match"));
        }
        Ok((at, state, census))
    }
}

/// The size of the chunk at `start`, or `FRONT_BYTES` while its length and checksum are incomplete.
fn chunk_bytes(mut start: &[u8]) -> Result<usize, DecodeError> {
    let length = if start.len() < FRONT_BYTES { 0 } else { start.get_u32_le() as usize };
    if length > CHECKPOINT_CHUNK_BYTES_MAX {
        return Err(DecodeError { rule: "a snapshot chunk is too long", offset: 0 });
    }
    Ok(FRONT_BYTES + length)
}

/// Verifies the complete chunk that `bytes` begins with, takes it off, and returns its payload.
fn split_chunk(bytes: &mut (impl Buf + AsRef<[u8]>)) -> Result<Bytes, DecodeError> {
    let mut chunk = bytes.as_ref();
    let (length, checksum) = (chunk.get_u32_le() as usize, chunk.get_u32_le());
    if crc32c(&chunk[..length]) != checksum {
        let rule = "the checksum of a snapshot chunk does not match";
        return Err(DecodeError { rule, offset: 0 });
    }
    bytes.advance(FRONT_BYTES);
    Ok(bytes.copy_to_bytes(length))
}

/// What a checkpoint's header says.
#[derive(Clone, Copy, Debug)]
pub struct Summary {
    /// Its last entry.
    pub at: Position,
    /// The leader's timestamp in its newest command.
    pub stamp: WallTime,
    /// Its v3 revision.
    pub revision: i64,
}

/// Reads the header at the start of a checkpoint.
///
/// # Errors
/// If it is damaged or incomplete.
pub fn summary(start: &[u8]) -> Result<Summary, DecodeError> {
    let mut loader = Loader { fed: start.into(), ..Loader::new(SLICE_KEYS) };
    loader.take_chunk(&mut Bytes::new())?.map(|header| loader.load(header)).transpose()?;
    let head = loader.head.ok_or(DecodeError { rule: "the snapshot has no header", offset: 0 })?;
    Ok(Summary { at: head.at, stamp: head.metadata.stamp, revision: head.revision })
}
