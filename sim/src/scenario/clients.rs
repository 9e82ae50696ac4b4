//! The requests of a scenario. Its client reaches every machine, whichever links are cut.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use quorra_net::proto::insight::{FindingsRequest, FindingsResponse};
use quorra_net::proto::{
    PutRequest, PutResponse, RangeRequest, RangeResponse, SnapshotRequest, SnapshotResponse,
};

use super::{Failure, Scenario};
use crate::fleet::SECOND;
use crate::fleet::calls::{Reply, grpc};
use crate::fleet::waiting::Waiting;
use crate::http::talk::Call;

/// How long the client waits. A member reports a timeout earlier.
const TIMEOUT: u64 = 10 * SECOND;
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// A request that was sent, for [`Scenario::receive`].
#[derive(Debug)]
pub struct Sent(Reply);

impl Scenario {
    /// Begins a unary gRPC call, such as `etcdserverpb.KV/Txn`. No time passes.
    pub fn send(&mut self, at: usize, method: &str, request: &impl Message) -> Sent {
        Sent(
            self.step(&format!("{method} at m{at}"))
                .call(at, &grpc(method, &request.encode_to_vec())),
        )
    }

    /// Waits up to ten seconds for the response.
    ///
    /// # Errors
    /// If the call fails or times out.
    #[track_caller]
    pub fn receive<A: Message + Default>(&mut self, sent: Sent) -> Result<A, Failure> {
        self.await_reply(sent.0)
            .message()
            .inspect_err(|failure| _ = self.step(&format!("it fails: {failure:?}")))
    }

    #[track_caller]
    fn await_reply(&mut self, reply: Reply) -> Reply {
        self.run(async |world| world.wait_until(TIMEOUT, |_| reply.is_ready()).await);
        reply
    }

    /// [`Self::send`] and [`Self::receive`].
    ///
    /// # Errors
    /// If the call fails or times out.
    #[track_caller]
    pub fn call<A: Message + Default>(
        &mut self,
        at: usize,
        method: &str,
        request: &impl Message,
    ) -> Result<A, Failure> {
        let sent = self.send(at, method, request);
        self.receive(sent)
    }

    /// The status of an HTTP `GET`, such as `/readyz`. None without a response.
    #[track_caller]
    pub fn http_status(&mut self, at: usize, path: &str) -> Option<u16> {
        self.http(at, "GET", path.into())
    }

    /// Sets a v2 key, which must succeed. Neither text is escaped.
    #[track_caller]
    pub fn set_v2(&mut self, at: usize, key: &str, value: &str) {
        let status = self.http(at, "PUT", format!("/v2/keys/{key}?value={value}"));
        assert!(matches!(status, Some(200 | 201)), "a v2 write at m{at} gets {status:?}");
    }

    #[track_caller]
    fn http(&mut self, at: usize, method: &'static str, target: String) -> Option<u16> {
        let call =
            Call { method, target, media: "text/plain", authorization: None, body: Bytes::new() };
        let reply = self.world.fleet.call(at, &call);
        self.await_reply(reply).take().ok().map(|it| it.status)
    }

    /// Writes once, and returns the revision.
    ///
    /// # Errors
    /// If the call fails or times out.
    #[track_caller]
    pub fn try_put(&mut self, at: usize, key: &str, value: &str) -> Result<i64, Failure> {
        let request = PutRequest {
            key: key.to_owned().into(),
            value: value.to_owned().into(),
            ..Default::default()
        };
        let response: PutResponse = self.call(at, "etcdserverpb.KV/Put", &request)?;
        Ok(response.header.unwrap_or_default().revision)
    }

    /// Writes until that succeeds, and returns the revision.
    #[track_caller]
    pub fn put(&mut self, at: usize, key: &str, value: &str) -> i64 {
        self.retry(&format!("m{at} accepts a write"), |it| it.try_put(at, key, value))
    }

    /// One linearizable read.
    ///
    /// # Errors
    /// If the call fails or times out.
    #[track_caller]
    pub fn get(&mut self, at: usize, key: &str) -> Result<Option<String>, Failure> {
        self.range(at, key, false)
    }

    #[track_caller]
    fn range(
        &mut self,
        at: usize,
        key: &str,
        serializable: bool,
    ) -> Result<Option<String>, Failure> {
        let request =
            RangeRequest { key: key.to_owned().into(), serializable, ..Default::default() };
        let response: RangeResponse = self.call(at, "etcdserverpb.KV/Range", &request)?;
        Ok(response.kvs.first().map(|it| String::from_utf8_lossy(&it.value).into()))
    }

    /// The first linearizable read that succeeds must return this value.
    #[track_caller]
    pub fn expect(&mut self, at: usize, key: &str, value: &str) {
        let found = self.retry(&format!("m{at} serves a read"), |it| it.get(at, key));
        assert_eq!(found.as_deref(), Some(value), "the key {key} at m{at}");
    }

    /// The machine must serve neither a serializable read nor a write, and must not be ready.
    #[track_caller]
    pub fn expect_unavailable(&mut self, at: usize) {
        assert!(self.range(at, "probe", true).is_err(), "m{at} serves a read");
        assert!(self.try_put(at, "probe", "").is_err(), "m{at} accepts a write");
        assert_ne!(self.http_status(at, "/readyz"), Some(200), "m{at} is ready");
    }

    /// The verdict and the findings that `quorractl doctor` gets from this machine.
    #[track_caller]
    pub fn doctor(&mut self, at: usize) -> FindingsResponse {
        self.retry("doctor gets a response", |it| {
            it.call(at, "quorra.Insight/Findings", &FindingsRequest {})
        })
    }

    /// `snapshot save`
    #[track_caller]
    pub fn save_snapshot(&mut self, at: usize) -> Bytes {
        let parts = self.retry("a snapshot is saved", |it| {
            let Sent(reply) = it.send(at, "etcdserverpb.Maintenance/Snapshot", &SnapshotRequest {});
            it.await_reply(reply).take()?.messages()
        });
        let blob =
            |part| SnapshotResponse::decode(part).expect("a member sends valid messages").blob;
        parts.into_iter().flat_map(blob).collect()
    }

    #[track_caller]
    fn retry<T>(&mut self, what: &str, attempt: impl Fn(&mut Self) -> Result<T, Failure>) -> T {
        let mut result = None;
        self.until(what, |it| {
            result = attempt(it).inspect_err(|_| it.wait(RETRY_PAUSE)).ok();
            result.is_some()
        });
        result.expect("it has succeeded")
    }
}
