//! Detects whether this member is *stalled* (it stores nothing while the others commit) or *cut off* (it
//! cannot reach a leader).
//!
//! A *review* runs twice per election timeout. Each one adds that interval to the durations here.

use super::Facts;
use super::survey::Survey;
use crate::raft::{Index, Raft};
use crate::time::{Duration, Instant};

/// A member is stalled after four election timeouts, and at least this long.
const STALLED_AFTER_MIN: Duration = Duration::from_secs(4);

#[derive(Debug, Default)]
pub(super) struct Impairment {
    /// How far this member could apply at the last review.
    applicable: Index,
    /// How long `applicable` has not advanced while the others committed.
    left_behind_for: Duration,
    is_left_behind: bool,
    /// How long this member's current WAL write has been pending, counted only while the other voters with
    /// fast disks form a quorum.
    hung_for: Duration,
    is_hung: bool,
    /// How long this member has had no link to a leader, counted only while no election can help: it reaches
    /// no quorum, or its peers already have a leader.
    pub(super) cut_off_for: Duration,
}

impl Impairment {
    pub(super) fn review(&mut self, now: Instant, raft: &Raft, survey: &Survey, facts: &Facts) {
        let (interval, limit) = (facts.timeout / 2, STALLED_AFTER_MIN.max(facts.timeout * 4));
        let count = |time: Duration, holds| if holds { time + interval } else { Duration::ZERO };
        let (applicable, configuration) = (raft.applicable_index(), raft.configuration());
        let voters = || survey.all().filter(|(id, _)| configuration.is_voter(*id));
        let slow = voters().filter(|(_, it)| it.is_disk_slow).count();
        let are_fast =
            configuration.voters.len().saturating_sub(slow + 1) > configuration.voters.len() / 2;
        let are_ahead = voters().any(|(_, it)| it.commit_index > applicable);

        // A slow link or a snapshot explains why nothing is stored, so no stall begins then. A stall that has
        // already begun continues.
        let is_excused = !self.is_left_behind && (facts.is_receiving || !facts.is_in_service);
        let stands_still = core::mem::replace(&mut self.applicable, applicable) == applicable;
        self.left_behind_for =
            count(self.left_behind_for, stands_still && are_fast && are_ahead && !is_excused);
        self.is_left_behind = self.left_behind_for >= limit;

        // Look one interval ahead, so that the hang is detected no later than at `limit`.
        self.hung_for = count(self.hung_for, are_fast).min(raft.wal_wait(now));
        self.is_hung = self.hung_for + interval > limit && (are_ahead || self.is_hung);

        let are_led = voters().any(|(id, it)| {
            it.leader.is_some_and(|leader| leader == id || it.link(leader).is_some())
        });
        let reached = survey.all().map(|(id, _)| id).chain(facts.older.iter().copied());
        let reached = reached.chain([facts.member]).filter(|id| configuration.is_voter(*id));
        let is_isolated = reached.count() <= configuration.voters.len() / 2;
        let is_left_out = !facts.has_leader_link && (is_isolated || are_led);
        self.cut_off_for = count(self.cut_off_for, is_left_out);
    }

    /// Whether this member is stalled. Only a review declares a stall, but any progress ends it at once.
    pub(super) fn is_stalled(&self, now: Instant, raft: &Raft) -> bool {
        self.is_left_behind && raft.applicable_index() == self.applicable
            || self.is_hung && raft.wal_wait(now) >= self.hung_for
    }
}
