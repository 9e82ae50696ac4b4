//! gRPC clients that each keep one request in flight.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use quorra::transport::grpc::{Connection, Dialer, Endpoint};
use quorra::transport::tls::{ClientTls, ClientTlsOptions};
use quorra_net::grpc::Status;
use quorra_net::proto::{
    Compare, CompareTarget, LeaseGrantRequest, LeaseGrantResponse, PutRequest, PutResponse,
    RangeRequest, RangeResponse, RequestOp, RequestOpKind, ResponseOpKind, TxnRequest, TxnResponse,
};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::Failure;
use crate::watchers::{Watchers, Watching};

/// A prime. Steps of this length visit all keys in a scattered order.
const STRIDE: usize = 2_654_435_761;
const KEYS_PER_FILL: usize = 100;
/// In the Kubernetes load, one in this many requests is a list. The next two constants give the same ratio
/// for writes with a lease and for stale updates.
const LIST_EVERY: usize = 5_000;
const LEASED_EVERY: usize = 10;
const STALE_EVERY: usize = 20;
const WRITES_PER_LEASE: usize = 1_000;
const KEYS_PER_PAGE: i64 = 500;
/// `Compare.CompareTarget.MOD`
const MOD_REVISION: i32 = 2;
/// `Compare.CompareResult.GREATER`
const GREATER: i32 = 1;
pub(crate) const PATIENCE: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Deserialize, PartialEq)]
#[serde(rename_all = "snake_case")]
enum Operation {
    Put,
    /// A linearizable read of a key that exists.
    Get,
    /// Kubernetes' write: put if `mod_revision` is unchanged, or else read. The store must start empty.
    Update,
    /// Updates, of which some conflict or have a lease, and paged lists. The store must start empty.
    Kubernetes,
    /// Puts of up to `value_bytes`, of mixed sizes. Half of them go to an eighth of the keys.
    Skewed,
    /// Reads all keys.
    List,
    /// Compares the `mod_revision` of all keys, and puts one.
    Compare,
    /// Creates all keys in ascending order, in transactions.
    Fill,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Load {
    endpoints: Vec<String>,
    /// A directory with `ca.crt`, `member.crt` and `member.key`.
    certificates: Option<PathBuf>,
    operation: Operation,
    connections: usize,
    clients: usize,
    keys: usize,
    value_bytes: usize,
    /// The load ends at the first of these two limits.
    seconds: Option<f64>,
    requests: Option<usize>,
    /// Requests per second. The default is as many as the servers take.
    rate: Option<f64>,
    #[serde(default)]
    watchers: Watchers,
}

/// What the clients share.
struct Run {
    load: Load,
    value: Bytes,
    start: Instant,
    next_request: AtomicUsize,
    /// The events that the watchers have to receive.
    events: AtomicUsize,
    /// Each key's `mod_revision`, for updates.
    revisions: Vec<AtomicI64>,
    /// The newest lease, or zero.
    lease: AtomicI64,
    conflicts: AtomicUsize,
}

/// A key of 32 bytes.
pub(crate) fn key(number: usize) -> Bytes {
    format!("bench/{number:026}").into()
}

pub(crate) fn failure(status: Status) -> Failure {
    format!("{status:?}").into()
}

impl Load {
    pub(crate) async fn run(mut self) -> Result<Value, Failure> {
        if self.operation == Operation::Fill {
            self.requests = Some(self.keys.div_ceil(KEYS_PER_FILL));
        }
        let connections = self.connect().await?;
        let watching = self.watchers.create(&connections, self.keys).await?;
        let mut value = vec![0; self.value_bytes];
        getrandom::fill(&mut value).map_err(|error| error.to_string())?;
        let updates = matches!(self.operation, Operation::Update | Operation::Kubernetes);
        let updated_keys = if updates { self.keys } else { 0 };
        let run = Arc::new(Run {
            load: self,
            value: value.into(),
            revisions: (0..updated_keys).map(|_| AtomicI64::new(0)).collect(),
            next_request: AtomicUsize::new(0),
            events: AtomicUsize::new(0),
            lease: AtomicI64::new(0),
            conflicts: AtomicUsize::new(0),
            start: Instant::now(),
        });
        println!("ready");
        let clients = connections.iter().cycle().take(run.load.clients).enumerate();
        let mut clients = JoinSet::from_iter(clients.map(|(client, connection)| {
            Arc::clone(&run).send(client, connection.clone(), watching.clone())
        }));
        let mut latencies = Vec::new();
        while let Some(result) = clients.join_next().await {
            latencies.extend(result??);
        }
        watching.wait_for(run.events.load(Relaxed)).await?;
        let (seconds, count) = (run.start.elapsed().as_secs_f64(), latencies.len());
        latencies.sort_unstable();
        let last = count.checked_sub(1).ok_or("no request was sent")?;
        let milliseconds = |percent: usize| latencies[last * percent / 100].as_secs_f64() * 1e3;
        Ok(json!({ "requests": count, "seconds": seconds, "rate": count as f64 / seconds,
                   "p99": milliseconds(99), "worst": milliseconds(100),
                   "conflicts": run.conflicts.load(Relaxed) }))
    }

