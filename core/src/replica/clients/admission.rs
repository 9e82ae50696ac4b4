//! Admission control: refuses requests early for size, overload, lack of space, or an unsafe membership
//! change.

use crate::identity::MemberId;
use crate::limits;
use crate::raft::{Raft, RoleName};
use crate::replica::life::peers::Peers;
use crate::replica::{Failure, Options, Read, Request};
use crate::store::State;
use crate::store::command::{Body, Space};
use crate::store::membership::{Change, Member, Membership, MembershipError};
use crate::store::v3;
use crate::time::{Duration, Instant};

/// How long members must have been connected before the membership may change (etcd).
const HEALTHY_AFTER: Duration = Duration::from_secs(5);
/// What etcd adds to the size of each key that is put.
const PUT_OVERHEAD_BYTES: u64 = 256;
/// The size that etcd charges against the quota for a lease.
const LEASE_COST_BYTES: u64 = 64;

/// The inputs of an admission decision.
pub(crate) struct View<'a> {
    pub(crate) now: Instant,
    pub(crate) options: &'a Options,
    pub(crate) state: &'a State,
    pub(crate) member: MemberId,
    pub(crate) peers: &'a Peers,
    pub(crate) raft: &'a Raft,
    pub(crate) waiting: usize,
    pub(crate) memory_is_short: bool,
    pub(crate) stopping: bool,
}

/// Which peers this member is connected to.
#[derive(Clone, Copy)]
pub(crate) struct Reach<'a> {
    pub(crate) now: Instant,
    pub(crate) member: MemberId,
    pub(crate) peers: &'a Peers,
}

/// The checks that apply to every request, before authorization.
pub(crate) fn refuse_any(view: &View<'_>, request: &Request) -> Option<Failure> {
    // Cancelling a watch has no response, and only frees resources.
    if matches!(request, Request::V3Unwatch(_)) {
        return None;
    }
    if view.stopping {
        return Some(Failure::Stopped);
    }
    if view.waiting >= limits::REQUESTS_PENDING_MAX {
        return Some(Failure::TooManyRequests);
    }
    if is_learner(view) && !is_allowed_on_learner(request) {
        return Some(Failure::Learner);
    }
    None
}

/// The checks for each kind of request. For v3 they run after the early authorization, so that an
/// unauthenticated client cannot raise an alarm.
pub(crate) fn refuse(view: &View<'_>, request: &Request) -> Option<Failure> {
    match request {
        Request::OnBehalf { request, .. } => refuse(view, request),
        Request::Read(Read::V2Watch(_) | Read::V3Watch { .. }) if view.memory_is_short => {
            Some(Failure::TooManyRequests)
        }
        Request::Write(Body::V3(v3::Write::Txn(txn)))
            if view.state.v3().reads_waiting() >= limits::LONG_READS_WITHIN_MAX && reads(txn) =>
        {
            Some(Failure::TooManyRequests)
        }
        Request::Write(Body::V3(write)) => refuse_over_quota(view, put_cost(write)),
        Request::LeaseGrant { .. } => refuse_over_quota(view, LEASE_COST_BYTES),
        Request::Write(Body::Membership(change)) => refuse_change(view, change),
        Request::TransferLeadership(target) => refuse_transfer(view, *target),
        _ => None,
    }
}

fn is_learner(view: &View<'_>) -> bool {
    view.state.membership().members.get(&view.member).is_some_and(|member| member.is_learner)
}

fn is_allowed_on_learner(request: &Request) -> bool {
    match request.asked() {
        Request::Read(read) => read.is_allowed_on_learner(),
        Request::Publish { .. } | Request::Authenticate { .. } | Request::Permission(_) => true,
        _ => false,
    }
}

/// The size limit of an encoded command. The API layer limits v3 requests by their size as etcd measures it,
/// and our encoding may be somewhat longer.
pub(crate) fn bytes_max(options: &Options, body: &Body) -> usize {
    match body {
        Body::V3(_) => options.request_bytes_max.saturating_add(limits::REQUEST_OVERHEAD_BYTES),
        _ => limits::ENTRY_BYTES_MAX,
    }
}

