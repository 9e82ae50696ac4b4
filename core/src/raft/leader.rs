//! The member that takes proposals and replicates them (Raft paper, 5.3, 5.4).
//!
//! The leader sends appends in parallel with its own WAL write, but counts itself toward the quorum
//! only for durable entries. It remains the leader as long as a quorum responds within one election
//! timeout, unless its own disk stalls and another voter's does not.

mod handover;

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;

use super::log::entry_bytes;
use super::next::Next;
use super::progress::Progress;
use super::quorum;
use super::read_index::{Ask, Reads};
use super::replication::{entries_read, heartbeat, inquire, replicate};
use super::state::Common;
use super::{
    Entry, EntryKind, Index, Message, Output, Position, ReadContext, ReadReady, Refused, Term,
};
use crate::identity::MemberId;
use crate::plant::Bug;
use crate::time::Instant;
use handover::{Handover, Leaving};

/// The state of a leader.
///
/// # Invariants
/// - `progress` tracks exactly the other members of the current configuration.
/// - The entries from `first_index` on are of this term. The leader never overwrites or removes them.
#[derive(Debug)]
pub(super) struct Leader {
    progress: BTreeMap<MemberId, Progress>,
    first_index: Index,
    heartbeat_at: Instant,
    round: u64,
    reads: Reads,
    handover: Option<Handover>,
    leaving: Option<Leaving>,
    uncommitted_bytes: usize,
}

impl Leader {
    /// Becomes the leader, and appends an empty entry so that the entries of earlier terms can commit
    /// (Raft paper, 5.4.2).
    pub(super) fn start(state: &mut Common, now: Instant) -> Self {
        assert!(state.writes.holds(state.hard_state), "its own vote is durable");
        assert!(state.hard_state.vote == Some(state.id()), "a leader voted for itself");
        let last = state.log.last().index;
        let others = state.configuration.others(state.id());
        let progress = others.map(|member| (member, Progress::new(last, now))).collect();
        let mut leader = Self {
            progress,
            first_index: last.next(),
            heartbeat_at: now + state.options.heartbeat_interval,
            round: 0,
            reads: Reads::default(),
            handover: None,
            leaving: None,
            uncommitted_bytes: state.log.entries_behind(state.commit_index).map(entry_bytes).sum(),
        };
        leader.append(state, EntryKind::Empty, Bytes::new());
        leader
    }

    pub(super) fn deadline(&self) -> Instant {
        self.handover.map_or(self.heartbeat_at, |handover| handover.deadline.min(self.heartbeat_at))
    }

    /// How far a follower's log matches.
    pub(super) fn match_index(&self, member: MemberId) -> Option<Index> {
        self.progress.get(&member).map(|progress| progress.match_index)
    }

    /// The lowest match index of all followers, or `None` if there are none.
    pub(super) fn replicated(&self) -> Option<Index> {
        self.progress.values().map(|progress| progress.match_index).min()
    }

    /// Whether a follower was heard within one election timeout.
    pub(super) fn is_active(&self, state: &Common, now: Instant, member: MemberId) -> bool {
        self.progress
            .get(&member)
            .is_some_and(|progress| now.since(progress.heard_at) < state.options.election_timeout)
    }

    /// Whether `member` is a known follower that was not heard within one election timeout.
    pub(super) fn misses(&self, state: &Common, now: Instant, member: MemberId) -> bool {
        self.progress.contains_key(&member) && !self.is_active(state, now, member)
    }

