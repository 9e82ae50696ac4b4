//! Writes the audit log on a thread of its own, so that a full or blocked file delays no request.
//!
//! A failed write is retried until it succeeds. Meanwhile the queue fills up, and the member drops and counts
//! further records.

use std::io::{self, Write};
use std::os::fd::{AsFd, AsRawFd};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};
use quorra_core::limits::AUDIT_QUEUE_BYTES_MAX;
use quorra_net::host::{AuditLevel, AuditQueue};
use rustix::fs::{FileType, fstat};

use super::sink::{LogFile, Sink};
use super::{Output, Rotation};
use crate::system::threads;

/// The pause between two batches. Under load, it saves the event loop from waking this thread.
const PAUSE: Duration = Duration::from_millis(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// How long a member that exits waits for the queue to be written.
const EXIT_TIME: Duration = Duration::from_secs(2);
/// Lines are written in pieces of about this size. The file is rotated only between them.
const PIECE_BYTES: usize = 64 << 10;
/// The longest write to a socket. It is well below Linux's default send buffer of 208 KiB.
const SOCKET_PIECE_BYTES: usize = 32 << 10;
const SANDBOX_HINT: &str =
    ". Under systemd, use /var/log/quorra, or add the directory to ReadWritePaths= of the unit";

/// `--audit-log`, `--audit-level` and the rotation.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AuditSettings {
    pub(crate) output: Output,
    pub(crate) level: AuditLevel,
    pub(crate) rotation: Option<Rotation>,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    lines: Vec<u8>,
    /// The size of the batch that is being written.
    writing: usize,
    is_idle: bool,
    is_closed: bool,
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The running thread. Dropping this waits briefly until the queue is written.
pub(crate) struct AuditWriter(Arc<Shared>);

struct Queue(Arc<Shared>);

impl AuditWriter {
    pub(crate) fn start(settings: &AuditSettings) -> Result<Self, String> {
        let sink = match &settings.output {
            Output::File(path) => Sink::File(
                LogFile::open_private(path, settings.rotation.as_ref()).map_err(|error| {
                    let hint = match error.kind() {
                        io::ErrorKind::ReadOnlyFilesystem => SANDBOX_HINT,
                        _ => "",
                    };
                    format!(
                        "cannot open --audit-log {}: {error}. Give a writable file{hint}",
                        path.display()
                    )
                })?,
            ),
            stream => Sink::open(stream, None)?,
        };
        let shared = Arc::<Shared>::default();
        let own = Arc::clone(&shared);
        let started = threads::spawn("audit", move || run(&own, sink));
        started
            .map(|_| Self(shared))
            .map_err(|error| format!("cannot start the audit log: {error}"))
    }

    pub(crate) fn queue(&self) -> Box<dyn AuditQueue> {
        Box::new(Queue(Arc::clone(&self.0)))
    }
}

impl Drop for AuditWriter {
    fn drop(&mut self) {
        let is_busy = |state: &mut State| state.writing + state.lines.len() > 0;
        let waited = self.0.changed.wait_timeout_while(self.0.lock(), EXIT_TIME, is_busy);
        if waited.is_ok_and(|(_, wait)| wait.timed_out()) {
            log::error!("the last audit records are lost, because --audit-log is full or blocked");
        }
        self.0.lock().is_closed = true;
        self.0.changed.notify_all();
    }
}

impl AuditQueue for Queue {
    fn offer(&mut self, lines: &[u8]) -> bool {
        let mut state = self.0.lock();
        if state.writing + state.lines.len() + lines.len() > AUDIT_QUEUE_BYTES_MAX {
            return false;
        }
        state.lines.extend_from_slice(lines);
        if std::mem::take(&mut state.is_idle) {
            self.0.changed.notify_all();
        }
        true
    }
}

fn run(shared: &Shared, mut sink: Sink) {
    let mut batch = Vec::new();
    loop {
        let mut state = shared.lock();
        (state.writing, state.is_idle) = (0, state.lines.is_empty());
        shared.changed.notify_all();
        state = shared
            .changed
            .wait_while(state, |it| it.is_idle && !it.is_closed)
            .unwrap_or_else(PoisonError::into_inner);
        if state.is_closed {
            return;
        }
        std::mem::swap(&mut batch, &mut state.lines);
        state.writing = batch.len();
        drop(state);
        let mut rest = &batch[..];
        while !rest.is_empty() {
            let end = (PIECE_BYTES..rest.len()).find(|end| rest[end - 1] == b'\n');
            let (piece, behind) = rest.split_at(end.unwrap_or(rest.len()));
            write(&mut sink, piece);
            rest = behind;
        }
        batch.clear();
        thread::sleep(PAUSE);
    }
}

/// Returns once all of the lines are written. After a partial write it continues within the line.
fn write(sink: &mut Sink, mut lines: &[u8]) {
    if let Sink::File(file) = sink {
        // If the rotation fails, the file grows on.
        let _failed = file.rotate_for(lines.len());
    }
    let mut has_failed = false;
    while !lines.is_empty() {
        let written = match sink {
            Sink::File(file) => file.follow_path().and_then(|is_new| {
                if is_new {
                    log::info!("--audit-log was moved or deleted, and continues in a new file");
                }
                file.write_some(lines)
            }),
            Sink::Stdout => write_to_stream(io::stdout(), lines),
            Sink::Stderr => write_to_stream(io::stderr(), lines),
        };
        match written {
            Ok(bytes) => lines = &lines[bytes..],
            Err(error) => {
                if !std::mem::replace(&mut has_failed, true) {
                    log::error!(
                        "cannot write --audit-log: {error}. Records are dropped once its queue is full"
                    );
                }
                if !threads::sleep(RETRY_INTERVAL) {
                    return;
                }
            }
        }
    }
    if has_failed {
        log::info!("the audit log is written again");
    }
}

/// Writes some of the lines, and never fills a socket.
///
/// Under systemd, stdout and stderr are one socket. If audit records filled it, the next log line would
/// block the event loop. Linux reports a Unix socket as writable only while three quarters of its buffer
/// are free, so waiting for that leaves the rest to the log.
fn write_to_stream(mut stream: impl Write + AsFd, lines: &[u8]) -> io::Result<usize> {
    if FileType::from_raw_mode(fstat(&stream)?.st_mode) != FileType::Socket {
        return stream.write(lines);
    }
    let mut poll = Poll::new()?;
    poll.registry().register(
        &mut SourceFd(&stream.as_fd().as_raw_fd()),
        Token(0),
        Interest::WRITABLE,
    )?;
    match poll.poll(&mut Events::with_capacity(1), None) {
        Err(error) if error.kind() == io::ErrorKind::Interrupted => return Ok(0),
        waited => waited?,
    }
    let piece = &lines[..lines.len().min(SOCKET_PIECE_BYTES)];
    let line_end = piece.iter().rposition(|byte| *byte == b'\n');
    stream.write(line_end.map_or(piece, |end| &piece[..=end]))
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::os::unix::net::UnixStream;

    use super::*;

    #[test]
    fn records_leave_room_for_the_log_in_a_socket_that_is_not_read() {
        let (mut journal, output) = UnixStream::pair().expect("a socket pair");
        // A write that would block fails instead.
        output.set_nonblocking(true).expect("it is a socket");
        let records = "record\n".repeat(200_000);
        let writer = thread::spawn(move || {
            let mut rest = records.as_bytes();
            while !rest.is_empty() {
                rest = &rest[write_to_stream(&output, rest).expect("it waits for room")..];
                (&output).write_all(b"log\n").expect("there is room for the log");
            }
        });
        let mut text = String::new();
        thread::sleep(10 * PAUSE);
        journal.read_to_string(&mut text).expect("it is text");
        writer.join().expect("no write has failed");
        assert_eq!(text.lines().filter(|line| *line == "record").count(), 200_000);
    }
}
