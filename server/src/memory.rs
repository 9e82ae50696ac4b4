//! How much memory this process takes, and how much it may.
//!
//! The limit is that of `--memory-limit`, or four fifths of what the machine or the process's control
//! group has: whoever waits until the system has none left is killed by it. The latter is read again
//! every second, because a container can be resized while it runs.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;

use quorra_core::limits::{INFLIGHT_BYTES_MAX, LOG_TAIL_BYTES_MAX, SNAPSHOT_PART_BYTES};
use quorra_core::time::{Duration, Instant};

use crate::process::page_bytes;

/// How often it is measured: a system call of a few microseconds.
const INTERVAL: Duration = Duration::from_millis(50);
/// A small limit is checked more often, so that writes of 1 GB/s pass it by about 2% at most.
const LIMIT_BYTES_PER_MICROSECOND: u64 = 50_000;
const INTERVAL_MIN: Duration = Duration::from_millis(2);
/// The log entries in memory take at most this fraction of the limit, but may always take the minimum.
const LOG_TAIL_PART: u64 = 32;
const LOG_TAIL_BYTES_MIN: u64 = 4 << 20;
/// The same for the data in flight to one follower. Reading and sending it takes about four times its size.
const INFLIGHT_PART: u64 = 128;
const INFLIGHT_BYTES_MIN: u64 = 2 << 20;

/// How often the limit of the cgroup is read.
const LIMIT_INTERVAL: Duration = Duration::from_secs(1);

/// Version 1 of cgroups reports a number above this where there is no limit.
const UNLIMITED_BYTES: u64 = 1 << 62;

/// The memory of this process.
#[derive(Debug)]
pub struct Memory {
    /// `/proc/self/statm`, kept open.
    pages: File,
    bytes_max: u64,
    next: Instant,
    /// When the limit is read again; never if the flag has set it.
    next_limit: Option<Instant>,
}

impl Memory {
    /// What the flag says: zero leaves it to the machine. None if there is no limit, or nothing to
    /// measure with.
    #[must_use]
    pub fn limited(bytes_max: Option<u64>) -> Option<Self> {
        let (bytes_max, next_limit) = match bytes_max? {
            0 => (suggested()?, Some(Instant(0))),
            given => (given, None),
        };
        let pages = File::open("/proc/self/statm").ok()?;
        Some(Self { pages, bytes_max, next: Instant(0), next_limit })
    }

    /// The limit.
    #[must_use]
    pub fn bytes_max(&self) -> u64 {
        self.bytes_max
    }

    /// How full it is, if it is time to look: what is taken, and the limit.
    pub fn measure(&mut self, now: Instant) -> Option<(u64, u64)> {
        if now < self.next {
            return None;
        }
        let interval = Duration::from_micros(self.bytes_max / LIMIT_BYTES_PER_MICROSECOND);
        self.next = now + interval.clamp(INTERVAL_MIN, INTERVAL);
        if self.next_limit.is_some_and(|next| next <= now) {
            self.next_limit = Some(now + LIMIT_INTERVAL);
            self.bytes_max = suggested().unwrap_or(self.bytes_max);
        }
        let mut text = [0; 128];
        let length = self.pages.read_at(&mut text, 0).ok()?;
        let text = std::str::from_utf8(text.get(..length)?).ok()?;
        let resident: u64 = text.split(' ').nth(1)?.parse().ok()?;
        Some((resident * page_bytes(), self.bytes_max))
    }
}

/// The limit that this value of the flag means now; `u64::MAX` if there is none.
pub(crate) fn limit_bytes(flag: Option<u64>) -> u64 {
    Memory::limited(flag).map_or(u64::MAX, |memory| memory.bytes_max())
}

/// How much of the log stays in memory for a lagging follower. Deletions add to it even at the limit.
pub(crate) fn log_tail_bytes(flag: Option<u64>) -> usize {
    (limit_bytes(flag) / LOG_TAIL_PART).clamp(LOG_TAIL_BYTES_MIN, LOG_TAIL_BYTES_MAX as u64)
        as usize
}

/// How much may be in flight to one follower. A full leader must be able to bring it up to date.
pub(crate) fn inflight_bytes(flag: Option<u64>) -> usize {
    (limit_bytes(flag) / INFLIGHT_PART).clamp(INFLIGHT_BYTES_MIN, INFLIGHT_BYTES_MAX as u64)
        as usize
}

/// A snapshot's window is a number of parts, so they shrink with [`inflight_bytes`].
pub(crate) fn snapshot_part_bytes(flag: Option<u64>) -> usize {
    inflight_bytes(flag) / (INFLIGHT_BYTES_MAX / SNAPSHOT_PART_BYTES)
}

/// Four fifths of what there is for this process.
fn suggested() -> Option<u64> {
    let machine = fs::read_to_string("/proc/meminfo").ok().and_then(|text| machine_bytes(&text));
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let group = group_bytes(&groups, Path::new("/sys/fs/cgroup"));
    machine.into_iter().chain(group).min().map(|bytes| bytes / 5 * 4)
}

/// `MemTotal` of `/proc/meminfo`.
fn machine_bytes(meminfo: &str) -> Option<u64> {
    field_bytes(meminfo, "MemTotal:")
}

/// A size in `/proc/meminfo` or `/proc/self/status`.
pub(crate) fn field_bytes(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    let kilobytes: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kilobytes * 1024)
}

/// The least that any control group around this process allows, by `/proc/self/cgroup`: one line for
/// version 2 (`0::/path`), or one for each controller of version 1 (`9:memory:/path`). In a container
/// the path may be the host's; then the mounted root is the container's own group.
fn group_bytes(groups: &str, root: &Path) -> Option<u64> {
    // Above `memory.high` the process is throttled until it is of no use.
    least_limit(groups, root, &["memory.max", "memory.high"], &["memory.limit_in_bytes"])
}

