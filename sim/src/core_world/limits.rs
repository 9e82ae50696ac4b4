//! The quota and the memory limit: writes that must be rejected, and the operator who frees space.

use quorra_core::replica::{Input, Reply, Request, RequestId, Response};
use quorra_core::store::command::Body;
use quorra_core::store::v3::Write;

use super::member::Process;
use super::{CoreWorld, Waiting};
use crate::check::{Rule, Verdict};
use crate::coverage::Rare;
use crate::history::Outcome;
use crate::remedy;
use crate::world::World;

impl Process {
    /// Inspects an input before the replica gets it. Returns the request ID if the input is a put that must
    /// be rejected, because the member is at its quota or memory limit.
    pub(super) fn dooms(&mut self, input: &Input, quota_bytes: Option<u64>) -> Option<RequestId> {
        match input {
            Input::Memory { is_short } => self.is_short = *is_short,
            Input::Request(id, Request::Write(Body::V3(Write::Put(_)))) => {
                let is_full = quota_bytes.is_some_and(|it| self.replica.state().v3().bytes() >= it);
                let is_serving = self.replica.has_caught_up() && self.replica.member().is_some();
                return (is_serving && (is_full || self.is_short)).then_some(*id);
            }
            _ => {}
        }
        None
    }
}

impl CoreWorld {
    pub(super) fn check_limit(&mut self, seat: usize, id: RequestId, reply: &Reply) -> Verdict {
        let is_accepted = matches!(reply.outcome, Ok(Response::V3(Ok(_))));
        Rule::Limit.require(!(self.doomed.remove(&id) && is_accepted), || {
            format!("m{seat} accepts a put that arrived while it was at its limit")
        })
    }

    /// The operator's next request to free space or disarm an alarm, and the member to send it to.
    pub(super) fn next_remedy(&self) -> Option<(usize, Request)> {
        let leader = self.leader()?;
        let step =
            remedy::next_step(self.members[leader].replica()?, self.swarm.knobs.quota_bytes)?;
        Some((leader, step))
    }

    /// Sends the operator's next request to free space. While faults are injected, the operator is slow, so
    /// that stores stay full for a while.
    pub(super) fn free_space(&mut self) {
        let is_open = |at: usize| matches!(self.history.operations()[at].outcome, Outcome::Open);
        let Some((leader, step)) = self.next_remedy() else { return };
        if self.remedy.is_some_and(is_open) || self.troubled && !self.chance.per_mille(40) {
            return;
        }
        if matches!(step, Request::Write(Body::Alarm(_))) {
            self.trace.sometimes(Rare::QuotaFreed);
        }
        self.remedy = Some(self.operate(leader, step, |operation| Waiting::Witness { operation }));
    }
}
