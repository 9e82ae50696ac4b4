//! The requests that an import sends to the source.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use quorra_core::store::v3::LeaseId;
use quorra_net::proto::*;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::{Settings, TIMEOUT};
use crate::etcd::Snapshot;
use crate::grpc::{self, Call, CallError, Dialer, Endpoint, Failover, Kind};
use crate::password_file;
use crate::tls::ClientTls;

/// The limit for hashing the source, and for each message of its snapshot.
const LONG_TIMEOUT: Duration = Duration::from_secs(300);
/// Requests for the TTLs of leases that are in flight at once.
const TTL_REQUESTS: usize = 64;
const LOWEST_KEY: Bytes = Bytes::from_static(&[0]);
/// Parts of an error's text, and what to do about it.
const ADVICE: [(&[&str], &str); 5] = [
    (
        CallError::UNAUTHORIZED,
        "Give the password of a user with the role root in --import-password-file",
    ),
    (&["unknown authority"], "Give the source's CA in --import-cacert"),
    (
        &["CertificateRequired", "BadCertificate", "UnknownCA"],
        "Give a certificate that the source trusts in --import-cert and --import-key",
    ),
    (
        &["broken pipe", "reset by peer"],
        "Check that --import-from has the source's client URLs, with the right scheme. If it requires \
         client certificates, give --import-cert and --import-key",
    ),
    (&["no leader", "deadline exceeded", "timed out"], "Check that the source has quorum"),
];

/// The source's endpoints, and how to log in there.
pub(crate) struct Client(Failover);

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
        Ok(Self(Failover::new(settings.endpoints.clone(), client, None)))
    }

    /// Separated by commas.
    pub(super) fn endpoints(&self) -> String {
        Vec::from_iter(self.0.endpoints.iter().map(Endpoint::full)).join(",")
    }

    /// Logs in at the first member that serves linearizable reads.
    pub(super) async fn connect(&self) -> Result<Source, String> {
        let mut failure = String::new();
        for endpoint in self.0.endpoints.iter() {
            let source = Source(self.0.at(endpoint));
            let logged_in =
                source.0.connect().await.map_err(|error| source.describe("log in", &error));
            let answered = match logged_in {
                Ok(()) => source.header().await,
                Err(reason) => Err(reason),
            };
            match answered {
                Ok(_) => return Ok(source),
                Err(reason) => failure = reason,
            }
        }
        Err(failure)
    }
}

/// One member of the source. Using only one makes its answers follow each other in time.
#[derive(Clone)]
pub(super) struct Source(Failover);

impl Source {
    pub(super) fn endpoint(&self) -> &Endpoint {
        &self.0.endpoints[0]
    }

    pub(super) fn tls(&self) -> Option<&ClientTls> {
        self.0.settings().dialer.tls.as_ref()
    }

    fn describe(&self, doing: &str, error: &CallError) -> String {
        let reason = match error {
            CallError::Deadline(reason) if !reason.is_empty() => reason.clone(),
            _ => format!("{}: {error}", self.endpoint()),
        };
        match ADVICE.iter().find(|(signs, _)| signs.iter().any(|sign| reason.contains(sign))) {
            Some((_, advice)) => format!("cannot {doing}: {reason}. {advice}"),
            None => format!("cannot {doing}: {reason}"),
        }
    }

