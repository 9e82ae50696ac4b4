//! Stops the command of `lock`, with all processes that it has started.
//!
//! The command stays in quorractl's process group, so that Ctrl-C and a supervisor's signals reach it. Its
//! processes are therefore found by their parents, in `/proc`.

use std::fs;
use std::time::Duration;

use rustix::process::{Pid, Signal, getpid, kill_process, set_child_subreaper};
use tokio::time::{Instant, sleep};

const POLL: Duration = Duration::from_millis(10);

/// Sends SIGTERM, and SIGKILL to the processes that are left after `grace`. Returns whether there were any.
pub(super) async fn stop(command: Pid, grace: Duration) -> bool {
    // Processes whose parent exits first become children of this one, and are still found.
    let _unsupported = set_child_subreaper(Some(getpid()));
    let deadline = Instant::now() + grace;
    let running = || descendants().unwrap_or_else(|| vec![command]);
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
        Err(error) => eprintln!("Cannot stop process {}: {error}", process.as_raw_nonzero()),
    }
}

/// The running descendants of this process, parents first. None unless `/proc` shows its PID namespace.
fn descendants() -> Option<Vec<Pid>> {
    let pid = |text: &str| Pid::from_raw(text.parse().ok()?);
    let own = pid(fs::read_link("/proc/self").ok()?.to_str()?).filter(|it| *it == getpid())?;
    let with_parent = |entry: fs::DirEntry| {
        let process = pid(entry.file_name().to_str()?)?;
        let stat = fs::read(entry.path().join("stat")).ok()?;
        let stat = String::from_utf8_lossy(&stat);
        // The state and the parent follow the name, which is in parentheses.
        let mut fields = stat.rsplit_once(") ")?.1.split(' ');
        let (state, parent) = (fields.next()?, pid(fields.next()?)?);
        (state != "Z").then_some((process, parent))
    };
    let all = Vec::from_iter(fs::read_dir("/proc").ok()?.flatten().filter_map(with_parent));
    let (mut found, mut next) = (vec![own], 0);
    while let Some(&parent) = found.get(next) {
        found.extend(all.iter().filter(|it| it.1 == parent && it.0 != own).map(|it| it.0));
        next += 1;
    }
    Some(found.split_off(1))
}
