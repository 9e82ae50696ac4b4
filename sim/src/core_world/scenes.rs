//! Scenes: scripted fault sequences that random faults rarely produce. They run after the fault phase.
//!
//! Each scene begins and ends with a settled cluster, in which all members follow one leader and have caught
//! up. A scene uses ordinary faults and client requests, and the usual checkers apply.

use quorra_core::disk::Lane;
use quorra_core::format::Level;
use quorra_core::replica::{Effect, Effects, Input, PlacementPolicy, Read, Replica, Request};
use quorra_core::store::command::Body;
use quorra_core::store::v3::{DeleteRange, Interval, Range, Write};

use super::member::{self, Member};
use super::{CoreWorld, Waiting};
use crate::chance::nanos;
use crate::check::{Rule, Verdict, Violation, require};
use crate::describe::Time;
use crate::disk::{Crash, Disk};
use crate::faults::Fault;
use crate::history::Outcome;
use crate::workload::Workload;
use crate::world::{Step, World, disks, nemesis};

/// The time within which every member sends a report to every peer, in nanoseconds.
const REPORTED: u64 = 2_000_000_000;
/// The time allowed for a request without faults, in nanoseconds: four messages of 5 ms, a few syncs of 2 ms
/// and some event-loop iterations.
const PROMPT: u64 = 35_000_000;
/// After this many nanoseconds without writes, a member has recorded on disk that its newest WAL record is
/// durable. That recorded position is the WAL's "high-water mark".
pub(super) const MARKED: u64 = 1_400_000_000;

impl CoreWorld {
    /// Decides at random whether to run a scene, if the cluster can lose a member. Returns the machine
    /// numbers ("seats") of the leader and of a follower.
    pub(super) fn cast(&mut self, scene: &'static str) -> Option<(usize, usize)> {
        self.cast_often(scene, 300)
    }

    /// Like `cast`. The scene runs with a probability of half of `per_mille`.
    pub(super) fn cast_often(
        &mut self,
        scene: &'static str,
        per_mille: u64,
    ) -> Option<(usize, usize)> {
        let leader = self.leader().filter(|_| self.chance.per_mille(per_mille))?;
        let follower = self.follower_to_spare(leader)?;
        self.trace.record(self.now, &Step::Phase(scene));
        Some((leader, follower))
    }

    pub(super) fn pass_timeouts(&mut self, count: u32) -> Verdict {
        let end = self.now + nanos(self.swarm.knobs.election_timeout * count);
        self.run_until(|world| world.now >= end)
    }

    /// With no faults and a fast network and disks, a write and a linearizable read take a few round trips at
    /// every member. They must not wait for a heartbeat or a retry.
    pub(super) fn answer_promptly(&mut self) -> Verdict {
        let seats = self.settled_seats();
        let seat = self.chance.pick(&seats);
        let range = Range::of(Interval::Key("none".into()));
        let read = Request::Read(Read::V3Range { range, serializable: false });
        for request in [self.workload.v2_probe(), read] {
            let deadline = self.now + PROMPT;
            let operation = self.operate(seat, request, |operation| Waiting::Witness { operation });
            self.run_until(|world| world.waiting.is_empty() || world.now >= deadline)?;
            Rule::Prompt.require(self.waiting.is_empty(), || {
                let call = self.history.operations()[operation].call;
                format!("m{seat} has not answered call {call} after {}", Time(PROMPT))
            })?;
        }
        self.come_to_rest("a member was asked")
    }

    /// Upgrades the members of an older version one by one. The cluster must then finalize the upgrade by
    /// itself, once `--upgrade-finalize-after` has passed.
    pub(super) fn complete_upgrade(&mut self) -> Verdict {
        if !self.versions.is_counting_down() || self.is_impaired() {
            return Ok(());
        }
        self.trace.record(self.now, &Step::Phase("the upgrade is completed"));
        for seat in 0..self.members.len() {
            self.versions.install_current(seat);
            if self.members[seat]
                .replica()
                .is_some_and(|it| it.levels().supported() < Level::CURRENT)
            {
                self.crash(seat, Crash::Process);
                self.start(seat)?;
                self.come_to_rest("a member was upgraded")?;
            }
        }
        Ok(())
    }

