//! How a member goes: because it is asked to, because it was removed, or because it must.

use alloc::collections::BTreeSet;

use crate::identity::MemberId;
use crate::plant::Bug;
use crate::raft::RoleName;
use crate::replica::{
    Effect, Effects, Failure, LeaderReason, Options, Replica, Response, StopReason,
};
use crate::time::{Duration, Instant};

/// How long a member that was asked to go tries to hand leadership over.
pub(crate) const HANDOVER_TIME: Duration = Duration::from_secs(1);

/// Election timeouts that a removed member stays when only a few say that it was: enough for the
/// others to elect a leader with its help.
const FAREWELL_TIMEOUTS: u32 = 5;

/// Who says that this member was removed.
///
/// To have applied its own removal is no reason to go. Those who remain may hold the change without
/// knowing that it is committed: then they still count this member, and may need its vote. Of two,
/// the one that remains needs it for sure (etcd-io/etcd#10563). So a removed member answers on,
/// also after a restart, until a majority of the others says that it was removed. One that was away
/// for long may know others than there are by now: it takes the word of a few, after a while without
/// a leader. Without any it stays: it cannot campaign, and nobody waits for it.
///
/// Who says so while a leader is heard has begun a cluster of its own (`--force-new-cluster`). A cluster
/// that was at work all the time goes on: it was not lost. One that has begun to work again only since
/// then comes too late. Both would take writes under one name, so it ends (etcd ends either).
/// Between members of 0.4.0 or later, the host reports such a removal only after this history has yielded.
///
/// # Invariants
/// - `heard_from` were voters when they said so.
#[derive(Default)]
pub(crate) struct Farewells {
    heard_from: BTreeSet<MemberId>,
    /// When somebody said so first, of those who still do.
    since: Option<Instant>,
    /// When somebody said so last.
    last: Instant,
    /// A leader was heard in this life before anybody said so.
    was_led: bool,
}

impl Farewells {
    /// A leader is heard.
    pub(crate) fn led(&mut self) {
        self.was_led |= self.since.is_none();
    }

    /// When it is time to go, or to forget about it.
    pub(crate) fn deadline(&self, options: &Options) -> Option<Instant> {
        self.since.map(|since| since + patience(options))
    }
}

/// How long a few have to say so.
fn patience(options: &Options) -> Duration {
    options.raft.election_timeout * FAREWELL_TIMEOUTS
}

impl Replica {
    pub(crate) fn on_stop(&mut self, effects: &mut Effects) {
        if self.stopping_since.is_none() {
            self.stopping_since = Some(self.now.monotonic);
            self.begin_last_upload();
            // A member that cannot hand over simply goes; the others elect.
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
        }
        self.farewells.since.get_or_insert(self.now.monotonic);
        self.farewells.last = self.now.monotonic;
        self.advance_removal(effects);
    }

    /// Goes once it is not needed any more.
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
        // Where all are asked to go at once, the last ones have nobody to hand over to.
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
            // It asked for that itself, and the others have said that it is done.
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
