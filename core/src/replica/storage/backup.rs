//! Disk access for the continuous backup: retains and reads the WAL, and requests checkpoints (Raft snapshots
//! on disk).

use alloc::vec::Vec;

use bytes::Bytes;

use super::Storage;
use crate::disk::{DiskFailure, DiskRead};
use crate::raft::{Entry, Index, Position};
use crate::replica::{Effect, Effects, ReadId};

impl Storage {
    /// Retains the WAL after the oldest index in `wanted` for which that takes at most `bytes_max` bytes.
    /// Nothing is retained for the backup if no index qualifies, or while disk space is low.
    pub(in crate::replica) fn keep_for_backup(
        &mut self,
        wanted: impl Iterator<Item = Index>,
        bytes_max: u64,
    ) {
        let bytes = |index| self.log.wal.bytes_since(Position { index, ..Position::default() });
        let fits = |index: &Index| !self.space.is_short() && bytes(*index) <= bytes_max;
        self.kept_for_backup = wanted.filter(fits).min();
    }

    /// Starts a read of about `bytes` of the WAL, beginning at entry `from`. None if the WAL no longer holds
    /// it.
    pub(in crate::replica) fn read_entries(
        &mut self,
        from: Index,
        bytes: u64,
        effects: &mut Effects,
    ) -> Option<(ReadId, DiskRead)> {
        let (read, id) = (self.log.wal.locate(from, bytes)?, ReadId(self.next_read));
        self.next_read += 1;
        effects.push(Effect::Read(id, read));
        Some((id, read))
    }

    /// Decodes the result of a read that `read_entries` started. Empty if the read has failed.
    pub(in crate::replica) fn decode_entries(
        &self,
        read: DiskRead,
        bytes: Result<Bytes, DiskFailure>,
        from: Index,
    ) -> Vec<Entry> {
        bytes.ok().and_then(|bytes| self.log.wal.decode(read, bytes, from).ok()).unwrap_or_default()
    }

    /// Returns the index of the newest checkpoint if it includes this entry. Otherwise requests a new
    /// checkpoint.
    pub(in crate::replica) fn checkpoint_reaching(&mut self, index: Index) -> Option<Index> {
        let checkpoints = &mut self.transfers.checkpoints;
        let newest = checkpoints.published().map(|it| it.at.index).filter(|it| *it >= index);
        if newest.is_none() {
            checkpoints.want();
        }
        newest
    }
}
