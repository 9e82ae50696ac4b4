//! The cluster time, against which v2 TTLs expire.
//!
//! The leader puts a timestamp into each command, and a TTL counts from the timestamp of the command that set
//! it. Wall clocks can jump. If timestamps followed them, a forward jump would expire every lock at once, and
//! after a glitch of ten years nothing would expire for ten years. So the cluster time advances at the rate
//! of *monotonic* clocks, and passes from leader to leader:
//!
//! - Every member knows the newest timestamp in its log and when it arrived. The leader also sends its time
//!   once a second. Each member extrapolates from there, and a new leader continues from its own estimate.
//! - The leader slews its time towards its wall clock by at most 0.1% of the elapsed time, so that small
//!   differences vanish. That also bounds how early a TTL can expire.
//! - While no TTL is pending, the cluster time follows the wall clock at once, forward and back.
//! - A member that has just started learns the time from any other member. A peer whose log is behind may
//!   have missed a correction, so its time is used only if it is earlier than the wall clock. If no peer
//!   knows the time, because all have restarted, the leader uses its wall clock. The time never resumes from
//!   before the newest timestamp.
//! - An entry or a snapshot may carry a correction. If it arrives while a member is still learning the time, it
//!   takes precedence over a report from a peer whose log ended before it, whichever arrives first. If its
//!   timestamp is old, the time lags until the leader's next report.
//! - Each leader change puts the time behind the wall clock: by the delay of a message, or by the age of the
//!   last entry if the new leader has only just received it. Catching up at a restart would shorten the
//!   pending TTLs, so each member stores its *lag* in the `mark` file, and resumes that far behind its wall
//!   clock. A forward jump of its own wall clock since its start is not stored. If all members restart after
//!   such a jump, the time follows it, which shortens the pending TTLs as it does in etcd.
//!
//! A wall clock that is behind, frozen or running backwards never stops nodes from expiring. It delays them
//! only if its member becomes the leader before it has learned the time. Replicas stay identical, because only
//! timestamps from the log reach the state.

use core::mem;

use crate::backup::note::CLOCK_TOLERANCE;
use crate::plant::Bug;
use crate::raft::{Entry, Position, Term};
use crate::store::command;
use crate::time::{Duration, Instant, Now, WallTime};

/// The cluster time is slewed towards the wall clock by at most the elapsed time divided by this.
const DRIFT: u32 = 1_000;

/// What a member knows of the cluster's time. See the module.
///
/// # Invariants
/// - It was `time` in the cluster, or a little later, when this member's clock stood at `at`.
#[derive(Debug)]
pub(crate) struct ClusterClock {
    time: WallTime,
    at: Instant,
    /// The newest log entry whose timestamp this clock has seen.
    newest: Position,
    /// What `newest` was when this member started. The timestamps up to there may be of any age.
    newest_at_start: Position,
    /// `time` was tracked continuously, by this member or by the peer that reported it.
    is_known: bool,
    /// The time reported by a peer whose log was behind, and when the report arrived.
    rumour: Option<(WallTime, Instant)>,
    /// The last log entry of the peer that reported `rumour`.
    rumour_from: Position,
    /// The last [`Self::lag`] that this member stored before its restart.
    pub(crate) stored_lag: Duration,
    /// Both clocks when the cluster time was last unknown, or close to the wall clock. Jumps of the wall clock
    /// are measured from there.
    before_lag: Option<Now>,
}

impl ClusterClock {
    /// The clock of a member that starts now, from a state whose last timestamp is `time`, and the log `tail`
    /// that follows it.
    pub(crate) fn new(now: Instant, time: WallTime, tail: &[Entry]) -> Self {
        let (newest, time) = newest_stamp(tail).unwrap_or_else(|| (Position::default(), time));
        Self {
            time,
            at: now,
            newest,
            newest_at_start: newest,
            is_known: false,
            rumour: None,
            rumour_from: Position::default(),
            stored_lag: Duration::ZERO,
            before_lag: None,
        }
    }

