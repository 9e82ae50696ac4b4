//! Processes: started from what a disk holds, taking turns as the production driver does, and ended
//! between any two effects.

use quorra_core::identity::MemberId;
use quorra_core::replica::{Effects, Input, Message};

use super::CoreWorld;
use super::event::Event;
use super::member::{self, Inbox, Process, Standing, view};
use super::step::Step;
use crate::check::Verdict;
use crate::disk::Crash;
use crate::faults::Fault;
use crate::options::Plant;

/// Who tells the cluster's time, if this does.
fn tells_time(input: &Input) -> Option<MemberId> {
    match input {
        Input::Peer(from, Message::Report(report)) => report.time.map(|_| *from),
        _ => None,
    }
}

/// What a driver's turn takes.
pub(super) const TURN: u64 = 50_000;

impl CoreWorld {
    /// Starts a member from what its disk holds.
    pub(super) fn start(&mut self, seat: usize) -> Verdict {
        let first = self.first_members(seat);
        let seed = self.chance.bits();
        let member = &mut self.members[seat];
        if member.process.is_some() || member.held_down || member.standing != Standing::Member {
            return Ok(());
        }
        member.incarnation += 1;
        let bootstrap = member::bootstrap(self.cluster, member.id(), first);
        let options = member::options(&self.swarm.knobs, member.id(), member.incarnation, seed);
        let may_fail = self.troubled && self.swarm.faults.contains_key(&Fault::FailedSync);
        member.disk.condition.failing |= may_fail && self.chance.per_mille(100);
        let now = member.clock.read(self.now);
        let recovered = member::recover(&mut member.disk, options, (Some(bootstrap), false), now);
        let mut replica = match recovered {
            Ok(replica) => replica,
            Err(refusal) => return self.on_refusal(seat, refusal),
        };
        self.versions.start(seat, &mut replica);
        let (incarnation, applied) = (member.incarnation, replica.status().applied_index.0);
        self.trace.record(self.now, &Step::Started { seat, incarnation, applied });
        let inbox = Inbox::default();
        let dies = self.troubled && self.swarm.faults.contains_key(&Fault::Kill);
        let dies = dies && self.chance.per_mille(100);
        member.process = Some(Process {
            replica,
            inbox,
            turn: None,
            paused: 0,
            busy_turn: TURN,
            compared: None,
            votes: false,
            knows_time: false,
            // In the middle of what a start writes.
            dies_after: dies.then(|| self.chance.index(4)),
        });
        self.observe(seat)?;
        self.wake(seat, self.now);
        Ok(())
    }

    /// Ends a member's process.
    pub(super) fn crash(&mut self, seat: usize, how: Crash) {
        let member = &mut self.members[seat];
        if member.process.take().is_none() && how == Crash::Process {
            return;
        }
        member.disk.crash(how);
        self.trace.strike_all(member.disk.take_struck());
        let vote = member.newest_vote.take();
        if let Some(vote) = vote.filter(|_| self.plant == Some(Plant::VoteNotPersisted)) {
            member.disk.take_back(vote);
        }
        let id = member.id();
        self.trace.record(self.now, &Step::Crashed { seat, how });
        if let Some(timeline) = &mut self.trace.timeline {
            timeline.crashed(self.now, seat, how);
        }
        self.consensus.ended(id);
        for other in (0..self.members.len()).filter(|other| *other != seat) {
            if self.network.connect(seat, other, false) {
                self.trace.record(self.now, &Step::Connected { a: seat, b: other, up: false });
                let gone = Input::Disconnected(id);
                let incarnation = self.members[other].incarnation;
                self.tell(other, incarnation, |inbox| &mut inbox.peers, gone);
            }
        }
        self.lose_requests(seat);
    }

    /// Puts an input into a member's inbox, if it still lives in that incarnation.
    pub(super) fn tell(
        &mut self,
        seat: usize,
        incarnation: u64,
        part: impl FnOnce(&mut Inbox) -> &mut Vec<Input>,
        input: Input,
    ) {
        let member = &mut self.members[seat];
        if member.incarnation != incarnation {
            return;
        }
        if let Some(process) = &mut member.process {
            part(&mut process.inbox).push(input);
            let delay = self.chance.between(0, TURN);
            self.wake(seat, self.now + delay);
        }
    }

