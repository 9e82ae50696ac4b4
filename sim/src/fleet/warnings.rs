//! A member may warn only if there is something to warn of.
//!
//! A warning in [`TABLE`] needs a cause of its own kind, earlier in the run. Any fault explains the
//! others, such as a lost connection or a slow request.

use quorra_net::host::Level;

use super::Fleet;
use crate::check::{Rule, Verdict};
use crate::faults::Fault;

/// What can explain a warning.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Cause {
    /// This fault has struck some member.
    Struck(Fault),
    /// The member's own disk has been full or unreadable, or has failed a sync.
    OwnDiskFailed,
    /// The network loses packets, and each retransmission holds up a connection.
    PacketLoss,
    /// The members have a storage quota.
    Quota,
    /// A cluster was forced, restored or bootstrapped again, or a data directory was copied.
    Fork,

    // A workload declares the rest in `Fleet::causes`.
    /// An operator removes members.
    Removals,
    /// A client raises alarms.
    Alarms,
    /// A client enables v3 authentication.
    V3Auth,
    /// Some machines begin with an earlier version.
    OldVersions,
    /// A client sends garbage, or does not read.
    HostileClient,
}

/// Parts of warnings, and the causes of which they need one. The first row that matches counts.
const TABLE: &[(&[&str], &[Cause])] = {
    use Cause::{
        Alarms, Fork, HostileClient, OldVersions, OwnDiskFailed, PacketLoss, Quota, Removals,
        Struck, V3Auth,
    };
    use Fault::{AllDisksSlow, EmptiedDirectory, FullDisk, MemoryLimit, Pause, SlowDisk};
    &[
        (&["--memory-limit is reached"], &[Struck(MemoryLimit)]),
        (&["is exhausted"], &[Struck(MemoryLimit), HostileClient]),
        (&["the disk hangs"], &[Struck(SlowDisk), Struck(AllDisksSlow), Struck(Pause)]),
        (
            &["this member is stalled"],
            &[OwnDiskFailed, PacketLoss, Struck(SlowDisk), Struck(AllDisksSlow), Struck(Pause)],
        ),
        (&["CORRUPT"], &[Alarms]),
        (&["alarm raised", "alarm disarmed"], &[Alarms, Quota, Struck(FullDisk)]),
        (&["the v2 API accepts writes"], &[V3Auth]),
        (&["removed from the cluster"], &[Removals]),
        (&["may run on a copy"], &[Fork]),
        (&["history", "serves clients again"], &[Fork, Struck(EmptiedDirectory)]),
        (&["cluster ID mismatch"], &[Fork, HostileClient]),
        (&["cannot read a message from peer"], &[HostileClient]),
        (&["unsupported protocol version"], &[OldVersions, HostileClient]),
        (&["the state hash of a member differs"], &[Fork]),
        (&["too many connections", "an etcd member tried to connect"], &[]),
    ]
};

impl Fleet {
    pub(super) fn check_log_line(&self, seat: usize, level: Level, line: &str) -> Verdict {
        let has_any = |parts: &[&str]| parts.iter().any(|part| line.contains(part));
        if level > Level::Warn || has_any(&self.expected_warnings) {
            return Ok(());
        }
        if let Some((_, causes)) = TABLE.iter().find(|(parts, _)| has_any(parts)) {
            return Rule::Quiet.require(causes.iter().any(|it| self.has_cause(seat, *it)), || {
                format!("with none of the causes {causes:?}, m{seat} logs: {line}")
            });
        }
        let history = self.machines[seat].history;
        let is_led = history.is_some_and(|it| self.now >= self.histories[it].led_from());
        Rule::Quiet
            .require_unless(self.is_disturbed || !is_led, false, || format!("m{seat} logs: {line}"))
    }

    fn has_cause(&self, seat: usize, cause: Cause) -> bool {
        match cause {
            Cause::Struck(fault) => self.trace.struck().contains_key(&fault),
            Cause::OwnDiskFailed => self.machines[seat].disk.has_failed(),
            Cause::PacketLoss => self.swarm.weather.loss > 0,
            Cause::Quota => self.swarm.knobs.quota_bytes.is_some(),
            Cause::Fork => self.histories.has_forked,
            declared => self.causes.contains(&declared),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chance::Chance;
    use crate::faults::Swarm;
    use crate::trace::Trace;

    #[test]
    fn a_fault_explains_only_the_warnings_of_its_kind() {
        let mut chance = Chance::new(0);
        let mut fleet = Fleet::new(Swarm::draw(&mut chance), vec![1], Trace::new(false), chance);
        fleet.is_disturbed = true;
        let mut explained_after = |fault| {
            fleet.trace.strike(fault);
            ["lost the connection to peer", "the disk hangs", "too many connections"]
                .map(|line| fleet.check_log_line(0, Level::Warn, line).is_ok())
        };
        assert_eq!(explained_after(Fault::Partition), [true, false, false]);
        assert_eq!(explained_after(Fault::SlowDisk), [true, true, false]);
    }
}
