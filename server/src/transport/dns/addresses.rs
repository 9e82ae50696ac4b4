//! Resolves host names to addresses. Every outgoing connection gets its addresses here.
//!
//! The C library does the lookup. But musl, which the static binaries use, discards the A records of a name if
//! its AAAA query fails, and the reverse. It also waits five seconds for a server that has refused a query.
//! Go and glibc use the records that they have got. So with musl, a lookup that fails or is slow is repeated
//! with [`Resolver`], and the first success counts.

use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::mpsc;
use std::time::Duration;

use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use tokio::sync::oneshot;

use super::{HostsFile, Resolver, lookup};
use crate::system::threads;
use crate::transport::urls::Url;

/// How long musl may take before the second lookup begins. It is well below the timeouts for connecting.
const FALLBACK_DELAY: Duration = Duration::from_millis(100);
/// How long the second lookup may go on after musl has failed. A name that does not exist must fail soon,
/// because a peer's certificate may list several before the right one.
const FALLBACK_GRACE: Duration = Duration::from_millis(250);

/// The addresses of a host, which is a name or an IP address. Blocks on the name server.
pub(crate) fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let system = move |host: &str| (host, port).to_socket_addrs().map(Vec::from_iter);
    if !cfg!(target_env = "musl") || host.parse::<IpAddr>().is_ok() {
        return system(host);
    }
    let (first, second) = (host.to_string(), host.to_string());
    let fallback = async move {
        let found = match HostsFile::system().addresses(&second) {
            listed if listed.is_empty() => Resolver::system().addresses(&second).await?,
            listed => listed,
        };
        Some(found.into_iter().map(|ip| SocketAddr::new(ip, port)).collect())
    };
    with_fallback(move || system(&first), fallback, FALLBACK_GRACE)
}

/// Runs `primary`, and also `fallback` once that has failed or has taken `FALLBACK_DELAY`. Returns the first
/// success, or else the error of `primary`, at most `grace` after it. `primary` cannot be cancelled, and runs
/// to its end.
fn with_fallback<T: Send + 'static>(
    primary: impl FnOnce() -> io::Result<T> + Send + 'static,
    fallback: impl Future<Output = Option<T>> + Send + 'static,
    grace: Duration,
) -> io::Result<T> {
    let (sender, results) = mpsc::channel();
    let fallback_sender = sender.clone();
    threads::spawn("dns", move || drop(sender.send(primary())))?;
    let early = results.recv_timeout(FALLBACK_DELAY);
    if let Ok(Ok(found)) = early {
        return Ok(found);
    }
    let (_cancels_on_drop, cancelled) = oneshot::channel::<()>();
    let race = async move {
        tokio::select! {
            found = fallback => found,
            _ = cancelled => None,
        }
    };
    // If the thread or its runtime cannot start, the primary lookup decides alone.
    let _started = threads::spawn("dns", move || {
        if let Ok(Some(found)) = lookup::runtime().map(|runtime| runtime.block_on(race)) {
            drop(fallback_sender.send(Ok(found)));
        }
    });
    let first = early.or_else(|_| results.recv()).map_err(io::Error::other)?;
    first.or_else(|error| results.recv_timeout(grace).unwrap_or(Err(error)))
}

impl Url {
    /// All the addresses that the host has just now, IPv4 first. Blocks on the name server.
    pub fn resolve(&self) -> io::Result<Vec<SocketAddr>> {
        let mut addresses = resolve(self.host(), self.checked_port().map_err(io::Error::other)?)?;
        addresses.sort_by_key(|address| (address.is_ipv6(), *address));
        addresses.dedup();
        Ok(addresses)
    }
}

/// Resolves host names for async code and for `reqwest`. It is public for `quorractl`, and is not a stable
/// API.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
pub struct AsyncResolver;

impl AsyncResolver {
    /// The addresses of a host, which is a name or an IP address. It needs a Tokio runtime.
    pub async fn addresses(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        if let Ok(ip) = host.parse() {
            return Ok(vec![SocketAddr::new(ip, port)]);
        }
        let host = host.to_string();
        tokio::task::spawn_blocking(move || resolve(&host, port)).await?
    }
}

impl Resolve for AsyncResolver {
    fn resolve(&self, name: Name) -> Resolving {
        // reqwest replaces port 0 with that of the URL.
        Box::pin(async move {
            let found: Addrs = Box::new(Self::addresses(name.as_str(), 0).await?.into_iter());
            Ok(found)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(600);

    fn failure() -> io::Result<u8> {
        Err(io::Error::other("no such host"))
    }

    #[test]
    fn the_first_success_counts_and_otherwise_the_primary_error() {
        assert_eq!(with_fallback(|| Ok(1), async { None }, LONG).ok(), Some(1));
        assert_eq!(with_fallback(failure, async { Some(2) }, LONG).ok(), Some(2));
        let error = with_fallback(failure, async { None }, LONG).expect_err("both have failed");
        assert_eq!(error.to_string(), "no such host");
    }

    #[test]
    fn a_slow_primary_lookup_does_not_delay_the_fallback() {
        let (_release, held) = mpsc::channel::<u8>();
        let waits = move || held.recv().map_err(io::Error::other);
        assert_eq!(with_fallback(waits, async { Some(2) }, LONG).ok(), Some(2));
    }

    #[test]
    fn a_failed_fallback_waits_for_the_primary_lookup() {
        let (begin, begun) = mpsc::channel();
        let late = move || begun.recv().map_err(io::Error::other);
        let fails = async move { begin.send(1).ok().and(None) };
        assert_eq!(with_fallback(late, fails, Duration::ZERO).ok(), Some(1));
    }

    #[test]
    fn a_fallback_that_hangs_is_cancelled() {
        let (held, released) = mpsc::channel::<()>();
        let hangs = async move {
            let _held = held;
            std::future::pending().await
        };
        let error = with_fallback(failure, hangs, FALLBACK_GRACE).expect_err("it has no address");
        assert_eq!(error.to_string(), "no such host");
        assert_eq!(released.recv_timeout(LONG), Err(mpsc::RecvTimeoutError::Disconnected));
    }
}
