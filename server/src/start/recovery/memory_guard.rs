//! Ends a start with an error when the data does not fit in memory. Otherwise the kernel would kill
//! the process, and its log would not say why.
//!
//! The size of the files does not tell whether they fit, because the WAL also holds data that was
//! deleted later. So the guard measures. To exit at any point of a start is as safe as a crash.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::Builder;
use std::time::Duration;

use super::progress::Progress;
use crate::system::os::{self, Room};
use crate::telemetry::logging::FATAL;

/// How often memory is checked. Recovery allocates only a few megabytes in this time.
const INTERVAL: Duration = Duration::from_millis(5);
/// The guard exits when the remaining memory falls to a sixteenth of the total, capped at this size.
const MARGIN_BYTES_MAX: u64 = 128 << 20;

/// Watches until it is dropped.
pub(super) struct MemoryGuard {
    _running: Sender<()>,
}

impl MemoryGuard {
    pub(super) fn start(progress: Arc<Progress>) -> io::Result<Self> {
        let (running, ended) = channel();
        let room = os::room_gauge();
        Builder::new().name("memory-guard".into()).spawn(move || {
            while ended.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                if let Some(refusal) = room().and_then(|room| refusal(room, progress.bytes())) {
                    log::error!(target: FATAL, "{refusal}");
                    std::process::exit(1);
                }
            }
        })?;
        Ok(Self { _running: running })
    }
}

/// Why the start must end, if it must.
fn refusal(room: Room, (read, total): (u64, u64)) -> Option<String> {
    let Room { used_bytes, bytes_max, owner } = room;
    let margin = (bytes_max / 16).min(MARGIN_BYTES_MAX);
    if used_bytes + margin < bytes_max {
        return None;
    }
    let megabytes = |bytes: u64| bytes / 1_000_000;
    let need = match megabytes(used_bytes).saturating_mul(total).checked_div(read) {
        // Add the margin twice. Otherwise the advised size could equal the one that was just found too small.
        Some(estimate) => format!("about {} MB", estimate + megabytes(2 * margin)),
        None => format!("more than {} MB", megabytes(used_bytes + margin)),
    };
    Some(format!(
        "the data does not fit in memory: this member needs {need}, but {owner} has only {} MB \
             for it. No data was lost. Give the member more memory, and start it again. To skip \
             this check, set --memory-limit=-1",
        megabytes(bytes_max)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_is_refused_only_when_the_cgroup_or_the_host_is_nearly_full() {
        let (group, host) = ("its cgroup", "its host");
        let rows = [
            ((900, 1_000, group), 25, None),
            ((950, 1_000, group), 25, Some("about 4016 MB, but its cgroup has only 1024 MB")),
            ((950, 1_000, group), 0, Some("more than 1036 MB, but its cgroup has only 1024 MB")),
            ((950, 1_000, group), 100, Some("about 1100 MB, but its cgroup has only 1024 MB")),
            ((8_000, 8_200, host), 50, None),
            ((8_000, 8_100, host), 50, Some("about 16652 MB, but its host has only 8294 MB")),
            ((5, 25, host), 50, None),
        ];
        for ((used, limit, owner), percent, expected) in rows {
            let room = Room { used_bytes: used * 1_024_000, bytes_max: limit * 1_024_000, owner };
            let refusal = refusal(room, (percent, 100));
            let sizes =
                refusal.as_ref().and_then(|it| it.split_once("needs ")?.1.split_once(" for it"));
            assert_eq!(sizes.map(|(sizes, _)| sizes), expected, "{used} MB in use");
        }
    }
}
