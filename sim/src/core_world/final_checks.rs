//! The end of a run: the faults end, the cluster must make progress and survive a power cut on all members,
//! and the history is checked.
//!
//! A *seat* is the number of a simulated machine. A *scene* is a scripted fault sequence.

use std::collections::BTreeSet;
use std::time::Duration;

use quorra_core::format::Level;
use quorra_core::identity::MemberId;
use quorra_core::raft::Index;
use quorra_core::replica::{Input, Replica};
use quorra_core::store::membership::Change;

use super::member::{Member, Standing};
use super::membership::by_operator;
use super::{CoreWorld, Waiting};
use crate::chance::nanos;
use crate::check::compaction::{kept_blocks, kept_value};
use crate::check::lifetimes::overdue;
use crate::check::memory::{self, Healed};
use crate::check::size::{check_chunks, overgrown};
use crate::check::{Rule, Under, Verdict, Violation, leases, replay, require};
use crate::disk::Crash;
use crate::faults::{Fault, Part};
use crate::history::{Operation, Outcome};
use crate::workload::LARGE_BYTES;
use crate::world::{Step, World, disks, idle, nemesis, processes, slow_disks};

/// The base timeout for pending requests to complete and for the cluster to elect a leader.
const PATIENCE: Duration = Duration::from_secs(20);

/// The number of writes with which `grow` pushes the log past the checkpoint threshold.
const WRITES_TO_GROW: usize = 14;
/// In `shrink`, the entry that removes the leader is lost if it reaches only a member that never wins an
/// election. After this many such losses in a row, the next attempt runs without cut links.
const LOST_REMOVALS_MAX: usize = 3;

impl CoreWorld {
    /// Ends the faults, requires progress, and runs the final checks.
    pub(super) fn finish(&mut self) -> Verdict {
        if self.swarm.is_calm() {
            self.consensus.was_quiet()?;
        }
        if let Some(leader) = self.leader().filter(|_| self.swarm.is_fast())
            && let Some(leader) = self.members[leader].replica()
        {
            leases::check_timely(self.now, leader, &self.history, &self.consensus.whole_ledger()?)?;
        }
        (self.troubled, self.figure_8) = (false, None);
        nemesis::end(self);
        self.hold_minority_down();
        self.settle("a majority is healed").under(Rule::Recovers)?;
        self.members.iter_mut().for_each(|member| member.held_down = false);
        self.settle("everyone is healed").under(Rule::Recovers)?;
        if let Some(leader) = self.leader() {
            disks::check_truncated_copy(self, leader)?;
        }
        self.write_to_slow_disks()?;
        self.check_backups()?;
        // A cluster with backups is never idle, and keeps more WAL than the scenes' disk usage checks allow.
        if self.backups.is_none() {
            self.stay_idle()?;
        }
        if self.swarm.has(Part::Scenes) && self.backups.is_none() {
            self.play_scenes().under(Rule::Recovers)?;
        }
        processes::check_states(self)?;
        for member in self.members.iter().filter(|member| !member.disk.is_damaged()) {
            check_chunks(&member.disk, &self.swarm.knobs).under(Rule::Bounded)?;
        }
        let found = self.members.iter().map(|member| member.disk.most_found()).max().unwrap_or(0);
        for seat in 0..self.members.len() {
            if let Some(process) = self.members[seat].process.take() {
                let most = memory::bound(
                    &process.replica,
                    &self.swarm.knobs,
                    self.consensus.ledger(),
                    (found, 0),
                );
                self.healed.push(Healed { seat, most, process: process.replica });
            }
            self.crash(seat, Crash::Power);
        }
        self.settle("everyone lost power").under(Rule::Recovers)?;
        for member in self.members.iter().filter(|m| m.standing == Standing::Removed) {
            self.consensus.left(member.id())?;
        }
        self.check_history()
    }

