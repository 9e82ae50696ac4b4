//! Compares `--import-from` with the client URLs that the source's members advertise.
//!
//! The *source* is the etcd cluster that is being imported, and the *copy* is its data in this cluster. To
//! finish, the import *fences* the source: it raises a CORRUPT alarm there, so that writes fail. A load
//! balancer that checks `/health` then drops the source, and so cuts the import off. Also, only the members'
//! own addresses can show that the source has stopped.

use std::net::IpAddr;

use super::{Environment, Source, Stop};

/// The URLs in `--import-from`, and the client URLs of each member of the source.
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

    /// The members' client URLs if `--import-from` names none of them, which suggests a load balancer.
    /// Otherwise empty.
    pub(super) fn behind_balancer(&self) -> Vec<String> {
        let urls = self.members.concat();
        if self.is_given(&urls) { Vec::new() } else { urls }
    }
}
