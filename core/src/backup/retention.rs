//! Which files of its own history a leader may delete.
//!
//! A *history* is a cluster's log since a bootstrap, a restore or `--force-new-cluster`. A history has one
//! *branch*, or several if its log has diverged, as after a start from an old copy of a disk. A *piece* is a
//! backup file: a full backup, or a run of log entries. A *series* is a chain of pieces without gaps.
//!
//! A *note* is an empty file whose name records a fact about a series. The *label* note names its branch. A
//! *heartbeat* note has a leader's applied index and its *uptime*: how long it has led. The *window* is the
//! recent period in which every point stays restorable. The *floor* note names the entry at which the window
//! starts.
//!
//! A wall clock can only make retention keep more. Ages come from heartbeats, which count the time that
//! each leader has led on its monotonic clock. One cluster's terms do not overlap, so their sum never exceeds
//! the time that has really passed, whichever heartbeats are lost. A term counts from its first heartbeat:
//! before that, its leader may have led a copy of the cluster while the original still wrote.

use alloc::collections::BTreeSet;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::note::{EXPIRED, Fact, Heartbeat, Note};
use super::{Catalog, Piece, Series};
use crate::plant::Bug;
use crate::raft::{Index, Term};
use crate::time::Duration;

const HOUR: Duration = Duration::from_secs(3_600);
const DAY: Duration = Duration::from_secs(24 * 3_600);
const WEEK: Duration = Duration::from_secs(7 * 24 * 3_600);

/// The number of emptied series that keep their label. Without the label, a former leader's late upload would
/// be mistaken for another history.
const EMPTY_SERIES_KEPT: usize = 3;
/// How many takeover notes a series keeps at least. Each records that a new leader has continued the series.
const TAKEOVERS_KEPT: usize = 2;

/// `--backup-keep`
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    /// Every point within this period before now stays restorable. Time without a leader does not count.
    pub window: Duration,
    /// The number of days whose first full backup is kept. Days without a backup do not count.
    pub days: usize,
    /// The same for weeks.
    pub weeks: usize,
}

impl Retention {
    /// A policy that keeps everything that either of the two keeps.
    pub(crate) fn join(self, other: Self) -> Self {
        Self {
            window: self.window.max(other.window),
            days: self.days.max(other.days),
            weeks: self.weeks.max(other.weeks),
        }
    }
}

/// What retention does next.
#[derive(Debug, Default)]
pub(super) struct Plan {
    /// New floor notes. They are stored before anything is deleted, so that no deletion is mistaken for a
    /// loss.
    pub(super) floors: Vec<Note>,
    /// New `Fact::Kept` notes for the full backups that stay although they precede a floor. They make the
    /// loss of such a backup detectable.
    pub(super) kept_notes: Vec<Note>,
    /// The notes of lost full backups that retention would have deleted by now.
    pub(super) expired_losses: Vec<Note>,
    /// The files to delete. This order leaves a valid backup after each step.
    pub(super) obsolete: Vec<String>,
    /// The full backups that stay.
    pub(super) kept: BTreeSet<Piece>,
}

/// The heartbeats of a branch, oldest first, each with a lower bound on its age.
struct Ages(Vec<(Heartbeat, Series, Duration)>);

impl Ages {
    /// See [`Planner::stalled_at`].
    fn of(catalog: &Catalog, own: &[Series], stalled_at: Option<(Term, u64, u64)>) -> Self {
        let each = |series: Series| {
            catalog.heartbeats(series).map(move |beat| (beat, series, Duration::ZERO))
        };
        let mut all = Vec::from_iter(own.iter().copied().flat_map(each));
        all.sort_unstable();
        if let Some(((last, _, age), stall)) = all.last_mut().zip(stalled_at) {
            *age = time_since(*last, stall);
        }
        for place in (1..all.len()).rev() {
            let ((earlier, ..), (later, _, age)) = (all[place - 1], all[place]);
            all[place - 1].2 = if Bug::WallClockRetention.is_planted() {
                age.saturating_add(Duration::from_nanos(later.time.0.abs_diff(earlier.time.0)))
            } else if earlier.term == later.term {
                age.saturating_add(Duration::from_millis(later.uptime - earlier.uptime))
            } else {
                age.saturating_sub(overrun(catalog, own, earlier, later))
            };
        }
        // Whatever a later heartbeat has applied is at least as old as that heartbeat. Without this step, an
        // overrun would keep the earlier term from aging until the later ones had lasted as long.
        for place in (1..all.len()).rev() {
            all[place - 1].2 = all[place - 1].2.max(all[place].2);
        }
        Self(all)
    }

