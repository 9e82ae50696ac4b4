//! Chooses the history to restore from, and refuses if the request matches more than one.
//!
//! A *history* is a cluster's log since a bootstrap, a restore or `--force-new-cluster`. The history that it
//! was restored or forced from is its *parent*. A *piece* is a backup file: a full backup, or a run of log
//! entries. A *series* is a chain of pieces without gaps. Its *label* is a file that names its history. A
//! *group* is the series that hold the same log.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::lineage::Group;
use super::omission::{Omitted, is_used};
use super::restore::{Replay, Restorer};
use super::timeline::Timeline;
use super::{
    Catalog, Goal, Piece, PointName, Refusal, RestoreError, Restored, Series, Store, list,
};
use crate::history::HistoryId;
use crate::identity::ClusterId;
use crate::raft::Index;
use crate::time::WallTime;

/// What is to be restored.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Request {
    /// The point in the log to restore.
    pub goal: Goal,
    /// The name of the only series to use. A [`Goal::Point`] names its own.
    pub series: Option<String>,
    /// This cluster's series are ignored.
    pub except: Option<ClusterId>,
    /// Restore this cluster's history, or an ancestor's if the goal precedes its start.
    pub prefer: Option<ClusterId>,
}

/// A series, for an operator who has to choose one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Overview {
    /// The series that is described.
    pub series: Series,
    /// Its history, if that is known.
    pub history: Option<HistoryId>,
    /// The history that it was restored or forced from.
    pub parent: Option<HistoryId>,
    /// Its oldest full backup.
    pub first: Option<Piece>,
    /// Until when it was written.
    pub until: Option<WallTime>,
    /// The last revision, and the number of v3 keys then. None if its end cannot be restored.
    pub end: Option<(i64, usize)>,
}

/// A restored point, and what the operator should know about it.
#[derive(Debug)]
#[non_exhaustive]
pub struct Recovered {
    /// The restored state. `is_exact` is false only if the wanted time is after the end of a series written
    /// by version 0.2.0, which did not record for how long the cluster was idle.
    pub restored: Restored,
    /// The series that it comes from.
    pub series: Series,
    /// No revision in the target is higher.
    pub revision_bound: i64,
    /// The history was chosen among several.
    pub has_alternatives: bool,
    /// Set if the end of a series was restored by name, but its history continues: the series that has the
    /// later entries.
    pub continued_in: Option<Series>,
    /// The wanted revision comes from a full backup that was taken after later commands. Those may
    /// have changed users, leases or v2 keys.
    pub has_later_commands: bool,
    /// Some of the pieces were not encrypted.
    pub has_plaintext: bool,
    /// The later writes of the same history, which the restored state lacks. They are not counted if
    /// [`Request::prefer`] is set.
    pub omitted: Option<Omitted>,
    /// Like `omitted`, for the writes that the parent history made after the fork.
    pub omitted_of_parent: Option<Omitted>,
    /// The time up to which it has every write, as far as the backup shows.
    pub complete_until: WallTime,
}

/// A refusal, and what can be restored instead.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Refused {
    /// Why the restore was refused.
    pub refusal: Box<Refusal>,
    /// The names of the points that the refusal mentions, in the same order.
    pub offers: Vec<PointName>,
}

impl Refused {
    fn within(timeline: &Timeline, refusal: Refusal) -> Self {
        let indexes = match &refusal {
            Refusal::ClockJump(points) => points.iter().map(|(point, _)| point.index).collect(),
            Refusal::Uncovered { .. } => Vec::from([timeline.last]),
            Refusal::Incomplete(RestoreError::Unreached { last: Some((point, _)), .. }) => {
                Vec::from([point.index])
            }
            _ => return refusal.into(),
        };
        let offers = indexes.into_iter().filter_map(|index| timeline.name(index)).collect();
        Self { refusal: refusal.into(), offers }
    }

    fn is_unreached(&self) -> bool {
        matches!(*self.refusal, Refusal::Incomplete(RestoreError::Unreached { .. }))
    }
}

