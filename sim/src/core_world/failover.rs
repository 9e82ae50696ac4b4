//! Scripted scenarios in which the leader is lost, or another member would be a better leader. The network
//! has no other faults.

use std::collections::BTreeSet;
use std::time::Duration;

use quorra_core::format::Level;
use quorra_core::replica::{Failure, LeaderReason, PlacementPolicy, Replica, Request};
use quorra_core::store::v3::LeaseId;

use super::{CoreWorld, Waiting};
use crate::chance::nanos;
use crate::check::{Rule, Verdict, leadership};
use crate::disk::Crash;
use crate::disturbances::Cause;
use crate::history::Outcome;
use crate::world::World;

impl CoreWorld {
    /// Decides at random whether to run a scenario, and returns the leader and a follower. Requires pre-vote,
    /// fast disks, and members that all support format level 4.
    fn cast_current(&mut self, scene: &'static str) -> Option<(usize, usize)> {
        let is_current = |it: &Replica| it.levels().supported() >= Level::Four;
        let are_current = self.members.iter().filter_map(|it| it.replica()).all(is_current);
        // A quorum must be able to elect and commit well within the deadline of a request.
        let is_quick = self.swarm.disk_latency.1 * 10 < self.swarm.knobs.election_timeout;
        (are_current && is_quick && self.swarm.knobs.pre_vote)
            .then(|| self.cast_often(scene, 650))?
    }

    /// The leader exits, is partitioned or transfers leadership while writes are being forwarded to it.
    pub(super) fn fail_over(&mut self) -> Verdict {
        let Some((leader, follower)) = self.cast_current("writes outlive their leader") else {
            return Ok(());
        };
        let installations = self.shared.installations(follower);
        let term = |world: &Self| world.members[follower].replica().map(|it| it.raft().term());
        let (term_before, mut writes) = (term(self), Vec::new());
        let (mut is_isolated, mut has_healed_first) = (false, false);
        for step in 0..6 {
            match (step, self.chance.index(3)) {
                (3, 0) => self.crash(leader, Crash::Process),
                (3, 1) => {
                    self.network.isolate(leader, None, self.members.len());
                    is_isolated = true;
                }
                (3, _) => _ = self.hand_over(leader),
                _ => {}
            }
            let request = self.workload.v2_probe();
            writes.push(self.witness(follower, request));
            let next = self.now + self.chance.between(0, 4_000_000);
            self.run_until(|world| world.now >= next)?;
        }
        self.run_until(|world| {
            // The end of an earlier partition may heal this one too.
            has_healed_first |=
                is_isolated && !world.network.is_impaired() && term(world) == term_before;
            writes.iter().all(|it| !matches!(world.outcome(*it), Outcome::Open))
        })?;
        let has_timed_out = |write: &usize| {
            use Failure::{Timeout, TimeoutDisconnected, TimeoutLeaderLost};
            matches!(
                self.outcome(*write),
                Outcome::Refused(Timeout | TimeoutLeaderLost | TimeoutDisconnected)
            )
        };
        // A timeout is excused if the follower has installed a snapshot, which does not reveal whether it
        // includes the write. It is also excused if the fault has not changed the term, so that no failover
        // took place.
        let lacks_proof = self.shared.installations(follower) != installations
            || term(self) == term_before
            || has_healed_first;
        Rule::Failover.require_unless(lacks_proof, !writes.iter().any(has_timed_out), || {
            format!("a write at m{follower} has timed out, only because m{leader} no longer leads")
        })?;
        self.network.heal();
        self.start(leader)?;
        self.come_to_rest("the old leader has returned")
    }

    /// The leader transfers leadership over a link that becomes slow, while leases are renewed and queried at
    /// each step. The renewals then stop, so that the leases expire.
    pub(super) fn transfer_leases(&mut self) -> Verdict {
        let Some((old, new)) = self.cast("leases outlive a transfer") else { return Ok(()) };
        // No other client uses these lease IDs.
        let leases = [2_001, 2_002, 2_003].map(LeaseId);
        for lease in leases {
            self.witness(old, Request::LeaseGrant { lease: Some(lease), ttl: 2 });
        }
        let timeout = self.swarm.knobs.election_timeout;
        self.pass_timeouts(1)?;
        self.ask(old, Request::TransferLeadership(self.members[new].id()), Waiting::Nemesis);
        let end = self.now + nanos(timeout);
        let has_leader =
            |world: &Self| world.members[new].replica().and_then(|it| it.raft().leader());
        self.run_until(|world| has_leader(world).is_none() || world.now >= end)?;
        self.network.slow_down(old, new, self.chance.time(Duration::ZERO, timeout / 2));
        for _ in 0..5 {
            let (lease, renews) = (self.chance.pick(&leases), self.chance.per_mille(700));
            let seat = self.chance.pick(&[old, new, new]);
            self.witness(seat, Request::LeaseTime { lease, renews });
            let next = self.now + self.chance.between(0, nanos(timeout / 5));
            self.run_until(|world| world.now >= next)?;
        }
        self.network.heal();
        self.come_to_rest("leases were transferred")
    }

    /// Gives the voters random priorities and latencies, may cut one link, and checks that leadership stops
    /// moving.
    pub(super) fn place_leader(&mut self) -> Verdict {
        let Some((leader, follower)) = self.cast_current("the leader is badly placed") else {
            return Ok(());
        };
        let (voters, timeout) = (self.settled_seats(), self.swarm.knobs.election_timeout);
        for &seat in &voters {
            let priority = self.chance.pick(&[0, 0, 0, 1, 2]);
            self.set_disturbed(Cause::Priority, seat, priority > 0);
            let policy = PlacementPolicy::new(true, priority);
            self.members[seat].process.iter_mut().for_each(|it| it.replica.set_placement(policy));
            let delay = self.chance.pick(&[Duration::ZERO, timeout / 20]);
            voters.iter().for_each(|other| self.network.slow_down(seat, *other, delay));
        }
        if self.chance.per_mille(300) {
            self.network.separate(&[leader], &[follower]);
        }
        // A leader waits at most ten election timeouts before it transfers leadership to a better member. The
        // wait doubles for a second transfer.
        let (mut leaders, mut end) = (vec![leader], self.now + nanos(timeout * 14));
        let mut moves_for_distance = BTreeSet::new();
        self.run_until(|world| {
            if let Some(next) = world.leader().filter(|it| leaders.last() != Some(it)) {
                leaders.push(next);
                end = world.now + nanos(timeout * 25);
            }
            let replica = world.leader().and_then(|it| world.members[it].replica());
            if replica.is_some_and(|it| it.leader_reason() == LeaderReason::Distance) {
                moves_for_distance.insert(leaders.len() - 1);
            }
            world.now >= end || leaders.len() > voters.len()
        })?;
        for process in self.members.iter_mut().filter_map(|it| it.process.as_mut()) {
            process.replica.set_placement(PlacementPolicy::default());
        }
        voters.iter().for_each(|seat| self.set_disturbed(Cause::Priority, *seat, false));
        // A round trip is measured with the clocks of both members. The simulated drift of several percent
        // changes it by more than the delays of the links do. So with drift, leadership may return for distance.
        if self.swarm.clock_speed.0 == self.swarm.clock_speed.1 {
            moves_for_distance.clear();
        }
        // The end of an earlier partition may have healed the network, and then it was not steady.
        if self.network.is_impaired() {
            leadership::check_rests(&leaders, &moves_for_distance)?;
        }
        self.network.heal();
        self.come_to_rest("the members are close again")
    }
}
