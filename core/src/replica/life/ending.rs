//! How a member stops: on request, after its removal from the cluster, or on a fatal error.

use alloc::collections::BTreeSet;

use crate::identity::MemberId;
use crate::plant::Bug;
use crate::raft::RoleName;
use crate::replica::{
    Effect, Effects, Failure, LeaderReason, Options, Replica, Response, StopReason,
};
use crate::store::command::Body;
use crate::store::membership::Change;
use crate::time::{Duration, Instant};

/// How long a member that is shutting down tries to transfer leadership.
pub(crate) const HANDOVER_TIME: Duration = Duration::from_secs(1);

/// How many election timeouts a removed member keeps running if no majority confirms its removal. That is
/// enough for the others to elect a leader with its vote.
const FAREWELL_TIMEOUTS: u32 = 5;

/// The peers that report that this member was removed.
///
/// Applying its own removal is not enough for a member to exit. The remaining members may hold the change
/// without knowing that it is committed, and so may still need its vote. In a cluster of two, the remaining
/// member certainly would (etcd-io/etcd#10563). So a removed member keeps responding, even after a restart,
/// until a majority of the other voters report its removal. After a long absence its member list may be
/// outdated, so it also accepts fewer reports after some time without a leader. Without any report it keeps
/// running, which is harmless: it cannot campaign, and no member waits for it. Once it has its own removal,
/// it ignores the members that it lists as learners, even if they have been promoted since.
///
/// A peer that reports the removal while this member has a leader has started its own cluster
/// (`--force-new-cluster`). If this member had a leader before the first report, its cluster was never lost,
/// and it continues. If its cluster recovered only afterwards, it exits, because both clusters would accept
/// writes under one ID (etcd exits in both cases). Between members of 0.4.0 or later, the network layer
/// passes such a report on only after this member's cluster has given way to the forced one.
///
/// # Invariants
/// - The members in `heard_from` were voters when they reported the removal.
#[derive(Default)]
pub(crate) struct Farewells {
    heard_from: BTreeSet<MemberId>,
    /// When the current series of reports began.
    since: Option<Instant>,
    /// When the latest report arrived.
    last: Instant,
    /// This member has had a leader since it started, at a time when no removal was reported.
    was_led: bool,
}

impl Farewells {
    /// Records that this member has a leader.
    pub(crate) fn led(&mut self) {
        self.was_led |= self.since.is_none();
    }

    /// When to decide whether to exit or to dismiss the reports.
    pub(crate) fn deadline(&self, options: &Options) -> Option<Instant> {
        self.since.map(|since| since + patience(options))
    }
}

/// How long to wait before acting on reports from less than a majority.
fn patience(options: &Options) -> Duration {
    options.raft.election_timeout * FAREWELL_TIMEOUTS
}

impl Replica {
    pub(crate) fn on_stop(&mut self, effects: &mut Effects) {
        if self.stopping_since.is_none() {
            self.stopping_since = Some(self.now.monotonic);
            self.begin_last_upload();
            // If the leadership transfer fails, the member stops anyway and the others hold an election.
            let successor = self.failover.successor(self.now.monotonic, &self.raft);
            let _ = self.hand_over_to(successor, LeaderReason::Shutdown, effects);
        }
    }

    /// Whether this member has applied its removal, or believes a peer that reports it. It may still
    /// vote, but must serve no client.
    #[must_use]
    pub fn accepts_removal(&self) -> bool {
        self.farewells.since.is_some() || self.membership().removed.contains(&self.member)
    }

    /// A peer says that this member was removed.
    pub(crate) fn on_removed(&mut self, by: MemberId, effects: &mut Effects) {
        if self.machine.state().configuration().is_voter(by) {
            self.farewells.heard_from.insert(by);
        } else if self.membership().members.contains_key(&by) && self.has_own_removal() {
            // A learner can know that the removal is committed while the voters do not, and still need this
            // member's vote.
            return;
        }
        self.farewells.since.get_or_insert(self.now.monotonic);
        self.farewells.last = self.now.monotonic;
        self.advance_removal(effects);
    }

    /// Whether this member's state or log has its removal.
    fn has_own_removal(&self) -> bool {
        let is_removal =
            |body| matches!(body, Body::Membership(Change::Remove(id)) if id == self.member);
        self.membership().removed.contains(&self.member) || self.unapplied().any(is_removal)
    }

    /// Stops a removed member once the others no longer need its vote.
    pub(crate) fn advance_removal(&mut self, effects: &mut Effects) {
        if Bug::EarlyFarewell.is_planted()
            && self.raft.role() != RoleName::Leader
            && self.machine.state().membership().removed.contains(&self.member)
        {
            return self.stop(StopReason::Removed, effects);
        }
        let Some(until) = self.farewells.deadline(&self.options) else { return };
        let mut others = self.machine.state().configuration().voters;
        others.remove(&self.member);
        let told = others.intersection(&self.farewells.heard_from).count();
        let Farewells { last, was_led, .. } = self.farewells;
        let (now, is_led) = (self.now.monotonic, self.raft.leader().is_some());
        let is_too_late = is_led && !was_led && last >= until;
        if told * 2 > others.len() || (now >= until && !is_led) || is_too_late {
            self.stop(StopReason::Removed, effects);
        } else if is_led && (was_led || now >= last + patience(&self.options)) {
            self.farewells.since = None;
        }
    }

    pub(crate) fn advance_stop(&mut self, effects: &mut Effects) {
        let Some(since) = self.stopping_since.filter(|_| !self.stopped) else { return };
        let leads = self.raft.role() == RoleName::Leader;
        let patient = self.now.monotonic.since(since) < HANDOVER_TIME;
        // When all members shut down at once, the last ones have no peer to transfer leadership to.
        let mut others = self.machine.state().configuration().voters.into_iter();
        let is_followed = others.any(|id| id != self.member && self.peers.is_connected(id));
        let hands_over = (leads || self.leases.are_kept_here()) && patient && is_followed;
        if !hands_over && self.last_upload_deadline().is_none() {
            self.storage.close_gap(&self.raft, effects);
            self.stop(StopReason::Asked, effects);
        }
    }

    pub(crate) fn stop(&mut self, reason: StopReason, effects: &mut Effects) {
        if self.stopped {
            return;
        }
        let reads = self.reads.drain().into_iter().chain(self.early.release());
        for read in reads.chain(self.leases.drain()) {
            self.answer_to(read.asked_by, Err(Failure::Stopped), effects);
        }
        if reason == StopReason::Removed
            && let Some(request) = self.proposals.writes.take_removal()
        {
            // A client requested the removal through this member, and the peers have confirmed it.
            let others = self.machine.state().membership().members.values();
            let others = others.filter(|member| member.id != self.member).cloned().collect();
            self.reply(request, Ok(Response::Members(others)), effects);
        }
        for (request, _) in core::mem::take(&mut self.alarming) {
            self.reply(request, Err(Failure::NoSpace), effects);
        }
        let at_jobs = self.jobs.drain().into_iter().chain(self.credentials.drain());
        let at_jobs = at_jobs.chain(self.sessions.drain());
        for request in self.proposals.writes.drain().into_iter().chain(at_jobs) {
            self.reply(request, Err(Failure::Stopped), effects);
        }
        self.stopped = true;
        if !matches!(reason, StopReason::Disk(..)) {
            self.storage.leave(effects);
        }
        effects.push(Effect::Stop(reason));
    }
}