    /// Compares all responses with the committed log.
    pub(super) fn check_history(&mut self) -> Verdict {
        let founders = Vec::new();
        self.members.iter().for_each(|member| self.skew.note(&member.clock, self.now));
        let applied_at = self.consensus.applied_at();
        let times = self.skew.times(applied_at, self.members.iter().map(|member| &member.clock));
        replay::check(&self.consensus.whole_ledger()?, &founders, &self.history, times)
    }

    fn write_to_slow_disks(&mut self) -> Verdict {
        let Some(scene) = slow_disks::Scene::begin(self) else { return Ok(()) };
        while !scene.is_over(self, self.now) {
            if self.waiting.is_empty() && self.members[scene.writer].process.is_some() {
                let write = self.workload.probe();
                self.operate(scene.writer, write, |operation| Waiting::Witness { operation });
            }
            let next = self.now + nanos(self.swarm.knobs.election_timeout);
            self.run_until(|world| world.now >= next)?;
        }
        scene.end(self)?;
        self.settle("the disks are fast again").under(Rule::Recovers)
    }

    /// In some runs, sends no requests for a while, and checks that the recovered cluster becomes idle.
    fn stay_idle(&mut self) -> Verdict {
        if !self.chance.per_mille(300) {
            return Ok(());
        }
        let (settled, rest) = (idle::sample(self), self.now + idle::SETTLING);
        self.run_until(|world| world.now >= rest)?;
        let rested = idle::sample(self);
        self.run_until(|world| world.now >= rest + idle::WATCHED)?;
        idle::check(self, &settled, &rested)
    }

    fn play_scenes(&mut self) -> Verdict {
        if self.swarm.is_fast() {
            self.answer_promptly()?;
        }
        self.complete_upgrade()?;
        self.wait_for_leader()?;
        self.fail_over()?;
        self.grow()?;
        self.depose()?;
        self.repair()?;
        self.outvote()?;
        self.diverge()?;
        // This scene cuts a follower off from the leader. Without pre-vote, the follower's higher term would
        // depose the leader when the link returns.
        if self.swarm.is_fast() && self.swarm.knobs.pre_vote {
            self.keep_leader()?;
        }
        self.place_leader()?;
        self.transfer_leases()?;
        self.remove_strictly()?;
        self.shrink()?;
        self.repair_copy()?;
        self.compact_all()?;
        self.force_copy()?;
        self.apply_slowly()?;
        self.flood()?;
        self.restart_after_replacement()
    }

    /// The membership according to the running member with the highest applied index.
    fn members_now(&self) -> BTreeSet<(MemberId, bool)> {
        let furthest = self.members.iter().filter_map(|member| member.replica());
        let furthest = furthest.max_by_key(|replica| replica.status().applied_index);
        furthest.map_or_else(BTreeSet::new, |replica| {
            let members = replica.membership().members.values();
            members.map(|member| (member.id, member.is_learner)).collect()
        })
    }

    /// In half of the runs, stops as many voters as the cluster tolerates, and keeps them down.
    fn hold_minority_down(&mut self) {
        let mut voters: Vec<usize> = self
            .members_now()
            .iter()
            .filter(|(_, learner)| !learner)
            .filter_map(|(id, _)| self.seats.get(id).copied())
            .collect();
        // Each pending membership change may reduce the number of tolerated failures by one.
        let asked = self.waiting.values().filter(|(.., asked)| matches!(asked, Waiting::Nemesis));
        let moves = usize::from(self.swarm.faults.contains_key(&Fault::Membership)) + asked.count();
        let may_miss = (voters.len().saturating_sub(1) / 2).saturating_sub(moves);
        voters.retain(|seat| self.members[*seat].standing == Standing::Member);
        // A new member that has not applied its own addition yet cannot be counted on for a quorum. One that
        // is down may not have applied it either.
        let joins = |m: &Member| match m.replica() {
            Some(replica) => !replica.membership().members.contains_key(&m.identity.id),
            None => m.standing == Standing::Member && !m.founder,
        };
        let is_gone = |m: &&Member| m.disk.is_damaged() || m.standing.is_gone() || joins(m);
        let gone = self.members.iter().filter(is_gone).count()
            + usize::from(self.shared.rolled_back.is_some());
        self.chance.shuffle(&mut voters);
        // At format level 1, a compaction keeps the values that its own revision has deleted. The operator
        // may then need every member to get below the quota, because the level only rises when all run.
        let needs_all = self.swarm.knobs.quota_bytes.is_some()
            && self.members.iter().filter_map(Member::replica).map(|it| it.state().level()).max()
                == Some(Level::One);
        if self.chance.per_mille(500) && !needs_all {
            for seat in voters.iter().take(may_miss.saturating_sub(gone)) {
                self.crash(*seat, Crash::Process);
                self.members[*seat].held_down = true;
            }
        }
    }

