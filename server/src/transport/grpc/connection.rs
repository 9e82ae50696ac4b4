//! A connection to one member, and how it is made.

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use h2::client::{Builder, SendRequest};
use quorra_net::grpc::{CONTENT_TYPE, Code, Status};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::Call;
use super::activity::{Activity, Received};
use super::keepalive;
use crate::transport::client::ClientError;
use crate::transport::dns::AsyncResolver;
use crate::transport::tls::{self, ClientTls, ClientTlsOptions};
use crate::transport::urls::{Scheme, Url};

/// The HTTP/2 flow-control windows, per stream and per connection.
pub(super) const STREAM_WINDOW_BYTES: u32 = 1 << 20;
pub(super) const CONNECTION_WINDOW_BYTES: u32 = 4 << 20;

/// How connections are made, and when one counts as dead.
#[derive(Clone, Debug)]
pub struct Dialer {
    /// The CAs and client certificate for TLS URLs. `None` means the system's CAs and no certificate.
    pub tls: Option<ClientTls>,
    /// The longest that connecting may take.
    pub timeout: Duration,
    /// The interval between keepalive pings while calls are open.
    pub keepalive_time: Duration,
    /// How long to wait for a ping's acknowledgment before closing the connection. The wait is repeated as
    /// long as other data arrives.
    pub keepalive_timeout: Duration,
    /// The maximum size of a response message.
    pub message_bytes_max: usize,
}

/// An open connection.
#[derive(Clone, Debug)]
pub struct Connection {
    requests: SendRequest<Bytes>,
    /// Where the calls go: scheme and authority.
    origin: String,
    message_bytes_max: usize,
    /// Each open call holds a strong reference, so the keepalive task can tell whether there are any.
    calls: Weak<Activity>,
    /// The dialer's TLS configuration when this connection was opened, to detect later changes of its files.
    tls: Option<Arc<rustls::ClientConfig>>,
}

// These traits are part of the released API. `tls` lacks them, but it is only compared by address.
impl std::panic::UnwindSafe for Connection {}
impl std::panic::RefUnwindSafe for Connection {}

impl Connection {
    /// Connects to where a URL points.
    ///
    /// # Errors
    /// If the connection or the TLS handshake fails or times out.
    pub async fn open(url: &Url, dialer: &Dialer) -> Result<Self, ClientError> {
        Self::open_probing(url, dialer, false).await
    }

    /// Like `open`. With `probes`, the server must also answer an HTTP/2 ping, because the kernel accepts
    /// connections even for a process that hangs.
    pub(super) async fn open_probing(
        url: &Url,
        dialer: &Dialer,
        probes: bool,
    ) -> Result<Self, ClientError> {
        let tls = dialer.tls.as_ref().map(ClientTls::current);
        let dialed = match timeout(dialer.timeout, Self::dial(url, dialer, probes)).await {
            Ok(dialed) => dialed.map(|connection| Self { tls, ..connection }),
            Err(_) => Err(io::Error::new(io::ErrorKind::TimedOut, "timed out")),
        };
        dialed.map_err(|error| ClientError::Dial(url.address.clone(), error))
    }

    /// Whether the TLS files have changed since `dialer` opened it.
    pub(super) fn has_outdated_tls(&self, dialer: &Dialer) -> bool {
        let both = self.tls.as_ref().zip(dialer.tls.as_ref());
        both.is_some_and(|(used, files)| !Arc::ptr_eq(used, &files.current()))
    }

    pub(super) fn received(&self) -> Received {
        self.calls.upgrade().map(|activity| activity.received()).unwrap_or_default()
    }

    async fn dial(url: &Url, dialer: &Dialer, probes: bool) -> io::Result<Self> {
        match url.scheme {
            Scheme::Http | Scheme::Https => {
                let port = url.checked_port().map_err(io::Error::other)?;
                let addresses = AsyncResolver::addresses(url.host(), port).await?;
                let stream = TcpStream::connect(&*addresses).await?;
                stream.set_nodelay(true)?;
                Self::secure(stream, url, dialer, probes).await
            }
            Scheme::Unix | Scheme::Unixs => {
                Self::secure(UnixStream::connect(&url.address).await?, url, dialer, probes).await
            }
        }
    }

