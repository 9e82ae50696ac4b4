//! Answers health probes before the event loop runs: while a member loads its data, or has no data and waits
//! for its peers.
//!
//! During loading, only metrics listeners without TLS are served, which is what kubeadm and the Helm chart
//! probe. On the other listeners, connections wait until the member can serve them.

use std::fmt::Display;
use std::io::{ErrorKind, Read, Write};
use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::{Duration, Instant};

use quorra_net::host::Listener;
use quorra_net::tls::Filter;

use super::listeners::Listening;
use super::socket::Socket;
use crate::transport::tls::ServerTls;

const CALLERS_MAX: usize = 64;
const HEAD_BYTES_MAX: usize = 8 << 10;
/// How long a caller may take to send its request.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The interval while nobody is connected. A member may wait for its peers for a long time.
const IDLE_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The first byte of a TLS handshake.
const HANDSHAKE: u8 = 22;

pub(crate) struct EarlyProbes<'a> {
    listeners: Vec<&'a mut Listening>,
    callers: Vec<Caller>,
    /// The whole response to `GET /members` on a peer listener.
    members: Option<String>,
}

/// A connection whose request is not complete yet.
struct Caller {
    socket: Socket,
    kind: Listener,
    /// The listener's TLS settings, and whether it also accepts plaintext. Taken when the first byte shows
    /// which of the two the caller uses.
    offered: Option<(Arc<ServerTls>, bool)>,
    tls: Option<Filter>,
    head: Vec<u8>,
    since: Instant,
}

impl<'a> EarlyProbes<'a> {
    pub(crate) fn new(listeners: &'a mut [Listening]) -> Self {
        let serves = |it: &&mut Listening| it.kind() == Listener::Metrics && it.secure().is_none();
        Self {
            listeners: listeners.iter_mut().filter(serves).collect(),
            callers: Vec::new(),
            members: None,
        }
    }

    /// Answers probes on all of `listeners`, for a member that is waiting for its peers.
    pub(crate) fn serving(
        listeners: impl IntoIterator<Item = &'a mut Listening>,
        members: Option<String>,
    ) -> Self {
        Self { listeners: listeners.into_iter().collect(), callers: Vec::new(), members }
    }

    /// Answers on another thread while `work` runs, and no longer.
    pub(crate) fn during<T>(mut self, reason: &str, work: impl FnOnce() -> T) -> Result<T, String> {
        thread::scope(|scope| {
            let (_running, ended) = channel::<()>();
            let serve = move || {
                let mut interval = POLL_INTERVAL;
                while ended.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                    self.answer(&reason);
                    interval =
                        if self.callers.is_empty() { IDLE_POLL_INTERVAL } else { POLL_INTERVAL };
                }
            };
            let spawned =
                thread::Builder::new().name("first-start".into()).spawn_scoped(scope, serve);
            spawned.map_err(|error| format!("cannot start a thread: {error}"))?;
            Ok(work())
        })
    }

    /// Answers the requests that have arrived, without blocking. Liveness probes succeed, and all
    /// other requests fail with `reason`.
    pub(crate) fn answer(&mut self, reason: &dyn Display) {
        for listener in &mut self.listeners {
            listener.on_event();
            let (accepted, _) = listener.accept(CALLERS_MAX - self.callers.len());
            let caller = |(socket, _)| Caller {
                socket,
                kind: listener.kind(),
                offered: listener.secure().map(|it| (Arc::clone(&it.tls), it.takes_plain)),
                tls: None,
                head: Vec::new(),
                since: Instant::now(),
            };
            self.callers.extend(accepted.into_iter().map(caller));
        }
        self.callers.retain_mut(|caller| caller.is_waiting(reason, self.members.as_deref()));
    }
}

impl Caller {
    /// Appends newly arrived bytes to the HTTP request head. `None` if the connection has ended or failed.
    fn receive(&mut self) -> Option<()> {
        let mut bytes = Vec::new();
        let room = HEAD_BYTES_MAX.saturating_sub(self.head.len()) as u64;
        let read = (&mut self.socket).take(room).read_to_end(&mut bytes);
        if let Some((tls, takes_plain)) = self.offered.take_if(|_| !bytes.is_empty())
            && (bytes[0] == HANDSHAKE || !takes_plain)
        {
            self.tls = Some(tls.begin().ok()?);
        }
        match &mut self.tls {
            Some(filter) => {
                let received = filter.receive(&bytes, &mut self.head);
                self.flush();
                received.ok()?;
            }
            None => self.head.extend(&bytes),
        }
        let is_open = read.is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
        (is_open || !bytes.is_empty()).then_some(())
    }