    /// Handles a message as the leader. `Err` describes a protocol violation by the peer.
    pub(super) fn step(
        &mut self,
        state: &mut Common,
        now: Instant,
        from: MemberId,
        message: Message,
        out: &mut Output,
    ) -> Result<Next, &'static str> {
        if let Some(progress) = self.progress.get_mut(&from) {
            progress.heard_at = now;
        }
        match message {
            Message::Appended { match_index, .. } => {
                self.on_appended(state, from, match_index, out)?;
            }
            Message::Rejected { prev_index, hint_index, hint_term, .. } => {
                let hint = Position { term: hint_term, index: hint_index };
                self.on_rejected(state, from, prev_index, hint);
            }
            Message::HeartbeatAnswer { round, .. } => {
                return self.on_heartbeat_answer(state, from, round, out);
            }
            Message::ReadIndex { contexts, .. } => {
                self.on_read_index(state, from, contexts, out);
            }
            Message::ChunkAnswer { snapshot, received, installed, .. } => {
                out.chunk_answers.push((from, snapshot, received.filter(|_| !installed)));
                if installed {
                    self.on_appended(state, from, snapshot.index, out)?;
                }
            }
            _ => {}
        }
        Ok(Next::Stay)
    }

    /// Appends a proposal to the log, or rejects it.
    pub(super) fn propose(
        &mut self,
        state: &mut Common,
        kind: EntryKind,
        payload: Bytes,
    ) -> Result<Position, Refused> {
        if self.handover.is_some() || self.leaving.is_some() || state.fenced_at.is_some() {
            return Err(Refused::Transferring);
        }
        let is_first_applied =
            state.applied_index >= self.first_index || Bug::EarlyChange.is_planted();
        if kind == EntryKind::Configuration
            && !(is_first_applied && state.log.first_change().is_none())
        {
            // An entry of this term must commit first. Otherwise this change could compete with an
            // earlier leader's uncommitted change, and their quorums might not overlap (thesis, 4.1, as
            // corrected on raft-dev in July 2015).
            return Err(Refused::ChangePending);
        }
        let is_too_much =
            self.uncommitted_bytes + payload.len() > state.options.uncommitted_bytes_max;
        if is_too_much && self.uncommitted_bytes > 0 && kind == EntryKind::Command {
            return Err(Refused::Overloaded);
        }
        Ok(self.append(state, kind, payload))
    }

    fn append(&mut self, state: &mut Common, kind: EntryKind, payload: Bytes) -> Position {
        let (term, index) = (state.term(), state.log.last().index.next());
        assert!(index >= self.first_index, "a leader only appends");
        let entry = Entry::new(term, index, kind, payload);
        self.uncommitted_bytes += entry_bytes(&entry);
        state.log.push(entry);
        Position { term, index }
    }

    pub(super) fn tick(&mut self, state: &Common, now: Instant, out: &mut Output) -> Next {
        if self.handover.is_some_and(|handover| handover.deadline <= now) {
            self.handover = None;
        }
        if self.leaving.is_some_and(|leaving| leaving.deadline <= now) {
            return self.leave(state, out);
        }
        if state.options.check_quorum && !self.hears_quorum(state, now) {
            return Next::Resign("lost contact with the quorum");
        }
        if let Some(successor) = self.faster_voter(state, now) {
            state.order(successor, Message::TimeoutNow { term: state.term() }, out);
            return Next::Resign("a WAL write has stalled for an election timeout");
        }
        if now >= self.heartbeat_at {
            self.heartbeat_at = now.next_period(state.options.heartbeat_interval);
            self.beat(state, out);
        }
        Next::Stay
    }

    fn beat(&mut self, state: &Common, out: &mut Output) {
        self.round += 1;
        for (&member, progress) in &mut self.progress {
            if progress.beat() {
                inquire(state, member, progress, out);
            }
            heartbeat(state, member, progress, self.round, out);
        }
    }

    /// Whether a majority of voters was heard within one election timeout (thesis, 6.2).
    fn hears_quorum(&self, state: &Common, now: Instant) -> bool {
        let voters = state.configuration.voters.iter();
        let heard = voters.map(|voter| match self.progress.get(voter) {
            Some(progress) => progress.heard_at,
            None => now,
        });
        quorum::reached(heard)
            .is_none_or(|heard_at| now.since(heard_at) < state.options.election_timeout)
    }

    fn on_appended(
        &mut self,
        state: &mut Common,
        from: MemberId,
        match_index: Index,
        out: &mut Output,
    ) -> Result<(), &'static str> {
        let Some(progress) = self.progress.get_mut(&from) else { return Ok(()) };
        if match_index > state.log.last().index {
            return Err("it acknowledged entries that were never sent");
        }
        progress.latency.acknowledged(match_index, state.now);
        if progress.acknowledged(match_index, state.log.base().index) {
            self.advance_commit(state);
        }
        self.order_target_to_campaign(state, out);
        Ok(())
    }

    fn on_rejected(&mut self, state: &Common, from: MemberId, prev_index: Index, hint: Position) {
        if let Some(progress) = self.progress.get_mut(&from) {
            let agreement = state.log.agreement(hint.index, hint.term, Index(0));
            progress.rejected(prev_index, agreement);
        }
    }

    fn on_heartbeat_answer(
        &mut self,
        state: &Common,
        from: MemberId,
        round: u64,
        out: &mut Output,
    ) -> Result<Next, &'static str> {
        let Some(progress) = self.progress.get_mut(&from) else { return Ok(Next::Stay) };
        if round > self.round {
            return Err("it responded to a heartbeat that was never sent");
        }
        if round > progress.round {
            progress.round = round;
            self.confirm_reads(state, out);
        }
        match self.leaving {
            Some(leaving) if self.quorum_round(state) >= leaving.round => {
                Ok(self.leave(state, out))
            }
            _ => Ok(Next::Stay),
        }
    }

    /// The newest heartbeat round that a quorum has acknowledged. The leader's own acknowledgement is
    /// implicit.
    fn quorum_round(&self, state: &Common) -> u64 {
        let voters = state.configuration.voters.iter();
        let rounds =
            voters.map(|voter| self.progress.get(voter).map_or(self.round, |voter| voter.round));
        quorum::reached(rounds).unwrap_or(self.round)
    }

    fn confirm_reads(&mut self, state: &Common, out: &mut Output) {
        if !self.reads.have_round() {
            return;
        }
        let asked =
            if Bug::ReadWithoutQuorum.is_planted() { self.round } else { self.quorum_round(state) };
        for (Ask { from, contexts }, index) in self.reads.confirm(asked) {
            let voters = &state.configuration.voters;
            let silent =
                self.progress.iter().filter(|(id, it)| it.round < asked && voters.contains(id));
            assert!(
                silent.count() * 2 < voters.len().max(1) || Bug::ReadWithoutQuorum.is_planted(),
                "a quorum of voters confirms a read"
            );
            answer_reads(state, from, contexts, Some(index), out);
        }
    }

    /// A follower asks for a read index.
    fn on_read_index(
        &mut self,
        state: &Common,
        from: MemberId,
        contexts: Vec<ReadContext>,
        out: &mut Output,
    ) {
        if self.is_quorum_with(state, from) {
            assert!(
                state.configuration.voters.len() <= 3,
                "two voters are a quorum of at most three"
            );
            return answer_reads(state, Some(from), contexts, Some(state.commit_index), out);
        }
        if let Err(Ask { contexts, .. }) = self.reads.ask(Ask { from: Some(from), contexts }) {
            answer_reads(state, Some(from), contexts, None, out);
        }
    }

    /// Whether a follower's `ReadIndex` request can be answered without a heartbeat round.
    ///
    /// The request shows that the follower and this leader were both in this term after the read began. If
    /// the two are a quorum, no later leader had been elected by then.
    fn is_quorum_with(&self, state: &Common, follower: MemberId) -> bool {
        let configuration = &state.configuration;
        quorum::majority(configuration.voters.len()) <= 2
            && configuration.is_voter(state.id())
            && configuration.is_voter(follower)
            && state.intact_peers.contains(&follower)
            && state.commit_index >= self.first_index
            && state.log.first_change().is_none()
    }

    /// See [`Raft::snapshot_sent`](super::Raft::snapshot_sent).
    pub(super) fn snapshot_sent(
        &mut self,
        state: &mut Common,
        to: MemberId,
        installed: Option<Position>,
    ) {
        let Some(progress) = self.progress.get_mut(&to) else { return };
        match installed {
            Some(at) if at.index <= state.log.last().index => {
                progress.latency.acknowledged(at.index, state.now);
                progress.acknowledged(at.index, state.log.base().index);
                self.advance_commit(state);
            }
            _ => {}
        }
        if let Some(progress) = self.progress.get_mut(&to).filter(|to| to.is_installing()) {
            progress.pause();
        }
    }

    pub(super) fn entries_read(
        &mut self,
        state: &Common,
        to: MemberId,
        entries: Vec<Entry>,
        out: &mut Output,
    ) {
        if let Some(progress) = self.progress.get_mut(&to) {
            entries_read(state, to, progress, entries, out);
        }
    }

    pub(super) fn on_reachable(&mut self, peer: MemberId, up: bool) {
        match self.progress.get_mut(&peer) {
            Some(progress) if up => progress.came_back(),
            Some(progress) => progress.went_away(),
            None => {}
        }
    }

    /// Commits the entries that are durable on a quorum.
    ///
    /// Only an entry of this term is committed by counting replicas: an older one can be on a quorum
    /// and still be overwritten (Raft paper, figure 8). The commit index stops at an unapplied
    /// configuration change, because later entries need a quorum of the new configuration.
    pub(super) fn advance_commit(&mut self, state: &mut Common) {
        let voters = state.configuration.voters.iter();
        let held = voters.map(|voter| match self.progress.get(voter) {
            Some(progress) => progress.match_index,
            None => state.writes.durable_index(),
        });
        let Some(reached) = quorum::reached(held) else { return };
        let reached = reached.min(state.log.last().index);
        let of_this_term = reached >= self.first_index || Bug::PriorTermCommit.is_planted();
        if !of_this_term || reached <= state.commit_index {
            return;
        }
        let counted =
            state.log.term(reached) == Some(state.term()) || Bug::PriorTermCommit.is_planted();
        assert!(counted, "only this term's are counted");
        let change = state.log.first_change().filter(|_| !Bug::CommitPastChange.is_planted());
        let capped = change.map_or(reached, |change| change.min(reached));
        let before = state.commit_index;
        state.commit(capped);
        let committed = state.log.entries_behind(before).take_while(|entry| entry.index <= capped);
        let bytes: usize = committed.map(entry_bytes).sum();
        assert!(bytes <= self.uncommitted_bytes, "what is uncommitted was counted");
        self.uncommitted_bytes -= bytes;
    }

    /// Adapts replication and the commit index to a newly applied configuration.
    pub(super) fn reconfigure(&mut self, state: &mut Common) {
        let configuration = &state.configuration;
        self.progress.retain(|&member, _| configuration.contains(member));
        let last = state.log.last().index;
        for member in configuration.others(state.id()) {
            self.progress.entry(member).or_insert_with(|| Progress::new(last, state.now));
        }
        if self.handover.is_some_and(|handover| !configuration.is_voter(handover.target)) {
            self.handover = None;
        }
        self.advance_commit(state);
    }

    /// At the end of an event-loop iteration, starts a heartbeat round for new reads and replicates new
    /// entries. A removed leader begins to step down.
    pub(super) fn flush(&mut self, state: &mut Common, now: Instant, out: &mut Output) -> Next {
        if !state.configuration.is_voter(state.id()) && self.leaving.is_none() {
            self.round += 1;
            let deadline = now + state.options.election_timeout;
            self.leaving = Some(Leaving { round: self.round, deadline });
            self.broadcast(state, out);
        }
        self.flush_reads(state, out);
        let last = state.log.last().index;
        for (&member, progress) in &mut self.progress {
            if progress.match_index < last {
                progress.latency.start(last, now);
            }
            replicate(state, member, progress, self.round, out);
        }
        if self.leaving.is_some() && self.progress.is_empty() {
            return self.leave(state, out);
        }
        Next::Stay
    }

    fn broadcast(&mut self, state: &Common, out: &mut Output) {
        for (&member, progress) in &mut self.progress {
            heartbeat(state, member, progress, self.round, out);
        }
    }

    fn flush_reads(&mut self, state: &mut Common, out: &mut Output) {
        let contexts = mem::take(&mut state.reads);
        if !contexts.is_empty()
            && let Err(Ask { contexts, .. }) = self.reads.ask(Ask { from: None, contexts })
        {
            answer_reads(state, None, contexts, None, out);
        }
        if state.commit_index < self.first_index || !self.reads.want_round() {
            // After a configuration change, the responses already received may form a quorum.
            return self.confirm_reads(state, out);
        }
        self.round += 1;
        self.reads.start(self.round, state.commit_index);
        self.broadcast(state, out);
        self.confirm_reads(state, out);
    }

    /// Fails the pending reads when leadership ends. Followers get a response only if the term is
    /// unchanged. Otherwise they fail their forwarded reads themselves.
    pub(super) fn close(self, state: &Common, term: Term, out: &mut Output) {
        for Ask { from, contexts } in self.reads.abandon() {
            match from {
                Some(_) if term != state.term() => {}
                _ => answer_reads(state, from, contexts, None, out),
            }
        }
    }

    /// Panics if an invariant is broken.
    pub(super) fn check(&self, state: &Common) {
        assert!(state.hard_state.vote == Some(state.id()), "a leader voted for itself");
        assert!(self.first_index <= state.log.last().index, "it began with an entry");
        let mut members = state.configuration.others(state.id());
        assert!(members.all(|member| self.progress.contains_key(&member)), "all are tracked");
        let is_known = |member: &MemberId| state.configuration.contains(*member);
        assert!(self.progress.keys().all(is_known), "strangers are not tracked");
        let last = state.log.last().index;
        self.progress.values().for_each(|progress| progress.check(&state.options, last));
        let bytes: usize = state.log.entries_behind(state.commit_index).map(entry_bytes).sum();
        assert!(bytes == self.uncommitted_bytes, "uncommitted bytes are counted");
        self.reads.check(self.round);
    }
}

fn answer_reads(
    state: &Common,
    from: Option<MemberId>,
    contexts: Vec<ReadContext>,
    index: Option<Index>,
    out: &mut Output,
) {
    match from {
        None => out.reads.extend(contexts.into_iter().map(|context| ReadReady { context, index })),
        Some(member) => {
            let term = state.term();
            out.messages.push((member, Message::ReadIndexAnswer { term, contexts, index }));
        }
    }
}