    /// A write that arrives while there is no leader completes soon after the election.
    pub(super) fn wait_for_leader(&mut self) -> Verdict {
        let Some((leader, follower)) = self.cast("a write waits for a leader") else {
            return Ok(());
        };
        // A write that began while the disks were slow is still slow, and can delay the WAL's preallocation.
        self.run_until(|world| {
            world.members.iter().all(|it| it.disk.running(Lane::Bulk).next().is_none())
        })?;
        // Likewise, new messages queue behind those that a slow link has delayed before it was healed.
        let drained_at = self.network.drained_at();
        self.crash(leader, Crash::Process);
        let request = self.workload.v2_probe();
        let write = self.witness(follower, request);
        self.run_until(|world| world.leader().is_some() || world.waiting.is_empty())?;
        let patience = self.swarm.knobs.election_timeout + self.swarm.disk_latency.1 * 10;
        let leader_term =
            |world: &Self| Some(world.members[world.leader()?].replica()?.raft().term());
        let (elected, deadline) = (leader_term(self), self.now.max(drained_at) + nanos(patience));
        self.run_until(|world| world.waiting.is_empty() || world.now >= deadline)?;
        let is_open = matches!(self.outcome(write), Outcome::Open);
        Rule::Prompt.require(!is_open || leader_term(self) != elected, || {
            format!("m{follower} does not pass a waiting write to the new leader")
        })?;
        self.start(leader)?;
        self.come_to_rest("the leader has restarted")
    }

    /// Cuts the link from the leader to one follower. Although the follower's log is up to date, the other
    /// members must not vote for it, because they still hear the leader.
    pub(super) fn keep_leader(&mut self) -> Verdict {
        let Some((leader, follower)) = self.cast("one follower does not hear the leader") else {
            return Ok(());
        };
        // Turn automatic leader placement off, or the leader itself would transfer leadership because of the
        // cut link.
        let fixed = PlacementPolicy::new(false, 0);
        self.members[leader].process.iter_mut().for_each(|it| it.replica.set_placement(fixed));
        self.pass_timeouts(1)?;
        let term = |world: &Self| world.members[leader].replica().map(|it| it.raft().term());
        let before = term(self);
        self.network.separate(&[leader], &[follower]);
        self.pass_timeouts(4)?;
        self.network.heal();
        self.come_to_rest("a follower hears the leader again")?;
        Rule::StableLeader.require(term(self) == before, || {
            format!("m{follower} has caused an election, although the others heard m{leader}")
        })
    }

    /// A leader transfers leadership, and is isolated before it learns that its successor is serving.
    pub(super) fn depose(&mut self) -> Verdict {
        let Some((leader, _)) = self.cast("a leader is deposed") else { return Ok(()) };
        self.jinx = true;
        self.hand_over(leader);
        self.pass_timeouts(3)?;
        self.jinx = false;
        self.come_to_rest("a leader was deposed")
    }

    /// A minimal quorum commits a write, and then one of its followers loses it.
    ///
    /// That follower is partitioned with the voters that never received the write, and this group must not
    /// elect a leader. There are two variants. In one, the follower's directory is rolled back, and safety
    /// relies on its peers remembering what it had acknowledged. In the other, the follower discards damaged
    /// files to repair itself, which must prevent an election even if those peers restart and forget.
    pub(super) fn outvote(&mut self) -> Verdict {
        let Some((leader, loser)) = self.cast("a member of a bare quorum loses a write") else {
            return Ok(());
        };
        let voters = self.settled_seats();
        let others = voters.iter().copied().filter(|seat| ![leader, loser].contains(seat));
        let mut behind: Vec<usize> = others.take((voters.len() - 1) / 2).collect();
        let copy = self.members[loser].disk.platter();
        self.network.separate(&[leader], &behind);
        self.probe(leader);
        let is_remembered = |world: &Self| {
            let (id, raft) = (world.members[loser].id(), |seat: usize| {
                world.members[seat].replica().map(Replica::raft)
            });
            let held = raft(loser).map(|raft| (raft.term(), raft.last()));
            let remembered =
                |seat: &usize| world.members[*seat].replica().map(|it| it.acknowledged_by(id));
            world.waiting.is_empty()
                && voters
                    .iter()
                    .filter(|seat| **seat != loser)
                    .all(|seat| remembered(seat).map(|last| (last.term, last)) == held)
        };
        let deadline = self.now + REPORTED;
        self.run_until(|world| is_remembered(world) || world.now >= deadline)?;
        if is_remembered(self) {
            self.crash(loser, Crash::Power);
            behind.push(loser);
            let ahead: Vec<usize> =
                voters.iter().copied().filter(|seat| !behind.contains(seat)).collect();
            self.network.separate(&ahead, &behind);
            if self.chance.per_mille(500) {
                nemesis::put_back(self, loser, Fault::RolledBackDirectory, copy)?;
            } else {
                self.members[loser].disk.make_room_for_repair();
                self.members[loser].disk.flip_old_bit();
                disks::note_damage(self, loser);
                behind.iter().for_each(|seat| self.crash(*seat, Crash::Process));
                behind.iter().try_for_each(|seat| self.start(*seat))?;
            }
            self.pass_timeouts(4)?;
        }
        self.network.heal();
        self.come_to_rest("a directory was put back")
    }

