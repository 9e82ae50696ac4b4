//! Read-only accessors of the replica, for responses, metrics and the simulator's checkers.
//!
//! A *turn* is one event-loop iteration. The *cluster key* is the secret with which members authenticate each
//! other. A *format level* is the cluster-wide version of the stored and transmitted formats.

use alloc::collections::BTreeSet;
use alloc::string::String;

use super::clients::{admission, proposals};
use super::life::periodic_proposals;
use super::{Header, Installation, LeasesKept, Levels, Operation, Replica, Status};
use crate::identity::MemberId;
use crate::raft::{Index, Position, Raft, RoleName, Term};
use crate::store::State;
use crate::store::alarm::{Alarm, Kind};
use crate::store::command::Body;
use crate::store::membership::{Member, Membership};
use crate::time::{Duration, Instant, Now, WallTime};

impl Replica {
    /// This member's own view of itself.
    #[must_use]
    pub fn status(&self) -> Status {
        let state = self.machine.state();
        let membership = state.membership();
        Status {
            cluster: membership.cluster,
            member: self.member,
            leader: self.raft.leader(),
            role: self.raft.role(),
            term: self.raft.term(),
            commit_index: self.raft.commit_index(),
            applied_index: self.machine.applied().index,
            counted_bytes: state.v3().bytes(),
            state_bytes: state.bytes(),
            disk_bytes: self.storage.disk_bytes(),
            is_learner: self.is_learner(),
        }
    }

    /// Which member this is.
    #[must_use]
    pub fn id(&self) -> MemberId {
        self.member
    }

    /// This member's record in the applied membership. `None` before it is added and after it is removed.
    #[must_use]
    pub fn member(&self) -> Option<&Member> {
        self.membership().members.get(&self.member)
    }

    /// Whether this member has no vote yet.
    #[must_use]
    pub fn is_learner(&self) -> bool {
        self.member().is_some_and(|member| member.is_learner)
    }

    /// Whether any of this member's log is on disk, so that a restart would not be taken for a first start.
    #[must_use]
    pub fn has_log(&self) -> bool {
        self.storage.has_log()
    }

    /// How long members wait for their leader before an election.
    #[must_use]
    pub fn election_timeout(&self) -> Duration {
        self.options.raft.election_timeout
    }

    /// How long a request waits for the cluster.
    #[must_use]
    pub fn request_timeout(&self) -> Duration {
        proposals::timeout(&self.options)
    }

    /// The current response header.
    #[must_use]
    pub fn header(&self) -> Header {
        let state = self.machine.state();
        Header {
            term: self.raft.term(),
            commit_index: self.raft.commit_index(),
            revision: state.revision(),
            v2_index: state.v2().index(),
        }
    }

    /// The number of this member's proposals whose outcome is not known yet.
    #[must_use]
    pub fn writes_waiting(&self) -> usize {
        self.proposals.writes.len()
    }

    /// This member's estimate of the cluster time, against which v2 TTLs are measured.
    #[must_use]
    pub fn time(&self, now: Now) -> WallTime {
        self.clock.read(now)
    }

    /// Whether this member leads, has applied all earlier terms, and has found no cluster key in them.
    #[must_use]
    pub fn lacks_key(&self) -> bool {
        self.raft.role() == RoleName::Leader
            && self.machine.applied().term == self.raft.term()
            && self.state().cluster_key().is_none()
    }

    /// The current term, if this member is the leader, has applied the entries of all earlier terms, and may
    /// serve its state (see `is_fenced`).
    pub(super) fn leads_in(&self) -> Option<Term> {
        (self.makes_periodic_proposals() && !self.is_fenced()).then(|| self.raft.term())
    }

    /// How long ago a client last wrote. None if no client write was applied since the state was loaded.
    #[must_use]
    pub fn since_client_write(&self, now: Now) -> Option<Duration> {
        self.state().witnessed().client_write.map(|stamp| self.since(now, stamp))
    }

    /// How long ago the cluster key was generated. None if it came from a snapshot.
    #[must_use]
    pub fn since_cluster_key(&self, now: Now) -> Option<Duration> {
        self.state().witnessed().cluster_key.map(|stamp| self.since(now, stamp))
    }

    fn since(&self, now: Now, stamp: WallTime) -> Duration {
        Duration::from_nanos(u64::try_from(self.time(now).0.saturating_sub(stamp.0)).unwrap_or(0))
    }

    /// The v3 operations that completed in the last turn, whichever member proposed them.
    #[must_use]
    pub fn operations(&self) -> &[Operation] {
        self.machine.operations()
    }

    /// Whether this member is receiving or installing a snapshot from the leader.
    #[must_use]
    pub fn is_installing(&self) -> bool {
        self.installation().is_some()
    }

    /// The progress of the snapshot that is being installed.
    #[must_use]
    pub fn installation(&self) -> Option<Installation> {
        self.storage.installation()
    }

