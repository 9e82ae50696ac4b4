//! Reads the next piece of a file on another thread, while recovery works on the previous one.
//!
//! That thread also takes most of the page faults, which cost as much as all other work together.
//! Buffers are allocated on the caller's thread, first touched by the reader, and freed by the
//! caller, whose allocator then uses their pages for the stores (see `.cargo/config.toml`).

use std::collections::VecDeque;
use std::io;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::Builder;

use bytes::Bytes;
use quorra_core::disk::DiskRead;

use crate::data_dir::Paths;
use crate::disk::read_into;

/// The thread ends after this is dropped.
pub(super) struct ReadAhead {
    requests: Sender<(DiskRead, Vec<u8>)>,
    results: Receiver<io::Result<Bytes>>,
    under_way: Option<DiskRead>,
    /// The newest pieces. One is freed only after the next buffer is allocated, so that its pages go
    /// to the stores and not to that buffer.
    held: VecDeque<Bytes>,
}

impl ReadAhead {
    pub(super) fn start(paths: &Paths) -> io::Result<Self> {
        let ((requests, queue), (done, results)) = (channel(), channel());
        let paths = paths.clone();
        Builder::new().name("read-ahead".into()).spawn(move || {
            for (read, buffer) in queue {
                _ = done.send(read_into(&paths, read, buffer));
            }
        })?;
        Ok(Self { requests, results, under_way: None, held: VecDeque::new() })
    }

    /// Starts a read, and discards an earlier one that was not taken.
    pub(super) fn begin(&mut self, read: DiskRead) {
        self.finish();
        let buffer = Vec::with_capacity(usize::try_from(read.length).unwrap_or_default());
        self.held.drain(..self.held.len().saturating_sub(1));
        self.under_way = self.requests.send((read, buffer)).ok().map(|()| read);
    }

    /// The bytes of this read, if it was begun and has succeeded.
    pub(super) fn take(&mut self, read: DiskRead) -> Option<Bytes> {
        let (_, bytes) = self.finish().filter(|(begun, _)| *begun == read)?;
        self.held.push_back(bytes.clone());
        Some(bytes)
    }

    fn finish(&mut self) -> Option<(DiskRead, Bytes)> {
        Some((self.under_way.take()?, self.results.recv().ok()?.ok()?))
    }
}

#[cfg(test)]
mod tests {
    use quorra_core::disk::File;

    use super::*;
    use crate::data_dir::tests::Scratch;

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
