//! A member's statistics, for `/metrics` and `/v2/stats`.
//!
//! Counting only adds to an integer. Names and text are produced on a scrape (`api::metrics`). The API
//! handlers count their own requests. They have a shared reference to the host, so their counters use cells.
//!
//! The *host* is the part of a member that handles requests without doing I/O. The *driver* does its I/O.

mod histogram;
mod member_stats;
mod peer;
mod protections;
mod rate;
mod requests;
mod ring;
mod roster;
mod series;
mod sizes;
mod split;
mod steps;
mod survey;
mod throttled;
mod timeline;
mod traffic;
mod trends;
mod watch_backlog;

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;

use bytes::Bytes;
use quorra_core::identity::MemberId;
use quorra_core::raft;
use quorra_core::replica::{Message, Operation};
use quorra_core::time::{Duration, Instant, WallTime};

use crate::tls::Expiry;
pub use histogram::Histogram;
pub(crate) use member_stats::DiskHang;
pub use member_stats::{Heard, MemoryUse, Vitals};
pub use peer::{Latency, Peer};
pub use protections::Protections;
pub use rate::Rate;
pub use requests::{
    Calls, Counter, KeysCount, KeysMethod, METHODS_MAX, Probe, REFUSALS, Requests, Versions,
};
pub use series::{Figure, PLOTS, Plot, Series, Window};
pub(crate) use sizes::Sizes;
pub use split::Split;
pub use steps::{Seen, Step, Steps};
pub(crate) use survey::Survey;
pub use throttled::Throttled;
pub(crate) use timeline::Cursor;
pub use timeline::{Event, Excerpt, Happening, Reign, Story};
pub use traffic::Measurements;
pub(crate) use traffic::{Access, Grouping, KEYS_PER_REQUEST, Phase, Traffic};
pub(crate) use trends::Condition;
pub use trends::Trends;
pub(crate) use watch_backlog::BacklogShare;
pub use watch_backlog::WatchBacklog;

/// A member's statistics since it started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Statistics {
    /// The number of leader changes seen.
    pub leader_changes: u64,
    /// Bytes that came from clients.
    pub client_received: u64,
    /// Bytes that went to clients.
    pub client_sent: u64,
    /// The commit that this binary was built from, or `unknown`.
    pub commit: &'static str,
    /// The settings from flags, variables or the config file, without secrets.
    pub settings: Vec<String>,
    /// The settings that protect data or access.
    pub protections: Protections,
    /// When the `Host` was created.
    pub started: WallTime,
    /// The current or most recent leader.
    pub leader: Option<MemberId>,
    /// When this member learned of that leader.
    pub leader_since: WallTime,
    /// Append messages that came from peers.
    pub appends_received: u64,
    /// Append messages that went to peers.
    pub appends_sent: u64,
    /// The rate of received appends.
    pub receiving: Rate,
    /// The rate of sent appends.
    pub sending: Rate,
    /// Client proposals that failed because of the cluster, or that the client abandoned.
    pub proposals_failed: u64,
    /// Linearizable reads that failed.
    pub reads_failed: u64,
    /// Linearizable reads that were slow.
    pub reads_slow: u64,
    /// Heartbeats that were dropped because there was no connection.
    pub heartbeats_failed: u64,
    /// The apply duration of v3 commands, by etcd's operation name and by success.
    pub operations: BTreeMap<(&'static str, bool), Histogram>,
    /// The other members.
    pub peers: BTreeMap<MemberId, Peer>,
    /// The peers that have this cluster's ID, but whose log comes from another bootstrap, restore or
    /// `--force-new-cluster`.
    pub split: Split,
    /// The request metrics of the APIs.
    pub requests: Requests,
    /// The driver's latest process and disk measurements.
    pub measured: Measured,
    /// The `/metrics` body, rendered once for all requests that waited for the same measurement.
    pub page: OnceCell<Bytes>,
    /// The statistics that this member last sent to its peers.
    pub vitals: Vitals,
    /// The event timeline.
    pub story: Story,
    /// The time series for the dashboard.
    pub series: Series,
    /// Committed entries per second, over the last five seconds.
    pub commit_rate: u64,
    /// The measurements that are running for `quorractl top`.
    pub top: Measurements,
    /// The requests that client limits have delayed or refused.
    pub throttled: Throttled,
    /// The number of audit records that were queued, and the number that were dropped.
    pub audited: (u64, u64),
    /// The handler of a diagnostics call stores here which keys the call reads, and the host moves them into
    /// the call's audit record. The outer option is `None` without an audit log.
    pub browsed: Option<RefCell<Option<quorra_core::store::v3::Interval>>>,
    /// Long-lasting conditions and data growth.
    pub trends: Trends,
    /// The certificate that expires first, if there is any.
    pub expiry: Option<Expiry>,
    /// The data directory that etcd would use with these flags, if it holds data and is not in use.
    pub unused_directory: Option<String>,
    /// The old data that self-repairs have kept on disk, oldest first.
    pub set_aside: Vec<SetAsideState>,
}

