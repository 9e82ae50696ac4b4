//! One member's consensus state, and the methods that drive it.
//!
//! A *turn* is one event-loop iteration. A *ticket* identifies one WAL write. A *checkpoint* is a Raft
//! snapshot on disk. The log's *base* is the last compacted entry.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;

use super::candidate::Candidate;
use super::follower::Follower;
use super::leader::Leader;
use super::next::{Campaign, Next};
use super::role::Role;
use super::state::Common;
use super::{
    Configuration, Entry, EntryKind, HardState, Index, LogBatch, Message, Notice, Options, Output,
    Position, ReadContext, Refused, Restored, SnapshotId, Term, ballot,
};
use crate::disk::Ticket;
use crate::identity::MemberId;
use crate::limits;
use crate::random::Random;
use crate::time::Instant;

/// One member's consensus state. See the [module](super).
///
/// # Invariants
/// - Those of its parts, see [`Self::check`].
/// - A leader's or candidate's vote is its own.
#[derive(Debug)]
pub struct Raft {
    pub(super) state: Common,
    pub(super) role: Role,
}

impl Raft {
    /// Starts from the recovered state, as a follower without a leader. A sole voter campaigns at its
    /// first tick, without waiting for the election timeout.
    #[must_use]
    pub fn new(options: Options, restored: Restored, now: Instant, random: Random) -> Self {
        assert!(options.inflight_messages_max > 0, "a follower gets at least one message");
        assert!(options.inflight_bytes_max > 0, "of at least one byte");
        let mut state = Common::new(options, restored, now, random);
        let deadline = state.election_deadline(now);
        let mut follower = Follower::new(None, now, deadline);
        if state.configuration.is_sole_voter(state.id()) {
            follower.hurry();
        }
        Self { state, role: Role::Follower(follower) }
    }

    /// Replaces the recovered term and vote. The term must not decrease. The vote, and the term if it is
    /// higher, count as durable only once they have been written to the WAL.
    pub(crate) fn rewrite_hard_state(&mut self, hard_state: HardState) {
        assert!(hard_state.term >= self.state.term(), "terms never go back");
        self.state.hard_state = hard_state;
        self.state.writes.forget_vote();
    }

    /// Handles a message from a peer.
    pub fn step(&mut self, now: Instant, from: MemberId, message: Message, out: &mut Output) {
        assert!(
            !self.state.writes.awaits_ticket(),
            "a batch's ticket is told before anything else"
        );
        self.state.now = now;
        let flaw = if from == self.state.id() { Some("it has our id") } else { message.flaw() };
        if let Some(reason) = flaw {
            out.notices.push(Notice::Misbehaved { peer: from, reason });
            return;
        }
        if !self.admit(now, from, &message, out) {
            return;
        }
        match self.dispatch(now, from, message, out) {
            Ok(next) => self.transition(now, next, out),
            Err(reason) => out.notices.push(Notice::Misbehaved { peer: from, reason }),
        }
    }

    /// The term check of all roles (Raft paper, 5.1): adopts a newer term, and responds to a stale
    /// request with the current term. Returns whether to handle the message.
    fn admit(&mut self, now: Instant, from: MemberId, message: &Message, out: &mut Output) -> bool {
        let present = self.state.term();
        match message {
            _ if message.term() < present => {
                self.answer_older(from, message, out);
                return false;
            }
            _ if message.term() == present => {}
            Message::RequestVote { pre, transfer: false, .. }
                if self.role.hears_leader(&self.state, now) =>
            {
                if *pre {
                    ballot::refuse(&mut self.state, from, true, out);
                }
                return false;
            }
            Message::RequestVote { pre: true, .. }
            | Message::Vote { pre: true, granted: true, .. } => return true,
            _ if message.term().0 - present.0 > limits::TERM_STEP_MAX
                && !self.may_leap(now, (from, message.term()), out) =>
            {
                return false;
            }
            _ => {
                let leader = message.is_from_leader().then_some(from);
                self.follow(now, message.term(), leader, out);
            }
        }
        !message.is_from_leader() || self.heed(now, from, out)
    }

