//! Performs the members' effects: disk operations, messages to peers, and responses to clients.

use std::rc::Rc;

use quorra_core::disk::Lane;
use quorra_core::raft::{Notice, RoleName};
use quorra_core::replica::{Effect, Effects, Input, Job, Reply, Request, RequestId, Response};
use quorra_core::store::v2::{Action, Assembly, Event as Told, Progress};

use super::event::Event;
use super::{CoreWorld, Waiting};
use crate::chance::nanos;
use crate::check::{Rule, Verdict, Violation, require};
use crate::disk::Crash;
use crate::world::{World, disks, processes};

/// The delay before a failed probe (a write that tests whether a member serves) is retried, in nanoseconds.
const PROBE_INTERVAL: u64 = 100_000_000;
/// A turn (event-loop iteration) with this many effects counts as unbounded work.
const EFFECTS_MAX: usize = 20_000;

impl CoreWorld {
    /// Performs a turn's effects in order. With `dies_after`, the process crashes after at most that many.
    pub(super) fn perform(
        &mut self,
        seat: usize,
        mut effects: Effects,
        dies_after: Option<usize>,
    ) -> Verdict {
        let mut performed = 0;
        while let Some(effect) = effects.pop() {
            if dies_after == Some(performed) {
                break;
            }
            self.perform_one(seat, effect)?;
            if self.members[seat].process.is_none() {
                return Ok(());
            }
            performed += 1;
        }
        if dies_after.is_some() {
            self.crash(seat, Crash::Process);
            self.start_within(seat, 3_000);
        }
        Rule::Bounded.require(performed < EFFECTS_MAX, || {
            format!("m{seat} wants {performed} things in a turn")
        })
    }

    pub(super) fn perform_one(&mut self, seat: usize, effect: Effect) -> Verdict {
        let incarnation = self.members[seat].incarnation;
        if let Some(timeline) = &mut self.trace.timeline
            && let Some(replica) = self.members[seat].replica()
        {
            timeline.effect(self.now, seat, replica, &effect);
        }
        if let Some(process) = &mut self.members[seat].process {
            process.steps.on_effect(&process.replica, &effect)?;
        }
        match effect {
            Effect::Disk(lane, ticket, ops) => {
                let member = &mut self.members[seat];
                if lane == Lane::Log {
                    let votes = member.process.as_ref().is_some_and(|process| process.votes);
                    member.note_vote(&ops, votes);
                }
                disks::submit(self, seat, (lane, ticket, ops));
            }
            Effect::Read(id, read) => {
                // If an ID were reused, the result of an abandoned read could be mistaken for that of a later
                // one.
                let process = self.members[seat].process.as_mut();
                let is_new = process.is_none_or(|process| process.reads.insert(id.0));
                Rule::Protocol.require(is_new, || format!("m{seat} uses {id:?} twice"))?;
                self.trace.read(read);
                let (low, high) = self.swarm.disk_latency;
                let done = self.now + nanos(self.chance.time(low, high));
                self.queue.push(done, Event::ReadDone(seat, incarnation, id, read));
            }
            Effect::Send(to, message) => self.send(seat, to, message)?,
            Effect::Reply(id, reply) => self.on_reply(seat, id, reply)?,
            Effect::Job(id, Job::Backup(task)) => self.begin_backup(seat, id, task),
            Effect::Job(id, job) => {
                let result = job.simulated();
                self.tell(seat, incarnation, |inbox| &mut inbox.disk, Input::Job(id, result));
            }
            Effect::Members => self.on_change_applied(seat),
            Effect::Notice(notice) => {
                processes::on_notice(self, seat, notice)?;
                match notice {
                    Notice::Role { role: RoleName::Leader, .. } => self.on_coronation(seat),
                    Notice::TimeForgotten => {
                        let process = self.members[seat].process.as_ref();
                        let knows = process.is_some_and(|process| process.knows_time);
                        require(!knows, || format!("m{seat} was told the time, and forgets it"))?;
                    }
                    _ => {}
                }
            }
            Effect::Stop(reason) => processes::on_stop(self, seat, reason)?,
        }
        Ok(())
    }

    pub(super) fn on_reply(&mut self, seat: usize, id: RequestId, reply: Reply) -> Verdict {
        let Some((asked, _, waiting)) = self.waiting.remove(&id) else {
            return Err(Violation(format!("m{seat} replies to {id:?}, which nobody waits for")));
        };
        assert_eq!(asked, seat, "requests are named once in a world");
        let reply = self.read_whole(seat, id, reply);
        self.check_limit(seat, id, &reply)?;
        if let (Ok(_), Waiting::Client { operation, .. }) = (&reply.outcome, &waiting)
            && let Request::Read(_) = self.history.operations()[*operation].request.asked()
            && let Some(replica) = self.members[seat].replica()
        {
            self.shared.check_joined(seat, replica)?;
        }
        let shown =
            matches!(reply.outcome, Ok(Response::V2(_) | Response::V3(_))).then_some(reply.header);
        match waiting {
            Waiting::Nemesis => {}
            Waiting::Witness { operation } => self.end_operation(operation, reply)?,
            Waiting::Client { client, operation } => {
                self.end_operation(operation, reply)?;
                self.rest(client);
            }
            Waiting::Probe { operation } => {
                if reply.outcome.is_err() {
                    self.queue.push(self.now + PROBE_INTERVAL, Event::Probe(seat));
                }
                self.end_operation(operation, reply)?;
            }
        }
        let Some(header) = shown else { return Ok(()) };
        self.consensus.tells(self.members[seat].id(), header.revision, header.v2_index)?;
        self.check_shown(seat)
    }

    /// Assembles a streamed v2 listing into one response. The listing must show the state at the time of the
    /// reply, without entries that were applied later in the same turn.
    fn read_whole(&mut self, seat: usize, id: RequestId, reply: Reply) -> Reply {
        let (index, Ok(Response::V2Listing(listing))) = (reply.header.v2_index, &reply.outcome)
        else {
            return reply;
        };
        let member = &self.members[seat];
        let replica = member.replica().expect("who replies runs");
        let (mut listing, mut assembly) = (listing.clone(), Assembly::default());
        while replica.state().v2().list(&mut listing, 3, &mut assembly) == Progress::Paused {}
        let node = assembly.finish().expect("little is changed in a turn, so none is given up");
        let (action, at) = (Action::Get, None);
        let event =
            Told { action, node, previous: None, index, at, created: false, refresh: false };
        self.tell(seat, member.incarnation, |inbox| &mut inbox.clients, Input::Cancel(id));
        Reply { outcome: Ok(Response::V2(Ok(Rc::new(event)))), ..reply }
    }
}
