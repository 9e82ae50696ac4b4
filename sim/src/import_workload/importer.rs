//! Runs the production driver of an import on a member's node, with simulated connections and madsim's clock.
//!
//! The driver is the task that reads from the source (the cluster being imported) on behalf of a member of
//! the new cluster. The member sends it jobs, which report the import's state, and gets the next step back.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use quorra_core::disk;
use quorra_core::replica::{ImportNext, ImportReport, JobId};
use quorra_core::store::bolt::Bolt;
use quorra_core::store::export::CHECKSUM_BYTES;
use quorra_core::store::live_import::Users;
use quorra_core::time::Instant;
use quorra_net::grpc::Code;
use quorra_net::procedures::import::{self, CallError, Connection, Environment, Events, Member};
use quorra_net::proto::{
    AlarmResponse, EventType, WatchCreateRequest, WatchRequest, WatchRequestKind, WatchResponse,
};

use super::SOURCE;
use super::rpc::{Channel, Dialer, Inbox, Report, Stream, decode};
use crate::chance::nanos;
use crate::tasks::{self, Node};

/// The server's keepalive pings close a silent connection to the source within this time. Pings are not simulated,
/// but a simulated source computes every response at once, so a time limit has the same effect.
const KEEPALIVE_LIMIT: Duration = import::TIMEOUT.saturating_mul(4);

pub(super) type Jobs = Inbox<(JobId, Box<ImportReport>)>;

/// A member's `--import-*` flags, and the kind of source that they point to.
#[derive(Clone, Copy, Debug)]
pub(super) struct Flags {
    pub(super) endpoints: usize,
    pub(super) has_password: bool,
    /// Like etcd 3.4, the source has no `AuthStatus`, and no header in its responses to `Alarm`.
    pub(super) is_source_old: bool,
    /// The revision whose deletions the source omits from watches, as etcd 3.4 can after a compaction.
    pub(super) omitted_deletions: Option<i64>,
    /// How long the download of a snapshot takes.
    pub(super) download_time: Duration,
}

/// Starts the driver, and returns the queue for its jobs.
pub(super) fn start(node: &mut Node, dialer: Dialer, incarnation: u64, flags: Flags) -> Jobs {
    let jobs = Jobs::default();
    let member = Leader { jobs: jobs.clone(), dialer: dialer.clone(), incarnation };
    node.spawn(
        move || async move { Box::pin(import::run(&Client { dialer, flags }, member)).await },
    );
    jobs
}

struct Leader {
    jobs: Jobs,
    dialer: Dialer,
    incarnation: u64,
}

impl Member for Leader {
    async fn next_job(&mut self) -> Option<(JobId, Box<ImportReport>)> {
        Some(self.jobs.pop().await)
    }

    fn answer(&mut self, job: JobId, next: ImportNext) {
        self.dialer.report(Report::Job(self.dialer.place, self.incarnation, job, next));
    }
}

struct Client {
    dialer: Dialer,
    flags: Flags,
}

impl Environment for Client {
    type Connection = SourceMember;

    fn now(&self) -> Instant {
        Instant(tasks::now())
    }

    async fn sleep(&self, duration: Duration) {
        madsim::time::sleep(duration).await;
    }

    fn log(&self, _: bool, message: &str) {
        self.dialer.report(Report::Logged(self.dialer.place, message.into()));
    }

    fn endpoints(&self) -> Vec<String> {
        (0..self.flags.endpoints).map(|index| format!("m{}", SOURCE + index)).collect()
    }

    async fn connect(&self, index: usize) -> Result<SourceMember, CallError> {
        let mut channel = self.dialer.open(SOURCE + index);
        channel.has_password = self.flags.has_password;
        let Flags { is_source_old: is_old, omitted_deletions, download_time, .. } = self.flags;
        Ok(SourceMember { channel, at: SOURCE + index, is_old, omitted_deletions, download_time })
    }