/// The resources that this member is short of. They limit both local and forwarded writes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shortage {
    /// If the WAL cannot grow, the space in it that is left for clients' writes.
    pub(crate) spare_log_bytes: Option<u64>,
    /// The disk has no room for writes that add data.
    pub(crate) space_is_short: bool,
    /// This member, or a voter, has reached its memory limit.
    pub(crate) short_of_memory: Option<MemberId>,
}

impl Shortage {
    /// Why a command is refused, if it is. Deletions are accepted until the WAL is nearly full, because nothing
    /// else can free space. The members' own commands are never refused.
    pub(crate) fn refuse(self, body: &Body) -> Option<Failure> {
        let Self { spare_log_bytes, space_is_short, short_of_memory } = self;
        let log_is_full = spare_log_bytes == Some(0);
        if !(log_is_full || space_is_short || short_of_memory.is_some()) {
            return None;
        }
        match body.space() {
            Space::Reserved => None,
            _ if log_is_full => Some(Failure::NoSpace),
            Space::LogOnly => None,
            Space::Grows if space_is_short => Some(Failure::NoSpace),
            Space::Grows => short_of_memory.map(Failure::MemoryLimit),
        }
    }
}

fn refuse_over_quota(view: &View<'_>, cost: u64) -> Option<Failure> {
    let quota = view.options.quota_bytes?;
    (cost > 0 && view.state.v3().bytes() + cost >= quota).then_some(Failure::NoSpace)
}

/// The bytes that a write may add. For a transaction, the larger of its two branches counts.
fn put_cost(write: &v3::Write) -> u64 {
    match write {
        v3::Write::Put(put) => cost_of_put(put),
        v3::Write::DeleteRange(_) | v3::Write::Compact { .. } => 0,
        v3::Write::Txn(txn) => cost_of_txn(txn),
    }
}

fn cost_of_put(put: &v3::Put) -> u64 {
    let value = put.value.as_ref().map_or(0, |value| value.len());
    (put.key.len() + value) as u64 + PUT_OVERHEAD_BYTES
}

fn cost_of_txn(txn: &v3::Txn) -> u64 {
    let list = |ops: &[v3::Op]| ops.iter().map(cost_of_op).sum::<u64>();
    list(&txn.success).max(list(&txn.failure))
}

/// Whether a transaction may read a range.
fn reads(txn: &v3::Txn) -> bool {
    txn.success.iter().chain(&txn.failure).any(|op| match op {
        v3::Op::Range(_) => true,
        v3::Op::Txn(within) => reads(within),
        v3::Op::Put(_) | v3::Op::DeleteRange(_) => false,
    })
}

fn cost_of_op(op: &v3::Op) -> u64 {
    match op {
        v3::Op::Put(put) => cost_of_put(put),
        v3::Op::Txn(txn) => cost_of_txn(txn),
        v3::Op::Range(_) | v3::Op::DeleteRange(_) => 0,
    }
}

fn refuse_transfer(view: &View<'_>, target: MemberId) -> Option<Failure> {
    let members = &view.state.membership().members;
    if view.raft.role() != RoleName::Leader {
        return Some(Failure::NotLeader);
    }
    let votes = members.get(&target).is_some_and(|member| !member.is_learner);
    // Reject a leadership transfer to a member that would refuse writes, unless this leader refuses them too.
    let is_worse = !view.raft.is_fit(target) && view.raft.is_fit(view.member);
    (!votes || is_worse).then_some(Failure::BadTransferee)
}

/// The checks of a membership change that depend on this member's connections. The leader checks whether a
/// learner is ready. All other checks run at apply, where every member gets the same result.
fn refuse_change(view: &View<'_>, change: &Change) -> Option<Failure> {
    let membership = view.state.membership();
    let refusal = match change {
        Change::Add(_) | Change::Remove(_) if view.options.strict_reconfig_check => {
            refuse_strictly(view.reach(), membership, change)
        }
        _ => None,
    };
    refusal.map(Failure::Membership)
}