    /// The position of the first heartbeat from which on every heartbeat has an applied index of at least
    /// `index`.
    fn first_with(&self, index: Index) -> Option<usize> {
        let without = self.0.iter().rposition(|(beat, ..)| beat.applied < index);
        Some(without.map_or(0, |place| place + 1)).filter(|place| *place < self.0.len())
    }

    /// A lower bound on the time since the entry was committed.
    fn of_entry(&self, index: Index) -> Duration {
        self.first_with(index).map_or(Duration::ZERO, |place| self.0[place].2)
    }

    /// A lower bound on the time that has passed since the leader of `term` reached `uptime`.
    fn since(&self, term: Term, uptime: u64) -> Duration {
        let next = self.0.iter().find(|(beat, ..)| (beat.term, beat.uptime) >= (term, uptime));
        next.map_or(Duration::ZERO, |(beat, _, age)| {
            let counted = if beat.term == term { uptime } else { beat.uptime };
            age.saturating_add(Duration::from_millis(beat.uptime - counted))
        })
    }

    /// The heartbeats that may be deleted.
    ///
    /// A heartbeat stays if it gives the age of a kept full backup. From the oldest such heartbeat on, the
    /// first one of each term stays too, and the last one of each term and series. So do the newest two, so
    /// that a listing made during the deletion sees at least one.
    fn unneeded(&self, kept: &BTreeSet<Piece>) -> impl Iterator<Item = Note> {
        let indices = kept.iter().flat_map(|full| [full.end.index, after(full)]);
        let dating = BTreeSet::from_iter(indices.filter_map(|index| self.first_with(index)));
        let oldest = dating.first().copied().unwrap_or(usize::MAX);
        self.0.windows(3).enumerate().filter_map(move |(place, window)| {
            let ((beat, series, _), (next, next_series, _)) = (window[0], window[1]);
            let is_last = (beat.term, series) != (next.term, next_series);
            let is_first = place > 0 && self.0[place - 1].0.term != beat.term;
            let is_needed = dating.contains(&place) || (is_first || is_last) && place >= oldest;
            (!is_needed).then_some(Note { series, fact: Fact::Heartbeat(beat) })
        })
    }

    /// The first full backup of each calendar period. A period also ends once `period` has passed in
    /// monotonic time, in case the wall clock stands still or goes back.
    fn first_of_each(&self, fulls: &[Piece], period: Duration) -> Vec<Piece> {
        let number =
            |full: &Piece| full.taken().map(|it| it.0.div_euclid(period.as_nanos() as i64));
        let mut firsts = fulls.to_vec();
        firsts.dedup_by(|next, first| {
            let distance =
                self.of_entry(after(first)).saturating_sub(self.of_entry(next.end.index));
            number(first) == number(next) && distance < period
        });
        firsts
    }

    /// The daily or weekly full backups to keep. A backup also stays until its monotonic age reaches `count`
    /// periods, so a wall clock that jumps ahead cannot expire it early.
    fn periodic(&self, fulls: &[Piece], period: Duration, count: usize) -> Vec<Piece> {
        let mut firsts = self.first_of_each(fulls, period);
        let newest = firsts.split_off(firsts.len().saturating_sub(count));
        let lifetime = period.saturating_mul(u32::try_from(count).unwrap_or(u32::MAX));
        firsts.retain(|full| self.of_entry(after(full)) < lifetime);
        // An idle cluster stores the same state repeatedly. Of the older copies, keep at most the newest.
        firsts.reverse();
        firsts.dedup_by_key(|full| full.end);
        firsts.retain(|full| newest.iter().all(|newer| newer.end != full.end));
        [firsts, newest].concat()
    }
}