    /// Decides whether to adopt a term that is more than `TERM_STEP_MAX` ahead. Such a gap comes from
    /// repeated campaigns during a long partition, or from a forged message.
    ///
    /// A member that is far ahead cannot follow any leader until the others reach its term, so the jump
    /// is allowed, at the cost of an election. It is refused if the sender is an active follower, or
    /// while this member hears a leader. Jumps are limited in size and to one per election timeout, so
    /// that forged messages cannot exhaust the range of terms.
    fn may_leap(&mut self, now: Instant, (from, term): (MemberId, Term), out: &mut Output) -> bool {
        let patience = self.state.options.election_timeout;
        let is_first = self.state.leapt_at.is_none_or(|at| now.since(at) >= patience);
        let is_credible = is_first && self.role.believes(&self.state, now, from);
        let furthest = Term(self.state.term().0 + limits::TERM_LEAP_MAX);
        if is_credible {
            self.state.leapt_at = Some(now);
        }
        if is_credible && term <= furthest {
            return true;
        }
        let reason = "its term is too far ahead";
        out.notices.push(Notice::Misbehaved { peer: from, reason });
        if is_credible {
            self.follow(now, furthest, None, out);
        }
        false
    }

    /// Responds to a stale request with the current term. Without that, a lagging member or a deposed
    /// leader might never rejoin the cluster (etcd-io/etcd#8501).
    fn answer_older(&mut self, from: MemberId, message: &Message, out: &mut Output) {
        match message {
            Message::RequestVote { pre, .. } => {
                ballot::refuse(&mut self.state, from, *pre, out);
            }
            Message::ReadIndex { .. } => ballot::refuse(&mut self.state, from, false, out),
            message if message.is_from_leader() => {
                ballot::refuse(&mut self.state, from, false, out);
            }
            _ => {}
        }
    }

    /// Accepts `from` as the leader of the current term. Returns false if the term has a different
    /// leader.
    fn heed(&mut self, now: Instant, from: MemberId, out: &mut Output) -> bool {
        if let Role::Candidate(_) = self.role {
            self.follow(now, self.state.term(), Some(from), out);
        }
        let known = self.leader();
        let is_heeded = match &mut self.role {
            Role::Follower(follower) => follower.heed(&mut self.state, now, from),
            Role::Candidate(_) | Role::Leader(_) => false,
        };
        if !is_heeded {
            let reason = "it claims to lead a term that another member leads";
            out.notices.push(Notice::Misbehaved { peer: from, reason });
        } else if known.is_none() {
            let (term, leader) = (self.state.term(), Some(from));
            out.notices.push(Notice::Leader { term, leader });
        }
        is_heeded
    }

