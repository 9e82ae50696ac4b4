//! The diagnostics calls about keys: `Children`, `Find`, `History`, `Changes` and `Times`.

use bytes::Bytes;
use prost::Message;
use quorra_core::replica::Need;
use quorra_core::store::v2::Path;
use quorra_core::store::v3::{self, Author, Authorship, Interval, Record, Since, Version};
use quorra_core::time::WallTime;

use super::{MILLISECOND, Query, Right, Step, bounded, millis, rows};
use crate::api::View;
use crate::api::v3::errors;
use crate::grpc::{Code, Status};
use crate::proto::insight::*;

/// Keys that one call may visit: a few milliseconds.
const VISITS: usize = 10_000;
/// A response ends once its rows reach this size.
const ANSWER_BYTES: usize = 256 << 10;
/// The longest text or delimiter that is looked for.
const TEXT_BYTES_MAX: usize = 1_024;
const POINTS: i64 = 60;
const POINTS_MAX: i64 = 500;
/// How many key visits one lookup of a revision by time counts as.
const VISITS_OF_A_TIME: u64 = 20;

impl Query for ChildrenRequest {
    type Response = ChildrenResponse;
    type State = ();

    fn right(&self) -> Result<Right, Status> {
        let wrong = |text| Err(Status::new(Code::InvalidArgument, text));
        match self.tree.as_str() {
            "" | "v3" => check_length(&self.delimiter).map(|()| to_read(&self.prefix)),
            "v2" if self.revision > 0 => wrong("the v2 API has no older revisions"),
            "v2" if !matches!(&self.delimiter[..], b"" | b"/") => {
                wrong("the delimiter must be / for v2")
            }
            "v2" => Ok(Right::V2Directory {
                path: Path::clean(&self.prefix),
                slash: self.prefix.ends_with(b"/"),
            }),
            _ => wrong("tree must be v3 or v2"),
        }
    }

    fn step(&self, (): &mut (), view: View<'_>) -> Step<ChildrenResponse> {
        if self.tree == "v2" { children_of_v2(self, view) } else { children_of_v3(self, view) }
    }
}

fn children_of_v3(asked: &ChildrenRequest, view: View<'_>) -> Step<ChildrenResponse> {
    let prefix = &asked.prefix;
    let from: Bytes = [prefix, &asked.after[..]].concat().into();
    let delimiter = if asked.delimiter.is_empty() { b"/" } else { &asked.delimiter[..] };
    let page = visit(VISITS, view, |store, visits| {
        store.children((prefix, &from), delimiter, asked.revision.max(0), rows(asked.limit), visits)
    });
    let page = page.map_err(errors::of_store)?;
    let name = |key: &[u8]| Bytes::copy_from_slice(&key[prefix.len()..]);
    let rows = page.rows.iter().map(|row| match row {
        v3::Row::Folder(folder) => Row { name: name(folder), folder: true, ..Row::default() },
        v3::Row::Key(record, since) => {
            let since = match since {
                Since::Nothing => "",
                Since::Changed => "changed",
                Since::Deleted => "deleted",
            };
            Row { name: name(record.key()), since: since.into(), ..version(record, view) }
        }
    });
    Ok(Some(ChildrenResponse {
        member: view.replica.id().to_string(),
        header: revisions(view),
        rows: rows.collect(),
        more: page.next.is_some(),
        after: page.next.as_deref().map(name).unwrap_or_default(),
    }))
}

