//! A member's disk holds no more than its state needs, however long it has run.
//!
//! Checkpoints go on, and what they cover is removed: so the log is never much longer than what
//! makes the next checkpoint due and what is kept for lagging followers.

use std::collections::BTreeMap;

use quorra_core::raft::{Entry, Index};
use quorra_core::replica::Replica;

use super::{Verdict, require};
use crate::disk::Disk;
use crate::faults::Knobs;

/// What an entry takes in the log at most: no simulated member takes a larger request.
const ENTRY_BYTES: u64 = 64 << 10;
/// The largest item of a checkpoint shows the values of two entries.
const ITEM_BYTES: u64 = 2 * ENTRY_BYTES + 1_024;
/// What a record has beside its payload, with room to spare.
const RECORD_BYTES: u64 = 200;
/// A segment may be half empty, because the next record did not fit it.
const WASTE: u64 = 2;
/// The first segment, the last, the prepared one, and one on its way.
const SEGMENTS_SPARE: u64 = 4;
/// The newest, the one before it while somebody is sent it, and the one that is being written.
const CHECKPOINTS_MAX: usize = 3;

/// What a member that had time to clean up should have removed; empty if nothing. It has applied
/// the whole ledger. Each of its `starts` may have left a segment that is hardly used.
#[must_use]
pub fn overgrown(
    disk: &Disk,
    replica: &Replica,
    knobs: &Knobs,
    (ledger, starts): (&BTreeMap<Index, Entry>, u64),
) -> String {
    let (status, base) = (replica.status(), replica.raft().base().index);
    let sizes = |from: Index| ledger.range(from.next()..).map(|(_, entry)| entry.payload.len());
    // The newest checkpoint stands here, or earlier if the log is shorter than what may be kept.
    let checkpoint = Index(base.0 + knobs.entries_kept(status.member));
    // A snapshot that replaces an outvoted state leaves the log as it is.
    let checkpoint = checkpoint.max(Index(disk.newest_checkpoint()));
    let uncovered = sizes(checkpoint).sum::<usize>() as u64;
    let due = knobs.checkpoint_log_bytes.max(status.state_bytes);
    if uncovered > due {
        return format!("no checkpoint covers {uncovered} bytes, and one is due after {due}");
    }
    // A start knows the log from the checkpoint on; what was kept before it is there as well.
    let kept_from = Index(base.0.saturating_sub(knobs.entries_kept(status.member)));
    let needed: u64 = sizes(kept_from).map(|payload| payload as u64 + RECORD_BYTES).sum();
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

/// No chunk of a checkpoint is longer than a start reads: what fills one, and an item.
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
