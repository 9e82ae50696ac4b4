//! Multiplexes watches on one stream. If the stream breaks, each watch resumes at another endpoint, after the
//! last event that it delivered.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorra::transport::grpc::Call;
use quorra::transport::grpc::policy::Cause;
use quorra_net::grpc::{Code, Status};
use quorra_net::proto::{
    Event, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchRequestKind, WatchResponse,
};
use tokio::time::sleep;

use super::client::{CallError, Client};

/// The pause before a broken stream is reopened.
const PAUSE: Duration = Duration::from_millis(100);

/// The ID in the response to a progress request.
const ALL: i64 = -1;

/// What is watched, and how far each watch has come.
pub(super) struct Watches {
    client: Client,
    /// The stream. `None` before the first watch, and after the stream has broken.
    call: Option<Call>,
    /// The index of the stream's endpoint.
    at: usize,
    /// The IDs of the watches that the server has confirmed on the current stream.
    created: BTreeSet<i64>,
    /// By watch ID, the events of a fragmented response whose last fragment has not arrived yet.
    fragments: BTreeMap<i64, Vec<Event>>,
    /// The requests, by watch ID. Each `start_revision` advances to where the watch would resume.
    watches: BTreeMap<i64, WatchCreateRequest>,
    last_id: i64,
    /// A progress request is waiting for a stream.
    curious: bool,
    /// Whether the watches fail when the cluster has no leader.
    needs_leader: bool,
    /// The auth token was rejected, or the stream broke and the token may no longer be valid.
    needs_login: bool,
    /// Whether a broken stream is replaced without telling the caller.
    resumes: bool,
}

impl Watches {
    /// Creates an empty set of watches.
    pub(super) fn new(client: &Client) -> Self {
        let (client, watches) = (client.clone(), BTreeMap::new());
        Self {
            client,
            call: None,
            at: 0,
            created: BTreeSet::new(),
            fragments: BTreeMap::new(),
            watches,
            last_id: 0,
            curious: false,
            needs_leader: false,
            needs_login: false,
            resumes: true,
        }
    }

    /// Like `new`, but the watches fail when the cluster has no leader.
    pub(super) fn under_leader(client: &Client) -> Self {
        Self { needs_leader: true, ..Self::new(client) }
    }

    /// Like [`Self::under_leader`], but a broken stream is an error, and each watch's confirmation is
    /// returned. This is for callers that must notice a restored cluster.
    pub(super) fn without_resuming(client: &Client) -> Self {
        Self { resumes: false, ..Self::under_leader(client) }
    }

    /// Begins a watch, and gives it an id.
    pub(super) fn add(&mut self, mut request: WatchCreateRequest) -> i64 {
        self.last_id += 1;
        request.watch_id = self.last_id;
        self.send(WatchRequestKind::Create(request.clone()));
        self.watches.insert(self.last_id, request);
        self.last_id
    }

    /// Requests a progress notification for all watches.
    pub(super) fn ask_progress(&mut self) {
        self.curious = self.call.is_none();
        self.send(WatchRequestKind::Progress(WatchProgressRequest {}));
    }

    /// Sends a request. Errors are ignored, because the next read reports them.
    fn send(&mut self, request: WatchRequestKind) {
        if let Some(call) = &mut self.call {
            let _over = call.send(&WatchRequest { request: Some(request) }, false);
        }
    }

