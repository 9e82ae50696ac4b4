//! Reads the next piece of a file on another thread, while recovery works on the previous one.
//!
//! The reader thread also takes most of the page faults, which cost as much as all other work together.
//! Buffers are allocated on the caller's thread, first touched by the reader, and freed by the caller, whose
//! allocator then reuses their pages for the key-value stores (see `.cargo/config.toml`).
//!
//! A *piece* is the result of one read. The store may keep large records as slices of a piece, which is then
//! not freed. While that happens, pieces are passed on without being copied into a buffer.

use std::collections::VecDeque;
use std::io;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use quorra_core::disk::{DiskRead, File};

use super::file_stream::{CHUNK_BYTES, FileStream, Spares};
use crate::storage::data_dir::Paths;
use crate::system::threads;

/// If a piece is still referenced after this many further reads, the store is assumed to have kept it.
const KEPT_AFTER_PIECES: usize = 4;

/// The threads end after this is dropped. It must not be used after a file has changed.
pub(super) struct ReadAhead {
    requests: Sender<(DiskRead, Vec<u8>)>,
    results: Receiver<io::Result<Bytes>>,
    under_way: Option<DiskRead>,
    /// The newest pieces. One is freed only after the next buffer is allocated, so that its pages go
    /// to the stores and not to that buffer.
    held: VecDeque<Bytes>,
    recent: VecDeque<Weak<Bytes>>,
    are_pieces_kept: bool,
}

/// Shows whether any slice of a piece is still in use.
struct Counted(Arc<Bytes>);

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl ReadAhead {
    pub(super) fn start(paths: &Paths) -> io::Result<Self> {
        let ((requests, queue), (done, results)) = (channel(), channel());
        let paths = paths.clone();
        threads::spawn("read-ahead", move || {
            let (mut open, spares) = (None, Spares::default());
            for (read, buffer) in queue {
                _ = done.send(read_piece(&paths, &spares, &mut open, read, buffer));
            }
        })?;
        let (held, recent) = Default::default();
        Ok(Self { requests, results, under_way: None, held, recent, are_pieces_kept: false })
    }

    /// Starts a read, and discards an earlier one that was not taken.
    pub(super) fn begin(&mut self, read: DiskRead) {
        self.finish();
        let buffer = match read.file {
            File::Checkpoint(_) if self.are_pieces_kept => Vec::new(),
            _ => Vec::with_capacity(usize::try_from(read.length).unwrap_or_default()),
        };
        self.held.drain(..self.held.len().saturating_sub(1));
        self.under_way = self.requests.send((read, buffer)).ok().map(|()| read);
    }

    /// Waits for the bytes of `read`. Returns `None` if the read failed, or if it is smaller than a chunk and
    /// was not started with `begin`.
    pub(super) fn take(&mut self, read: DiskRead) -> Option<Bytes> {
        if self.under_way != Some(read) && read.length >= CHUNK_BYTES {
            self.begin(read);
        }
        let piece = Arc::new(self.finish().filter(|(begun, _)| *begun == read)?.1);
        self.recent.push_back(Arc::downgrade(&piece));
        if self.recent.len() > KEPT_AFTER_PIECES {
            self.are_pieces_kept = self.recent.pop_front().is_some_and(|it| it.strong_count() > 0);
        }
        let bytes = Bytes::from_owner(Counted(piece));
        self.held.push_back(bytes.clone());
        Some(bytes)
    }

    fn finish(&mut self) -> Option<(DiskRead, Bytes)> {
        Some((self.under_way.take()?, self.results.recv().ok()?.ok()?))
    }
}

/// Reads a piece into `buffer`. If `buffer` has no capacity and the piece lies within one chunk of the
/// stream, returns a slice of that chunk instead of a copy.
fn read_piece(
    paths: &Paths,
    spares: &Spares,
    open: &mut Option<(File, FileStream)>,
    read: DiskRead,
    mut buffer: Vec<u8>,
) -> io::Result<Bytes> {
    let mut stream = match open.take() {
        Some((file, stream)) if file == read.file && stream.continues_at(read.offset) => stream,
        _ => FileStream::open(&paths.of(read.file), read.offset, spares)?,
    };
    let parts = stream.read(read.offset, read.length)?;
    *open = Some((read.file, stream));
    if let ([whole], 0) = (&parts[..], buffer.capacity()) {
        return Ok(whole.clone());
    }
    parts.iter().for_each(|part| buffer.extend_from_slice(part));
    Ok(buffer.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::util::scratch::Scratch;

    #[test]
    fn pieces_equal_the_file_whether_or_not_it_is_cached_and_they_are_kept() {
        let scratch = Scratch::new("read-ahead-chunks");
        let (paths, file) = (Paths::new(&scratch.0, None), File::Checkpoint(1));
        let (path, chunk) = (paths.of(file), CHUNK_BYTES as usize);
        let content = Vec::from_iter(0..251).repeat(8 * chunk / 251);
        std::fs::create_dir_all(path.parent().expect("a directory")).expect("it is created");
        std::fs::write(&path, &content).expect("a file for the test");
        let aligned = (0..9).map(|number| (number * chunk, chunk));
        let others =
            [(5, chunk), (chunk - 1, 2 * chunk + 2), (3 * chunk, 1), (7 * chunk - 9, 9 * chunk)];
        for is_cached in [true, false] {
            let handle = std::fs::File::open(&path).expect("it exists");
            if !is_cached {
                handle.sync_all().expect("the disk works");
                crate::system::os::drop_cached(&handle, 0, None).expect("it is a file");
            }
            let (mut reader, mut kept) = (ReadAhead::start(&paths).expect("a thread"), Vec::new());
            for (offset, length) in aligned.clone().chain(others) {
                let read = DiskRead { file, offset: offset as u64, length: length as u64 };
                reader.begin(read);
                let piece = reader.take(read).expect("it is readable");
                let [first, end] = [offset, offset + length].map(|it| it.min(content.len()));
                assert!(piece == content[first..end], "{read:?}");
                kept.extend((!is_cached).then_some(piece));
            }
            assert_eq!(reader.are_pieces_kept, !is_cached);
        }
    }

    #[test]
    fn only_the_read_that_was_begun_last_is_served() {
        let scratch = Scratch::new("read-ahead");
        let paths = Paths::new(&scratch.0, None);
        std::fs::create_dir_all(&paths.member).expect("a directory for the test");
        std::fs::write(paths.of(File::Mark), "0123456789").expect("a file for the test");
        let read = |offset| DiskRead { file: File::Mark, offset, length: 4 };
        let mut reader = ReadAhead::start(&paths).expect("a thread");
        assert_eq!(reader.take(read(0)), None);
        reader.begin(read(0));
        assert_eq!(reader.take(read(4)), None);
        reader.begin(read(0));
        reader.begin(read(4));
        assert_eq!(reader.take(read(4)), Some("4567".into()));
        reader.begin(read(8));
        assert_eq!(reader.take(read(8)), Some("89".into()));
        let missing = DiskRead { file: File::Origin, ..read(0) };
        reader.begin(missing);
        assert_eq!(reader.take(missing), None);
    }
}
