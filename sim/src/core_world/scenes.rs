//! Scenes for a healed cluster: what takes so many steps in the right order that chance seldom
//! plays it.
//!
//! Each begins and ends with a cluster at rest. Nothing is forced on a member: links are cut,
//! processes end, clients ask, and the checkers judge as ever.

use quorra_core::replica::{Effect, Effects, Input, Replica, Request};
use quorra_core::store::command::Body;
use quorra_core::store::v3::{DeleteRange, Interval, Write};

use super::member::{self, Member};
use super::step::Step;
use super::{CoreWorld, Waiting};
use crate::chance::nanos;
use crate::check::{Verdict, Violation, require};
use crate::disk::{Crash, Disk};
use crate::faults::Fault;

/// Every member has reported to every other within this, in nanoseconds.
const REPORTED: u64 = 2_000_000_000;

impl CoreWorld {
    /// In some worlds that can do without a member: the leader, and a follower.
    fn cast(&mut self, scene: &'static str) -> Option<(usize, usize)> {
        let leader = self.leader().filter(|_| self.chance.per_mille(300))?;
        let follower = self.follower_to_spare(leader)?;
        self.trace.record(self.now, &Step::Phase(scene));
        Some((leader, follower))
    }

    fn pass_timeouts(&mut self, count: u32) -> Verdict {
        let end = self.now + nanos(self.swarm.knobs.election_timeout * count);
        self.run_until(|world| world.now >= end)
    }

    /// A leader hands over, and does not hear that its successor serves.
    pub(super) fn depose(&mut self) -> Verdict {
        let Some((leader, _)) = self.cast("a leader is deposed") else { return Ok(()) };
        self.jinx = true;
        self.hand_over(leader);
        self.pass_timeouts(3)?;
        self.jinx = false;
        self.come_to_rest("a leader was deposed")
    }

    /// A bare majority takes a write. One of them is put back to before it, and left with those who
    /// lack it too, but remember what it had: between them they must elect nobody.
    pub(super) fn outvote(&mut self) -> Verdict {
        let Some((leader, loser)) = self.cast("a directory is put back") else { return Ok(()) };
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
            self.put_back(loser, Fault::RolledBackDirectory, copy)?;
            self.pass_timeouts(4)?;
        }
        self.network.heal();
        self.come_to_rest("a directory was put back")
    }

    /// The v3 store is compacted up to its newest revision, which the next start must still show.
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
        // With the next entry the log notes that the compaction is committed.
        for request in [compaction, self.workload.v2_probe()] {
            self.operate(leader, request, |operation| Waiting::Witness { operation });
            self.come_to_rest("all was compacted")?;
        }
        Ok(())
    }

    /// A copy of some member's directory is started with `--force-new-cluster`, and loses its power
    /// at any point. Started again without the flag it is alone, unless it never came to lead, and
    /// has no less than before.
    pub(super) fn force_copy(&mut self) -> Verdict {
        let seat = self.chance.pick(&self.settled_seats());
        if self.members[seat].disk.is_damaged() || !self.chance.per_mille(200) {
            return Ok(());
        }
        let before = self.recover_copy(seat)?;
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
