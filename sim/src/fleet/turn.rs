//! A running host: when it takes its turns, and what becomes of each action that it asks for.
//!
//! A host is a whole server without I/O. A turn is one event-loop iteration. An incarnation identifies one
//! start of a member.

use quorra_core::replica::{Job, JobId, JobResult, StopReason};
use quorra_net::host::{Action, ConnectionId, Input, Level, Listener, Machine, Security};

use super::machine::address_of;
use super::process::{Process, Turn};
use super::step::Traffic;
use super::{Event, Fleet, News, TURN};
use crate::chance::nanos;
use crate::check::{Rule, Verdict, Violation};
use crate::coverage::Hazard;
use crate::disk::Crash;
use crate::disturbances::Cause;
use crate::wires::{Owner, WireId, Wires};
use crate::world::{Step, World, disks, processes};

/// A turn with this many actions counts as unbounded work.
const ACTIONS_MAX: usize = 20_000;

impl Fleet {
    /// Plans a turn at this time, unless an earlier one is planned.
    pub(crate) fn wake(&mut self, seat: usize, time: u64) {
        let machine = &mut self.machines[seat];
        let Some(process) = &mut machine.process else { return };
        let time = time.max(process.handicap.paused);
        if process.turn.is_none_or(|turn| turn > time) {
            process.turn = Some(time);
            self.queue.push(time, Event::Turn(seat, machine.incarnation));
        }
    }

    /// Changes a process, if it still runs in that incarnation, and plans its next turn.
    pub(super) fn touch(
        &mut self,
        seat: usize,
        incarnation: u64,
        change: impl FnOnce(&mut Process, &mut Wires),
    ) {
        let machine = &mut self.machines[seat];
        if let Some(process) = &mut machine.process
            && machine.incarnation == incarnation
        {
            change(process, &mut self.wires);
            let delay = self.chance.between(1, TURN);
            self.wake(seat, self.now + delay);
        }
    }

    /// Gives a host an input with its next turn.
    pub(crate) fn tell(&mut self, seat: usize, incarnation: u64, input: Input<'static>) {
        if let Input::Memory { resident_bytes, bytes_max } = input {
            // A member reserves part of its limit for deletions, so it may reject writes well below the
            // limit.
            self.set_disturbed(Cause::MemoryLimit, seat, resident_bytes > bytes_max / 3);
        }
        self.touch(seat, incarnation, |process, _| process.inputs.push(input));
    }

    /// Gives the host the result of a background job that the workload has performed, after `delay`.
    pub(crate) fn finish_job(
        &mut self,
        (seat, incarnation, id): (usize, u64, JobId),
        result: JobResult,
        delay: u64,
    ) {
        self.queue.push(self.now + delay, Event::JobDone(seat, incarnation, id, Box::new(result)));
    }

    pub(super) fn on_knock(&mut self, wire: WireId, listener: Listener, seat: usize) {
        let machine = &self.machines[seat];
        let answers_peers = machine.starting.as_ref().is_some_and(|it| it.answers_peers());
        let listens = machine.process.is_some() || answers_peers && listener == Listener::Peer;
        if !listens || self.troubled && self.chance.per_mille(self.refused_per_mille) {
            self.disturb(if listens { Cause::Link } else { Cause::Down }, seat);
            return self.wires.answer_knock(wire, None);
        }
        self.wires.answer_knock(wire, Some(Owner::Member(seat, machine.incarnation)));
        self.news.push_back(News::Accepted(seat, wire));
        self.touch(seat, machine.incarnation, |process, _| {
            process.knock(wire, listener, "10.0.0.9:1".into(), Security::Plain);
        });
    }

    /// Connects a client to a running member, without any latency.
    pub(crate) fn connect_directly(
        &mut self,
        seat: usize,
        remote: String,
        security: Security,
    ) -> WireId {
        let incarnation = self.machines[seat].incarnation;
        let wire =
            self.wires.open_direct(seat, [Owner::Client(0), Owner::Member(seat, incarnation)]);
        self.touch(seat, incarnation, |process, _| {
            process.knock(wire, Listener::Client, remote, security);
        });
        wire
    }

    /// Gives a host its inputs. Returns false if the planned turn is stale, or the process is paused or
    /// down.
    pub(super) fn begin_turn(
        &mut self,
        seat: usize,
        incarnation: u64,
        planned: u64,
    ) -> Result<bool, Violation> {
        let machine = &mut self.machines[seat];
        let Some(process) = &mut machine.process else { return Ok(false) };
        if machine.incarnation != incarnation || process.turn.take_if(|it| *it == planned).is_none()
        {
            return Ok(false);
        }
        if process.handicap.paused > self.now {
            self.meet(Hazard::Pause);
            self.wake(seat, self.now);
            return Ok(false);
        }
        self.in_turn(seat, |turn| turn.gather())?;
        if let Some(timeline) = &mut self.trace.timeline
            && let Some(Process { host, .. }) = &self.machines[seat].process
        {
            timeline.copy(self.now, seat, host.replica().id(), host.story());
        }
        self.observe(seat).map(|()| true)
    }

