//! Handles Raft's output after each input: messages, disk reads, snapshots, and notices for the operator.

use alloc::vec::Vec;

use super::snapshots::inbound::Taken;
use super::{Effect, Effects, Message, Replica, Response};
use crate::identity::MemberId;
use crate::raft::{self, Notice, RoleName};

impl Replica {
    /// Processes Raft's output until none is left.
    pub(super) fn drain_raft(&mut self, effects: &mut Effects) {
        if wants_nothing(&self.out) {
            return;
        }
        let mut out = core::mem::take(&mut self.out);
        for (to, message) in out.messages.drain(..) {
            if message.is_of_election()
                && let Some(incarnation) = self.machine.state().published_in(to)
            {
                effects.push(Effect::Send(to, Message::Published(incarnation)));
            }
            self.announce_import(to, effects);
            effects.push(Effect::Send(to, Message::Raft(message)));
        }
        for ready in out.reads.drain(..) {
            self.reads.on_ready(ready);
        }
        for notice in out.notices.drain(..) {
            self.on_notice(notice, effects);
        }
        for wanted in out.disk_reads.drain(..) {
            self.storage.read_log(wanted, &mut self.raft, &mut self.out, effects);
        }
        for to in out.snapshots.drain(..) {
            self.storage.begin_outbound(self.now.monotonic, to, &mut self.raft);
        }
        for (from, chunk) in out.chunks.drain(..) {
            if self.storage.outvoted.is_at_limit(&self.raft) {
                // This member must save its diverged state before replacing it, but has too many saved
                // states. Ignore the chunk: without a response, the leader resends only a few chunks per
                // timeout.
                continue;
            }
            let snapshot = chunk.snapshot;
            let (now, revision) = (self.now.monotonic, self.state().revision());
            let answer = match self.storage.on_chunk(now, (from, chunk), revision, effects) {
                Taken::Whole => continue,
                Taken::Not(written) => Some(written),
                Taken::Unusable => None,
            };
            self.raft.chunk_received(from, snapshot, answer, &mut self.out);
        }
        for answer in out.chunk_answers.drain(..) {
            self.storage.on_chunk_answer(self.now.monotonic, answer, &mut self.raft);
        }
        if wants_nothing(&self.out) {
            self.out = out;
        } else {
            self.drain_raft(effects);
        }
    }

    fn on_notice(&mut self, notice: Notice, effects: &mut Effects) {
        match notice {
            Notice::Overruled { index, .. } => {
                let is_repeated = self.storage.is_overruled();
                self.storage.on_overruled(index, &self.raft);
                if is_repeated {
                    return;
                }
            }
            Notice::Leader { leader: Some(leader), .. } => {
                self.leader_changed_at = Some(self.now.monotonic);
                self.farewells.led();
                self.proposals.writes.outbox.reopen();
                self.leases.ask_again();
                let is_done = |(_, target, _): &mut (_, MemberId, _)| *target == leader;
                let done: Vec<_> = self.handovers.extract_if(.., is_done).collect();
                for (request, ..) in done {
                    self.reply(request, Ok(Response::Done), effects);
                }
            }
            Notice::Role { role: RoleName::Leader, .. } => {
                self.reports.hurry();
                if !self.clock.lead(self.now) {
                    effects.push(Effect::Notice(Notice::TimeForgotten));
                }
            }
            Notice::Role { .. } => self.storage.stop_sending(),
            _ => {}
        }
        effects.push(Effect::Notice(notice));
    }
}

fn wants_nothing(out: &raft::Output) -> bool {
    out.messages.is_empty()
        && out.reads.is_empty()
        && out.notices.is_empty()
        && out.disk_reads.is_empty()
        && out.snapshots.is_empty()
        && out.chunks.is_empty()
        && out.chunk_answers.is_empty()
}
