//! Checks that every warning or error in a member's log is explained by a disturbance.
//!
//! A disturbance is an injected fault or another recorded condition, such as a membership change.

use quorra_net::host::Level;

use super::{Fleet, SECOND};
use crate::check::{Rule, Verdict};
use crate::disturbances::Cause::{
    AlarmRequest, CorruptAlarm, Damage, Down, Fork, FullDisk, HostileClient, Link, Membership,
    MemoryLimit, NoSpaceAlarm, OldVersion, Outsider, Overload, Pause, Quota, Restored, SlowDisk,
    Start, V3Auth, Weather,
};
use crate::disturbances::Scope::{Any, Listed, Own, Service};
use crate::disturbances::{self, Cause, DELAYS, Need, Scope};

/// Substrings that identify a warning, how many seconds it may lag, and the causes that can explain it.
type Row = (&'static [&'static str], u64, &'static [(Scope, &'static [Cause])]);

/// The first row that matches counts.
const TABLE: &[Row] = &[
    (&["--memory-limit is reached"], 0, &[(Own, &[MemoryLimit])]),
    (&["is exhausted"], 0, &[(Own, &[MemoryLimit, HostileClient, Overload])]),
    (&["the disk hangs"], 0, &[(Own, &[SlowDisk, Pause])]),
    (&["this member is stalled"], 5, &[(Service, DELAYS)]),
    // A member that catches up also logs the alarms of old entries.
    (
        &["CORRUPT"],
        0,
        &[(Listed, &[AlarmRequest, CorruptAlarm]), (Own, &[Down, Cause::CatchingUp])],
    ),
    (
        &["alarm raised", "alarm disarmed"],
        0,
        &[
            (Listed, &[AlarmRequest, Quota, FullDisk, NoSpaceAlarm]),
            (Own, &[Down, Cause::CatchingUp]),
        ],
    ),
    (&["the v2 API accepts writes"], 0, &[(Own, &[V3Auth])]),
    (&["removed from the cluster"], 0, &[(Any, &[Membership, Outsider, Fork])]),
    (&["may run on a copy", "sends no Raft messages"], 5, &[(Any, &[Fork])]),
    (&["the state hash of a member differs"], 5, &[(Any, &[Fork])]),
    // A restored member reconnects when it learns the history ID that distinguishes the restored cluster from
    // the original, because its earlier handshakes have not confirmed that ID.
    (&["needs a new handshake"], 5, &[(Any, &[Fork, Damage]), (Own, &[Restored])]),
    (
        &["wait until a quorum has the same history"],
        5,
        &[(Any, &[Fork, Damage]), (Listed, &[Restored])],
    ),
    (&["history", "serves clients again"], 5, &[(Any, &[Fork, Damage])]),
    (&["cluster ID mismatch"], 0, &[(Any, &[Fork]), (Own, &[HostileClient])]),
    (&["cannot authenticate peer"], 5, &[(Any, &[Fork]), (Own, &[HostileClient])]),
    (&["cannot read a message from peer"], 0, &[(Own, &[HostileClient])]),
    (&["unsupported protocol version"], 0, &[(Any, &[OldVersion]), (Own, &[HostileClient])]),
    (&["too many connections", "an etcd member tried to connect"], 0, &[]),
    (
        &["lost the connection to peer"],
        5,
        &[
            (Listed, &[Start, Down, Pause, Link, Weather, Damage]),
            (Any, &[Membership, Outsider, Fork, OldVersion]),
        ],
    ),
    // A slow request is logged only when it ends, which can be seconds after its cause.
    (
        &["request stats", "took too long"],
        7,
        &[
            (Service, DELAYS),
            (Any, &[Membership]),
            (Own, &[Overload, HostileClient, Cause::Latency]),
        ],
    ),
];

/// The row for all other warnings. Its lag allows for repeated warnings, which a member logs as a summary ten
/// seconds later.
const OTHERS: Row = (
    &[],
    10,
    &[
        (Listed, DELAYS),
        (Any, &[Membership, Outsider, Fork, OldVersion]),
        (Own, &[HostileClient, Overload]),
    ],
);

impl Fleet {
    pub(super) fn check_log_line(&mut self, seat: usize, level: Level, line: &str) -> Verdict {
        if level > Level::Warn {
            return Ok(());
        }
        let row = TABLE.iter().find(|(parts, ..)| parts.iter().any(|part| line.contains(part)));
        let &(_, seconds, causes) = row.unwrap_or(&OTHERS);
        let need = Need { rule: Rule::Quiet, causes, delay: seconds * SECOND };
        disturbances::explain(self, (seat, self.now), &need, || format!("m{seat} logs: {line}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chance::Chance;
    use crate::faults::Swarm;
    use crate::trace::Trace;
    use crate::world::World;

    fn calm_fleet() -> Fleet {
        let mut chance = Chance::new(0);
        let mut swarm = Swarm::draw(&mut chance);
        swarm.calm_down();
        swarm.voters = 3;
        Fleet::new(swarm, vec![65_536], Trace::new(false), chance)
    }

    fn may_log(fleet: &mut Fleet, line: &str) -> [bool; 3] {
        [0, 1, 2].map(|seat| fleet.check_log_line(seat, Level::Warn, line).is_ok())
    }

    #[test]
    fn a_cause_explains_only_its_kind_at_its_member_for_a_while() {
        let mut fleet = calm_fleet();
        fleet.disturb(SlowDisk, 0);
        fleet.disturb(Link, 1);
        assert_eq!(may_log(&mut fleet, "the disk hangs"), [true, false, false]);
        fleet.advance_to(20 * SECOND);
        assert_eq!(may_log(&mut fleet, "the disk hangs"), [false; 3]);
    }

    #[test]
    fn a_partition_explains_a_stall() {
        let mut fleet = calm_fleet();
        fleet.wires.network.separate(&[0], &[1]);
        assert_eq!(may_log(&mut fleet, "this member is stalled"), [true, true, false]);
    }
}