    fn flush(&mut self) {
        let Some(filter) = &mut self.tls else { return };
        while filter.has_output() && filter.write_to(&mut self.socket).is_ok_and(|it| it > 0) {}
    }

    /// Sends a response, which is small enough for the socket's buffer.
    fn respond(&mut self, response: &str) {
        match &mut self.tls {
            Some(filter) => {
                filter.send(response.as_bytes());
                filter.close();
                self.flush();
            }
            None => drop(self.socket.write_all(response.as_bytes())),
        }
    }

    /// Reads what has arrived, and responds if the request is complete. Returns whether to keep waiting for
    /// the rest of the request.
    fn is_waiting(&mut self, reason: &dyn Display, members: Option<&str>) -> bool {
        let is_open = self.receive().is_some();
        let head = String::from_utf8_lossy(&self.head).into_owned();
        if !head.contains("\r\n\r\n") {
            // Peers dial this port with the peer protocol. Drop them, or they would use up `CALLERS_MAX`.
            let may_be_http =
                self.kind != Listener::Peer || head.len() < 4 || head.starts_with("GET ");
            return is_open && may_be_http && self.since.elapsed() < REQUEST_TIME_MAX;
        }
        let target = head.split(' ').nth(1).unwrap_or_default();
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        if let Some(members) = members.filter(|_| self.kind == Listener::Peer && path == "/members")
        {
            self.respond(members);
            return false;
        }
        let is_local = query.split('&').any(|field| field == "serializable=true");
        let (status, body) = match path {
            "/livez" => ("200 OK", "ok\n".to_owned()),
            "/health" if is_local => ("200 OK", r#"{"health":"true","reason":""}"#.to_owned()),
            "/health" => (UNAVAILABLE, format!(r#"{{"health":"false","reason":"{reason}"}}"#)),
            _ => (UNAVAILABLE, format!("{reason}\n")),
        };
        let response = format!(
            "HTTP/1.1 {status}\r\nContent-Type: text/plain; charset=utf-8\r\nContent-Length: {}\r\n\
             Connection: close\r\n\r\n{body}",
            body.len()
        );
        self.respond(&response);
        false
    }
}

const UNAVAILABLE: &str = "503 Service Unavailable";

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixStream;

    use super::*;
    use crate::transport::urls::Url;
    use crate::util::scratch::Scratch;

    #[test]
    fn only_liveness_probes_succeed_and_clients_keep_waiting() {
        let scratch = Scratch::new("early-probes");
        std::fs::create_dir_all(&scratch.0).expect("a directory for the test");
        let mut listeners =
            [("m", Listener::Metrics), ("c", Listener::Client)].map(|(name, kind)| {
                let url = format!("unix://{}", scratch.0.join(name).display());
                let url = Url::parse_list(&url).expect("a URL").remove(0);
                Listening::bind(&url, kind, None).expect("the path is free")
            });
        let connect = |name| UnixStream::connect(scratch.0.join(name)).expect("it listens");
        let (_silent, _client) = (connect("m"), connect("c"));
        let mut probes = EarlyProbes::new(&mut listeners);
        let rows = [
            ("/livez", "200", "ok\n"),
            (
                "/health?exclude=NOSPACE&serializable=true",
                "200",
                r#"{"health":"true","reason":""}"#,
            ),
            ("/health?serializable=false", "503", r#"{"health":"false","reason":"loading"}"#),
            ("/readyz", "503", "loading\n"),
            ("/metrics", "503", "loading\n"),
        ];
        for (target, status, body) in rows {
            let (mut stream, mut response) = (connect("m"), String::new());
            for part in [&format!("GET {target} HTTP/1.1\r\n"), "Host: h\r\n\r\n"] {
                stream.write_all(part.as_bytes()).expect("it is open");
                probes.answer(&"loading");
            }
            stream.read_to_string(&mut response).expect("it was answered");
            assert!(response.starts_with(&format!("HTTP/1.1 {status} ")), "{response}");
            assert!(response.ends_with(&format!("\r\n\r\n{body}")), "{response}");
        }
        listeners[1].on_event();
        assert_eq!(listeners[1].accept(2).0.len(), 1);
    }
}
