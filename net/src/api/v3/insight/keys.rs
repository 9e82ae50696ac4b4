//! The calls about keys: one level of names, a text in them, a key's past, what has changed, and when.

use bytes::Bytes;
use quorra_core::store::v3::{Author, Authorship, Interval, Record, Row, Since, Version};
use quorra_core::time::WallTime;

use super::Asked;
use super::fields::Fields;
use crate::api::View;
use crate::api::v3::errors;
use crate::grpc::Status;

/// Keys and values of one answer, in bytes. What is longer is told whole, and alone.
const ANSWER_BYTES: usize = 256 << 10;
const POINTS: i64 = 60;
/// A revision is found by its time in so many steps.
const VISITS_OF_A_TIME: usize = 20;
const POINTS_MAX: i64 = 500;
const MILLISECOND: i64 = 1_000_000;

/// An answer that says of which revision it is, and which is the oldest.
fn headed(view: View<'_>) -> Fields {
    let store = view.replica.state().v3();
    let header = Fields::default()
        .number("revision", store.revision())
        .number("compact_revision", store.compact_revision().max(0));
    Fields::default().value("header", Some(header))
}

pub(super) fn children(
    asked: &Asked,
    view: View<'_>,
    visits: &mut usize,
) -> Result<Fields, Status> {
    let store = view.replica.state().v3();
    let (prefix, after, rows) = (&asked.prefix.0, &asked.after.0, asked.rows());
    let from: Bytes = [prefix, &after[..]].concat().into();
    let revision = asked.revision.0.max(0);
    let page = store.children(prefix, &from, revision, rows, visits);
    let page = page.map_err(errors::of_store)?;
    let rows = page.rows.iter().map(|row| match row {
        Row::Folder(name) => {
            Fields::default().bytes("name", &name[prefix.len()..]).flag("folder", true)
        }
        Row::Key(record, since) => {
            let since = match since {
                Since::Nothing => "",
                Since::Changed => "changed",
                Since::Deleted => "deleted",
            };
            let row = Fields::default().bytes("name", &record.key()[prefix.len()..]);
            version(row, record, view).text("since", since)
        }
    });
    let after = page.next.as_ref().map(|next| next.get(prefix.len()..).unwrap_or_default());
    let answer = headed(view).list("rows", rows).flag("more", after.is_some());
    Ok(answer.bytes("after", after.unwrap_or_default()))
}

pub(super) fn find(asked: &Asked, view: View<'_>, visits: &mut usize) -> Fields {
    let store = view.replica.state().v3();
    let place = (&asked.prefix.0, &asked.after.0);
    let rows = asked.rows();
    let page = store.find_text(place, &asked.text.0, asked.in_values, rows, visits);
    let rows = page.rows.iter().map(|record| {
        let row = Fields::default().bytes("key", record.key());
        version(row, record, view)
    });
    headed(view).list("rows", rows).bytes("after", &page.next.unwrap_or_default())
}

pub(super) fn history(asked: &Asked, view: View<'_>) -> Fields {
    let store = view.replica.state().v3();
    let (past, mut more) = store.past(&asked.key.0, asked.before.0.max(0), asked.rows());
    let (mut versions, mut bytes) = (Vec::new(), 0);
    for found in &past {
        let told = match found {
            Version::Deletion(revision, authorship) => {
                let told = Fields::default().number("mod_revision", *revision);
                signed(told.flag("deleted", true), *authorship, view)
            }
            Version::Put(record) => {
                bytes += if asked.values { record.value().len() } else { 0 };
                if bytes > ANSWER_BYTES && !versions.is_empty() {
                    more = true;
                    break;
                }
                let value = if asked.values { record.value() } else { &[] };
                version(Fields::default(), record, view).bytes("value", value)
            }
        };
        versions.push(told);
    }
    headed(view).list("versions", versions).flag("more", more)
}

pub(super) fn changes(asked: &Asked, view: View<'_>, visits: &mut usize) -> Fields {
    let store = view.replica.state().v3();
    let to = if asked.to.0 > 0 { asked.to.0 } else { i64::MAX };
    let (mut changes, mut bytes, rows) = (Vec::new(), 0, asked.rows());
    let interval = Interval::of_prefix(&asked.prefix.0);
    let from = (asked.from.0, usize::try_from(asked.told.0).unwrap_or(0));
    let next = store.tell_changes(&interval, (from, to), visits, |change, authorship| {
        let record = change.record;
        let kind = match (change.is_removal, record.version()) {
            (true, _) => "deleted",
            (false, 1) => "created",
            _ => "changed",
        };
        let told = Fields::default()
            .number("revision", change.revision)
            .bytes("key", record.key())
            .text("kind", kind);
        let told = match change.is_removal {
            true => told,
            false => told.number("size", size(record)).number("lease", record.lease()),
        };
        changes.push(signed(told, authorship, view));
        bytes += record.key().len();
        changes.len() < rows && bytes < ANSWER_BYTES
    });
    let (next, told) = next.unwrap_or_default();
    let told = i64::try_from(told).unwrap_or(i64::MAX);
    headed(view).list("changes", changes).number("next", next).number("told", told)
}

/// What time it was at which revision, as far as the past can be read.
pub(super) fn times(asked: &Asked, view: View<'_>, visits: &mut usize) -> Fields {
    let store = view.replica.state().v3();
    let now = view.now.wall.0;
    let mut point = |time: i64| {
        *visits = visits.saturating_sub(VISITS_OF_A_TIME);
        let revision = store.revision_at(WallTime(time))?;
        let point = Fields::default().number("time", time / MILLISECOND);
        Some(point.number("revision", revision))
    };
    if asked.at.0 > 0 {
        // Times are told without their fractions: a version is there at the time that it shows.
        let end = asked.at.0.saturating_mul(MILLISECOND).saturating_add(MILLISECOND - 1);
        return headed(view).list("points", point(end));
    }
    if asked.ago.0 > 0 {
        let ago = asked.ago.0.saturating_mul(MILLISECOND);
        return headed(view).list("points", point(now.saturating_sub(ago).max(0)));
    }
    let count = if asked.count.0 <= 0 { POINTS } else { asked.count.0.clamp(2, POINTS_MAX) };
    let made = |revision| store.authorship(revision).map(|made| made.time.0);
    let oldest = (store.compact_revision() + 1).max(2);
    let first = made(oldest).filter(|first| *first > 0).unwrap_or(now).min(now);
    let step = (now - first) / (count - 1);
    // The last one is now, whatever the clock says.
    let points = (0..count - 1).filter_map(|place| point(first + step * place));
    let last = Fields::default().number("time", now / MILLISECOND);
    let last = last.number("revision", store.revision());
    headed(view).list("points", points.chain([last]))
}

fn size(record: &Record) -> i64 {
    i64::try_from(record.value().len()).unwrap_or(i64::MAX)
}

fn version(fields: Fields, record: &Record, view: View<'_>) -> Fields {
    let fields = fields
        .number("mod_revision", record.mod_revision())
        .number("version", record.version())
        .number("lease", record.lease())
        .number("size", size(record));
    signed(fields, record.authorship(), view)
}

/// Adds when something was done, and by whom.
fn signed(fields: Fields, Authorship { time, author }: Authorship, view: View<'_>) -> Fields {
    let name = view.replica.state().authors().name(author).unwrap_or_default();
    let fields = fields.number("time", time.0 / MILLISECOND);
    fields.text("by", name).flag("by_cluster", author == Author::CLUSTER)
}
