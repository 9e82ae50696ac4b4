//! Stops the command of `lock` or `catalog register`, with all processes that it has started.
//!
//! `lock`'s command stays in quorractl's process group, so that Ctrl-C and a supervisor's signals reach it.
//! Its processes are therefore found by their parent PIDs, and quorractl adopts those whose parent exits. On
//! a system without such adoption, the command shares a new process group with its watchdog (the helper
//! process that starts it) instead, and quorractl forwards SIGINT and SIGTERM.

use std::io::{self, Write};
use std::time::Duration;

use quorra::system::os::{Process, exited_child, processes};
pub(super) use quorra::system::os::{adopt_group, adopt_orphans};
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, WaitOptions, getpid, kill_process, kill_process_group,
    waitid, waitpid,
};
use tokio::process::Child;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep};

const POLL: Duration = Duration::from_millis(10);

pub(super) fn pid_of(child: &Child) -> Option<Pid> {
    Pid::from_raw(child.id()?.cast_signed())
}

/// Collects the adopted processes that have exited.
pub(super) async fn reap_orphans(own_children: &[Pid]) -> ! {
    reap_orphans_except(|pid| own_children.contains(&pid)).await
}

/// Like `reap_orphans`, for a caller whose own children change. `is_own` selects those, which the caller
/// reaps itself.
pub(super) async fn reap_orphans_except(is_own: impl Fn(Pid) -> bool) -> ! {
    if let Ok(mut exits) = signal(SignalKind::child()) {
        loop {
            // Most exits are those of health checks. Give the code that started them time to reap them, which
            // avoids a scan of the process table.
            sleep(POLL).await;
            reap(&is_own);
            if exits.recv().await.is_none() {
                break;
            }
        }
    }
    std::future::pending().await
}

fn reap(is_own: impl Fn(Pid) -> bool) {
    let collect = |pid| matches!(waitpid(Some(pid), WaitOptions::NOHANG), Ok(Some(_)));
    while exited_child().is_some_and(|pid| !is_own(pid) && collect(pid)) {}
    let peek = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    if matches!(waitid(WaitId::All, peek), Ok(None) | Err(rustix::io::Errno::CHILD)) {
        return;
    }
    // `waitid` shows only one exited child. If that is the caller's own, it hides the others, so scan the
    // process table.
    for process in processes().unwrap_or_default() {
        if process.has_exited && process.parent == getpid() && !is_own(process.id) {
            collect(process.id);
        }
    }
}

/// Passes SIGINT and SIGTERM on to a process group, if there is one.
pub(super) async fn forward_interrupts(group: Option<Pid>) -> ! {
    let forward = async |it: Signal| {
        if let Some(group) = group
            && let Ok(mut caught) = signal(SignalKind::from_raw(it.as_raw()))
        {
            while caught.recv().await.is_some() {
                let _gone = kill_process_group(group, it);
            }
        }
    };
    tokio::join!(forward(Signal::INT), forward(Signal::TERM));
    std::future::pending().await
}

/// Waits until no descendant runs, apart from the `spared` ones.
pub(super) async fn ended(spared: &[Pid]) {
    while descendants(spared).is_some_and(|it| !it.is_empty()) {
        sleep(POLL * 5).await;
    }
}

/// Sends SIGTERM, and then SIGKILL to the processes that are left after `grace`. Returns whether SIGKILL was
/// needed.
pub(super) async fn stop(command: Option<Pid>, spared: &[Pid], grace: Duration) -> bool {
    let deadline = Instant::now() + grace;
    let running = || descendants(spared).unwrap_or_else(|| Vec::from_iter(command));
    // After Ctrl-Z, a process must be resumed to handle SIGTERM.
    for signal in [Signal::TERM, Signal::CONT] {
        send(&running(), signal);
    }
    while Instant::now() < deadline && !running().is_empty() {
        sleep(POLL).await;
    }
    !send_to_all(running, Signal::KILL).is_empty()
}

/// Kills the command, the processes that `is_marked` selects, and all their descendants, after quorractl and
/// the watchdog have died.
pub(super) fn kill_abandoned(command: Option<Pid>, is_marked: impl Fn(Pid) -> bool) {
    let running = || {
        let mut others = processes().unwrap_or_default();
        others.retain(|it| it.id != getpid());
        let marked = others.extract_if(.., |it| is_marked(it.id)).map(|it| it.id);
        with_descendants(command.into_iter().chain(marked).collect(), others)
    };
    // Nothing adopts orphans now, so the children of a killed process could not be found. Freeze all
    // processes first, and kill them afterwards.
    send(command.as_slice(), Signal::STOP);
    send(&send_to_all(running, Signal::STOP), Signal::KILL);
}

/// Signals all `running` processes, and returns them. Repeats until it finds no new one, because a process
/// can fork just before the signal.
fn send_to_all(running: impl Fn() -> Vec<Pid>, signal: Signal) -> Vec<Pid> {
    let mut receivers = Vec::new();
    loop {
        let left = Vec::from_iter(running().into_iter().filter(|it| !receivers.contains(it)));
        if left.is_empty() {
            return receivers;
        }
        send(&left, signal);
        receivers.extend(left);
    }
}

fn send(processes: &[Pid], signal: Signal) {
    let failure = |process: &Pid| Some((*process, kill_process(*process, signal).err()?));
    // Send all signals before reporting any failure, because a write to stderr may block.
    for (process, error) in Vec::from_iter(processes.iter().filter_map(failure)) {
        if signal == Signal::KILL && error != rustix::io::Errno::SRCH {
            let _closed =
                writeln!(io::stderr(), "Cannot stop process {}: {error}", process.as_raw_nonzero());
        }
    }
}

/// The running descendants of this process, parents first, without the `spared` ones and theirs.
pub(super) fn descendants(spared: &[Pid]) -> Option<Vec<Pid>> {
    let mut others = processes()?;
    others.retain(|it| !spared.contains(&it.id));
    Some(with_descendants(vec![getpid()], others).split_off(1))
}

fn with_descendants(mut found: Vec<Pid>, mut others: Vec<Process>) -> Vec<Pid> {
    let mut next = 0;
    while let Some(&parent) = found.get(next) {
        let children = others.extract_if(.., |it| it.parent == parent && !it.has_exited);
        found.extend(children.map(|it| it.id));
        next += 1;
    }
    found
}
