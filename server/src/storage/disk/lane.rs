//! The loops of the two writer threads. The *log lane* appends to the WAL. The *bulk lane* writes checkpoints
//! (Raft snapshots), and prepares WAL segments by filling them with zeros.

use std::collections::BTreeSet;
use std::io;
use std::sync::mpsc::Receiver;
use std::thread;
use std::time::{Duration, Instant};

use quorra_core::disk::{DiskFailure, DiskOp, File, Lane, Ticket};

use super::files::{Files, ZEROS, failure_of};
use super::wal_queue::WalQueue;
use super::{Completion, Completions, Paths, Tally, Work};

/// Bytes that may be written before they are synced, in the bulk lane.
const BULK_SYNC_BYTES: u64 = 1 << 20;
/// The bulk lane's rate limit. Zero-filling a WAL segment is exempt, because client writes wait for it.
const BULK_BYTES_PER_SECOND: u64 = 256 << 20;
/// Writes are joined up to this size. Beyond it, the copy costs more than another system call.
const JOINED_BYTES_MAX: usize = 256 << 10;
/// When the WAL syncs this much at a time, its space is allocated and not filled with zeros. Each sync
/// then has to update the file's metadata, which costs less than writing all bytes twice.
const LARGE_SYNC_BYTES: u64 = 256 << 10;

/// Performs the log's batches until there are no more or one fails.
pub(super) fn run_log(
    mut files: Files,
    queue: &WalQueue,
    completions: &Completions,
    tally: &Tally,
) {
    let mut gathered = Vec::new();
    while let Some(ticket) = queue.gather(&mut gathered) {
        if let Err(failure) = make_durable(&mut files, &gathered, tally) {
            return completions.give(Completion::Failed(Lane::Log, ticket, failure));
        }
        queue.give_back(&mut gathered);
        (completions.wake)();
    }
}

fn make_durable(files: &mut Files, batches: &[Work], tally: &Tally) -> Result<(), DiskFailure> {
    files.lock.run()?;
    let begun = Instant::now();
    let operations = batches.iter().flat_map(|work| &work.operations);
    perform_joined(files, operations).map_err(|error| failure_of(&error))?;
    let written = begun.elapsed();
    // After a failed fsync the file's content is unknown, so even `ENOSPC` counts as an I/O error.
    files.sync().map_err(|_| DiskFailure::Io)?;
    let mut done = tally.lock();
    done.log_bytes += batches.iter().map(Work::bytes).sum::<usize>() as u64;
    done.log_writes.count(written);
    done.log_syncs.count(begun.elapsed());
    Ok(())
}

/// Performs operations in order; small writes that follow each other in one file become one.
fn perform_joined<'a>(
    files: &mut Files,
    operations: impl Iterator<Item = &'a DiskOp>,
) -> io::Result<()> {
    let mut operations = operations.peekable();
    while let Some(operation) = operations.next() {
        let DiskOp::Write { file, offset, bytes } = operation else {
            perform(files, operation)?;
            continue;
        };
        let (mut pieces, mut length) = (vec![&bytes[..]], bytes.len());
        while let Some(DiskOp::Write { file: next, offset: at, bytes }) = operations.peek()
            && (next, *at) == (file, offset + length as u64)
            && length + bytes.len() <= JOINED_BYTES_MAX
        {
            pieces.push(bytes);
            length += bytes.len();
            operations.next();
        }
        match pieces[..] {
            [only] => files.write(*file, *offset, only)?,
            _ => files.write(*file, *offset, &pieces.concat())?,
        }
    }
    Ok(())
}

/// Performs operations in order, and waits until they are on stable storage.
pub(crate) fn write(paths: &Paths, operations: impl Iterator<Item = DiskOp>) -> io::Result<()> {
    let mut files = Files::open(paths, 2)?;
    for operation in operations {
        perform(&mut files, &operation)?;
    }
    files.sync()
}