    /// Starts all members that may run. Requires that they agree on a leader and catch up, and that each
    /// voter serves a write.
    fn settle(&mut self, phase: &'static str) -> Verdict {
        self.trace.record(self.now, &Step::Phase(phase));
        let patience = PATIENCE * 2 + self.swarm.knobs.election_timeout * 40;
        let deadline = self.now + nanos(patience);
        for seat in 0..self.members.len() {
            self.start(seat)?;
            self.wake(seat, self.now);
        }
        self.run_until(|world| world.now >= deadline || world.is_settled())?;
        require(self.is_settled(), || format!("{phase}, and still: {}", self.unsettled()))?;
        let seats = self.settled_seats();
        let before = self.history.operations().len();
        seats.iter().for_each(|seat| self.probe(*seat));
        self.run_until(|world| {
            world.now >= deadline || world.have_written(&seats, before) && world.is_settled()
        })?;
        require(self.have_written(&seats, before), || {
            let operations = &self.history.operations()[before..];
            let ends = Vec::from_iter(operations.iter().rev().take(10).map(|o| &o.outcome));
            format!("{phase}, and not each of {} has written. Newest first: {ends:?}", seats.len())
        })?;
        require(self.is_settled(), || format!("{phase}, and later: {}", self.unsettled()))
    }

    /// Grows the log past the checkpoint threshold, if that is small enough. A follower may be down for a
    /// part of the writes.
    fn grow(&mut self) -> Verdict {
        let Some(leader) = self.leader() else { return Ok(()) };
        let Some(replica) = self.members[leader].replica() else { return Ok(()) };
        let due = self.swarm.knobs.checkpoint_log_bytes.max(replica.status().state_bytes);
        let bytes = usize::try_from(2 * due).unwrap_or(usize::MAX) / WRITES_TO_GROW;
        // The state must stay small enough for a chunked snapshot transfer to finish in time.
        if bytes > LARGE_BYTES.min(10 * self.swarm.knobs.snapshot_part_bytes) {
            return Ok(());
        }
        self.write_often(bytes)?;
        let Some(absent) = self.follower_to_spare(leader) else { return Ok(()) };
        self.crash(absent, Crash::Process);
        self.members[absent].held_down = true;
        self.write_often(bytes)?;
        self.members[absent].held_down = false;
        // Kill the leader during the snapshot transfer, so that the follower may get a partial snapshot from
        // one leader and entries from the next.
        self.jinx = true;
        self.start(absent)?;
        self.come_to_rest("a member has caught up")?;
        self.jinx = false;
        self.write_often(bytes)
    }

    /// Half of the time, picks a follower that the cluster can lose. `None` unless there are at least three
    /// voters, all running, and no disk is damaged or lost.
    pub(super) fn follower_to_spare(&mut self, leader: usize) -> Option<usize> {
        let mut voters = self.settled_seats();
        let is_whole =
            self.members.iter().all(|m| !m.disk.is_damaged() && !m.standing.leaves_a_gap());
        let listed = self.members_now().iter().filter(|(_, is_learner)| !is_learner).count();
        let is_enough = voters.len() >= 3 && voters.len() == listed;
        voters.retain(|seat| *seat != leader);
        let wanted = self.chance.per_mille(500) && is_whole && is_enough;
        wanted.then(|| self.chance.pick(&voters))
    }

