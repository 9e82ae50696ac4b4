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

/// Entries that all followers have may stay in memory up to `tail_bytes_max` divided by this: see
/// [`Common::evict`].
const RESERVE_PART: usize = 16;
/// Election timeouts are extended to allow for slow WAL writes. A write counts as taking at most this many
/// election timeouts.
const SYNC_TIMEOUTS_MAX: u32 = 10;

/// The state that all roles share.
///
/// # Invariants
/// - `applied_index <= commit_index <=` the log's last index. Neither decreases, nor does the term.
/// - A message is sent only once the state that it depends on is durable.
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
    /// The log is known to match the current leader's up to this index. A follower neither acknowledges
    /// nor commits entries beyond it.
    pub(super) verified: Index,
    /// The last entry that this member acknowledged, if it may have lost it. While this is set, the
    /// member neither votes nor campaigns.
    pub(super) mark: Option<Position>,
    /// The most up-to-date entry that the log held before any truncation.
    ///
    /// Entries missing up to it were overwritten by a leader, not lost by the disk. Entries become
    /// durable in the order in which they are acknowledged, so a disk that held this one also held all
    /// that were acknowledged earlier.
    pub(super) newest: Position,
    /// The index at which this member's state was found to diverge: see
    /// [`Raft::fence`](super::Raft::fence).
    pub(super) fenced_at: Option<Index>,
    /// See [`Raft::set_loading`](super::Raft::set_loading).
    pub(super) is_loading: bool,
    /// See [`Raft::set_distrusts_terms`](super::Raft::set_distrusts_terms).
    pub(super) distrusts_terms: bool,
    /// When this member last let the term jump by more than `TERM_STEP_MAX`.
    pub(super) leapt_at: Option<Instant>,
    /// See [`Raft::campaign_only_after`](super::Raft::campaign_only_after).
    pub(super) campaigns_after: Option<Term>,
    /// A leader and this member have committed different entries at the same index. This member exits once it
    /// has recorded the conflict on disk.
    pub(super) is_overruled: bool,
    /// This member was removed from the cluster.
    pub(super) is_removed: bool,
    /// The last term in which this member has heard a leader. It identifies the first election after that
    /// leader is lost. Reset to zero when this member abandons its pre-vote for another candidate.
    pub(super) followed_in: Term,
    /// The peers that have reported, on their present connection, that they have lost nothing.
    pub(super) intact_peers: BTreeSet<MemberId>,
    /// The members that would refuse writes as the leader, perhaps including this one. They campaign last,
    /// and are avoided as targets of a leadership transfer.
    pub(super) unfit: BTreeSet<MemberId>,
    /// The latest time that the caller has passed in.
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
            distrusts_terms: false,
            leapt_at: None,
            campaigns_after: None,
            is_overruled: false,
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

    /// Enters a new term. Only committed entries are known to match the log of its leader (leader
    /// completeness).
    pub(super) fn enter_term(&mut self, term: Term, vote: Option<MemberId>) {
        assert!(term > self.hard_state.term, "terms never go back");
        self.hard_state = HardState { term, vote };
        self.verified = self.commit_index;
    }

    /// A random election timeout, normally between one and two times the base, which makes split votes
    /// rare (Raft paper, 5.2).
    ///
    /// A fenced member (one whose state has diverged) waits longer, because as the leader it could only
    /// transfer leadership.
    pub(super) fn election_timeout(&mut self) -> Duration {
        let base = self.options.election_timeout;
        // A campaign is invisible until its term is durable. Members whose timeouts are closer together
        // than that split the votes. Pre-vote usually prevents it, so it gets two terms to elect a leader.
        let invisible = if !self.options.pre_vote {
            self.slow_sync_time()
        } else if self.term() > self.log.last().term.next() {
            self.if_slow(self.writes.steady_sync_time())
        } else {
            Duration::ZERO
        };
        let spread = base + invisible * 4;
        let nanoseconds = u64::try_from(spread.as_nanos()).unwrap_or(u64::MAX).max(1);
        let courtesy = if self.fenced_at.is_some() { base * 2 } else { Duration::ZERO };
        base + courtesy + Duration::from_nanos(1 + self.random.below(nanoseconds))
    }

    /// The duration of the latest WAL write, if it was slow.
    pub(super) fn slow_sync_time(&self) -> Duration {
        self.if_slow(self.writes.sync_time())
    }

    /// The duration of a WAL write, or zero if it is below a quarter of the election timeout. It is capped,
    /// so that a disk that hung once does not keep its member from campaigning.
    fn if_slow(&self, took: Duration) -> Duration {
        let base = self.options.election_timeout;
        if took < base / 4 { Duration::ZERO } else { took.min(base * SYNC_TIMEOUTS_MAX) }
    }

    /// Whether this member may ask for votes at all.
    ///
    /// It may not while a committed configuration change is unapplied, because it would count the wrong
    /// quorum (etcd-io/etcd#7280), nor while its log may lack entries that it acknowledged.
    pub(super) fn may_campaign(&self) -> bool {
        let waits = self.log.first_change().is_some_and(|change| change <= self.commit_index);
        let is_early = self.campaigns_after.is_some_and(|term| self.log.last().term <= term);
        self.configuration.is_voter(self.id())
            && self.mark.is_none()
            && !waits
            && !is_early
            && !self.is_loading
            && !self.is_overruled
    }

    /// Sends a leader's message without waiting for the WAL. The term must already be durable.
    pub(super) fn order(&self, to: MemberId, message: Message, out: &mut Output) {
        assert!(self.writes.holds_term(self.term()), "a leader's term is durable");
        assert!(message.term() == self.term(), "an order is given in the present term");
        out.messages.push((to, message));
    }

    /// Sends a message once the current term is durable.
    pub(super) fn claim_term(&mut self, to: MemberId, message: Message, out: &mut Output) {
        let hard_state = HardState { term: self.term(), vote: None };
        self.claim(to, message, Needs { hard_state, index: Index(0) }, out);
    }

    /// Reports to the leader how many bytes of a snapshot have arrived. `None` rejects the snapshot.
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

    /// Sends a message once the state in `needs` is durable.
    pub(super) fn claim(&mut self, to: MemberId, message: Message, needs: Needs, out: &mut Output) {
        assert!(needs.hard_state.term == self.term(), "a claim is made in the present term");
        self.claims.make(to, message, needs, &self.writes, out);
    }

    /// Up to this index, an entry with the same term as the leader's is the same entry.
    pub(super) fn trusted(&self) -> Index {
        if self.distrusts_terms { self.verified } else { Index(u64::MAX) }
    }

    /// Raises the commit index to `index`. It never decreases.
    pub(super) fn commit(&mut self, index: Index) {
        assert!(index <= self.log.last().index, "what is committed is in the log");
        self.commit_index = self.commit_index.max(index);
    }

    /// The highest index that may be applied. It is committed *and* durable here, so that a restart
    /// never exposes an older state.
    ///
    /// A configuration change also waits until a commit index that covers it is durable. A removed
    /// member exits once enough members have applied its removal, so they must not forget it in a
    /// restart.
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
    /// A removed member compares only up to its commit index, since no quorum relied on it for entries
    /// after its removal. So a candidate that does not know yet that the removal is committed can get
    /// its vote, and complete the removal.
    ///
    /// The removed member still compares with the term of its last entry, not the term at its commit index.
    /// An entry may have been committed through a later entry of a newer term, and a candidate may hold a
    /// conflicting entry of a term between the two.
    ///
    /// A removed member also accepts a candidate with an older last term if its own log has the candidate's
    /// last entry, at or after the commit index: the two logs are then equal up to that entry. This happens
    /// when a leader crashes after it has sent an entry, but before it has synced that entry itself.
    pub(super) fn accepts_candidate(&self, theirs: Position) -> bool {
        let last = self.log.last();
        if !self.is_removed {
            return theirs >= last;
        }
        theirs >= Position { term: last.term, index: self.commit_index }
            || theirs.index >= self.commit_index && self.log.term(theirs.index) == Some(theirs.term)
    }

    /// A snapshot is useful only if its index is above this one.
    pub(super) fn snapshot_floor(&self) -> Index {
        if self.fenced_at.is_some() { self.applied_index } else { self.commit_index }
    }

    /// Whether a follower must drop new entries until apply catches up.
    ///
    /// This is never so when all committed entries are applied: the uncommitted ones may need further
    /// entries to commit, and the leader limits their size.
    pub(super) fn is_full(&mut self) -> bool {
        self.evict(self.applied_index);
        let bytes_max = match self.is_loading {
            true => self.options.tail_bytes_max / RESERVE_PART,
            false => self.options.tail_bytes_max + self.options.uncommitted_bytes_max,
        };
        self.applied_index < self.commit_index && self.log.tail_bytes() > bytes_max
    }

    /// Evicts applied entries from memory if the tail is too large or the cluster has no other member.
    /// A member that joins later is served from disk.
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

    /// Clears `mark` once the log holds a durable entry that matches the leader's and is at least as up
    /// to date. The log then contains every committed entry up to the mark.
    pub(super) fn repaired(&mut self) {
        let index = self.verified.min(self.writes.durable_index());
        if let Some(term) = self.log.term(index)
            && self.mark.is_some_and(|mark| Position { term, index } >= mark)
        {
            self.mark = None;
        }
    }

    /// Records the last entry in `newest`. Must be called before the log is truncated or reset.
    pub(super) fn remember_last(&mut self) {
        self.newest = self.newest.max(self.log.last());
    }

    /// Whether the current term is durable. No message may carry it before that.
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

    /// When a random election timeout that starts at `now` expires.
    pub(super) fn election_deadline(&mut self, now: Instant) -> Instant {
        now + self.election_timeout()
    }
}
