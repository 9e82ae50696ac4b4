//! The I/O of a live import: requests to the source (the etcd cluster in `--import-from`), snapshot downloads
//! and the clock.

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use prost::Message;
use quorra_core::disk;
use quorra_core::store::bolt::Bolt;
use quorra_core::store::live_import::Users;
use quorra_core::time::Instant;
use quorra_net::procedures::import::{CallError, Connection, Environment, TIMEOUT};
use quorra_net::proto::*;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::Settings;
use super::events::{Events, Task};
use crate::storage::bolt_file::Snapshot;
use crate::storage::disk::Paths;
use crate::transport::client::{self, Request};
use crate::transport::grpc::{self, Call, Dialer, Endpoint, Failover, Kind};
use crate::transport::tls::ClientTls;
use crate::util::password_file;

/// The timeout for each message of a snapshot download.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(300);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const WATCHERS_METRIC: &str = "etcd_debugging_mvcc_watcher_total ";

/// The source's endpoints, and how to log in there.
pub(crate) struct Client {
    failover: Failover,
    /// Where a snapshot is stored while it is downloaded.
    download: PathBuf,
    /// None during the preflight check.
    paths: Option<Paths>,
    started: std::time::Instant,
}

impl Client {
    /// Reads the certificates and the password.
    pub(crate) fn new(settings: &Settings) -> Result<Self, String> {
        let is_secure = settings.endpoints.iter().any(|it| it.url.scheme.is_secure());
        let tls = is_secure.then(|| ClientTls::new(settings.tls.clone())).transpose();
        let password = settings.password_file.as_ref().map(|path| {
            password_file::read(path)
                .map_err(|error| format!("--import-password-file {}: {error}", path.display()))
        });
        let dialer = Dialer {
            tls: tls.map_err(|reason| format!("the TLS flags of --import-from: {reason}"))?,
            timeout: TIMEOUT,
            keepalive_time: 2 * TIMEOUT,
            keepalive_timeout: 2 * TIMEOUT,
            message_bytes_max: i32::MAX as usize,
        };
        let user = password.transpose()?.map(|password| (settings.user.clone(), password));
        let (command_timeout, request_bytes_max, debug) = (TIMEOUT, 1 << 20, false);
        let client = grpc::Settings { dialer, command_timeout, request_bytes_max, user, debug };
        let failover = Failover::new(settings.endpoints.clone(), client, None);
        Ok(Self {
            failover,
            download: PathBuf::new(),
            paths: None,
            started: std::time::Instant::now(),
        })
    }

    pub(super) fn with_files(self, download: PathBuf, paths: Paths) -> Self {
        Self { download, paths: Some(paths), ..self }
    }

    /// Finds an endpoint that is etcd's gRPC proxy. Unlike a member, a proxy serves `/health` but not
    /// `/version`.
    pub(super) fn find_proxy(&self) -> Option<String> {
        let is_proxy = |member: &SourceMember| {
            let status = |path| member.get(path, PROBE_TIMEOUT).map(|(status, _)| status);
            status("/version") == Some(404) && matches!(status("/health"), Some(200 | 503))
        };
        self.failover
            .endpoints
            .iter()
            .map(|it| self.member(it))
            .find(is_proxy)
            .map(|it| it.endpoint())
    }

    fn member(&self, endpoint: &Endpoint) -> SourceMember {
        SourceMember { failover: self.failover.at(endpoint), download: self.download.clone() }
    }
}

impl Environment for Client {
    type Connection = SourceMember;

    fn now(&self) -> Instant {
        Instant(0) + self.started.elapsed()
    }

    async fn sleep(&self, duration: Duration) {
        tokio::time::sleep(duration).await;
    }

    fn log(&self, is_warning: bool, message: &str) {
        log::log!(if is_warning { log::Level::Warn } else { log::Level::Info }, "{message}");
    }

    fn endpoints(&self) -> Vec<String> {
        self.failover.endpoints.iter().map(Endpoint::full).collect()
    }

    async fn connect(&self, index: usize) -> Result<SourceMember, CallError> {
        let member = self.member(&self.failover.endpoints[index]);
        Box::pin(member.failover.connect()).await.map_err(|error| member.failed(&error))?;
        Ok(member)
    }

    async fn connect_to(&self, url: &str) -> Option<SourceMember> {
        let member = self.member(&Endpoint::parse(url, "http").ok()?);
        Box::pin(member.failover.connect()).await.ok()?;
        Some(member)
    }

    fn keep_copy(&self, checkpoint: disk::File, revision: i64) -> Result<String, String> {
        let paths = self.paths.as_ref().ok_or("the member has no data directory yet")?;
        let kept = super::kept_copies::keep(&paths.of(checkpoint), &paths.member, revision);
        kept.map(|path| path.display().to_string()).map_err(|error| error.to_string())
    }

    fn discard_copy(&self, revision: i64) {
        let Some(paths) = &self.paths else { return };
        let path = super::kept_copies::path_of(&paths.member, revision);
        if let Err(error) = std::fs::remove_file(&path) {
            log::warn!("cannot delete {}, which is no longer needed: {error}", path.display());
        }
    }

    async fn refuses_connections(&self) -> bool {
        let endpoints = self.failover.endpoints.clone();
        let is_closed = |address: &SocketAddr| {
            let opened = TcpStream::connect_timeout(address, PROBE_TIMEOUT);
            opened.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
        };
        let refuses = move |endpoint: &Endpoint| {
            endpoint.url.resolve().is_ok_and(|all| !all.is_empty() && all.iter().all(is_closed))
        };
        spawn_blocking(move || endpoints.iter().all(refuses)).await.unwrap_or(false)
    }

