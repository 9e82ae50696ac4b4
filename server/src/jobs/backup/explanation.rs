//! Says what cannot be restored from a backup, and what can.
//!
//! A *piece* is one file of a backup: a full backup, or a run of log entries. A *series* is a sequence of
//! pieces without gaps. A *history* is one line of committed log entries, begun by a bootstrap, a restore or
//! `--force-new-cluster`.

use std::collections::BTreeSet;
use std::time::{Duration, UNIX_EPOCH};

use quorra_core::backup::{
    Damaged, Hole, Omitted, Overview, Piece, Point, PointName, Recovered, Refusal, Refused,
    RestoreError, Series,
};
use quorra_core::identity::ClusterId;
use quorra_core::raft::Index;
use quorra_core::time::WallTime;

use super::Target;

/// In RFC 3339 and UTC, exact enough for `--at-time` to select the same entry.
#[must_use]
pub fn timestamp(time: WallTime) -> String {
    humantime::format_rfc3339_nanos(UNIX_EPOCH + Duration::from_nanos(time.0.max(0).unsigned_abs()))
        .to_string()
}

/// Formats a time for display, to the second.
#[must_use]
pub fn short_time(time: WallTime) -> String {
    let exact = timestamp(time).replace('T', " ");
    format!("{} UTC", exact.split('.').next().unwrap_or_default())
}

/// See [`Piece::start_time`].
#[must_use]
pub fn start_time(full: &Piece) -> WallTime {
    full.start_time()
}

/// Describes a gap in the backed-up log, as a sentence without its period.
#[must_use]
pub fn describe_hole(hole: Hole) -> String {
    hole.to_string()
}

fn describe_damage(Damaged { piece, reason }: &Damaged) -> String {
    format!("{piece} cannot be used: {reason}")
}

/// What the operator should know about a restored point.
pub(crate) fn warnings(recovered: &Recovered, has_key: bool) -> Vec<String> {
    let Recovered { restored, series, .. } = recovered;
    let damaged = restored.damaged.iter().map(describe_damage);
    let others = [
        recovered.has_alternatives.then(|| {
            format!(
                "several histories have written to this backup, and the series {series} was chosen. \
                 To choose another one, see \"quorractl backup list\", and give --series"
            )
        }),
        recovered.omitted.map(|it| format!("this leaves behind {it}, which the backup holds up to the point {}", it.last)),
        recovered.omitted_of_parent.map(|it| {
            format!(
                "this history began with a restore or a forced start, and lacks {it} of its parent, which \
                 ends at the point {}",
                it.last
            )
        }),
        recovered.continued_in.map(|later| format!("this history has newer writes in the series {later}")),
        (!restored.is_exact).then(|| {
            let end = timestamp(restored.point.time);
            format!("the backup has no write after {end}. Any later ones are missing")
        }),
        recovered.has_later_commands.then(|| {
            "the backup has no log up to that revision. Users, leases and v2 keys are as in the full \
             backup that followed it"
                .into()
        }),
        (has_key && recovered.has_plaintext).then(|| {
            "a key was given, but some of the pieces are not encrypted. Check who has written them".into()
        }),
    ];
    let damaged = damaged.map(|damage| format!("{damage}. Other pieces hold the same data"));
    damaged.chain(others.into_iter().flatten()).collect()
}

/// A warning for each later history whose writes a restore of `series` would omit. Those histories descend
/// from that of `series` by a restore or `--force-new-cluster`. The cluster `except` is ignored.
pub(crate) fn omitted_of_descendants(
    target: &mut Target,
    series: Series,
    except: Option<ClusterId>,
) -> Vec<String> {
    let catalog = match target.catalog() {
        Ok((catalog, _)) => catalog,
        Err(reason) => {
            return vec![format!("cannot count the writes of later histories: {reason}")];
        }
    };
    let later = catalog
        .series()
        .filter(|it| Some(it.cluster) != except && catalog.descends_from(*it, series));
    let one_of_each = BTreeSet::from_iter(later.filter_map(|it| catalog.related(it).pop()));
    let omitted = one_of_each
        .into_iter()
        .filter_map(|it| Omitted::after(&catalog, PointName::new(it, Index(0)), target));
    Vec::from_iter(omitted.map(|it| {
        format!(
            "this leaves behind {it} of a cluster that was restored or forced from this history, which \
             the backup holds up to the point {}",
            it.last
        )
    }))
}

/// What is being restored. It decides whether an error suggests other points by `--at-point` or
/// `--at-revision`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    /// The whole state. A revision cannot identify it, because v2 keys, users and leases change between
    /// revisions.
    Everything,
    /// Only v3 keys, which a revision determines.
    V3Keys,
}

