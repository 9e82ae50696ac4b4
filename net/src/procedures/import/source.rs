//! The requests that a live import sends to the *source*, the etcd cluster that it copies.
//!
//! To finish, the import *fences* the source: it raises a CORRUPT alarm there, so that writes fail. Each
//! attempt to finish raises the alarm under a made-up member ID of its own, which identifies that fence.

use bytes::Bytes;
use prost::Message;
use quorra_core::limits::IMPORT_LISTED_MAX;
use quorra_core::replica::ImportReport;
use quorra_core::store::import::StoredPermission;
use quorra_core::store::live_import::{Fences, Listing, Witness};
use quorra_core::store::v3::auth::Access;
use quorra_core::store::v3::{LeaseId, Pair};
use quorra_core::time::Duration;

use super::concurrency::{all, next, within};
use super::endpoints::may_stand_in;
use super::notes::SourceNotes;
use super::{CallError, Connection, Environment, Events, Stop, TIMEOUT};
use crate::grpc::Code;
use crate::proto::admin::{ImportRequest, ImportResponse};
use crate::proto::*;

/// The limit for hashing the source.
const HASH_TIMEOUT: Duration = Duration::from_secs(300);
/// How long an endpoint may take to answer before the next one is tried too.
const HEAD_START: Duration = Duration::from_millis(400);
pub(super) const LOWEST_KEY: Bytes = Bytes::from_static(&[0]);
const COMPACTED: &str = "required revision has been compacted";
const GIVE_PASSWORD: &str =
    "Give the password of a user with the role root in --import-password-file";
