//! The end of a turn (one event-loop iteration): submits new entries, applies committed ones, and answers
//! reads and watches.

use alloc::vec::Vec;

use super::{Effect, Effects, Failure, Replica, Reply, StopReason, clients, importer};
use crate::limits;

impl Replica {
    /// Ends a turn: submits the batched proposals and reads, and applies committed entries.
    pub(super) fn on_flush(&mut self, effects: &mut Effects) {
        self.load_snapshot(effects);
        if self.stopped {
            return;
        }
        self.log_key(effects);
        self.propose_parked(effects);
        self.send_lease_questions(effects);
        if self.reads.has_gathered()
            && self.raft.leader().is_some()
            && let Some(context) = self.reads.begin_round()
        {
            self.raft.read_index(context);
        }
        let own = (self.machine.state(), self.machine.applied());
        let raft = (&mut self.raft, &mut self.out);
        self.storage.complete_inbound(self.now.monotonic, own, raft, effects);
        self.submit(effects);
        self.drain_raft(effects);
        self.apply(effects);
        self.proposals.writes.reclaim(self.machine.applied().term);
        self.log_key(effects);
        self.propose_parked(effects);
        self.reply_to_dropped_writes(effects);
        self.advance_upgrade(effects);
        self.keep_leases(effects);
        let leads_in = self.leads_in();
        self.advance_import(leads_in, effects);
        self.advance_backups(effects);
        self.submit(effects);
        self.drain_raft(effects);
        if self.reads.len() > 0 && !self.is_fenced() {
            let last = self.raft.last();
            self.answer_reads(effects);
            // Writes that waited for a read-index round to authenticate their client may have been proposed
            // just now.
            if self.raft.last() != last {
                self.submit(effects);
                self.drain_raft(effects);
            }
        }
        if self.source_reads.len() > 0 {
            self.advance_source_reads(effects);
            self.submit(effects);
            self.drain_raft(effects);
        }
        self.deliver_watches(effects);
        let (now, applied) = (self.now.monotonic, self.machine.applied());
        self.machine.state_mut().v3_mut().revoke_pins(now);
        self.machine.state_mut().v3_mut().clear_read_cache();
        self.storage.note_clock_lag(self.clock.lag(self.now));
        self.storage.advance(now, &self.raft, applied, self.machine.state_mut(), effects);
        if let Some(index) = self.storage.overruled() {
            self.stop(StopReason::Overruled(index), effects);
        }
    }

    fn propose_parked(&mut self, effects: &mut Effects) {
        if self.proposals.have_waiting(self.now.monotonic, &self.raft) {
            let (proposals, mut way) = self.way(effects);
            for (request, failure) in proposals.retry(&mut way) {
                self.reply(request, Err(failure), effects);
            }
        }
    }

    /// Serves the reads whose read index is applied, up to the turn's budget of keys.
    fn answer_reads(&mut self, effects: &mut Effects) {
        let mut reads = self.reads.release(self.machine.readable_index()).into_iter();
        let until = self.machine.state().v3().visited() + limits::READ_KEYS_PER_TURN;
        while self.machine.state().v3().visited() < until
            && let Some(read) = reads.next()
        {
            self.answer_read(read, effects);
        }
        self.reads.put_back(reads);
        self.answer_renewals(effects);
    }

    /// Queues Raft's batch for writing to the WAL.
    fn submit(&mut self, effects: &mut Effects) {
        if let Some(batch) = self.raft.flush(self.now.monotonic, &mut self.out) {
            let ticket = self.storage.submit(batch, effects);
            self.raft.submitted(ticket);
        }
    }

    fn apply(&mut self, effects: &mut Effects) {
        let mut settled = Vec::new();
        let applied = self.machine.apply(
            self.now.monotonic,
            &mut self.raft,
            &mut self.proposals.writes,
            &mut settled,
        );
        for session in self.machine.take_sessions() {
            self.sessions.change(self.now.monotonic, session);
        }
        let header = self.header();
        for (request, outcome) in settled {
            match &mut self.importer {
                Some(importer) if request == importer::HASH_REQUEST => importer.on_hash(outcome),
                _ => effects.push(Effect::Reply(request, Reply { header, outcome })),
            }
        }
        self.tell_no_space(effects);
        match applied {
            Ok(false) => {}
            Ok(true) => {
                effects.push(Effect::Members);
                if self.machine.state().membership().removed.contains(&self.member) {
                    self.raft.removed();
                }
            }
            Err(index) => self.stop(StopReason::UnknownCommand(index), effects),
        }
        if self.proposals.writes.has_applied() && self.life.take().is_some() {
            self.raft.has_everything();
            self.storage.forget_origin();
        }
        self.advance_repair(effects);
        self.advance_joining(effects);
        if self.early.len() > 0 && self.shows_state() {
            for read in self.early.release() {
                self.answer_read(read, effects);
            }
        }
    }

    fn deliver_watches(&mut self, effects: &mut Effects) {
        // An import of an etcd cluster's data replaces the store, so watches opened before it would never get
        // another event.
        if self.is_importing() {
            for id in self.watches.end_streams(self.machine.state_mut()) {
                self.reply(id, Err(Failure::Importing), effects);
            }
        }
        let header = self.header();
        let is_fenced = self.is_fenced();
        let mut tell = |id, response| {
            effects.push(Effect::Reply(id, Reply { header, outcome: Ok(response) }));
        };
        self.watches.deliver(self.machine.state_mut(), &mut tell);
        if !is_fenced && self.watches.review(self.machine.state_mut(), &mut tell) {
            clients::watches::tell_hits(self.machine.state_mut(), &mut tell);
        }
    }
}