impl From<Refusal> for Refused {
    fn from(refusal: Refusal) -> Self {
        let offers = match refusal {
            Refusal::Incomplete(RestoreError::TooEarly(Some(oldest))) => {
                Vec::from([PointName::new(oldest.series, oldest.end.index)])
            }
            _ => Vec::new(),
        };
        Self { refusal: refusal.into(), offers }
    }
}

impl Request {
    /// Requests a goal without naming a series or a cluster.
    #[must_use]
    pub fn new(goal: Goal) -> Self {
        Self { goal, series: None, except: None, prefer: None }
    }

    /// Restores exactly the goal, or refuses.
    pub fn restore(&self, store: &mut dyn Store) -> Result<Recovered, Refusal> {
        self.restore_or_offer(store).map_err(|refused| *refused.refusal)
    }

    /// Like `restore`, but a refusal names the points that can be restored instead.
    pub fn restore_or_offer(&self, store: &mut dyn Store) -> Result<Recovered, Refused> {
        let files = list(store).map_err(Refusal::Unlisted)?;
        let result = self.restore_from(Catalog::of_listing(&files), store);
        // A listing is not atomic, and a running cluster adds and deletes files.
        if result.as_ref().is_err_and(Refused::is_unreached)
            && let Some(later) = list(store).ok().filter(|later| *later != files)
        {
            return self.restore_from(Catalog::of_listing(&later), store);
        }
        result
    }

    fn restore_from(
        &self,
        mut catalog: Catalog,
        store: &mut dyn Store,
    ) -> Result<Recovered, Refused> {
        catalog.retain(|series| Some(series.cluster) != self.except);
        if let Goal::Point(name) = self.goal {
            return self.restore_point(&catalog, name.series, store);
        }
        let (chosen, has_alternatives) = match &self.series {
            Some(name) => {
                let named = catalog.all_series().into_iter().find(|it| it.to_string() == *name);
                (Vec::from([named.ok_or(Refusal::NoSuchSeries)?]), false)
            }
            None => {
                Chooser { catalog: &catalog, store, overviews: BTreeMap::new() }.choose(self)?
            }
        };
        self.restore_in(&catalog, &chosen, has_alternatives, store)
    }

    /// Restores a named point from `series`. If that fails, tries again together with the other series of its
    /// history, which may have the missing entries.
    fn restore_point(
        &self,
        catalog: &Catalog,
        series: Series,
        store: &mut dyn Store,
    ) -> Result<Recovered, Refused> {
        if !catalog.all_series().contains(&series) {
            return Err(Refusal::NoSuchSeries.into());
        }
        self.restore_in(catalog, &[series], false, store).or_else(|refused| {
            let groups = Chooser { catalog, store, overviews: BTreeMap::new() }.groups();
            let has_others = |it: &Group| it.series.len() > 1 && it.series.contains(&series);
            match groups.into_iter().flatten().find(has_others) {
                Some(group) => self.restore_in(catalog, &group.series, false, store),
                None => Err(refused),
            }
        })
    }

    fn restore_in(
        &self,
        catalog: &Catalog,
        chosen: &[Series],
        has_alternatives: bool,
        store: &mut dyn Store,
    ) -> Result<Recovered, Refused> {
        let (timeline, newest) = (Timeline::of(catalog, chosen), chosen[chosen.len() - 1]);
        let mut restorer = Restorer::new(&timeline, store);
        let replay = restorer.restore(self.goal).map_err(|it| Refused::within(&timeline, it))?;
        let is_named = self.series.is_some() || matches!(self.goal, Goal::Point(_));
        let is_contested = |it: &&Series| {
            catalog.contested_after(**it).is_some_and(|last| last < replay.point.index)
        };
        if let Some(series) = chosen.iter().find(is_contested).filter(|_| !is_named) {
            return Err(Refusal::Contested(*series).into());
        }
        if !replay.is_exact && (has_alternatives || catalog.label(newest).is_some()) {
            let (until, revision) = (timeline.idle_until(replay.point), replay.state.revision());
            return Err(Refused::within(&timeline, Refusal::Uncovered { until, revision }));
        }
        let goes_on = |it: &Series| catalog.extent(*it).index > timeline.last;
        let continued_in = catalog.related(newest).into_iter().rfind(goes_on);
        let mut recovered = Recovered {
            omitted: None,
            omitted_of_parent: None,
            complete_until: timeline.idle_until(replay.point),
            series: replay.base.series,
            revision_bound: catalog.revision_bound(),
            has_alternatives,
            continued_in: continued_in.filter(|_| self.goal == Goal::Latest),
            has_later_commands: has_later_commands(&replay, self.goal),
            has_plaintext: replay.has_plaintext,
            restored: restorer.finish(replay),
        };
        if self.prefer.is_some() {
            return Ok(recovered);
        }
        let Restored { state, point, .. } = &recovered.restored;
        let name = PointName::new(recovered.series, point.index);
        recovered.omitted = Omitted::after(catalog, name, store);
        recovered.omitted_of_parent =
            state.parent().and_then(|fork| Omitted::by_child(catalog, fork, store));
        if let Some(omitted) = recovered.omitted_of_parent
            && self.goal == Goal::Latest
            && !is_named
            && !is_used(catalog, newest, state, store)
        {
            let refusal = Refusal::Unused(newest, omitted).into();
            return Err(Refused { refusal, offers: [omitted.last, name].into() });
        }
        Ok(recovered)
    }
}