/// Parts of an error's text, and what to do about it.
const ADVICE: [(&[&str], &str); 5] = [
    (
        &[
            "user name is empty",
            "user name not found",
            "permission denied",
            "authentication failed",
        ],
        GIVE_PASSWORD,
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

impl CallError {
    /// Converts the error to "cannot `doing`", with advice if the cause is a known one.
    pub(super) fn describe(&self, doing: &str) -> Stop {
        let reason = &self.text;
        let advice =
            ADVICE.iter().find(|(signs, _)| signs.iter().any(|sign| reason.contains(sign)));
        let text = match advice {
            Some((_, advice)) => format!("cannot {doing}: {reason}. {advice}"),
            None => format!("cannot {doing}: {reason}"),
        };
        // etcd reports a missing user and a wrong password as invalid arguments. The import's requests
        // have no other argument that could be invalid.
        match self.code {
            Some(Code::PermissionDenied | Code::InvalidArgument) => Stop::Denied(text),
            _ => Stop::Failed(text),
        }
    }

    fn says(&self, text: &str) -> bool {
        self.code.is_some() && self.text.contains(text)
    }
}

/// The source's CORRUPT alarms: the member IDs of this import's fences, and whether there is any other.
pub(super) struct Alarms {
    pub(super) own: Vec<u64>,
    pub(super) has_other: bool,
}

/// One member of the source. Using only one ensures that a later response never shows an older state.
pub struct Source<'a, E: Environment> {
    env: &'a E,
    connection: E::Connection,
    /// The expected cluster ID, or zero if any cluster will do.
    cluster: u64,
    /// The timeout of one request.
    limit: Duration,
}

pub(super) fn pair_of(kv: KeyValue) -> Pair {
    let KeyValue { key, value, create_revision, mod_revision, version, lease } = kv;
    Pair { key, value, create_revision, mod_revision, version, lease, sub: 0 }
}

impl<'a, E: Environment> Source<'a, E> {
    /// Logs in at the first endpoint that serves linearizable reads. If `report` (the state of a running
    /// import) is given, the endpoint must belong to the cluster that the import began with.
    ///
    /// # Errors
    /// Why the last endpoint could not be used.
    pub async fn connect(env: &'a E, report: Option<&ImportReport>) -> Result<Self, String> {
        Self::open(env, report).await.map_err(Stop::into_reason)
    }

    pub(super) async fn open(env: &'a E, report: Option<&ImportReport>) -> Result<Self, Stop> {
        let attempt = async |index: usize| {
            if index > 0 {
                env.sleep(HEAD_START * u32::try_from(index.min(5)).unwrap_or_default()).await;
            }
            let connection = env.connect(index).await.map_err(|it| it.describe("log in"))?;
            let cluster = report.map_or(0, |report| report.progress.origin.cluster);
            let source = Self { env, connection, cluster, limit: TIMEOUT };
            match report {
                Some(report) => source.identify(report).await?,
                None => source.header().await?,
            };
            Ok::<_, Stop>(source)
        };
        let indexes = 0..env.endpoints().len();
        let mut attempts = Vec::from_iter(indexes.map(|index| (index, Box::pin(attempt(index)))));
        let mut failure = Stop::Failed("--import-from has no endpoint".into());
        while let Some((_, outcome)) = next(&mut attempts).await {
            match outcome {
                Ok(source) => return Ok(source),
                // A member that is down must not hide that another one has rejected the user.
                Err(_) if matches!(failure, Stop::Denied(_)) => {}
                Err(reason) => failure = reason,
            }
        }
        Err(failure)
    }

    /// Bypasses a load balancer in `--import-from` by logging in at a URL that a source member advertises.
    ///
    /// From this host such a URL may lead to another cluster, so it is used only if it lists the current
    /// fence.
    pub(super) async fn open_fenced_member(env: &'a E, report: &ImportReport) -> Option<Self> {
        let (origin, fences) = (&report.progress.origin, report.fences());
        let urls = SourceNotes::of(origin).member_urls;
        for url in urls.iter().filter(|url| may_stand_in(url, &env.endpoints())) {
            let Some(connection) = env.connect_to(url).await else { continue };
            let source = Self { env, connection, cluster: origin.cluster, limit: TIMEOUT };
            if source.alarms(fences).await.is_ok_and(|it| it.own.contains(&fences.current())) {
                return Some(source);
            }
        }
        None
    }

    /// The endpoint that has answered.
    pub fn connection(&self) -> &E::Connection {
        &self.connection
    }

    pub(super) fn env(&self) -> &'a E {
        self.env
    }

    pub(super) fn with_limit(self, limit: Duration) -> Self {
        Self { limit, ..self }
    }

    async fn ask<A: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
    ) -> Result<A, CallError> {
        self.connection.call(&format!("etcdserverpb.{method}"), request, self.limit).await
    }

    async fn call<A: Message + Default>(
        &self,
        doing: &str,
        method: &str,
        request: &impl Message,
    ) -> Result<A, Stop> {
        self.ask(method, request).await.map_err(|error| error.describe(doing))
    }

    fn check_cluster(&self, header: Option<ResponseHeader>) -> Result<ResponseHeader, Stop> {
        let (header, expected) = (header.unwrap_or_default(), self.cluster);
        if header.cluster_id != expected && expected != 0 {
            return Err(format!(
                "{} belongs to cluster {:x}, but the import began with cluster {expected:x}. Check --import-from",
                self.connection.endpoint(),
                header.cluster_id
            ).into());
        }
        Ok(header)
    }

    /// The cluster ID and the revision, from a linearizable read. Fails if another cluster answers.
    pub(super) async fn header(&self) -> Result<ResponseHeader, Stop> {
        let request = RangeRequest { key: LOWEST_KEY, count_only: true, ..RangeRequest::default() };
        let response: RangeResponse = self.call("read the source", "KV/Range", &request).await?;
        self.check_cluster(response.header)
    }

    /// Like [`Self::header`], but also fails if the importing cluster itself answers. It has the
    /// source's cluster ID if it has the same peer URLs and token.
    pub(super) async fn identify(&self, report: &ImportReport) -> Result<ResponseHeader, Stop> {
        let header = self.header().await?;
        if header.cluster_id != report.cluster.0 {
            return Ok(header);
        }
        let own = report.watch.as_ref().map_or(0, |watch| watch.id);
        let request = ImportRequest::default();
        match self.connection.call("quorra.Admin/Import", &request, self.limit).await {
            Ok(ImportResponse { id, phase, .. }) if id == own && phase != "none" => Err(format!(
                "{} leads to this cluster, not to the source",
                self.connection.endpoint()
            )
            .into()),
            Err(error) if error.code != Some(Code::Unimplemented) => {
                Err(error.describe("tell the source from this cluster"))
            }
            _ => Ok(header),
        }
    }

    /// Describes a key as it was at `revision`. None if that revision is compacted.
    pub(super) async fn witness(
        &self,
        key: &Bytes,
        revision: i64,
        with_value: bool,
    ) -> Result<Option<Witness>, Stop> {
        let (key, keys_only) = (key.clone(), !with_value);
        let request =
            RangeRequest { key, revision, keys_only, serializable: true, ..Default::default() };
        match self.ask::<RangeResponse>("KV/Range", &request).await {
            Ok(response) => {
                let found = response.kvs.into_iter().next().map(pair_of);
                Ok(Some(Witness::new(request.key, found.as_ref())))
            }
            Err(error) if error.says(COMPACTED) => Ok(None),
            Err(error) => Err(error.describe("compare the source's history")),
        }
    }

    /// The source's version and size.
    ///
    /// # Errors
    /// If it does not answer.
    pub async fn status(&self) -> Result<StatusResponse, String> {
        self.read_status().await.map_err(Stop::into_reason)
    }

    /// The number of keys, and their total length if all are like the first thousand. None if the
    /// source does not count them in time.
    pub async fn key_sizes(&self) -> Option<(usize, usize)> {
        let (key, range_end) = (LOWEST_KEY, LOWEST_KEY);
        let request =
            RangeRequest { key, range_end, limit: 1_000, keys_only: true, ..Default::default() };
        let response = self.connection.call("etcdserverpb.KV/Range", &request, 6 * TIMEOUT).await;
        let RangeResponse { count, kvs, .. } = response.ok()?;
        let count = usize::try_from(u32::try_from(count).ok()?).ok()?;
        let sampled: usize = kvs.iter().map(|kv| kv.key.len()).sum();
        Some((count, count.saturating_mul(sampled.div_ceil(kvs.len().max(1)))))
    }

    pub(super) async fn read_status(&self) -> Result<StatusResponse, Stop> {
        self.call("read the source's status", "Maintenance/Status", &StatusRequest {}).await
    }

    /// Whether authentication is enabled, and the auth revision, which is None for etcd 3.4.
    pub(super) async fn auth_status(&self) -> Result<(bool, Option<u64>), Stop> {
        let doing = "read whether the source has authentication enabled";
        match self.ask("Auth/AuthStatus", &AuthStatusRequest {}).await {
            Ok(AuthStatusResponse { enabled, auth_revision, .. }) => {
                return Ok((enabled, Some(auth_revision)));
            }
            Err(error) if error.code == Some(Code::Unimplemented) => {}
            Err(error) => return Err(error.describe(doing)),
        }
        // etcd 3.4 has no `AuthStatus`, so try a login and read the error. No user has an empty name, so this
        // costs the source no password hash.
        let nobody = AuthenticateRequest::default();
        match self.ask::<AuthenticateResponse>("Auth/Authenticate", &nobody).await {
            Err(error) if error.says("authentication is not enabled") => Ok((false, None)),
            Err(error) if !error.says("authentication failed") => Err(error.describe(doing)),
            _ => Ok((true, None)),
        }
    }

    /// All users and roles. One that is deleted meanwhile is left out.
    pub(super) async fn listing(&self, is_enabled: bool) -> Result<Listing, Stop> {
        let doing = "list the source's users and roles";
        let AuthUserListResponse { users, .. } =
            self.call(doing, "Auth/UserList", &AuthUserListRequest {}).await?;
        let AuthRoleListResponse { roles, .. } =
            self.call(doing, "Auth/RoleList", &AuthRoleListRequest {}).await?;
        let users = all(users.into_iter().map(async |name| {
            match self.ask("Auth/UserGet", &AuthUserGetRequest { name: name.clone() }).await {
                Ok(AuthUserGetResponse { roles, .. }) => Ok(Some((name, roles))),
                Err(error) if error.says("user name not found") => Ok(None),
                Err(error) => Err(error.describe(doing)),
            }
        }));
        let roles = all(roles.into_iter().map(async |role| {
            match self.ask("Auth/RoleGet", &AuthRoleGetRequest { role: role.clone() }).await {
                Ok(AuthRoleGetResponse { perm, .. }) => {
                    Ok(Some((role, perm.into_iter().map(stored).collect())))
                }
                Err(error) if error.says("role name not found") => Ok(None),
                Err(error) => Err(error.describe(doing)),
            }
        }));
        let mut listing = Listing::default();
        listing.is_enabled = is_enabled;
        listing.users = users.await?.into_iter().flatten().collect();
        listing.roles = roles.await?.into_iter().flatten().collect();
        Ok(listing)
    }

    pub(super) async fn hash(&self) -> Result<HashKvResponse, Stop> {
        let (method, request) = ("etcdserverpb.Maintenance/HashKV", HashKvRequest { revision: 0 });
        let response = self.connection.call(method, &request, HASH_TIMEOUT).await;
        response.map_err(|error| error.describe("hash the source"))
    }

    /// None if the source does not have that revision's history. Members report that as out of range.
    pub(super) async fn hash_at(&self, revision: i64) -> Result<Option<HashKvResponse>, Stop> {
        let (method, request) = ("etcdserverpb.Maintenance/HashKV", HashKvRequest { revision });
        in_range(self.connection.call(method, &request, HASH_TIMEOUT).await, "hash the source")
    }

    /// Up to `limit` keys from `key` on. None if the source does not have that revision.
    pub(super) async fn page(
        &self,
        key: Bytes,
        revision: i64,
        limit: i64,
    ) -> Result<Option<RangeResponse>, Stop> {
        let request = RangeRequest {
            key,
            range_end: LOWEST_KEY,
            revision,
            limit,
            serializable: true,
            ..Default::default()
        };
        let response = self.connection.call("etcdserverpb.KV/Range", &request, HASH_TIMEOUT).await;
        in_range(response, "read the source's keys")
    }

    /// The client URLs that each member advertises.
    pub(super) async fn client_urls(&self) -> Result<Vec<Vec<String>>, Stop> {
        let request = MemberListRequest::default();
        let MemberListResponse { members, .. } =
            self.call("list the source's members", "Cluster/MemberList", &request).await?;
        Ok(members.into_iter().map(|member| member.client_urls).collect())
    }

    async fn alarm(&self, doing: &str, action: i32, member_id: u64) -> Result<AlarmResponse, Stop> {
        let request = AlarmRequest { action, member_id, alarm: AlarmType::CORRUPT };
        self.call(doing, "Maintenance/Alarm", &request).await
    }

    /// Checks the cluster ID of an alarm response, if it has one. etcd 3.4 leaves the header empty.
    fn check_alarm_header(&self, header: Option<ResponseHeader>) -> Result<(), Stop> {
        match header.filter(|header| header.cluster_id != 0) {
            None => Ok(()),
            header => self.check_cluster(header).map(drop),
        }
    }

    /// Raises the CORRUPT alarm of this member ID.
    pub(super) async fn fence(&self, member_id: u64) -> Result<(), Stop> {
        let response = self.alarm("fence the source", AlarmAction::ACTIVATE, member_id).await?;
        let checked = self.check_alarm_header(response.header);
        // Another cluster has taken over the address and was fenced by mistake, so undo that.
        if checked.is_err() {
            self.alarm("release the source", AlarmAction::DEACTIVATE, member_id).await?;
        }
        checked
    }

    /// Disarms the CORRUPT alarm of this member ID.
    pub(super) async fn release(&self, member_id: u64) -> Result<(), Stop> {
        let response = self.alarm("release the source", AlarmAction::DEACTIVATE, member_id).await?;
        self.check_alarm_header(response.header)
    }

    pub(super) async fn alarms(&self, fences: Fences) -> Result<Alarms, Stop> {
        let listed = self.alarm("list the source's alarms", AlarmAction::GET, 0).await?;
        self.check_alarm_header(listed.header)?;
        let corrupt = listed.alarms.iter().filter(|it| it.alarm == AlarmType::CORRUPT);
        let (own, other): (Vec<_>, _) =
            corrupt.map(|it| it.member_id).partition(|id| fences.contains(*id));
        Ok(Alarms { own, has_other: !other.is_empty() })
    }

    /// Disarms each of `fences` that is raised. No attempt to finish may still rely on one of them.
    pub(super) async fn release_all(&self, fences: Fences) -> Result<(), Stop> {
        for fence in self.alarms(fences).await?.own {
            self.release(fence).await?;
            self.env.log(true, "the import has removed a fence that reached the source late");
        }
        Ok(())
    }

    /// Whether the source rejects writes, which a listed alarm does not prove. The test is a harmless write:
    /// revoking a lease that does not exist.
    pub(super) async fn rejects_writes(&self, fence: u64) -> Result<bool, Stop> {
        let request = LeaseRevokeRequest { id: fence.cast_signed() };
        match self.ask::<LeaseRevokeResponse>("Lease/LeaseRevoke", &request).await {
            Err(error) if error.says("corrupt cluster") => Ok(true),
            Err(error) if !error.says("lease not found") => Err(error.describe("test the fence")),
            _ => Ok(false),
        }
    }

    /// Watches these keys from a revision on.
    pub(super) async fn watch(
        &self,
        range_end: Bytes,
        start_revision: i64,
    ) -> Result<<E::Connection as Connection>::Events, Stop> {
        let create =
            WatchCreateRequest { key: LOWEST_KEY, range_end, start_revision, ..Default::default() };
        self.connection.watch(create).await.map_err(|error| error.describe("watch the source"))
    }

    /// The source's compacted revision, if it is above `known`. The only cheap way to get it is to watch from
    /// a compacted revision, and read it from the cancellation.
    pub(super) async fn compaction_after(&self, known: i64) -> Result<Option<i64>, Stop> {
        let (revision, doing) = (known.max(1), "read the source's compacted revision");
        let request =
            RangeRequest { key: LOWEST_KEY, revision, serializable: true, ..Default::default() };
        match self.ask::<RangeResponse>("KV/Range", &request).await {
            Ok(_) => return Ok(None),
            Err(error) if error.says(COMPACTED) => {}
            Err(error) => return Err(error.describe(doing)),
        }
        let mut events = self.watch(Bytes::new(), revision).await?;
        while let Some(Ok(response)) = within(self.env, self.limit, events.next()).await {
            if response.compact_revision > 0 {
                return Ok(Some(response.compact_revision));
            }
        }
        Err(format!("cannot {doing}: a watch was not canceled").into())
    }

    /// The first keys that exist and were put after this revision.
    pub(super) async fn keys_put_after(&self, revision: i64) -> Result<Vec<Bytes>, Stop> {
        let request = RangeRequest {
            key: LOWEST_KEY,
            range_end: LOWEST_KEY,
            limit: IMPORT_LISTED_MAX as i64,
            keys_only: true,
            min_mod_revision: revision + 1,
            ..Default::default()
        };
        let RangeResponse { kvs, .. } = self.call("read the source", "KV/Range", &request).await?;
        Ok(kvs.into_iter().map(|kv| kv.key).collect())
    }

    pub(super) async fn lease_ids(&self) -> Result<Vec<LeaseId>, Stop> {
        let LeaseLeasesResponse { leases, .. } = self
            .call("list the source's leases", "Lease/LeaseLeases", &LeaseLeasesRequest {})
            .await?;
        Ok(leases.iter().map(|lease| LeaseId(lease.id)).collect())
    }

    /// The granted TTL of each lease and what is left of it. They are 0 and -1 if it does not exist.
    pub(super) async fn lease_times(
        &self,
        ids: &[LeaseId],
    ) -> Result<Vec<(LeaseId, u64, i64)>, Stop> {
        all(ids.iter().map(async |&id| {
            let request = LeaseTimeToLiveRequest { id: id.0, keys: false };
            let LeaseTimeToLiveResponse { granted_ttl, ttl, .. } =
                self.call("read the source's leases", "Lease/LeaseTimeToLive", &request).await?;
            Ok((id, granted_ttl.max(0).unsigned_abs(), ttl))
        }))
        .await
    }
}

fn in_range<A>(response: Result<A, CallError>, doing: &str) -> Result<Option<A>, Stop> {
    match response {
        Err(CallError { code: Some(Code::OutOfRange), .. }) => Ok(None),
        response => response.map(Some).map_err(|error| error.describe(doing)),
    }
}

fn stored(permission: Permission) -> StoredPermission {
    let access = match permission.perm_type {
        PermissionType::READ => Some(Access::Read),
        PermissionType::WRITE => Some(Access::Write),
        PermissionType::READWRITE => Some(Access::ReadWrite),
        _ => None,
    };
    StoredPermission { access, key: permission.key, end: permission.range_end }
}
