//! What a member keeps in every role (Raft paper, figure 2: "state on all servers").

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::claims::{Claims, Needs};
use super::log::Log;
use super::writes::Writes;
use super::{
    Configuration, HardState, Index, Message, Options, Output, Position, ReadContext, Restored,
    SnapshotId, Term,
};
use crate::identity::MemberId;
use crate::plant::Bug;
use crate::random::Random;
use crate::time::{Duration, Instant};

/// The reserve of replicated entries is this fraction of the largest tail: see [`Common::evict`].
const RESERVE_PART: usize = 16;
/// Elections allow for a WAL write of at most this many election timeouts.
const SYNC_TIMEOUTS_MAX: u32 = 10;

/// See the module.
///
/// # Invariants
/// - `applied_index <= commit_index <=` the log's last index. Neither goes back, nor does the term.
/// - What leaves in a message is durable where the message promises it.
#[derive(Debug)]
pub(super) struct Common {
    pub(super) options: Options,
    pub(super) random: Random,
    pub(super) hard_state: HardState,
    pub(super) log: Log,
    pub(super) writes: Writes,
    pub(super) claims: Claims,
    pub(super) commit_index: Index,
    pub(super) applied_index: Index,
    pub(super) configuration: Configuration,
    /// Up to here the log is that of the present term's leader. Nothing beyond it is acknowledged
    /// or, on the leader's word, committed.
    pub(super) verified: Index,
    /// What this member once acknowledged and may have lost since.
    pub(super) mark: Option<Position>,
    /// The newest entry that the log ever held. What is missing up to it was replaced by leaders,
    /// and not lost by the disk: entries reach the disk in the order in which they are
    /// acknowledged, so who ever held this one held everything acknowledged before it.
    pub(super) newest: Position,
    /// What was made of the log up to here is wrong: see [`Raft::fence`](super::Raft::fence).
    pub(super) fenced_at: Option<Index>,
    /// See [`Raft::set_loading`](super::Raft::set_loading).
    pub(super) is_loading: bool,
    /// When the term last rose by more than any message may raise it.
    pub(super) leapt_at: Option<Instant>,
    /// See [`Raft::campaign_only_after`](super::Raft::campaign_only_after).
    pub(super) campaigns_after: Option<Term>,
    /// This member was removed from the cluster.
    pub(super) is_removed: bool,
    /// The last term in which this member has heard a leader. Zero once it has withdrawn a pre-vote.
    pub(super) followed_in: Term,
    /// The peers that have reported, on their present connection, that they have lost nothing.
    pub(super) intact_peers: BTreeSet<MemberId>,
    /// The members that would refuse writes as the leader, perhaps this one too. They are chosen last.
    pub(super) unfit: BTreeSet<MemberId>,
    /// The newest time that was told.
    pub(super) now: Instant,
    /// Reads asked for since the last flush.
    pub(super) reads: Vec<ReadContext>,
}

impl Common {
    pub(super) fn new(options: Options, restored: Restored, now: Instant, random: Random) -> Self {
        let Restored { hard_state, base, tail, last, newest, commit_index, .. } = restored;
        let Restored { configuration, applied_index, .. } = restored;
        assert!(commit_index >= base.index, "a checkpoint covers only what is committed");
        assert!(commit_index <= last.index, "what is committed is in the log");
        assert!(applied_index <= commit_index, "only what is committed is applied");
        configuration.check();
        Self {
            options,
            random,
            hard_state,
            log: Log::new(base, tail, last, applied_index),
            writes: Writes::new(hard_state, last.index, commit_index),
            claims: Claims::default(),
            commit_index,
            applied_index,
            configuration,
            verified: commit_index,
            mark: None,
            newest: if Bug::ForgottenEntries.is_planted() { last } else { newest.max(last) },
            fenced_at: None,
            is_loading: false,
            leapt_at: None,
            campaigns_after: None,
            is_removed: false,
            followed_in: Term(0),
            intact_peers: BTreeSet::new(),
            unfit: BTreeSet::new(),
            now,
            reads: Vec::new(),
        }
    }

    pub(super) fn id(&self) -> MemberId {
        self.options.id
    }

    pub(super) fn term(&self) -> Term {
        self.hard_state.term
    }