/// The files that a member *set aside* (kept in a separate directory) when it repaired itself, after it found
/// them damaged or diverged from the quorum.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SetAsideState {
    /// Identifies this set of files within the member's data directory.
    pub number: u64,
    /// How many files it has.
    pub files: u64,
    /// True if the state was replaced because a quorum had another state hash, and false if its files are
    /// damaged.
    pub is_outvoted: bool,
    /// The directory that holds the files.
    pub directory: String,
    /// The shell command that exports it.
    pub export_command: String,
    /// The shell command that deletes it.
    pub deletion_command: String,
}

/// The process and disk metrics that the driver collects: see `Action::Measure`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Measured {
    /// CPU time of the process, user and system.
    pub processor_time: Duration,
    /// Resident memory of the process.
    pub resident_bytes: u64,
    /// Virtual memory of the process.
    pub virtual_bytes: u64,
    /// Open file descriptors.
    pub descriptors: u64,
    /// When the process was started.
    pub started: WallTime,
    /// Bytes written to the WAL.
    pub log_bytes: u64,
    /// The write duration of WAL batches.
    pub log_writes: Histogram,
    /// The duration of WAL batches, including both write and fsync.
    pub log_syncs: Histogram,
    /// The fsync duration of the snapshot writer.
    pub bulk_syncs: Histogram,
    /// The durations of the event loop's phases.
    pub steps: Steps,
    /// `--memory-limit`, in bytes. `None` means unlimited.
    pub memory_bytes_max: Option<u64>,
    /// The number of files that self-repairs have moved out of use, and that are still on disk.
    pub damaged_files: u64,
}

impl Default for Measured {
    fn default() -> Self {
        Self {
            processor_time: Duration::ZERO,
            resident_bytes: 0,
            virtual_bytes: 0,
            descriptors: 0,
            started: WallTime::default(),
            log_bytes: 0,
            log_writes: Histogram::of_disk(),
            log_syncs: Histogram::of_disk(),
            bulk_syncs: Histogram::of_disk(),
            steps: Steps::default(),
            memory_bytes_max: None,
            damaged_files: 0,
        }
    }
}

impl Statistics {
    /// A message went to a peer.
    pub(crate) fn sent(&mut self, now: Instant, to: MemberId, message: &Message) {
        let Message::Raft(message) = message else { return };
        if let Some(bytes) = append_bytes(message) {
            self.appends_sent += 1;
            self.sending.count(now, bytes);
        }
        let peer = self.peers.entry(to).or_default();
        let is_lost = !peer.is_up && matches!(message, raft::Message::Heartbeat { .. });
        self.heartbeats_failed += u64::from(is_lost);
        peer.sent(now, message);
    }

    /// Records the durations of the operations that the replica has executed in one event-loop iteration.
    pub(super) fn carried_out(&mut self, operations: &[Operation]) {
        for Operation { name, succeeded, took } in operations {
            let histogram = self.operations.entry((*name, *succeeded));
            histogram.or_insert_with(Histogram::of_operations).count(*took);
        }
    }

    /// A message came from a peer.
    pub(crate) fn received(&mut self, now: Instant, from: MemberId, message: &Message) {
        let Message::Raft(message) = message else { return };
        if let Some(bytes) = append_bytes(message) {
            self.appends_received += 1;
            self.receiving.count(now, bytes);
        }
        self.peers.entry(from).or_default().received(now, message);
    }
}

/// About how many bytes an append is on the wire.
fn append_bytes(message: &raft::Message) -> Option<u64> {
    const HEAD_BYTES: usize = 40;
    let raft::Message::Append { entries, .. } = message else { return None };
    let entries = entries.iter().map(|entry| entry.payload.len() + HEAD_BYTES);
    Some((entries.sum::<usize>() + HEAD_BYTES) as u64)
}