fn perform(files: &mut Files, operation: &DiskOp) -> io::Result<()> {
    match *operation {
        DiskOp::Create(file) => files.create(file),
        DiskOp::Write { file, offset, ref bytes } => files.write(file, offset, bytes),
        DiskOp::Zero { .. } => unreachable!("zeros are written piece by piece"),
        DiskOp::Publish(file) => files.publish(file),
        DiskOp::Remove(file) => files.remove(file),
        DiskOp::Room(bytes) => files.require(bytes),
        DiskOp::SetAside(file) => unreachable!("the data directory sets {file} aside itself"),
    }
}

/// Performs the bulk lane's batches. A full disk fails a batch; anything else ends the lane.
pub(super) fn run_bulk(
    files: Files,
    queue: &Receiver<Work>,
    completions: &Completions,
    tally: Tally,
) {
    let wanting = BTreeSet::new();
    let mut lane = BulkLane {
        files,
        tally,
        wanting,
        unsynced: 0,
        batches: BatchSizes::default(),
        paced: Instant::now(),
    };
    let mut is_full = false;
    let mut queue = BulkQueue { channel: queue, ahead: None };
    while let Some((tickets, operations)) = queue.gather() {
        let asks = operations.iter().any(|operation| matches!(operation, DiskOp::Room(_)));
        let performed = lane.files.lock.run().and_then(|()| lane.perform_all(operations));
        match (is_full, &performed) {
            (false, Err(DiskFailure::Full)) => {
                is_full = true;
                log::warn!(
                    "the disk is nearly full, so writes that add data are rejected. Free disk \
                     space, or delete keys and compact"
                );
            }
            (true, Ok(())) if asks => {
                is_full = false;
                log::info!("the disk has enough free space again");
            }
            _ => {}
        }
        for ticket in tickets {
            completions.give(match performed {
                Ok(()) => Completion::Durable(Lane::Bulk, ticket),
                Err(failure) => Completion::Failed(Lane::Bulk, ticket, failure),
            });
            if performed == Err(DiskFailure::Io) {
                return;
            }
        }
    }
}

/// The bulk lane's batches, in their order.
struct BulkQueue<'a> {
    channel: &'a Receiver<Work>,
    /// Taken from the channel, and not given out yet.
    ahead: Option<Work>,
}

impl BulkQueue<'_> {
    /// Waits for the next batch. If it is a single write, the writes to the same file that are queued right
    /// after it are added, so that the parts of a snapshot share one fsync and its outcome.
    fn gather(&mut self) -> Option<(Vec<Ticket>, Vec<DiskOp>)> {
        let written = |work: &Work| match work.operations[..] {
            [DiskOp::Write { file, .. }] => Some(file),
            _ => None,
        };
        let first = self.ahead.take().or_else(|| self.channel.recv().ok())?;
        let (file, mut bytes) = (written(&first), first.bytes());
        let (mut tickets, mut operations) = (vec![first.ticket], first.operations);
        while file.is_some() && (bytes as u64) < BULK_SYNC_BYTES {
            self.ahead = self.channel.try_recv().ok();
            let Some(next) = self.ahead.take_if(|next| written(next) == file) else { break };
            bytes += next.bytes();
            tickets.push(next.ticket);
            operations.extend(next.operations);
        }
        Some((tickets, operations))
    }
}

/// Tracks how many bytes the WAL writes per fsync.
#[derive(Default)]
struct BatchSizes {
    /// The WAL's totals at the last call.
    bytes: u64,
    syncs: u64,
    are_large: bool,
}

impl BatchSizes {
    /// Given the WAL's current totals, returns whether the mean fsync since the last call was large. Without
    /// a new fsync, returns the previous result.
    fn are_large(&mut self, bytes: u64, syncs: u64) -> bool {
        if let Some(mean) = (bytes - self.bytes).checked_div(syncs - self.syncs) {
            *self = Self { bytes, syncs, are_large: mean >= LARGE_SYNC_BYTES };
        }
        self.are_large
    }
}

struct BulkLane {
    batches: BatchSizes,
    files: Files,
    tally: Tally,
    /// Files that could not be created on a full disk. Writes already queued for them must also fail with
    /// `Full`, because "file not found" would be a fatal I/O error.
    wanting: BTreeSet<File>,
    unsynced: u64,
    /// The earliest time at which the rate limit allows the writes so far to finish.
    paced: Instant,
}

