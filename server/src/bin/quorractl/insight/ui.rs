//! `ui`: proxies a member's dashboard to a local port, using quorractl's certificate and login.
//!
//! Other local users, and other sites in the browser, can reach that port too. So only the dashboard's static
//! files are forwarded without a secret. URLs remain in the browser history, so the secret in the printed URL
//! works only once: it is exchanged for a second secret that only one tab knows.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use clap::Command;
use quorra::system::entropy::Entropy;
use quorra::transport::client::{Client, Request};
use serde_json::json;
use sha2::{Digest, Sha256};

use super::source::Source;
use crate::connect;
use crate::endpoints::Endpoint;
use crate::failure::{Failure, Outcome};
use crate::flags::{Flags, number, verb};

/// How many requests are served at once. A browser opens up to six connections to one host.
const THREADS: usize = 16;
const HEAD_BYTES_MAX: u64 = 64 << 10;
const FIELDS_MAX: usize = 64;
const BODY_BYTES_MAX: usize = 16 << 20;
/// The body limit for requests without the tab's secret.
const STRANGER_BODY_BYTES_MAX: usize = 4 << 10;
/// The timeout for reading a complete request from the local browser.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(5);
/// How long a browser may leave a response unread.
const PATIENCE: Duration = Duration::from_secs(30);
const NO_SECRET: &str =
    "The URL that quorractl ui prints works only once. Restart quorractl ui to get a new URL.";

/// Declares the subcommand.
pub(super) fn command() -> Command {
    let port = "Port to listen on at 127.0.0.1, at most 65535 [default: a free port].";
    verb("ui", "Serve the dashboard locally, using this command's certificate and user.", "")
        .arg(number("port", port).value_name("PORT"))
        .after_help(
            "Use this when the members require a client certificate. The URL that is printed works \
             once, in one browser tab. Press Ctrl-C to stop.",
        )
}

/// Runs the subcommand.
pub(super) fn run(flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let port = u16::try_from(flags.given_number("port").unwrap_or(0))
        .map_err(|_| Failure::usage("--port must be between 0 and 65535"))?;
    let mut source = Source::open(flags, out)?.by_gateway();
    source.call("quorra/overview", &json!({}))?;
    let (_, endpoint) = source.answering();
    let forwarder = Forwarder {
        source: Mutex::new(source.apart()),
        secret_of_address: secret()?,
        secret_of_tab: secret()?,
        is_redeemed: AtomicBool::new(false),
    };
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port))?;
    if source.lacks_token {
        eprintln!("Authentication needs a leader. Keys are shown once there is one.");
    }
    // Print this before the URL. A script continues once it has the URL, and its output would interleave.
    eprintln!("Serving the dashboard of {endpoint} until Ctrl-C. This URL works once:");
    writeln!(out, "http://{}/ui/#secret={}", listener.local_addr()?, forwarder.secret_of_address)?;
    out.flush()?;
    std::thread::scope(|threads| {
        for _ in 0..THREADS {
            threads.spawn(|| {
                for browser in listener.incoming().flatten() {
                    let _has_left = forwarder.serve(&browser);
                }
            });
        }
    });
    Ok(())
}

fn secret() -> io::Result<String> {
    let mut entropy = Entropy::open()?;
    Ok(format!("{:016x}{:016x}", entropy.seed()?, entropy.seed()?))
}

struct Forwarder {
    source: Mutex<Source>,
    secret_of_address: String,
    secret_of_tab: String,
    is_redeemed: AtomicBool,
}

impl Forwarder {
    fn source(&self) -> MutexGuard<'_, Source> {
        self.source.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Moves to an endpoint that responds, and logs in again if the auth token has expired.
    fn refresh(&self) {
        let mut own = self.source().apart();
        // The relayed request shows any failure to the user.
        let _failed = own.call("quorra/overview", &json!({}));
        *self.source() = own;
    }

    /// A client for one request. Responses are relayed without being parsed, so an expired token would go
    /// unnoticed. It is therefore checked first, with a separate request.
    fn client(&self, needs_token: bool) -> (Client, Endpoint) {
        if needs_token && self.source().has_password() {
            self.refresh();
        }
        let source = self.source();
        let (client, endpoint) = source.answering();
        (client.unconnected(), endpoint.clone())
    }

