//! DNS lookups: the addresses of a host, SRV records (RFC 2782) for `--discovery-srv`, and all names of an
//! address for the verification of peers.
//!
//! The `domain` crate speaks the protocol. This module adds the order in which Go's resolver tries
//! search domains and name servers, and Go's error texts.

mod addresses;
mod discovery;
mod hosts;
mod lookup;
mod settings;
#[cfg(test)]
mod tests;

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use domain::base::{Rtype, ToName};
use domain::resolv::stub::Answer;
use tokio::task::JoinSet;

#[doc(hidden)]
pub use addresses::AsyncResolver;
pub(crate) use addresses::resolve;
pub use discovery::{ServiceRecords, client_endpoints, server_cluster};
pub(crate) use hosts::HostsFile;
pub use lookup::Service;
pub use settings::Settings;

use lookup::DomainName;
use settings::Search;

/// The limit on queries while following a CNAME chain.
const ALIASES_MAX: usize = 8;

/// A failed DNS lookup, displayed as in Go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsError {
    /// What was asked for.
    pub name: String,
    /// The last server that was asked, if any was.
    pub server: Option<SocketAddr>,
    /// What went wrong.
    pub reason: Reason,
}

/// See [`DnsError`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The text is not a valid domain name.
    BadName,
    /// There are no such records.
    NoSuchHost,
    /// The service is said not to be offered (RFC 2782: the target `.`).
    NotOffered,
    /// The CNAME chain loops, or is too long.
    Aliases,
    /// The server returned this error code.
    Refused(String),
    /// The response is malformed.
    Malformed(&'static str),
    /// No answer in time, or none at all.
    Unreachable(String),
}

impl fmt::Display for DnsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "lookup {}", self.name)?;
        if let Some(server) = self.server {
            write!(f, " on {server}")?;
        }
        match &self.reason {
            Reason::BadName => f.write_str(": this is not a valid domain name"),
            Reason::NoSuchHost => f.write_str(": no such host"),
            Reason::NotOffered => {
                f.write_str(": the SRV record says that the service is not available")
            }
            Reason::Aliases => f.write_str(": the CNAME records form a loop or too long a chain"),
            Reason::Refused(code) => write!(f, ": server misbehaving ({code})"),
            Reason::Malformed(what) => write!(f, ": cannot parse the DNS response: {what}"),
            Reason::Unreachable(why) => write!(f, ": {why}"),
        }
    }
}

impl std::error::Error for DnsError {}

/// The last server that was queried, and why the lookup failed.
type Failure = (Option<SocketAddr>, Reason);

/// A DNS stub resolver.
#[derive(Clone, Debug)]
pub struct Resolver {
    settings: Settings,
    search: Search,
}

impl Resolver {
    /// A resolver that uses the servers and search domains of `/etc/resolv.conf`.
    #[must_use]
    pub fn system() -> Self {
        let (settings, search) = settings::system();
        Self { settings, search }
    }

    /// A resolver that queries the servers in `settings`, and has no search domains.
    #[must_use]
    pub fn new(settings: Settings) -> Self {
        Self { settings, search: Search::default() }
    }

    /// The service records of a name, those of the lowest priority number first and otherwise in
    /// the server's order; never empty. The first search domain that has any is used.
    pub fn services(&self, name: &str) -> Result<Vec<Service>, DnsError> {
        let failed = |(server, reason)| DnsError { name: name.to_string(), server, reason };
        let mut failure = (None, Reason::BadName);
        for candidate in self.search.candidates(name) {
            match self.records((candidate, Rtype::SRV), lookup::services) {
                Ok((server, services)) if services.iter().any(|it| it.host.is_empty()) => {
                    return Err(failed((Some(server), Reason::NotOffered)));
                }
                Ok((_, mut services)) => {
                    services.sort_by_key(|service| service.priority);
                    return Ok(services);
                }
                // A timeout or a server failure explains more than a later "no such host".
                Err(next) if matches!(failure.1, Reason::BadName | Reason::NoSuchHost) => {
                    failure = next;
                }
                Err(_) => {}
            }
        }
        Err(failed(failure))
    }

    /// The same resolver, but it asks each server only once, and waits only for `timeout`.
    pub(crate) fn with_single_attempt(mut self, timeout: Duration) -> Self {
        (self.settings.timeout, self.settings.attempts) = (timeout, 1);
        self
    }

    /// The IPv4 and then the IPv6 addresses of a name, from the first search domain that has any. As musl
    /// does, it asks all servers at once, and takes the first answer.
    async fn addresses(&self, name: &str) -> Option<Vec<IpAddr>> {
        for candidate in self.search.candidates(name) {
            let ask = |server: &SocketAddr| {
                lookup::addresses(*server, candidate.clone(), self.settings.timeout)
            };
            let mut queries = JoinSet::from_iter(self.settings.servers.iter().map(ask));
            while let Some(result) = queries.join_next().await {
                match result {
                    Ok(Ok(found)) if found.is_empty() => break,
                    Ok(Ok(found)) => return Some(found),
                    _ => {}
                }
            }
        }
        None
    }

    /// The names in all PTR records of an address; never empty.
    pub(crate) fn names(&self, address: IpAddr) -> Result<Vec<String>, DnsError> {
        let name = DomainName::reverse_from_addr(address).map_err(|_| (None, Reason::BadName));
        match name.and_then(|name| self.records((name, Rtype::PTR), lookup::pointers)) {
            Ok((_, names)) => Ok(names),
            Err((server, reason)) => Err(DnsError { name: address.to_string(), server, reason }),
        }
    }

    /// Follows CNAME records until `read` finds records. Also returns the server that had them.
    fn records<T>(
        &self,
        (mut name, kind): (DomainName, Rtype),
        read: fn(&Answer, &DomainName) -> Result<Vec<T>, Reason>,
    ) -> Result<(SocketAddr, Vec<T>), Failure> {
        for _ in 0..ALIASES_MAX {
            let (server, answer) = self.query(&name, kind)?;
            let failed = |reason| (Some(server), reason);
            let owner = answer.canonical_name().ok_or_else(|| failed(Reason::Aliases))?.to_vec();
            let records = read(&answer, &owner).map_err(failed)?;
            if !records.is_empty() {
                return Ok((server, records));
            }
            if owner == name {
                return Err(failed(Reason::NoSuchHost));
            }
            name = owner;
        }
        Err((None, Reason::Aliases))
    }

    /// Queries the servers in order, for the configured number of attempts. NXDOMAIN is final, and any other
    /// failure moves on to the next server.
    fn query(&self, name: &DomainName, kind: Rtype) -> Result<(SocketAddr, Answer), Failure> {
        let mut last = (None, Reason::Unreachable("no name server is configured".into()));
        for _ in 0..self.settings.attempts {
            for server in &self.settings.servers {
                match lookup::query(*server, (name.clone(), kind), self.settings.timeout) {
                    Ok(answer) => return Ok((*server, answer)),
                    Err(Reason::NoSuchHost) => return Err((Some(*server), Reason::NoSuchHost)),
                    Err(reason) => last = (Some(*server), reason),
                }
            }
        }
        Err(last)
    }
}
