//! Every stored and transmitted format, its version, and the format level that introduced it.
//!
//! A *format level* names everything that members must agree on: commands and their results,
//! checkpoint chunks, and peer messages. Each version of Quorra supports the levels up to
//! [`Level::CURRENT`]. The level that a cluster uses is part of its replicated state. It starts at
//! 1, and the leader raises it with a log entry once every member, learners included, has reported
//! that it supports more. It never goes down. Above [`Level::AUTOMATIC`], a cluster that is not new
//! also waits until its upgrade is finalized, so that members can return to the previous version.
//!
//! - Level 1 (0.1.0, commit 8a8526f) has the original formats.
//! - Level 2 (0.2.0) adds the `FormatLevel` command, the commands of a live import, and their checkpoint
//!   chunks. Unknown peer frames, messages and trailing fields are skipped. Compaction frees the values
//!   deleted at its revision. Members report their memory.
//! - Level 3 (0.3.0) adds its rows of [`PROTECTIONS`]. Members report their backup status, and whether they
//!   are ready to finalize an upgrade.
//! - Level 4 (0.4.0) adds a checkpoint chunk that tells apart logs with the same terms and indexes (module
//!   `store::term_marks`). A forwarded command names the only term in which it may be appended. Members
//!   report their progress, and a leader that hands over sends the remaining TTLs of leases to its successor.
//!
//! To add a command, a chunk or a message, or to change what applying an entry does:
//!
//! 1. If the current level has been released, add a level here.
//! 2. State it in [`Body::level`](crate::store::command::Body::level) or
//!    [`Message::level`](crate::replica::Message::level). For a chunk or a changed result, test
//!    [`State::level`](crate::store::State::level).
//! 3. If an upgraded cluster lacks a safeguard until then, add a row to [`PROTECTIONS`].
//! 4. Run `conformance/upgrade`.
//!
//! The messages of level 4 change nothing that is stored, so two members use them as soon as both can.
//!
//! The layout of the data directory is local to a member and needs no level. But until the upgrade is
//! finalized, the previous version must be able to read it, and the backups too.

use core::fmt;

use serde::{Deserialize, Serialize};

use crate::codec::{DecodeError, Reader};

/// The version in the header of a WAL segment.
pub const WAL_VERSION: u32 = 1;
/// The first byte of a command. A new kind of command gets a new tag and a level instead.
pub const COMMAND_VERSION: u8 = 1;
/// The version that checkpoints (Raft snapshots) are written in. All earlier ones can be read.
///
/// Version 2 added keys that span chunks, 3 alarms and the time of each v3 change, 4 the downgrade
/// target, and 5 the author of each v3 change.
pub const CHECKPOINT_VERSION: u8 = 5;
/// The version of the [`origin`](crate::disk::File::Origin) file.
pub const ORIGIN_VERSION: u32 = 1;
/// The version of the [`repair`](crate::disk::File::Repair) file, and of `origin` during a self-repair. It
/// adds the term and the vote.
pub const REPAIR_ORIGIN_VERSION: u32 = 2;
/// The start of each slot of the [`mark`](crate::disk::File::Mark) file. It has no version: new fields follow
/// the checksum, with a checksum of their own.
pub const MARK_MAGIC: &[u8; 8] = b"QuorraMk";
/// The version of the v2 store's dump inside a snapshot file.
pub const V2_DUMP_VERSION: u8 = 1;
/// The version of a backup's log files. The entries in them use the cluster's format level, as full backups
/// do.
pub const BACKUP_LOG_VERSION: u8 = 1;

/// The safeguards that a cluster lacks below a level. `quorractl doctor` lists those that are not
/// active yet.
pub const PROTECTIONS: &[(Level, &str)] = &[
    // One row for each, as a clause that can follow "after finalizing, ".
    (Level::Three, "clients can be limited with \"quorractl limit\""),
    (Level::Three, "an import has a random ID, and keeps watching its source after the switch"),
    (Level::Three, "a history records its parent and the point where it left it"),
    (Level::Three, "members of version 0.2.0, which do not compare histories, are refused"),
    (Level::Three, "the cluster remembers its backup target and key when all members restart"),
    (Level::Four, "a member notices every snapshot that lacks writes which it has applied"),
];

/// A format level that this version supports.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum Level {
    /// What 0.1.0 reads, writes and sends.
    #[default]
    One = 1,
    /// Since 0.2.0.
    Two = 2,
    /// Since 0.3.0.
    Three = 3,
    /// Since 0.4.0.
    Four = 4,
}

impl Level {
    /// The highest level that this version supports.
    pub const CURRENT: Self = Self::Four;
    /// The highest level that an upgraded cluster reaches before the upgrade is finalized.
    pub const AUTOMATIC: Self = Self::Two;
    const ALL: [Self; 4] = [Self::One, Self::Two, Self::Three, Self::Four];

    /// The level's number. It is also the version of the peer protocol at that level.
    #[must_use]
    pub fn number(self) -> u8 {
        self as u8
    }

    /// The level with this number, if this version supports it.
    #[must_use]
    pub fn of_number(number: u32) -> Option<Self> {
        Self::ALL.into_iter().find(|level| u32::from(level.number()) == number)
    }

    /// The first version of Quorra that supports the level.
    #[must_use]
    pub fn since(self) -> &'static str {
        match self {
            Self::One => "0.1.0",
            Self::Two => "0.2.0",
            Self::Three => "0.3.0",
            Self::Four => "0.4.0",
        }
    }

    /// Reads a stored level.
    pub(crate) fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        Self::of_number(reader.u8()?.into())
            .ok_or_else(|| reader.error("its format level needs a newer version of Quorra"))
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.number().fmt(f)
    }
}
