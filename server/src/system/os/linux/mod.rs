//! The Linux implementation of the OS-specific calls. `portable` has the same items for other systems.

mod acl;
mod memory;
mod supervision;
mod usage;

use std::fs::File;
use std::io::{self, IoSliceMut};
use std::num::NonZeroU64;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use memmap2::MmapMut;
use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};
use rustix::fs::{self, Advice, FallocateFlags, MemfdFlags, Mode, OFlags};
use rustix::io::{Errno, ReadWriteFlags, preadv2};
use rustix::net::{SendFlags, sockopt};
use rustix::process::{self, Rlimit};
use rustix::time::{self, Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec};
use socket2::{SockRef, Socket};

pub use self::acl::Acl;
pub(crate) use self::memory::{ResidentMemory, memory_bytes, room_gauge};
pub use self::supervision::*;
pub(crate) use self::usage::usage;

/// Whether a file is on NFS, SMB, CephFS, 9P or FUSE.
pub(crate) fn may_be_remote(file: &File) -> bool {
    const MAGICS: [i128; 6] =
        [0x6969, 0xff53_4d42, 0xfe53_4d42, 0x00c3_6400, 0x0102_1997, 0x6573_5546];
    fs::fstatfs(file).is_ok_and(|it| MAGICS.contains(&(i128::from(it.f_type) & 0xffff_ffff)))
}

/// Hints that the file is read from front to back.
pub(crate) fn advise_sequential(file: &File) {
    let _only_advice = fs::fadvise(file, 0, None, Advice::Sequential);
}

/// Turns the kernel's read-ahead off.
pub(crate) fn advise_random(file: &File) {
    let _only_advice = fs::fadvise(file, 0, None, Advice::Random);
}

pub(crate) fn advise_huge_pages(buffer: &MmapMut) {
    let _only_advice = buffer.advise(memmap2::Advice::HugePage);
}

/// Drops a range from the page cache. Without a length, it reaches to the end of the file.
pub(crate) fn drop_cached(file: &File, offset: u64, length: Option<NonZeroU64>) -> io::Result<()> {
    Ok(fs::fadvise(file, offset, length, Advice::DontNeed)?)
}

/// Whether the byte at `offset` is known to be missing from the page cache.
pub(crate) fn is_uncached(file: &File, offset: u64) -> bool {
    let probe = preadv2(file, &mut [IoSliceMut::new(&mut [0])], offset, ReadWriteFlags::NOWAIT);
    probe == Err(Errno::AGAIN)
}

/// Opens a file for reads that bypass the page cache.
pub(crate) fn open_direct(path: &Path) -> io::Result<File> {
    Ok(fs::open(path, OFlags::DIRECT | OFlags::CLOEXEC, Mode::empty())?.into())
}

/// Allocates space that reads as zeros, without writing it.
pub(crate) fn allocate(file: &File, offset: u64, length: u64) -> io::Result<()> {
    Ok(fs::fallocate(file, FallocateFlags::empty(), offset, length)?)
}

/// A private file that disappears when it is dropped. It is kept in memory.
pub(crate) struct ScratchFile(File);

impl ScratchFile {
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self(fs::memfd_create("scratch", MemfdFlags::CLOEXEC)?.into()))
    }

    pub(crate) fn file(&mut self) -> &mut File {
        &mut self.0
    }

    pub(crate) fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.0.as_raw_fd()).into()
    }
}

/// Limits the bytes that a TCP socket buffers beyond the receiver's window.
pub(crate) fn limit_unsent(socket: &impl AsFd, bytes: u32) -> io::Result<()> {
    SockRef::from(socket).set_tcp_notsent_lowat(bytes)
}

/// Makes a TCP connection fail when sent data stays unacknowledged for so long.
pub(crate) fn limit_unacknowledged(socket: &impl AsFd, milliseconds: u32) -> io::Result<()> {
    Ok(sockopt::set_tcp_user_timeout(socket, milliseconds)?)
}

/// Sends without raising SIGPIPE.
pub(crate) fn send(socket: &impl AsFd, bytes: &[u8]) -> io::Result<usize> {
    Ok(rustix::net::send(socket, bytes, SendFlags::NOSIGNAL)?)
}

/// Keeps a bound socket open to reserve its port. On Linux, a listener with `SO_REUSEADDR` can still bind
/// that port.
pub(crate) fn keep_bound(socket: Socket) -> Option<Socket> {
    Some(socket)
}

pub(crate) fn abstract_address(name: &[u8]) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(name)
}

/// A timer that wakes a poll. Unlike a poll timeout, it stays armed from one poll to the next.
pub(crate) struct PollTimer(OwnedFd, Token);

impl PollTimer {
    pub(crate) fn new(poll: &Poll, token: Token) -> io::Result<Self> {
        let timer = time::timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC)?;
        poll.registry().register(&mut SourceFd(&timer.as_raw_fd()), token, Interest::READABLE)?;
        Ok(Self(timer, token))
    }

    pub(crate) fn set(&self, after: Duration) -> io::Result<()> {
        let it_value = after.try_into().map_err(io::Error::other)?;
        let once = Itimerspec { it_value, it_interval: Timespec::default() };
        time::timerfd_settime(&self.0, TimerfdTimerFlags::empty(), &once)?;
        Ok(())
    }

    /// The timeout that the next poll needs.
    pub(crate) fn timeout(&self) -> Option<Duration> {
        None
    }

    /// Whether `events` includes this timer. The timerfd need not be read, because setting it again clears
    /// the expiry.
    pub(crate) fn has_expired(&self, events: &Events) -> bool {
        events.iter().any(|event| event.token() == self.1)
    }
}

/// The highest soft limit of open files that can be set.
pub(crate) fn open_files_max(limit: Rlimit) -> Option<u64> {
    limit.maximum
}

/// Affects only the calling thread.
pub(crate) fn lower_thread_priority(niceness: i32) {
    let _denied = process::setpriority_process(None, niceness);
}

/// Empty if it is unknown.
pub(crate) fn host_name() -> String {
    let name = std::fs::read("/proc/sys/kernel/hostname").unwrap_or_default();
    String::from_utf8_lossy(&name).trim().into()
}
