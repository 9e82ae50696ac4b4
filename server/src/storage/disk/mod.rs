//! The disk threads: one for each of the two write lanes, and one for reads.
//!
//! The core submits batches of operations to each lane, with increasing tickets (sequence numbers). The *log*
//! lane writes and syncs the WAL. Batches that arrive during an fsync share the next one (group commit). The
//! *bulk* lane is rate-limited, so that a checkpoint never starves the WAL. Reads have their own thread and
//! never queue behind an fsync.
//!
//! The invariant: a ticket is reported as durable only after a successful fsync of every file that it and
//! earlier tickets wrote. A lane stops after a failed write or fsync, except for the bulk lane on a full
//! disk. A file's content is unknown after a failed fsync, and a second fsync would not reveal the loss.

mod deleter;
mod files;
mod lane;
mod lock_check;
mod paths;
mod slow_sync;
mod wal_queue;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;

use bytes::Bytes;
use quorra_core::disk::{DiskFailure, DiskOp, DiskRead, Lane, Ticket};
use quorra_core::replica::ReadId;
use quorra_net::host::Histogram;

use crate::system::threads::spawn_joinable;
use deleter::Deleter;
use files::{Files, read_into};
pub use files::{Syncing, read};
pub(crate) use files::{defer_freeing, failure_of, read_at};
pub(crate) use lane::write;
pub(crate) use lock_check::LockCheck;
pub(crate) use paths::ETCD_GUARD;
pub use paths::Paths;
use wal_queue::WalQueue;

/// The largest buffer that is allocated in advance. A longer read grows it once the file's length is known.
const READ_BUFFER_BYTES_MAX: u64 = 4 << 20;

/// The result of a disk operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Completion {
    /// Everything up to this ticket of this lane is on stable storage.
    Durable(Lane, Ticket),
    /// This ticket's operations failed.
    Failed(Lane, Ticket, DiskFailure),
    /// A read has completed.
    Read(ReadId, Result<Bytes, DiskFailure>),
}

/// A batch of operations for a lane.
struct Work {
    ticket: Ticket,
    operations: Vec<DiskOp>,
}

impl Work {
    /// The number of bytes that the batch writes.
    fn bytes(&self) -> usize {
        let lengths = self.operations.iter().map(|operation| match operation {
            DiskOp::Write { bytes, .. } => bytes.len(),
            _ => 0,
        });
        lengths.sum()
    }
}

/// The channel for completions, and a callback that wakes its receiver.
#[derive(Clone)]
struct Completions {
    channel: Sender<Completion>,
    wake: Arc<dyn Fn() + Send + Sync>,
}

impl Completions {
    fn give(&self, completion: Completion) {
        // The receiver is gone only during shutdown.
        if self.channel.send(completion).is_ok() {
            (self.wake)();
        }
    }
}

/// The handle to the disk threads. Dropping it waits for the submitted work to finish.
pub struct Disk {
    log: Arc<WalQueue>,
    bulk: Option<Sender<Work>>,
    reads: Option<Sender<(ReadId, DiskRead, Vec<u8>)>>,
    completions: Receiver<Completion>,
    tally: Tally,
    threads: Vec<JoinHandle<()>>,
    /// The old files that repairs had kept in `member/set-aside` when the member started.
    damaged: Vec<PathBuf>,
}

/// Cumulative disk metrics.
#[derive(Clone)]
pub struct Done {
    /// Bytes that were written to the log.
    pub log_bytes: u64,
    /// How long writing a batch of the log took.
    pub log_writes: Histogram,
    /// How long writing and syncing one took.
    pub log_syncs: Histogram,
    /// How long each sync of the bulk lane took.
    pub bulk_syncs: Histogram,
}

/// The metrics that both lanes update.
#[derive(Clone)]
struct Tally(Arc<Mutex<Done>>);

impl Tally {
    fn new() -> Self {
        let [log_writes, log_syncs, bulk_syncs] = std::array::from_fn(|_| Histogram::of_disk());
        Self(Arc::new(Mutex::new(Done { log_bytes: 0, log_writes, log_syncs, bulk_syncs })))
    }

    fn lock(&self) -> MutexGuard<'_, Done> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Disk {
    /// Starts the threads on an opened data directory. Any of them calls `wake` after it has queued a
    /// completion.
    ///
    /// # Errors
    /// When the directory cannot be opened or a thread cannot be started.
    pub fn start(
        root: &Path,
        syncing: Syncing,
        wake: impl Fn() + Send + Sync + 'static,
    ) -> io::Result<Self> {
        Self::start_at(&Paths::new(root, None), syncing, wake)
    }

    /// Like `start`, but with explicit paths, as for `--wal-dir`.
    ///
    /// # Errors
    /// See [`Self::start`].
    pub fn start_at(
        paths: &Paths,
        syncing: Syncing,
        wake: impl Fn() + Send + Sync + 'static,
    ) -> io::Result<Self> {
        Self::start_locked(paths, LockCheck::default(), syncing, wake)
    }

