//! Simulated processes. They recover from a disk, take turns (event-loop iterations) as the production driver
//! does, and can crash between any two effects.

use quorra_core::identity::MemberId;
use quorra_core::replica::{Effects, Input, Message, Replica};

use super::CoreWorld;
use super::event::Event;
use super::member::{Inbox, Process, Standing};
use super::step::Traffic;
use crate::check::Verdict;
use crate::disk::Crash;
use crate::faults::Fault;
use crate::options::Plant;
use crate::world::{Handicap, nemesis, processes};

/// The sender, if the input is a peer's report that carries the cluster time (the shared clock for v2 TTLs).
fn tells_time(input: &Input) -> Option<MemberId> {
    match input {
        Input::Peer(from, Message::Report(report)) => report.time.map(|_| *from),
        _ => None,
    }
}

/// The simulated duration of a turn, in nanoseconds.
pub(super) const TURN: u64 = 50_000;

impl CoreWorld {
    /// Starts a member from what its disk holds.
    pub(super) fn start_process(&mut self, seat: usize) -> Verdict {
        let member = &mut self.members[seat];
        if member.process.is_some() || member.held_down || member.standing != Standing::Member {
            return Ok(());
        }
        member.incarnation += 1;
        member.disk.is_backed_up = self.backups.is_some();
        let replica = processes::recover(self, seat, |it| it.learners.auto_promote = true)?;
        let Some(mut replica) = replica else { return Ok(()) };
        self.backups.iter().for_each(|backups| backups.enable(&mut replica));
        self.members[seat].process = Some(Process {
            replica,
            inbox: Inbox::default(),
            turn: None,
            handicap: Handicap::default(),
            is_short: false,
            busy_turn: TURN,
            votes: false,
            knows_time: false,
            leases: Default::default(),
            steps: Default::default(),
            reads: Default::default(),
        });
        if self.troubled && self.swarm.draws(Fault::Kill) && self.chance.per_mille(100) {
            // Crash in the middle of the startup writes.
            nemesis::kill_within(self, seat, 4);
        }
        processes::observe(self, seat)?;
        self.wake(seat, self.now);
        Ok(())
    }

    /// Ends a member's process.
    pub(super) fn end_process(&mut self, seat: usize, how: Crash) {
        let member = &mut self.members[seat];
        if member.process.take().is_none() && how == Crash::Process {
            return;
        }
        processes::crashed(self, seat, how);
        let member = &mut self.members[seat];
        let vote = member.newest_vote.take();
        if let Some(vote) = vote.filter(|_| self.plant == Some(Plant::VoteNotPersisted)) {
            member.disk.take_back(vote);
        }
        let id = member.id();
        for other in (0..self.members.len()).filter(|other| *other != seat) {
            if self.network.connect(seat, other, false) {
                self.trace.record(self.now, &Traffic::Connected { a: seat, b: other, up: false });
                let gone = Input::Disconnected(id);
                let incarnation = self.members[other].incarnation;
                self.tell(other, incarnation, |inbox| &mut inbox.peers, gone);
                // After a process crash, the machine refuses new connections, so peers detect the exit.
                let peer = &mut self.members[other];
                if let Some(process) = peer.process.as_mut().filter(|_| how == Crash::Process) {
                    process.replica.note_peer_exit(peer.clock.read(self.now).monotonic, id);
                    process.steps.on_peer_exit(id);
                }
            }
        }
        self.lose_requests(seat);
    }

    /// Puts an input into a member's inbox, if that incarnation is still running.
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

    /// Ensures that a member takes a turn by `time`, or at the end of its pause if that is later.
    pub(super) fn wake(&mut self, seat: usize, time: u64) {
        let member = &mut self.members[seat];
        let Some(process) = &mut member.process else { return };
        let time = time.max(process.handicap.paused);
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
        if process.handicap.paused > self.now {
            let paused = process.handicap.paused;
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
        // A member ignores the reports of peers that it does not list, and the list may change in this turn.
        let lists =
            |replica: &Replica, id: &MemberId| replica.membership().members.contains_key(id);
        let senders = inputs.iter().filter_map(tells_time);
        let told_by: Vec<MemberId> = senders.filter(|it| lists(&process.replica, it)).collect();
        let mut effects = Effects::new();
        let before = (process.replica.raft().hard_state(), process.replica.raft().last());
        let newest = self.consensus.ledger().keys().next_back().copied().unwrap_or_default();
        process.steps.begin_turn(now, newest);
        for input in inputs {
            if let Some(timeline) = &mut self.trace.timeline {
                timeline.input(self.now, seat, process.replica.id(), &input);
            }
            self.doomed.extend(process.dooms(&input, self.swarm.knobs.quota_bytes));
            process.leases.on_input(&input);
            process.steps.step(&mut process.replica, now, input, &mut effects)?;
        }
        process.steps.end_turn(&process.replica)?;
        process.leases.after_turn(seat, &process.replica, now.monotonic)?;
        if !self.troubled {
            // Allow leases to expire this late, because a leadership transfer can block the proposal of an
            // expiry for an election timeout.
            let patience = self.swarm.knobs.election_timeout * 2;
            process.leases.check_overdue(seat, &process.replica, patience)?;
        }
        let tells_time = told_by.iter().any(|it| lists(&process.replica, it));
        let after = (process.replica.raft().hard_state(), process.replica.raft().last());
        process.votes = before.0 != after.0 && before.1 == after.1;
        let is_older = after.1 < before.1;
        if self.chance.per_mille(20) {
            process.replica.check();
        }
        let dies_after = process.handicap.dies_after.take();
        if dies_after.is_some() {
            // Record the applied entries before the crash: this member may acknowledge one that no other
            // member is ever seen to apply.
            processes::observe(self, seat)?;
        }
        self.perform(seat, effects, dies_after)?;
        if is_older {
            self.on_replacement(seat);
        } else if self.members[seat].leads() {
            self.on_proposals(seat, before.1.index);
        }
        if let Some(process) = &mut self.members[seat].process {
            process.knows_time |= tells_time;
            processes::observe(self, seat)?;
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
}
