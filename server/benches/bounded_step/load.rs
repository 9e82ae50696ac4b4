//! Writes the keys for the benchmark's cases, and waits for the checkpoints (Raft snapshots on disk) that
//! this causes.

use std::fs;
use std::time::{Duration, Instant};

use crate::cluster::{Cluster, wait_for};
use crate::json::{self, Connection};
use crate::{grpc, messages};

const CONNECTIONS: usize = 8;

/// Puts all keys, attached to a lease unless that is zero.
pub(crate) fn all(address: &str, keys: usize, lease: u64) {
    grpc::call_each(address, "KV/Put", (0..keys).map(|key| messages::put(key, lease)));
}

/// Grants leases with one key each, which all expire within a second after `end`.
pub(crate) fn leases(address: &str, count: usize, end: Instant) {
    let ids = || (1..).take(count);
    let left = || end.saturating_duration_since(Instant::now()).as_secs() + 1;
    grpc::call_each(address, "Lease/LeaseGrant", ids().map(|id| messages::grant(id, left())));
    grpc::call_each(address, "KV/Put", ids().enumerate().map(|(key, id)| messages::put(key, id)));
}

/// Lets the log grow until the condition holds. A checkpoint is due when the log has outgrown the
/// state, so the state must not grow with it: one key of the v2 store, which keeps no history, is
/// set again and again.
pub(crate) fn log_until(address: &str, condition: impl Fn() -> bool + Sync) {
    let value = "v".repeat(64 << 10);
    std::thread::scope(|scope| {
        for _ in 0..CONNECTIONS {
            scope.spawn(|| {
                let mut connection = Connection::open(address);
                while !condition() {
                    connection.set("filler", &value);
                }
            });
        }
    });
}

/// Whether some member is writing a checkpoint just now: it has a temporary file.
pub(crate) fn takes_checkpoint(cluster: &Cluster) -> bool {
    cluster.members.iter().any(|member| {
        let files =
            fs::read_dir(member.data_dir.join("member/snap")).into_iter().flatten().flatten();
        let mut names = files.map(|file| file.file_name());
        names.any(|name| name.to_string_lossy().ends_with(".tmp"))
    })
}

/// Waits until no member is writing a checkpoint.
pub(crate) fn wait_for_checkpoints(cluster: &Cluster) {
    wait_for("checkpoints to be complete", || (!takes_checkpoint(cluster)).then_some(()));
}

/// Waits until all members have the same applied index, and none is writing a checkpoint.
pub(crate) fn wait_until_quiet(cluster: &Cluster) {
    wait_for("the members to be even", || {
        let applied = |member: &crate::cluster::Member| json::applied(&member.client.address);
        let (first, others) = cluster.members.split_first()?;
        let index = applied(first);
        others.iter().all(|other| applied(other) == index).then_some(())
    });
    wait_for_checkpoints(cluster);
    // Let the previous case's cleanup finish, so that it is not measured in the next case.
    std::thread::sleep(Duration::from_millis(200));
}
