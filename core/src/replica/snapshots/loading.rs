//! Loads a received snapshot into memory, once it is verified on disk and Raft has accepted it.
//!
//! The old state is freed first, so the member never holds two. Until loading ends, its state is a
//! placeholder with the snapshot's members, users and revision, but no keys. The member votes and appends
//! entries, but does not apply, campaign or serve: reads and watches wait. If it crashes, it loads the same
//! file when it restarts.

use bytes::Bytes;

use super::inbound::Installation;
use super::outbound::Published;
use crate::disk::{DiskFailure, DiskRead, File};
use crate::replica::{Effect, Effects, Options, ReadId};
use crate::store::State;
use crate::store::checkpoint::Loader;
use crate::time::{Duration, Instant};

const CHUNKS_PER_READ: u64 = 4;
/// A read can fail transiently, for example for lack of file descriptors.
const READ_ATTEMPTS: u32 = 5;
const RETRY_AFTER: Duration = Duration::from_millis(500);

pub(crate) struct Loading {
    source: Published,
    loader: Loader,
    slice_keys: usize,
    read_bytes: u64,
    offset: u64,
    /// The read that is under way.
    read: Option<ReadId>,
    /// Failed reads at this offset.
    failures: u32,
    next_at: Instant,
    /// Why the file cannot be loaded.
    damage: Option<&'static str>,
}

impl Loading {
    pub(crate) fn new(source: Published, options: &Options) -> Self {
        Self {
            source,
            loader: Loader::new(options.slice_keys),
            slice_keys: options.slice_keys,
            read_bytes: CHUNKS_PER_READ * options.checkpoint_chunk_bytes as u64,
            offset: 0,
            read: None,
            failures: 0,
            next_at: Instant(0),
            damage: None,
        }
    }

    pub(crate) fn file(&self) -> File {
        File::Checkpoint(self.source.at.index.0)
    }

    pub(crate) fn installation(&self) -> Installation {
        let (index, bytes) = (self.source.at.index, self.source.bytes);
        Installation { index, total_bytes: bytes, received_bytes: bytes, verified_bytes: bytes }
    }

    /// When [`Self::advance`] has something to do.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.read.is_none().then_some(self.next_at)
    }

    pub(crate) fn owns(&self, id: ReadId) -> bool {
        self.read == Some(id)
    }

    pub(crate) fn on_read(&mut self, now: Instant, bytes: Result<Bytes, DiskFailure>) {
        self.read = None;
        if let Some(bytes) = bytes.ok().filter(|bytes| !bytes.is_empty()) {
            self.failures = 0;
            self.offset += bytes.len() as u64;
            self.damage = self.loader.feed(bytes).err().map(|error| error.rule);
        } else {
            self.failures += 1;
            self.next_at = now + RETRY_AFTER;
            self.damage =
                (self.failures == READ_ATTEMPTS).then_some("it cannot be read to its end");
        }
    }

    /// Requests the next read of the file or, after the last one, builds a limited part of the state. Returns
    /// the state when it is complete.
    pub(crate) fn advance(
        &mut self,
        now: Instant,
        next_read: &mut u64,
        effects: &mut Effects,
    ) -> Result<Option<State>, &'static str> {
        if let Some(reason) = self.damage {
            return Err(reason);
        }
        if self.deadline().is_none_or(|due| now < due) {
            return Ok(None);
        }
        if self.offset < self.source.bytes {
            let id = *self.read.insert(ReadId(*next_read));
            *next_read += 1;
            let (file, offset) = (self.file(), self.offset);
            let length = self.read_bytes.min(self.source.bytes - offset);
            effects.push(Effect::Read(id, DiskRead { file, offset, length }));
            return Ok(None);
        }
        if !self.loader.found(self.slice_keys).map_err(|error| error.rule)? {
            return Ok(None);
        }
        let loader = core::mem::replace(&mut self.loader, Loader::new(self.slice_keys));
        let (at, state) = loader.finish().map_err(|error| error.rule)?;
        if at == self.source.at { Ok(Some(state)) } else { Err("it holds a different snapshot") }
    }
}
