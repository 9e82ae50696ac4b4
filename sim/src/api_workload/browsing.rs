//! The diagnostics calls that read the v3 store: `Children`, `Find`, `History` and `Changes`.

use bytes::Bytes;
use quorra_core::identity::MemberId;
use quorra_net::proto::KeyValue;
use quorra_net::proto::insight::{
    Change, ChangesRequest, ChangesResponse, ChildrenRequest, ChildrenResponse, FindRequest,
    FindResponse, HistoryRequest, HistoryResponse, Revisions, Row,
};

use super::query::Query;
use super::response::{Received, Response, one_of};
use super::store::Store;
use super::v3::Oracle;
use crate::check::{Verdict, require};

impl Oracle<'_> {
    pub(super) fn check_query(&self, query: &Query, response: &mut Response) -> Verdict {
        match query {
            Query::Children(request) => self.check_children(request, &response.unary()?),
            Query::Find(request) => self.check_find(request, &response.unary()?),
            Query::History(request) => self.check_history(request, &response.unary()?),
            Query::Changes(request) => {
                let allowed = self.states.iter().flat_map(|state| {
                    let readable = self.sent.watchable..=state.v3.revision();
                    readable.map(|last| Ok(self.changes(request, &state.v3, last)))
                });
                one_of(&response.unary()?, allowed)
            }
        }
    }

    pub(super) fn member(&self) -> String {
        MemberId(self.ledger.member).to_string()
    }

    fn check_children(
        &self,
        request: &ChildrenRequest,
        received: &Received<ChildrenResponse>,
    ) -> Verdict {
        let limit = rows_max(request.limit);
        self.compare(received, |store| {
            store.check_revision(request.revision.max(0))?;
            let source =
                if request.revision > 0 { store.at(request.revision) } else { store.newest() };
            let mut rows =
                Vec::from_iter(source.keys.values().filter_map(|kv| child(request, store, kv)));
            rows.dedup();
            let more = rows.len() > limit
                || (rows.len() == limit && received.as_ref().is_ok_and(|it| it.more));
            rows.truncate(limit);
            let after = rows.last().filter(|_| more).map(|last| match last.name.split_last() {
                Some((delimiter, start)) if last.folder => [start, &[delimiter + 1]].concat(),
                _ => [&last.name[..], b"\0"].concat(),
            });
            let after = after.unwrap_or_default().into();
            Ok(ChildrenResponse { member: self.member(), header: header(store), rows, more, after })
        })
    }

    fn check_find(&self, request: &FindRequest, received: &Received<FindResponse>) -> Verdict {
        let limit = rows_max(request.limit);
        let count = received.as_ref().map_or(0, |it| it.rows.len());
        require(count <= limit, || format!("it has {count} rows"))?;
        // A page may end early in a large store: a call visits at most 10,000 keys, and every 64 bytes that
        // it searches count as another key.
        let is_large = self.states.iter().any(|state| {
            state.v3.newest().keys.values().map(|kv| 1 + kv.value.len() / 64).sum::<usize>() > 5_000
        });
        let ends_early = |it: &&FindResponse| {
            it.after > request.after && (count == limit || request.max_visited > 0 || is_large)
        };
        let after = received.as_ref().ok().filter(ends_early).map(|it| &it.after);
        self.compare(received, |store| {
            let found = store.newest().keys.values().filter(|kv| {
                let Some(name) = kv.key.strip_prefix(&request.prefix[..]) else { return false };
                let searched = if request.in_values { &kv.value } else { name };
                let is_on_page = kv.key >= request.after && after.is_none_or(|end| kv.key < end);
                is_on_page && position(searched, &request.text).is_some()
            });
            let rows =
                Vec::from_iter(found.map(|kv| Row { key: kv.key.clone(), ..row(store, kv) }));

            let after = after.cloned().unwrap_or_default();
            Ok(FindResponse { member: self.member(), header: header(store), rows, after })
        })
    }

    fn check_history(
        &self,
        request: &HistoryRequest,
        received: &Received<HistoryResponse>,
    ) -> Verdict {
        let shown = received.clone().unwrap_or_default();
        let limit = rows_max(request.limit);
        self.compare(received, |store| {
            let last = store.revision().min(if request.before > 0 {
                request.before - 1
            } else {
                i64::MAX
            });
            let all = (1..=last).flat_map(|revision| written(store, revision)).rev();
            let (mut versions, mut more) = (Vec::new(), false);
            for kv in all.filter(|kv| kv.key == request.key) {
                let value = if request.values { kv.value.clone() } else { Bytes::new() };
                let version = Row { value, deleted: kv.version == 0, ..row(store, kv) };
                let is_deleting = version.deleted && kv.mod_revision > self.sent.watchable;
                let is_required = kv.mod_revision > store.compacted() && !is_deleting;
                if versions.len() == limit {
                    more |= is_required || shown.more;
                } else if is_required || shown.versions.get(versions.len()) == Some(&version) {
                    versions.push(version);
                }
            }
            Ok(HistoryResponse { member: self.member(), header: header(store), versions, more })
        })
    }

    /// The expected `Changes` response if events are readable up to revision `last`.
    fn changes(&self, request: &ChangesRequest, store: &Store, last: i64) -> ChangesResponse {
        let mut response =
            ChangesResponse { member: self.member(), header: header(store), ..Default::default() };
        let last = if request.to > 0 { last.min(request.to) } else { last };
        for revision in request.from.max(store.compacted() + 1).max(1)..=last {
            let matching = (1..)
                .zip(written(store, revision).filter(|kv| kv.key.starts_with(&request.prefix)));
            for (told, kv) in
                matching.filter(|(told, _)| revision != request.from || *told > request.told)
            {
                let Row { size, lease, time, by, by_cluster, .. } = row(store, kv);
                let kind = ["deleted", "created", "changed"][kv.version.min(2) as usize].into();
                let key = kv.key.clone();
                response.changes.push(Change {
                    revision,
                    key,
                    kind,
                    size,
                    lease,
                    time,
                    by,
                    by_cluster,
                });
                if response.changes.len() == rows_max(request.limit) {
                    return ChangesResponse { next: revision, told, ..response };
                }
            }
        }
        response
    }
}