    /// A new term begins: its leader, whoever that will be, has shown nothing of its log yet. But
    /// what is committed is in it (leader completeness).
    pub(super) fn enter_term(&mut self, term: Term, vote: Option<MemberId>) {
        assert!(term > self.hard_state.term, "terms never go back");
        self.hard_state = HardState { term, vote };
        self.verified = self.commit_index;
    }

    /// A fresh election timeout: more than the base, at most twice of it, so that members that
    /// lose their leader together seldom campaign together (Raft paper, 5.2). Whoever could lead only
    /// to hand over lets the others go first.
    pub(super) fn election_timeout(&mut self) -> Duration {
        let base = self.options.election_timeout;
        // Without pre-vote, a campaign is invisible until its term is durable. Members whose timeouts
        // are closer together than that split the votes.
        let spread = if self.options.pre_vote { base } else { base + self.slow_sync_time() * 4 };
        let nanoseconds = u64::try_from(spread.as_nanos()).unwrap_or(u64::MAX).max(1);
        let courtesy = if self.fenced_at.is_some() { base * 2 } else { Duration::ZERO };
        base + courtesy + Duration::from_nanos(1 + self.random.below(nanoseconds))
    }

    /// The time of the latest WAL write if it matters to an election, and otherwise zero. It is
    /// limited, so that a disk that hung once does not keep its member from campaigning.
    pub(super) fn slow_sync_time(&self) -> Duration {
        let (took, base) = (self.writes.sync_time(), self.options.election_timeout);
        if took < base / 4 { Duration::ZERO } else { took.min(base * SYNC_TIMEOUTS_MAX) }
    }

    /// Whether this member may ask for votes at all.
    ///
    /// Not while a committed change of the configuration waits to be applied: it would count the
    /// wrong majority (etcd-io/etcd#7280). Not while its log may lack what it acknowledged.
    pub(super) fn may_campaign(&self) -> bool {
        let waits = self.log.first_change().is_some_and(|change| change <= self.commit_index);
        let is_early = self.campaigns_after.is_some_and(|term| self.log.last().term <= term);
        self.configuration.is_voter(self.id())
            && self.mark.is_none()
            && !waits
            && !is_early
            && !self.is_loading
    }

    /// An order: sent at once. It carries a term, which must be durable even so.
    pub(super) fn order(&self, to: MemberId, message: Message, out: &mut Output) {
        assert!(self.writes.holds_term(self.term()), "a leader's term is durable");
        assert!(message.term() == self.term(), "an order is given in the present term");
        out.messages.push((to, message));
    }

    /// A claim of nothing but the present term.
    pub(super) fn claim_term(&mut self, to: MemberId, message: Message, out: &mut Output) {
        let hard_state = HardState { term: self.term(), vote: None };
        self.claim(to, message, Needs { hard_state, index: Index(0) }, out);
    }

    /// Tells a leader how much of a snapshot is here; `None` refuses it, or what is left of it.
    pub(super) fn answer_chunk(
        &mut self,
        to: MemberId,
        snapshot: SnapshotId,
        received: Option<u64>,
        out: &mut Output,
    ) {
        let answer =
            Message::ChunkAnswer { term: self.term(), snapshot, received, installed: false };
        self.claim_term(to, answer, out);
    }

    /// A claim.
    pub(super) fn claim(&mut self, to: MemberId, message: Message, needs: Needs, out: &mut Output) {
        assert!(needs.hard_state.term == self.term(), "a claim is made in the present term");
        self.claims.make(to, message, needs, &self.writes, out);
    }

    /// Everything up to here is committed; what was known before stays known.
    pub(super) fn commit(&mut self, index: Index) {
        assert!(index <= self.log.last().index, "what is committed is in the log");
        self.commit_index = self.commit_index.max(index);
    }

    /// How far apply may go: what is committed *and* durable here, so that a restart never shows
    /// an older state. And not past a change of the configuration before a restart would know that
    /// it is committed: others rely on whoever has applied it, and the removed one goes.
    pub(super) fn applicable_index(&self) -> Index {
        if self.fenced_at.is_some() || self.is_loading {
            return self.applied_index;
        }
        if Bug::EarlyApply.is_planted() {
            return self.commit_index;
        }
        let forgotten = |change: &Index| *change > self.writes.durable_commit();
        let change = self.log.first_change().filter(forgotten).map(Index::previous);
        let known = change.unwrap_or(self.commit_index).min(self.commit_index);
        known.min(self.writes.durable_index()).max(self.applied_index)
    }

