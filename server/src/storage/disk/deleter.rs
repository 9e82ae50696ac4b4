//! Deletes large files on a thread of its own, with a pause after each.
//!
//! Deleting takes up to a second for each gigabyte. The bulk lane (the thread that writes snapshots) cannot
//! wait that long, because it also prepares the space that the WAL is about to use. And on a file system that
//! discards freed blocks, the WAL's fsync waits for as long as one deletion takes.
//!
//! A file is never truncated, although that would free its space in smaller steps: a backup tool may
//! have it open, and would read a short file without an error.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::thread;
use std::time::Duration;

use crate::system::threads;

/// Smaller files are deleted at once.
const LARGE_BYTES: u64 = 4 << 20;
/// After a deletion, the thread sleeps for one `PAUSE` per this many bytes of the file. Even so, it frees
/// space faster than the bulk lane fills it.
const PIECE_BYTES: u64 = 1 << 20;
const PAUSE: Duration = Duration::from_millis(2);

#[derive(Debug)]
enum Work {
    /// A file and its size.
    Delete(PathBuf, u64),
    /// Answered when everything before it is deleted.
    Confirm(Sender<()>),
}

/// The thread ends after this is dropped. If the process ends first, the next start deletes what is
/// left, like every other `.tmp` file.
#[derive(Debug)]
pub(super) struct Deleter {
    queue: Sender<Work>,
    is_urgent: Arc<AtomicBool>,
    pending_bytes: Arc<AtomicU64>,
}

fn delete(
    path: &Path,
    bytes: u64,
    pending_bytes: &AtomicU64,
    is_urgent: &AtomicBool,
) -> io::Result<()> {
    let (pieces, removed) = (bytes / PIECE_BYTES, fs::remove_file(path));
    pending_bytes.fetch_sub(bytes, Ordering::Relaxed);
    removed?;
    // Pause, so that one fsync of the WAL never has to wait for several deletions.
    for _ in (0..pieces).take_while(|_| !is_urgent.load(Ordering::Relaxed)) {
        thread::sleep(PAUSE);
    }
    Ok(())
}

impl Deleter {
    pub(super) fn start() -> io::Result<Self> {
        let ((queue, works), is_urgent) = (channel(), Arc::<AtomicBool>::default());
        let deleter =
            Self { queue, is_urgent: Arc::clone(&is_urgent), pending_bytes: Arc::default() };
        let pending = Arc::clone(&deleter.pending_bytes);
        threads::spawn("disk-delete", move || {
            for work in works {
                match work {
                    Work::Delete(path, bytes) => match delete(&path, bytes, &pending, &is_urgent) {
                        Err(error) if error.kind() != ErrorKind::NotFound => {
                            log::warn!(error:% = error; "cannot delete {}", path.display());
                        }
                        _ => {}
                    },
                    Work::Confirm(done) => _ = done.send(()),
                }
            }
        })?;
        Ok(deleter)
    }

    /// Removes a file. Its name is free on return, but its space may be freed later.
    pub(super) fn remove(&self, path: &Path) -> io::Result<()> {
        let renamed = path.with_added_extension("removed.tmp");
        let bytes = fs::metadata(path)?.len();
        // A full disk may have no room for the new name.
        if bytes < LARGE_BYTES || fs::rename(path, &renamed).is_err() {
            return fs::remove_file(path);
        }
        self.pending_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.queue.send(Work::Delete(renamed, bytes)).map_err(io::Error::other)
    }

    /// The space of removed files that is not free yet.
    pub(super) fn pending_bytes(&self) -> u64 {
        self.pending_bytes.load(Ordering::Relaxed)
    }

    /// Waits until the space of all removed files is free.
    pub(super) fn wait(&self) {
        let (done, answer) = channel();
        self.is_urgent.store(true, Ordering::Relaxed);
        if self.queue.send(Work::Confirm(done)).is_ok() {
            _ = answer.recv();
        }
        self.is_urgent.store(false, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use super::*;
    use crate::util::scratch::Scratch;

    #[test]
    fn a_removed_name_can_be_used_again_at_once() {
        let scratch = Scratch::new("deleter");
        fs::create_dir_all(&scratch.0).expect("a directory for the test");
        let (deleter, path) = (Deleter::start().expect("a thread"), scratch.0.join("1.snap"));
        for bytes in [1, LARGE_BYTES, LARGE_BYTES] {
            File::create_new(&path).and_then(|file| file.set_len(bytes)).expect("it is free");
            deleter.remove(&path).expect("it exists");
        }
        assert_eq!(deleter.remove(&path).map_err(|error| error.kind()), Err(ErrorKind::NotFound));
        fs::write(&path, "new").expect("it is free");
        deleter.wait();
        assert_eq!(deleter.pending_bytes(), 0);
        let left = fs::read_dir(&scratch.0).expect("it exists").flatten().map(|it| it.path());
        assert_eq!(Vec::from_iter(left), [path]);
    }

    #[test]
    fn an_open_file_keeps_its_contents() {
        let scratch = Scratch::new("deleter-readers");
        fs::create_dir_all(&scratch.0).expect("a directory for the test");
        let (deleter, path) = (Deleter::start().expect("a thread"), scratch.0.join("1.snap"));
        File::create_new(&path).and_then(|file| file.set_len(LARGE_BYTES)).expect("it is free");
        let reader = File::open(&path).expect("it exists");
        deleter.remove(&path).expect("it exists");
        deleter.wait();
        assert_eq!(fs::read_dir(&scratch.0).expect("it exists").count(), 0);
        assert_eq!(reader.metadata().expect("it is open").len(), LARGE_BYTES);
    }
}
