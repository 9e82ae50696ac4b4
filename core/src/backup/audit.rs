//! The leader's periodic audit of the backup target. It detects lost files and other writers, and applies
//! retention.
//!
//! A *piece* is a backup file: a full backup, or a run of log entries. A *series* is a chain of pieces
//! without gaps. A *history* is a cluster's log since a bootstrap, a restore or `--force-new-cluster`. A
//! history has one *branch*, or several if its log has diverged, as after a start from an old copy of a disk.
//! Notes are empty files whose names record facts about a series: its branch (the *label*), a leader's
//! progress (a *heartbeat*), or the first entry from which retention keeps every point (the *floor*).

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::deletion::prune;
use super::lineage::Group;
use super::note::{EXPIRED, Extent, Fact, Heartbeat, Label, Note};
use super::retention::Planner;
use super::work::{check, list_once, store_note};
use super::{Catalog, Fault, Piece, Retention, Series, Store};
use crate::raft::{Index, Term};
use crate::time::WallTime;

/// The input of an audit: what the leader knows about its backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Audit {
    pub(crate) series: Series,
    pub(crate) label: Label,
    pub(crate) term: Term,
    /// From this index on, every entry of the leader's log has that term.
    pub(crate) in_term_from: Option<Index>,
    /// The last entry that the leader has stored.
    pub(crate) tip: Index,
    /// The full backup that the leader has stored last.
    pub(crate) latest: Option<Piece>,
    /// None while nothing may be deleted yet.
    pub(crate) retention: Option<Retention>,
    /// The leader knows of a loss that no note in the target records yet.
    pub(crate) has_new_loss: bool,
    /// The pieces that have failed their last check, with the reason.
    pub(crate) failed: BTreeMap<Piece, String>,
    /// The full backups that the last audit has kept.
    pub(crate) expected: BTreeSet<Piece>,
    pub(crate) stall: Option<Stall>,
}

/// The extra input of an audit while uploads are failing, perhaps because the target is full.
///
/// A damaged full backup cannot be replaced then, so the audit verifies that one full backup is intact before
/// it deletes others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stall {
    /// How long the leader had led, in milliseconds, when it last confirmed its leadership.
    pub(crate) uptime: u64,
    /// How long it had led when it reached the target.
    pub(crate) uptime_at_contact: u64,
    /// The full backup that was read and found intact since uploads began to fail.
    pub(crate) proven: Option<Piece>,
}

/// The result of an audit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Audited {
    /// The series that was audited.
    pub(crate) series: Option<Series>,
    pub(crate) stall: Option<Stall>,
    /// The full backups that the audit has read itself, and why they cannot be restored.
    pub(crate) damaged: Vec<(Piece, String)>,
    /// Whether the leader's last entry can be restored.
    pub(crate) reaches: bool,
    /// The newest state exists only in a damaged full backup, so a restore of the latest state is refused.
    pub(crate) lacks_newest: bool,
    /// A copy of the cluster has written to the series, or to another one of its branch.
    pub(crate) is_contested: bool,
    /// How much the leader's branch has stored.
    pub(crate) extent: Extent,
    /// Every point since this time can be restored.
    pub(crate) restorable_from: Option<WallTime>,
    /// What is damaged or missing, although retention keeps it.
    pub(crate) losses: Vec<String>,
    /// A full backup that has disappeared without leaving any file from which a later audit could detect the
    /// loss.
    pub(crate) vanished: Option<Piece>,
    /// The pieces of the branch that stay, in the order of the log, and their total size.
    pub(crate) pieces: Vec<Piece>,
    pub(crate) bytes: u64,
    pub(crate) prune_failure: Option<String>,
    /// The series of other histories that make a restore ambiguous. A history is not listed if it was
    /// succeeded by one that was restored or forced from it.
    pub(crate) rivals: Vec<Series>,
    /// The series of this history's ancestors, and those without a label.
    pub(crate) leftovers: Vec<Series>,
}

/// Whether these pieces, sorted by their last index, can come from one log. Its terms never decrease.
fn are_of_one_log(pieces: &[Piece]) -> bool {
    pieces.is_sorted_by(|one, next| {
        one.end.term == next.end.term
            || one.end.term < next.end.term && one.end.index < next.end.index
    })
}

/// Whether one leader can have written the heartbeats of each term. Its applied index never decreases.
fn has_one_leader_per_term(heartbeats: impl Iterator<Item = Heartbeat>) -> bool {
    let in_order = BTreeSet::from_iter(heartbeats.map(|it| (it.term, it.uptime, it.applied)));
    in_order.into_iter().is_sorted_by_key(|(term, _, applied)| (term, applied))
}

