//! The statistics that members exchange once a second, so that each can report on the whole cluster even
//! without a leader.

use quorra_core::identity::MemberId;
use quorra_core::raft::Index;
use quorra_core::time::{Duration, Instant, Now, WallTime};
use serde::{Deserialize, Serialize};

/// The limit on the round-trip times in one report.
const ROUND_TRIPS_MAX: usize = 64;
const VERSION_BYTES_MAX: usize = 32;

/// A member's statistics, as it reports them to its peers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vitals {
    /// The version of its binary.
    pub version: String,
    /// The last entry that it has applied.
    pub applied: Index,
    /// Its recent WAL fsync latency, p99, in microseconds.
    pub sync_micros: u64,
    /// The size of its data.
    pub state_bytes: u64,
    /// Its storage quota. Zero means unlimited.
    pub quota_bytes: u64,
    /// Connections of clients.
    pub clients: u64,
    /// Watches of v3's keys.
    pub watchers: u64,
    /// When it became the leader, by its wall clock. Zero if it is not the leader.
    pub leads_since: i64,
    /// Its wall clock, in nanoseconds since 1970.
    pub wall: i64,
    /// Its round trips to others, in microseconds.
    pub round_trips: Vec<(MemberId, u64)>,
    /// Its monotonic time when it sent this report.
    pub said: u64,
    /// An echo of the last report that the sender got from the receiver: its `said` field, and the
    /// nanoseconds since it arrived. The receiver computes the round-trip time from them.
    pub heard: Option<(u64, u64)>,
    /// `None` if the member has no memory limit. It is encoded separately after the other fields, and sent
    /// only to peers that support format level 2 (the version of Quorra's formats) or higher.
    #[serde(skip)]
    pub memory: Option<MemoryUse>,
}

/// The memory of a member's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemoryUse {
    /// What is in use.
    pub resident_bytes: u64,
    /// `--memory-limit`, or else the limit derived from the memory of the host and the cgroup.
    pub limit_bytes: u64,
    /// Whether the member is so low on memory that it rejects writes that add data.
    pub is_short: bool,
}

/// A member's report that a disk operation hangs. It is encoded after [`Vitals::memory`], so that version
/// 0.2.0 ignores it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DiskHang {
    /// True if the WAL is blocked, and false if the snapshot writer is.
    pub(crate) is_wal: bool,
    /// How long the operation has hung so far.
    pub(crate) seconds: u64,
}

impl DiskHang {
    pub(crate) fn writer(self) -> &'static str {
        if self.is_wal { "WAL" } else { "snapshot writer" }
    }
}

impl Vitals {
    /// Whether the variable-length fields are within their limits.
    pub(crate) fn is_sane(&self) -> bool {
        self.version.len() <= VERSION_BYTES_MAX && self.round_trips.len() <= ROUND_TRIPS_MAX
    }
}

/// What this member knows from a peer's reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Heard {
    /// The last report, and when it arrived.
    pub last: Option<(Instant, Vitals)>,
    /// The last measured round-trip time.
    pub round_trip: Option<Duration>,
    /// When the peer disconnected. `None` while it is connected.
    pub lost: Option<WallTime>,
    /// The peer's replication lag at its last report, in entries.
    pub behind: u64,
    /// How far its clock was ahead of this member's, in nanoseconds.
    pub ahead: i64,
}

impl Heard {
    /// Records a report. `committed` is the local commit index. Returns the round-trip time, if it can be
    /// computed.
    pub(crate) fn hear(&mut self, now: Now, committed: Index, vitals: Vitals) -> Option<Duration> {
        self.behind = committed.0.saturating_sub(vitals.applied.0);
        self.ahead = vitals.wall.saturating_sub(now.wall.0);
        let now = now.monotonic;
        let gone = vitals.heard.and_then(|(said, held)| now.0.checked_sub(said)?.checked_sub(held));
        let round_trip = gone.map(Duration::from_nanos);
        self.round_trip = round_trip.or(self.round_trip);
        self.last = Some((now, vitals));
        round_trip
    }

    /// The `heard` field of the next report to this peer.
    pub(crate) fn echo(&self, now: Instant) -> Option<(u64, u64)> {
        let (at, vitals) = self.last.as_ref()?;
        let held = u64::try_from(now.since(*at).as_nanos()).unwrap_or(u64::MAX);
        Some((vitals.said, held))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_way_there_and_back_is_known_without_equal_clocks() {
        let (mut here, mut there) = (Heard::default(), Heard::default());
        let said = |said, heard| Vitals { said, heard, ..Vitals::default() };
        let at = |monotonic| Now { monotonic: Instant(monotonic), wall: WallTime(0) };
        // The peer's clock is 1000 ns ahead, and the one-way delay is 3 ns.
        there.hear(at(1_013), Index(0), said(10, None));
        here.hear(at(56), Index(0), said(1_053, there.echo(Instant(1_053))));
        assert_eq!(here.round_trip, Some(Duration::from_nanos(6)));
        here.hear(at(60), Index(0), said(1_057, Some((99, 0))));
        assert_eq!(here.round_trip, Some(Duration::from_nanos(6)), "nonsense is passed over");
    }
}