    fn keep_copy(&self, checkpoint: disk::File, revision: i64) -> Result<String, String> {
        self.dialer.report(Report::Copy(self.dialer.place, revision, true));
        Ok(checkpoint.to_string())
    }

    fn discard_copy(&self, revision: i64) {
        self.dialer.report(Report::Copy(self.dialer.place, revision, false));
    }

    async fn watchers(&self, _: Duration) -> Option<u64> {
        None
    }
}

struct SourceMember {
    channel: Channel,
    at: usize,
    is_old: bool,
    omitted_deletions: Option<i64>,
    download_time: Duration,
}

fn without_checksum(file: Bytes) -> Bytes {
    file.slice(..file.len() - CHECKSUM_BYTES)
}

impl SourceMember {
    /// Begins a download, which takes `download_time`.
    fn download(&self) -> impl Future<Output = Result<Bytes, CallError>> + use<> {
        let (download, end) = (self.channel.snapshot(), tasks::now() + nanos(self.download_time));
        async move {
            if tasks::now() < end {
                madsim::time::sleep(Duration::from_nanos(end - tasks::now())).await;
            }
            download.await.map(without_checksum)
        }
    }
}

impl Connection for SourceMember {
    type Events = Watch;
    type Snapshot = Bytes;

    fn endpoint(&self) -> String {
        format!("m{}", self.at)
    }

    async fn call<A: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
        limit: Duration,
    ) -> Result<A, CallError> {
        if self.is_old && method.ends_with("/AuthStatus") {
            return Err(CallError {
                code: Some(Code::Unimplemented),
                text: "unknown method".into(),
            });
        }
        let limit = limit.min(KEEPALIVE_LIMIT);
        let mut message = self.channel.unary(method, &request.encode_to_vec(), limit).await?;
        if self.is_old && method.ends_with("/Alarm") {
            message = AlarmResponse { header: None, ..decode(message) }.encode_to_vec().into();
        }
        Ok(decode(message))
    }

    async fn watch(&self, request: WatchCreateRequest) -> Result<Watch, CallError> {
        let request = WatchRequest { request: Some(WatchRequestKind::Create(request)) };
        let stream = self.channel.stream("etcdserverpb.Watch/Watch", &request.encode_to_vec());
        Ok(Watch { stream, last_fragment: None, omitted_deletions: self.omitted_deletions })
    }

    async fn snapshot(&self) -> Result<Bytes, CallError> {
        self.download().await
    }

    fn users(&self) -> impl Future<Output = Result<Users, CallError>> + 'static {
        let download = self.download();
        async move {
            let file = download.await?;
            let users = Bolt::open(&file).and_then(|bolt| Users::of_snapshot(&bolt));
            Ok(users.expect("a member sends valid snapshots"))
        }
    }

    fn left_behind(&self) -> String {
        String::new()
    }
}

/// Splits responses into fragments without being asked, as Quorra 0.2.0 does with large revisions.
struct Watch {
    stream: Stream,
    last_fragment: Option<WatchResponse>,
    omitted_deletions: Option<i64>,
}

impl Events for Watch {
    async fn next(&mut self) -> Result<WatchResponse, String> {
        if self.last_fragment.is_some() {
            madsim::time::sleep(Duration::from_millis(5)).await;
        }
        if let Some(fragment) = self.last_fragment.take() {
            return Ok(fragment);
        }
        let message = self.stream.pop().await.map_err(|error| error.text)?;
        let mut response: WatchResponse = decode(message.ok_or("the source has closed it")?);
        response.events.retain(|event| {
            let revision = event.kv.as_ref().map(|kv| kv.mod_revision);
            event.kind != EventType::DELETE || revision != self.omitted_deletions
        });
        if response.events.len() > 1 {
            let events = response.events.split_off(1);
            self.last_fragment = Some(WatchResponse { events, ..response.clone() });
            response.fragment = true;
        }
        Ok(response)
    }
}