impl Audit {
    pub(super) fn run(mut self, store: &mut dyn Store) -> Result<Audited, String> {
        let mut files = list_once(store)?;
        let mut catalog = Catalog::of_listing(&files);
        if catalog.label(self.series).is_none() {
            let label = Note { series: self.series, fact: Fact::Label(self.label) };
            store_note(store, &label)?;
            files.insert(label.to_string(), 0);
            catalog = Catalog::of_listing(&files);
        }
        let own = catalog.related(self.series);
        let mut pieces = Vec::from_iter(own.iter().flat_map(|it| catalog.pieces_of(*it)).copied());
        pieces.sort_by_key(|piece| piece.end.index);
        let size = |piece: &Piece| files.get(&piece.to_string()).copied().unwrap_or(0);
        let empty = pieces.iter().filter(|piece| size(piece) == 0);
        self.failed.extend(empty.map(|piece| (*piece, "it is empty".into())));
        let mut damaged = Vec::new();
        if let Some(stall) = &mut self.stall {
            let keys = store.reload_keys()?;
            let newest_first = catalog.fulls(self.series).rev();
            for full in newest_first.filter(|full| !self.failed.contains_key(full)) {
                match (stall.proven != Some(*full)).then(|| check(store, &keys, full)) {
                    Some(Err(Fault::Unavailable(why))) => {
                        return Err(format!("cannot read {full}: {why}"));
                    }
                    Some(Err(fault)) => damaged.push((*full, fault.to_string())),
                    _ => {
                        stall.proven = Some(*full);
                        break;
                    }
                }
            }
        }
        self.failed.extend(damaged.iter().cloned());
        let intact = catalog.without(|piece| self.failed.contains_key(piece));

        let mut found = Audited {
            series: Some(self.series),
            stall: self.stall,
            damaged,
            reaches: intact.reaches(self.series, self.tip)
                && catalog.floor(self.series) != Some(EXPIRED),
            lacks_newest: catalog.fulls(self.series).next_back().is_some_and(|full| {
                self.failed.contains_key(full) && !intact.reaches(self.series, full.end.index)
            }),
            extent: own.iter().map(|it| catalog.extent(*it)).fold(Extent::default(), Extent::join),
            is_contested: catalog.contested_after(self.series).is_some()
                || !are_of_one_log(&pieces)
                || pieces.iter().any(|piece| self.contradicts(piece))
                || !has_one_leader_per_term(own.iter().flat_map(|it| catalog.heartbeats(*it))),
            ..Audited::default()
        };
        let notes = own.iter().flat_map(|series| catalog.notes_of(*series));
        let mut noted = Vec::from_iter(
            notes.filter(|it| matches!(it.fact, Fact::Loss(..))).map(Note::to_string),
        );
        // A later term in the target means that this leader is deposed. Only its successor may delete.
        let is_in_charge = found.extent.term <= self.term;
        found.vanished = self.find_vanished(&catalog).filter(|_| is_in_charge);
        if found.reaches && is_in_charge && !found.is_contested {
            let Self { series: current, tip: stored_until, latest, retention, .. } = self;
            let stalled_at =
                self.stall.map(|stall| (self.term, stall.uptime_at_contact, stall.uptime));
            let planner = |retention| Planner {
                catalog: &catalog,
                intact: &intact,
                current,
                stored_until,
                latest,
                retention,
                stalled_at,
            };
            let plan = retention.map(|retention| planner(retention).plan()).unwrap_or_default();
            noted.retain(|name| !plan.obsolete.contains(name));
            found.prune_failure = prune(&plan, store);
            let obsolete =
                BTreeSet::from_iter(plan.obsolete.iter().filter_map(|it| Piece::parse(it)));
            pieces.retain(|piece| !obsolete.contains(piece));
            let spans = intact.without(|piece| obsolete.contains(piece)).spans(self.series);
            let span = spans.iter().find(|span| span.end.index >= self.tip);
            found.restorable_from = span.map(|span| span.first.start_time());
            let unmarked = catalog.vanished.iter().find(|it| plan.obsolete.contains(&it.marker()));
            found.vanished = found.vanished.or_else(|| unmarked.copied());
            // A target without space may have rejected the new floor notes. Count them as stored, or the
            // files that retention deleted would be reported as lost.
            let floors = if self.stall.is_some() { &plan.floors[..] } else { &[] };
            catalog.change_notes(floors, &plan.expired_losses);
        }
        let failed = pieces.iter().filter_map(|piece| Some((piece, self.failed.get(piece)?)));
        found.losses.extend(failed.map(|(piece, why)| format!("{piece} cannot be used: {why}")));
        for series in &own {
            let losses = catalog.losses_until(*series, self.tip).into_iter();
            found.losses.extend(losses.map(|loss| format!("{series}: {loss}")));
        }
        if self.has_new_loss || found.vanished.is_some() {
            let fact = Fact::Loss(self.term, found.extent.uptime);
            store_note(store, &Note { series: self.series, fact })?;
        }
        found.losses.extend(
            noted.last().map(|name| format!("earlier backups have disappeared, as {name} records")),
        );
        (found.bytes, found.pieces) = (pieces.iter().map(size).sum(), pieces);
        let groups = catalog.groups();
        let is_rival = |group: &Group| group.label.is_some() && !group.is_succeeded(&groups);
        for group in groups.iter().filter(|group| group.branch() != Some(self.label.branch)) {
            let list = if is_rival(group) { &mut found.rivals } else { &mut found.leftovers };
            list.extend(&group.series);
        }
        // List the oldest ancestor first, to be pruned first. Each label names only its parent, so pruning a
        // history in the middle would hide that the older ones are ancestors.
        let all = found.leftovers.clone();
        found
            .leftovers
            .sort_by_cached_key(|it| all.iter().any(|other| catalog.descends_from(*it, *other)));
        Ok(found)
    }

    /// Whether the leader's log has a later term where this piece ends. The leader's own pieces need not show
    /// that, if its uploads have failed since its term began.
    fn contradicts(&self, piece: &Piece) -> bool {
        piece.end.term < self.term && self.in_term_from.is_some_and(|it| it <= piece.end.index)
    }

    /// Finds a full backup that the last audit kept and that has disappeared since.
    ///
    /// It does not count as lost if another full backup has the same state, because retention may have chosen
    /// between the two while the second was being stored. Full backups before the floor are ignored: a former
    /// leader may have deleted one late, and `Fact::Kept` notes show which must exist.
    fn find_vanished(&self, catalog: &Catalog) -> Option<Piece> {
        self.expected.iter().copied().find(|full| {
            catalog.floor(full.series) <= Some(full.end.index)
                && catalog.fulls(full.series).all(|other| other.end != full.end)
        })
    }
}
