//! Simulated clients. Each sends one request at a time to some member, and the history records the response.

use quorra_core::replica::{Input, Reply, Request, RequestId};

use super::event::Event;
use super::{CoreWorld, Waiting};
use crate::chance::nanos;
use crate::check::Verdict;
use crate::check::refusals::Failed;
use crate::disturbances::Cause;
use crate::history::Outcome;
use crate::world::{Step, World};

/// The cost of a run grows with the square of its calls. So on average, all clients together make at most
/// one call in this many nanoseconds.
const CALL_INTERVAL: u64 = 10_000_000;
const BURST: u64 = 25;

/// A client that usually stays with one member while that member runs.
#[derive(Debug, Default)]
pub(super) struct Client {
    seat: Option<usize>,
}

impl CoreWorld {
    /// Schedules the client's next request after a random think time.
    pub(super) fn rest(&mut self, client: usize) {
        let think = self.chance.between(0, nanos(self.swarm.think_max));
        let paced = (self.history.operations().len() as u64).saturating_sub(BURST);
        // The rate limit releases `BURST` calls at a time. Evenly spaced calls would rarely overlap.
        let due = paced.next_multiple_of(BURST) * CALL_INTERVAL;
        self.queue.push(self.now.max(due) + think, Event::Client(client));
    }

    pub(super) fn on_client(&mut self, client: usize) {
        if !self.troubled {
            return;
        }
        let running = self.running();
        if running.is_empty() {
            self.rest(client);
            return;
        }
        let stays = self.clients[client].seat.filter(|seat| running.contains(seat));
        let moves = self.chance.per_mille(100);
        let seat = match stays {
            Some(seat) if !moves => seat,
            _ => self.chance.pick(&running),
        };
        self.clients[client].seat = Some(seat);
        let shown = self.members[seat].replica().map_or(0, |replica| replica.state().revision());
        let drawn = self.workload.draw(shown);
        let request = match &mut self.callers {
            Some(callers) => callers.speak(drawn),
            None => drawn,
        };
        self.operate(seat, request, |operation| Waiting::Client { client, operation });
    }

    /// Sends a request to a member, and records it in the history.
    pub(super) fn operate(
        &mut self,
        seat: usize,
        request: Request,
        waiting: impl FnOnce(usize) -> Waiting,
    ) -> usize {
        let operation = self.history.begin(seat, self.now, request.clone());
        let call = self.history.operations()[operation].call;
        self.trace.record(self.now, &Step::Asked { seat, call, request: &request });
        self.ask(seat, request, waiting(operation));
        operation
    }

    /// Sends a request to a member without recording it in the history.
    pub(super) fn ask(&mut self, seat: usize, request: Request, waiting: Waiting) {
        if matches!(request, Request::TransferLeadership(_)) {
            self.disturb(Cause::Transfer, seat);
        }
        self.next_request += 1;
        let id = RequestId(self.next_request);
        let incarnation = self.members[seat].incarnation;
        self.waiting.insert(id, (seat, self.now, waiting));
        let input = Input::Request(id, request);
        self.tell(seat, incarnation, |inbox| &mut inbox.clients, input);
    }

    pub(super) fn end_operation(&mut self, operation: usize, reply: Reply) -> Verdict {
        let outcome = match reply.outcome {
            Ok(response) => Outcome::Answered(reply.header, Box::new(response)),
            Err(failure) => Outcome::Refused(failure),
        };
        let call = self.history.operations()[operation].call;
        self.trace.record(self.now, &Step::Told { call, outcome: &outcome });
        self.history.end(operation, self.now, outcome);
        Failed::of(&self.history.operations()[operation]).map_or(Ok(()), |it| it.check(self))
    }

    /// Marks the pending requests of a member that has exited as lost.
    pub(super) fn lose_requests(&mut self, seat: usize) {
        let lost: Vec<RequestId> =
            self.waiting.iter().filter(|(_, entry)| entry.0 == seat).map(|(id, _)| *id).collect();
        for id in lost {
            match self.waiting.remove(&id) {
                Some((_, _, Waiting::Client { client, operation })) => {
                    self.history.end(operation, self.now, Outcome::Lost);
                    self.rest(client);
                }
                Some((_, _, Waiting::Probe { operation } | Waiting::Witness { operation })) => {
                    self.history.end(operation, self.now, Outcome::Lost);
                }
                Some((_, _, Waiting::Nemesis)) | None => {}
            }
        }
    }
}
