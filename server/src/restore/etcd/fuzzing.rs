//! The entry point of the fuzz target `etcd_wal`.

use bytes::Bytes;

use super::log::Log;

/// Reads the first segment of a WAL, and returns the indexes of its committed entries after its
/// last snapshot, or none if some are missing.
///
/// # Errors
/// If the segment is damaged.
pub fn committed_entries(segment: &[u8], is_last: bool) -> Result<Option<Vec<u64>>, String> {
    let mut log = Log::default();
    log.take(Bytes::copy_from_slice(segment), is_last, true)?;
    let start = log.snapshots().next_back().map_or(0, |(index, _)| index);
    let entries = log.entries(start, log.commit_index).ok();
    Ok(entries.map(|entries| entries.map(|(index, _)| index).collect()))
}