    /// Whether a candidate whose log ends with this entry is up to date.
    ///
    /// A removed member's log counts as far as it is committed: no majority ever needed it for what
    /// lies behind its removal. So whoever has not heard yet that the removal is committed can have
    /// its vote, and finish it.
    ///
    /// The term is that of the last entry all the same. What is committed may be older than the entry by
    /// which it became so, which lies behind it; and a candidate may have something else in its place,
    /// of a term between the two.
    ///
    /// An older term suffices if this log has the candidate's last entry, because the two logs are then equal
    /// up to it. A leader can crash after it has sent an entry, and before it has synced it.
    pub(super) fn accepts_candidate(&self, theirs: Position) -> bool {
        let last = self.log.last();
        if !self.is_removed {
            return theirs >= last;
        }
        theirs >= Position { term: last.term, index: self.commit_index }
            || theirs.index >= self.commit_index && self.log.term(theirs.index) == Some(theirs.term)
    }

    /// A snapshot brings something new only if it reaches further than this.
    pub(super) fn snapshot_floor(&self) -> Index {
        if self.fenced_at.is_some() { self.applied_index } else { self.commit_index }
    }

    /// Whether no more entries are taken until apply has caught up. What is *not* committed never
    /// counts: it may need more entries to become so, and its leader bounds it.
    pub(super) fn is_full(&mut self) -> bool {
        self.evict(self.applied_index);
        let bytes_max = match self.is_loading {
            true => self.options.tail_bytes_max / RESERVE_PART,
            false => self.options.tail_bytes_max + self.options.uncommitted_bytes_max,
        };
        self.applied_index < self.commit_index && self.log.tail_bytes() > bytes_max
    }

    /// Lets applied entries leave memory once the tail is too large, or nobody is there to want
    /// them: whoever joins then is served from the disk.
    ///
    /// No follower needs the entries up to `replicated` from this member. Only a small reserve of them
    /// is kept, for the followers that lag when this member becomes the leader.
    pub(super) fn evict(&mut self, replicated: Index) {
        let keep_behind = self.applied_index.min(self.writes.durable_index());
        let is_alone =
            self.configuration.voters.len() == 1 && self.configuration.learners.is_empty();
        let has_reserve = self.log.tail_bytes() > self.options.tail_bytes_max / RESERVE_PART;
        let unwanted = if is_alone || has_reserve { replicated } else { Index(0) };
        self.log.evict(self.options.tail_bytes_max, keep_behind, unwanted);
    }

    /// The repair mark is passed when the log holds, durably and as its leader has it, an entry
    /// at least as up to date. Everything committed up to the mark is then below that entry.
    pub(super) fn repaired(&mut self) {
        let index = self.verified.min(self.writes.durable_index());
        if let Some(term) = self.log.term(index)
            && self.mark.is_some_and(|mark| Position { term, index } >= mark)
        {
            self.mark = None;
        }
    }

    /// Leaders have removed entries, or are about to: remembers what was there.
    pub(super) fn remember_last(&mut self) {
        self.newest = self.newest.max(self.log.last());
    }

    /// Whether anything at all may be sent that carries the present term.
    pub(super) fn term_is_durable(&self) -> bool {
        self.writes.holds_term(self.term())
    }

    /// Panics if an invariant is broken.
    pub(super) fn check(&self) {
        assert!(self.applied_index <= self.commit_index, "only what is committed is applied");
        assert!(self.commit_index <= self.log.last().index, "what is committed is in the log");
        assert!(self.log.last().term <= self.term(), "no entry is newer than the term");
        self.configuration.check();
        self.log.check();
        self.writes.check(self.log.last().index);
        self.claims.check(self.term(), &self.writes);
    }

    /// The randomised time at which an unheard leader is given up.
    pub(super) fn election_deadline(&mut self, now: Instant) -> Instant {
        now + self.election_timeout()
    }
}