fn has_later_commands(replay: &Replay, goal: Goal) -> bool {
    let Goal::Revision(revision) = goal else { return false };
    let millis = |time: WallTime| time.0 / 1_000_000;
    let made = replay.state.v3().authorship(revision).map(|it| millis(it.time));
    replay.base.revision() == Some(revision) && made != Some(millis(replay.point.time))
}

struct Chooser<'a> {
    catalog: &'a Catalog,
    store: &'a mut dyn Store,
    /// A cache, because computing an overview requires a restore.
    overviews: BTreeMap<Series, Overview>,
}

impl Chooser<'_> {
    /// Returns the series of the history that `request` refers to, and whether the target holds other
    /// histories.
    fn choose(&mut self, request: &Request) -> Result<(Vec<Series>, bool), Refusal> {
        let groups = self.groups()?;
        let mut meant = candidates(self.catalog, &groups, request.goal);
        let is_preferred = |group: &&Group| Some(group.newest().cluster) == request.prefer;
        if meant.iter().any(is_preferred) {
            meant.retain(is_preferred);
        }
        // On a shared target, an unrelated cluster must not stand in for the preferred one.
        let own = Vec::from_iter(groups.iter().filter(is_preferred).map(Group::newest));
        let catalog = self.catalog;
        let is_related = |group: &Group| {
            let mut own = own.iter();
            own.len() == 0
                || is_preferred(&group)
                || own.any(|it| catalog.descends_from(*it, group.newest()))
        };
        if let Goal::Revision(revision) = request.goal
            && meant.len() > 1
        {
            let mut reaching = Vec::new();
            for group in &meant {
                reaching.extend(self.may_reach(group, revision)?.then_some(*group));
            }
            meant = if reaching.is_empty() { meant } else { reaching };
        }
        match meant[..] {
            [] => Err(Refusal::Incomplete(RestoreError::TooEarly(self.catalog.oldest_full()))),
            [group] if is_related(group) => Ok((group.series.clone(), groups.len() > 1)),
            _ => {
                let series = meant.iter().flat_map(|group| &group.series);
                let overviews = series.map(|series| self.overview(*series));
                Err(Refusal::Ambiguous(overviews.collect::<Result<_, _>>()?))
            }
        }
    }

    fn may_reach(&mut self, group: &Group, revision: i64) -> Result<bool, Refusal> {
        let newest = group.newest();
        Ok(self.catalog.revision_bound_of(newest).is_none_or(|bound| bound >= revision)
            && self.overview(newest)?.end.is_none_or(|(last, _)| last >= revision))
    }

    /// The catalog's groups. A series without a label joins the group that its content fits into.
    fn groups(&mut self) -> Result<Vec<Group>, Refusal> {
        let (mut groups, unlabelled): (Vec<_>, Vec<_>) =
            self.catalog.groups().into_iter().partition(|group| group.label.is_some());
        'next: for single in unlabelled.into_iter().rev() {
            for group in &mut groups {
                if self.fits(single.newest(), group)? {
                    group.series.push(single.newest());
                    group.series.sort_by_key(|series| self.catalog.extent(*series));
                    group.extent = group.extent.join(single.extent);
                    continue 'next;
                }
            }
            groups.push(single);
        }
        Ok(groups)
    }

    /// Whether an unlabelled series belongs to `group`: it has the group's history ID, and overlaps none of
    /// the group's series.
    fn fits(&mut self, series: Series, group: &Group) -> Result<bool, Refusal> {
        let catalog = self.catalog;
        let has_pieces = |other: &&Series| !catalog.pieces_of(**other).is_empty();
        let others = Vec::from_iter(group.series.iter().filter(has_pieces));
        if series.cluster != group.newest().cluster || others.is_empty() {
            return Ok(false);
        }
        let precedes = |one: &Overview, other: &Overview| {
            let extent = catalog.extent(one.series);
            one.end.zip(other.first).is_some_and(|((revision, _), first)| {
                extent.index <= first.end.index
                    && extent.term <= first.end.term
                    && Some(revision) <= first.revision()
            })
        };
        let own = self.overview(series)?;
        for other in others {
            let other = self.overview(*other)?;
            let is_ordered = precedes(&own, &other) || precedes(&other, &own);
            if own.history.is_none() || own.history != other.history || !is_ordered {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn overview(&mut self, series: Series) -> Result<Overview, Refusal> {
        if let Some(known) = self.overviews.get(&series) {
            return Ok(*known);
        }
        let (timeline, label) = (Timeline::of(self.catalog, &[series]), self.catalog.label(series));
        let state = match Restorer::new(&timeline, self.store).restore(Goal::Latest) {
            Ok(replay) => Some(replay.state),
            // Only an unavailable piece is an error. One that cannot be decrypted may belong to another
            // history with another key.
            Err(Refusal::Unreadable(damage)) if self.is_unavailable(&damage.piece) => {
                return Err(Refusal::Unreadable(damage));
            }
            Err(_) => None,
        };
        let found = state.as_ref().and_then(|state| state.history()).map(|history| history.id);
        let overview = Overview {
            series,
            history: label.map(|label| label.branch.history).or(found),
            parent: label.and_then(|label| label.parent).map(|parent| parent.history),
            first: timeline.fulls().next().copied(),
            until: timeline.until(),
            end: state.map(|state| (state.revision(), state.v3().live_keys())),
        };
        self.overviews.insert(series, overview);
        Ok(overview)
    }

    fn is_unavailable(&mut self, piece: &Piece) -> bool {
        self.store.peek(&piece.to_string()).is_err()
    }
}

/// The groups that a goal could mean, by the names of their files.
pub(super) fn candidates<'a>(catalog: &Catalog, groups: &'a [Group], goal: Goal) -> Vec<&'a Group> {
    let timeline = |group: &Group| Timeline::of(catalog, &group.series);
    let is_meant = |group: &&Group| match goal {
        _ if groups.len() == 1 => true,
        Goal::Point(name) => group.series.contains(&name.series),
        Goal::Latest => !group.is_succeeded(groups),
        // A child replaces its parent only if the parent had ended by `time`. If the parent was still
        // running, a clock may be wrong, so both remain candidates.
        Goal::Time(time) => {
            let has_child =
                groups.iter().any(|it| it.born(catalog) <= time && it.succeeds(group, groups));
            let has_ended = |it: Timeline| it.until() < Some(time) && !it.jumps_around(time);
            group.born(catalog) <= time && !(has_child && has_ended(timeline(group)))
        }
        Goal::Revision(revision) => {
            // An entry adds at most one revision, so the history began at or above its revision minus its log
            // index. Lower revisions were inherited through a restore.
            let started_at = |full: &Piece| {
                let Index(entries) = full.end.index;
                full.revision().map(|last| last.saturating_sub_unsigned(entries))
            };
            let parent = group.label.and_then(|label| label.parent);
            let is_shared = parent.is_some_and(|parent| {
                let is_parent =
                    |it: &Group| it.branch().is_some_and(|it| it.history == parent.history);
                revision <= parent.revision && groups.iter().any(is_parent)
            });
            !is_shared && timeline(group).fulls().filter_map(started_at).max() <= Some(revision)
        }
    };
    groups.iter().filter(is_meant).collect()
}