    /// The number of long reads and writes in progress.
    #[must_use]
    pub fn works(&self) -> usize {
        self.machine.works()
    }

    /// The counts of leases that this member has renewed and expired as leader.
    #[must_use]
    pub fn leases_kept(&self) -> LeasesKept {
        self.leases.kept
    }

    /// The members that are low on memory, and so make this member reject writes that add data. Only this
    /// member itself and other voters count.
    pub fn short_of_memory(&self) -> impl Iterator<Item = MemberId> {
        let members = &self.membership().members;
        let votes = |id: &MemberId| members.get(id).is_some_and(|member| !member.is_learner);
        let own = self.memory_is_short.then_some(self.member);
        own.into_iter().chain(self.peers.short_of_memory().filter(votes))
    }

    /// The alarms as operators see them: those that were raised, NOSPACE for each member in
    /// [`Self::short_of_memory`], and CORRUPT during a [`Self::disagreement`]. The last two end by themselves.
    #[must_use]
    pub fn alarms(&self) -> BTreeSet<Alarm> {
        let short = self.short_of_memory().map(|member| Alarm { kind: Kind::NoSpace, member });
        let differing =
            self.disagreement().map(|_| Alarm { kind: Kind::Corrupt, member: self.member });
        self.state().alarms().iter().chain(short).chain(differing).collect()
    }

    /// The changes of members, users, roles and alarms, and the compactions, that took effect in the
    /// last turn. Entries that a start replays are left out.
    #[must_use]
    pub fn administered(&self) -> &[Body] {
        self.machine.administered()
    }

    /// The user to whom a token was issued, if this member remembers it. The token may no longer be valid, so
    /// use the result only to label a client, never to authorize a request.
    #[must_use]
    pub fn user_of_token(&self, token: &str) -> Option<&str> {
        self.sessions.user_of(token)
    }

    /// The format levels that this member and its peers support.
    #[must_use]
    pub fn levels(&self) -> &Levels {
        &self.levels
    }

    /// The members, as applied here.
    #[must_use]
    pub fn membership(&self) -> &Membership {
        self.machine.state().membership()
    }

    /// Whether etcd 3.4's `--strict-reconfig-check` would allow adding a member: every voter has been
    /// connected for five seconds. Later releases, and [`Body::Membership`], require only a quorum.
    #[must_use]
    pub fn passes_full_check(&self, now: Instant) -> bool {
        let view = admission::View { now, ..self.admission_view(0) };
        !self.options.strict_reconfig_check || admission::connects_all(&view)
    }

    /// The applied state, read only: for statistics and the simulator's checkers.
    #[must_use]
    pub fn state(&self) -> &State {
        self.machine.state()
    }

    /// Whether the state must not be served, because it differs from the quorum's or a snapshot is being
    /// loaded.
    #[must_use]
    pub fn is_fenced(&self) -> bool {
        self.raft.fenced_at().is_some() || self.is_loading_snapshot() || self.storage.is_overruled()
    }

    /// Whether the old state is freed, and the keys of a received snapshot are not loaded yet.
    #[must_use]
    pub fn is_loading_snapshot(&self) -> bool {
        self.state().is_placeholder()
    }

    /// The consensus state, read only: for the simulator's checkers.
    #[must_use]
    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    /// Whether the member list has this member's name.
    #[must_use]
    pub fn is_published(&self) -> bool {
        self.member().is_some_and(|member| !member.name.is_empty())
    }

    /// The replicated cluster version (`3.5.0`), once decided.
    #[must_use]
    pub fn cluster_version(&self) -> Option<&str> {
        self.machine.state().cluster_version()
    }

    /// The cluster version. Until a new cluster has decided it, the version that this member would propose.
    #[must_use]
    pub fn spoken_version(&self) -> String {
        let own = || periodic_proposals::cluster_version_of(&self.options.version);
        self.cluster_version().map_or_else(own, String::from)
    }

    /// The highest entry that this peer ever acknowledged to this member. It is sent in the handshake, so
    /// that a peer whose disk was rolled back can detect that.
    #[must_use]
    pub fn acknowledged_by(&self, peer: MemberId) -> Position {
        self.peers.acknowledged_by(peer)
    }

    /// The applied index and the state hash at it. None while a long write is still being applied.
    #[must_use]
    pub fn state_hash(&self) -> Option<(Index, u64)> {
        Some((self.machine.applied().index, self.machine.state().hash()?))
    }

    /// Panics if an invariant is broken; for the simulator and the fuzzer.
    pub fn check(&self) {
        self.raft.check();
        self.storage.check();
        self.machine.state().check();
        self.check_leases();
        let durable = self.raft.applicable_index();
        assert!(self.machine.applied().index <= durable, "only durable entries are applied");
    }
}