    async fn connect(&self) -> Result<Vec<Connection>, Failure> {
        let options = self.certificates.as_ref().map(|directory| ClientTlsOptions {
            trusted_ca_file: Some(directory.join("ca.crt")),
            cert_file: Some(directory.join("member.crt")),
            key_file: Some(directory.join("member.key")),
            ..ClientTlsOptions::default()
        });
        let dialer = Dialer {
            tls: options.map(ClientTls::new).transpose()?,
            timeout: PATIENCE,
            keepalive_time: PATIENCE,
            keepalive_timeout: PATIENCE,
            message_bytes_max: i32::MAX as usize,
        };
        let mut connections = Vec::new();
        for endpoint in self.endpoints.iter().cycle().take(self.connections) {
            let opened = Connection::open(&Endpoint::parse(endpoint, "http")?.url, &dialer).await;
            let connection = opened.map_err(|error| error.to_string())?;
            // Send one request before measuring. Its response shows that the server has set up the
            // connection.
            let first = RangeRequest { serializable: true, ..range(0) };
            call::<RangeResponse>(&connection, "etcdserverpb.KV/Range", &first).await?;
            connections.push(connection);
        }
        Ok(connections)
    }
}

impl Run {
    /// Runs one client, and returns the latency of each of its requests.
    async fn send(
        self: Arc<Self>,
        client: usize,
        connection: Connection,
        mut watching: Watching,
    ) -> Result<Vec<Duration>, Failure> {
        let Load { clients, keys, seconds, requests, rate, .. } = self.load;
        let mut latencies = Vec::new();
        loop {
            let request = self.next_request.fetch_add(1, Relaxed);
            let is_late = seconds.is_some_and(|limit| self.start.elapsed().as_secs_f64() > limit);
            if (is_late && request > 0) || requests.is_some_and(|limit| request >= limit) {
                return Ok(latencies);
            }
            if let Some(rate) = rate {
                sleep_until(self.start + Duration::from_secs_f64(request as f64 / rate)).await;
            }
            if self.load.watchers.all_keys > 0 {
                watching.keep_up(self.events.load(Relaxed)).await?;
            }
            let (sent, scattered) = (Instant::now(), request * STRIDE);
            match self.load.operation {
                Operation::Put => {
                    let put = self.put(scattered % keys);
                    call::<PutResponse>(&connection, "etcdserverpb.KV/Put", &put).await?;
                }
                Operation::Get => {
                    let range = range(scattered % keys);
                    let response: RangeResponse =
                        call(&connection, "etcdserverpb.KV/Range", &range).await?;
                    response.kvs.first().ok_or("a key is missing")?;
                }
                Operation::Update => {
                    // Each key belongs to one client, so updates never conflict.
                    let own = scattered % (keys / clients) * clients + client;
                    let revision = self.revisions[own].load(Relaxed);
                    if self.update(&connection, own, self.put(own), revision).await? > 0 {
                        return Err("an update found another mod_revision".into());
                    }
                }
                Operation::Kubernetes => self.kubernetes(&connection, request).await?,
                Operation::Skewed => {
                    let rank = (fraction(request, 0).powi(3) * keys as f64) as usize;
                    let mut put = self.put(rank * STRIDE % keys);
                    // Sizes are log-uniform, between 1/256 of the largest size and the largest.
                    let part = 256_f64.powf(-fraction(request, 1));
                    put.value.truncate((self.value.len() as f64 * part) as usize);
                    call::<PutResponse>(&connection, "etcdserverpb.KV/Put", &put).await?;
                }
                Operation::List => {
                    let list = RangeRequest { range_end: key(keys), ..range(0) };
                    call::<()>(&connection, "etcdserverpb.KV/Range", &list).await?;
                }
                Operation::Compare => {
                    let all = Compare {
                        key: key(0),
                        range_end: key(keys),
                        target: MOD_REVISION,
                        result: GREATER,
                        target_union: Some(CompareTarget::ModRevision(0)),
                    };
                    let success = vec![operation(RequestOpKind::Put(self.put(0)))];
                    let txn = TxnRequest { compare: vec![all], success, failure: Vec::new() };
                    call::<TxnResponse>(&connection, "etcdserverpb.KV/Txn", &txn).await?;
                }
                Operation::Fill => {
                    let numbers = (request * KEYS_PER_FILL..keys).take(KEYS_PER_FILL);
                    let puts = numbers.map(|it| operation(RequestOpKind::Put(self.put(it))));
                    let txn = TxnRequest { success: puts.collect(), ..TxnRequest::default() };
                    call::<TxnResponse>(&connection, "etcdserverpb.KV/Txn", &txn).await?;
                }
            }
            latencies.push(sent.elapsed());
        }
    }

