//! The write-ahead log (WAL): how the term, the vote and the entries are stored and recovered.
//!
//! The log is a sequence of *segments* (files). Each holds a header, then *records*, then preallocated zeros.
//! One submission from Raft is a *batch*: one or more records in a single write. Every record repeats the
//! term, vote, base (the snapshot position to which the log was last reset) and commit index, so recovery can
//! start at any segment, and *cutting* (purging) the log only removes old files.
//!
//! **Two checksums.** An entry's checksum covers its payload. The leader computes it once, and it is
//! carried unchanged through the network and the log. A record's checksum covers its header, its
//! position (segment, offset, sequence number), the previous record's checksum, and its entries'
//! checksums. So a misplaced or leftover record is never mistaken for the next one, and payloads need
//! only one checksum.
//!
//! **Torn tail or corruption?** A crash may lose any part of the unsynced data. Bit rot may damage
//! synced data. Both leave an unreadable record, but only an unsynced one may be dropped. To tell them
//! apart, each record stores `durable_before`: the last record that was synced when it was written.
//!
//! ```text
//! record            7   8   9   10
//! durable before    6   6   8   8
//! ```
//!
//! If record 9 is unreadable, record 10 does not show that it was synced. Both count as the unsynced,
//! unacknowledged tail, and are dropped. If record 8 is unreadable, records 9 and 10 prove that it was
//! synced. That is corruption, so recovery changes nothing and fails with the file, offset and reason. No
//! record proves that the newest one was synced, so a log that becomes idle *closes the gap* by appending an
//! empty record. Until then, a damaged record is corruption if no torn write can have caused the damage (see
//! `tear`). A sector that the disk has zeroed looks exactly like a torn write. That loss is detected through
//! the peers, which remember what this member acknowledged.
//!
//! **A new term or vote is repeated.** No peer can restore a forgotten vote. So empty records after its batch
//! carry it into the next disk block, in the same write. If either block is lost, recovery still finds it,
//! even in a tail that it drops.
//!
//! **Every start opens a new segment.** A dropped tail is never overwritten, because a later recovery
//! could mistake its remains for newer records. The first record of the new segment continues the
//! numbering and the checksum chain from the last valid record. The leftover records are harmless:
//! their `durable_before` was checked when the tail was dropped.
//!
//! **Recovered data must be durable.** The page cache outlives a crashed process, so the driver syncs
//! the files that it lists ([`Found`]) before recovery reads them. That is not enough after a failed
//! fsync: Linux keeps the unwritten pages readable and marks them clean. So the records that no later
//! one proves durable are rewritten and synced before the member relies on them
//! ([`Recovered::unproven`]).
//!
//! **Detecting a lost end of the log.** The newest durable record is periodically noted in a separate
//! file ([`Mark`]). Record numbers keep growing even when entries are overwritten, so a log that ends
//! before its mark has lost data.
//!
//! **Detecting a truncated segment.** A segment's preallocated length ([`Extent`]) is stored with the
//! mark before any record is written to that space. So a truncated file is detected even if it lost
//! only records of the last second, which the mark does not cover yet.
//!
//! This module does no I/O (drivers do), and does not interpret entries.

mod covered;
mod cursor;
mod error;
mod hostile;
mod places;
mod record;
mod recovery;
mod replay;
mod salvage;
mod segments;
mod survey;
mod tear;
mod writer;

pub use error::RecoveryError;
pub use hostile::{recover_from_bytes, reseal};
pub use recovery::{Recovered, Recovery, Step, Tail};
pub(crate) use salvage::Scan;
pub(crate) use survey::{Survey, Surveyed};
pub use writer::Wal;

use crate::disk::File;
use crate::identity::{ClusterId, Incarnation, MemberId};
use crate::raft::Index;

/// The reason that is reported for a record at the end of the WAL that no torn write explains.
pub(crate) const DAMAGED_TAIL: &str =
    "a record at the end of the WAL was damaged after it was written";

/// The owner of a WAL, stored in every segment header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster that the log belongs to.
    pub cluster: ClusterId,
    /// The member that wrote it.
    pub member: MemberId,
    /// Identifies the run of the member's process that created the segment.
    pub incarnation: Incarnation,
}

/// The WAL's durable high-water mark: this record and all earlier ones are on stable storage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Mark {
    /// The record's sequence number, or zero if there is no record.
    pub record: u64,
    /// The segment that it lies in.
    pub segment: u64,
    /// The log's last entry at that time.
    pub last: Index,
}

/// The preallocated length of a segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Extent {
    /// The segment's sequence number, or zero for none.
    pub segment: u64,
    /// In bytes, zeros included.
    pub length: u64,
}

impl Identity {
    /// How many bytes [`Self::of_segment`] needs.
    pub const HEADER_BYTES: u64 = record::SEGMENT_HEADER_BYTES as u64;

    /// Who created the segment that begins with these bytes; none if its header is damaged.
    #[must_use]
    pub fn of_segment(bytes: &[u8]) -> Option<Self> {
        record::SegmentHeader::decode(bytes).ok().map(|header| header.identity)
    }
}

/// A file found in the data directory. The driver has synced it, so that nothing which recovery reads can be
/// lost afterwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Found {
    /// The file. Temporary files are never listed.
    pub file: File,
    /// Its size.
    pub length: u64,
}
