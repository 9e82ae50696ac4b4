//! What members tell each other of themselves once a second, so that each can tell people how all are,
//! also when nobody leads.

use quorra_core::identity::MemberId;
use quorra_core::raft::Index;
use quorra_core::time::{Duration, Instant, Now, WallTime};
use serde::{Deserialize, Serialize};

/// Round trips that a member tells of.
const ROUND_TRIPS_MAX: usize = 64;
const VERSION_BYTES_MAX: usize = 32;

/// A member in figures.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vitals {
    /// Of the program.
    pub version: String,
    /// The last entry that it has applied.
    pub applied: Index,
    /// In 99 of 100 cases its log was on disk sooner, of late; in microseconds.
    pub sync_micros: u64,
    /// The size of its data.
    pub state_bytes: u64,
    /// What that may be; zero is no bound.
    pub quota_bytes: u64,
    /// Connections of clients.
    pub clients: u64,
    /// Watches of v3's keys.
    pub watchers: u64,
    /// Since when it leads, by its wall clock; zero if it does not.
    pub leads_since: i64,
    /// Its wall clock, in nanoseconds since 1970.
    pub wall: i64,
    /// Its round trips to others, in microseconds.
    pub round_trips: Vec<(MemberId, u64)>,
    /// Its own clock when it said this.
    pub said: u64,
    /// What the listener's clock had said when it spoke last, and how long ago that was, in nanoseconds:
    /// so he learns how long the way there and back is.
    pub heard: Option<(u64, u64)>,
    /// None without a limit. It follows the other fields, and only for a peer of format level 2.
    #[serde(skip)]
    pub memory: Option<MemoryUse>,
}

/// The memory of a member's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemoryUse {
    /// What is in use.
    pub resident_bytes: u64,
    /// `--memory-limit`, or what follows from the host and the cgroup.
    pub limit_bytes: u64,
    /// Whether the member refuses to add data.
    pub is_short: bool,
}

/// A disk that has stopped answering. It follows [`Vitals::memory`], where version 0.2.0 ignores it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DiskHang {
    /// Whether the WAL waits. Otherwise the snapshot writer does.
    pub(crate) is_wal: bool,
    /// For how long so far.
    pub(crate) seconds: u64,
}

impl DiskHang {
    pub(crate) fn writer(self) -> &'static str {
        if self.is_wal { "WAL" } else { "snapshot writer" }
    }
}

impl Vitals {
    /// Whether it is no longer than what a member says.
    pub(crate) fn is_sane(&self) -> bool {
        self.version.len() <= VERSION_BYTES_MAX && self.round_trips.len() <= ROUND_TRIPS_MAX
    }
}

/// What is known of another member by what it says.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Heard {
    /// What it said last, and when; none if it never did.
    pub last: Option<(Instant, Vitals)>,
    /// How long the way there and back takes.
    pub round_trip: Option<Duration>,
    /// Since when it is not connected, unless it is.
    pub lost: Option<WallTime>,
    /// Entries that it had yet to apply when it spoke last.
    pub behind: u64,
    /// How far its clock was ahead of this member's, in nanoseconds.
    pub ahead: i64,
}

impl Heard {
    /// It says this; `committed` is what this member knows to be committed. Returns how long the way there
    /// and back took, if that can be told.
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

    /// What this member tells it of what it has heard.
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
        // There the clock is 1000 ahead; a way takes 3.
        there.hear(at(1_013), Index(0), said(10, None));
        here.hear(at(56), Index(0), said(1_053, there.echo(Instant(1_053))));
        assert_eq!(here.round_trip, Some(Duration::from_nanos(6)));
        here.hear(at(60), Index(0), said(1_057, Some((99, 0))));
        assert_eq!(here.round_trip, Some(Duration::from_nanos(6)), "nonsense is passed over");
    }
}
