//! A small blocking HTTP/1.1 client, over TCP, TLS and unix sockets: one request, one answer.
//!
//! It is used outside the event loop: by bootstrap, `quorractl` and tests. [`get`] and [`exchange`] use a
//! connection once, and a [`Client`] reuses connections. [`Limits`] sets the deadlines, and the response size
//! is limited.

mod incoming;
pub mod reason;
mod stream;

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Write};
use std::net::{IpAddr, TcpStream};
use std::time::{Duration, Instant};

use incoming::Incoming;
pub(crate) use stream::{Carrier, Socket, connect_tcp, shake_hands};
use stream::{Stream, is_quiet};

use crate::transport::tls::ClientTls;
use crate::transport::urls::{Scheme, Url};

/// A complete HTTP response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpResponse {
    /// The status code.
    pub status: u16,
    /// The fields in their order; names in lower case.
    pub headers: Vec<(String, String)>,
    /// The decoded body.
    pub body: Vec<u8>,
}

impl HttpResponse {
    /// The first field of that name (in lower case).
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(field, _)| field == name).map(|(_, value)| value.as_str())
    }

    /// The body as text.
    #[must_use]
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }
}

/// Why a request failed.
#[derive(Debug)]
pub enum ClientError {
    /// Connecting to this address failed.
    Dial(String, io::Error),
    /// A read or write failed. A timeout has the kind `TimedOut`.
    Io(io::Error),
    /// The response is not valid HTTP, or is too large.
    Malformed(&'static str),
}

impl fmt::Display for ClientError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Dial(address, error) => write!(f, "dial {address}: {error}"),
            Self::Io(error) => error.fmt(f),
            Self::Malformed(reason) => f.write_str(reason),
        }
    }
}

impl std::error::Error for ClientError {}

impl From<io::Error> for ClientError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

/// A request with a body; an empty content type sends none.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// `GET` and the like.
    pub method: &'a str,
    /// The path, including the query.
    pub path: &'a str,
    /// The body's content type.
    pub content_type: &'a str,
    /// The body, which may be empty.
    pub body: &'a [u8],
}

/// The deadlines of a request. `None` means no deadline.
#[derive(Clone, Copy, Debug, Default)]
pub struct Limits {
    /// The deadline for connecting and receiving the response headers.
    pub head: Option<Instant>,
    /// The deadline for receiving the complete response.
    pub whole: Option<Instant>,
}

impl Limits {
    /// Requires the complete response within `timeout` from now.
    #[must_use]
    pub fn within(timeout: Duration) -> Self {
        Self { head: None, whole: Some(Instant::now() + timeout) }
    }

    /// The deadline for the response headers: the earlier of `head` and `whole`.
    fn until_head(self) -> Option<Instant> {
        [self.head, self.whole].into_iter().flatten().min()
    }
}

/// Asks for a path and waits for the whole response.
pub fn get(url: &Url, path: &str, timeout: Duration) -> Result<HttpResponse, ClientError> {
    exchange(url, &Request { method: "GET", path, content_type: "", body: b"" }, timeout)
}

/// Sends a request on a new connection and reads the response. TLS uses the system's CAs.
pub fn exchange(
    url: &Url,
    request: &Request<'_>,
    timeout: Duration,
) -> Result<HttpResponse, ClientError> {
    exchange_by(None, url, request, timeout)
}

/// Like `exchange`, with the CAs and client certificate of `tls`. `None` means the system's CAs and no client
/// certificate.
pub fn exchange_by(
    tls: Option<&ClientTls>,
    url: &Url,
    request: &Request<'_>,
    timeout: Duration,
) -> Result<HttpResponse, ClientError> {
    exchange_from(None, tls, url, request, "", timeout)
}