pub(crate) fn describe(refused: &Refused, scope: Scope) -> String {
    let flag = |position: usize, revision: i64| match refused.offers.get(position) {
        Some(name) if scope == Scope::Everything => format!("--at-point {name}"),
        _ => format!("--at-revision {revision}"),
    };
    match &*refused.refusal {
        Refusal::Unlisted(fault) => format!("cannot list the backup: {fault}"),
        Refusal::Unreadable(Damaged { piece, reason }) => format!(
            "cannot read {piece}: {reason}. The backup may well be intact, so fix that and try again"
        ),
        Refusal::NoSuchSeries => {
            "there is no series of that name. \"quorractl backup list\" shows them".into()
        }
        Refusal::Ambiguous(all) => {
            let list: String = all.iter().map(describe_series).collect();
            format!("more than one history could be meant. Choose one with --series:{list}")
        }
        Refusal::Mixed(piece) => format!(
            "two copies of one cluster have written different entries to this series, as {piece} \
             shows. Choose an earlier point or another --series, or move the copy's pieces away"
        ),
        Refusal::Contested(series) => format!(
            "two copies of one cluster have written to this backup at the same time, so that point \
             may be either's. Choose an earlier one, or accept it with --series {series}"
        ),
        Refusal::Unused(series, omitted) => format!(
            "the newest history may be a discarded trial: the backup shows no write of a client to it, \
             and it lacks {omitted} of its parent. Choose one:\n  --at-point {} (the parent, with those \
             writes)\n  --series {series} (the newest history, without them)",
            omitted.last
        ),
        Refusal::ClockJump(offers) => {
            let offer = |(position, (point, revision)): (usize, &(Point, i64))| {
                format!(
                    "\n  {} (revision {revision}, with the timestamp {})",
                    flag(position, *revision),
                    timestamp(point.time)
                )
            };
            format!(
                "the leader's clock jumped or was wrong around that time, so the timestamps do not say \
                 which writes came before it. Choose a point instead. \"quorractl history KEY\" \
                 shows the revisions of a key, and these points are nearest by their timestamps:{}",
                String::from_iter(offers.iter().enumerate().map(offer))
            )
        }
        Refusal::Uncovered { until, revision } => format!(
            "the backup does not cover that time. It has every write until {}. If the cluster is \
             running, wait for the next upload. For the last point before that time, give \
             {} instead, and for another history, --series",
            timestamp(*until),
            flag(0, *revision)
        ),
        Refusal::Incomplete(error) => describe_incomplete(error, |revision| flag(0, revision)),
        other => format!("{other:?}"),
    }
}

fn describe_series(overview: &Overview) -> String {
    let Overview { series, history, parent, first, until, end, .. } = *overview;
    let history = history.map_or_else(|| "unknown history".into(), |id| format!("history {id}"));
    let parent = parent.map(|id| format!(", a child of {id}")).unwrap_or_default();
    let from = short_time(first.map_or(series.begun, |full| full.start_time()));
    let until = until.map(|until| format!(" to {}", short_time(until))).unwrap_or_default();
    let content = match end.zip(first.and_then(|full| full.revision())) {
        Some(((last, keys), first)) => {
            format!("revisions {first} to {last}, v3 keys at the end: {keys}")
        }
        None => "its end is damaged, missing, or needs another --backup-key-file".into(),
    };
    format!("\n  --series {series}\n      from {from}{until}, {content}\n      {history}{parent}")
}

fn describe_incomplete(error: &RestoreError, flag: impl Fn(i64) -> String) -> String {
    match error {
        RestoreError::TooEarly(None) => "there is no verified full backup".into(),
        RestoreError::TooEarly(Some(oldest)) => format!(
            "the backup does not go back that far. It starts with revision {}, at {}. For that \
             point, give {} instead",
            oldest.revision().unwrap_or_default(),
            timestamp(oldest.start_time()),
            flag(oldest.revision().unwrap_or_default())
        ),
        RestoreError::Ambiguous(one, other) => format!("choose --series {one} or --series {other}"),
        RestoreError::Unreached { last, damaged, hole } => {
            let hole = hole.as_ref().map(|hole| {
                format!("{hole}: it was lost, never uploaded, or deleted by retention")
            });
            let mut causes = Vec::from_iter(damaged.iter().map(describe_damage).chain(hole));
            if causes.is_empty() {
                causes.push("the backup ends before that point".into());
            }
            let advice = match last {
                Some((point, revision)) => format!(
                    "The last point before it that can be restored is revision {revision}, at {}. \
                     Select it with {}",
                    timestamp(point.time), flag(*revision)
                ),
                None => "No earlier point of this history can be restored. If \"quorractl backup list\" \
                         shows another one, try it with --series".into(),
            };
            format!("{}. {advice}", causes.join("; "))
        }
    }
}