/// For how long the leader of `earlier` may still have led after `later`, a heartbeat of a higher term. Terms
/// can overlap if one of the two leaders belongs to a copy of the cluster.
///
/// Only the uptime that the new leader found when it took over is certainly earlier. If no note records that,
/// the whole term may overlap.
fn overrun(catalog: &Catalog, own: &[Series], earlier: Heartbeat, later: Heartbeat) -> Duration {
    let seen = own.iter().flat_map(|it| catalog.notes_of(*it)).filter_map(|note| {
        let Fact::Takeover(term, found) = note.fact else { return None };
        // A leader between the two may have taken over, and failed before its first heartbeat.
        (term <= later.term && found.term == earlier.term).then_some(found.uptime)
    });
    Duration::from_millis(earlier.uptime.saturating_sub(seen.min().unwrap_or(0)))
}

/// The time from the `last` heartbeat until the leader of `term` reached `uptime`.
///
/// If that heartbeat is another leader's, only the time since the uptime `contact` counts. Until this
/// leader reached the target, it may have led a copy of the cluster while the other one still wrote.
fn time_since(last: Heartbeat, (term, contact, uptime): (Term, u64, u64)) -> Duration {
    let counted = if last.term == term { last.uptime } else { contact };
    Duration::from_millis(if last.term <= term { uptime.saturating_sub(counted) } else { 0 })
}

/// The first entry that a full backup lacks.
fn after(full: &Piece) -> Index {
    Index(full.end.index.0.saturating_add(1))
}

/// What retention knows of one branch.
pub(super) struct Planner<'a> {
    pub(super) catalog: &'a Catalog,
    /// `catalog` without the pieces that have failed a check. Only an intact piece can make others obsolete.
    pub(super) intact: &'a Catalog,
    /// The series that the leader writes to.
    pub(super) current: Series,
    /// Nothing is being uploaded that ends before this entry, except a new full backup.
    pub(super) stored_until: Index,
    /// The full backup that the leader has stored last. It stays.
    pub(super) latest: Option<Piece>,
    pub(super) retention: Retention,
    /// Of a leader that cannot store heartbeats: its term, its uptime when it reached the target, and its
    /// uptime now.
    pub(super) stalled_at: Option<(Term, u64, u64)>,
}

