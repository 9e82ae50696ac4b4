//! Processes: started from what a disk holds, taking the reactor's turns, and ended between any two
//! actions.

use quorra_core::identity::Incarnation;
use quorra_core::peer_key::PeerKey;
use quorra_net::host::{AuditLevel, Host, Machine, Options, Ui, V3Options};

use super::driver::{Process, Turn};
use super::event::Event;
use super::wires::Owner;
use super::{HostWorld, TURN};
use crate::check::{Verdict, Violation};
use crate::core_world::member::Standing;
use crate::disk::Crash;
use crate::faults::Knobs;
use crate::options::Plant;
use crate::tenants::Tenants;
use crate::world::processes;

impl HostWorld {
    /// Starts a member from what its disk holds.
    pub(super) fn start_process(&mut self, seat: usize) -> Verdict {
        let member = &mut self.members[seat];
        if member.process.is_some() || member.held_down || member.standing != Standing::Member {
            return Ok(());
        }
        self.wires.power(seat, true);
        member.incarnation += 1;
        let forgets_early = self.plant == Some(Plant::ShortHistory);
        let signs_tokens = self.tenants.as_ref().is_some_and(Tenants::have_signed_tokens);
        let recovered = processes::recover(self, seat, |options| {
            options.v2_history_events -= usize::from(forgets_early);
            options.token_ttl.take_if(|_| signs_tokens);
        });
        let Some(replica) = recovered? else { return Ok(()) };
        let member = &mut self.members[seat];
        member.recovered = replica.raft().last().index;
        let options = host_options(seat, member.incarnation, &self.swarm.knobs);
        let mut host = Host::new(options, *replica, member.clock.read(self.now));
        if self.swarm.knobs.has_peer_secret {
            host = host.with_peer_key(PeerKey::of_text(b"shared by all members"));
        }
        if let Some(queue) = self.audit.queue(seat) {
            host = host.with_audit(AuditLevel::All, queue);
        }
        member.process = Some(Process::new(host));
        processes::observe(self, seat)?;
        self.wake(seat, self.now);
        Ok(())
    }

    /// Ends a member's process. Its system closes its connections; without power nobody does.
    pub(super) fn end_process(&mut self, seat: usize, how: Crash) {
        let member = &mut self.members[seat];
        member.voters = member.voters();
        if member.process.take().is_none() && how == Crash::Process {
            return;
        }
        let owner = Owner::Member(seat, member.incarnation);
        processes::crashed(self, seat, how);
        match how {
            Crash::Process => {
                for (wire, side) in self.wires.of(owner) {
                    self.wires.close(wire, side);
                }
            }
            Crash::Power => self.wires.power(seat, false),
        }
    }

    /// Sees to it that a member takes a turn at that time or earlier.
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
        let dies_after = process.handicap.dies_after.take();
        self.turn(seat, |turn| turn.gather())?;
        if let Some(timeline) = &mut self.trace.timeline
            && let Some(Process { host, .. }) = &self.members[seat].process
        {
            timeline.copy(self.now, seat, host.replica().id(), host.story());
        }
        self.perform(seat, dies_after)?;
        if self.chance.per_mille(100)
            && let Some(process) = &self.members[seat].process
        {
            process.host.check();
        }
        processes::observe(self, seat)?;
        self.wake_again(seat);
        Ok(())
    }

    /// Lets a process do a part of its turn.
    pub(super) fn turn<T>(
        &mut self,
        seat: usize,
        part: impl FnOnce(&mut Turn<'_>) -> Result<T, Violation>,
    ) -> Result<Option<T>, Violation> {
        let member = &mut self.members[seat];
        let now = member.clock.read(self.now);
        let Some(process) = &mut member.process else { return Ok(None) };
        let (wires, chance, trace) = (&mut self.wires, &mut self.chance, &mut self.trace);
        part(&mut Turn { seat, time: self.now, now, process, wires, chance, trace }).map(Some)
    }

    pub(super) fn wake_again(&mut self, seat: usize) {
        let member = &self.members[seat];
        let Some(process) = &member.process else { return };
        let due = member.clock.time_of(process.host.deadline());
        let due = process.linger_ends().map_or(due, |ends| ends.min(due));
        let due = if process.has_more() { self.now } else { due };
        self.wake(seat, due.max(self.now + TURN));
    }
}

/// The flags of one start.
pub(crate) fn host_options(seat: usize, incarnation: u64, knobs: &Knobs) -> Options {
    Options {
        name: format!("infra{seat}"),
        client_urls: vec![format!("http://10.0.0.{seat}:2379")],
        v2: true,
        discovery_service: false,
        request_bytes_max: 64 << 10,
        cors: Vec::new(),
        host_whitelist: Vec::new(),
        incarnation: Incarnation(incarnation),
        connections_max: 1_000,
        command_line: Vec::new(),
        file_descriptor_limit: 1_024,
        v3: V3Options { progress_interval: knobs.election_timeout * 3, ..V3Options::default() },
        ui: Ui::Read,
        extensive_metrics: false,
        sets_local_address: false,
        exposed_at: None,
        quota_bytes: knobs.quota_bytes,
    }
}