fn children_of_v2(asked: &ChildrenRequest, view: View<'_>) -> Step<ChildrenResponse> {
    if !view.options.v2 {
        return Err(Status::new(Code::FailedPrecondition, "the v2 API is disabled"));
    }
    let store = view.replica.state().v2();
    let mut response = ChildrenResponse {
        member: view.replica.id().to_string(),
        header: Some(Revisions { revision: int64(store.index()), compact_revision: 0 }),
        ..ChildrenResponse::default()
    };
    let mut bytes = 0;
    for node in store.children(&Path::clean(&asked.prefix), &asked.after) {
        if response.rows.len() == rows(asked.limit) || bytes >= ANSWER_BYTES {
            (response.more, response.after) = (true, Bytes::copy_from_slice(node.path));
            break;
        }
        bytes += node.path.len();
        response.rows.push(Row {
            name: [node.path, if node.directory { b"/" } else { b"" }].concat().into(),
            folder: node.directory,
            mod_revision: int64(node.modified_index),
            size: int64(node.value.map_or(0, Bytes::len)),
            expiration: node.expiration.map_or(0, millis),
            ..Row::default()
        });
    }
    view.statistics.requests.looked.add(response.rows.len() as u64);
    Ok(Some(response))
}

impl Query for FindRequest {
    type Response = FindResponse;
    type State = ();

    fn right(&self) -> Result<Right, Status> {
        check_length(&self.text).map(|()| to_read(&self.prefix))
    }

    fn step(&self, (): &mut (), view: View<'_>) -> Step<FindResponse> {
        let page = visit(bounded(self.max_visited, VISITS, VISITS), view, |store, visits| {
            let place = (&self.prefix, &self.after);
            store.find_text(place, &self.text, self.in_values, rows(self.limit), visits)
        });
        let row = |it: &Record| Row { key: Bytes::copy_from_slice(it.key()), ..version(it, view) };
        Ok(Some(FindResponse {
            member: view.replica.id().to_string(),
            header: revisions(view),
            rows: page.rows.iter().map(row).collect(),
            after: page.next.unwrap_or_default(),
        }))
    }
}

impl Query for HistoryRequest {
    type Response = HistoryResponse;
    type State = ();

    fn right(&self) -> Result<Right, Status> {
        Ok(Right::V3(Need::Keys(Interval::Key(self.key.clone()))))
    }

    fn step(&self, (): &mut (), view: View<'_>) -> Step<HistoryResponse> {
        let store = view.replica.state().v3();
        let (past, more) = store.past(&self.key, self.before.max(0), rows(self.limit));
        view.statistics.requests.looked.add(past.len() as u64);
        let (mut versions, mut bytes) = (Vec::new(), 0);
        for found in &past {
            versions.push(match found {
                Version::Deletion(revision, authorship) => {
                    Row { mod_revision: *revision, deleted: true, ..signed(*authorship, view) }
                }
                Version::Put(record) => {
                    let value = if self.values { record.value() } else { &[] };
                    bytes += value.len();
                    // A value above the limit is returned intact, in a response of its own.
                    if bytes > ANSWER_BYTES && !versions.is_empty() {
                        break;
                    }
                    Row { value: Bytes::copy_from_slice(value), ..version(record, view) }
                }
            });
        }
        Ok(Some(HistoryResponse {
            member: view.replica.id().to_string(),
            header: revisions(view),
            more: more || versions.len() < past.len(),
            versions,
        }))
    }
}

impl Query for ChangesRequest {
    type Response = ChangesResponse;
    type State = ();

    fn right(&self) -> Result<Right, Status> {
        Ok(to_read(&self.prefix))
    }

    fn step(&self, (): &mut (), view: View<'_>) -> Step<ChangesResponse> {
        let from = (self.from, usize::try_from(self.told).unwrap_or(0));
        let to = if self.to > 0 { self.to } else { i64::MAX };
        let (mut changes, mut bytes) = (Vec::new(), 0);
        let tell = |v3::Change { revision, record, is_removal }: v3::Change<'_>, authorship| {
            let (kind, Row { size, lease, time, by, by_cluster, .. }) = match record.version() {
                _ if is_removal => ("deleted".into(), signed(authorship, view)),
                1 => ("created".into(), version(record, view)),
                _ => ("changed".into(), version(record, view)),
            };
            let key = Bytes::copy_from_slice(record.key());
            let change = Change { revision, key, kind, size, lease, time, by, by_cluster };
            bytes += change.encoded_len();
            changes.push(change);
            changes.len() < rows(self.limit) && bytes < ANSWER_BYTES
        };
        let next = visit(VISITS, view, |store, visits| {
            store.tell_changes(&Interval::of_prefix(&self.prefix), (from, to), visits, tell)
        });
        let (next, told) = next.unwrap_or_default();
        let (member, header) = (view.replica.id().to_string(), revisions(view));
        Ok(Some(ChangesResponse { member, header, changes, next, told: int64(told) }))
    }
}

