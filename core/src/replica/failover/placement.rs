//! Which voter should lead: a pure function of the members' reports, and a back-off.
//!
//! The leader decides in a *review*, twice per election timeout. A *move* is a leadership transfer.
//!
//! | the leader hands over to a voter that | after so many reviews |
//! | --- | --- |
//! | is part of a quorum that responds and is idle, but gets no entries | 3 |
//! | reaches a quorum, while the leader is short of disk space | 3 |
//! | reaches every member that the leader does, and more | 3 |
//! | reaches as many, and has a higher priority | 10 |
//! | has the same priority, and is much closer to a quorum | 20 |
//!
//! Except in the first row, where no write succeeds anyway, that voter must accept writes. The last three
//! rows form a single ranking (reach, then priority, then distance), so on a stable network the leadership
//! stops moving. On an unstable one, each move doubles the wait before the next move for the same reason.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::cmp::Reverse;

use super::condition::{Condition, LeaderReason};
use crate::identity::MemberId;
use crate::raft::{Configuration, Index, Term};
use crate::time::Duration;

/// A voter counts as much closer to a quorum if its round trip is at most half of the leader's, and shorter
/// by at least this much.
const SAVING_MIN: Duration = Duration::from_millis(10);
/// After this many reviews, a transfer no longer adds to the back-off. By default that is 20 minutes.
const MEMORY: u64 = 2_400;

/// A voter and its report.
#[derive(Clone, Copy, Debug)]
pub(super) struct Voter<'a> {
    pub(super) id: MemberId,
    pub(super) condition: &'a Condition,
    /// The voter's match index. In the leader's own `Voter`, the index that others need to count as caught
    /// up.
    pub(super) match_index: Index,
}

impl Voter<'_> {
    /// The members that it reaches, itself included.
    fn reach(&self, configuration: &Configuration) -> BTreeSet<MemberId> {
        let peers = self.condition.links.iter().map(|link| link.peer);
        peers.chain([self.id]).filter(|id| configuration.contains(*id)).collect()
    }

    fn reaches_quorum(&self, configuration: &Configuration) -> bool {
        let voters = &configuration.voters;
        self.reach(configuration).intersection(voters).count() > voters.len() / 2
    }

    /// Its round trip to the nearest quorum.
    fn distance(&self, configuration: &Configuration) -> Option<Duration> {
        let links = self.condition.links.iter().filter(|link| configuration.is_voter(link.peer));
        let mut trips =
            Vec::from_iter(links.filter_map(|it| it.round_trip).chain([Duration::ZERO]));
        trips.sort_unstable();
        trips.get(configuration.voters.len() / 2).copied()
    }
}

/// The one of these voters that is best suited to lead.
pub(super) fn best<'a>(
    voters: impl Iterator<Item = Voter<'a>>,
    configuration: &Configuration,
) -> Option<MemberId> {
    let best = voters.filter(|it| it.condition.can_lead).max_by_key(|it| {
        let (reach, distance) = (it.reach(configuration).len(), it.distance(configuration));
        let Condition { is_preferable, policy, .. } = *it.condition;
        (
            it.condition.accepts_writes(),
            reach,
            is_preferable,
            policy.priority,
            distance.map(Reverse),
        )
    });
    best.map(|it| it.id)
}