impl Planner<'_> {
    pub(super) fn plan(&self) -> Plan {
        let mut own = self.catalog.related(self.current);
        if Bug::BackupByClusterId.is_planted() {
            own = Vec::from_iter(self.catalog.all_series());
            own.retain(|series| series.cluster == self.current.cluster);
        }
        let ages = Ages::of(self.catalog, &own, self.stalled_at);
        let [fulls, intact] = [self.catalog, self.intact].map(|catalog| {
            let mut fulls = Vec::from_iter(own.iter().flat_map(|it| catalog.fulls(*it)).copied());
            fulls.sort_by_key(|full| (full.end.index, full.series == self.current));
            fulls
        });
        let Retention { window, days, weeks } = self.retention;
        let base = intact.iter().rfind(|full| ages.of_entry(full.end.index) >= window);
        let mut plan = Plan::default();
        plan.kept.extend(self.latest.filter(|latest| fulls.contains(latest)));
        for fulls in [&fulls, &intact] {
            plan.kept.extend(ages.periodic(fulls, DAY, days));
            plan.kept.extend(ages.periodic(fulls, WEEK, weeks));
        }
        let settled = intact.last().map_or(Index(0), |full| full.end.index).min(self.stored_until);
        for series in &own {
            self.plan_pieces(*series, base, settled, &ages, &mut plan);
        }
        plan.expired_losses = self.expired_losses(&own, &fulls, &ages);
        plan.obsolete.extend(plan.expired_losses.iter().map(Note::to_string));
        plan.obsolete.extend(ages.unneeded(&plan.kept).map(|note| note.to_string()));
        let start = base.map_or(Index(0), |base| base.end.index);
        let (empty, used): (Vec<Series>, Vec<Series>) =
            own.iter().partition(|it| self.is_empty(**it));
        let outdated = used
            .iter()
            .chain(empty.iter().rev().take(EMPTY_SERIES_KEPT))
            .flat_map(|series| self.obsolete_notes(*series, start, &ages));
        plan.obsolete.extend(outdated.map(Note::to_string));
        let forgotten = empty.iter().rev().skip(EMPTY_SERIES_KEPT);
        plan.obsolete.extend(forgotten.flat_map(|series| self.catalog.files_of(*series)));
        plan
    }

    /// The notes of lost full backups that retention would no longer keep. This includes those that version
    /// 0.3.0 deleted without deleting their notes.
    fn expired_losses(&self, own: &[Series], fulls: &[Piece], ages: &Ages) -> Vec<Note> {
        let lost = Vec::from_iter(own.iter().flat_map(|series| self.catalog.lost_fulls(*series)));
        let mut all = [&lost[..], fulls].concat();
        all.sort_by_key(|full| (full.end.index, full.taken()));
        let Retention { days, weeks, .. } = self.retention;
        let due = [ages.periodic(&all, DAY, days), ages.periodic(&all, WEEK, weeks)].concat();
        lost.iter().filter(|full| !due.contains(full)).map(Note::keeping).collect()
    }

    /// The floor of the current series, if the leader that began it stopped before it had stored one. Without
    /// a floor, the loss of the first full backup can go unnoticed. None if a floor could hide a loss.
    fn missing_floor(&self, series: Series) -> Option<Index> {
        let is_missing = series == self.current && self.catalog.floor(series).is_none();
        if !is_missing || !self.catalog.losses_until(series, self.stored_until).is_empty() {
            return None;
        }
        // The floor is the full backup that starts the newest restorable range. Return it only once the
        // uploaded log has reached it, because the entries before it may still be waiting for upload.
        let uploaded = self.catalog.tip_of(series)?.end.index;
        self.catalog
            .spans(series)
            .last()
            .map(|span| span.first.end.index)
            .filter(|it| *it <= uploaded)
    }

    /// Adds to `plan` which pieces of `series` stay and which are deleted.
    ///
    /// `base` is the full backup that the window starts with, or None if none is old enough yet. An
    /// unfinished upload that ends before `settled` has been abandoned.
    fn plan_pieces(
        &self,
        series: Series,
        base: Option<&Piece>,
        settled: Index,
        ages: &Ages,
        plan: &mut Plan,
    ) {
        let (catalog, end) = (self.catalog, self.catalog.extent(series).index);
        // A series that ends exactly at `base` can be obsolete too: after a gap in its WAL, the leader may
        // have begun the next series with a full backup of that same state.
        let is_replaced_by = |base: &Piece| {
            end < base.end.index || end == base.end.index && end <= self.stored_until
        };
        let has_expired = series != self.current
            && base.is_some_and(|base| base.series != series && is_replaced_by(base));
        let first = base
            .and_then(|base| self.intact.fulls(series).rfind(|it| it.end.index <= base.end.index));
        let floor = if has_expired { Some(EXPIRED) } else { first.map(|full| full.end.index) };
        if !has_expired {
            let in_window = |full: &&Piece| first.is_none_or(|first| *full >= first);
            let (intact, failed): (Vec<Piece>, Vec<Piece>) =
                catalog.fulls(series).filter(in_window).partition(|full| self.intact.has(full));
            let starts = self.intact.spans(series).into_iter().map(|span| span.first);
            plan.kept.extend(starts.filter(|full| in_window(&full)));
            plan.kept.extend(ages.first_of_each(&intact, HOUR));
            plan.kept.extend(intact.last().into_iter().chain(&failed));
        }
        let noted = floor.or_else(|| self.missing_floor(series));
        if let Some(floor) = noted.filter(|_| noted > catalog.floor(series) && end > Index(0)) {
            plan.floors.push(Note { series, fact: Fact::Floor(floor) });
        }
        let floor = floor.unwrap_or_default();
        let single = plan.kept.iter().filter(|it| it.series == series && it.end.index < floor);
        plan.kept_notes.extend(single.map(Note::keeping).filter(|note| !catalog.has_note(note)));
        let fulls = catalog.fulls(series).filter(|full| !plan.kept.contains(full));
        let fulls = fulls.flat_map(|full| {
            let note = Some(Note::keeping(full)).filter(|note| catalog.has_note(note));
            note.map(|note| note.to_string()).into_iter().chain([full.marker(), full.to_string()])
        });
        let logs = catalog.logs_after(series, Index(0)).map(|(_, piece)| piece);
        let logs = logs.filter(|log| log.end.index <= floor).map(Piece::to_string);
        match has_expired {
            // Delete the newest first, so that no log piece is left without the pieces before it.
            true => plan.obsolete.extend(logs.rev().chain(fulls)),
            false => plan.obsolete.extend(fulls.chain(logs)),
        }
        let before = |limit| move |it: &&Piece| it.series == series && it.end.index < limit;
        // A full backup without its `.verified` marker may be intact and only have lost the marker. Keep it
        // if the log after it cannot be restored from another full backup.
        let spans = self.intact.spans(series);
        let is_spare = |full: &&Piece| {
            let index = full.end.index;
            index < floor
                || catalog.logs_after(series, index).next().is_none()
                || spans.iter().any(|span| (span.first.end.index..=span.end.index).contains(&index))
        };
        let unmarked =
            catalog.unmarked.iter().filter(before(settled)).filter(is_spare).map(Piece::to_string);
        let past_floor = Index(floor.0.saturating_add(1));
        let vanished = catalog.vanished.iter().filter(before(past_floor)).map(Piece::marker);
        let temporary = catalog.temporary.iter().filter(|it| it.0 == series && it.1 < settled);
        plan.obsolete.extend(unmarked.chain(vanished).chain(temporary.map(|it| it.2.clone())));
    }

    fn is_empty(&self, series: Series) -> bool {
        series != self.current
            && self.catalog.extent(series).index == Index(0)
            && self.catalog.temporary.iter().all(|it| it.0 != series)
    }

    /// The notes of a series, other than heartbeats, that may be deleted because they are superseded or
    /// precede the window. `start` is the first entry of the window.
    fn obsolete_notes(
        &self,
        series: Series,
        start: Index,
        ages: &Ages,
    ) -> impl Iterator<Item = &Note> {
        let (catalog, notes) = (self.catalog, self.catalog.notes_of(series));
        let takeovers = notes.iter().rev().filter(|note| matches!(note.fact, Fact::Takeover(..)));
        let newest_outdated = takeovers.copied().nth(TAKEOVERS_KEPT);
        let floor = catalog.floor(series);
        let newest_jump = notes.last().map(|note| note.fact);
        notes.iter().rev().filter(move |note| match (note.fact, newest_jump) {
            (Fact::Takeover(_, found), _) => {
                // `overrun` needs the note for as long as the earlier term has a heartbeat.
                Some(**note) <= newest_outdated
                    && ages.0.binary_search_by_key(&found.term, |(beat, ..)| beat.term).is_err()
            }
            (Fact::Loss(term, uptime), _) => ages.since(term, uptime) >= self.retention.window,
            (Fact::Floor(index), _) => Some(index) < floor,
            (Fact::Clock(index, jump), Some(fact @ Fact::Clock(_, newest))) => {
                index < start || note.fact != fact && newest.join(jump) == newest
            }
            _ => false,
        })
    }
}