impl Query for TimesRequest {
    type Response = TimesResponse;
    type State = ();

    fn step(&self, (): &mut (), view: View<'_>) -> Step<TimesResponse> {
        let (member, header) = (view.replica.id().to_string(), revisions(view));
        Ok(Some(TimesResponse { member, header, points: points(self, view) }))
    }
}

/// Maps times to revisions, within the uncompacted history.
fn points(asked: &TimesRequest, view: View<'_>) -> Vec<Point> {
    let store = view.replica.state().v3();
    let now = view.now.wall.0;
    let point = |time: i64| {
        view.statistics.requests.looked.add(VISITS_OF_A_TIME);
        let revision = store.revision_at(WallTime(time))?;
        let undated = store.authorship(revision).is_some_and(|made| made.time.0 == 0);
        Some(Point { time: time / MILLISECOND, revision, undated })
    };
    if asked.at > 0 {
        // Times are reported in whole milliseconds. Use the end of this one, so that a version is
        // found at its reported time.
        let end = asked.at.saturating_mul(MILLISECOND).saturating_add(MILLISECOND - 1);
        return Vec::from_iter(point(end));
    }
    if asked.ago > 0 {
        let ago = asked.ago.saturating_mul(MILLISECOND);
        return Vec::from_iter(point(now.saturating_sub(ago).max(0)));
    }
    let count = if asked.count <= 0 { POINTS } else { asked.count.clamp(2, POINTS_MAX) };
    let made = |revision| store.authorship(revision).map(|made| made.time.0);
    let oldest = (store.compact_revision() + 1).max(2);
    let first = made(oldest).filter(|first| *first > 0).unwrap_or(now).min(now);
    let step = (now - first) / (count - 1);
    // The last point is always the current revision, even if the clock is wrong.
    let last = Point { time: now / MILLISECOND, revision: store.revision(), undated: false };
    (0..count - 1).filter_map(|place| point(first + step * place)).chain([last]).collect()
}

fn to_read(prefix: &Bytes) -> Right {
    Right::V3(Need::Keys(Interval::of_prefix(prefix)))
}

fn check_length(text: &[u8]) -> Result<(), Status> {
    if text.len() > TEXT_BYTES_MAX {
        let text = format!("the text or delimiter is longer than {TEXT_BYTES_MAX} bytes");
        return Err(Status::new(Code::InvalidArgument, text));
    }
    Ok(())
}

/// Runs `look` with a budget of `most` key visits, and charges those that it uses to the caller's
/// connection.
fn visit<T>(most: usize, view: View<'_>, look: impl FnOnce(&v3::Store, &mut usize) -> T) -> T {
    let mut left = most;
    let found = look(view.replica.state().v3(), &mut left);
    view.statistics.requests.looked.add((most - left) as u64);
    found
}

fn revisions(view: View<'_>) -> Option<Revisions> {
    let store = view.replica.state().v3();
    let compact_revision = store.compact_revision().max(0);
    Some(Revisions { revision: store.revision(), compact_revision })
}

fn version(record: &Record, view: View<'_>) -> Row {
    Row {
        mod_revision: record.mod_revision(),
        version: record.version(),
        lease: record.lease(),
        size: int64(record.value().len()),
        ..signed(record.authorship(), view)
    }
}

/// When something was done, and by whom.
fn signed(Authorship { time, author }: Authorship, view: View<'_>) -> Row {
    let by = view.replica.state().authors().name(author).unwrap_or_default().to_owned();
    Row { time: millis(time), by, by_cluster: author == Author::CLUSTER, ..Row::default() }
}

fn int64(number: impl TryInto<i64>) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}
