//! What a member reads in the target before it backs up: as a new leader, and as a follower that checks
//! whether it could.
//!
//! A *piece* is a backup file: a full backup, or a run of log entries. A *series* is a chain of pieces
//! without gaps. A *history* is a cluster's log since a bootstrap, a restore or `--force-new-cluster`. A
//! history has one *branch*, or several if its log has diverged, as after a start from an old copy of a disk.
//! The *label* file of a series names its branch. A *heartbeat* is a file in which a leader records that the
//! series was complete at some time.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::deletion::try_each;
use super::lineage::Group;
use super::note::{Branch, CLOCK_TOLERANCE, Extent, Jump, Label};
use super::work::{check, list_once, unwritten};
use super::{Catalog, Fault, KeyId, KeyRing, Piece, Point, Series, Store};
use crate::history::History;
use crate::identity::{ClusterId, MemberId};
use crate::time::WallTime;

/// The maximum number of groups of series that a new leader compares with its log.
const CANDIDATES_MAX: usize = 16;

/// What a new leader finds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Survey {
    pub(crate) keys: KeyRing,
    /// The series that the leader might continue. The one that reaches furthest is the last.
    pub(crate) candidates: Vec<Candidate>,
    /// How much the parent history has stored. The parent is the history that the leader's was restored or
    /// forced from.
    pub(crate) parent: Extent,
    /// Whether any history's newest piece is encrypted.
    pub(crate) is_encrypted: bool,
    /// All series in the target, of any history.
    pub(crate) existing: BTreeSet<Series>,
}

/// The newest series of a branch that may be the leader's own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Candidate {
    pub(crate) series: Series,
    pub(crate) label: Option<Label>,
    /// How much the whole branch has stored.
    pub(crate) extent: Extent,
    /// The end of its last piece, which is compared with the leader's log.
    pub(crate) end: Option<Point>,
    /// The point that the next log piece must follow, and the newest full backup. None if a missing or
    /// damaged piece keeps the series from being continued.
    pub(crate) tip: Option<(Point, Piece)>,
    /// The key that it was last encrypted with.
    pub(crate) key: Option<KeyId>,
    /// Its newest full backup may have an earlier key, because a leader has stopped during a rotation.
    pub(crate) may_lack_full_with_key: bool,
    /// Three times, for `jump_to`: the last heartbeat before the branch's last term, the start of that term,
    /// and that term's last heartbeat.
    times: Option<[WallTime; 3]>,
}

impl Candidate {
    /// The range of unreliable times, if the last leader's clock was later than `now`.
    ///
    /// If even the start of that leader's term is later than `now`, its clock jumped ahead before the term,
    /// during a restart when no member could notice. The range then starts at the last heartbeat of an
    /// earlier term, if that precedes `now`.
    pub(crate) fn jump_to(&self, now: WallTime) -> Option<Jump> {
        let [before, first, to] = self.times.filter(|[.., last]| *last > now + CLOCK_TOLERANCE)?;
        Some(Jump { from: if now < first { before.min(now) } else { now }, to })
    }
}

fn last_times(catalog: &Catalog, group: &Group) -> Option<[WallTime; 3]> {
    let all = || group.series.iter().flat_map(|series| catalog.heartbeats(*series));
    let last = all().max()?;
    let start = last.term_start();
    let before = all().filter(|heartbeat| heartbeat.term < last.term).max();
    Some([before.map_or(start, |heartbeat| heartbeat.time), start, last.time])
}

/// Lists the target, and finds the series that a new leader might continue.
///
/// `creates` allows creating the directory. It is false once the cluster has used the target, because a
/// missing directory may then be an unmounted share.
pub(super) fn survey(
    store: &mut dyn Store,
    keys: KeyRing,
    (cluster, history): (ClusterId, History),
    creates: bool,
) -> Result<Survey, String> {
    if creates {
        store.prepare().map_err(|fault| format!("cannot create the directory: {fault}"))?;
    }
    let catalog = Catalog::of_listing(&list_once(store)?);
    let mut groups = catalog.groups();
    let history_of = |group: &Group| group.branch().map(|branch| branch.history);
    let is_parent =
        |it: &&Group| history.parent.is_some_and(|fork| history_of(it) == Some(fork.id));
    let parent = groups.iter().filter(is_parent).map(|group| group.extent);
    let parent = parent.fold(Extent::default(), Extent::join);
    let is_encrypted = groups.iter().any(|group| last_key(&catalog, group).is_some());
    groups.retain(|group| match history_of(group) {
        Some(id) => id == history.id,
        None => group.newest().cluster == cluster,
    });
    groups.sort_by_key(|group| (group.label.is_some(), group.extent));
    let newest = groups.iter().rev().take(CANDIDATES_MAX);
    let candidates = newest.map(|group| candidate(store, &keys, &catalog, group));
    let mut candidates: Vec<_> = candidates.collect::<Result<_, _>>()?;
    candidates.sort_by_key(|candidate| candidate.extent);
    Ok(Survey { keys, candidates, parent, is_encrypted, existing: catalog.all_series() })
}