    /// Flips a bit in an older file of a stopped follower. The follower must still start, and repair itself.
    pub(super) fn repair(&mut self) -> Verdict {
        let Some((_, seat)) = self.cast("a bit flips on a follower's disk") else { return Ok(()) };
        // Wait until the high-water mark covers the newest WAL record, so that recovery can trust the vote.
        let marked = self.now + MARKED;
        self.run_until(|world| world.now >= marked)?;
        self.operate(seat, Workload::read_all(true), |operation| Waiting::Witness { operation });
        self.come_to_rest("a follower was read")?;
        // An election may have begun a WAL write. If the crash tore it, the member could not repair itself.
        self.run_until(|world| world.members[seat].disk.running(Lane::Log).next().is_none())?;
        self.crash(seat, Crash::Power);
        self.members[seat].disk.make_room_for_repair();
        self.members[seat].disk.flip_old_bit();
        disks::note_damage(self, seat);
        for is_last in [false, true].into_iter().skip(self.chance.index(2)) {
            self.start(seat)?;
            Rule::Starts.require(self.members[seat].process.is_some(), || {
                format!("m{seat} does not start, although its newest WAL record is intact")
            })?;
            self.operate(seat, Workload::read_all(true), |operation| Waiting::Witness {
                operation,
            });
            if !is_last {
                let end = self.now + self.chance.between(0, 60_000_000);
                self.run_until(|world| world.now >= end)?;
                self.crash(seat, Crash::Power);
            }
        }
        self.come_to_rest("a bit has flipped")
    }

    /// Compacts the v3 store at its newest revision. Members must still report that revision after a restart.
    pub(super) fn compact_all(&mut self) -> Verdict {
        let Some(leader) = self.leader().filter(|_| self.chance.per_mille(200)) else {
            return Ok(());
        };
        if self.chance.per_mille(500) {
            let all = DeleteRange { interval: Interval::From("\0".into()), previous: false };
            let deletion = Request::Write(Body::V3(Write::DeleteRange(all)));
            self.operate(leader, deletion, |operation| Waiting::Witness { operation });
            self.come_to_rest("all keys were deleted")?;
        }
        let revision = self.members[leader].replica().map_or(1, |it| it.state().revision());
        let compaction = Request::Write(Body::V3(Write::Compact { revision, physical: true }));
        // A second write follows, because its WAL record persists a commit index that covers the compaction.
        for request in [compaction, self.workload.v2_probe()] {
            self.operate(leader, request, |operation| Waiting::Witness { operation });
            self.come_to_rest("all was compacted")?;
        }
        Ok(())
    }

    /// Starts a copy of a voter's directory with `--force-new-cluster`, and cuts the power at a random point.
    ///
    /// After a restart without the flag, the copy must not have lost revisions. If it had become leader, it
    /// must be the only member.
    pub(super) fn force_copy(&mut self) -> Verdict {
        let seat = self.chance.pick(&self.settled_seats());
        if self.members[seat].disk.is_damaged() || !self.chance.per_mille(200) {
            return Ok(());
        }
        let before = disks::recover_copy(self, seat)?;
        let Member { disk, clock, incarnation, identity, .. } = &self.members[seat];
        let (mut disk, now) = (disk.platter(), clock.read(self.now));
        let start = |disk: &mut Disk, later, is_forced| {
            let options = member::options(&self.swarm.knobs, identity.id, incarnation + later, 0);
            member::recover(disk, options, (None, is_forced), now)
                .map_err(|error| Violation(format!("a copy of m{seat} that is forced: {error}")))
        };
        let (mut forced, mut effects) = (start(&mut disk, 1, true)?, Effects::new());
        forced.step(now, Input::Tick, &mut effects);
        let mut batches = self.chance.index(12);
        forced.step(now, Input::Flush, &mut effects);
        while let Some(effect) = effects.pop() {
            let Effect::Disk(lane, ticket, ops) = effect else { continue };
            disk.submit(lane, ticket, ops);
            disk.begin(lane);
            let Some(left) = batches.checked_sub(1) else { break };
            batches = left;
            disk.finish(lane);
            forced.step(now, Input::Durable(lane, ticket), &mut effects);
            forced.step(now, Input::Flush, &mut effects);
        }
        disk.crash(Crash::Power);
        let after = start(&mut disk, 2, false)?;
        self.trace.strike(Fault::ForcedStart);
        let is_alone = |replica: &Replica| replica.membership().members.keys().eq([&identity.id]);
        let has_led = forced.raft().leader().is_some();
        require(is_alone(&forced) && (is_alone(&after) || !has_led), || {
            format!("m{seat} was forced, and is not alone")
        })?;
        require(after.state().revision() >= before.state().revision(), || {
            format!("m{seat} was forced, and has lost revisions")
        })
    }
}
