//! Finds in the members' reports what keeps them from making progress, for the operator.

use alloc::collections::{BTreeMap, BTreeSet};

use super::condition::Condition;
use crate::identity::MemberId;
use crate::raft::Configuration;
use crate::time::{Duration, WallTime};

/// Members notice a change at different moments, so their reports may disagree for so many reviews.
const REVIEWS: u32 = 4;
/// A leader that can resign has done so by then.
const COMMIT_WAIT_MIN: Duration = Duration::from_secs(3);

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
}

/// For how many reviews in a row each obstacle has been seen, and since when.
#[derive(Debug, Default)]
pub(super) struct Obstacles(BTreeMap<Obstacle, (u32, WallTime)>);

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
        let mut seen = BTreeSet::new();
        for (&id, condition) in members {
            let is_overdue = condition.commit_wait >= COMMIT_WAIT_MIN.max(timeout * 3);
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
        let count = |it| {
            (
                it,
                self.0
                    .get(&it)
                    .map_or((1, now), |(reviews, since)| (reviews.saturating_add(1), *since)),
            )
        };
        self.0 = seen.into_iter().map(count).collect();
    }

    pub(super) fn since(&self, obstacle: Obstacle) -> Option<WallTime> {
        self.0
            .get(&obstacle)
            .filter(|_| self.lasting().any(|it| it == obstacle))
            .map(|(_, since)| *since)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The most serious one comes first. A stalled member has already waited before it says so.
    pub(super) fn lasting(&self) -> impl Iterator<Item = Obstacle> {
        let all = self.0.iter().map(|(obstacle, (reviews, _))| (*obstacle, *reviews));
        all.filter(|(it, reviews)| *reviews >= REVIEWS || matches!(it, Obstacle::Stalled(_)))
            .map(|(it, _)| it)
    }
}
