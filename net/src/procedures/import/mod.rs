//! Drives a live import of an etcd cluster, on the leader: copies its data, makes it read-only, and keeps
//! checking it afterwards.
//!
//! The *source* is the etcd cluster that is being imported, and the *copy* is its data in this cluster. To
//! finish, the import *fences* the source: it raises a CORRUPT alarm there, so that writes fail. A *session*
//! is the driver's work over one connection to the source.
//!
//! The phases and their guarantees are in [`quorra_core::store::live_import`]. The driver works only
//! while its member leads, and keeps nothing that a new leader would need.
//!
//! | module | job |
//! | --- | --- |
//! | `session` | loads, follows and finishes |
//! | `comparison` | compares the copy with the source |
//! | `lineage` | detects a source that was wiped or restored |
//! | `endpoints` | compares `--import-from` with the members' client URLs |
//! | `notes` | what later leaders need to know about the source |
//! | `old_copy` | keeps the copy that a new snapshot replaces |
//! | `access` | makes users and roles follow |
//! | `watch` | checks the fence and the leases after `finish` and `abort` |
//! | `source`, `changes`, `downloads` | the requests to the source |
//! | `link` | the turns with the member |
//!
//! # What a fenced etcd does
//!
//! From the source code of etcd 3.4 and 3.7. While any CORRUPT alarm is raised:
//!
//! - Puts, deletions, transactions that write, compactions, and grants and revocations of leases fail.
//!   So no lease is removed. One that has expired has a negative TTL, and its keep-alives get no answer.
//! - Reads, watches, keep-alives, changes of users and roles, and v2 writes still succeed.
//! - A new leader gives every lease its full TTL again, also one that had expired.
//! - In 3.4, disarming a NOSPACE alarm lifts the fence, and raising one lets deletions and revocations pass.
//!   The CORRUPT alarm is still listed then, so the fence is tested with a revocation.
//! - `/health` and `/readyz` fail, and `/livez` passes.

mod access;
mod changes;
mod comparison;
mod concurrency;
mod downloads;
mod endpoints;
mod lineage;
mod link;
mod notes;
mod old_copy;
mod session;
mod source;
mod watch;

use std::fmt::Display;

use prost::Message;
use quorra_core::disk;
use quorra_core::replica::{ImportNext, ImportReport, JobId};
use quorra_core::store::bolt::File;
use quorra_core::store::live_import::{Phase, Users};
use quorra_core::time::{Duration, Instant};

use self::link::Link;
pub(crate) use self::notes::SourceNotes;
pub use self::source::Source;
use crate::grpc::Code;
use crate::proto::{WatchCreateRequest, WatchResponse};

/// The limit for one request to the source.
pub const TIMEOUT: Duration = Duration::from_secs(5);

/// The clock, the log, and network access to the source.
pub trait Environment {
    /// See [`Connection`].
    type Connection: Connection;

    /// The monotonic time.
    fn now(&self) -> Instant;
    /// Waits.
    fn sleep(&self, duration: Duration) -> impl Future<Output = ()>;
    /// Writes a line to the member's log.
    fn log(&self, is_warning: bool, message: &str);
    /// The URLs of `--import-from`.
    fn endpoints(&self) -> Vec<String>;
    /// Logs in at the endpoint with this index, within [`TIMEOUT`].
    fn connect(&self, index: usize) -> impl Future<Output = Result<Self::Connection, CallError>>;
    /// Preserves this Raft snapshot file of the member, which holds the copy at `revision`. Returns its
    /// location.
    fn keep_copy(&self, checkpoint: disk::File, revision: i64) -> Result<String, String>;
    /// Deletes a kept copy, or logs why it cannot.
    fn discard_copy(&self, revision: i64);
    /// The number of watchers on all endpoints. None unless they all report it within `limit`.
    fn watchers(&self, limit: Duration) -> impl Future<Output = Option<u64>>;

    /// Logs in at a URL that is not in `--import-from`, within [`TIMEOUT`].
    fn connect_to(&self, _url: &str) -> impl Future<Output = Option<Self::Connection>> {
        async { None }
    }

    /// Whether every endpoint refuses connections, so that nothing listens there. Silence does not count.
    fn refuses_connections(&self) -> impl Future<Output = bool> {
        async { false }
    }
}

/// One endpoint of the source. After its first successful call it never connects again, so the process
/// that was checked gives all later responses. Calls and watches must keep working during a download.
pub trait Connection {
    /// See [`Events`].
    type Events: Events;
    /// A snapshot file.
    type Snapshot: File<Error: Display>;

    /// The endpoint's name for error messages and log lines.
    fn endpoint(&self) -> String;
    /// Calls a unary method, given as `package.Service/Method`. It may be sent more than once.
    fn call<A: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
        limit: Duration,
    ) -> impl Future<Output = Result<A, CallError>>;
    /// Opens a watch that ends when the endpoint has no leader.
    fn watch(
        &self,
        request: WatchCreateRequest,
    ) -> impl Future<Output = Result<Self::Events, CallError>>;
    /// Downloads a snapshot, and verifies its checksum.
    fn snapshot(&self) -> impl Future<Output = Result<Self::Snapshot, CallError>>;
    /// Downloads a new snapshot and returns the users in it. The download continues even while the future is
    /// not polled.
    fn users(&self) -> impl Future<Output = Result<Users, CallError>> + 'static;
    /// A warning about data that is not imported. Empty if there is none.
    fn left_behind(&self) -> String;
}

/// The responses of a watch. They are received and buffered while nobody waits for them.
pub trait Events {
    /// The next response, or why the watch has ended. Dropping the future loses no response.
    ///
    /// While a slow link delays a response, empty fragments show that the watch is alive.
    fn next(&mut self) -> impl Future<Output = Result<WatchResponse, String>>;
}

/// The member whose [`Job::Import`](quorra_core::replica::Job::Import)s are performed.
pub trait Member {
    /// The next job, or None if the member has stopped. Dropping the future loses no job.
    fn next_job(&mut self) -> impl Future<Output = Option<(JobId, Box<ImportReport>)>>;
    /// Delivers the result of a job.
    fn answer(&mut self, job: JobId, next: ImportNext);
}

/// Why a call has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallError {
    /// None if the endpoint did not answer.
    pub code: Option<Code>,
    /// Names the endpoint and the cause.
    pub text: String,
}

/// Why a session with the source ends.
#[derive(Debug)]
enum Stop {
    /// The leader or the phase has changed.
    Interrupted,
    /// The source cannot be used at the moment.
    Failed(String),
    /// The source has rejected the import's user.
    Denied(String),
    /// The copy has to be loaded again.
    Outdated(String),
}

impl Stop {
    fn into_reason(self) -> String {
        match self {
            Self::Interrupted => "the leader or the phase has changed".into(),
            Self::Failed(reason) | Self::Denied(reason) | Self::Outdated(reason) => reason,
        }
    }
}

impl From<String> for Stop {
    fn from(reason: String) -> Self {
        Self::Failed(reason)
    }
}

/// Runs until the member stops.
pub async fn run(env: &impl Environment, member: impl Member) {
    let mut link = Link::new(env, member);
    let mut pace = access::DownloadPace::new(env.now());
    while link.await_job().await {
        let _interrupted = match link.phase() {
            Phase::Finished | Phase::Aborted => watch::run(env, &mut link).await,
            _ => session::run(env, &mut link, &mut pace).await,
        };
    }
}
