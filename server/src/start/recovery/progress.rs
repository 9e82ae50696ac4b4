//! How much of the data directory a recovery has read.

use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};

use quorra_core::disk::{DiskRead, File};
use quorra_core::wal::Found;

/// Shared between recovery and the threads that report on it.
#[derive(Debug, Default)]
pub(super) struct Progress(Mutex<Position>);

#[derive(Debug, Default)]
struct Position {
    /// In the order in which they are read.
    files: Vec<Found>,
    read_bytes: u64,
}

impl Progress {
    fn lock(&self) -> MutexGuard<'_, Position> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records which files recovery will read: the newest checkpoint (Raft snapshot), then all WAL segments.
    pub(super) fn expect(&self, found: &[Found]) {
        let checkpoints = found.iter().filter(|it| matches!(it.file, File::Checkpoint(_)));
        let mut segments =
            Vec::from_iter(found.iter().filter(|it| matches!(it.file, File::Segment(_))));
        segments.sort_by_key(|it| it.file);
        let files = checkpoints.max_by_key(|it| it.file).into_iter().chain(segments);
        self.lock().files = files.copied().collect();
    }

    /// Records that `read` is starting, and counts all data before it as loaded.
    pub(super) fn reading(&self, read: DiskRead) {
        let mut position = self.lock();
        if let Some(count) = position.files.iter().position(|it| it.file == read.file) {
            let before: u64 = position.files[..count].iter().map(|it| it.length).sum();
            position.read_bytes = before + read.offset;
        }
    }

    /// The bytes that were read, and the total. Both are zero until the files are known.
    pub(super) fn bytes(&self) -> (u64, u64) {
        let position = self.lock();
        (position.read_bytes, position.files.iter().map(|it| it.length).sum())
    }

    pub(super) fn log(&self) {
        let (read, total) = self.bytes();
        log::info!("read-bytes" = read, "total-bytes" = total; "loading the data directory");
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (read, total) = self.bytes();
        write!(f, "loading the data directory: {read} of {total} bytes are read")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_newest_checkpoint_and_the_segments_count() {
        let files = [
            (File::Segment(5), 30),
            (File::Checkpoint(9), 1_000),
            (File::Mark, 7),
            (File::Segment(4), 200),
            (File::Checkpoint(2), 500),
        ];
        let progress = Progress::default();
        progress.expect(&files.map(|(file, length)| Found { file, length }));
        let reads = [(File::Mark, 0), (File::Checkpoint(9), 10), (File::Segment(5), 1_210)];
        for (file, expected) in reads {
            progress.reading(DiskRead { file, offset: 10, length: 1 });
            assert_eq!(progress.bytes(), (expected, 1_230), "{file}");
        }
    }
}