    /// Performs a turn's actions in order. The process may die between any two of them.
    pub(super) fn end_turn(&mut self, seat: usize) -> Verdict {
        let dies_after =
            self.machines[seat].process.as_mut().and_then(|it| it.handicap.dies_after.take());
        let mut performed = 0;
        while dies_after != Some(performed)
            && let Some(process) = &mut self.machines[seat].process
            && let Some(action) = process.host.next_action()
        {
            self.perform(seat, action)?;
            performed += 1;
        }
        Rule::Bounded.require(performed < ACTIONS_MAX, || {
            format!("m{seat} asks for {performed} actions in a turn")
        })?;
        let machine = &self.machines[seat];
        let Some(process) = &machine.process else { return Ok(()) };
        if dies_after.is_some() {
            self.crash(seat, Crash::Process);
            self.start_within(seat, 3_000);
            return Ok(());
        }
        if self.chance.per_mille(machine.flags.checks_per_mille) {
            process.host.check();
        }
        self.wake(seat, self.work_due(seat).max(self.now + TURN));
        Ok(())
    }

    /// When a process next has something to do without new input. That may be in the past.
    pub(crate) fn work_due(&self, seat: usize) -> u64 {
        let machine = &self.machines[seat];
        match &machine.process {
            None => u64::MAX,
            Some(process) if process.has_more() => self.now,
            Some(process) => {
                let due = machine.clock.time_of(process.host.deadline());
                process.linger_ends().map_or(due, |ends| ends.min(due))
            }
        }
    }

    fn in_turn(&mut self, seat: usize, part: impl FnOnce(&mut Turn<'_>) -> Verdict) -> Verdict {
        let machine = &mut self.machines[seat];
        let now = machine.clock.read(self.now);
        let Some(process) = &mut machine.process else { return Ok(()) };
        let (wires, chance, trace) = (&mut self.wires, &mut self.chance, &mut self.trace);
        part(&mut Turn { seat, time: self.now, now, process, wires, chance, trace })
    }

    fn perform(&mut self, seat: usize, action: Action) -> Verdict {
        let incarnation = self.machines[seat].incarnation;
        match action {
            Action::Write(_) | Action::Pause(..) | Action::Close { .. } => {
                self.in_turn(seat, |turn| turn.perform(&action))?;
            }
            Action::Connect(connection, url) => self.dial(seat, connection, &url)?,
            Action::Disk(lane, ticket, operations) => {
                if self.machines[seat].disk.condition.full {
                    self.meet(Hazard::FullDisk);
                }
                disks::submit(self, seat, (lane, ticket, operations));
            }
            Action::Read(id, read) => {
                self.trace.read(read);
                let (low, high) = self.swarm.disk_latency;
                let done = self.now + nanos(self.chance.time(low, high));
                self.queue.push(done, Event::ReadDone(seat, incarnation, id, read));
            }
            Action::Job(id, job) => self.begin_job(seat, id, job),
            Action::Notice(notice) => processes::on_notice(self, seat, notice)?,
            Action::Log(level, line) => self.on_log_line(seat, level, line)?,
            Action::Event(event) => self.on_log_line(seat, event.level, event.to_string())?,
            Action::Measure => self.tell(seat, incarnation, Input::Measured(Box::default())),
            Action::Stop(reason) => self.on_stop(seat, reason)?,
            Action::LogLevel(_) | Action::Trace(_) | Action::Ready => {}
        }
        Ok(())
    }

    fn begin_job(&mut self, seat: usize, id: JobId, job: Job) {
        let incarnation = self.machines[seat].incarnation;
        let result = match job {
            // Secrets must not repeat: a new cluster derives from one the history ID that distinguishes it
            // from other clusters.
            Job::Secret(length) => JobResult::Secret(
                (0..length).map(|_| self.chance.bits().to_le_bytes()[0]).collect(),
            ),
            Job::Backup(task) => return self.begin_backup(seat, id, task),
            job if (self.machines[seat].flags.delegates)(&job) => {
                return self.news.push_back(News::Job(seat, incarnation, id, Box::new(job)));
            }
            job => job.simulated(),
        };
        self.tell(seat, incarnation, Input::Job(id, result));
    }

    fn on_log_line(&mut self, seat: usize, level: Level, line: String) -> Verdict {
        self.trace.record(self.now, &Traffic::Logged { seat, line: &line });
        self.check_log_line(seat, level, &line)?;
        self.news.push_back(News::Logged(seat, line));
        Ok(())
    }

    fn on_stop(&mut self, seat: usize, reason: StopReason) -> Verdict {
        self.write_last_records(seat, reason == StopReason::Removed);
        match reason {
            StopReason::ImportTooLate => {
                let text = format!("the cluster of m{seat} has accepted a write before its import");
                Err(Rule::OneWriter.broken(&text))
            }
            // These exits are legitimate if two data directories have had the same member ID. The simulator
            // cannot rule that out if it does not know which cluster the machine belongs to (`history` is
            // `None`).
            StopReason::Superseded | StopReason::Overruled(_)
                if self.machines[seat].history.is_none() =>
            {
                self.trace.record(self.now, &Step::Stopped { seat, reason });
                self.crash(seat, Crash::Process);
                Ok(())
            }
            _ => processes::on_stop(self, seat, reason),
        }
    }

    fn dial(&mut self, seat: usize, connection: ConnectionId, url: &str) -> Verdict {
        let address = address_of(url).filter(|(to, _)| *to < self.machines.len());
        let (to, listener) = address.ok_or_else(|| Violation(format!("m{seat} calls {url}")))?;
        let machine = &mut self.machines[seat];
        let from = (seat, Owner::Member(seat, machine.incarnation));
        let wire = self.wires.dial(from, (to, Owner::Member(to, 0)), listener);
        self.trace.record(self.now, &Traffic::Dialed { seat, wire, to });
        machine.process.iter_mut().for_each(|process| process.dials(wire, connection));
        Ok(())
    }
}