    fn write_often(&mut self, bytes: usize) -> Verdict {
        let deadline = self.now + nanos(PATIENCE * 2);
        for _ in 0..WRITES_TO_GROW {
            let Some(leader) = self.leader() else { break };
            let request = self.workload.grow(bytes);
            self.operate(leader, request, |operation| Waiting::Probe { operation });
            self.run_until(|world| world.waiting.is_empty() || world.now >= deadline)?;
        }
        self.come_to_rest("the log has grown")
    }

    pub(super) fn come_to_rest(&mut self, phase: &str) -> Verdict {
        let deadline = self.now + nanos(PATIENCE * 2);
        self.run_until(|world| world.is_settled() || world.now >= deadline)?;
        require(self.is_settled(), || format!("{phase}, and still: {}", self.unsettled()))
    }

    /// Removes one leader after another until a single voter is left. Each leader learns that its removal is
    /// committed, but its outgoing links are cut before it can tell the others.
    fn shrink(&mut self) -> Verdict {
        let Some(leader) = self.leader() else { return Ok(()) };
        if self.follower_to_spare(leader).is_none() {
            return Ok(());
        }
        self.trace.record(self.now, &Step::Phase("one after another is removed"));
        let mut lost = 0;
        while let Some(leader) = self.leader().filter(|_| self.settled_seats().len() > 1) {
            let (deadline, members) = (self.now + nanos(PATIENCE), self.settled_seats().len());
            self.jinx = lost < LOST_REMOVALS_MAX;
            let removal = Change::Remove(self.members[leader].id());
            self.ask(leader, by_operator(removal), Waiting::Nemesis);
            self.run_until(|world| !world.jinx || world.now >= deadline)?;
            require(!self.jinx, || format!("m{leader} does not pass its removal on"))?;
            // While the leader's outgoing links are cut, this write can reach only its own log.
            let write = self.workload.probe();
            self.operate(leader, write, |operation| Waiting::Witness { operation });
            self.come_to_rest("a leader was removed")?;
            lost = if self.settled_seats().len() < members { 0 } else { lost + 1 };
            require(lost <= LOST_REMOVALS_MAX, || format!("m{leader} is not removed"))?;
        }
        for member in self.members.iter().filter(|m| m.standing == Standing::Removed) {
            self.consensus.left(member.id())?;
        }
        if self.chance.per_mille(500) { self.regrow() } else { Ok(()) }
    }

    /// Adds new members on the machines of removed ones, until there are three voters.
    fn regrow(&mut self) -> Verdict {
        self.trace.record(self.now, &Step::Phase("new members join"));
        for _ in 0..2 {
            let deadline = self.now + nanos(PATIENCE * 2);
            let is_free = |member: &Member| member.standing == Standing::Removed;
            self.run_until(|world| world.members.iter().any(is_free) || world.now >= deadline)?;
            let seat =
                self.renew_removed().ok_or_else(|| Violation("who was removed stays".into()))?;
            if self.chance.per_mille(300) {
                self.promote_automatically(seat)?;
            }
            if self.members[seat].standing.is_free() {
                self.members[seat].standing = Standing::Successor;
            }
            self.come_to_rest("a member was added")?;
        }
        self.trace.strike(Fault::DownToOneAndBack);
        Ok(())
    }

    /// Sends a member a write that is retried until it succeeds.
    pub(super) fn probe(&mut self, seat: usize) {
        let request = self.workload.probe();
        self.operate(seat, request, |operation| Waiting::Probe { operation });
    }

    /// Whether each of these members has answered an operation numbered `before` or later, or has learned
    /// that it was removed.
    fn have_written(&self, seats: &[usize], before: usize) -> bool {
        let operations = &self.history.operations()[before..];
        let is_answered = |o: &&Operation| matches!(o.outcome, Outcome::Answered(..));
        seats.iter().all(|seat| {
            self.members[*seat].standing == Standing::Removed
                || operations.iter().filter(is_answered).any(|o| o.seat == *seat)
        })
    }