impl BulkLane {
    fn perform_all(&mut self, operations: Vec<DiskOp>) -> Result<(), DiskFailure> {
        for operation in operations {
            match operation {
                DiskOp::Create(file) => self.create(file)?,
                DiskOp::Remove(file) => {
                    self.wanting.remove(&file);
                    self.files.remove(file).map_err(|error| failure_of(&error))?;
                }
                DiskOp::Write { file, .. } | DiskOp::Publish(file)
                    if self.wanting.contains(&file) =>
                {
                    return Err(DiskFailure::Full);
                }
                DiskOp::Write { file, offset, bytes } => {
                    self.pace(bytes.len() as u64);
                    self.write(file, offset, &bytes)?;
                }
                DiskOp::Zero { file, offset, length } => self.zero(file, offset, length)?,
                DiskOp::Publish(file) => {
                    self.files.publish(file).map_err(|error| failure_of(&error))?;
                }
                DiskOp::Room(bytes) => {
                    self.files.require(bytes).map_err(|error| failure_of(&error))?;
                }
                DiskOp::SetAside(_) => unreachable!("only recovery sets files aside"),
            }
        }
        self.sync()
    }

    fn create(&mut self, file: File) -> Result<(), DiskFailure> {
        let created = self.files.create(file).map_err(|error| failure_of(&error));
        match created {
            Err(DiskFailure::Full) => drop(self.wanting.insert(file)),
            _ => drop(self.wanting.remove(&file)),
        }
        created
    }

    fn zero(&mut self, file: File, offset: u64, length: u64) -> Result<(), DiskFailure> {
        let allocates = matches!(file, File::Segment(_)) && {
            let done = self.tally.lock();
            self.batches.are_large(done.log_bytes, done.log_syncs.total())
        };
        if allocates && self.files.allocate(file, offset, length).map_err(|it| failure_of(&it))? {
            return Ok(());
        }
        let (mut at, end) = (offset, offset + length);
        while at < end {
            let piece = (end - at).min(ZEROS.len() as u64);
            let zeros = usize::try_from(piece).map_or(ZEROS, |piece| &ZEROS[..piece]);
            self.write(file, at, zeros)?;
            at += piece;
        }
        Ok(())
    }

    fn write(&mut self, file: File, offset: u64, bytes: &[u8]) -> Result<(), DiskFailure> {
        self.files.write(file, offset, bytes).map_err(|error| failure_of(&error))?;
        self.unsynced += bytes.len() as u64;
        if self.unsynced < BULK_SYNC_BYTES { Ok(()) } else { self.sync() }
    }

    /// Syncs, and then sleeps as long as the rate limit requires.
    fn sync(&mut self) -> Result<(), DiskFailure> {
        let begun = Instant::now();
        self.files.sync().map_err(|_| DiskFailure::Io)?;
        self.tally.lock().bulk_syncs.count(begun.elapsed());
        self.unsynced = 0;
        thread::sleep(self.paced.saturating_duration_since(Instant::now()));
        Ok(())
    }

    /// Charges these bytes to the rate limit.
    fn pace(&mut self, bytes: u64) {
        let now = Instant::now();
        self.paced = self.paced.max(now - IDLE_CREDIT_MAX.min(now - self.paced.min(now)));
        self.paced +=
            Duration::from_nanos(bytes.saturating_mul(1_000_000_000) / BULK_BYTES_PER_SECOND);
    }
}

