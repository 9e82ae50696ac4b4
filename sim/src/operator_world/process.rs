//! A running member: its turns, and the connections, disk work and exits that it asks for.

use quorra_core::disk::{DiskRead, Lane, Ticket};
use quorra_core::raft::RoleName;
use quorra_core::replica::{Job, JobResult, ReadId, StopReason};
use quorra_net::host::{Action, Input, Listener, Machine};

use super::machine::{Service, address_of};
use super::{Event, OperatorWorld};
use crate::chance::nanos;
use crate::check::{Rule, Verdict};
use crate::disk::Crash;
use crate::host_world::TURN;
use crate::host_world::driver::{Process, Turn};
use crate::host_world::step::Traffic;
use crate::host_world::wires::{Owner, Read, WireId, Wires, Written};
use crate::world::Step;

impl OperatorWorld {
    /// Plans a turn at this time, unless an earlier one is planned.
    pub(super) fn wake(&mut self, at: usize, time: u64) {
        let incarnation = self.machines[at].incarnation;
        if let Some(process) = self.machines[at].process(incarnation)
            && process.turn.is_none_or(|turn| turn > time)
        {
            process.turn = Some(time);
            self.queue.push(time, Event::Turn(at, incarnation));
        }
    }

    /// Changes a process, if it still runs in that incarnation, and plans its next turn.
    pub(super) fn touch(
        &mut self,
        at: usize,
        incarnation: u64,
        change: impl FnOnce(&mut Process, &mut Wires),
    ) {
        if let Some(process) = self.machines[at].process(incarnation) {
            change(process, &mut self.wires);
            let delay = self.chance.between(0, TURN);
            self.wake(at, self.now + delay);
        }
    }

    fn tell(&mut self, at: usize, incarnation: u64, input: Input<'static>) {
        self.touch(at, incarnation, |process, _| process.inputs.push(input));
    }

    pub(super) fn on_knock(&mut self, wire: WireId, listener: Listener, at: usize) {
        let machine = &self.machines[at];
        let incarnation = machine.incarnation;
        match machine.service {
            Service::Running(_) => {
                self.wires.answer_knock(wire, Some(Owner::Member(at, incarnation)));
                self.touch(at, incarnation, |process, _| process.knock(wire, listener));
            }
            Service::Deciding { answer: Some(_), .. } if listener == Listener::Peer => {
                self.wires.answer_knock(wire, Some(Owner::Member(at, incarnation)));
            }
            _ => self.wires.answer_knock(wire, None),
        }
    }

    /// Serves the peer port of a member that has no data yet.
    pub(super) fn answer_while_deciding(&mut self, at: usize, wire: WireId) {
        let Service::Deciding { answer: Some(answer), heads } = &mut self.machines[at].service
        else {
            return;
        };
        let head = heads.entry(wire).or_default();
        match self.wires.read(wire, 1, usize::MAX) {
            Read::Bytes(bytes) => head.extend_from_slice(&bytes),
            Read::Nothing => return,
            Read::End | Read::Broken => return self.wires.close(wire, 1),
        }
        if head.ends_with(b"\r\n\r\n") {
            let mut rest = answer.as_bytes();
            while let Written::Taken(count) = self.wires.write(wire, 1, rest) {
                rest = &rest[count..];
            }
        } else if head.len() < 4 || head.starts_with(b"GET ") {
            return;
        }
        self.wires.close(wire, 1);
    }

    pub(super) fn on_turn(&mut self, at: usize, incarnation: u64, planned: u64) -> Verdict {
        let process = self.machines[at].process(incarnation);
        if process.and_then(|process| process.turn.take_if(|turn| *turn == planned)).is_none() {
            return Ok(());
        }
        self.in_turn(at, |turn| turn.gather())?;
        // A member that exits in this turn may have applied its own removal.
        self.observe(at)?;
        while let Some(process) = self.machines[at].process(incarnation)
            && let Some(action) = process.host.next_action()
        {
            self.in_turn(at, |turn| turn.perform(&action))?;
            self.perform(at, incarnation, action)?;
        }
        if let Some(process) = self.machines[at].process(incarnation) {
            let due = self.clock.time_of(process.host.deadline());
            let due = process.linger_ends().map_or(due, |ends| ends.min(due));
            let due = if process.has_more() { self.now } else { due };
            self.wake(at, due.max(self.now + TURN));
        }
        Ok(())
    }