    async fn secure<S>(stream: S, url: &Url, dialer: &Dialer, probes: bool) -> io::Result<Self>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let host = match url.scheme {
            Scheme::Http | Scheme::Unix => {
                return Self::shake_hands(stream, url, dialer, probes).await;
            }
            Scheme::Https => url.host(),
            // A socket path is not a host name, and the server is local.
            Scheme::Unixs => "localhost",
        };
        let (config, name) = match &dialer.tls {
            Some(tls) => tls.for_http2(host)?,
            None => ClientTls::new(ClientTlsOptions::default())
                .map_err(io::Error::other)?
                .for_http2(host)?,
        };
        let connected = TlsConnector::from(config).connect(name, stream).await;
        Self::shake_hands(connected.map_err(tls::readable)?, url, dialer, probes).await
    }

    async fn shake_hands<S>(stream: S, url: &Url, dialer: &Dialer, probes: bool) -> io::Result<Self>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let mut builder = Builder::new();
        builder
            .enable_push(false)
            .initial_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES);
        let open = Arc::new(Activity::default());
        let shaken = builder.handshake::<_, Bytes>(open.count(stream)).await;
        let (requests, mut connection) = shaken.map_err(io::Error::other)?;
        let mut pings = connection.ping_pong().expect("nobody has taken it before");
        if probes {
            let answered = tokio::select! {
                biased;
                ended = &mut connection => ended.map(|()| false),
                pong = pings.ping(h2::Ping::opaque()) => pong.map(|_| true),
            };
            if !answered.map_err(io_error)? {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        let calls = Arc::downgrade(&open);
        let (interval, limit) = (dialer.keepalive_time, dialer.keepalive_timeout);
        tokio::spawn(async move {
            // When either future ends, the connection is dropped, which fails its open calls.
            tokio::select! {
                _ = connection => {}
                () = keepalive::until_dead(pings, open, interval, limit) => {}
            }
        });
        let (scheme, authority) = match url.scheme {
            Scheme::Http => ("http", url.address.as_str()),
            Scheme::Https => ("https", url.address.as_str()),
            Scheme::Unix => ("http", "localhost"),
            Scheme::Unixs => ("https", "localhost"),
        };
        let origin = format!("{scheme}://{authority}");
        Ok(Self { requests, origin, message_bytes_max: dialer.message_bytes_max, calls, tls: None })
    }

    /// Starts a call of a method such as `etcdserverpb.KV/Range`, with this metadata.
    ///
    /// # Errors
    /// The connection is over; nothing was sent.
    pub async fn call(
        &self,
        method: &str,
        metadata: &[(&'static str, String)],
    ) -> Result<Call, Status> {
        let lost = |error: h2::Error| {
            Status::new(Code::Unavailable, format!("transport is closing: {error}"))
        };
        let mut requests = self.requests.clone().ready().await.map_err(lost)?;
        let mut request = http::Request::post(format!("{}/{method}", self.origin))
            .header("content-type", CONTENT_TYPE)
            .header("te", "trailers")
            .header("user-agent", concat!("quorra/", env!("CARGO_PKG_VERSION")));
        for (name, value) in metadata {
            request = request.header(*name, value);
        }
        let request = request.body(()).map_err(|error| {
            Status::new(Code::Internal, format!("cannot encode the request: {error}"))
        })?;
        let (answer, out) = requests.send_request(request, false).map_err(lost)?;
        Ok(Call::new(answer, out, self.message_bytes_max, self.calls.upgrade().unwrap_or_default()))
    }
}

/// Converts an HTTP/2 error, keeping its `io::ErrorKind`, by which callers recognize a TLS failure.
fn io_error(error: h2::Error) -> io::Error {
    io::Error::new(error.get_io().map_or(io::ErrorKind::Other, io::Error::kind), error)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

    use super::super::{Endpoint, wait};
    use super::*;

    const DATA: u8 = 0;
    const HEADERS: u8 = 1;
    const SETTINGS: u8 = 4;
    const END_HEADERS: u8 = 4;
    const MESSAGES: usize = 300;

    async fn send_frame(to: &mut DuplexStream, kind: u8, flags: u8, stream: u8, payload: &[u8]) {
        let length = u8::try_from(payload.len()).expect("the payload is short");
        let frame = [&[0, 0, length, kind, flags, 0, 0, 0, stream], payload].concat();
        to.write_all(&frame).await.expect("the client keeps the connection open");
    }

    /// Responds to one call with empty messages, and then stays silent. It never acknowledges a ping.
    async fn serve_slowly(mut client: DuplexStream) {
        send_frame(&mut client, SETTINGS, 0, 0, &[]).await;
        client.read_exact(&mut [0; 24]).await.expect("the client sends its preface");
        let mut head = [0; 9];
        while head[3] != HEADERS {
            client.read_exact(&mut head).await.expect("the client sends a frame");
            client.read_exact(&mut vec![0; head[2].into()]).await.expect("the frame is complete");
        }
        // The status 200 and the content type, encoded with HPACK.
        let fields = b"\x88\x0f\x10\x10application/grpc";
        send_frame(&mut client, HEADERS, END_HEADERS, 1, fields).await;
        for _ in 0..MESSAGES {
            send_frame(&mut client, DATA, 0, 1, &[0; 5]).await;
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        client.read_to_end(&mut Vec::new()).await.expect("the client closes the connection");
    }

    #[test]
    fn an_unacknowledged_ping_closes_the_connection_only_once_data_stops_arriving() {
        let dialer = Dialer {
            tls: None,
            timeout: Duration::MAX,
            keepalive_time: Duration::from_millis(10),
            keepalive_timeout: Duration::from_millis(500),
            message_bytes_max: 1,
        };
        let url = Endpoint::parse("127.0.0.1:2379", "http").expect("it is valid").url;
        let (near, far) = tokio::io::duplex(1 << 16);
        let client = async {
            let connection = Connection::shake_hands(near, &url, &dialer, false).await;
            let connection = connection.expect("the server accepts it");
            let mut call = connection.call("any/Download", &[]).await.expect("it is open");
            // Data also counts while no call reads it.
            while connection.received().all_bytes < 10 * MESSAGES as u64 {
                assert_ne!(connection.calls.strong_count(), 1, "the keepalive task has ended");
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            for _ in 0..MESSAGES {
                assert_eq!(call.next::<()>().await.expect("it stays open"), Some(()));
            }
            assert_eq!(call.next::<()>().await.expect_err("it is closed").code, Code::Unavailable);
        };
        wait(async { tokio::join!(client, serve_slowly(far)) });
    }
}
