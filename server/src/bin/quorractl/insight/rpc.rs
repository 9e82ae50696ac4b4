//! Sends gateway-style requests over gRPC, where a certificate's common name authenticates the user.
//!
//! Callers still use the gateway's JSON, which `-w json` prints. The message declarations convert it to and
//! from protobuf.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::BytesMut;
use quorra::transport::grpc::{Connection, Dialer};
use quorra::transport::tls::ClientTls;
use quorra_net::grpc::{Code, Status};
use quorra_net::json;
use quorra_net::proto::admin::{
    ImportRequest, ImportResponse, LimitDeleteRequest, LimitListRequest, LimitSetRequest,
    LimitsResponse,
};
use quorra_net::proto::insight::*;
use quorra_net::proto::{self, Declared};
use serde_json::Value;
use tokio::time::timeout;

use super::source::{CONNECT_TIME, Miss};
use crate::connect;
use crate::endpoints::Endpoint;
use crate::v3::wait;

const KEEPALIVE_TIME: Duration = Duration::from_secs(10);

/// A client of gRPC.
pub(super) struct Rpc {
    dialer: Dialer,
    metadata: Vec<(&'static str, String)>,
    /// The connections for reuse, by endpoint. One is kept only if its last call has succeeded.
    connections: BTreeMap<String, Connection>,
}

impl Rpc {
    pub(super) fn new(tls: Option<ClientTls>) -> Self {
        let dialer = Dialer {
            tls,
            timeout: CONNECT_TIME,
            keepalive_time: KEEPALIVE_TIME,
            keepalive_timeout: KEEPALIVE_TIME,
            message_bytes_max: i32::MAX as usize,
        };
        Self { dialer, metadata: Vec::new(), connections: BTreeMap::new() }
    }

    /// A new client with the same certificates and login, and no connections yet.
    pub(super) fn unconnected(&self) -> Self {
        Self { metadata: self.metadata.clone(), ..Self::new(self.dialer.tls.clone()) }
    }

    pub(super) fn authorize(&mut self, authorization: String) {
        self.metadata = vec![("authorization", authorization)];
    }

    /// Calls the method that the gateway has at this path below `/v3/`.
    pub(super) fn call(
        &mut self,
        endpoint: &Endpoint,
        path: &str,
        body: &str,
        time: Duration,
    ) -> Result<Value, Miss> {
        macro_rules! call {
            ($method:literal, $request:ty, $response:ty) => {
                wait(self.exchange::<$request, $response>(endpoint, $method, body, time))
            };
        }
        match path {
            "quorra/children" => {
                call!("quorra.Insight/Children", ChildrenRequest, ChildrenResponse)
            }
            "quorra/find" => call!("quorra.Insight/Find", FindRequest, FindResponse),
            "quorra/history" => call!("quorra.Insight/History", HistoryRequest, HistoryResponse),
            "quorra/changes" => call!("quorra.Insight/Changes", ChangesRequest, ChangesResponse),
            "quorra/times" => call!("quorra.Insight/Times", TimesRequest, TimesResponse),
            "quorra/overview" => {
                call!("quorra.Insight/Overview", OverviewRequest, OverviewResponse)
            }
            "quorra/findings" => {
                call!("quorra.Insight/Findings", FindingsRequest, FindingsResponse)
            }
            "quorra/series" => call!("quorra.Insight/Series", SeriesRequest, SeriesResponse),
            "quorra/timeline" => {
                call!("quorra.Insight/Timeline", TimelineRequest, TimelineResponse)
            }
            "quorra/top" => call!("quorra.Insight/Top", TopRequest, TopResponse),
            "quorra/import" => call!("quorra.Admin/Import", ImportRequest, ImportResponse),
            "quorra/limit/set" => call!("quorra.Admin/LimitSet", LimitSetRequest, LimitsResponse),
            "quorra/limit/delete" => {
                call!("quorra.Admin/LimitDelete", LimitDeleteRequest, LimitsResponse)
            }
            "quorra/limit/list" => {
                call!("quorra.Admin/LimitList", LimitListRequest, LimitsResponse)
            }
            "kv/range" => call!("etcdserverpb.KV/Range", proto::RangeRequest, proto::RangeResponse),
            "kv/txn" => call!("etcdserverpb.KV/Txn", proto::TxnRequest, proto::TxnResponse),
            "cluster/member/list" => call!(
                "etcdserverpb.Cluster/MemberList",
                proto::MemberListRequest,
                proto::MemberListResponse
            ),
            "auth/authenticate" => call!(
                "etcdserverpb.Auth/Authenticate",
                proto::AuthenticateRequest,
                proto::AuthenticateResponse
            ),
            _ => Err(Miss::Unserved),
        }
    }

    async fn exchange<Q: Declared + Default, R: Declared + Default>(
        &mut self,
        endpoint: &Endpoint,
        method: &str,
        body: &str,
        time: Duration,
    ) -> Result<Value, Miss> {
        let request: Q = json::read(body.as_bytes())
            .map_err(|reason| Miss::Refused(Status::new(Code::InvalidArgument, reason)))?;
        let connection = match self.connections.remove(&endpoint.text) {
            Some(kept) => kept,
            None => Connection::open(&endpoint.url, &self.dialer)
                .await
                .map_err(|error| Miss::Unreached(connect::describe(&error)))?,
        };
        let asking = async {
            let mut call = connection.call(method, &self.metadata).await?;
            // If sending fails, reading the response returns a more precise error.
            let _over = call.send(&request, true);
            call.only::<R>().await
        };
        let answer = timeout(time, asking).await.map_err(|_| Miss::Silent("timed out".into()))?;
        let mut text = BytesMut::new();
        json::put(&mut text, &answer.map_err(miss)?);
        self.connections.insert(endpoint.text.clone(), connection);
        Ok(serde_json::from_slice(&text).expect("it was written as JSON"))
    }
}

fn miss(Status { code, message }: Status) -> Miss {
    match code {
        _ if message.starts_with("etcdserver: ") => Miss::Refused(Status { code, message }),
        Code::Unimplemented => Miss::Unserved,
        // The listener serves only HTTP, and no gRPC.
        Code::Unknown if message.ends_with("404 Not Found") => Miss::Unserved,
        Code::Unavailable | Code::Canceled => Miss::Broken(message.into()),
        _ => Miss::Refused(Status { code, message }),
    }
}