    fn in_turn(&mut self, at: usize, part: impl FnOnce(&mut Turn<'_>) -> Verdict) -> Verdict {
        let Service::Running(process) = &mut self.machines[at].service else { return Ok(()) };
        let (wires, chance, trace) = (&mut self.wires, &mut self.chance, &mut self.trace);
        let (time, now) = (self.now, self.clock.read(self.now));
        part(&mut Turn { seat: at, time, now, process, wires, chance, trace })
    }

    /// Compares a member's state with the ledger.
    pub(super) fn observe(&mut self, at: usize) -> Verdict {
        let machine = &mut self.machines[at];
        let Service::Running(process) = &machine.service else { return Ok(()) };
        let replica = process.host.replica();
        let status = replica.status();
        let (term, leads) = (status.term.0, status.role == RoleName::Leader);
        let (commit, applied) = (status.commit_index.0, status.applied_index.0);
        self.trace
            .record(self.now, &Step::Shows { seat: at, term, leads, commit, applied, hash: 0 });
        let level = replica.state().level();
        self.ledger.observe(self.now, at, replica.state(), &mut machine.seen)?;
        self.check_right_side(at)?;
        self.check_level(at, level)
    }

    fn perform(&mut self, at: usize, incarnation: u64, action: Action) -> Verdict {
        match action {
            Action::Connect(connection, url) => {
                let (to, listener) = address_of(&url).expect("members are machines");
                let from = (at, Owner::Member(at, incarnation));
                let wire = self.wires.dial(from, (to, Owner::Member(to, 0)), listener);
                self.trace.record(self.now, &Traffic::Dialed { seat: at, wire, to });
                if let Some(process) = self.machines[at].process(incarnation) {
                    process.dials(wire, connection);
                }
            }
            Action::Disk(lane, ticket, operations) => {
                self.machines[at].disk.submit(lane, ticket, operations);
                self.begin_lane(at, incarnation, lane);
            }
            Action::Read(id, read) => {
                let (low, high) = self.swarm.disk_latency;
                let done = self.now + nanos(self.chance.time(low, high));
                self.queue.push(done, Event::ReadDone(at, incarnation, id, read));
            }
            // A history's ID follows from such a secret, so each must be a new one.
            Action::Job(id, Job::Secret(length)) => {
                let secret = (0..length).map(|_| self.chance.bits().to_le_bytes()[0]).collect();
                self.tell(at, incarnation, Input::Job(id, JobResult::Secret(secret)));
            }
            Action::Job(id, job) => self.tell(at, incarnation, Input::Job(id, job.simulated())),
            Action::Measure => self.tell(at, incarnation, Input::Measured(Box::default())),
            Action::Notice(notice) => {
                self.trace.record(self.now, &Step::Notice { seat: at, notice });
            }
            Action::Log(_, line) => {
                self.read_log(at, &line);
                self.trace.record(self.now, &Traffic::Logged { seat: at, line: &line });
            }
            Action::Event(event) => {
                self.trace
                    .record(self.now, &Traffic::Logged { seat: at, line: &event.to_string() });
            }
            Action::Stop(reason) => self.on_stop(at, reason)?,
            _ => {}
        }
        Ok(())
    }

    fn begin_lane(&mut self, at: usize, incarnation: u64, lane: Lane) {
        if let Some(duration) = self.machines[at].disk.begin(lane) {
            let done = self.now + nanos(duration).max(1);
            self.queue.push(done, Event::LaneDone(at, incarnation, lane));
        }
    }

    pub(super) fn on_lane_done(&mut self, at: usize, incarnation: u64, lane: Lane) {
        if self.machines[at].process(incarnation).is_none() {
            return;
        }
        let answer = self.machines[at].disk.finish(lane);
        self.trace.record(self.now, &Step::Disk { seat: at, lane, answer });
        let input = match answer.failure {
            None => Input::Durable(lane, Ticket(answer.ticket)),
            Some(failure) => Input::Failed(lane, Ticket(answer.ticket), failure.into()),
        };
        self.tell(at, incarnation, input);
        self.begin_lane(at, incarnation, lane);
    }

    pub(super) fn on_read(&mut self, at: usize, incarnation: u64, id: ReadId, read: DiskRead) {
        let bytes = self.machines[at].disk.read(read);
        self.tell(at, incarnation, Input::Read(id, bytes));
    }

    /// A member exits of its own accord.
    fn on_stop(&mut self, at: usize, reason: StopReason) -> Verdict {
        self.trace.record(self.now, &Step::Stopped { seat: at, reason });
        let has_cause = match reason {
            StopReason::Removed | StopReason::Asked => true,
            StopReason::Disk(..) => false,
            _ => self.ledger.has_split,
        };
        if reason == StopReason::Removed {
            self.machines[at].is_enabled &= self.deployment.always_restarts && self.is_troubled;
        }
        self.kill(at, Crash::Process);
        Rule::Recovers.require(has_cause, || format!("m{at} exits without a cause: {reason:?}"))
    }
}