    /// The seats of running members that belong to the cluster and vote.
    pub(super) fn settled_seats(&self) -> Vec<usize> {
        let voters = self.members_now();
        let is_voter = |seat: &usize| voters.contains(&(self.members[*seat].id(), false));
        self.running().into_iter().filter(is_voter).collect()
    }

    /// Whether every running member of the cluster follows one leader and has applied everything.
    fn is_settled(&self) -> bool {
        self.waiting.is_empty() && self.unsettled().is_empty()
    }

    fn unsettled(&self) -> String {
        let Some(leader) = self.leader() else { return "nobody leads".into() };
        let Some(replica) = self.members[leader].replica() else { return "nobody leads".into() };
        let lead = replica.status();
        if !replica.membership().members.contains_key(&self.members[leader].id()) {
            return "who leads was removed".into();
        }
        if !self.waiting.is_empty() {
            return format!("{} requests are open", self.waiting.len());
        }
        if self.next_remedy().is_some() {
            return "the store is full, or an alarm is active".into();
        }
        if self.is_replacing() && !self.members.iter().any(|member| member.held_down) {
            return "a member that lost its disk is not replaced".into();
        }
        for (seat, member) in self.members.iter().enumerate() {
            if !replica.membership().members.contains_key(&member.id()) {
                continue;
            }
            if member.standing.is_free() {
                return format!("{} was added and is not started", member.id());
            }
            let Some(follower) = member.replica() else {
                if member.held_down || member.standing != Standing::Member {
                    continue;
                }
                return format!("{} does not run", member.id());
            };
            if self.shared.is_stopping(seat) {
                return format!("m{seat} was asked to stop, and has not");
            }
            let mut disk_inputs = member.process.iter().flat_map(|it| &it.inbox.disk);
            if disk_inputs.any(|input| matches!(input, Input::Failed(..))) {
                return format!("{} has not handled a failed disk write yet", member.id());
            }
            if follower.is_repairing() {
                return format!("{} has not completed its self-repair", member.id());
            }
            let shown = follower.status();
            let follows = follower.raft().leader() == Some(self.members[leader].id());
            if !follows || shown.applied_index != lead.applied_index {
                let Index(applied) = shown.applied_index;
                return format!(
                    "{} has applied {applied} of {}, follows {follows}",
                    member.id(),
                    lead.commit_index
                );
            }
        }
        let is_whole = self.members.iter().all(|it| !it.held_down && !it.standing.leaves_a_gap());
        if is_whole && self.versions.is_raise_due(replica) {
            return "the format level has not risen".into();
        }
        if let Some((lease, _)) = replica.state().v3().leases(None).next() {
            return format!("nobody keeps {lease:?} alive, and it is still there");
        }
        let time = replica.time(self.members[leader].clock.read(self.now));
        let overdue = overdue(replica.state().v2(), time);
        if overdue.is_empty() { self.untidy(replica) } else { overdue }
    }

    /// Describes a member whose state differs from the leader's, or that retains too much memory or disk
    /// space. Empty if there is none. This is expensive, so it is checked last.
    fn untidy(&self, leader: &Replica) -> String {
        // With too few voters running, the members cannot determine which state is correct, and so cannot
        // repair it.
        let voters = leader.membership().configuration().voters.len();
        let can_tell = voters > 2 && !self.members.iter().any(|member| member.held_down);
        let state_hash = leader.state_hash();
        for member in &self.members {
            let is_member = leader.membership().members.contains_key(&member.id());
            let Some(follower) = member.replica().filter(|_| is_member) else { continue };
            if can_tell && follower.state_hash() != state_hash {
                return format!("{} holds another state than its leader", member.id());
            }
            let state = follower.state();
            if let Some(kept) = kept_value(state).or_else(|| kept_blocks(state)) {
                return format!("{}: {kept}", member.id());
            }
            let history = (self.consensus.ledger(), member.incarnation);
            let overgrown = overgrown(&member.disk, follower, &self.swarm.knobs, history);
            if !overgrown.is_empty() {
                return format!("{}: {overgrown}", member.id());
            }
        }
        String::new()
    }
}
