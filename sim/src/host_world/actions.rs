//! What hosts want done: calls to peers, disk work, their own end.

use quorra_net::host::{Action, ConnectionId, Input, Level, Listener, Machine};

use super::HostWorld;
use super::event::Event;
use super::step::Traffic;
use super::wires::Owner;
use crate::chance::nanos;
use crate::check::{Rule, Verdict, Violation};
use crate::disk::Crash;
use crate::world::{World, disks, processes};

/// More actions than this from one turn are work without bound.
const ACTIONS_MAX: usize = 20_000;

impl HostWorld {
    /// Carries out a turn's actions in order; the process may die before it is through.
    pub(super) fn perform(&mut self, seat: usize, dies_after: Option<usize>) -> Verdict {
        let mut performed = 0;
        while dies_after != Some(performed)
            && let Some(process) = &mut self.members[seat].process
            && let Some(action) = process.host.next_action()
        {
            self.turn(seat, |turn| turn.perform(&action))?;
            self.perform_one(seat, action)?;
            performed += 1;
        }
        if dies_after.is_some() && self.members[seat].process.is_some() {
            self.crash(seat, Crash::Process);
            self.start_within(seat, 3_000);
        }
        Rule::Bounded.require(performed < ACTIONS_MAX, || {
            format!("m{seat} wants {performed} things in a turn")
        })
    }

    fn perform_one(&mut self, seat: usize, action: Action) -> Verdict {
        let incarnation = self.members[seat].incarnation;
        match action {
            Action::Connect(connection, url) => self.dial(seat, connection, &url)?,
            Action::Disk(lane, ticket, ops) => disks::submit(self, seat, (lane, ticket, ops)),
            Action::Read(id, read) => {
                self.trace.read(read);
                let (low, high) = self.swarm.disk_latency;
                let done = self.now + nanos(self.chance.time(low, high));
                self.queue.push(done, Event::ReadDone(seat, incarnation, id, read));
            }
            Action::Job(id, job) => {
                self.tell(seat, incarnation, Input::Job(id, job.simulated()));
            }
            Action::Notice(notice) => processes::on_notice(self, seat, notice)?,
            Action::Log(level, line) => self.on_log_line(seat, level, &line)?,
            Action::Event(event) => self.on_log_line(seat, event.level, &event.to_string())?,
            Action::Measure => self.tell(seat, incarnation, Input::Measured(Box::default())),
            Action::LogLevel(_) | Action::Trace(_) => {}
            Action::Stop(reason) => processes::on_stop(self, seat, reason)?,
            Action::Write(_) | Action::Pause(..) | Action::Close { .. } | Action::Ready => {}
        }
        Ok(())
    }

    fn on_log_line(&mut self, seat: usize, level: Level, line: &str) -> Verdict {
        self.trace.record(self.now, &Traffic::Logged { seat, line });
        self.check_log_line(seat, level, line)
    }

    fn dial(&mut self, seat: usize, connection: ConnectionId, url: &str) -> Verdict {
        let to = self.members.iter().position(|member| member.identity.peer_urls[0] == url);
        let Some(to) = to else { return Err(Violation(format!("m{seat} calls {url}"))) };
        let member = &mut self.members[seat];
        let owner = Owner::Member(seat, member.incarnation);
        let listener = (to, Owner::Member(to, 0));
        let wire = self.wires.dial((seat, owner), listener, Listener::Peer);
        self.trace.record(self.now, &Traffic::Dialed { seat, wire, to });
        if let Some(process) = &mut member.process {
            process.dials(wire, connection);
        }
        Ok(())
    }
}