    /// Waits for the next events, progress notification or cancellation, with the watch's ID (-1 for all
    /// watches). Cancel-safe.
    ///
    /// # Errors
    /// If the login or the stream fails and is not retried.
    pub(super) async fn next(&mut self) -> Result<(i64, WatchResponse), CallError> {
        loop {
            if self.watches.is_empty() {
                std::future::pending::<()>().await;
            }
            if self.needs_login {
                match self.client.log_in().await {
                    Err(CallError::Refused(status)) if self.may_retry(&status) => {
                        sleep(PAUSE).await;
                        continue;
                    }
                    login => login?,
                }
                self.needs_login = false;
            }
            if self.call.is_none() {
                self.client.select().await;
                let leader = self.needs_leader.then(|| ("hasleader", "true".to_string()));
                let begun =
                    self.client.pinned_stream("etcdserverpb.Watch/Watch", leader.as_slice());
                let (at, call) = begun.await?;
                (self.call, self.at, self.created) = (Some(call), at, BTreeSet::new());
                self.fragments.clear();
                for request in self.watches.values().cloned().collect::<Vec<_>>() {
                    self.send(WatchRequestKind::Create(request));
                }
                if self.curious {
                    self.ask_progress();
                }
            }
            let call = self.call.as_mut().expect("it was begun above");
            match call.next::<WatchResponse>().await {
                Ok(Some(told)) if self.client.login_may_help(&told.cancel_reason) => {
                    self.needs_login = true;
                }
                Ok(Some(told)) => match self.follow(told) {
                    Some(told) => return Ok(told),
                    None => continue,
                },
                Err(status) if self.client.login_may_help(&status.message) => {
                    self.needs_login = true;
                }
                Ok(None) | Err(_) if !self.resumes => {
                    self.client.pass_over(self.at);
                    return Err(CallError::Refused(Status::new(
                        Code::Unavailable,
                        "the watch broke",
                    )));
                }
                Err(status) if is_final(&status) => return Err(CallError::Refused(status)),
                // Log in again before resuming. A lost token cannot be recognized later, because etcd 3.4
                // reports it as "permission denied".
                ended => {
                    self.client.pass_over(self.at);
                    // One member without a leader does not mean that the cluster has none.
                    if let Err(status) = ended
                        && !self.may_retry(&status)
                        && !self.client.select().await
                    {
                        return Err(CallError::Refused(status));
                    }
                    let user = self.client.settings().user.as_ref();
                    self.needs_login = user.is_some_and(|(_, password)| !password.is_empty());
                }
            }
            // A stream keeps the auth token with which it began, so a new login needs a new stream.
            self.call = None;
            sleep(PAUSE).await;
        }
    }

    fn may_retry(&self, status: &Status) -> bool {
        !(is_final(status) || self.needs_leader && is_leaderless(status))
    }

    /// Reassembles fragments, and advances the watch's resume revision. If watches resume, a bare creation
    /// response is dropped.
    fn follow(&mut self, mut told: WatchResponse) -> Option<(i64, WatchResponse)> {
        let id = told.watch_id;
        let revision = told.header.as_ref().map_or(0, |header| header.revision);
        let mut events = self.fragments.remove(&id).unwrap_or_default();
        if told.canceled {
            self.watches.remove(&id);
            return Some((id, told));
        }
        events.append(&mut told.events);
        // Hold fragments back until the last one, because a watch can only resume at the start of a revision.
        if told.fragment {
            self.fragments.insert(id, events);
            return None;
        }
        told.events = events;
        self.created.extend(told.created.then_some(id));
        let is_meant = |own: &i64| *own == id || id == ALL && self.created.contains(own);
        for (_, watch) in self.watches.iter_mut().filter(|(own, _)| is_meant(own)) {
            let event = told.events.last().and_then(|event| event.kv.as_ref());
            match event.map(|pair| pair.mod_revision) {
                Some(revision) => watch.start_revision = revision + 1,
                None if told.created && watch.start_revision != 0 => {}
                // Resume after the reported revision, so that a compaction below it cannot cancel the watch.
                None => watch.start_revision = watch.start_revision.max(revision + 1),
            }
        }
        (!self.resumes || !told.created || !told.events.is_empty()).then_some((id, told))
    }
}

/// Whether retrying at another endpoint would fail in the same way.
fn is_final(status: &Status) -> bool {
    !matches!(status.code, Code::Unavailable | Code::Internal | Code::Canceled)
}

/// Whether the status is "no leader".
fn is_leaderless(status: &Status) -> bool {
    Cause::of(status) == Cause::NoLeader
}

/// Why a watch was canceled, as etcd's client says it.
pub(super) fn reason(told: &WatchResponse) -> String {
    match told.cancel_reason.as_str() {
        _ if told.compact_revision != 0 => {
            "etcdserver: mvcc: required revision has been compacted".to_string()
        }
        "" => "etcdserver: mvcc: required revision is a future revision".to_string(),
        reason => reason.to_string(),
    }
}
