//! The proposals that a leader makes on its own: the cluster version, and the sync command that expires v2
//! TTLs.

use alloc::string::String;

use crate::store::State;
use crate::store::command::Body;
use crate::time::{Duration, Instant, WallTime};

/// How often the leader looks for expired v2 nodes (etcd: 500 ms).
const SYNC_INTERVAL: Duration = Duration::from_millis(500);
/// How long to wait for a proposed cluster version to be applied before proposing it again.
const VERSION_RETRY: Duration = Duration::from_secs(5);

/// How long an alarm may take to be applied before it is raised again.
const ALARM_RETRY: Duration = Duration::from_secs(1);

/// When each proposal is due again.
#[derive(Default)]
pub(crate) struct PeriodicProposals {
    sync_due: Instant,
    version_due: Instant,
    alarm_due: Instant,
}

impl PeriodicProposals {
    /// The next command that the leader should propose, if one is due. `time` is the cluster time.
    pub(crate) fn due(
        &mut self,
        now: Instant,
        time: WallTime,
        state: &State,
        version: &str,
    ) -> Option<Body> {
        // During a downgrade, the cluster version is the downgrade target.
        let target = state.downgrade().target().map(String::from);
        let wanted = target.unwrap_or_else(|| cluster_version_of(version));
        if state.cluster_version() != Some(&*wanted) && now >= self.version_due {
            self.version_due = now + VERSION_RETRY;
            return Some(Body::ClusterVersion(wanted));
        }
        let overdue = state.v2().next_deadline().is_some_and(|at| at <= time);
        if overdue && now >= self.sync_due {
            self.sync_due = now + SYNC_INTERVAL;
            return Some(Body::V2Sync);
        }
        None
    }

    /// Whether to propose an alarm now. False while an earlier proposal may still be in flight.
    pub(crate) fn raises_alarm(&mut self, now: Instant) -> bool {
        let is_due = now >= self.alarm_due;
        if is_due {
            self.alarm_due = now + ALARM_RETRY;
        }
        is_due
    }

    /// Resets the retry delay once the alarm is active, so that it can be raised again right after it is
    /// disarmed.
    pub(crate) fn alarm_raised(&mut self) {
        self.alarm_due = Instant(0);
    }

    /// When [`Self::due`] should be called next: as early as possible while the cluster version is not set.
    pub(crate) fn deadline(&self, now: Instant, state: &State) -> Instant {
        match state.cluster_version() {
            None => self.version_due.max(now),
            Some(_) => now + SYNC_INTERVAL,
        }
    }
}

/// The cluster version for a member's version: the same major and minor, and patch level 0 (as in etcd).
pub(crate) fn cluster_version_of(version: &str) -> String {
    let mut parts = version.splitn(3, '.');
    let (major, minor) = (parts.next().unwrap_or("0"), parts.next().unwrap_or("0"));
    alloc::format!("{major}.{minor}.0")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_version_has_no_patch_level() {
        assert_eq!(cluster_version_of("3.5.33"), "3.5.0");
        assert_eq!(cluster_version_of("4"), "4.0.0");
    }
}
