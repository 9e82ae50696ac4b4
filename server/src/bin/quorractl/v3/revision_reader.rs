//! Reads any number of keys and prefixes at one revision, and waits until one of them changes.

use bytes::Bytes;
use prost::Message;
use quorra_net::grpc::Code;
use quorra_net::proto::{KeyValue, RangeRequest, RangeResponse, WatchCreateRequest};

use super::client::{CallError, Client, Kind};
use super::prefix_end;
use super::print::header;
use super::watches::Watches;
use crate::go;

const PAGE_KEYS: i64 = 1000;
/// The most that one reader returns in total.
pub(super) const BYTES_MAX: usize = 256 << 20;

/// What is read or watched.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Query {
    Key(String),
    Prefix(String),
}

impl Query {
    /// The `key` and `range_end` of a request.
    pub(super) fn range(&self) -> (Bytes, Bytes) {
        match self {
            Self::Key(key) => (key.clone().into(), Bytes::new()),
            Self::Prefix(prefix) => (prefix.clone().into(), prefix_end(prefix.as_bytes()).into()),
        }
    }
}

/// A revision of one cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) cluster: u64,
    pub(super) revision: i64,
}

impl Position {
    /// Whether a cluster can get here from `earlier` without being restored or replaced.
    pub(super) fn follows(self, earlier: Self) -> bool {
        self.cluster == earlier.cluster && self.revision >= earlier.revision
    }
}

#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum ReadError {
    #[error("cannot read {}: {}", go::quote(.0), explain(.1))]
    Call(Bytes, CallError),
    #[error("the cluster ID changed during the read. Check that --endpoints names one cluster")]
    OtherCluster,
    #[error("reading {} exceeds the limit of {} MiB. Use a narrower prefix", go::quote(.0), BYTES_MAX >> 20)]
    TooLarge(Bytes),
}

impl ReadError {
    /// The status with which a member refused the read.
    pub(super) fn code(&self) -> Option<Code> {
        match self {
            Self::Call(_, error) => code_of(error),
            _ => None,
        }
    }
}

/// The status with which a member refused a request.
pub(super) fn code_of(error: &CallError) -> Option<Code> {
    match error {
        CallError::Refused(status) => Some(status.code),
        _ => None,
    }
}

/// The error on one line, with the cause of a timeout.
pub(super) fn explain(error: &CallError) -> String {
    match error {
        CallError::Deadline(cause) if !cause.is_empty() => format!("{error} ({cause})"),
        _ => error.to_string(),
    }
}

/// Sends a request within `--command-timeout`. If the member fails, the next request goes to another one.
pub(super) async fn request<A: Message + Default>(
    client: &Client,
    method: &str,
    request: &impl Message,
    kind: Kind,
) -> Result<A, CallError> {
    let endpoint = client.pinned();
    let response = client.within(client.command_timeout(), client.ask(method, request, kind)).await;
    response.inspect_err(|error| {
        if matches!(code_of(error), None | Some(Code::Unavailable)) {
            client.pass_over(endpoint);
        }
    })
}

/// Reads keys and prefixes. All reads are linearizable, and see the same revision.
pub(super) struct RevisionReader {
    client: Client,
    cluster: Option<u64>,
    revision: Option<i64>,
    bytes: usize,
}

impl RevisionReader {
    /// Reads at `revision`, or else at the one that is current during the first read.
    pub(super) fn new(client: &Client, revision: Option<i64>) -> Self {
        Self { client: client.clone(), cluster: None, revision, bytes: 0 }
    }

    /// None until a read has succeeded.
    pub(super) fn position(&self) -> Option<Position> {
        Some(Position { cluster: self.cluster?, revision: self.revision? })
    }

    /// The matching keys in order, and the position of all reads.
    pub(super) async fn read(
        &mut self,
        query: &Query,
    ) -> Result<(Vec<KeyValue>, Position), ReadError> {
        let (key, range_end) = query.range();
        let mut range =
            RangeRequest { key: key.clone(), range_end, limit: PAGE_KEYS, ..Default::default() };
        let mut pairs = Vec::new();
        loop {
            range.revision = self.revision.unwrap_or_default();
            let page = request(&self.client, "etcdserverpb.KV/Range", &range, Kind::Read).await;
            let page: RangeResponse = page.map_err(|error| ReadError::Call(key.clone(), error))?;
            let header = header(page.header.as_ref());
            let revision = *self.revision.get_or_insert(header.revision);
            let cluster = *self.cluster.get_or_insert(header.cluster_id);
            if cluster != header.cluster_id {
                return Err(ReadError::OtherCluster);
            }
            self.bytes += page.kvs.iter().map(|it| it.key.len() + it.value.len()).sum::<usize>();
            if self.bytes > BYTES_MAX {
                return Err(ReadError::TooLarge(key));
            }
            pairs.extend(page.kvs);
            match pairs.last().filter(|_| page.more) {
                Some(last) => range.key = [&last.key[..], &[0]].concat().into(),
                None => return Ok((pairs, Position { cluster, revision })),
            }
        }
    }
}

/// Why keys must be read again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trigger {
    Changed,
    /// Changes may have been missed: the watch lost its member or the leader, or the cluster was compacted
    /// or restored. No further trigger follows.
    Interrupted,
}

/// Watches what was read at one position. The events themselves are never used.
pub(super) struct Triggers(Option<(Watches, Position)>);

impl Triggers {
    /// Watches `queries` for changes after `position`. If that is `None`, no trigger ever fires.
    pub(super) fn new(client: &Client, queries: &[Query], position: Option<Position>) -> Self {
        Self(position.map(|position| {
            let mut watches = Watches::without_resuming(client);
            let start_revision = position.revision.saturating_add(1);
            for (key, range_end) in queries.iter().map(Query::range) {
                let request =
                    WatchCreateRequest { key, range_end, start_revision, ..Default::default() };
                watches.add(request);
            }
            (watches, position)
        }))
    }

    /// Waits for the next trigger. Canceling the wait loses none.
    pub(super) async fn next(&mut self) -> Trigger {
        let Some((watches, read)) = &mut self.0 else { return std::future::pending().await };
        while let Ok((_, response)) = watches.next().await {
            let header = header(response.header.as_ref());
            let position = Position { cluster: header.cluster_id, revision: header.revision };
            if response.canceled || !position.follows(*read) {
                break;
            } else if !response.events.is_empty() {
                return Trigger::Changed;
            }
        }
        self.0 = None;
        Trigger::Interrupted
    }
}
