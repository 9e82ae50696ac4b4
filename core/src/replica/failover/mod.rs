//! Notices where the cluster makes no progress, and moves the leadership to the best member.
//!
//! Twice in each election timeout, every member *reviews* its own [`Condition`], and sends it to all
//! peers. The leader then decides whether another voter should lead (`placement`). Durations are
//! counted in reviews, so a process that was paused draws no conclusion from its own pause.
//!
//! Nothing here affects safety or who may vote. A peer of an earlier version sends no condition: it
//! counts as reachable while it is connected, and is never chosen.

mod commit_stall;
mod condition;
mod impairment;
mod obstacles;
mod placement;
mod survey;

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

pub use self::condition::{Condition, LeaderReason, PlacementPolicy};
use self::impairment::Impairment;
pub use self::obstacles::Obstacle;
use self::obstacles::Obstacles;
use self::placement::{Placement, Voter};
use self::survey::Survey;
use super::{Effect, Effects, Message, Replica, Response};
use crate::format::Level;
use crate::identity::MemberId;
use crate::raft::{Raft, Refused, RoleName, Term};
use crate::time::{Duration, Instant, Now, WallTime};

/// What one member knows about the progress of all.
#[derive(Debug, Default)]
pub(super) struct Failover {
    policy: PlacementPolicy,
    survey: Survey,
    placement: Placement,
    obstacles: Obstacles,
    review_at: Instant,
    /// The result of the last review.
    own: Condition,
    impairment: Impairment,
    /// A part of a long message has arrived from the leader since the last review.
    is_receiving: bool,
}

/// The inputs of a review, other than Raft's state.
struct Facts {
    member: MemberId,
    timeout: Duration,
    /// The connected peers whose version is too old to send a `Condition`.
    older: BTreeSet<MemberId>,
    /// This member has caught up, is not installing a snapshot, and is not stopping.
    is_in_service: bool,
    is_receiving: bool,
    is_importing: bool,
    has_leader_link: bool,
    /// This member refuses writes for lack of disk space or memory.
    is_short: bool,
}

impl Failover {
    pub(super) fn forget(&mut self, peer: MemberId) {
        self.survey.forget(peer);
    }

    fn review(&mut self, Now { monotonic: now, wall }: Now, raft: &Raft, facts: &Facts) {
        let interval = facts.timeout / 2;
        let leads = raft.role() == RoleName::Leader;
        self.review_at = now.next_period(interval);
        self.survey.expire(now, facts.timeout);
        if let Some(theirs) = raft.leader().and_then(|leader| self.survey.of(leader))
            && (theirs.term, theirs.leader) == (raft.term(), raft.leader())
        {
            self.placement.set_reason(theirs.term, theirs.reason);
        }
        self.placement.pass_review();
        self.impairment.review(now, raft, &self.survey, facts);
        let count = |time: Duration, holds| if holds { time + interval } else { Duration::ZERO };
        let (before, last, commit_index) = (&self.own, raft.last(), raft.commit_index());
        let awaits_commit = leads
            && (before.term, before.commit_index) == (raft.term(), commit_index)
            && before.last.1 > commit_index;
        let disk_latency = raft.disk_latency(now);
        self.own = Condition {
            sent: now.0,
            echo: None,
            term: raft.term(),
            leader: raft.leader(),
            reason: self.placement.reason(raft.term()),
            commit_index,
            last: (last.term, last.index),
            commit_wait: count(before.commit_wait, awaits_commit),
            links: self.survey.links(now, facts.timeout, &facts.older),
            policy: self.policy,
            can_lead: facts.is_in_service
                && raft.may_campaign()
                && disk_latency < facts.timeout / 4,
            is_preferable: !facts.is_short
                && !facts.is_importing
                && !self.placement.has_failed_lately(),
            is_intact: raft.is_intact(),
            is_disk_slow: disk_latency >= facts.timeout,
            is_log_idle: !facts.is_receiving && before.last() == last && raft.is_log_idle(),
            is_stalled: self.impairment.is_stalled(now, raft),
            is_short: Some(facts.is_short),
        };
        let all = self.survey.all().chain([(facts.member, &self.own)]);
        let members = all.filter(|(id, _)| raft.configuration().contains(*id)).collect();
        self.obstacles.review(wall, &members, raft.configuration(), facts.timeout);
    }

    /// The other voters that have reported lately, as the leader sees them.
    fn voters<'a>(survey: &'a Survey, raft: &'a Raft) -> impl Iterator<Item = Voter<'a>> {
        let voters = survey.all().filter(|(id, _)| raft.configuration().is_voter(*id));
        voters.filter_map(|(id, condition)| {
            Some(Voter { id, condition, match_index: raft.match_index(id)? })
        })
    }