    /// This member's best estimate of the cluster time.
    pub(crate) fn read(&self, now: Now) -> WallTime {
        let counted = self.counted(now.monotonic);
        if self.is_known || (self.rumour.is_some() && self.has_received_after(self.rumour_from)) {
            return counted;
        }
        let rumour = self.rumour.map(|(time, at)| time + now.monotonic.since(at));
        counted.max(rumour.map_or(now.wall - self.stored_lag, |rumour| rumour.min(now.wall)))
    }

    /// How far behind the wall clock the time must resume after a restart.
    ///
    /// It counts even while no TTL is pending, because a crash can follow the first one before it is stored.
    pub(crate) fn lag(&mut self, now: Now) -> Duration {
        let behind_wall = |time: WallTime| {
            let nanoseconds = now.wall.0.saturating_sub(time.0);
            Duration::from_nanos(u64::try_from(nanoseconds).unwrap_or_default())
        };
        let time = self.counted(now.monotonic);
        let lag = behind_wall(time);
        let is_behind_or_ahead = lag > CLOCK_TOLERANCE || time > now.wall + CLOCK_TOLERANCE;
        if !self.is_known || !is_behind_or_ahead {
            self.before_lag = Some(now);
        }
        let before = *self.before_lag.get_or_insert(now);
        let jump = behind_wall(before.wall + now.monotonic.since(before.monotonic));
        match () {
            () if !self.is_known => self.stored_lag,
            () if jump > CLOCK_TOLERANCE => lag.saturating_sub(jump),
            () => lag,
        }
    }

    fn counted(&self, now: Instant) -> WallTime {
        self.time + now.since(self.at)
    }

    /// Whether a leader has sent a timestamp from after this position since this member started.
    fn has_received_after(&self, position: Position) -> bool {
        self.newest > position.max(self.newest_at_start)
    }

    /// The time to report to peers. None if this member has not learned it since it started.
    pub(crate) fn known(&self, now: Instant) -> Option<WallTime> {
        self.is_known.then(|| self.counted(now))
    }

    /// Takes the newest timestamp of these entries from the leader of `term`. Entries of earlier terms may
    /// arrive much later, so they never move a known time back.
    pub(crate) fn on_entries(&mut self, now: Instant, entries: &[Entry], term: Term) {
        if let Some((position, stamp)) = newest_stamp(entries) {
            let is_late = self.is_known && position.term < term;
            let least = if is_late { self.counted(now) } else { stamp };
            self.on_stamp(now, position, stamp.max(least));
        }
    }

    /// Takes the leader's time as of a log entry or a snapshot. Ignores it unless its position is the newest
    /// seen so far.
    pub(crate) fn on_stamp(&mut self, now: Instant, entry: Position, stamp: WallTime) {
        if entry > self.newest {
            (self.newest, self.time, self.at) = (entry, stamp, now);
        }
    }

    /// Takes the time that a peer reports. Only the leader overrides a known time. The caller ensures that
    /// the sender's log is not behind this member's.
    fn on_told(&mut self, now: Instant, time: WallTime, by_leader: bool) {
        if by_leader || !self.is_known {
            (self.time, self.at, self.is_known) = (time, now, true);
        }
    }

    /// Takes the time that the leader has reported when its log ended at `last`. Reports and entries use
    /// different connections and can overtake each other, so the newer of the two counts.
    pub(crate) fn on_leader_report(&mut self, now: Instant, time: WallTime, last: Position) {
        // If a newer entry has given the time, this report only confirms that the entry is recent.
        self.is_known |= self.has_received_after(last);
        self.on_stamp(now, last, time);
        self.on_told(now, time, last >= self.newest);
    }

    /// Takes the time from a peer other than the leader. Its log ends at `last`, and this member's at `own`.
    pub(crate) fn on_peer_report(
        &mut self,
        now: Instant,
        time: WallTime,
        last: Position,
        own: Position,
    ) {
        // A peer whose log is behind may have missed a correction. Entries that Raft has rejected for a gap
        // count too, because their timestamps are not taken a second time.
        if last < own || self.has_received_after(last) {
            self.on_rumour(now, time, last);
        } else {
            self.on_told(now, time, false);
        }
    }

    /// Takes the time from a peer whose log, which ends at `last`, is behind this member's or cannot be compared
    /// with it yet. The peer with the newest log wins, because an older log may predate a correction.
    pub(crate) fn on_rumour(&mut self, now: Instant, time: WallTime, last: Position) {
        if last >= self.rumour_from {
            (self.rumour, self.rumour_from) = (Some((time, now)), last);
        }
    }

