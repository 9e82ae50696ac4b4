//! Finds in the members' reports what keeps them from making progress, for the operator. This *review* runs
//! twice per election timeout.

use alloc::collections::{BTreeMap, BTreeSet};

use super::commit_stall::CommitStall;
use super::condition::Condition;
use crate::identity::MemberId;
use crate::raft::Configuration;
use crate::time::{Duration, WallTime};

/// An obstacle is reported after this many reviews, because members notice a change at different moments.
const REVIEWS: u32 = 4;
/// The minimum commit stall that is reported. It leaves the leader time to resolve the stall by resigning.
const COMMIT_WAIT_MIN: Duration = Duration::from_secs(3);
/// How long a link counts as blocked after a large message has timed out on it. If a client keeps retrying a
/// large write, the next timeout comes within this time, so the obstacle stays reported.
const BLOCKED_FOR: Duration = Duration::from_secs(15);

/// Something that keeps writes from completing, although the members concerned are running.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Obstacle {
    /// The commit index of this leader stands still below the end of its log.
    NoCommits(MemberId),
    /// The others commit entries, and this member stores none.
    Stalled(MemberId),
    /// The others have a leader, and this member has none.
    NoLeader(MemberId),
    /// These two cannot reach each other.
    LinkDown(MemberId, MemberId),
    /// Only small messages get from the first member to the second. Only the second member can detect this.
    LinkBlocked(MemberId, MemberId),
}

#[derive(Debug)]
struct Record {
    since: WallTime,
    /// In how many reviews the obstacle was seen, and how many have passed since the last of them.
    reviews: u32,
    missed: u32,
}

/// The present obstacles.
#[derive(Debug, Default)]
pub(super) struct Obstacles {
    records: BTreeMap<Obstacle, Record>,
    /// For how much longer each link counts as blocked.
    blocked_links: BTreeMap<(MemberId, MemberId), Duration>,
    commit_stall: CommitStall,
}

impl Obstacles {
    pub(super) fn review(
        &mut self,
        now: WallTime,
        members: &BTreeMap<MemberId, &Condition>,
        configuration: &Configuration,
        timeout: Duration,
    ) {
        let links = members.values().flat_map(|it| &it.links).filter(|link| link.is_steady);
        let running: BTreeSet<_> =
            links.map(|link| link.peer).filter(|id| configuration.contains(*id)).collect();
        let is_led = members.values().any(|it| it.leader.is_some());
        let commit_wait_max = COMMIT_WAIT_MIN.max(timeout * 3);
        let mut seen = BTreeSet::new();
        // A stall that has outlasted earlier leaders is reported at once, because this one may not last either.
        if let Some((leader, waited)) = self.commit_stall.review(members, timeout / 2)
            && waited >= commit_wait_max + timeout / 2 * REVIEWS
        {
            let new = Record { since: now, reviews: REVIEWS, missed: 0 };
            self.records.entry(Obstacle::NoCommits(leader)).or_insert(new);
            seen.insert(Obstacle::NoCommits(leader));
        }
        for (&id, condition) in members {
            let is_overdue = condition.commit_wait >= commit_wait_max;
            seen.extend(is_overdue.then_some(Obstacle::NoCommits(id)));
            seen.extend(condition.is_stalled.then_some(Obstacle::Stalled(id)));
            if running.contains(&id) {
                seen.extend(
                    (is_led && condition.leader.is_none()).then_some(Obstacle::NoLeader(id)),
                );
                let missed =
                    running.iter().filter(|it| **it != id && condition.link(**it).is_none());
                seen.extend(missed.map(|&other| Obstacle::LinkDown(id.min(other), id.max(other))));
            }
        }
        self.blocked_links.retain(|&(from, to), left| {
            seen.extend(configuration.contains(from).then_some(Obstacle::LinkBlocked(from, to)));
            *left = left.saturating_sub(timeout / 2);
            !left.is_zero()
        });
        // Keep an obstacle for a few reviews while its member's reports are missing. A link that drops large
        // packets reconnects every few seconds, which interrupts the reports.
        let is_followed = |id| members.values().any(|it| it.leader == Some(id));
        self.records.retain(|obstacle, record| {
            let is_unknown = match *obstacle {
                Obstacle::NoCommits(id) => !members.contains_key(&id) && is_followed(id),
                Obstacle::Stalled(id) => !members.contains_key(&id),
                _ => false,
            };
            record.missed += 1;
            seen.contains(obstacle) || is_unknown && record.missed <= REVIEWS
        });
        for obstacle in seen {
            let new = Record { since: now, reviews: 0, missed: 0 };
            let record = self.records.entry(obstacle).or_insert(new);
            (record.reviews, record.missed) = (record.reviews.saturating_add(1), 0);
        }
    }

    pub(super) fn note_blocked_link(&mut self, from: MemberId, to: MemberId) {
        self.blocked_links.insert((from, to), BLOCKED_FOR);
    }

    pub(super) fn since(&self, obstacle: Obstacle) -> Option<WallTime> {
        let record = self.records.get(&obstacle)?;
        self.lasting().any(|it| it == obstacle).then_some(record.since)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// The obstacles that have lasted long enough, most serious first. A stall counts at once, because the
    /// member has already waited before reporting it.
    pub(super) fn lasting(&self) -> impl Iterator<Item = Obstacle> {
        let all = self.records.iter().map(|(obstacle, record)| (*obstacle, record.reviews));
        all.filter(|(it, reviews)| *reviews >= REVIEWS || matches!(it, Obstacle::Stalled(_)))
            .map(|(it, _)| it)
    }
}