    fn dispatch(
        &mut self,
        now: Instant,
        from: MemberId,
        message: Message,
        out: &mut Output,
    ) -> Result<Next, &'static str> {
        if let Message::RequestVote { term, pre, last_index, last_term, .. } = message {
            let last = Position { term: last_term, index: last_index };
            self.on_request_vote(now, from, ballot::Request { term, pre, last }, out);
            return Ok(Next::Stay);
        }
        self.role.step(&mut self.state, now, from, message, out)
    }

    fn on_request_vote(
        &mut self,
        now: Instant,
        from: MemberId,
        request: ballot::Request,
        out: &mut Output,
    ) {
        let leader = self.leader();
        let voted = ballot::answer(&mut self.state, from, request, leader, out);
        if let Role::Follower(follower) = &mut self.role
            && voted
        {
            follower.voted(&mut self.state, now);
        }
        if request.pre {
            self.on_pre_vote(now, from, request);
        }
    }

    /// Handles the timers that are due at `now`.
    pub fn tick(&mut self, now: Instant, out: &mut Output) {
        self.state.now = now;
        let is_due = self.role.patience().is_some_and(|deadline| deadline <= now);
        if is_due && !self.state.writes.holds(self.state.hard_state) {
            // No campaign starts while the term or vote is being written, but a follower still forgets
            // its unresponsive leader. A sole voter has no reason to wait.
            match self.role {
                Role::Follower(_) if self.state.configuration.is_sole_voter(self.state.id()) => {}
                Role::Follower(_) => self.follow(now, self.state.term(), None, out),
                _ => self.role.wait_for_disks(&mut self.state, now),
            }
        }
        let next = self.role.tick(&self.state, now, out);
        self.transition(now, next, out);
    }

    /// The next time [`Self::tick`] has something to do.
    #[must_use]
    pub fn deadline(&self) -> Instant {
        self.role.deadline()
    }

    /// The one place where roles change.
    fn transition(&mut self, now: Instant, mut next: Next, out: &mut Output) {
        while next != Next::Stay {
            next = match next {
                Next::Stay => Next::Stay,
                Next::Follow => {
                    self.follow(now, self.state.term(), None, out);
                    Next::Stay
                }
                Next::Campaign(campaign) => self.campaign(now, campaign, out),
                Next::Lead => {
                    self.lead(now, out);
                    Next::Stay
                }
                Next::Resign(reason) => {
                    out.notices.push(Notice::SteppedDown { term: self.state.term(), reason });
                    self.follow(now, self.state.term(), None, out);
                    Next::Stay
                }
            };
        }
    }

    /// Becomes a follower. A running election timeout carries over into a newer term, because only a
    /// granted vote or a valid message from a leader should delay a campaign.
    pub(super) fn follow(
        &mut self,
        now: Instant,
        term: Term,
        leader: Option<MemberId>,
        out: &mut Output,
    ) {
        assert!(term >= self.state.term(), "terms never go back");
        let old_term = self.state.term();
        let waiting = match &self.role {
            Role::Candidate(_) if term == old_term => None,
            role if term > old_term => role.patience(),
            role => role.patience().filter(|&deadline| now < deadline),
        };
        let deadline = waiting.unwrap_or_else(|| self.state.election_deadline(now));
        if term > old_term {
            self.state.enter_term(term, None);
        }
        // What is committed is in every leader's log (leader completeness).
        self.state.verified = self.state.verified.max(self.state.commit_index);
        let follower = Follower::new(leader, now, deadline);
        self.enter(Role::Follower(follower), old_term, out);
    }

    fn campaign(&mut self, now: Instant, campaign: Campaign, out: &mut Output) -> Next {
        if !self.state.may_campaign() {
            return Next::Follow;
        }
        let old_term = self.state.term();
        if campaign != Campaign::Pre {
            let vote = Some(self.state.id());
            self.state.enter_term(old_term.next(), vote);
        }
        // Drop the old role's held messages first, or the new vote requests would be dropped too.
        self.state.claims.moved_on(self.state.term());
        let mut candidate = Candidate::start(&mut self.state, now, campaign, out);
        if let (Campaign::Pre, Role::Candidate(earlier)) = (campaign, &mut self.role) {
            candidate.inherit_votes(earlier);
        }
        let next = candidate.outcome(&self.state);
        self.enter(Role::Candidate(candidate), old_term, out);
        next
    }

    fn lead(&mut self, now: Instant, out: &mut Output) {
        assert!(
            matches!(&self.role, Role::Candidate(winner) if winner.is_elected(&self.state)),
            "it was elected"
        );
        self.state.claims.moved_on(self.state.term());
        let leader = Leader::start(&mut self.state, now);
        self.enter(Role::Leader(Box::new(leader)), self.state.term(), out);
    }

    /// Switches to the new role, closes the old one, and reports a change of role or leader.
    fn enter(&mut self, role: Role, old_term: Term, out: &mut Output) {
        let (old_name, old_leader) = (self.role(), self.leader());
        let term = self.state.term();
        if matches!(role, Role::Follower(_)) {
            self.state.claims.moved_on(term);
        }
        mem::replace(&mut self.role, role).close(&self.state, old_term, out);
        if self.role() != old_name {
            out.notices.push(Notice::Role { term, role: self.role() });
        }
        if self.leader() != old_leader {
            out.notices.push(Notice::Leader { term, leader: self.leader() });
        }
    }

    /// Leader only: appends to its own log; replication starts with the next [`Self::flush`].
    ///
    /// # Errors
    /// See [`Refused`].
    pub fn propose(&mut self, kind: EntryKind, payload: Bytes) -> Result<Position, Refused> {
        match &mut self.role {
            Role::Leader(leader) => leader.propose(&mut self.state, kind, payload),
            Role::Follower(_) | Role::Candidate(_) => Err(Refused::NotLeader),
        }
    }

    /// Asks for a linearizable read; the outcome comes by [`Output::reads`]. All reads asked for
    /// between two flushes share one round. On a follower the leader is asked.
    pub fn read_index(&mut self, context: ReadContext) {
        self.state.reads.push(context);
    }

    /// Ends a turn: replicates new proposals, starts the `ReadIndex` round, and returns the batch to
    /// write to the WAL, if any.
    ///
    /// The caller must submit the batch and call [`Self::submitted`] before any other method.
    pub fn flush(&mut self, now: Instant, out: &mut Output) -> Option<LogBatch> {
        self.state.now = now;
        let next = self.role.flush(&mut self.state, now, out);
        self.transition(now, next, out);
        let Common { writes, hard_state, log, commit_index, .. } = &mut self.state;
        writes.batch(now, *hard_state, log, *commit_index)
    }

    /// Records the WAL ticket of the batch that [`Self::flush`] just returned.
    pub fn submitted(&mut self, ticket: Ticket) {
        self.state.writes.submitted(ticket);
    }

    /// Records that all WAL writes up to `ticket` are durable. Sends the messages that waited for them,
    /// and may advance the commit index.
    pub fn durable(&mut self, now: Instant, ticket: Ticket, out: &mut Output) {
        self.state.now = now;
        let was_writing_vote = !self.state.writes.holds(self.state.hard_state);
        self.state.writes.durable(now, ticket);
        if was_writing_vote && !self.state.slow_sync_time().is_zero() {
            self.role.wait_for_disks(&mut self.state, now);
        }
        self.state.claims.release(&self.state.writes, out);
        let next = self.role.on_durable(&mut self.state, out);
        self.transition(now, next, out);
    }

    /// Restarts the WAL stall timer: the pending batch waits for space to be allocated, and the disk
    /// has just completed an earlier operation.
    pub fn preparing(&mut self, now: Instant) {
        self.state.writes.preparing(now);
    }

    /// The highest index that may be applied. It is committed and durable on this member.
    #[must_use]
    pub fn applicable_index(&self) -> Index {
        self.state.applicable_index()
    }

    /// The entry at an index of the in-memory tail; it holds everything that is not applied.
    #[must_use]
    pub fn entry(&self, index: Index) -> Option<&Entry> {
        self.state.log.entry(index)
    }

    /// Records that the log is applied up to `index`. After a configuration change, the caller passes
    /// the resulting configuration.
    pub fn applied(&mut self, index: Index, configuration: Option<Configuration>) {
        assert!(index >= self.state.applied_index, "applied never goes back");
        assert!(index <= self.state.applicable_index(), "only what may be is applied");
        self.state.applied_index = index;
        self.state.log.applied(index);
        self.state.evict(self.role.replicated().unwrap_or(index));
        if let Some(configuration) = configuration {
            configuration.check();
            self.state.configuration = configuration;
            self.role.on_configuration(&mut self.state);
        }
    }

    /// Entries that [`Output::disk_reads`] asked for; empty when they could not be read.
    pub fn entries_read(&mut self, to: MemberId, entries: Vec<Entry>, out: &mut Output) {
        if let Role::Leader(leader) = &mut self.role {
            leader.entries_read(&self.state, to, entries, out);
        }
    }

    /// Advances the log's base to an entry that a durable checkpoint covers.
    pub fn compacted(&mut self, base: Position) {
        assert!(base.index <= self.state.applied_index, "a checkpoint covers what is applied");
        if base.index > self.state.log.base().index {
            self.state.log.compact(base);
        }
    }

    /// Ends a snapshot transfer: the follower has installed it (`Some`), or it was aborted (`None`).
    pub fn snapshot_sent(&mut self, to: MemberId, installed: Option<Position>) {
        if let Role::Leader(leader) = &mut self.role {
            leader.snapshot_sent(&mut self.state, to, installed);
        }
    }

    /// Follower: acknowledges the first `received` bytes of a snapshot to the leader. `None` rejects
    /// the snapshot. The final acknowledgement follows [`Self::install`].
    pub fn chunk_received(
        &mut self,
        to: MemberId,
        snapshot: SnapshotId,
        received: Option<u64>,
        out: &mut Output,
    ) {
        if matches!(self.role, Role::Follower(_)) {
            self.state.answer_chunk(to, snapshot, received, out);
        }
    }

    /// Installs a received snapshot whose file is durable. Returns false if it is no longer needed.
    ///
    /// Discards the conflicting log and adopts the snapshot's configuration. The next flush writes the
    /// log reset, and the acknowledgement to the leader waits for that write.
    ///
    /// A candidate also installs it, and becomes a follower. The leader may have failed just after the
    /// last chunk, and committed state remains valid under the next leader.
    pub fn install(
        &mut self,
        now: Instant,
        at: Position,
        configuration: Configuration,
        out: &mut Output,
    ) -> bool {
        if let Role::Candidate(_) = self.role {
            self.follow(now, self.state.term(), None, out);
        }
        match &mut self.role {
            Role::Follower(follower) => follower.install(&mut self.state, at, configuration),
            Role::Candidate(_) | Role::Leader(_) => false,
        }
    }

    /// Leader: transfers leadership to `target`, or to the best-suited voter if it is `None`.
    ///
    /// # Errors
    /// When the target is unknown, a learner, or this member does not lead.
    pub fn transfer(
        &mut self,
        now: Instant,
        target: Option<MemberId>,
        out: &mut Output,
    ) -> Result<(), Refused> {
        match &mut self.role {
            Role::Leader(leader) => leader.transfer(&self.state, now, target, out),
            Role::Follower(_) | Role::Candidate(_) => Err(Refused::NotLeader),
        }
    }

    /// Stops applying entries (*fences* this member), because its state after entry `at` differs from the
    /// quorum's.
    ///
    /// Nothing more is applied until a snapshot is installed. Any snapshot beyond the applied index is
    /// accepted, even if the log already contains its entries. The member still stores entries and
    /// votes, and can be elected, since it may be the only member that can win. As the leader it
    /// rejects proposals and has to transfer leadership.
    pub fn fence(&mut self, at: Index) {
        self.state.fenced_at = self.state.fenced_at.max(Some(at));
    }

    /// Keeps a joining member from campaigning until its log has an entry of a later term than `initial`.
    ///
    /// The entries of term `initial` add the initial members one by one, so a prefix of them gives a
    /// configuration that never existed. An initial member that joins late could be the only voter in such a
    /// prefix, and elect itself.
    pub(crate) fn campaign_only_after(&mut self, initial: Term) {
        self.state.campaigns_after = Some(initial);
    }

    /// While an installed snapshot is loaded into memory, this member applies nothing, does not
    /// campaign, and takes only few entries.
    pub(crate) fn set_loading(&mut self, is_loading: bool) {
        self.state.is_loading = is_loading;
    }

    /// While this is set, a follower has the leader resend its uncommitted entries, and compares them in full.
    ///
    /// Raft identifies an entry by its index and term, because a term has one leader. That does not hold for
    /// a log that may come from another bootstrap of the same members, which counts its terms from 1 again.
    pub(crate) fn set_distrusts_terms(&mut self, distrusts_terms: bool) {
        self.state.distrusts_terms = distrusts_terms;
    }

    /// Lifts the fence without a snapshot, because this member's state has proved correct.
    pub fn lift_fence(&mut self) {
        self.state.fenced_at = None;
    }

    /// Records whether a peer reports that it has lost no data. Only then does its `ReadIndex` request
    /// count toward the quorum that confirms that read.
    pub(crate) fn set_intact(&mut self, peer: MemberId, is_intact: bool) {
        match is_intact {
            true => self.state.intact_peers.insert(peer),
            false => self.state.intact_peers.remove(&peer),
        };
    }

    /// Records whether a member would accept writes as the leader. This affects the order of campaigns
    /// and the choice of a transfer target, but no vote.
    pub(crate) fn set_fit(&mut self, member: MemberId, is_fit: bool) {
        match is_fit {
            true => self.state.unfit.remove(&member),
            false => self.state.unfit.insert(member),
        };
    }

    /// A connection came up or went down.
    pub fn reachable(&mut self, now: Instant, peer: MemberId, up: bool, out: &mut Output) {
        self.state.now = now;
        self.set_intact(peer, false);
        self.set_fit(peer, true);
        match &mut self.role {
            Role::Leader(leader) => leader.on_reachable(peer, up),
            Role::Follower(follower) if !up => follower.on_unreachable(peer, out),
            Role::Follower(_) | Role::Candidate(_) => {}
        }
    }

    /// Records that this member once acknowledged entries up to `mark`.
    ///
    /// If its log never reached `mark`, the disk has lost data. The member then neither votes nor
    /// campaigns until a leader has replicated up to the mark. Entries that a leader has overwritten do
    /// not count as lost.
    pub fn acknowledged_before(&mut self, now: Instant, mark: Position, out: &mut Output) {
        if mark > self.state.log.last().max(self.state.newest) {
            if self.state.mark.is_none() {
                out.notices.push(Notice::Incomplete);
            }
            self.state.mark = self.state.mark.max(Some(mark));
            if let Role::Candidate(_) = self.role {
                self.follow(now, self.state.term(), None, out);
            }
        }
    }

    /// Records a data loss of unknown extent. The member neither votes nor campaigns until
    /// [`Self::has_everything`] is called.
    pub fn lost_everything(&mut self, now: Instant, out: &mut Output) {
        let mark = Position { term: Term(u64::MAX), index: Index(u64::MAX) };
        self.acknowledged_before(now, mark, out);
    }

    /// Lets the member vote and campaign again, once its log is known to hold every committed entry
    /// that it ever acknowledged.
    pub fn has_everything(&mut self) {
        self.state.mark = None;
    }

    /// Records that this member was removed. It keeps voting, because members that have not applied the
    /// removal may need its vote.
    pub fn removed(&mut self) {
        self.state.is_removed = true;
    }

    /// Whether the durable log is at least as up to date as every entry that a leader has overwritten.
    ///
    /// Until then, old WAL records must be kept: they are the only proof that those entries were not
    /// lost. They must also be kept between a snapshot's installation and the durable log reset, or
    /// recovery would mistake the remaining records for entries that follow the snapshot.
    #[must_use]
    pub fn has_passed_replaced(&self) -> bool {
        self.last_durable().is_some_and(|durable| durable >= self.state.newest)
    }

    /// Panics if an invariant is broken; for the simulator and the fuzzer.
    pub fn check(&self) {
        self.state.check();
        self.role.check(&self.state);
    }
}
