//! Encodes responses that hold many *records* (the store's key-value pairs).
//!
//! A small response is encoded at once. In a large one, the lists are *deferred*: they are encoded bit by
//! bit, as the connection sends the earlier bytes.

use std::collections::VecDeque;
use std::fmt;
use std::iter::Peekable;
use std::ops::Range;

use bytes::{BufMut, Bytes, BytesMut};
use quorra_core::store::v3::{Detail, LeaseId, LeaseList, Record, Records};

use crate::http::{Body, LazyBody};

/// A response of at least this size is encoded as the connection drains.
pub const LAZY_BYTES_MIN: usize = 64 << 10;

/// A record's position in a response, and how much of it to encode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place {
    /// The protobuf field number of the list that contains the record.
    pub field: u8,
    /// Which fields of the record are included.
    pub detail: Detail,
    /// Whether the record is the first of its list.
    pub first: bool,
}

impl Place {
    /// The record's value, or nothing if values are omitted.
    #[must_use]
    pub fn value<'a>(&self, record: &'a Record) -> &'a [u8] {
        if self.detail == Detail::Whole { record.value() } else { &[] }
    }
}

/// Appends the given byte range of a record's value.
///
/// The range starts at a multiple of three, so that base64 parts can be concatenated. The fields before the
/// value are written with the first part, and those after it with the last.
pub type WriteRecord = fn(&mut BytesMut, &Record, Place, Range<usize>);

/// Appends one lease of a list.
pub type WriteLease = fn(&mut BytesMut, LeaseId);

/// A non-empty part of a response.
enum Piece {
    Text(Bytes),
    Records(Pending),
    Leases(Peekable<<LeaseList as IntoIterator>::IntoIter>, WriteLease),
}

/// Records that are not encoded yet.
struct Pending {
    /// The next record, and how many bytes of its value are already written.
    next: (Record, usize),
    behind: <Records as IntoIterator>::IntoIter,
    place: Place,
}

impl Pending {
    /// Appends the next record, or about `wanted` bytes of its value. Returns whether more remains.
    fn put(&mut self, out: &mut BytesMut, wanted: usize, write_record: WriteRecord) -> bool {
        let (record, told) = &mut self.next;
        let length = self.place.value(record).len();
        let end = length.min(*told + wanted.next_multiple_of(3));
        write_record(out, record, self.place, *told..end);
        *told = end;
        if end < length {
            return true;
        }
        self.place.first = false;
        let next = self.behind.next().map(|record| (record, 0));
        next.map(|next| self.next = next).is_some()
    }
}

/// The rest of a large response: encoded bytes, and records that are not encoded yet.
///
/// Records are shared handles, so later writes to the store do not change them.
pub struct Pieces {
    pieces: VecDeque<Piece>,
    write_record: WriteRecord,
    /// The bytes left to write. Known for protobuf, but not for JSON.
    remaining: Option<u64>,
    /// The memory used by the record handles.
    held_bytes: usize,
}

impl fmt::Debug for Pieces {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Pieces({} left)", self.pieces.len())
    }
}

impl LazyBody for Pieces {
    fn remaining(&self) -> Option<u64> {
        self.remaining
    }

    fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    fn fill(&mut self, out: &mut BytesMut, wanted: usize) -> bool {
        let start = out.len();
        let enough = start + wanted;
        while out.len() < enough
            && let Some(piece) = self.pieces.front_mut()
        {
            let more = match piece {
                Piece::Text(text) => {
                    out.put_slice(text);
                    false
                }
                Piece::Leases(leases, put) => {
                    leases.take(1).for_each(|lease| put(out, lease));
                    leases.peek().is_some()
                }
                Piece::Records(records) => records.put(out, enough - out.len(), self.write_record),
            };
            if !more {
                self.pieces.pop_front();
            }
        }
        if let Some(remaining) = &mut self.remaining {
            *remaining -= (out.len() - start) as u64;
        }
        !self.pieces.is_empty()
    }
}

/// Builds a response from its parts, in order. Records are encoded at once if the response is small, and
/// deferred otherwise.
pub struct PieceWriter {
    /// The bytes written since the last deferred list.
    pub out: BytesMut,
    pieces: VecDeque<Piece>,
    lazy: bool,
    held_bytes: usize,
    write_record: WriteRecord,
}

impl fmt::Debug for PieceWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PieceWriter({} bytes)", self.out.len())
    }
}

impl PieceWriter {
    /// A writer for a response whose estimated size is `bytes`.
    #[must_use]
    pub fn new(bytes: usize, write_record: WriteRecord) -> Self {
        let lazy = bytes >= LAZY_BYTES_MIN;
        let out = BytesMut::with_capacity(if lazy { 0 } else { bytes });
        Self { out, pieces: VecDeque::new(), lazy, held_bytes: 0, write_record }
    }

    /// Appends a list of records. The caller writes any syntax around the list, such as JSON's brackets.
    pub fn records(&mut self, field: u8, records: Records, detail: Detail) {
        let mut place = Place { field, detail, first: true };
        if self.lazy {
            self.held_bytes += records.len() * size_of::<Record>();
            self.end_text();
            let mut behind = records.into_iter();
            if let Some(first) = behind.next() {
                let next = (first, 0);
                self.pieces.push_back(Piece::Records(Pending { next, behind, place }));
            }
            return;
        }
        for record in records.iter() {
            (self.write_record)(&mut self.out, record, place, 0..place.value(record).len());
            place.first = false;
        }
    }

    /// Appends lease IDs: the first with `put_first`, and the others with `put`.
    pub fn leases(&mut self, leases: LeaseList, put_first: WriteLease, put: WriteLease) {
        let held_bytes = leases.held_bytes();
        let mut leases = leases.into_iter().peekable();
        if let Some(first) = leases.next() {
            put_first(&mut self.out, first);
        }
        if !self.lazy || leases.peek().is_none() {
            return leases.for_each(|lease| put(&mut self.out, lease));
        }
        self.held_bytes += held_bytes;
        self.end_text();
        self.pieces.push_back(Piece::Leases(leases, put));
    }

    fn end_text(&mut self) {
        let text = self.out.split().freeze();
        self.pieces.extend((!text.is_empty()).then_some(Piece::Text(text)));
    }

    /// Returns the body. `bytes` is its exact length, if that is known.
    #[must_use]
    pub fn finish(mut self, bytes: Option<usize>) -> Body {
        if self.pieces.is_empty() {
            return Body::Full(self.out.freeze());
        }
        self.end_text();
        let remaining = bytes.map(|bytes| bytes as u64);
        Body::Lazy(Box::new(Pieces {
            pieces: self.pieces,
            write_record: self.write_record,
            held_bytes: self.held_bytes,
            remaining,
        }))
    }
}
