//! Answers health probes while a member loads its data, before there is a reactor.
//!
//! Only metrics listeners without TLS are served, which is what kubeadm and the Helm chart probe. On
//! the other listeners, connections wait until the member can serve them.

use std::fmt::Display;
use std::io::{ErrorKind, Read, Write};
use std::time::{Duration, Instant};

use quorra_net::host::Listener;

use super::listeners::Listening;
use super::socket::Socket;

const CALLERS_MAX: usize = 64;
const HEAD_BYTES_MAX: usize = 8 << 10;
/// How long a caller may take to send its request.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(5);

pub(crate) struct EarlyProbes<'a> {
    listeners: Vec<&'a mut Listening>,
    callers: Vec<Caller>,
}

/// A connection whose request is not complete yet.
struct Caller {
    socket: Socket,
    head: Vec<u8>,
    since: Instant,
}

impl<'a> EarlyProbes<'a> {
    pub(crate) fn new(listeners: &'a mut [Listening]) -> Self {
        let serves = |it: &&mut Listening| it.kind() == Listener::Metrics && it.secure().is_none();
        Self { listeners: listeners.iter_mut().filter(serves).collect(), callers: Vec::new() }
    }

    /// Answers the requests that have arrived, without blocking. Liveness probes succeed, and all
    /// other requests fail with `reason`.
    pub(crate) fn answer(&mut self, reason: &dyn Display) {
        for listener in &mut self.listeners {
            listener.on_event();
            let (accepted, _) = listener.accept(CALLERS_MAX - self.callers.len());
            let caller = |(socket, _)| Caller { socket, head: Vec::new(), since: Instant::now() };
            self.callers.extend(accepted.into_iter().map(caller));
        }
        self.callers.retain_mut(|caller| caller.is_waiting(reason));
    }
}

impl Caller {
    /// Reads what has arrived, and answers a complete request.
    fn is_waiting(&mut self, reason: &dyn Display) -> bool {
        let room = (HEAD_BYTES_MAX - self.head.len()) as u64;
        let read = (&mut self.socket).take(room).read_to_end(&mut self.head);
        let head = String::from_utf8_lossy(&self.head);
        if !head.contains("\r\n\r\n") {
            let is_open = read.is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
            return is_open && self.since.elapsed() < REQUEST_TIME_MAX;
        }
        let target = head.split(' ').nth(1).unwrap_or_default();
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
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
        let _gone = self.socket.write_all(response.as_bytes());
        false
    }
}

const UNAVAILABLE: &str = "503 Service Unavailable";

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixStream;

    use super::*;
    use crate::data_dir::tests::Scratch;
    use crate::urls::Url;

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