/// Like `exchange_by`, from the local address `source`. With `None`, the OS chooses. Each of the additional
/// `headers` ends with CRLF.
pub(crate) fn exchange_from(
    source: Option<IpAddr>,
    tls: Option<&ClientTls>,
    url: &Url,
    request: &Request<'_>,
    headers: &str,
    timeout: Duration,
) -> Result<HttpResponse, ClientError> {
    let limits = Limits::within(timeout);
    let mut stream = Stream::connect_from(source, url, tls, limits.until_head())?;
    let headers = format!("{headers}Connection: close\r\n");
    stream.write_all(&encode(url, request, &headers), limits.whole)?;
    let (answer, _) = Incoming::new(&mut stream).answer(request.method == "HEAD", limits)?;
    Ok(answer)
}

/// Like `exchange`, through an optional HTTP proxy. Plain requests use the absolute form (RFC 9112, 3.2.2),
/// and TLS uses a `CONNECT` tunnel (RFC 9110, 9.3.6).
pub fn exchange_through(
    proxy: Option<&Url>,
    url: &Url,
    request: &Request<'_>,
    timeout: Duration,
) -> Result<HttpResponse, ClientError> {
    let Some(proxy) = proxy else { return exchange(url, request, timeout) };
    let limits = Limits::within(timeout);
    let mut stream = Stream::connect(proxy, None, limits.until_head())?;
    let whole = format!("{url}{}", request.path);
    let mut path = whole.as_str();
    if url.scheme == Scheme::Https {
        let target = url.address.as_str();
        let connect = format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n\r\n");
        stream.write_all(connect.as_bytes(), limits.whole)?;
        let (answer, _) = Incoming::new(&mut stream).answer(true, limits)?;
        if answer.status != 200 {
            return Err(ClientError::Malformed("the HTTP proxy refused the CONNECT request"));
        }
        stream.secure(url, limits.until_head())?;
        path = request.path;
    }
    let request = Request { path, ..*request };
    stream.write_all(&encode(url, &request, "Connection: close\r\n"), limits.whole)?;
    let (answer, _) = Incoming::new(&mut stream).answer(request.method == "HEAD", limits)?;
    Ok(answer)
}

/// Serializes a request. `fields` holds additional header lines, each ending in CRLF.
fn encode(url: &Url, request: &Request<'_>, fields: &str) -> Vec<u8> {
    let content_type = match request.content_type {
        "" => String::new(),
        name => format!("Content-Type: {name}\r\n"),
    };
    let host = match url.scheme {
        Scheme::Http | Scheme::Https => url.address.as_str(),
        Scheme::Unix | Scheme::Unixs => "localhost",
    };
    let head = format!(
        "{} {} HTTP/1.1\r\nHost: {host}\r\n{fields}{content_type}Content-Length: {}\r\n\r\n",
        request.method,
        request.path,
        request.body.len()
    );
    [head.as_bytes(), request.body].concat()
}

/// A client of several servers that keeps a connection to each open between requests.
#[derive(Debug)]
pub struct Client {
    connect_timeout: Duration,
    authorization: Option<String>,
    tls: Option<ClientTls>,
    idle: BTreeMap<Url, Stream>,
}

impl Client {
    /// Creates a client. Connecting is limited both by `connect_timeout` and by each request's deadlines.
    #[must_use]
    pub fn new(connect_timeout: Duration) -> Self {
        Self { connect_timeout, authorization: None, tls: None, idle: BTreeMap::new() }
    }

    /// A new client with the same settings, and no connection yet.
    #[must_use]
    pub fn unconnected(&self) -> Self {
        let (authorization, tls) = (self.authorization.clone(), self.tls.clone());
        Self { authorization, tls, ..Self::new(self.connect_timeout) }
    }

    /// Sends this as `Authorization` with every request from now on.
    pub fn authorize(&mut self, authorization: String) {
        self.authorization = Some(authorization);
    }

    /// Sets the CAs and client certificate for new connections. The default is the system's CAs and no
    /// certificate.
    pub fn secure(&mut self, tls: ClientTls) {
        self.tls = Some(tls);
    }