/// The burst allowance of the rate limit: after an idle period, a short batch is written at full speed.
const IDLE_CREDIT_MAX: Duration = Duration::from_millis(20);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::data_dir::DataDir;
    use crate::util::scratch::Scratch;
    use bytes::Bytes;
    use quorra_core::identity::Incarnation;

    #[test]
    fn only_the_newest_syncs_decide_whether_batches_are_large() {
        let mut sizes = BatchSizes::default();
        for (mebibytes, syncs, expected) in
            [(0, 0, false), (4, 900, false), (8, 904, true), (8, 904, true), (12, 990, false)]
        {
            assert_eq!(sizes.are_large(mebibytes << 20, syncs), expected, "after {syncs} syncs");
        }
    }

    /// Recovery treats a segment that is shorter than its preallocated length as truncated.
    #[test]
    fn allocated_space_counts_in_the_length_and_reads_as_zeros() {
        let scratch = Scratch::new("lane-allocate");
        let (paths, file) = (Paths::new(&scratch.0, None), File::Segment(1));
        std::fs::create_dir_all(&paths.wal).expect("a directory for the test");
        std::fs::write(paths.of(file), "headrest").expect("a file for the test");
        let mut lane = BulkLane {
            batches: BatchSizes { are_large: true, ..BatchSizes::default() },
            files: Files::open(&paths, 4).expect("the directory is there"),
            tally: Tally::new(),
            wanting: BTreeSet::new(),
            unsynced: 0,
            paced: Instant::now(),
        };
        let zeros = [4, 5_004].map(|offset| DiskOp::Zero { file, offset, length: 5_000 });
        assert_eq!(lane.perform_all(zeros.into()), Ok(()));
        let expected = [&b"head"[..], &[0; 10_000]].concat();
        assert_eq!(std::fs::read(paths.of(file)).ok(), Some(expected));
    }

    /// With one 20 ms fsync for each 128 KiB, a follower would receive a snapshot at only 6 MB/s.
    #[test]
    fn writes_that_wait_for_one_file_share_a_sync() {
        let (one, other) = (File::Checkpoint(7), File::Checkpoint(8));
        let write = |file| DiskOp::Write { file, offset: 0, bytes: vec![0; 400 << 10].into() };
        let (sender, channel) = std::sync::mpsc::channel();
        let operations = std::iter::once(DiskOp::Create(one))
            .chain([one, one, one, one, other, other].map(write))
            .chain([DiskOp::Publish(other), DiskOp::Remove(one)]);
        for (ticket, operation) in (0..).map(Ticket).zip(operations) {
            sender.send(Work { ticket, operations: vec![operation] }).expect("it is open");
        }
        drop(sender);
        let mut queue = BulkQueue { channel: &channel, ahead: None };
        let groups = std::iter::from_fn(|| queue.gather()).map(|(tickets, operations)| {
            assert_eq!(tickets.len(), operations.len());
            Vec::from_iter(tickets.into_iter().map(|ticket| ticket.0))
        });
        assert_eq!(Vec::from_iter(groups), [&[0][..], &[1, 2, 3], &[4], &[5, 6], &[7], &[8]]);
    }

    /// If creating a checkpoint fails on a full disk, its queued chunks must report a full disk too. Another
    /// error would look like a broken disk, and make the member exit.
    #[test]
    fn what_was_queued_for_a_file_that_could_not_be_created_meets_a_full_disk_too() {
        let scratch = Scratch::new("lane-wanting");
        let directory = DataDir::open(&scratch.0).expect("a fresh directory opens");
        directory.count(Incarnation(1)).expect("it has places for data");
        drop(directory);
        let file = File::Checkpoint(7);
        let files = Files::open(&Paths::new(&scratch.0, None), 4).expect("the directory is there");
        let wanting = BTreeSet::from([file]);
        let mut lane = BulkLane {
            files,
            tally: Tally::new(),
            wanting,
            unsynced: 0,
            batches: BatchSizes::default(),
            paced: Instant::now(),
        };
        let write = || DiskOp::Write { file, offset: 0, bytes: Bytes::from_static(b"x") };
        assert_eq!(lane.perform_all(vec![write()]), Err(DiskFailure::Full));
        assert_eq!(lane.perform_all(vec![DiskOp::Publish(file)]), Err(DiskFailure::Full));
        assert_eq!(lane.perform_all(vec![DiskOp::Remove(file)]), Ok(()));
        assert_eq!(lane.perform_all(vec![write()]), Err(DiskFailure::Io), "it is not there");
        assert_eq!(lane.perform_all(vec![DiskOp::Create(file), write()]), Ok(()));
    }
}