    /// Builds a put, and counts the events that it will cause.
    fn put(&self, number: usize) -> PutRequest {
        self.events.fetch_add(self.load.watchers.of_key(number, self.load.keys), Relaxed);
        PutRequest { key: key(number), value: self.value.clone(), ..PutRequest::default() }
    }

    async fn kubernetes(&self, connection: &Connection, request: usize) -> Result<(), Failure> {
        if request % LIST_EVERY == 1 {
            return self.list_pages(connection).await;
        }
        if request.is_multiple_of(LEASED_EVERY * WRITES_PER_LEASE) {
            let grant = LeaseGrantRequest { ttl: 3_600, id: 0 };
            let granted: LeaseGrantResponse =
                call(connection, "etcdserverpb.Lease/LeaseGrant", &grant).await?;
            self.lease.store(granted.id, Relaxed);
        }
        let number = request * STRIDE % self.load.keys;
        let lease = if request.is_multiple_of(LEASED_EVERY) { self.lease.load(Relaxed) } else { 0 };
        // A stale update imitates an API server whose cache lags.
        let is_stale = request % STALE_EVERY == 2;
        let revision = self.revisions[number].load(Relaxed) - i64::from(is_stale);
        let put = PutRequest { lease, ..self.put(number) };
        self.conflicts.fetch_add(self.update(connection, number, put, revision).await?, Relaxed);
        Ok(())
    }

    /// Reads all keys at the revision of the first page, or at a newer one once that is compacted.
    async fn list_pages(&self, connection: &Connection) -> Result<(), Failure> {
        let mut list =
            RangeRequest { range_end: key(self.load.keys), limit: KEYS_PER_PAGE, ..range(0) };
        loop {
            let page: RangeResponse = match call(connection, "etcdserverpb.KV/Range", &list).await {
                Err(error) if list.revision > 0 && error.to_string().contains("compacted") => {
                    list.revision = 0;
                    continue;
                }
                page => page?,
            };
            let Some(last) = page.kvs.last().filter(|_| page.more) else { return Ok(()) };
            list.key = [&last.key[..], b"\0"].concat().into();
            if list.revision == 0 {
                list.revision = page.header.ok_or("a page has no header")?.revision;
            }
        }
    }

    /// Retries with the revision that a conflict returns. Returns the number of conflicts.
    async fn update(
        &self,
        connection: &Connection,
        number: usize,
        put: PutRequest,
        mut revision: i64,
    ) -> Result<usize, Failure> {
        let mut txn = TxnRequest {
            compare: vec![Compare { key: key(number), target: MOD_REVISION, ..Compare::default() }],
            success: vec![operation(RequestOpKind::Put(put))],
            failure: vec![operation(RequestOpKind::Range(range(number)))],
        };
        for conflicts in 0..=self.load.clients {
            txn.compare[0].target_union = Some(CompareTarget::ModRevision(revision));
            let mut response: TxnResponse = call(connection, "etcdserverpb.KV/Txn", &txn).await?;
            if let Some(header) = response.header.filter(|_| response.succeeded) {
                self.revisions[number].fetch_max(header.revision, Relaxed);
                return Ok(conflicts);
            }
            let Some(ResponseOpKind::Range(found)) =
                response.responses.pop().and_then(|it| it.response)
            else {
                return Err("a conflict did not return the key".into());
            };
            revision = found.kvs.first().map_or(0, |it| it.mod_revision);
        }
        Err("an update conflicts every time".into())
    }
}

/// A number from 0 to 1 that looks random, and is the same in every run.
fn fraction(request: usize, purpose: u8) -> f64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one((request, purpose)) as f64
        / u64::MAX as f64
}

fn range(number: usize) -> RangeRequest {
    RangeRequest { key: key(number), ..RangeRequest::default() }
}

fn operation(request: RequestOpKind) -> RequestOp {
    RequestOp { request: Some(request) }
}

async fn call<Response: Message + Default>(
    connection: &Connection,
    method: &str,
    request: &impl Message,
) -> Result<Response, Failure> {
    let mut call = connection.call(method, &[]).await.map_err(failure)?;
    call.send(request, true).map_err(failure)?;
    call.only().await.map_err(failure)
}
