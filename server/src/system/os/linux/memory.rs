//! The memory of this process, its cgroup and its host, from `/proc` and `/sys/fs/cgroup`.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::usage::page_bytes;
use crate::system::os::Room;

/// Version 1 of cgroups reports a number above this where there is no limit.
const UNLIMITED_BYTES: u64 = 1 << 62;
/// In version 1, only `memory.stat` shows the limit of a parent that a container cannot see.
const V1_MEMORY: &[&str] = &["memory.limit_in_bytes", "memory.stat:hierarchical_memory_limit"];
const V1_MEMORY_AND_SWAP: &[&str] =
    &["memory.memsw.limit_in_bytes", "memory.stat:hierarchical_memsw_limit"];

/// Measures the resident memory of this process. The file stays open, so that this is one system call.
#[derive(Debug)]
pub(crate) struct ResidentMemory(File);

impl ResidentMemory {
    pub(crate) fn open() -> Option<Self> {
        File::open("/proc/self/statm").ok().map(Self)
    }

    pub(crate) fn bytes(&self) -> Option<u64> {
        let mut text = [0; 128];
        let length = self.0.read_at(&mut text, 0).ok()?;
        let text = std::str::from_utf8(text.get(..length)?).ok()?;
        let resident: u64 = text.split(' ').nth(1)?.parse().ok()?;
        Some(resident * page_bytes())
    }
}

/// The memory of the host, or of the cgroup if that has less.
pub(crate) fn memory_bytes() -> Option<u64> {
    let machine = fs::read_to_string("/proc/meminfo").ok().and_then(|text| machine_bytes(&text));
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let group = group_bytes(&groups, Path::new("/sys/fs/cgroup"));
    machine.into_iter().chain(group).min()
}

/// Returns a function that measures how close this process is to being killed for lack of memory.
pub(crate) fn room_gauge() -> impl Fn() -> Option<Room> + Send {
    let group = GroupLimits::own();
    move || {
        let read = |path| fs::read_to_string(path).unwrap_or_default();
        room(&read("/proc/self/status"), &read("/proc/meminfo"), group)
    }
}

fn room(status: &str, meminfo: &str, group: GroupLimits) -> Option<Room> {
    let used_bytes = field_bytes(status, "RssAnon:")?;
    let machine = used_bytes + field_bytes(meminfo, "MemAvailable:")?;
    let (bytes, owner) = match group.memory.filter(|group| *group < machine) {
        Some(group) => (group, "its cgroup"),
        None => (machine, "its host"),
    };
    let swapped = field_bytes(status, "VmSwap:").unwrap_or(0);
    let swap = swapped + field_bytes(meminfo, "SwapFree:").unwrap_or(0);
    let swap = swap.min(group.swap.unwrap_or(u64::MAX));
    Some(Room { used_bytes: used_bytes + swapped, bytes_max: bytes + swap, owner })
}

/// `MemTotal` of `/proc/meminfo`.
fn machine_bytes(meminfo: &str) -> Option<u64> {
    field_bytes(meminfo, "MemTotal:")
}

/// A size in `/proc/meminfo` or `/proc/self/status`.
fn field_bytes(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    let kilobytes: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kilobytes * 1024)
}

/// The lowest memory limit of this process's cgroup and its ancestors.
///
/// `groups` is `/proc/self/cgroup`: one line for cgroup v2 (`0::/path`), or one per controller for v1
/// (`9:memory:/path`). In a container the path may be the host's, and the mounted root is then the
/// container's own cgroup.
fn group_bytes(groups: &str, root: &Path) -> Option<u64> {
    // Above `memory.high` the process is throttled until it is of no use.
    least_limit(groups, root, &["memory.max", "memory.high"], V1_MEMORY)
}

/// The limits of a cgroup at which the kernel kills a process.
#[derive(Clone, Copy, Debug, Default)]
struct GroupLimits {
    memory: Option<u64>,
    swap: Option<u64>,
}

impl GroupLimits {
    /// The limits of this process's cgroup.
    fn own() -> Self {
        let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        Self::read(&groups, Path::new("/sys/fs/cgroup"))
    }

    fn read(groups: &str, root: &Path) -> Self {
        let memory = least_limit(groups, root, &["memory.max"], V1_MEMORY);
        // Version 1 limits the sum of memory and swap.
        let sum = least_limit(groups, root, &[], V1_MEMORY_AND_SWAP);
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
        let files =
            folders.flat_map(|folder| names.iter().map(move |name| (folder.clone(), *name)));
        files.filter(move |_| counts).collect::<Vec<_>>()
    });
    limits.filter_map(|(folder, name)| read_limit(&folder, name)).min()
}

/// Reads `FILE` or `FILE:FIELD`. Without a limit it says "max", or a number beyond all memory.
fn read_limit(folder: &Path, name: &str) -> Option<u64> {
    let (file, field) = name.split_once(':').unwrap_or((name, ""));
    let text = fs::read_to_string(folder.join(file)).ok()?;
    text.lines().find_map(|line| line.strip_prefix(field)?.trim().parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn meminfo_gives_the_memory_of_the_host() {
        let meminfo = "MemTotal:       16384 kB\nMemFree:        1 kB\n";
        assert_eq!(machine_bytes(meminfo), Some(16 << 20));
        assert_eq!(machine_bytes("MemFree: 1 kB"), None);
    }

    #[test]
    fn the_room_is_that_of_the_cgroup_or_the_host_with_the_allowed_swap() {
        let group = GroupLimits { memory: Some(1_000 << 10), swap: None };
        let rows = [
            ((8_000, 0), group, (1_000, "its cgroup")),
            ((8_000, 500), group, (1_500, "its cgroup")),
            ((8_000, 500), GroupLimits { swap: Some(0), ..group }, (1_000, "its cgroup")),
            ((8_000, 0), GroupLimits::default(), (8_950, "its host")),
            ((20, 0), group, (970, "its host")),
        ];
        for ((available, swap), group, expected) in rows {
            let meminfo = format!("MemAvailable: {available} kB\nSwapFree: {swap} kB\n");
            let room = room("RssAnon:\t 950 kB\n", &meminfo, group).expect("all fields are there");
            assert_eq!(room.used_bytes, 950 << 10);
            assert_eq!((room.bytes_max >> 10, room.owner), expected);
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
        let stat = "rss 1\nhierarchical_memory_limit 3000\nhierarchical_memsw_limit 3200\n";
        group("memory", "memory.stat", stat);
        assert_eq!(group_bytes("9:memory:/of/the/host", &root), Some(3000));
        let GroupLimits { memory, swap } = GroupLimits::read("9:memory:/of/the/host", &root);
        assert_eq!((memory, swap), (Some(3000), Some(200)));
        fs::remove_dir_all(&root).expect("it was made above");
    }
}
