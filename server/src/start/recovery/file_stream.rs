//! Reads one file from front to back on other threads, a few chunks ahead of its user.
//!
//! Getting pages from the kernel costs more than filling them. So buffers lie in huge pages and are used
//! again, and chunks that are not in the page cache bypass it, if the system supports that. The threads
//! take the chunks in turn, so that one gets pages while another waits for the disk.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::num::NonZeroU64;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::mpsc::{Receiver, sync_channel};
use std::sync::{Arc, Mutex, Weak};

use bytes::Bytes;
use memmap2::MmapMut;

use crate::system::{os, threads};

/// Recovery reads a checkpoint in pieces of this size, so each of them is one chunk.
pub(super) const CHUNK_BYTES: u64 = 4 << 20;
const THREADS: u64 = 3;
/// Each thread has one chunk ready, and reads another.
const CHUNKS_AHEAD: usize = 2 * THREADS as usize;

/// Full-size buffers of dropped chunks, kept for reuse.
pub(super) type Spares = Arc<Mutex<Vec<MmapMut>>>;

struct Chunk {
    buffer: Option<MmapMut>,
    spares: Weak<Mutex<Vec<MmapMut>>>,
}

impl AsRef<[u8]> for Chunk {
    fn as_ref(&self) -> &[u8] {
        self.buffer.as_deref().unwrap_or_default()
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        if let Some(spares) = self.spares.upgrade()
            && let Ok(mut spares) = spares.lock()
            && spares.len() <= CHUNKS_AHEAD
        {
            spares.extend(self.buffer.take_if(|it| it.len() as u64 == CHUNK_BYTES));
        }
    }
}

/// The threads end after this is dropped.
pub(super) struct FileStream {
    /// One channel per reader thread. The channel at the front delivers the next chunk.
    coming: VecDeque<Receiver<io::Result<Bytes>>>,
    /// The chunks from `start` on that have arrived.
    window: VecDeque<Bytes>,
    start: u64,
    file_bytes: u64,
}

impl FileStream {
    pub(super) fn open(path: &Path, offset: u64, spares: &Spares) -> io::Result<Self> {
        let (source, start) = (Arc::new(Source::open(path)?), offset - offset % CHUNK_BYTES);
        let (file_bytes, mut coming) = (source.bytes, VecDeque::new());
        for first in (start..file_bytes).step_by(CHUNK_BYTES as usize).take(THREADS as usize) {
            let (source, spares) = (Arc::clone(&source), Arc::clone(spares));
            let (done, chunks) = sync_channel(1);
            threads::spawn("file-stream", move || {
                let mut offsets = (first..file_bytes).step_by((THREADS * CHUNK_BYTES) as usize);
                _ = offsets.try_for_each(|offset| done.send(source.chunk(offset, &spares)));
            })?;
            coming.push_back(chunks);
        }
        Ok(Self { coming, window: VecDeque::new(), start, file_bytes })
    }

    /// Whether a read from this offset needs no chunk that was dropped, and skips none.
    pub(super) fn continues_at(&self, offset: u64) -> bool {
        (self.start..=self.window_end()).contains(&offset)
    }

    fn window_end(&self) -> u64 {
        self.start + self.window.len() as u64 * CHUNK_BYTES
    }

    /// These bytes, up to the end of the file, in one slice for each chunk. Earlier chunks are dropped.
    /// After an error the stream must not be used again.
    pub(super) fn read(&mut self, offset: u64, length: u64) -> io::Result<Vec<Bytes>> {
        while self.start + CHUNK_BYTES <= offset && self.window.pop_front().is_some() {
            self.start += CHUNK_BYTES;
        }
        let (mut parts, mut at) = (Vec::new(), offset);
        let end = self.file_bytes.min(offset.saturating_add(length));
        while at < end {
            while self.window_end() <= at {
                self.window.push_back(self.coming[0].recv().map_err(io::Error::other)??);
                self.coming.rotate_left(1);
            }
            let chunk = &self.window[((at - self.start) / CHUNK_BYTES) as usize];
            let first = at % CHUNK_BYTES;
            let count = (CHUNK_BYTES - first).min(end - at);
            parts.push(chunk.slice(first as usize..(first + count) as usize));
            at += count;
        }
        Ok(parts)
    }
}

struct Source {
    cached: File,
    /// None if the file system has no direct I/O.
    direct: Option<File>,
    bytes: u64,
}

impl Source {
    fn open(path: &Path) -> io::Result<Self> {
        let cached = File::open(path)?;
        // The kernel's own read-ahead would make every chunk look cached.
        os::advise_random(&cached);
        Ok(Self { bytes: cached.metadata()?.len(), cached, direct: os::open_direct(path).ok() })
    }

    fn chunk(&self, offset: u64, spares: &Spares) -> io::Result<Bytes> {
        let length = CHUNK_BYTES.min(self.bytes - offset) as usize;
        let spare = spares.lock().ok().and_then(|mut all| all.pop_if(|it| it.len() == length));
        let mut buffer = spare.map_or_else(|| MmapMut::map_anon(length), Ok)?;
        os::advise_huge_pages(&buffer);
        if self.read_past_cache(&mut buffer, offset).is_err() {
            self.cached.read_exact_at(&mut buffer, offset)?;
        }
        Ok(Bytes::from_owner(Chunk { buffer: Some(buffer), spares: Arc::downgrade(spares) }))
    }

    /// Reads a chunk with direct I/O. Fails if the chunk seems to be cached, or is the unaligned end of the
    /// file. The caller then reads through the page cache.
    fn read_past_cache(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let length = buffer.len() as u64;
        let direct =
            self.direct.as_ref().filter(|_| os::is_uncached(&self.cached, offset + length / 2));
        direct.ok_or(ErrorKind::Unsupported)?.read_exact_at(buffer, offset)?;
        // After a failed fsync, the page cache can differ from the disk. Drop any cached pages of this chunk,
        // so that later reads see the same bytes as this direct read.
        os::drop_cached(&self.cached, offset, NonZeroU64::new(length))
    }
}
