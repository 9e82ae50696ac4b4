//! Stops the command of `lock`, with all processes that it has started.
//!
//! The command stays in quorractl's process group, so that Ctrl-C and a supervisor's signals reach it. Its
//! processes are therefore found by their parents, in `/proc`.

use std::convert::Infallible;
use std::fs;
use std::io::{self, Write};
use std::time::Duration;

use rustix::process::{
    Pid, Signal, WaitOptions, getpid, kill_process, set_child_subreaper, waitpid,
};
use tokio::process::Child;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep};

const POLL: Duration = Duration::from_millis(10);

struct Process {
    id: Pid,
    parent: Pid,
    has_exited: bool,
}

pub(super) fn pid_of(child: &Child) -> Option<Pid> {
    Pid::from_raw(child.id()?.cast_signed())
}

/// From now on, a descendant whose parent exits becomes a child of this process, and is still found.
pub(super) fn adopt_orphans() {
    let _unsupported = set_child_subreaper(Some(getpid()));
}

/// Collects the adopted processes that have exited.
pub(super) async fn reap_orphans(command: Option<Pid>) -> Infallible {
    if let Ok(mut exits) = signal(SignalKind::child()) {
        while exits.recv().await.is_some() {
            for process in processes().unwrap_or_default() {
                if process.has_exited && process.parent == getpid() && Some(process.id) != command {
                    let _gone = waitpid(Some(process.id), WaitOptions::NOHANG);
                }
            }
        }
    }
    std::future::pending().await
}

/// Waits until no descendant runs.
pub(super) async fn ended() {
    while descendants(&[]).is_some_and(|it| !it.is_empty()) {
        sleep(POLL * 5).await;
    }
}

/// Sends SIGTERM, and SIGKILL to the processes that are left after `grace`. Returns whether there were any.
pub(super) async fn stop(command: Option<Pid>, spared: &[Pid], grace: Duration) -> bool {
    let deadline = Instant::now() + grace;
    let running = || descendants(spared).unwrap_or_else(|| Vec::from_iter(command));
    running().into_iter().for_each(|process| send(process, Signal::TERM));
    while Instant::now() < deadline && !running().is_empty() {
        sleep(POLL).await;
    }
    // A process can start another one just before it is killed.
    let mut killed = Vec::new();
    loop {
        let left = Vec::from_iter(running().into_iter().filter(|it| !killed.contains(it)));
        if left.is_empty() {
            return !killed.is_empty();
        }
        left.iter().for_each(|process| send(*process, Signal::KILL));
        killed.extend(left);
    }
}

fn send(process: Pid, signal: Signal) {
    match kill_process(process, signal) {
        Ok(()) | Err(rustix::io::Errno::SRCH) => {}
        Err(error) => {
            let _closed =
                writeln!(io::stderr(), "Cannot stop process {}: {error}", process.as_raw_nonzero());
        }
    }
}

/// None unless `/proc` shows the PID namespace of this process.
fn processes() -> Option<Vec<Process>> {
    let pid = |text: &str| Pid::from_raw(text.parse().ok()?);
    pid(fs::read_link("/proc/self").ok()?.to_str()?).filter(|it| *it == getpid())?;
    let read = |entry: fs::DirEntry| {
        let id = pid(entry.file_name().to_str()?)?;
        let stat = fs::read(entry.path().join("stat")).ok()?;
        let stat = String::from_utf8_lossy(&stat);
        // The state and the parent follow the name, which is in parentheses.
        let mut fields = stat.rsplit_once(") ")?.1.split(' ');
        Some(Process { id, has_exited: fields.next()? == "Z", parent: pid(fields.next()?)? })
    };
    Some(fs::read_dir("/proc").ok()?.flatten().filter_map(read).collect())
}

/// The running descendants of this process, parents first, without the `spared` ones and theirs.
pub(super) fn descendants(spared: &[Pid]) -> Option<Vec<Pid>> {
    let (mut others, mut found, mut next) = (processes()?, vec![getpid()], 0);
    while let Some(&parent) = found.get(next) {
        let children = others.extract_if(.., |it| it.parent == parent && !it.has_exited);
        found.extend(children.map(|it| it.id).filter(|id| !spared.contains(id)));
        next += 1;
    }
    Some(found.split_off(1))
}
