//! Groups the series of a target by history, and tells which history has succeeded which.
//!
//! A *history* is a cluster's log since a bootstrap, a restore or `--force-new-cluster`. It is a *child* of
//! the history that it was restored or forced from. A history has one *branch*, or several if its log has
//! diverged, as after a start from an old copy of a disk. A *series* is a chain of backups without gaps, and
//! its *label* file names its branch and parent. A *heartbeat* is a file in which a leader records that the
//! series was complete at some time.

use alloc::vec::Vec;

use super::note::{Branch, Extent, Fact, Heartbeat, Label};
use super::{Catalog, Series};
use crate::raft::Index;
use crate::time::WallTime;

/// The series of one branch of a history. A series without a label is a group of its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Group {
    /// Never empty. The one that reaches furthest is the last.
    pub(super) series: Vec<Series>,
    pub(super) label: Option<Label>,
    pub(super) extent: Extent,
}

impl Group {
    pub(super) fn branch(&self) -> Option<Branch> {
        self.label.map(|label| label.branch)
    }

    pub(super) fn newest(&self) -> Series {
        self.series[self.series.len() - 1]
    }

    /// When the group began to back up, by its own clock. This is the earliest of its timestamps, because the
    /// clock may have been ahead at first and set back later.
    pub(super) fn born(&self, catalog: &Catalog) -> WallTime {
        // The series are in the order of their ends. One that began earlier may have gone on longer.
        let first = self.series.iter().map(|it| it.begun).fold(self.newest().begun, WallTime::min);
        let Some(label) = self.label else { return first };
        let labels = self.series.iter().filter_map(|it| catalog.label(*it)).map(|it| it.born);
        let heartbeats =
            self.series.iter().flat_map(|it| catalog.heartbeats(*it)).map(|it| it.time);
        let logs = self.series.iter().flat_map(|it| catalog.logs_after(*it, Index(0)));
        logs.map(|(_, log)| log.start_time())
            .chain(heartbeats)
            .chain(labels)
            .fold(label.born.min(first), WallTime::min)
    }

    /// Whether this group is a child of `other`, and `other` has stored nothing since the child began.
    ///
    /// `all` is every group in the target. A label names only the parent history, not its branch, so `other`
    /// must be the only branch of that history.
    pub(super) fn succeeds(&self, other: &Self, all: &[Self]) -> bool {
        let Some(parent) = self.label.and_then(|label| label.parent) else { return false };
        let is_parent = |it: &&Self| it.branch().is_some_and(|it| it.history == parent.history);
        all.iter().filter(is_parent).eq([other]) && parent.extent.includes(other.extent)
    }

    pub(super) fn is_succeeded(&self, all: &[Self]) -> bool {
        all.iter().any(|child| child.succeeds(self, all))
    }
}

impl Catalog {
    /// The groups that have stored anything.
    pub(super) fn groups(&self) -> Vec<Group> {
        let all = self.all_series().into_iter().map(|series| (self.extent(series), series));
        let mut all = Vec::from_iter(all.filter(|(extent, _)| *extent != Extent::default()));
        all.sort_unstable();
        let mut groups: Vec<Group> = Vec::new();
        for (extent, series) in all {
            let label = self.label(series);
            let is_same =
                |it: &&mut Group| label.is_some_and(|own| it.branch() == Some(own.branch));
            match groups.iter_mut().find(is_same) {
                Some(group) => {
                    group.series.push(series);
                    group.extent = group.extent.join(extent);
                }
                None => groups.push(Group { series: [series].into(), label, extent }),
            }
        }
        groups
    }

    /// Detects a leader that kept writing to the series after a later leader took it over, and returns the
    /// last entry from before the takeover.
    ///
    /// One of the two leaders must then belong to a copy of the cluster. The proof is two late heartbeats of
    /// the earlier leader. One may just be a delayed upload, but each heartbeat needs a quorum's
    /// confirmation, so a deposed leader cannot write another.
    pub(super) fn contested_after(&self, series: Series) -> Option<Index> {
        self.notes_of(series).iter().find_map(|note| {
            let Fact::Takeover(term, found) = note.fact else { return None };
            // Files that were copied here from a former backup target also appear after the takeover, but
            // prove no second writer. They are recognized because they precede the takeover both in time and
            // in the log.
            let next = self.heartbeats(series).find(|it| it.term >= term);
            let precedes = |it: &Heartbeat| {
                next.is_some_and(|next| it.time < next.term_start() && it.applied < next.applied)
            };
            let unseen = self
                .heartbeats(series)
                .filter(|it| (it.term, it.uptime) > (found.term, found.uptime) && !precedes(it));
            let former = Vec::from_iter(unseen.map(|it| it.term).filter(|former| *former < term));
            former.windows(2).any(|pair| pair[0] == pair[1]).then_some(found.index)
        })
    }

    /// Whether the history of a series was restored or forced from that of `ancestor`, in any number
    /// of steps that the target shows.
    #[must_use]
    pub fn descends_from(&self, series: Series, ancestor: Series) -> bool {
        let all = Vec::from_iter(self.all_series().into_iter().filter_map(|it| self.history(it)));
        let parent_of =
            |id: &_| all.iter().find(|(own, _)| own == id).and_then(|(_, parent)| *parent);
        let first = self.history(series).and_then(|(_, parent)| parent);
        let mut ancestors = core::iter::successors(first, parent_of).take(all.len());
        self.history(ancestor).is_some_and(|(wanted, _)| ancestors.any(|id| id == wanted))
    }

    /// This series, and the others that provably hold the same line of log entries.
    #[must_use]
    pub fn related(&self, series: Series) -> Vec<Series> {
        let branch = |series| self.label(series).map(|label| label.branch);
        let own = branch(series);
        let is_related =
            |other: &Series| *other == series || own.is_some() && branch(*other) == own;
        self.all_series().into_iter().filter(is_related).collect()
    }
}