    /// Called when this member becomes the leader. Returns false if no peer has reported the time, so that it
    /// had to use its wall clock.
    pub(crate) fn lead(&mut self, now: Now) -> bool {
        (self.time, self.at) = (self.read(now), now.monotonic);
        mem::replace(&mut self.is_known, true) || self.rumour.is_some()
    }

    /// Advances and returns the time for the leader's timestamps and decisions. `is_free` returns true if no
    /// TTL is pending in the state or in the log.
    pub(crate) fn keep(&mut self, now: Now, is_free: impl FnOnce() -> bool) -> WallTime {
        let passed = now.monotonic.since(self.at);
        if passed > Duration::ZERO {
            let (counted, drift) = (self.counted(now.monotonic), passed / DRIFT);
            self.time = match is_free() {
                _ if Bug::LatestWallClock.is_planted() => self.time.max(now.wall),
                true => now.wall,
                false => now.wall.clamp(counted - drift, counted + drift),
            };
            self.at = now.monotonic;
        }
        self.time
    }
}

/// The position and the timestamp of the last entry that has one.
fn newest_stamp(entries: &[Entry]) -> Option<(Position, WallTime)> {
    entries.iter().rev().find_map(|entry| {
        let position = Position { term: entry.term, index: entry.index };
        Some((position, command::stamp_of(&entry.payload)?))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::{EntryKind, Index};
    use crate::store::command::{Body, Command, Identity};
    use crate::store::v3::LeaseId;
    use bytes::Bytes;

    const SECOND: i64 = 1_000_000_000;
    const YEAR: i64 = 31_557_600 * SECOND;
    /// An arbitrary start time.
    const START: i64 = 50 * YEAR;

    /// The time `seconds` after the start, on a wall clock that is wrong by `off`.
    fn at(seconds: i64, off: i64) -> Now {
        let monotonic = Instant(u64::try_from(seconds * SECOND).expect("tests begin at zero"));
        Now { monotonic, wall: WallTime(START + seconds * SECOND + off) }
    }

    fn entry(index: u64) -> Position {
        Position { term: Term(1), index: Index(index) }
    }

    fn written(term: u64, index: u64, stamp: WallTime) -> [Entry; 1] {
        let identity = Identity::default();
        let body = Body::LeaseRevoke { lease: LeaseId(1), expired: None };
        let payload = Command { identity, stamp, user: Bytes::new(), body }.encode();
        [Entry::new(Term(term), Index(index), EntryKind::Command, payload)]
    }

    fn leading() -> ClusterClock {
        let mut clock = ClusterClock::new(Instant(0), WallTime(0), &[]);
        assert!(!clock.lead(at(0, 0)), "nobody told it the time");
        clock
    }

    /// If cluster time followed a brief ten-year jump of the leader's wall clock, no v2 key or lock would
    /// expire afterward until real time had caught up.
    #[test]
    fn whatever_the_wall_clock_does_time_goes_on_at_its_speed() {
        let frozen = |passed: i64| -passed * SECOND;
        let backwards = |passed: i64| -2 * passed * SECOND;
        let rows: [&dyn Fn(i64) -> i64; 5] =
            [&|_| 10 * YEAR, &|_| -10 * YEAR, &frozen, &backwards, &|passed| passed % 2 * YEAR];
        for (row, off) in rows.iter().enumerate() {
            let mut clock = leading();
            for passed in 1..=100 {
                let time = clock.keep(at(passed, off(passed)), || false);
                let error = time.0 - at(passed, 0).wall.0;
                let drift = passed * SECOND / i64::from(DRIFT);
                assert!(error.abs() <= drift, "row {row}: off by {error} ns after {passed} s");
            }
        }
    }

    #[test]
    fn small_differences_vanish_and_large_ones_once_nothing_waits() {
        let mut clock = leading();
        for passed in 1..=501 {
            clock.keep(at(passed, SECOND / 2), || false);
        }
        assert_eq!(clock.keep(at(502, SECOND / 2), || false), at(502, SECOND / 2).wall);
        for (passed, off) in [(503, YEAR), (504, -YEAR), (505, 0)] {
            assert_eq!(clock.keep(at(passed, off), || true), at(passed, off).wall);
        }
    }

    #[test]
    fn a_new_leader_goes_on_from_what_was_counted() {
        let wrong = 10 * YEAR;
        let mut follower = ClusterClock::new(Instant(0), WallTime(0), &[]);
        follower.on_told(at(5, 0).monotonic, at(5, 0).wall, true);
        follower.on_stamp(at(7, 0).monotonic, entry(2), at(7, 0).wall);
        follower.on_stamp(at(9, 0).monotonic, entry(2), at(7, 0).wall);
        assert_eq!(follower.read(at(20, wrong)), at(20, 0).wall);
        assert!(follower.lead(at(20, wrong)), "it knows the time");
        let late = follower.keep(at(21, wrong), || false).0 - at(21, 0).wall.0;
        assert_eq!(late, SECOND / i64::from(DRIFT));
    }

    /// An entry of an earlier term must not set a follower's cluster time back.
    ///
    /// If that follower became the leader, its time would lag, and pending TTLs would grow.
    #[test]
    fn what_an_earlier_leader_wrote_does_not_set_back_what_this_one_told() {
        let mut follower = ClusterClock::new(Instant(0), WallTime(0), &[]);
        follower.on_told(at(5, 0).monotonic, at(5, 0).wall, true);
        follower.on_entries(at(5, 0).monotonic, &written(1, 1, at(3, 0).wall), Term(2));
        assert_eq!(follower.known(at(6, 0).monotonic), Some(at(6, 0).wall));
        follower.on_entries(at(7, 0).monotonic, &written(2, 2, at(3, 0).wall), Term(2));
        assert_eq!(follower.known(at(7, 0).monotonic), Some(at(3, 0).wall), "it was set right");
    }

    /// Otherwise the follower would undo a correction of the time, and as the next leader keep TTLs for years.
    #[test]
    fn a_report_that_entries_have_overtaken_does_not_change_the_time() {
        let mut follower = ClusterClock::new(Instant(0), WallTime(0), &[]);
        follower.on_leader_report(at(1, 0).monotonic, at(1, -YEAR).wall, entry(1));
        follower.on_stamp(at(3, 0).monotonic, entry(2), at(3, 0).wall);
        follower.on_leader_report(at(4, 0).monotonic, at(2, -YEAR).wall, entry(1));
        assert_eq!(follower.known(at(5, 0).monotonic), Some(at(5, 0).wall));
        follower.on_leader_report(at(6, 0).monotonic, at(6, YEAR).wall, entry(2));
        assert_eq!(follower.known(at(7, 0).monotonic), Some(at(7, YEAR).wall), "a later one does");
    }

    /// Otherwise a member that leads soon after it has started would undo a correction of the time, and expire
    /// the keys that were written since.
    #[test]
    fn an_entry_corrects_an_earlier_report_on_a_member_that_has_just_started() {
        type Report = fn(&mut ClusterClock, Instant, WallTime, Position);
        let reports: [(&str, Report); 3] = [
            ("unknown sender", ClusterClock::on_rumour),
            ("leader", ClusterClock::on_leader_report),
            ("follower", |clock, now, time, last| clock.on_peer_report(now, time, last, last)),
        ];
        for (sender, report) in reports {
            for (off, report_is_first) in
                [(YEAR, true), (YEAR, false), (-YEAR, true), (-YEAR, false)]
            {
                let mut clock = ClusterClock::new(Instant(0), WallTime(0), &[]);
                if report_is_first {
                    report(&mut clock, at(1, 0).monotonic, at(1, off).wall, entry(1));
                }
                clock.on_entries(at(2, 0).monotonic, &written(1, 2, at(2, 0).wall), Term(1));
                if !report_is_first {
                    report(&mut clock, at(3, 0).monotonic, at(1, off).wall, entry(1));
                }
                assert!(clock.lead(at(4, off)));
                assert_eq!(
                    clock.time,
                    at(4, 0).wall,
                    "{sender}, off by {off}, first: {report_is_first}"
                );
            }
        }
    }

    /// Otherwise pending TTLs would grow by the age of that entry.
    #[test]
    fn a_report_overrides_recovered_entries_and_entries_that_its_sender_has() {
        let old = written(1, 2, at(100, 0).wall);
        let mut restarted = ClusterClock::new(at(300, 0).monotonic, WallTime(0), &old);
        restarted.on_rumour(at(300, 0).monotonic, at(300, 0).wall, entry(1));
        assert_eq!(restarted.read(at(301, YEAR)), at(301, 0).wall);
        restarted.on_leader_report(at(302, 0).monotonic, at(302, 0).wall, entry(1));
        assert_eq!(restarted.known(at(303, 0).monotonic), Some(at(303, 0).wall));

        let mut joining = ClusterClock::new(at(300, 0).monotonic, WallTime(0), &[]);
        joining.on_rumour(at(300, 0).monotonic, at(300, 0).wall, entry(2));
        joining.on_entries(at(301, 0).monotonic, &old, Term(1));
        assert_eq!(joining.read(at(302, YEAR)), at(302, 0).wall);
    }

    #[test]
    fn the_stored_lag_omits_only_a_jump_of_the_own_wall_clock() {
        let mut clock = ClusterClock::new(Instant(0), WallTime(0), &[]);
        assert_eq!(clock.lag(at(1, -YEAR)), Duration::ZERO);
        clock.on_leader_report(at(2, 0).monotonic, at(2, 0).wall, entry(1));
        assert_eq!(clock.lag(at(2, 0)), Duration::ZERO, "that jump has left no lag");
        clock.on_entries(at(12, 0).monotonic, &written(1, 2, at(3, 0).wall), Term(1));
        assert_eq!(clock.lag(at(12, 0)), Duration::from_secs(9));
        assert_eq!(clock.lag(at(13, YEAR)), Duration::from_secs(9));
        assert_eq!(clock.lag(at(14, -YEAR)), Duration::ZERO);
        assert_eq!(clock.lag(at(15, 0)), Duration::from_secs(9), "the jumps cancel out");
    }

    #[test]
    fn after_a_restart_others_tell_the_time_and_at_last_the_wall_clock() {
        let stamp = at(100, 0).wall;
        let started = || ClusterClock::new(Instant(0), stamp, &[]);
        let mut told = started();
        told.on_told(at(1, 0).monotonic, at(300, 0).wall, false);
        told.on_told(at(1, 0).monotonic, at(999, 0).wall, false);
        assert!(told.lead(at(2, YEAR)));
        assert_eq!(told.time, at(301, 0).wall, "the first word counts");
        for (off, expected) in [(YEAR, at(2, YEAR).wall), (-YEAR, at(102, 0).wall)] {
            let mut alone = started();
            assert_eq!(alone.known(at(2, off).monotonic), None);
            assert!(!alone.lead(at(2, off)));
            assert_eq!(alone.time, expected, "but never back behind the newest stamp");
        }
    }

    #[test]
    fn of_two_lagging_members_the_one_with_the_newer_log_gives_the_time() {
        let mut clock = ClusterClock::new(at(300, 0).monotonic, at(100, 0).wall, &[]);
        clock.on_rumour(at(300, 0).monotonic, at(300, 0).wall, entry(2));
        clock.on_rumour(at(301, 0).monotonic, at(301, SECOND).wall, entry(1));
        assert_eq!(clock.read(at(302, YEAR)), at(302, 0).wall);
    }

    /// A restarted leader uses the earlier of its wall clock and the cluster time of a member that kept
    /// running, even if that member's log is behind.
    ///
    /// Otherwise a wall clock that is ahead would expire every lock at once.
    #[test]
    fn who_has_counted_on_is_heard_though_its_log_is_behind() {
        for (counted, wall, expected) in [
            (at(300, 0).wall, YEAR, at(301, 0).wall),
            (at(300, YEAR).wall, 0, at(301, 0).wall),
            (at(50, 0).wall, 0, at(101, 0).wall),
        ] {
            let mut clock = ClusterClock::new(at(300, 0).monotonic, at(100, 0).wall, &[]);
            clock.on_rumour(at(300, 0).monotonic, counted, entry(1));
            assert!(clock.lead(at(301, wall)), "somebody told it the time");
            assert_eq!(clock.time, expected);
        }
    }
}
