//! Compares `--import-from` with the client URLs that the source's members advertise.
//!
//! A load balancer that checks `/health` drops a fenced etcd, and so cuts the import off. And only the
//! members' own addresses can show that the source has stopped.

use std::net::IpAddr;

use super::{Environment, Source, Stop};

/// The members' URLs follow these words. The warning is replicated, so every later leader has them too.
const ADVICE: &str = "restart this cluster's members with --import-from=";

/// See the module.
pub(super) struct Endpoints {
    given: Vec<String>,
    members: Vec<Vec<String>>,
}

/// The host and the port of a URL. All names of the local host are the same.
fn address(url: &str) -> (&str, &str) {
    let authority = url.split_once("://").map_or(url, |(_, rest)| rest).trim_end_matches('/');
    let (host, port) = authority.rsplit_once(':').unwrap_or((authority, ""));
    let is_unspecified =
        host.trim_matches(['[', ']']).parse().is_ok_and(|ip: IpAddr| ip.is_unspecified());
    (
        if is_unspecified || ["127.0.0.1", "[::1]"].contains(&host) { "localhost" } else { host },
        port,
    )
}

/// The client URLs of the source's members, separated by commas, if an import's warning names them.
#[must_use]
pub fn advertised_urls(warning: &str) -> Option<&str> {
    warning.split_once(ADVICE)?.1.split(". ").next()
}

/// Whether the import's password may be sent to an advertised URL: not without the TLS of the given
/// endpoints, and not to this host if the source is on another one.
pub(super) fn may_stand_in(url: &str, given: &[String]) -> bool {
    let is_local = |url: &str| address(url).0 == "localhost";
    given.iter().any(|given| {
        given.split(':').next() == url.split(':').next() && (is_local(given) || !is_local(url))
    })
}

impl Endpoints {
    pub(super) async fn of<E: Environment>(source: &Source<'_, E>) -> Result<Self, Stop> {
        Ok(Self { given: source.env().endpoints(), members: source.client_urls().await? })
    }

    fn is_given(&self, urls: &[String]) -> bool {
        urls.iter().any(|url| self.given.iter().any(|given| address(given) == address(url)))
    }

    pub(super) fn name_all_members(&self) -> bool {
        !self.members.is_empty() && self.members.iter().all(|urls| self.is_given(urls))
    }

    /// None if some endpoint is a member's own address.
    pub(super) fn warning(&self) -> Option<String> {
        let urls = self.members.concat();
        (!urls.is_empty() && !self.is_given(&urls)).then(|| {
            format!(
                "the import began with an --import-from that names no client URL of the source's \
                 members. A load balancer that checks their health would make the switch fail, because \
                 it drops a fenced etcd. Unless you have done so, {ADVICE}{}",
                urls.join(",")
            )
        })
    }
}
