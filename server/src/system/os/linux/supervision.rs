//! Finds and ends child processes.

use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::time::Duration;
use std::{fs, io};

use nix::sys::signal::{SIGKILL, SigEvent, SigevNotify};
use nix::sys::timer::{Expiration, Timer, TimerSetTimeFlags};
use nix::sys::wait::{Id, WaitPidFlag, waitid};
use nix::time::ClockId;
use rustix::fs::{Mode, OFlags, open};
use rustix::process::{self, Pid, Resource, Rlimit, Signal, getpid};

use crate::system::os::Process;

/// Whether [`adopt_orphans`] works. If not, a supervised command needs its own process group and
/// [`adopt_group`].
pub const ADOPTS_ORPHANS: bool = true;
const OWN_BINARY: &str = "/proc/self/exe";

/// All processes. None unless `/proc` shows the PID namespace of this process.
pub fn processes() -> Option<Vec<Process>> {
    let pid = |text: &str| Pid::from_raw(text.parse().ok()?);
    pid(fs::read_link("/proc/self").ok()?.to_str()?).filter(|it| *it == getpid())?;
    let read = |entry: fs::DirEntry| {
        let id = pid(entry.file_name().to_str()?)?;
        let stat = fs::read(entry.path().join("stat")).ok()?;
        let stat = String::from_utf8_lossy(&stat);
        // The state and the parent follow the name, which is in parentheses.
        let mut fields = stat.rsplit_once(") ")?.1.split(' ');
        let (state, parent, threads) = (fields.next()?, pid(fields.next()?)?, fields.nth(15)?);
        // The state is that of the main thread, which can exit before the others.
        Some(Process { id, parent, has_exited: state == "Z" && matches!(threads, "0" | "1") })
    };
    Some(fs::read_dir("/proc").ok()?.flatten().filter_map(read).collect())
}

/// A child that has exited, whose status is left to be collected. This needs no `/proc`.
pub fn exited_child() -> Option<Pid> {
    let peek = WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT;
    Pid::from_raw(waitid(Id::All, peek).ok()?.pid()?.as_raw())
}

/// Whether this process is known to ignore the signal, as it does SIGHUP under `nohup`.
pub fn ignores_signal(signal: Signal) -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u128::from_str_radix(mask.trim(), 16).ok());
    mask.is_some_and(|mask| (mask >> (signal.as_raw() - 1)) & 1 == 1)
}

/// This process gets the signal when its parent dies, even after it has executed another program.
pub(crate) fn signal_on_parent_death(signal: Signal) -> io::Result<()> {
    Ok(process::set_parent_process_death_signal(Some(signal))?)
}

/// From now on, a descendant whose parent exits becomes a child of this process.
pub fn adopt_orphans() {
    let _unsupported = process::set_child_subreaper(Some(getpid()));
}

/// Does nothing, because [`adopt_orphans`] covers every process group.
pub fn adopt_group(_: Option<Pid>) {}

/// Sets the name that `ps` and `pkill` see.
pub fn set_process_name(name: &str) {
    let _only_a_name = fs::write("/proc/self/comm", name);
}

/// A path to the running binary that also works after an upgrade has replaced it.
pub fn own_binary_path() -> Option<PathBuf> {
    fs::exists(OWN_BINARY).unwrap_or(false).then(|| OWN_BINARY.into())
}

/// Opens the running binary, so that it can be executed after an upgrade has replaced it.
pub fn open_own_binary() -> io::Result<OwnedFd> {
    Ok(open(OWN_BINARY, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?)
}

/// Sets the soft `RLIMIT_LOCKS`. Linux ignores this limit, but children inherit it, so it can tag a process
/// tree.
pub fn set_lock_limit(value: u64) -> io::Result<()> {
    let limit = Rlimit { current: Some(value), ..process::getrlimit(Resource::Locks) };
    Ok(process::setrlimit(Resource::Locks, limit)?)
}

/// The soft `RLIMIT_LOCKS` of a process.
pub fn lock_limit(process: Pid) -> Option<u64> {
    let limits = fs::read_to_string(format!("/proc/{}/limits", process.as_raw_nonzero())).ok()?;
    limits.split_once("Max file locks")?.1.split_whitespace().next()?.parse().ok()
}

/// Makes the kernel kill this process, even if it is stopped.
pub struct KillTimer(Timer);

impl KillTimer {
    /// Creates a timer that is not set.
    pub fn new() -> io::Result<Self> {
        let kill = SigevNotify::SigevSignal { signal: SIGKILL, si_value: 0 };
        Ok(Self(Timer::new(ClockId::CLOCK_MONOTONIC, SigEvent::new(kill))?))
    }

    /// Replaces the time that is left.
    pub fn set(&mut self, after: Duration) -> io::Result<()> {
        Ok(self.0.set(Expiration::OneShot(after.into()), TimerSetTimeFlags::empty())?)
    }
}
