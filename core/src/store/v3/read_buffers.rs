//! Finds a checkpoint's records in the buffers that the file was read into.
//!
//! A *checkpoint* is a Raft snapshot on disk, and is decoded one *chunk* at a time. A chunk that spans
//! buffers is decoded from a temporary copy. Most of its records still lie within one buffer, so the store
//! can refer to them there instead of copying them.

use alloc::collections::VecDeque;

use bytes::Bytes;

/// The buffers that hold the current chunk and what follows it. If none was pushed, `locate` finds nothing.
#[derive(Debug, Default)]
pub(in crate::store) struct ReadBuffers {
    /// Each with its offset in the file.
    buffers: VecDeque<(u64, Bytes)>,
    read_end: u64,
    chunk_end: u64,
}

/// A slice of a read buffer.
pub(super) struct Located {
    pub(super) bytes: Bytes,
    pub(super) buffer_offset: u64,
    pub(super) buffer_bytes: usize,
}

impl ReadBuffers {
    /// Adds the next bytes of the file.
    pub(in crate::store) fn push(&mut self, buffer: Bytes) {
        let offset = self.read_end;
        self.read_end += buffer.len() as u64;
        self.buffers.push_back((offset, buffer));
    }

    /// Moves on to the next chunk, which takes this many bytes of the file.
    pub(in crate::store) fn begin_chunk(&mut self, bytes: usize) {
        let passed =
            self.buffers.partition_point(|(at, it)| at + it.len() as u64 <= self.chunk_end);
        self.buffers.drain(..passed);
        self.chunk_end += bytes as u64;
    }

    /// Finds the `length` bytes that end `remaining` bytes before the end of the current chunk. None unless a
    /// single buffer holds them all.
    pub(super) fn locate(&self, length: usize, remaining: usize) -> Option<Located> {
        let start = self.chunk_end.checked_sub((length + remaining) as u64)?;
        let number = self.buffers.partition_point(|(offset, _)| *offset <= start).checked_sub(1)?;
        let (buffer_offset, buffer) = &self.buffers[number];
        let at = usize::try_from(start - buffer_offset).ok()?;
        let bytes = buffer.slice_ref(buffer.get(at..at + length)?);
        Some(Located { bytes, buffer_offset: *buffer_offset, buffer_bytes: buffer.len() })
    }
}
