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

use super::{HostsFile, Resolver};
use crate::system::threads;
use crate::transport::urls::Url;

/// How long musl may take before the second lookup begins. It is well below the timeouts for connecting.
const FALLBACK_DELAY: Duration = Duration::from_millis(100);

/// The addresses of a host, which is a name or an IP address. Blocks on the name server.
pub(crate) fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let system = move |host: &str| (host, port).to_socket_addrs().map(Vec::from_iter);
    if !cfg!(target_env = "musl") || host.parse::<IpAddr>().is_ok() {
        return system(host);
    }
    let (first, second) = (host.to_string(), host.to_string());
    with_fallback(
        move || system(&first),
        move || {
            // The hosts file takes precedence over DNS, even if musl is slow to read it.
            if HostsFile::system().lists(&second) {
                return None;
            }
            let found = Resolver::system().addresses(&second).ok()?;
            Some(found.into_iter().map(|ip| SocketAddr::new(ip, port)).collect())
        },
    )
}

/// Runs `primary`, and also `fallback` once that has failed or has taken `FALLBACK_DELAY`. Returns the first
/// success, or else the error of `primary`. A lookup cannot be cancelled, so the other runs to its end.
fn with_fallback<T: Send + 'static>(
    primary: impl FnOnce() -> io::Result<T> + Send + 'static,
    fallback: impl FnOnce() -> Option<T> + Send + 'static,
) -> io::Result<T> {
    let (sender, results) = mpsc::channel();
    let fallback_sender = sender.clone();
    threads::spawn("dns", move || drop(sender.send(primary())))?;
    let early_error = match results.recv_timeout(FALLBACK_DELAY) {
        Ok(Ok(found)) => return Ok(found),
        outcome => outcome.ok().and_then(Result::err),
    };
    // If this thread cannot start, the primary lookup decides alone.
    let _started = threads::spawn("dns", move || {
        if let Some(found) = fallback() {
            drop(fallback_sender.send(Ok(found)));
        }
    });
    let mut error = early_error;
    for result in results {
        match result {
            Ok(found) => return Ok(found),
            Err(late) => error = Some(late),
        }
    }
    Err(error.unwrap_or_else(|| io::Error::other("the lookup has ended without a result")))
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

    fn failure<T>() -> io::Result<T> {
        Err(io::Error::other("no such host"))
    }

    #[test]
    fn the_first_success_counts_and_otherwise_the_primary_error() {
        assert_eq!(with_fallback(|| Ok(1), || None).ok(), Some(1));
        assert_eq!(with_fallback(failure, || Some(2)).ok(), Some(2));
        let error = with_fallback(failure::<u8>, || None).expect_err("both have failed");
        assert_eq!(error.to_string(), "no such host");
    }

    #[test]
    fn a_slow_lookup_does_not_delay_the_result_of_the_other() {
        let (_release, held) = mpsc::channel::<u8>();
        let waits = move || held.recv().map_err(io::Error::other);
        assert_eq!(with_fallback(waits, || Some(2)).ok(), Some(2));

        let ((begin, begun), (_release, held)) = (mpsc::channel(), mpsc::channel());
        let late = move || begun.recv().map_err(io::Error::other);
        let waits = move || begin.send(1).ok().and_then(|()| held.recv().ok());
        assert_eq!(with_fallback(late, waits).ok(), Some(1));
    }

    #[test]
    fn a_failed_fallback_waits_for_the_primary_lookup() {
        let (begin, begun) = mpsc::channel();
        let late = move || begun.recv().map_err(io::Error::other);
        assert_eq!(with_fallback(late, move || begin.send(1).ok().and(None)).ok(), Some(1));
    }
}
