//! A buffered read position in a WAL segment.

#![deny(clippy::indexing_slicing, clippy::expect_used, clippy::panic)]
#![deny(clippy::arithmetic_side_effects, clippy::as_conversions)]

use bytes::Bytes;

use super::record::wide;
use crate::disk::{DiskRead, File};

/// The usual size of one read. Decoded entries share the read buffer.
const READ_BYTES: u64 = 4 << 20;

/// The part of the segment that is being read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Header,
    Records,
    /// Scanning for intact record headers, without following the checksum chain.
    Search,
}

/// An offset in a segment, and the buffered part of the file (`piece`).
#[derive(Debug)]
pub(super) struct Cursor {
    pub(super) segment: u64,
    pub(super) length: u64,
    pub(super) offset: u64,
    pub(super) phase: Phase,
    piece: Bytes,
    piece_offset: u64,
    /// The length of the outstanding read.
    asked: Option<u64>,
}

impl Cursor {
    /// At the start of a segment that is `length` bytes long.
    pub(super) fn new(segment: u64, length: u64) -> Self {
        let phase = Phase::Header;
        Self {
            segment,
            length,
            offset: 0,
            phase,
            piece: Bytes::new(),
            piece_offset: 0,
            asked: None,
        }
    }

    /// Takes the result of the outstanding read, if any. Returns false if it is missing, unexpected or
    /// of the wrong length.
    pub(super) fn give(&mut self, bytes: Option<Bytes>) -> bool {
        match (self.asked.take(), bytes) {
            (None, None) => true,
            (Some(asked), Some(bytes)) if wide(bytes.len()) == asked => {
                self.piece = bytes;
                true
            }
            _ => false,
        }
    }

    /// The number of bytes from the cursor to the end of the file.
    pub(super) fn left(&self) -> u64 {
        self.length.saturating_sub(self.offset)
    }

    /// The buffered bytes from the cursor on, if there are at least `least`. Otherwise returns the read
    /// that fetches them. The file must have that many bytes left.
    pub(super) fn window(&self, least: u64) -> Result<Bytes, DiskRead> {
        let skipped =
            self.offset.checked_sub(self.piece_offset).and_then(|n| usize::try_from(n).ok());
        match skipped.filter(|skipped| *skipped <= self.piece.len()) {
            Some(skipped) if wide(self.piece.len().saturating_sub(skipped)) >= least => {
                Ok(self.piece.slice(skipped..))
            }
            _ => Err(DiskRead {
                file: File::Segment(self.segment),
                offset: self.offset,
                length: least.max(READ_BYTES).min(self.left()),
            }),
        }
    }

    /// Records `read` as outstanding, and drops the buffer.
    pub(super) fn ask(&mut self, read: DiskRead) {
        self.piece = Bytes::new();
        self.piece_offset = read.offset;
        self.asked = Some(read.length);
    }

    /// Moves the cursor forward.
    pub(super) fn advance(&mut self, bytes: u64) {
        self.offset = self.offset.saturating_add(bytes);
    }
}