    /// The best voter that holds all committed entries, for a leader that is stopping.
    pub(super) fn successor(&self, now: Instant, raft: &Raft) -> Option<MemberId> {
        let is_ready = |it: &Voter<'_>| {
            it.match_index >= raft.commit_index()
                && it.condition.is_fit()
                && raft.is_active(now, it.id)
        };
        placement::best(Self::voters(&self.survey, raft).filter(is_ready), raft.configuration())
    }
}

impl Replica {
    /// Sets `--leader-priority` and `--leader-placement`. A driver calls it before the first step.
    pub fn set_placement(&mut self, policy: PlacementPolicy) {
        self.failover.policy = policy;
    }

    /// Shortens the first election timeout after a restart, once a quorum is connected.
    pub(super) fn advance_first_election(&mut self) {
        if self.is_quorum_with(self.peers.all_connected())
            && core::mem::take(&mut self.failover.policy.advances_election)
            && self.leader_changed_at.is_none()
            && self.has_joined()
        {
            self.raft.advance_election(self.now.monotonic);
        }
    }

    fn is_quorum_with(&self, peers: impl Iterator<Item = MemberId>) -> bool {
        let voters = &self.raft.configuration().voters;
        peers.chain([self.member]).filter(|it| voters.contains(it)).count() > voters.len() / 2
    }

    /// Reports that a peer's process has exited: it has closed its connections, and has refused a new one.
    /// This may bring [`Self::deadline`] forward.
    pub fn note_peer_exit(&mut self, now: Instant, peer: MemberId) {
        if self.levels.supported() >= Level::Four {
            self.raft.peer_exited(now, peer);
        }
    }

    /// A part of a long message has arrived, so this peer's link is slow and not broken.
    pub fn note_partial_message(&mut self, from: MemberId) {
        self.failover.is_receiving |= self.raft.leader() == Some(from);
    }

    /// A peer's connection for large messages has timed out, although its small messages arrive.
    pub fn note_blocked_link(&mut self, from: MemberId) {
        self.failover.obstacles.note_blocked_link(from, self.member);
    }

    /// Whether the others commit writes, and this member has stored none for seconds. Its clients
    /// are better served by any other member.
    #[must_use]
    pub fn is_stalled(&self) -> bool {
        self.failover.impairment.is_stalled(self.now.monotonic, &self.raft)
    }

    /// Whether messages pass both to and from the leader. Heartbeats alone prove only one direction.
    fn has_leader_link(&self) -> bool {
        let is_unheard = |it| self.failover.survey.is_unheard_by(it, self.election_timeout());
        self.reaches_leader() && !self.raft.leader().is_some_and(is_unheard)
    }

    /// For how long this member has reached no leader although no election is under way: it reaches no
    /// quorum, or its peers have a leader.
    #[must_use]
    pub fn cut_off_for(&self) -> Duration {
        let time = self.failover.impairment.cut_off_for;
        let lasts = !time.is_zero() && !self.has_leader_link() && self.review_due().is_some();
        if lasts { time } else { Duration::ZERO }
    }

    /// Whether `cut_off_for` has reached two election timeouts.
    #[must_use]
    pub fn is_cut_off(&self) -> bool {
        self.cut_off_for() >= self.election_timeout() * 2
    }

    /// Whether this member has no leader, and reaches too few voters to take part in an election.
    #[must_use]
    pub fn is_isolated(&self) -> bool {
        self.raft.leader().is_none()
            && self.review_due().is_some()
            && !self.is_quorum_with(self.failover.own.links.iter().map(|it| it.peer))
    }

    /// What has kept the cluster, or one of its members, from making progress for some seconds.
    pub fn obstacles(&self) -> impl Iterator<Item = Obstacle> {
        self.failover.obstacles.lasting()
    }

    /// When an obstacle was first seen. `None` if `obstacles` does not list it.
    #[must_use]
    pub fn obstacle_since(&self, obstacle: Obstacle) -> Option<WallTime> {
        self.failover.obstacles.since(obstacle)
    }

    /// Why the present leader leads, as far as this member knows.
    #[must_use]
    pub fn leader_reason(&self) -> LeaderReason {
        self.failover.placement.reason(self.raft.term())
    }

    /// Whether this member and `peer` both support format level 4 (version 0.4.0).
    ///
    /// That level's messages change nothing on disk, so they may be used while the upgrade can still be
    /// rolled back.
    pub(super) fn shares_level_four(&self, peer: MemberId) -> bool {
        let theirs = self.state().level() >= Level::Four || self.levels.of(peer) >= Level::Four;
        theirs && self.levels.supported() >= Level::Four
    }

    pub(super) fn review_due(&self) -> Option<Instant> {
        // A sole member needs no reviews, except to clear the obstacles that it reported while it still had
        // peers.
        let has_news = !self.is_alone() || !self.failover.obstacles.is_empty();
        (has_news && self.levels.supported() >= Level::Four).then_some(self.failover.review_at)
    }