    /// Sends a request and waits for the whole response.
    pub fn exchange(
        &mut self,
        url: &Url,
        request: &Request<'_>,
        limits: Limits,
    ) -> Result<HttpResponse, ClientError> {
        if let Some(stream) = self.idle.remove(url).filter(Stream::is_idle) {
            match self.ask(stream, url, request, limits) {
                // The server probably closed the idle connection just then. A GET is safe to retry.
                Err((_, false)) if request.method == "GET" => {}
                outcome => return outcome.map_err(|(error, _)| error),
            }
        }
        let patience = Some(Instant::now() + self.connect_timeout);
        let deadline = [patience, limits.until_head()].into_iter().flatten().min();
        let stream = Stream::connect(url, self.tls.as_ref(), deadline)?;
        self.ask(stream, url, request, limits).map_err(|(error, _)| error)
    }

    /// Forwards a request on a new connection, and streams the response to `asker` until either side closes.
    ///
    /// An `Authorization` in `fields` replaces the client's. An error means that the request could not be
    /// sent, and that nothing was copied.
    pub fn relay(
        &self,
        url: &Url,
        request: &Request<'_>,
        fields: &[(&str, &str)],
        mut asker: &TcpStream,
    ) -> Result<(), ClientError> {
        let mut all = BTreeMap::from([("Connection", "close")]);
        all.extend(self.authorization.as_deref().map(|value| ("Authorization", value)));
        all.extend(fields.iter().copied());
        let lines = String::from_iter(
            all.into_iter().flat_map(|(name, value)| [name, ": ", value, "\r\n"]),
        );
        let soon = || Some(Instant::now() + self.connect_timeout);
        let mut stream = Stream::connect(url, self.tls.as_ref(), soon())?;
        stream.write_all(&encode(url, request, &lines), soon())?;
        let mut piece = [0; 16 << 10];
        loop {
            let goes_on = match stream.read(&mut piece, soon()) {
                Ok(count) => count > 0 && asker.write_all(&piece[..count]).is_ok(),
                // A watch may be idle indefinitely, so keep waiting while the requester is connected.
                Err(error) => error.kind() == io::ErrorKind::TimedOut && is_quiet(asker),
            };
            if !goes_on {
                return Ok(());
            }
        }
    }