fn child(request: &ChildrenRequest, store: &Store, kv: &KeyValue) -> Option<Row> {
    let name =
        kv.key.strip_prefix(&request.prefix[..]).filter(|name| **name >= request.after[..])?;
    let (name, delimiter) = (Bytes::copy_from_slice(name), &request.delimiter[..]);
    let delimiter = if delimiter.is_empty() { b"/" } else { delimiter };
    if let Some(at) = name.get(1..).and_then(|rest| position(rest, delimiter)) {
        return Some(Row {
            name: name.slice(..=at + delimiter.len()),
            folder: true,
            ..Row::default()
        });
    }
    let since = match store.newest().keys.get(&kv.key) {
        Some(newest) if **newest == *kv => "",
        Some(_) => "changed",
        None => "deleted",
    };
    Some(Row { name, since: since.into(), ..row(store, kv) })
}

/// The key versions that a revision has written. A deletion has version 0.
fn written(store: &Store, revision: i64) -> impl DoubleEndedIterator<Item = &KeyValue> {
    store.at(revision).events.iter().flat_map(|event| &event.kv)
}

fn row(store: &Store, kv: &KeyValue) -> Row {
    let KeyValue { mod_revision, version, lease, .. } = *kv;
    let (size, origin) = (kv.value.len() as i64, &store.at(mod_revision).origin);
    Row {
        mod_revision,
        version,
        lease,
        size,
        time: origin.milliseconds,
        by: origin.user.as_deref().unwrap_or_default().into(),
        by_cluster: origin.is_by_cluster,
        ..Row::default()
    }
}

fn header(store: &Store) -> Option<Revisions> {
    Some(Revisions { revision: store.revision(), compact_revision: store.compacted().max(0) })
}

fn rows_max(limit: i64) -> usize {
    if limit > 0 { limit.min(1_000) as usize } else { 200 }
}

fn position(text: &[u8], part: &[u8]) -> Option<usize> {
    (0..=text.len()).find(|at| text[*at..].starts_with(part))
}