    /// Answers one request.
    fn serve(&self, browser: &TcpStream) -> io::Result<()> {
        let timed = Timed { browser, until: Instant::now() + REQUEST_TIME_MAX };
        browser.set_write_timeout(Some(PATIENCE))?;
        let (mut reader, mut head) = (BufReader::new(timed).take(HEAD_BYTES_MAX), Vec::new());
        while !head.ends_with(b"\r\n\r\n") {
            if reader.read_until(b'\n', &mut head)? == 0 {
                return Ok(());
            }
        }
        let mut fields = [httparse::EMPTY_HEADER; FIELDS_MAX];
        let mut asked = httparse::Request::new(&mut fields);
        asked.parse(&head).map_err(io::Error::other)?;
        let (method, path) = (asked.method.unwrap_or_default(), asked.path.unwrap_or_default());
        let field = |name: &str| {
            let field = asked.headers.iter().find(|field| field.name.eq_ignore_ascii_case(name))?;
            std::str::from_utf8(field.value).ok()
        };
        // Compare digests, so that timing reveals nothing about the secret.
        let shown = Sha256::digest(field("x-quorra-secret").unwrap_or_default());
        let shows = |secret: &str| shown == Sha256::digest(secret);
        let is_tab = shows(&self.secret_of_tab);
        let length_max = if is_tab { BODY_BYTES_MAX } else { STRANGER_BODY_BYTES_MAX };
        let length = field("content-length").unwrap_or("0").parse().ok();
        let Some(length) = length.filter(|length| *length <= length_max) else {
            return answer(browser, "413 Content Too Large", "The request is too large.");
        };
        let mut body = vec![0; length];
        reader.into_inner().read_exact(&mut body)?;

        let redeems = path == "/secret" && shows(&self.secret_of_address);
        if redeems && !self.is_redeemed.swap(true, Ordering::Relaxed) {
            return answer(browser, "200 OK", &json!({ "secret": self.secret_of_tab }).to_string());
        }
        if !(is_tab || method == "GET" && is_file(path)) {
            return answer(browser, "403 Forbidden", NO_SECRET);
        }
        // The user may also log in on the dashboard.
        let login = field("authorization").map(|token| ("Authorization", token));
        let fields = Vec::from_iter(login.into_iter().chain([("X-Quorra-UI", "1")]));
        let (client, endpoint) = self.client(is_tab && login.is_none());
        let path = format!("{}{path}", endpoint.base);
        let request = Request { method, path: &path, content_type: "", body: &body };
        client.relay(&endpoint.url, &request, &fields, browser).or_else(|error| {
            self.refresh();
            answer(browser, "502 Bad Gateway", &connect::describe(&error))
        })
    }
}

/// A reader with a fixed deadline, which a slow sender cannot extend.
struct Timed<'a> {
    browser: &'a TcpStream,
    until: Instant,
}

impl Read for Timed<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let left = self.until.checked_duration_since(Instant::now());
        self.browser.set_read_timeout(Some(left.ok_or(io::ErrorKind::TimedOut)?))?;
        self.browser.read(buffer)
    }
}

/// Whether the path names a static file of the dashboard, however the server decodes and normalizes it.
fn is_file(path: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/.".contains(&byte);
    path.starts_with("/ui/") && !path.contains("..") && path.bytes().all(is_plain)
}

fn answer(mut browser: &TcpStream, status: &str, text: &str) -> io::Result<()> {
    let fields = format!("Connection: close\r\nContent-Length: {}", text.len());
    write!(browser, "HTTP/1.1 {status}\r\n{fields}\r\nContent-Type: text/plain\r\n\r\n{text}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_way_leads_from_the_files_to_the_keys() {
        assert!(is_file("/ui/") && is_file("/ui/0a1b2c3d/app.js"));
        for path in ["/v2/keys", "/ui/../v2/keys", "/ui/%2e%2e/v2/keys", "/uix", "//ui/"] {
            assert!(!is_file(path), "{path}");
        }
    }
}
