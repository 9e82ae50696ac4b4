//! A member that takes a leader's entries (Raft paper, 5.3), or waits for a leader.

use alloc::vec::Vec;
use core::mem;

use super::next::{Campaign, Next};
use super::read_index::Forwarded;
use super::state::Common;
use super::{
    Configuration, Entry, Index, Message, Notice, Output, Position, ReadReady, SnapshotChunk,
    SnapshotId, Term,
};
use crate::identity::MemberId;
use crate::time::Instant;

/// The state of a follower.
///
/// # Invariants
/// - `told`, the last acknowledged index, is at most `Common::verified`. An acknowledgement covers only
///   entries that are durable *and* known to match the leader's.
#[derive(Debug)]
pub(super) struct Follower {
    leader: Option<MemberId>,
    heard_at: Instant,
    deadline: Instant,
    told: Index,
    owes_answer: bool,
    /// The round of the last heartbeat. Rounds count from 1.
    round: u64,
    receiving: Option<(SnapshotId, u64)>,
    forwarded: Forwarded,
    /// The leader has refused a read and sent nothing since. It may have resigned, so reads wait.
    is_refused: bool,
    /// The leader's process is known to have ended.
    is_leader_gone: bool,
    /// This member has already postponed its campaign once for another candidate.
    has_deferred: bool,
}

impl Follower {
    pub(super) fn new(leader: Option<MemberId>, now: Instant, deadline: Instant) -> Self {
        Self {
            leader,
            heard_at: now,
            deadline,
            told: Index(0),
            owes_answer: false,
            round: 0,
            receiving: None,
            forwarded: Forwarded::default(),
            is_refused: false,
            is_leader_gone: false,
            has_deferred: false,
        }
    }

    pub(super) fn leader(&self) -> Option<MemberId> {
        self.leader
    }

    /// The end of the election timeout.
    pub(super) fn election_deadline(&self) -> Instant {
        self.deadline
    }

    pub(super) fn deadline(&self) -> Instant {
        self.forwarded.deadline().map_or(self.deadline, |expiry| expiry.min(self.deadline))
    }

    /// Whether the leader was heard within the base election timeout. If so, this member grants no
    /// votes, so that a member cut off from a working leader cannot depose it (thesis, 4.2.3).
    pub(super) fn hears_leader(&self, state: &Common, now: Instant) -> bool {
        self.leader.is_some()
            && !self.is_leader_gone
            && now.since(self.heard_at) < state.options.election_timeout
    }

    /// Records a valid message from the leader, and restarts the election timeout. Returns false if
    /// another member is already known as this term's leader.
    pub(super) fn heed(&mut self, state: &mut Common, now: Instant, from: MemberId) -> bool {
        if *self.leader.get_or_insert(from) != from {
            return false;
        }
        self.heard_at = now;
        (self.is_refused, self.is_leader_gone, self.has_deferred) = (false, false, false);
        self.deadline = state.follower_deadline(now, from);
        state.followed_in = state.term();
        if state.mark.is_some() {
            // A member that has lost data may also have forgotten its vote in this term. Recording a vote for
            // the elected leader keeps it from voting a second time.
            state.hard_state.vote.get_or_insert(from);
        }
        true
    }

    /// Restarts the election timeout after granting a vote, to give the candidate time to win.
    pub(super) fn voted(&mut self, state: &mut Common, now: Instant) {
        self.deadline = state.election_deadline(now);
    }

    /// Extends the election timeout to `deadline`, if it would expire earlier.
    pub(super) fn postpone(&mut self, deadline: Instant) {
        self.deadline = self.deadline.max(deadline);
    }

    /// Like `postpone`, but only once: a candidate that cannot win must not keep delaying the others.
    pub(super) fn defer(&mut self, deadline: Instant) {
        if !mem::replace(&mut self.has_deferred, true) {
            self.postpone(deadline);
        }
    }

    /// Treats the leader as gone until it is heard again: this member grants votes, and campaigns no
    /// later than `deadline`.
    pub(super) fn give_up_leader(&mut self, gone: MemberId, deadline: Instant) {
        assert!(self.leader == Some(gone), "only the loss of the leader starts an election early");
        (self.is_leader_gone, self.deadline) = (true, self.deadline.min(deadline));
    }

    /// Shortens the election timeout to `deadline`, if it would expire later.
    pub(super) fn advance(&mut self, deadline: Instant) {
        self.deadline = self.deadline.min(deadline);
    }

    /// Expires the election timeout, so that the next tick starts a campaign.
    pub(super) fn hurry(&mut self) {
        self.deadline = Instant(0);
    }

    pub(super) fn tick(&mut self, state: &Common, now: Instant, out: &mut Output) -> Next {
        self.forwarded.expire(now, out);
        if now < self.deadline { Next::Stay } else { Next::campaign(state) }
    }