/// The limits of a cgroup at which the kernel kills a process.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct GroupLimits {
    pub(crate) memory: Option<u64>,
    pub(crate) swap: Option<u64>,
}

impl GroupLimits {
    /// Those of this process.
    pub(crate) fn own() -> Self {
        let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        Self::read(&groups, Path::new("/sys/fs/cgroup"))
    }

    fn read(groups: &str, root: &Path) -> Self {
        let memory = least_limit(groups, root, &["memory.max"], &["memory.limit_in_bytes"]);
        // Version 1 limits the sum of memory and swap.
        let sum = least_limit(groups, root, &[], &["memory.memsw.limit_in_bytes"]);
        let rest = sum.filter(|sum| *sum < UNLIMITED_BYTES).zip(memory);
        let rest = rest.map(|(sum, memory)| sum.saturating_sub(memory));
        Self { memory, swap: least_limit(groups, root, &["memory.swap.max"], &[]).or(rest) }
    }
}

/// `files` are the limits of version 2 that count, and `v1_files` those of version 1.
fn least_limit(groups: &str, root: &Path, files: &[&str], v1_files: &[&str]) -> Option<u64> {
    let limits = groups.lines().flat_map(|line| {
        let mut parts = line.splitn(3, ':').skip(1);
        let (controllers, path) = (parts.next().unwrap_or_default(), parts.next().unwrap_or("/"));
        let (mount, names) = match controllers {
            "" => (root.to_path_buf(), files),
            _ => (root.join("memory"), v1_files),
        };
        let counts = controllers.is_empty() || controllers.split(',').any(|name| name == "memory");
        let around: Vec<_> = Path::new(path.trim_start_matches('/')).ancestors().collect();
        let folders = around.into_iter().map(move |group| mount.join(group));
        let files = folders.flat_map(|folder| names.iter().map(move |name| folder.join(name)));
        files.filter(move |_| counts).collect::<Vec<_>>()
    });
    // Without a limit it says "max", or a number beyond all memory.
    limits.filter_map(|file| fs::read_to_string(file).ok()?.trim().parse().ok()).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_machine_tells_its_memory() {
        let meminfo = "MemTotal:       16384 kB\nMemFree:        1 kB\n";
        assert_eq!(machine_bytes(meminfo), Some(16 << 20));
        assert_eq!(machine_bytes("MemFree: 1 kB"), None);
        let suggested = suggested().expect("this machine has memory");
        let mut memory = Memory::limited(Some(0)).expect("it can be measured");
        assert_eq!(memory.bytes_max(), suggested);
        let (resident, _) = memory.measure(Instant(1)).expect("the first time is at once");
        assert!((1 << 16..suggested).contains(&resident), "{resident}");
        assert_eq!(memory.measure(Instant(2)), None);
        assert!(Memory::limited(None).is_none());
    }

    #[test]
    fn only_a_limit_that_no_flag_has_set_follows_the_system() {
        for (flag, expected) in [(0, suggested()), (7, Some(7))] {
            let mut memory = Memory::limited(Some(flag)).expect("it can be measured");
            memory.measure(Instant(1));
            memory.bytes_max = 7;
            let limit = memory.measure(Instant(1) + LIMIT_INTERVAL).map(|(_, limit)| limit);
            assert_eq!(limit, expected);
        }
    }

    #[test]
    fn a_small_limit_reduces_the_data_in_flight_to_a_follower() {
        for (limit, mebibytes, part_kibibytes) in
            [(Some(160 << 20), 2, 16), (Some(1 << 30), 8, 64), (None, 16, 128)]
        {
            assert_eq!(inflight_bytes(limit), mebibytes << 20);
            assert_eq!(snapshot_part_bytes(limit), part_kibibytes << 10);
        }
    }

    #[test]
    fn the_narrowest_control_group_counts() {
        let root = std::env::temp_dir().join(format!("quorra-groups-{}", std::process::id()));
        let group = |path: &str, file: &str, limit: &str| {
            let path = root.join(path);
            fs::create_dir_all(&path).expect("a folder");
            fs::write(path.join(file), limit).expect("a file");
        };
        group("", "memory.max", "9000\n");
        group("a", "memory.max", "5000\n");
        group("a/b", "memory.max", "max\n");
        group("a/c", "memory.high", "4000\n");
        group("memory/a", "memory.limit_in_bytes", "7000\n");
        group("memory/a/b", "memory.limit_in_bytes", "9223372036854771712\n");
        let rows = [
            ("0::/a/b\n", Some(5000)),
            ("0::/a/c\n", Some(4000)),
            ("0::/\n", Some(9000)),
            ("0::/of/the/host\n", Some(9000)),
            ("12:cpu,cpuacct:/a\n9:memory:/a/b\n", Some(7000)),
            ("12:cpu,cpuacct:/a\n", None),
            ("", None),
        ];
        for (groups, expected) in rows {
            assert_eq!(group_bytes(groups, &root), expected, "{groups}");
        }
        group("a", "memory.swap.max", "0\n");
        group("memory/a", "memory.memsw.limit_in_bytes", "7500\n");
        for (groups, expected) in
            [("0::/a/b", Some(0)), ("0::/", None), ("9:memory:/a/b", Some(500))]
        {
            assert_eq!(GroupLimits::read(groups, &root).swap, expected, "{groups}");
        }
        fs::remove_dir_all(&root).expect("it was made above");
    }
}