/// The leader's checks of a membership change that it is about to propose.
///
/// As in etcd, the member that received the request has already run the strict check, according to its own
/// flags. A change that had to wait is checked `again`, because two changes that are each safe may be unsafe
/// in sequence.
pub(crate) fn refuse_proposal(
    raft: &Raft,
    options: &Options,
    membership: &Membership,
    again: Option<Reach<'_>>,
    change: &Change,
) -> Option<MembershipError> {
    match (change, again) {
        (Change::Promote(id), _) => refuse_promotion(raft, options, membership, *id),
        (_, Some(reach)) if options.strict_reconfig_check => {
            refuse_strictly(reach, membership, change)
        }
        _ => None,
    }
}

/// A learner must have nearly all of the log (etcd: 90 %) before it is promoted. Only a leader can
/// tell.
fn refuse_promotion(
    raft: &Raft,
    options: &Options,
    membership: &Membership,
    id: MemberId,
) -> Option<MembershipError> {
    let Some(member) = membership.members.get(&id) else { return Some(MembershipError::NotFound) };
    if !member.is_learner {
        return Some(MembershipError::NotLearner);
    }
    let matched = raft.match_index(id).map_or(0, |index| index.0);
    if matched * 10 < raft.last().index.0 * 9 {
        return Some(MembershipError::LearnerNotReady);
    }
    // The learner has the log, so it has started.
    let started = started_voters(membership, None) + 1;
    let enough = started >= majority(voters(membership).count() + 1);
    (options.strict_reconfig_check && !enough).then_some(MembershipError::NotEnoughStarted)
}

fn voters(membership: &Membership) -> impl Iterator<Item = &Member> {
    membership.members.values().filter(|member| !member.is_learner)
}

fn started_voters(membership: &Membership, without: Option<MemberId>) -> usize {
    voters(membership).filter(|m| !m.name.is_empty() && Some(m.id) != without).count()
}

fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// `--strict-reconfig-check`: enough started voters for a quorum of the new set, and enough of
/// them connected.
fn refuse_strictly(
    reach: Reach<'_>,
    membership: &Membership,
    change: &Change,
) -> Option<MembershipError> {
    match change {
        Change::Add(member) | Change::AddLearner(member, _) => {
            refuse_addition(reach, membership, member.is_learner)
        }
        Change::Remove(id) => {
            let target = membership.members.get(id).filter(|target| !target.is_learner)?;
            refuse_removal(reach, membership, target.id)
        }
        Change::Update(..) | Change::Promote(_) => None,
    }
}

fn refuse_addition(
    reach: Reach<'_>,
    membership: &Membership,
    learner: bool,
) -> Option<MembershipError> {
    let (started, size) = (started_voters(membership, None), voters(membership).count());
    // A single member may always add a second one, or a cluster could not be rebuilt from it.
    let is_single = started == 1 && size == 1;
    if !learner && !is_single && started < majority(size + 1) {
        return Some(MembershipError::NotEnoughStarted);
    }
    // As in etcd, the connected voters must be a quorum of the enlarged cluster, even if the new member is a
    // learner.
    let up = voters(membership).filter(|member| reach.is_up(member.id)).count();
    (size > 1 && up < majority(size + 1)).then_some(MembershipError::Unhealthy)
}

/// Removing a member that is already down skips the connectivity check, because no quorum depends on it.
fn refuse_removal(
    reach: Reach<'_>,
    membership: &Membership,
    id: MemberId,
) -> Option<MembershipError> {
    let size_after = voters(membership).count() - 1;
    if started_voters(membership, Some(id)) < majority(size_after) {
        return Some(MembershipError::NotEnoughStarted);
    }
    if id != reach.member && !reach.peers.is_connected(id) {
        return None;
    }
    let others = voters(membership).filter(|member| member.id != id);
    let up = others.filter(|member| reach.is_up(member.id)).count();
    assert!(up <= size_after, "only the voters that stay are counted");
    (up < majority(size_after)).then_some(MembershipError::Unhealthy)
}

/// Whether every voter has been connected for long enough.
pub(crate) fn connects_all(view: &View<'_>) -> bool {
    let reach = view.reach();
    voters(view.state.membership()).all(|member| reach.is_up(member.id))
}

impl View<'_> {
    fn reach(&self) -> Reach<'_> {
        Reach { now: self.now, member: self.member, peers: self.peers }
    }
}

impl Reach<'_> {
    fn is_up(&self, id: MemberId) -> bool {
        id == self.member || self.peers.connected_for(self.now, id, HEALTHY_AFTER)
    }
}
