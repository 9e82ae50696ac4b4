//! The file format of a log piece: a backup file that holds a run of committed entries.
//!
//! A *point* is a log index and term, with the timestamp of the last command up to there.
//!
//! ```text
//! magic | version | cluster | the point before the first entry | entries ... | CRC-32C of all that
//! entry    term (varint)  kind (1)  payload (block)  the entry's own checksum (4)
//! ```

use alloc::vec::Vec;

use bytes::Bytes;
use crc32c::crc32c;

use super::{Content, Piece, Point, Series};
use crate::codec::{DecodeError, Reader, Write};
use crate::format::BACKUP_LOG_VERSION;
use crate::raft::{Entry, EntryKind, Index, Term};
use crate::time::WallTime;

const MAGIC: &[u8] = b"QuorraBk";
const CHECKSUM_BYTES: usize = 4;

/// Makes a piece of the entries that follow `start`. There must be at least one.
#[must_use]
pub fn encode(series: Series, start: Point, entries: &[Entry]) -> (Piece, Bytes) {
    let mut out = Vec::with_capacity(entries.iter().map(|entry| entry.payload.len() + 20).sum());
    out.put_bytes(MAGIC);
    out.put_byte(BACKUP_LOG_VERSION);
    out.put_u64(series.cluster.0);
    out.put_u64(start.index.0);
    out.put_u64(start.term.0);
    out.put_i64(start.time.0);
    for entry in entries {
        out.put_varint(entry.term.0);
        out.put_byte(entry.kind.code());
        out.put_block(&entry.payload);
        out.put_u32(entry.checksum);
    }
    let checksum = crc32c(&out);
    out.put_u32(checksum);
    let (end, content) =
        (entries.iter().fold(start, Point::after), Content::Log { after: start.index });
    (Piece { series, end, content, is_encrypted: false }, out.into())
}

/// The point that a piece follows, and its entries.
///
/// # Errors
/// If the bytes are damaged, or are not what the piece's name says.
pub fn decode(piece: &Piece, bytes: &Bytes) -> Result<(Point, Vec<Entry>), DecodeError> {
    let covered = bytes.len().saturating_sub(CHECKSUM_BYTES);
    let mut reader = Reader::new(bytes.slice(..covered));
    if Reader::new(bytes.slice(covered..)).u32()? != crc32c(&bytes[..covered]) {
        return Err(reader.error("its checksum does not match"));
    }
    if reader.bytes(MAGIC.len())? != MAGIC || reader.u8()? != BACKUP_LOG_VERSION {
        return Err(reader.error("its format needs a newer version of Quorra"));
    }
    let cluster = reader.u64()?;
    let (index, term) = (Index(reader.u64()?), Term(reader.u64()?));
    let start = Point { index, term, time: WallTime(reader.i64()?) };
    let (mut end, mut entries) = (start, Vec::new());
    while reader.remaining() > 0 && end.index < piece.end.index {
        let (term, kind) = (Term(reader.varint()?), EntryKind::of_code(reader.u8()?));
        let kind = kind.ok_or_else(|| reader.error("an entry has an unknown kind"))?;
        let entry = Entry::new(term, end.index.next(), kind, reader.block()?);
        if entry.checksum != reader.u32()? {
            return Err(reader.error("the checksum of an entry does not match"));
        }
        end = end.after(&entry);
        entries.push(entry);
    }
    let found = (cluster, Content::Log { after: start.index }, end, reader.remaining());
    match found == (piece.series.cluster.0, piece.content, piece.end, 0) {
        true => Ok((start, entries)),
        false => Err(reader.error("its content does not match its name")),
    }
}
