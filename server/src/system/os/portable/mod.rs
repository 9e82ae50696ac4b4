//! The OS-specific calls for Unix systems other than Linux. The module `linux` documents each item.
//!
//! Hints do nothing. A call fails as unsupported only where its caller has a fallback or reports it.

mod acl;
mod memory;
mod supervision;
mod usage;

use std::cell::Cell;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::num::NonZeroU64;
use std::os::fd::AsFd;
use std::os::unix::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use memmap2::MmapMut;
use mio::{Events, Poll, Token};
use rustix::process::Rlimit;
use socket2::{SockRef, Socket};
use tempfile::NamedTempFile;

pub use self::acl::Acl;
pub(crate) use self::memory::{ResidentMemory, memory_bytes, room_gauge};
pub use self::supervision::*;
pub(crate) use self::usage::usage;

/// macOS reports no hard limit of open files, but may refuse a soft limit above this.
const OPEN_MAX: u64 = 10_240;

pub(crate) fn advise_sequential(_: &File) {}

pub(crate) fn may_be_remote(_: &File) -> bool {
    true
}

pub(crate) fn advise_random(_: &File) {}

pub(crate) fn advise_huge_pages(_: &MmapMut) {}

pub(crate) fn drop_cached(_: &File, _offset: u64, _length: Option<NonZeroU64>) -> io::Result<()> {
    Ok(())
}

pub(crate) fn is_uncached(_: &File, _offset: u64) -> bool {
    false
}

pub(crate) fn open_direct(_: &Path) -> io::Result<File> {
    Err(ErrorKind::Unsupported.into())
}

pub(crate) fn allocate(_: &File, _offset: u64, _length: u64) -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}

/// A temporary file in `$TMPDIR` that only its owner can read.
pub(crate) struct ScratchFile(NamedTempFile);

impl ScratchFile {
    pub(crate) fn new() -> io::Result<Self> {
        NamedTempFile::new().map(Self)
    }

    pub(crate) fn file(&mut self) -> &mut File {
        self.0.as_file_mut()
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.0.path().into()
    }
}

/// Approximates a limit on unsent bytes with the size of the send buffer, which also holds the bytes in
/// flight. The size is halved, because some systems double it.
pub(crate) fn limit_unsent(socket: &impl AsFd, bytes: u32) -> io::Result<()> {
    SockRef::from(socket).set_send_buffer_size(bytes as usize / 2)
}

/// Does nothing, so the system's own retransmission timeout applies.
pub(crate) fn limit_unacknowledged(_: &impl AsFd, _milliseconds: u32) -> io::Result<()> {
    Ok(())
}

/// Sends without `MSG_NOSIGNAL`, which is safe because Rust programs ignore SIGPIPE by default.
pub(crate) fn send(socket: &impl AsFd, bytes: &[u8]) -> io::Result<usize> {
    SockRef::from(socket).send(bytes)
}

/// Closes the socket instead of reserving its port: with BSD sockets, `SO_REUSEADDR` would not let a listener
/// bind the same address.
pub(crate) fn keep_bound(_: Socket) -> Option<Socket> {
    None
}

pub(crate) fn abstract_address(_name: &[u8]) -> io::Result<SocketAddr> {
    Err(ErrorKind::Unsupported.into())
}

/// A deadline, from which each poll gets its timeout.
pub(crate) struct PollTimer(Cell<Option<Instant>>);

impl PollTimer {
    pub(crate) fn new(_: &Poll, _: Token) -> io::Result<Self> {
        Ok(Self(Cell::new(None)))
    }

    pub(crate) fn set(&self, after: Duration) -> io::Result<()> {
        self.0.set(Instant::now().checked_add(after));
        Ok(())
    }

    pub(crate) fn timeout(&self) -> Option<Duration> {
        self.0.get().map(|deadline| deadline.saturating_duration_since(Instant::now()))
    }

    pub(crate) fn has_expired(&self, _: &Events) -> bool {
        self.timeout() == Some(Duration::ZERO)
    }
}

pub(crate) fn open_files_max(limit: Rlimit) -> Option<u64> {
    limit.current.map(|current| current.max(limit.maximum.unwrap_or(OPEN_MAX)))
}

/// Does nothing, because `setpriority` would affect the whole process.
pub(crate) fn lower_thread_priority(_niceness: i32) {}

pub(crate) fn host_name() -> String {
    sysinfo::System::host_name().unwrap_or_default()
}
