//! The [`Environment`] (network, clock and log) in which the bootstrap and membership procedures run in
//! production.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::thread;
use std::time::{Duration, Instant};

use prost::Message;
use quorra_net::procedures::{self, CallError, Cluster, Environment, HttpAnswer, Level};

use crate::transport::client::{self, HttpResponse, Request};
use crate::transport::grpc::{self, Endpoint, Failover, Settings};
use crate::transport::tls::ClientTls;
use crate::transport::urls::Url;

/// Real sockets and the system's clock. Its futures need a tokio runtime.
pub struct Sockets {
    /// Has the settings and the credentials for client ports.
    client: Failover,
    /// Cached clients, by URL and by whether the endpoint is trusted with the credentials.
    clients: RefCell<BTreeMap<(String, bool), Failover>>,
    source: Option<IpAddr>,
    peer_tls: Option<ClientTls>,
    began: Instant,
}

impl Sockets {
    /// For a procedure that an operator runs with this client.
    #[must_use]
    pub fn of_client(client: &Failover) -> Self {
        Self::new(client.clone(), None, client.settings().dialer.tls.clone())
    }

    /// `client` is used for client ports. Connections to peer ports use the local address `source`, and
    /// `peer_tls`.
    pub(crate) fn new(
        client: Failover,
        source: Option<IpAddr>,
        peer_tls: Option<ClientTls>,
    ) -> Self {
        Self { client, clients: RefCell::default(), source, peer_tls, began: Instant::now() }
    }

    /// The cluster behind the client's endpoints.
    #[must_use]
    pub fn cluster(&self) -> Cluster<'_, Self> {
        let given = self.client.endpoints.iter().map(|it| procedures::Endpoint::given(it.full()));
        Cluster::new(self, given.collect()).waiting(self.client.command_timeout())
    }

    fn client_at(&self, endpoint: &procedures::Endpoint) -> Result<Failover, String> {
        let parsed = Endpoint::parse(&endpoint.url, "http")?;
        let connect = || match endpoint.is_trusted {
            true => self.client.at(&parsed),
            false => {
                let settings = Settings { user: None, ..self.client.settings().clone() };
                Failover::new(vec![parsed.clone()], settings, None)
            }
        };
        let key = (endpoint.url.clone(), endpoint.is_trusted);
        Ok(self.clients.borrow_mut().entry(key).or_insert_with(connect).clone())
    }
}

/// Sends a request to each of these peer URLs, all at once. Each of the additional `headers` ends with CRLF.
pub(crate) fn ask_peers(
    urls: &[String],
    request: &Request<'_>,
    headers: &str,
    source: Option<IpAddr>,
    tls: Option<&ClientTls>,
    timeout: Duration,
) -> Vec<Result<HttpAnswer, String>> {
    let ask = |url: &str| {
        let answer =
            client::exchange_from(source, tls, &Url::parse(url)?, request, headers, timeout);
        let HttpResponse { status, headers, body } = answer.map_err(|error| error.to_string())?;
        Ok(HttpAnswer { status, headers, body })
    };
    thread::scope(|scope| {
        let threads: Vec<_> = urls.iter().map(|url| scope.spawn(move || ask(url))).collect();
        threads.into_iter().map(|thread| thread.join().expect("a request does not panic")).collect()
    })
}

impl Environment for Sockets {
    fn now(&self) -> Duration {
        self.began.elapsed()
    }

    async fn sleep(&self, time: Duration) {
        tokio::time::sleep(time).await;
    }

    /// Blocks the runtime, on which only this procedure runs.
    async fn ask_peers(
        &self,
        urls: &[String],
        method: &str,
        target: &str,
        timeout: Duration,
    ) -> Vec<Result<HttpAnswer, String>> {
        let request = Request { method, path: target, content_type: "", body: b"" };
        ask_peers(urls, &request, "", self.source, self.peer_tls.as_ref(), timeout)
    }

    async fn call<A: Message + Default>(
        &self,
        endpoint: &procedures::Endpoint,
        method: &str,
        request: &impl Message,
    ) -> Result<A, CallError> {
        let client = self.client_at(endpoint).map_err(CallError::Unreachable)?;
        let typed = |error| match error {
            grpc::CallError::Refused(status) => CallError::Refused(status),
            grpc::CallError::Distrust(reason) => CallError::Distrusted(reason),
            grpc::CallError::Deadline(reason) if !reason.is_empty() => {
                CallError::Unreachable(reason)
            }
            late => CallError::Unreachable(format!("{}: {late}", endpoint.url)),
        };
        let limit = client.command_timeout();
        let first = client.within(limit, client.ask_once(method, request)).await.map_err(typed);
        // The password is sent only if the server needs it.
        let has_password = client.settings().user.as_ref().is_some_and(|it| !it.1.is_empty());
        if !has_password || !first.as_ref().is_err_and(CallError::is_unauthorized) {
            return first;
        }
        client.within(limit, client.log_in()).await.map_err(typed)?;
        client.within(limit, client.ask_once(method, request)).await.map_err(typed)
    }

    fn log(&self, level: Level, text: &str) {
        match level {
            Level::Info => log::info!("{text}"),
            Level::Warning => log::warn!("{text}"),
        }
    }
}