    /// Handles a message as a follower. `Err` describes a protocol violation by the peer.
    pub(super) fn step(
        &mut self,
        state: &mut Common,
        from: MemberId,
        message: Message,
        out: &mut Output,
    ) -> Result<Next, &'static str> {
        match message {
            Message::Append { prev_index, prev_term, commit_index, entries, .. } => {
                let prev = Position { term: prev_term, index: prev_index };
                self.on_append(state, prev, commit_index, entries, out)?;
            }
            Message::Heartbeat { commit_index, round, .. } => {
                self.on_heartbeat(state, from, commit_index, round, out);
            }
            Message::Chunk { chunk, .. } => self.on_chunk(state, from, chunk, out),
            Message::TimeoutNow { .. } => return Ok(Self::on_timeout_now(state)),
            Message::ReadIndexAnswer { contexts, index, .. } if self.leader == Some(from) => {
                self.is_refused |= index.is_none();
                self.forwarded.answer(contexts, index, out);
            }
            // The sender takes this member for the leader, so its reads must fail.
            Message::ReadIndex { contexts, .. } => {
                let (term, index) = (state.term(), None);
                state.claim_term(from, Message::ReadIndexAnswer { term, contexts, index }, out);
            }
            _ => {}
        }
        Ok(Next::Stay)
    }

    /// Handles an append from the leader. `Err` describes a protocol violation.
    fn on_append(
        &mut self,
        state: &mut Common,
        prev: Position,
        leader_commit: Index,
        mut entries: Vec<Entry>,
        out: &mut Output,
    ) -> Result<(), &'static str> {
        let leader = self.leader.ok_or("an append request arrived without a known leader")?;
        let mut last = entries.last().map_or(prev.index, |entry| entry.index);
        let trusted = state.trusted();
        let conflict = state.log.first_conflict(prev, &entries, trusted);
        if let Some(index) = conflict.filter(|conflict| *conflict <= state.commit_index)
            && index <= leader_commit
            && state.configuration.contains(leader)
        {
            state.is_overruled = true;
            out.notices.push(Notice::Overruled { leader, index });
            return Ok(());
        }
        if conflict.is_some_and(|conflict| conflict <= state.verified) {
            return Err(
                "its log conflicts with entries that it sent earlier or that are committed",
            );
        }
        let matches = prev.index <= trusted && state.log.term(prev.index) == Some(prev.term);
        if prev.index > state.commit_index && !matches {
            self.reject(state, leader, prev, out);
            return Ok(());
        }
        // An append that only advances the commit index over acknowledged entries needs no response. If the
        // earlier acknowledgement was lost, the leader repeats the append. The repeat does not advance the
        // commit index, so it does get a response.
        let only_commits = entries.is_empty()
            && self.told == state.verified
            && last <= self.told
            && leader_commit.min(last) > state.commit_index;
        // Committed entries already match the leader's, so only later ones are merged.
        entries.retain(|entry| entry.index > state.commit_index);
        if !entries.is_empty() && conflict.is_none() && state.is_full() {
            // Backpressure: apply or the disk lags, so drop the entries and let the leader resend them.
            // The commit index still advances up to `prev`, or apply might never catch up.
            entries.clear();
            last = prev.index;
        }
        state.remember_last();
        if let Some(kept) = state.log.merge(entries, state.commit_index, trusted) {
            assert!(kept >= state.verified, "what the leader sent before is not replaced");
            state.writes.truncated(kept);
        }
        state.verified = state.verified.max(last.max(state.commit_index));
        state.commit(leader_commit.min(last));
        self.owes_answer |= !only_commits;
        self.answer(state, false, out);
        state.repaired();
        Ok(())
    }

    /// Rejects an append, with a hint of the last index at which the logs may match.
    fn reject(&self, state: &mut Common, leader: MemberId, prev: Position, out: &mut Output) {
        let agreement = state.log.agreement(prev.index, prev.term, state.commit_index);
        let hint_index = agreement.min(prev.index.previous()).min(state.trusted());
        let rejected = Message::Rejected {
            term: state.term(),
            prev_index: prev.index,
            hint_index,
            hint_term: state.log.term(hint_index).unwrap_or_default(),
        };
        state.claim_term(leader, rejected, out);
    }

    /// Acknowledges the entries that match the leader's and are durable.
    ///
    /// If some matching entries are not durable yet, the acknowledgement waits for them, unless
    /// `partly` is set and there is progress to report.
    fn answer(&mut self, state: &Common, partly: bool, out: &mut Output) {
        let Some(leader) = self.leader.filter(|_| self.owes_answer && state.term_is_durable())
        else {
            return;
        };
        let match_index = state.verified.min(state.writes.durable_index());
        if match_index < state.verified && (!partly || match_index <= self.told) {
            return;
        }
        self.told = match_index;
        self.owes_answer = match_index < state.verified;
        out.messages.push((leader, Message::Appended { term: state.term(), match_index }));
    }

    /// After a WAL write completes, acknowledges the entries or the snapshot that it made durable.
    pub(super) fn on_durable(&mut self, state: &mut Common, out: &mut Output) {
        self.answer(state, true, out);
        state.repaired();
        if let (Some(leader), Some((snapshot, total))) = (self.leader, self.receiving)
            && state.log.base() == snapshot.position()
            && state.writes.durable_index() >= snapshot.index
        {
            self.receiving = None;
            let answer = Message::ChunkAnswer {
                term: state.term(),
                snapshot,
                received: Some(total),
                installed: true,
            };
            state.claim_term(leader, answer, out);
        }
    }

    /// Handles a heartbeat, and responds once per round number. The leader repeats a number only to send a
    /// new commit index.
    fn on_heartbeat(
        &mut self,
        state: &mut Common,
        from: MemberId,
        commit_index: Index,
        round: u64,
        out: &mut Output,
    ) {
        // Only this leader creates entries of its term, so the logs match up to such an entry. No append may
        // follow to show that, if the leader has got an acknowledgement from before this member's restart.
        if commit_index > state.verified && state.log.term(commit_index) == Some(state.term()) {
            state.verified = commit_index;
        }
        state.commit(commit_index.min(state.verified));
        if mem::replace(&mut self.round, round) != round {
            let answer = Message::HeartbeatAnswer { term: state.term(), round };
            state.claim_term(from, answer, out);
        }
    }

    /// Passes a snapshot chunk to the replica. An obsolete snapshot is rejected, and this member's
    /// match index is reported instead.
    fn on_chunk(
        &mut self,
        state: &mut Common,
        from: MemberId,
        chunk: SnapshotChunk,
        out: &mut Output,
    ) {
        if chunk.snapshot.index <= state.snapshot_floor() {
            self.owes_answer = true;
            self.answer(state, true, out);
            state.answer_chunk(from, chunk.snapshot, None, out);
            return;
        }
        self.receiving = Some((chunk.snapshot, chunk.total));
        out.chunks.push((from, chunk));
    }

    /// The leader orders this member to campaign.
    fn on_timeout_now(state: &Common) -> Next {
        if state.may_campaign() { Next::Campaign(Campaign::Transfer) } else { Next::Stay }
    }

    /// Fails the forwarded reads if the lost connection was to the leader.
    pub(super) fn on_unreachable(&mut self, peer: MemberId, out: &mut Output) {
        if self.leader == Some(peer) {
            self.forwarded.fail(out);
        }
    }

    /// See [`Raft::install`](super::Raft::install).
    pub(super) fn install(
        &mut self,
        state: &mut Common,
        at: Position,
        configuration: Configuration,
    ) -> bool {
        self.owes_answer = true;
        if at.index <= state.snapshot_floor() {
            return false;
        }
        configuration.check();
        if state.log.term(at.index) == Some(at.term) {
            // The log contains the snapshot's last entry, so committing up to it is enough. Only a member
            // whose state has diverged from the quorum's (`fenced_at`) needs the snapshot.
            state.verified = state.verified.max(at.index);
            state.commit(at.index);
            let heals = state.fenced_at.take().is_some();
            if heals {
                state.log.applied(at.index);
                state.applied_index = at.index;
                state.configuration = configuration;
            }
            return heals;
        }
        if at.index <= state.commit_index {
            return false;
        }
        state.fenced_at = None;
        state.verified = at.index;
        self.told = Index(0);
        state.remember_last();
        state.log.reset(at);
        state.writes.reset(at);
        state.commit(at.index);
        state.applied_index = at.index;
        state.configuration = configuration;
        true
    }

    /// Sends any acknowledgement that is due, and forwards reads to the leader. Reads fail at once if
    /// there is no leader or too many are pending.
    pub(super) fn flush(&mut self, state: &mut Common, now: Instant, out: &mut Output) {
        self.answer(state, false, out);
        if state.reads.is_empty() {
            return;
        }
        let room = self.forwarded.room();
        let Some(leader) = self.leader.filter(|_| state.reads.len() <= room) else {
            let lost = mem::take(&mut state.reads).into_iter();
            out.reads.extend(lost.map(|context| ReadReady { context, index: None }));
            return;
        };
        if state.term_is_durable() && !self.is_refused {
            let contexts = mem::take(&mut state.reads);
            self.forwarded.add(&contexts, now, state.options.election_timeout);
            out.messages.push((leader, Message::ReadIndex { term: state.term(), contexts }));
        }
    }

    /// Fails the forwarded reads when the role or the term changes.
    pub(super) fn close(mut self, out: &mut Output) {
        self.forwarded.fail(out);
    }

    /// Panics if an invariant is broken.
    pub(super) fn check(&self, state: &Common) {
        assert!(self.told <= state.verified, "only what is verified is acknowledged");
        assert!(state.verified <= state.log.last().index, "what is verified is in the log");
        assert!(state.verified >= state.commit_index, "what is committed is verified");
        assert!(state.term() > Term(0) || self.leader.is_none(), "nobody leads before term 1");
    }
}