    /// Sends a request on `stream`, and keeps the connection if it is reusable. An error also says whether
    /// any of the response arrived.
    fn ask(
        &mut self,
        mut stream: Stream,
        url: &Url,
        request: &Request<'_>,
        limits: Limits,
    ) -> Result<HttpResponse, (ClientError, bool)> {
        let authorization = match &self.authorization {
            Some(value) => format!("Authorization: {value}\r\n"),
            None => String::new(),
        };
        stream
            .write_all(&encode(url, request, &authorization), limits.until_head())
            .map_err(|error| (error.into(), false))?;
        let mut incoming = Incoming::new(&mut stream);
        let (answer, reusable) = incoming
            .answer(request.method == "HEAD", limits)
            .map_err(|error| (error, incoming.began))?;
        if reusable {
            self.idle.insert(url.clone(), stream);
        }
        Ok(answer)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;

    use super::*;

    /// The client's result when the server sends `sent` and closes the connection.
    fn answer_to(sent: &'static str) -> Result<HttpResponse, ClientError> {
        let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has free ports");
        let address = listener.local_addr().expect("a bound socket has an address");
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().expect("the client connects");
            let mut request = [0; 1024];
            let _some = stream.read(&mut request).expect("the client asks");
            stream.write_all(sent.as_bytes()).expect("the client reads");
        });
        let url = Url::parse(&format!("http://{address}")).expect("a good URL");
        let answer = get(&url, "/", Duration::from_secs(10));
        server.join().expect("the server does not panic");
        answer
    }

    #[test]
    fn bodies_end_by_length_by_chunks_and_by_the_connection() {
        for sent in [
            "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello",
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nhe\r\n3;x\r\nllo\r\n0\r\n\r\n",
            "HTTP/1.0 200 OK\r\n\r\nhello",
        ] {
            let answer = answer_to(sent).expect(sent);
            assert_eq!((answer.status, answer.text().as_str()), (200, "hello"), "{sent}");
        }
    }

    #[test]
    fn what_is_not_http_is_an_error() {
        for sent in ["", "SSH-2.0\r\n", "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhello"] {
            let is_nonsense = matches!(answer_to(sent).expect_err(sent), ClientError::Malformed(_));
            assert_eq!(is_nonsense, sent.starts_with("SSH"), "{sent}");
        }
    }

    /// Serves `answers` requests, at most `per_connection` on each connection. Returns the number of
    /// connections.
    fn serve(listener: &TcpListener, answers: usize, per_connection: usize) -> usize {
        let mut connections = 0;
        let mut left = answers;
        while left > 0 {
            let (mut stream, _) = listener.accept().expect("the client connects");
            connections += 1;
            for _ in 0..per_connection.min(left) {
                let mut request = [0; 1024];
                let _some = stream.read(&mut request).expect("the client asks");
                let answer = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";
                stream.write_all(answer).expect("the client reads");
                left -= 1;
            }
        }
        connections
    }

    #[test]
    fn a_connection_serves_several_requests_and_is_replaced_when_the_server_closes_it() {
        for (per_connection, connections) in [(4, 1), (2, 2), (1, 4)] {
            let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has free ports");
            let address = listener.local_addr().expect("a bound socket has an address");
            let server = std::thread::spawn(move || serve(&listener, 4, per_connection));
            let url = Url::parse(&format!("http://{address}")).expect("a good URL");
            let mut client = Client::new(Duration::from_secs(10));
            let request = Request { method: "GET", path: "/", content_type: "", body: b"" };
            for _ in 0..4 {
                let limits = Limits::within(Duration::from_secs(10));
                let answer = client.exchange(&url, &request, limits).expect("an answer");
                assert_eq!(answer.text(), "ok");
            }
            let used = server.join().expect("the server does not panic");
            assert_eq!(used, connections, "{per_connection} requests a connection");
        }
    }

    #[test]
    fn interim_answers_are_passed_over() {
        let answer = answer_to(
            "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello",
        );
        assert_eq!(answer.expect("an answer").text(), "hello");
    }

    #[test]
    fn a_proxy_is_asked_for_the_whole_url_and_for_tunnels() {
        for (url, expected, error) in [
            ("http://h:1", "GET http://h:1/a?b HTTP/1.1\r\nHost: h:1\r\n", None),
            (
                "https://h:1",
                "CONNECT h:1 HTTP/1.1\r\nHost: h:1\r\n",
                Some("the HTTP proxy refused the CONNECT request"),
            ),
        ] {
            let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has free ports");
            let address = listener.local_addr().expect("a bound socket has an address");
            let proxy = std::thread::spawn(move || {
                let (mut stream, _) = listener.accept().expect("the client connects");
                let mut request = [0; 1024];
                let count = stream.read(&mut request).expect("the client asks");
                let answer = b"HTTP/1.1 403 No\r\nContent-Length: 2\r\n\r\nno";
                stream.write_all(answer).expect("the client reads");
                String::from_utf8_lossy(&request[..count]).into_owned()
            });
            let [url, through] = [url, &format!("http://{address}")]
                .map(|text| Url::parse(text).expect("a good URL"));
            let request = Request { method: "GET", path: "/a?b", content_type: "", body: b"" };
            let patience = Duration::from_secs(10);
            let answer = exchange_through(Some(&through), &url, &request, patience);
            let asked = proxy.join().expect("the proxy does not panic");
            assert!(asked.starts_with(expected), "{asked}");
            match error {
                None => assert_eq!(answer.expect("an answer").status, 403),
                Some(error) => {
                    assert_eq!(answer.expect_err("no tunnel").to_string(), error);
                }
            }
        }
    }

    #[test]
    fn an_address_where_nobody_listens_is_named() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has free ports");
        let address = listener.local_addr().expect("a bound socket has an address");
        drop(listener);
        let url = Url::parse(&format!("http://{address}")).expect("a good URL");
        match get(&url, "/", Duration::from_secs(10)) {
            Err(ClientError::Dial(dialed, error)) => {
                assert_eq!(dialed, address.to_string());
                assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
            }
            other => panic!("{other:?}"),
        }
    }
}
