//! Finds and ends child processes. An orphan is found only if it has stayed in the supervised command's
//! process group.

use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::os::unix::process::{CommandExt, parent_id};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use rustix::process::{Pid, Signal, getpid};
use sysinfo::{ProcessRefreshKind, ProcessStatus, ProcessesToUpdate, System};

use crate::system::os::Process;

/// Orphans cannot be adopted here, so a supervised command needs its own process group and [`adopt_group`].
pub const ADOPTS_ORPHANS: bool = false;
/// Sends signal `$3` to process `$2` once process `$1` is gone.
const PARENT_WATCH: &str = r#"while kill -0 "$2"; do
  kill -0 "$1" || { kill "-$3" "$2"; exit; }; sleep 1
done &"#;

/// The process group that was passed to `adopt_group`, or zero.
static ADOPTED_GROUP: AtomicI32 = AtomicI32::new(0);

/// All processes. None if the system does not list them.
pub fn processes() -> Option<Vec<Process>> {
    let mut system = System::new().ok()?;
    let details = ProcessRefreshKind::nothing().without_tasks();
    system.refresh_processes_specifics(ProcessesToUpdate::All, true, details);
    system.process(sysinfo::get_current_pid().ok()?)?;
    let pid = |id: sysinfo::Pid| Pid::from_raw(id.as_u32().cast_signed());
    let read = |process: &sysinfo::Process| {
        let (id, parent) = (pid(process.pid())?, pid(process.parent()?)?);
        let is_adopted = id != getpid() && is_in_adopted_group(id) && !is_in_adopted_group(parent);
        let parent = if is_adopted { getpid() } else { parent };
        Some(Process { id, parent, has_exited: process.status() == ProcessStatus::Zombie })
    };
    Some(system.processes().values().filter_map(read).collect())
}

fn is_in_adopted_group(process: Pid) -> bool {
    use nix::unistd;

    let group = ADOPTED_GROUP.load(Ordering::Relaxed);
    let process = unistd::Pid::from_raw(process.as_raw_pid());
    // The `getpgid` of rustix cannot return 0, the group of the kernel's processes.
    group != 0 && unistd::getpgid(Some(process)).is_ok_and(|it| it.as_raw() == group)
}

/// Always none: only [`processes`] shows which children have exited.
pub fn exited_child() -> Option<Pid> {
    None
}

/// Always false, because it is not known.
pub fn ignores_signal(_: Signal) -> bool {
    false
}

/// Makes this process get `signal` when its parent dies. A background shell polls for that, because no thread
/// survives `exec`.
pub(crate) fn signal_on_parent_death(signal: Signal) -> io::Result<()> {
    let numbers = [parent_id(), std::process::id(), signal.as_raw().cast_unsigned()];
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", PARENT_WATCH, "parent-watch"]).args(numbers.map(|it| it.to_string()));
    shell.env_clear().current_dir("/").process_group(0);
    shell.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).status().map(drop)
}

/// Does nothing: orphans become children of the init process.
pub fn adopt_orphans() {}

/// From now on, [`processes`] lists the orphans of this process group as children of this process.
pub fn adopt_group(group: Option<Pid>) {
    ADOPTED_GROUP.store(Pid::as_raw(group), Ordering::Relaxed);
}

/// Does nothing.
pub fn set_process_name(_name: &str) {}

/// The path of the running binary. After an upgrade, it leads to the new binary.
pub fn own_binary_path() -> Option<PathBuf> {
    std::env::current_exe().ok().filter(|path| path.exists())
}

/// Fails as unsupported.
pub fn open_own_binary() -> io::Result<OwnedFd> {
    Err(ErrorKind::Unsupported.into())
}

/// Fails as unsupported.
pub fn set_lock_limit(_value: u64) -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}

/// Always `None`. Only Linux has `RLIMIT_LOCKS`, whose soft limit is used there to tag a process tree.
pub fn lock_limit(_: Pid) -> Option<u64> {
    None
}

/// A timer that cannot be set, because macOS has no POSIX timers.
pub struct KillTimer(());

impl KillTimer {
    /// Creates a timer that is not set.
    pub fn new() -> io::Result<Self> {
        Ok(Self(()))
    }

    /// Fails as unsupported.
    #[allow(clippy::needless_pass_by_ref_mut, reason = "the Linux side has this signature")]
    pub fn set(&mut self, _after: Duration) -> io::Result<()> {
        Err(ErrorKind::Unsupported.into())
    }
}