    /// Like `start_at`, but the lanes fail once the lock on the data directory is lost.
    pub(crate) fn start_locked(
        paths: &Paths,
        lock: LockCheck,
        syncing: Syncing,
        wake: impl Fn() + Send + Sync + 'static,
    ) -> io::Result<Self> {
        let (channel_in, completions) = channel();
        let give = Completions { channel: channel_in, wake: Arc::new(wake) };
        let (bulk, bulk_work) = channel();
        let (reads, reads_wanted) = channel();
        let (mut log_files, mut bulk_files) = (Files::open(paths, 1)?, Files::open(paths, 8)?);
        (log_files.lock, bulk_files.lock) = (lock.clone(), lock);
        let (log_files, bulk_files) = (log_files.syncing(syncing), bulk_files.syncing(syncing));
        let bulk_files = bulk_files.with_deleter(Deleter::start()?);
        let (log_completions, bulk_completions) = (give.clone(), give.clone());
        let read_paths = paths.clone();
        let (log, tally) = (Arc::new(WalQueue::default()), Tally::new());
        let (log_work, log_tally, bulk_tally) = (Arc::clone(&log), tally.clone(), tally.clone());
        let threads = vec![
            spawn_joinable("disk-log", move || {
                lane::run_log(log_files, &log_work, &log_completions, &log_tally);
            })?,
            spawn_joinable("disk-bulk", move || {
                lane::run_bulk(bulk_files, &bulk_work, &bulk_completions, bulk_tally);
            })?,
            spawn_joinable("disk-read", move || run_reads(&read_paths, &reads_wanted, &give))?,
        ];
        let (bulk, reads, damaged) = (Some(bulk), Some(reads), paths.damaged());
        Ok(Self { log, bulk, reads, completions, tally, threads, damaged })
    }

    /// How many of the files that a self-repair has set aside still exist.
    #[must_use]
    pub fn damaged_files(&self) -> u64 {
        self.damaged.iter().filter(|path| path.exists()).count() as u64
    }

    /// Hands a batch of operations to a lane. Tickets of a lane only grow.
    pub fn submit(&self, lane: Lane, ticket: Ticket, operations: Vec<DiskOp>) {
        let work = Work { ticket, operations };
        // A failed lane ignores the batch. It has already reported its failure, which stops the member.
        match lane {
            Lane::Log => self.log.submit(work),
            Lane::Bulk => drop(self.bulk.as_ref().map(|queue| queue.send(work))),
        }
    }

    /// Asks for a part of a published file.
    pub fn read(&self, id: ReadId, read: DiskRead) {
        if let Some(reads) = &self.reads {
            // Allocate on the calling thread, because the allocator keeps free pages per thread. A snapshot
            // that is being loaded must reuse the pages of the state that it replaces.
            let buffer = Vec::with_capacity(read.length.min(READ_BUFFER_BYTES_MAX) as usize);
            let _gone = reads.send((id, read, buffer));
        }
    }

    /// A copy of the current disk metrics.
    #[must_use]
    pub fn done(&self) -> Done {
        self.tally.lock().clone()
    }

    /// The completions since the last call, in order within each lane. Never blocks.
    pub fn completions(&self) -> impl Iterator<Item = Completion> + use<> {
        // Drain the channel first. If it has a failure of the log lane, all earlier durable batches are then
        // already in the queue, and are reported before the failure.
        let others = Vec::from_iter(self.completions.try_iter());
        let durable = self.log.collect().map(|ticket| Completion::Durable(Lane::Log, ticket));
        durable.into_iter().chain(others)
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        self.log.close();
        (self.bulk, self.reads) = (None, None);
        for thread in self.threads.drain(..) {
            let _panicked = thread.join();
        }
    }
}