    async fn ask<A: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
        limit: Duration,
    ) -> Result<A, CallError> {
        self.0
            .within(limit, self.0.ask(&format!("etcdserverpb.{method}"), request, Kind::Read))
            .await
    }

    async fn call<A: Message + Default>(
        &self,
        doing: &str,
        method: &str,
        request: &impl Message,
    ) -> Result<A, String> {
        self.ask(method, request, TIMEOUT).await.map_err(|error| self.describe(doing, &error))
    }

    async fn stream(
        &self,
        doing: &str,
        method: &str,
        request: &impl Message,
        is_last: bool,
    ) -> Result<Call, String> {
        let (method, metadata) =
            (format!("etcdserverpb.{method}"), [("hasleader", "true".to_owned())]);
        let call = self.0.within(TIMEOUT, self.0.stream(&method, &metadata)).await;
        let mut call = call.map_err(|error| self.describe(doing, &error))?;
        // The response repeats an error.
        let _over = call.send(request, is_last);
        Ok(call)
    }

    /// The cluster ID and the revision, from a linearizable read.
    pub(super) async fn header(&self) -> Result<ResponseHeader, String> {
        let request = RangeRequest { key: LOWEST_KEY, count_only: true, ..RangeRequest::default() };
        let response: RangeResponse = self.call("read the source", "KV/Range", &request).await?;
        Ok(response.header.unwrap_or_default())
    }

    pub(super) async fn status(&self) -> Result<StatusResponse, String> {
        self.call("read the source's status", "Maintenance/Status", &StatusRequest {}).await
    }

    /// None for etcd 3.4, which does not report it.
    pub(super) async fn auth_revision(&self) -> Option<u64> {
        let response = self.ask("Auth/AuthStatus", &AuthStatusRequest {}, TIMEOUT).await;
        response.ok().map(|response: AuthStatusResponse| response.auth_revision)
    }

    pub(super) async fn hash(self) -> Result<HashKvResponse, String> {
        let response =
            self.ask("Maintenance/HashKV", &HashKvRequest { revision: 0 }, LONG_TIMEOUT).await;
        response.map_err(|error| self.describe("hash the source", &error))
    }

    /// Raises or disarms the CORRUPT alarm of this member ID. While any is raised, every member
    /// rejects v3 writes and keeps its leases.
    pub(super) async fn fence(&self, member_id: u64, is_raised: bool) -> Result<(), String> {
        let (action, doing) = match is_raised {
            true => (AlarmAction::ACTIVATE, "fence the source"),
            false => (AlarmAction::DEACTIVATE, "release the source"),
        };
        let request = AlarmRequest { action, member_id, alarm: AlarmType::CORRUPT };
        self.call::<AlarmResponse>(doing, "Maintenance/Alarm", &request).await.map(drop)
    }

    /// Whether a CORRUPT alarm with another member ID is raised.
    pub(super) async fn has_other_fence(&self, own: u64) -> Result<bool, String> {
        let request = AlarmRequest::default();
        let listed: AlarmResponse =
            self.call("list the source's alarms", "Maintenance/Alarm", &request).await?;
        Ok(listed.alarms.iter().any(|it| it.alarm == AlarmType::CORRUPT && it.member_id != own))
    }

    /// Watches these keys from a revision on.
    pub(super) async fn watch(
        &self,
        range_end: Bytes,
        start_revision: i64,
    ) -> Result<Call, String> {
        let create =
            WatchCreateRequest { key: LOWEST_KEY, range_end, start_revision, ..Default::default() };
        let request = WatchRequest { request: Some(WatchRequestKind::Create(create)) };
        self.stream("watch the source", "Watch/Watch", &request, false).await
    }

    /// The compacted revision, if it is above this one. Only a canceled watch reports it cheaply.
    pub(super) async fn compaction_after(&self, known: i64) -> Result<Option<i64>, String> {
        let (revision, doing) = (known.max(1), "read the source's compacted revision");
        let request =
            RangeRequest { key: LOWEST_KEY, revision, serializable: true, ..Default::default() };
        match self.ask::<RangeResponse>("KV/Range", &request, TIMEOUT).await {
            Ok(_) => return Ok(None),
            Err(error) if error.says("etcdserver: mvcc: required revision has been compacted") => {}
            Err(error) => return Err(self.describe(doing, &error)),
        }
        let mut call = self.watch(Bytes::new(), revision).await?;
        while let Ok(Ok(Some(response))) = timeout(TIMEOUT, call.next::<WatchResponse>()).await {
            if response.compact_revision > 0 {
                return Ok(Some(response.compact_revision));
            }
        }
        Err(format!("cannot {doing}: a watch was not canceled"))
    }

    /// All leases with their granted TTLs. Those in `known` are not asked for again.
    pub(super) async fn leases(
        &self,
        known: &BTreeMap<LeaseId, u64>,
    ) -> Result<BTreeMap<LeaseId, u64>, String> {
        let doing = "read the source's leases";
        let listed: LeaseLeasesResponse =
            self.call(doing, "Lease/LeaseLeases", &LeaseLeasesRequest {}).await?;
        let ids = listed.leases.iter().map(|lease| LeaseId(lease.id));
        let mut ttls =
            BTreeMap::from_iter(ids.clone().filter_map(|id| Some((id, *known.get(&id)?))));
        for batch in Vec::from_iter(ids.filter(|id| !known.contains_key(id))).chunks(TTL_REQUESTS) {
            let requests = JoinSet::from_iter(batch.iter().map(|&LeaseId(id)| {
                let (source, request) = (self.clone(), LeaseTimeToLiveRequest { id, keys: false });
                async move { source.call(doing, "Lease/LeaseTimeToLive", &request).await }
            }));
            for response in requests.join_all().await {
                let LeaseTimeToLiveResponse { id, granted_ttl, .. } = response?;
                ttls.extend((granted_ttl > 0).then_some((LeaseId(id), granted_ttl.unsigned_abs())));
            }
        }
        Ok(ttls)
    }

    /// Downloads and checks a snapshot. Its file is deleted, and stays readable until it is dropped.
    pub(super) async fn snapshot(&self, path: &Path) -> Result<Snapshot, String> {
        let opened = self
            .download(path)
            .await
            .and_then(|()| Snapshot::open(path).map_err(|error| error.to_string()));
        let _absent = std::fs::remove_file(path);
        let snapshot = opened?;
        snapshot.check().map_err(|reason| format!("the source's snapshot is damaged: {reason}"))?;
        Ok(snapshot)
    }

    async fn download(&self, path: &Path) -> Result<(), String> {
        let doing = "download the source's snapshot";
        let unwritten = |error| format!("cannot write {}: {error}", path.display());
        let mut file = File::options()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(path)
            .map_err(unwritten)?;
        let mut call =
            self.stream(doing, "Maintenance/Snapshot", &SnapshotRequest {}, true).await?;
        loop {
            let next = async { call.next::<SnapshotResponse>().await.map_err(CallError::Refused) };
            match self
                .0
                .within(LONG_TIMEOUT, next)
                .await
                .map_err(|error| self.describe(doing, &error))?
            {
                Some(part) => file.write_all(&part.blob).map_err(unwritten)?,
                None => return Ok(()),
            }
        }
    }
}