    async fn watchers(&self, limit: Duration) -> Option<u64> {
        let members = Vec::from_iter(self.failover.endpoints.iter().map(|it| self.member(it)));
        let count = move |member: &SourceMember| {
            let (_, metrics) = member.get("/metrics", limit)?;
            let value = metrics.lines().find_map(|line| line.strip_prefix(WATCHERS_METRIC))?;
            value.parse::<u64>().ok()
        };
        let counting = spawn_blocking(move || members.iter().map(count).sum::<Option<u64>>());
        timeout(limit, counting).await.ok()?.ok()?
    }
}

/// One endpoint of the source.
#[derive(Clone)]
pub(crate) struct SourceMember {
    failover: Failover,
    download: PathBuf,
}

/// Deletes a file when it is dropped, also if the download is canceled.
struct Temporary<'a>(&'a Path);

impl Drop for Temporary<'_> {
    fn drop(&mut self) {
        let _absent = std::fs::remove_file(self.0);
    }
}

fn local_error(text: String) -> CallError {
    CallError { code: None, text }
}

impl SourceMember {
    fn failed(&self, error: &grpc::CallError) -> CallError {
        let text = format!("{}: {error}", self.endpoint());
        match error {
            grpc::CallError::Deadline(reason) if !reason.is_empty() => local_error(reason.clone()),
            grpc::CallError::Refused(status) => CallError { code: Some(status.code), text },
            _ => local_error(text),
        }
    }

    /// The status and the body of an HTTP response. It blocks.
    fn get(&self, path: &str, limit: Duration) -> Option<(u16, String)> {
        let (tls, url) =
            (self.failover.settings().dialer.tls.as_ref(), &self.failover.endpoints[0].url);
        let request = Request { method: "GET", path, content_type: "", body: b"" };
        let response = client::exchange_by(tls, url, &request, limit).ok()?;
        Some((response.status, response.text()))
    }

    async fn stream(
        &self,
        method: &str,
        request: &impl Message,
        is_last: bool,
    ) -> Result<Call, CallError> {
        let metadata = [("hasleader", "true".to_owned())];
        let call =
            self.failover.within(TIMEOUT, Box::pin(self.failover.stream(method, &metadata))).await;
        let mut call = call.map_err(|error| self.failed(&error))?;
        // A send error also surfaces when the response is read.
        let _over = call.send(request, is_last);
        Ok(call)
    }

    async fn download(&self, path: &Path) -> Result<(), CallError> {
        let unwritten = |error| local_error(format!("cannot write {}: {error}", path.display()));
        let mut file = File::options()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(path)
            .map_err(unwritten)?;
        let method = "etcdserverpb.Maintenance/Snapshot";
        let mut call = self.stream(method, &SnapshotRequest {}, true).await?;
        call.throttle();
        loop {
            let next =
                async { call.next::<SnapshotResponse>().await.map_err(grpc::CallError::Refused) };
            match self
                .failover
                .within(SNAPSHOT_TIMEOUT, next)
                .await
                .map_err(|it| self.failed(&it))?
            {
                Some(part) => file.write_all(&part.blob).map_err(unwritten)?,
                None => return Ok(()),
            }
        }
    }
}

impl Connection for SourceMember {
    type Events = Events;
    type Snapshot = Snapshot;

    fn endpoint(&self) -> String {
        self.failover.endpoints[0].to_string()
    }

    async fn call<A: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
        limit: Duration,
    ) -> Result<A, CallError> {
        // Box this large future, or it would enlarge the future of every caller.
        let asking = Box::pin(self.failover.ask(method, request, Kind::Read));
        let answer = self.failover.within_busy_link(limit, asking).await;
        let answer = answer.map_err(|error| self.failed(&error))?;
        self.failover.stop_reconnecting();
        Ok(answer)
    }

    async fn watch(&self, request: WatchCreateRequest) -> Result<Events, CallError> {
        let request = WatchRequest { request: Some(WatchRequestKind::Create(request)) };
        self.stream("etcdserverpb.Watch/Watch", &request, false).await.map(Events::read)
    }

    /// Downloads and verifies a snapshot. Its file is unlinked on return, and stays readable through the open
    /// handle.
    async fn snapshot(&self) -> Result<Snapshot, CallError> {
        let file = Temporary(&self.download);
        self.download(file.0).await?;
        let snapshot = Snapshot::open(file.0).map_err(|error| local_error(error.to_string()))?;
        snapshot.check().map_err(|reason| local_error(format!("it is damaged: {reason}")))?;
        Ok(snapshot)
    }

    fn users(&self) -> impl Future<Output = Result<Users, CallError>> + 'static {
        let member = self.clone();
        let mut task = Task(tokio::spawn(async move {
            let snapshot = member.snapshot().await?;
            let users = Bolt::open(&snapshot).and_then(|bolt| Users::of_snapshot(&bolt));
            users.map_err(|error| local_error(error.to_string()))
        }));
        async move { (&mut task.0).await.map_err(|error| local_error(error.to_string()))? }
    }

    fn left_behind(&self) -> String {
        let has = match self.get("/v2/keys/", TIMEOUT) {
            Some((200, listing)) if listing.contains("\"nodes\"") => "has",
            Some((401 | 403, _)) => "may have",
            _ => return String::new(),
        };
        format!(
            "the source {has} v2 keys. A live import does not copy them, and does not stop writes to \
             them. To keep them, start Quorra on etcd's data directory instead"
        )
    }
}