fn run_reads(
    paths: &Paths,
    wanted: &Receiver<(ReadId, DiskRead, Vec<u8>)>,
    completions: &Completions,
) {
    for (id, wanted, buffer) in wanted {
        let outcome = read_into(paths, wanted, buffer).map_err(|error| failure_of(&error));
        completions.give(Completion::Read(id, outcome));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::time::{Duration, Instant};

    use super::*;
    use crate::storage::data_dir::DataDir;
    use crate::util::scratch::Scratch;
    use quorra_core::disk::File;
    use quorra_core::identity::Incarnation;

    const FILE: File = File::Segment(1);

    fn write(offset: u64, bytes: &'static [u8]) -> DiskOp {
        DiskOp::Write { file: FILE, offset, bytes: Bytes::from_static(bytes) }
    }

    fn segment() -> Vec<DiskOp> {
        let zeros = DiskOp::Zero { file: FILE, offset: 4, length: 3_000_000 };
        vec![DiskOp::Create(FILE), write(0, b"head"), zeros, DiskOp::Publish(FILE)]
    }

    fn start(scratch: &Scratch) -> Disk {
        let directory = DataDir::open(&scratch.0).expect("a fresh directory opens");
        directory.count(Incarnation(1)).expect("it has places for data");
        drop(directory);
        Disk::start(&scratch.0, Syncing::Always, || ()).expect("it starts")
    }

    /// Waits for `count` completions, with a timeout.
    fn completions(disk: &Disk, count: usize) -> Vec<Completion> {
        let end = Instant::now() + Duration::from_secs(20);
        let mut come = Vec::from_iter(disk.completions());
        while come.len() < count {
            assert!(Instant::now() < end, "a completion is due");
            std::thread::yield_now();
            come.extend(disk.completions());
        }
        come
    }

    #[test]
    fn what_is_written_is_durable_and_read_back() {
        let scratch = Scratch::new("disk-write");
        let disk = start(&scratch);
        disk.submit(Lane::Bulk, Ticket(1), segment());
        assert_eq!(completions(&disk, 1), [Completion::Durable(Lane::Bulk, Ticket(1))]);
        disk.submit(Lane::Log, Ticket(1), vec![write(4, b"one"), write(7, b"two")]);
        assert_eq!(completions(&disk, 1), [Completion::Durable(Lane::Log, Ticket(1))]);
        disk.read(ReadId(9), DiskRead { file: FILE, offset: 2, length: 9 });
        let bytes = Bytes::from_static(b"adonetwo\0");
        assert_eq!(completions(&disk, 1), [Completion::Read(ReadId(9), Ok(bytes))]);
        disk.read(ReadId(10), DiskRead { file: FILE, offset: 3_000_003, length: 9 });
        let bytes = Bytes::from_static(b"\0");
        assert_eq!(completions(&disk, 1), [Completion::Read(ReadId(10), Ok(bytes))]);
    }

    #[test]
    fn queued_batches_share_a_sync_and_its_answer() {
        let scratch = Scratch::new("disk-gather");
        let disk = start(&scratch);
        disk.submit(Lane::Bulk, Ticket(1), segment());
        completions(&disk, 1);
        for ticket in 1..=500 {
            disk.submit(Lane::Log, Ticket(ticket), vec![write(4 * ticket, b"data")]);
        }
        let mut newest = Ticket(0);
        while newest < Ticket(500) {
            let [Completion::Durable(Lane::Log, ticket)] = completions(&disk, 1)[..] else {
                panic!("the log lane answers durable")
            };
            assert!(ticket > newest, "tickets grow");
            newest = ticket;
        }
        let syncs = disk.done().log_syncs.total();
        assert!(syncs < 500, "500 batches took {syncs} syncs");
        let whole = read(&scratch.0, DiskRead { file: FILE, offset: 4, length: 2_000 });
        assert_eq!(whole.expect("it is there"), b"data".repeat(500));
    }

    #[test]
    fn a_failed_lane_says_so_once_and_does_nothing_more() {
        let scratch = Scratch::new("disk-fail");
        let disk = start(&scratch);
        disk.submit(Lane::Log, Ticket(1), vec![write(0, b"no such segment")]);
        let failed = Completion::Failed(Lane::Log, Ticket(1), DiskFailure::Io);
        assert_eq!(completions(&disk, 1), [failed]);
        disk.submit(Lane::Log, Ticket(2), vec![write(0, b"nor now")]);
        disk.read(ReadId(1), DiskRead { file: FILE, offset: 0, length: 1 });
        assert_eq!(completions(&disk, 1), [Completion::Read(ReadId(1), Err(DiskFailure::Io))]);
    }

    #[test]
    fn publishing_replaces_and_removing_twice_is_fine() {
        let scratch = Scratch::new("disk-publish");
        let disk = start(&scratch);
        let file = File::Checkpoint(0xab);
        let bytes = Bytes::from_static(b"state");
        disk.submit(
            Lane::Bulk,
            Ticket(1),
            vec![DiskOp::Create(file), DiskOp::Write { file, offset: 0, bytes }],
        );
        completions(&disk, 1);
        let path = scratch.0.join("member/snap/00000000000000ab.snap");
        assert!(!path.exists() && path.with_extension("snap.tmp").exists());
        disk.submit(Lane::Bulk, Ticket(2), vec![DiskOp::Publish(file)]);
        completions(&disk, 1);
        assert!(path.exists() && !path.with_extension("snap.tmp").exists());
        disk.submit(Lane::Bulk, Ticket(3), vec![DiskOp::Remove(file), DiskOp::Remove(file)]);
        assert_eq!(completions(&disk, 1), [Completion::Durable(Lane::Bulk, Ticket(3))]);
        assert!(!path.exists());
    }

    #[test]
    fn every_answer_wakes() {
        let scratch = Scratch::new("disk-wake");
        let directory = DataDir::open(&scratch.0).expect("a fresh directory opens");
        directory.count(Incarnation(1)).expect("it has places for data");
        drop(directory);
        let woken = Arc::new(AtomicU64::new(0));
        let counter = Arc::clone(&woken);
        let wake = move || {
            counter.fetch_add(1, Ordering::SeqCst);
        };
        let disk = Disk::start(&scratch.0, Syncing::Always, wake).expect("it starts");
        disk.submit(Lane::Bulk, Ticket(1), segment());
        completions(&disk, 1);
        disk.submit(Lane::Log, Ticket(1), vec![write(4, b"data")]);
        drop(disk);
        assert_eq!(woken.load(Ordering::SeqCst), 2);
    }
}
