//! Checks that a member's disk usage is bounded by its state, however long it has run.
//!
//! A member keeps taking checkpoints (Raft snapshots on disk) and removes the log that they cover. So the log
//! never much exceeds the checkpoint threshold plus the entries retained for lagging followers.

use std::collections::BTreeMap;

use quorra_core::raft::{Entry, Index};
use quorra_core::replica::Replica;

use super::{Verdict, require};
use crate::disk::Disk;
use crate::faults::Knobs;

/// The maximum size of a log entry: no simulated member accepts a larger request.
const ENTRY_BYTES: u64 = 64 << 10;
/// The largest item of a checkpoint holds the values of two entries.
const ITEM_BYTES: u64 = 2 * ENTRY_BYTES + 1_024;
/// A generous estimate of a WAL record's overhead beyond its payload.
const RECORD_BYTES: u64 = 200;
/// A term changes the hard state at most twice, and each change is repeated in the next block of 4 KiB.
const TERM_BYTES: u64 = 2 * (4_096 + 2 * RECORD_BYTES);
/// A segment may be half empty, because the next record did not fit it.
const WASTE: u64 = 2;
/// Extra segments that are allowed: the first, the last, the preallocated one, and one in transition.
const SEGMENTS_SPARE: u64 = 4;
/// The newest checkpoint, the previous one while it is sent to a follower, and the one being written.
const CHECKPOINTS_MAX: usize = 3;

/// Describes excess data on the disk of a member that has had time to clean up. Empty if there is none.
///
/// The member must have applied all of `ledger`, the committed log. Each of its `starts` may have left a
/// nearly empty WAL segment.
#[must_use]
pub fn overgrown(
    disk: &Disk,
    replica: &Replica,
    knobs: &Knobs,
    (ledger, starts): (&BTreeMap<Index, Entry>, u64),
) -> String {
    let (status, base) = (replica.status(), replica.raft().base().index);
    let sizes = |from: Index| ledger.range(from.next()..).map(|(_, entry)| entry.payload.len());
    // The newest checkpoint is at this index, or earlier if the log is shorter than the retention limit.
    let checkpoint = Index(base.0 + knobs.entries_kept(status.member));
    // The checkpoint can also be later: a snapshot that replaces a divergent state does not shorten the log.
    let checkpoint = checkpoint.max(Index(disk.newest_checkpoint()));
    let uncovered = sizes(checkpoint).sum::<usize>() as u64;
    let due = knobs.checkpoint_log_bytes.max(status.state_bytes);
    // An unused cluster takes its first checkpoint after its key, and most core seeds propose none.
    let awaits_key = replica.state().cluster_key().is_none() && replica.state().is_unused();
    if uncovered > due && !(awaits_key && disk.checkpoints() == 0) {
        return format!("no checkpoint covers {uncovered} bytes, and one is due after {due}");
    }
    // After a restart, the log's base is the checkpoint, but the entries retained before it are still on
    // disk.
    let kept_from = Index(base.0.saturating_sub(knobs.entries_kept(status.member)));
    // A backup ends with a command, not with a new leader's empty entry, and the WAL retains that command.
    let last_command = ledger.iter().rev().find(|(_, entry)| !entry.payload.is_empty());
    let kept_from = match last_command.filter(|_| replica.backups().is_some()) {
        Some((index, _)) => kept_from.min(index.previous()),
        None => kept_from,
    };
    let needed: u64 = sizes(kept_from).map(|payload| payload as u64 + RECORD_BYTES).sum();
    let first_term = ledger.get(&kept_from).map_or(0, |entry| entry.term.0);
    let needed = needed + status.term.0.saturating_sub(first_term) * TERM_BYTES;
    let most = WASTE * needed + (SEGMENTS_SPARE + starts) * disk.largest_segment();
    let (log, checkpoints) = (disk.log_bytes(), disk.checkpoints());
    if log > most {
        return format!("{log} bytes of log are kept where {most} are enough");
    }
    match checkpoints {
        0..=CHECKPOINTS_MAX => String::new(),
        _ => format!("{checkpoints} checkpoints are kept"),
    }
}

/// Checks that no chunk of a checkpoint is longer than recovery accepts: the chunk size plus one item.
///
/// # Errors
/// When one is longer.
pub fn check_chunks(disk: &Disk, knobs: &Knobs) -> Verdict {
    let most = knobs.snapshot_part_bytes as u64 + ITEM_BYTES;
    let longest = disk.longest_chunk();
    require(longest <= most, || {
        format!("a checkpoint has a chunk of {longest} bytes, and no start reads more than {most}")
    })
}