    /// Sees to it that a member takes a turn at that time or earlier.
    pub(super) fn wake(&mut self, seat: usize, time: u64) {
        let member = &mut self.members[seat];
        let Some(process) = &mut member.process else { return };
        let time = time.max(process.paused);
        if process.turn.is_none_or(|turn| turn > time) {
            process.turn = Some(time);
            self.queue.push(time, Event::Turn(seat, member.incarnation));
        }
    }

    pub(super) fn on_turn(&mut self, seat: usize, incarnation: u64) -> Verdict {
        let member = &mut self.members[seat];
        let Some(process) = &mut member.process else { return Ok(()) };
        if member.incarnation != incarnation || process.turn != Some(self.now) {
            return Ok(());
        }
        process.turn = None;
        if process.paused > self.now {
            let paused = process.paused;
            self.wake(seat, paused);
            return Ok(());
        }
        let now = member.clock.read(self.now);
        let inbox = std::mem::take(&mut process.inbox);
        let mut inputs = inbox.peers;
        inputs.extend(inbox.disk);
        if process.replica.deadline() <= now.monotonic {
            inputs.push(Input::Tick);
        }
        inputs.extend(inbox.clients);
        inputs.push(Input::Flush);
        let told_by: Vec<MemberId> = inputs.iter().filter_map(tells_time).collect();
        let mut effects = Effects::new();
        let before = (process.replica.raft().hard_state(), process.replica.raft().last());
        for input in inputs {
            if let Some(timeline) = &mut self.trace.timeline {
                timeline.input(self.now, seat, process.replica.id(), &input);
            }
            process.replica.step(now, input, &mut effects);
        }
        let tells_time = told_by.iter().any(|by| {
            let members = &process.replica.membership().members;
            members.contains_key(by)
        });
        let after = (process.replica.raft().hard_state(), process.replica.raft().last());
        process.votes = before.0 != after.0 && before.1 == after.1;
        let is_older = after.1 < before.1;
        if self.chance.per_mille(20) {
            process.replica.check();
        }
        let dies_after = process.dies_after.take();
        self.perform(seat, effects, dies_after)?;
        if is_older {
            self.on_replacement(seat);
        } else if self.members[seat].leads() {
            self.on_proposals(seat, before.1.index);
        }
        if let Some(process) = &mut self.members[seat].process {
            process.knows_time |= tells_time;
            self.observe(seat)?;
            self.wake_at_deadline(seat);
        }
        Ok(())
    }

    pub(super) fn wake_at_deadline(&mut self, seat: usize) {
        let member = &self.members[seat];
        if let Some(Process { replica, busy_turn, .. }) = &member.process {
            let due = member.clock.time_of(replica.deadline());
            let turn = if replica.state().is_blocked() { *busy_turn } else { TURN };
            self.wake(seat, due.max(self.now + turn));
        }
    }

    /// Compares what a member shows with what any member ever showed.
    pub(super) fn observe(&mut self, seat: usize) -> Verdict {
        let member = &mut self.members[seat];
        let id = member.id();
        let Some(process) = &mut member.process else { return Ok(()) };
        if let Some(timeline) = &mut self.trace.timeline {
            timeline.runs(self.now, seat, id);
        }
        self.versions.observe(seat, &process.replica)?;
        let view = view(&process.replica, process.compared);
        process.compared = view.state_hash.map(|(index, _)| index).or(process.compared);
        let raft = process.replica.raft();
        self.consensus.shows(self.now, id, view, |index| raft.entry(index))?;
        if view.state_hash.is_some() {
            self.consensus.names(id, view.applied_index, process.replica.membership())?;
        }
        let step = Step::Shows {
            seat,
            term: view.term.0,
            leads: view.leads,
            commit: view.commit_index.0,
            applied: view.applied_index.0,
            hash: view.state_hash.map_or(0, |(_, hash)| hash),
        };
        self.trace.record(self.now, &step);
        Ok(())
    }
}