    pub(super) fn on_condition(&mut self, from: MemberId, condition: Condition) {
        if self.peers.is_connected(from) {
            self.raft.set_intact(from, condition.is_intact);
            self.raft.set_fit(from, condition.is_fit());
            self.failover.survey.hear(self.now.monotonic, from, condition);
        }
    }

    /// The leader of `term` is about to transfer leadership to this member.
    pub(super) fn on_transfer(&mut self, from: MemberId, term: Term, reason: LeaderReason) {
        if (Some(from), term) != (self.raft.leader(), self.raft.term()) {
            return;
        }
        self.failover.placement.set_reason(term.next(), reason);
        // After a transfer for `Shutdown` or `Reach`, some lease holders must first reconnect or find the
        // leader again.
        let least = match reason {
            LeaderReason::Shutdown | LeaderReason::Reach => self.election_timeout(),
            _ => self.options.raft.heartbeat_interval,
        };
        self.leases.handover.expect(from, term, least);
    }

    /// Runs a review if one is due, and sends the result to the peers. A leader may then transfer leadership.
    pub(super) fn advance_failover(&mut self, effects: &mut Effects) {
        let now = self.now.monotonic;
        if self.review_due().is_none_or(|due| now < due) {
            return;
        }
        let is_newer =
            |it: &MemberId| self.levels.of(*it) >= Level::Four || self.failover.survey.knows(*it);
        let (newer, older): (BTreeSet<_>, _) = self.peers.all_connected().partition(is_newer);
        let is_leaving = self.stopping_since.is_some() || self.accepts_removal();
        let facts = Facts {
            member: self.member,
            timeout: self.election_timeout(),
            older,
            is_in_service: self.machine.has_applied_enough()
                && self.raft.configuration().contains(self.member)
                && self.raft.is_intact()
                && !self.is_fenced()
                && !self.is_installing()
                && !is_leaving,
            is_receiving: core::mem::take(&mut self.failover.is_receiving),
            is_importing: self.is_importing(),
            has_leader_link: self.has_leader_link(),
            is_short: self.storage.is_short() || self.memory_is_short,
        };
        let settled = self.failover.own.commit_index;
        self.failover.review(self.now, &self.raft, &facts);
        self.raft.set_fit(self.member, self.failover.own.is_fit());
        if self.is_stalled() {
            for id in self.watches.cut_all(self.machine.state_mut()) {
                self.reply(id, Ok(Response::V2WatchCut), effects);
            }
        }
        let Failover { survey, own, placement, .. } = &mut self.failover;
        for peer in newer {
            let condition =
                Condition { echo: survey.echo(now, peer), ..own.readable_by(survey.of(peer)) };
            effects.push(Effect::Send(peer, Message::Condition(Box::new(condition))));
        }
        if self.raft.role() != RoleName::Leader || is_leaving || self.is_frozen {
            return;
        }
        let leader = Voter { id: self.member, condition: own, match_index: settled };
        let voters = Vec::from_iter(Failover::voters(survey, &self.raft));
        let wanted =
            placement::wanted(leader, self.storage.is_short(), &voters, self.raft.configuration());
        // An operator's transfer is not overridden, and a membership change is completed first.
        let is_busy = self.raft.transfer_target().is_some() || self.raft.is_changing();
        let wanted = wanted.filter(|(_, reason)| !is_busy || *reason == LeaderReason::NoCommits);
        match placement.decide(self.raft.term(), wanted) {
            Some((target, reason @ LeaderReason::NoCommits)) => {
                let term = self.raft.term();
                effects.push(Effect::Send(target, Message::Transfer { term, reason }));
                self.raft.resign_to(now, target, &mut self.out);
            }
            // A transfer that fails is tried again later.
            Some((target, reason)) => _ = self.hand_over_to(Some(target), reason, effects),
            None => {}
        }
    }

    /// Begins a transfer to this voter, or else to the one with the longest log.
    pub(super) fn hand_over_to(
        &mut self,
        target: Option<MemberId>,
        reason: LeaderReason,
        effects: &mut Effects,
    ) -> Result<(), Refused> {
        let (now, term) = (self.now.monotonic, self.raft.term());
        self.raft.transfer(now, target, &mut self.out)?;
        if target == Some(self.member) {
            self.failover.placement.set_reason(term, reason);
        } else if let Some(to) =
            self.raft.transfer_target().filter(|it| self.shares_level_four(*it))
        {
            let reason = reason.readable_by(self.failover.survey.of(to));
            // This message is sent before the Raft message that makes the target campaign.
            effects.push(Effect::Send(to, Message::Transfer { term, reason }));
            let until = now + self.election_timeout() * 2;
            self.leases.handover.begin(to, term, until);
        }
        Ok(())
    }
}
