//! gRPC clients that each keep one request in flight.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use quorra::grpc::{Connection, Dialer, Endpoint};
use quorra::tls::{ClientTls, ClientTlsOptions};
use quorra_net::grpc::Status;
use quorra_net::proto::{
    Compare, CompareTarget, PutRequest, PutResponse, RangeRequest, RangeResponse, RequestOp,
    RequestOpKind, TxnRequest, TxnResponse,
};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::Failure;
use crate::watchers::Watchers;

/// A prime. Steps of this length visit all keys in a scattered order.
const STRIDE: usize = 2_654_435_761;
const KEYS_PER_FILL: usize = 100;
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
        let updated_keys = if self.operation == Operation::Update { self.keys } else { 0 };
        let run = Arc::new(Run {
            load: self,
            value: value.into(),
            revisions: (0..updated_keys).map(|_| AtomicI64::new(0)).collect(),
            next_request: AtomicUsize::new(0),
            events: AtomicUsize::new(0),
            start: Instant::now(),
        });
        println!("ready");
        let clients = connections.iter().cycle().take(run.load.clients).enumerate();
        let mut clients = JoinSet::from_iter(
            clients.map(|(client, connection)| Arc::clone(&run).send(client, connection.clone())),
        );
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
                   "p99": milliseconds(99), "worst": milliseconds(100) }))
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
            // The response shows that the server has finished its part of the set-up.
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
                    self.update(&connection, own).await?;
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

    async fn update(&self, connection: &Connection, number: usize) -> Result<(), Failure> {
        let revision = &self.revisions[number];
        let txn = TxnRequest {
            compare: vec![Compare {
                key: key(number),
                target: MOD_REVISION,
                target_union: Some(CompareTarget::ModRevision(revision.load(Relaxed))),
                ..Compare::default()
            }],
            success: vec![operation(RequestOpKind::Put(self.put(number)))],
            failure: vec![operation(RequestOpKind::Range(range(number)))],
        };
        let response: TxnResponse = call(connection, "etcdserverpb.KV/Txn", &txn).await?;
        let header = response.header.filter(|_| response.succeeded);
        revision.store(header.ok_or("an update found another mod_revision")?.revision, Relaxed);
        Ok(())
    }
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