/// Where the leadership should move, and why. `voters` are the others.
///
/// A leader at its memory limit stays, because every member then refuses the same writes.
pub(super) fn wanted(
    leader: Voter<'_>,
    lacks_space: bool,
    voters: &[Voter<'_>],
    configuration: &Configuration,
) -> Option<(MemberId, LeaderReason)> {
    if !leader.condition.commit_wait.is_zero() {
        let successor = starved_successor(leader, voters, configuration);
        return successor.map(|it| (it, LeaderReason::NoCommits));
    }
    let ready = voters.iter().copied();
    let ready =
        ready.filter(|it| it.match_index >= leader.match_index && it.condition.accepts_writes());
    if lacks_space {
        let successor = best(ready.filter(|it| it.reaches_quorum(configuration)), configuration);
        return successor.map(|it| (it, LeaderReason::DiskSpace));
    }
    if voters.iter().chain([&leader]).any(|it| !it.condition.policy.is_automatic) {
        return None;
    }
    [LeaderReason::Reach, LeaderReason::Priority, LeaderReason::Distance].into_iter().find_map(
        |reason| {
            let is_better = |it: &Voter<'_>| advantage(leader, *it, configuration) == Some(reason);
            Some((best(ready.clone().filter(is_better), configuration)?, reason))
        },
    )
}

/// A successor for a leader whose entries do not reach its followers. It must be able to win an election with
/// only the votes of followers that respond and are idle, but still lack entries.
fn starved_successor(
    leader: Voter<'_>,
    voters: &[Voter<'_>],
    configuration: &Configuration,
) -> Option<MemberId> {
    let starved = voters.iter().filter(|it| {
        let Condition { is_log_idle, is_intact, term, .. } = *it.condition;
        let lacks_entries = it.condition.last() < leader.condition.last();
        is_log_idle && is_intact && term == leader.condition.term && lacks_entries
    });
    let would_win = |candidate: &Voter<'_>| {
        let (reach, last) = (candidate.reach(configuration), candidate.condition.last());
        let votes =
            starved.clone().filter(|it| reach.contains(&it.id) && it.condition.last() <= last);
        votes.count() > configuration.voters.len() / 2
    };
    best(starved.clone().copied().filter(would_win), configuration)
}

fn advantage(
    leader: Voter<'_>,
    voter: Voter<'_>,
    configuration: &Configuration,
) -> Option<LeaderReason> {
    let (ours, theirs) = (leader.reach(configuration), voter.reach(configuration));
    if !theirs.is_superset(&ours) {
        return None;
    }
    let is_steady = |id: &MemberId| voter.condition.link(*id).is_some_and(|link| link.is_steady);
    if theirs.difference(&ours).any(is_steady) {
        return Some(LeaderReason::Reach);
    }
    if leader.condition.reason == LeaderReason::Operator || !voter.condition.is_preferable {
        return None;
    }
    let order = voter.condition.policy.priority.cmp(&leader.condition.policy.priority);
    if order.is_ne() {
        return order.is_gt().then_some(LeaderReason::Priority);
    }
    let (far, near) = (leader.distance(configuration)?, voter.distance(configuration)?);
    (far.saturating_sub(near) >= near.max(SAVING_MIN)).then_some(LeaderReason::Distance)
}

/// Why the leader leads, and how long it waits before a transfer. Every member counts the transfers that it
/// sees, so the back-off survives leader changes.
#[derive(Debug, Default)]
pub(super) struct Placement {
    reviews: u64,
    /// The reasons for the present term and the next one. A term that is missing here began with an ordinary
    /// election.
    reasons: BTreeMap<Term, LeaderReason>,
    /// For each reason, the number of recent moves, and the review of the last one.
    moves: BTreeMap<LeaderReason, (u32, u64)>,
    /// The last term whose leadership transfer is already counted in `moves`.
    counted: Term,
    /// The term, the reason, and the review since which a move has been wanted.
    wanted_since: Option<(Term, LeaderReason, u64)>,
    /// The review in which this member last resigned because it could not commit.
    failed_in: Option<u64>,
}

impl Placement {
    pub(super) fn pass_review(&mut self) {
        self.reviews += 1;
        self.moves.retain(|_, (_, last)| self.reviews < *last + MEMORY);
    }

    pub(super) fn has_failed_lately(&self) -> bool {
        self.failed_in.is_some_and(|review| self.reviews < review + MEMORY)
    }

    pub(super) fn reason(&self, term: Term) -> LeaderReason {
        self.reasons.get(&term).copied().unwrap_or_default()
    }

    /// Records why the leader of a term leads.
    pub(super) fn set_reason(&mut self, term: Term, reason: LeaderReason) {
        self.reasons.insert(term, reason);
        if self.reasons.len() > 2 {
            self.reasons.pop_first();
        }
        if term > self.counted {
            self.count(term, reason);
        }
    }

    fn count(&mut self, term: Term, reason: LeaderReason) {
        let (count, last) = self.moves.entry(reason).or_default();
        (*count, *last, self.counted) = (count.saturating_add(1), self.reviews, term);
    }

    /// Returns the move once it has been wanted in enough reviews in a row.
    pub(super) fn decide(
        &mut self,
        term: Term,
        wanted: Option<(MemberId, LeaderReason)>,
    ) -> Option<(MemberId, LeaderReason)> {
        let before = self.wanted_since.take();
        let (_, reason) = wanted?;
        let before = before.filter(|it| (it.0, it.1) == (term, reason));
        let since = before.map_or(self.reviews, |it| it.2);
        // `NoCommits`, `Reach` and `DiskSpace` mean that clients are blocked, so their back-off has a lower
        // cap.
        let (reviews, doublings_max): (u64, u32) = match reason {
            LeaderReason::NoCommits | LeaderReason::Reach | LeaderReason::DiskSpace => (3, 4),
            LeaderReason::Priority => (10, 7),
            _ => (20, 6),
        };
        let moves = self.moves.get(&reason).map_or(0, |(count, _)| *count);
        if self.reviews - since + 1 < reviews << moves.min(doublings_max) {
            self.wanted_since = Some((term, reason, since));
            return None;
        }
        self.count(term.next(), reason);
        if reason == LeaderReason::NoCommits {
            self.failed_in = Some(self.reviews);
        }
        wanted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reviews_until_move(placement: &mut Placement, reason: LeaderReason) -> Option<u64> {
        let term = placement.counted;
        (1..MEMORY).find(|_| {
            placement.pass_review();
            placement.decide(term, Some((MemberId(2), reason))).is_some()
        })
    }

    /// The times in `docs/failover.md`, at two reviews a second.
    #[test]
    fn each_move_doubles_the_wait_up_to_a_cap_until_twenty_minutes_pass_without_one() {
        let mut placement = Placement::default();
        for (reason, waits) in [
            (LeaderReason::Reach, [3, 6, 12, 24, 48, 48, 48, 48, 48]),
            (LeaderReason::Priority, [10, 20, 40, 80, 160, 320, 640, 1_280, 1_280]),
            (LeaderReason::Distance, [20, 40, 80, 160, 320, 640, 1_280, 1_280, 1_280]),
        ] {
            for wait in waits {
                assert_eq!(reviews_until_move(&mut placement, reason), Some(wait), "{reason:?}");
            }
            (0..20 * 60 * 2).for_each(|_| placement.pass_review());
            assert_eq!(reviews_until_move(&mut placement, reason), Some(waits[0]), "{reason:?}");
        }
    }
}