fn last_key(catalog: &Catalog, group: &Group) -> Option<KeyId> {
    let heartbeat = group.series.iter().flat_map(|it| catalog.heartbeats(*it)).max();
    let pieces = group.series.iter().filter_map(|it| catalog.pieces_of(*it).last());
    let piece = pieces.max_by_key(|piece| piece.end.index);
    let later = piece.filter(|piece| heartbeat.is_none_or(|it| it.index < piece.end.index));
    let unknown = later.filter(|piece| piece.is_encrypted).map(|_| KeyId::UNKNOWN);
    heartbeat.and_then(|heartbeat| heartbeat.key).or(unknown)
}

fn candidate(
    store: &mut dyn Store,
    keys: &KeyRing,
    catalog: &Catalog,
    group: &Group,
) -> Result<Candidate, String> {
    let series = group.newest();
    let (mut key, mut tip) = (last_key(catalog, group), catalog.tip_of(series));
    let is_unknown = key == Some(KeyId::UNKNOWN) && keys.can_decrypt;
    if let Some(piece) = tip.filter(|piece| piece.taken().is_none() || is_unknown) {
        match check(store, keys, &piece) {
            Ok(_) if is_unknown => key = keys.current,
            Ok(_) => {}
            Err(Fault::Unavailable(reason)) => {
                return Err(format!("cannot read {piece}: {reason}"));
            }
            Err(_) => tip = None,
        }
    }
    let pieces = catalog.unmarked.iter().filter(|piece| piece.series == series);
    let end = pieces.chain(catalog.pieces_of(series).last()).map(|piece| piece.end).max();
    let tip = tip.map(|piece| piece.end).zip(catalog.fulls(series).next_back().copied());
    // A full backup's name does not identify its key, but heartbeats do. Retention keeps the first heartbeat
    // that includes the backup's last entry, so a key change since then is visible.
    let may_lack_full_with_key = tip.is_some_and(|(_, full)| {
        let mut heartbeats = group.series.iter().flat_map(|it| catalog.heartbeats(*it));
        heartbeats.any(|it| it.applied >= full.end.index && it.key.is_some() && it.key != key)
    });
    Ok(Candidate {
        series,
        label: group.label,
        extent: group.extent,
        end,
        tip,
        key,
        may_lack_full_with_key,
        times: last_times(catalog, group),
    })
}

/// Checks that a follower sees what the leader has stored, and that it may write and read there.
pub(super) fn probe(
    store: &mut dyn Store,
    member: MemberId,
    expected: Option<(Branch, Extent)>,
    series: Option<Series>,
) -> Result<(), String> {
    // A missing directory is no error before the first upload, because the leader will create it.
    if expected.is_none() && store.files() == Err(Fault::Missing) {
        return Ok(());
    }
    let shows = |files| {
        let catalog = Catalog::of_listing(&files);
        // Require the leader's series too. If this cluster was started from a copy of another one's data,
        // the original may be writing the same branch to this member's target.
        let has_series = series.is_none_or(|it| catalog.all_series().contains(&it));
        expected.is_none_or(|it| has_series && has_stored(&catalog, it))
    };
    // Try to avoid a full listing: the label (`SERIES-history-…`) and the heartbeats (`SERIES-heartbeat-…`)
    // are few, and usually show the leader's progress. The prefix `h` matches both.
    let notes = series.and_then(|series| store.files_with_prefix(&format!("{series}-h")).ok());
    if !(notes.is_some_and(shows) || shows(list_once(store)?)) {
        return Err("its target lacks what the leader has stored. Give all members the same \
                    --backup-to, and check that a shared directory is mounted on each host"
            .into());
    }
    let mut name = format!("quorra-probe-{member}");
    let mut files = Vec::new();
    if let Err(fault) = store.touch(&name) {
        // The target may only forbid overwriting. A new name shows whether this member can still write.
        files.extend(store.files_with_prefix(&name).unwrap_or_default().into_keys());
        let last = files.last().ok_or_else(|| unwritten(&name, &fault))?;
        let number = last.rsplit_once('.').and_then(|(_, number)| number.parse::<u32>().ok());
        name = format!("{name}.{:010}", number.unwrap_or(0).wrapping_add(1));
        store.touch(&name).map_err(|fault| unwritten(&name, &fault))?;
    }
    let read = store.peek(&name).map_err(|fault| format!("cannot read {name}: {fault}"));
    // Remove the probe files. Failures are ignored, because backups work without the permission to delete.
    files.push(name);
    try_each(&files, |name| store.delete(name).is_ok());
    read
}

/// Whether the target shows that `branch` has reached `extent`.
///
/// The term is taken from heartbeats, not from pieces. A former leader that shuts down may upload entries of
/// its successor's term, so a piece does not prove that the successor writes to this target.
fn has_stored(catalog: &Catalog, (branch, extent): (Branch, Extent)) -> bool {
    let reach = |group: &Group| {
        let last = group.series.iter().flat_map(|series| catalog.heartbeats(*series)).max();
        Extent { term: last.map(|heartbeat| heartbeat.term).unwrap_or_default(), ..group.extent }
    };
    catalog.groups().iter().any(|it| it.branch() == Some(branch) && reach(it).includes(extent))
}
