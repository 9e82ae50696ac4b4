//! `--discovery-srv`: finds members and client URLs in DNS SRV records.
//!
//! Members are listed under `_etcd-server-ssl._tcp` (TLS) and `_etcd-server._tcp` (plaintext). Both are
//! queried, and the results are merged. Clients query `_etcd-client-ssl._tcp` and `_etcd-client._tcp`.
//! `--discovery-srv-name NAME` appends `-NAME` to the first label.
//!
//! SRV records carry no member names. A member recognizes itself by its addresses and numbers the others,
//! which suffices because member IDs do not depend on names. Numbering continues across both lookups, and a
//! target in both counts once. etcd 3.4 differs: it runs the second lookup only if the first fails, and then
//! returns that failure.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use super::{DnsError, Resolver};
use crate::transport::urls::{Scheme, Url};

/// The label suffix and URL scheme of each lookup.
const LOOKUPS: [(&str, Scheme); 2] = [("-ssl", Scheme::Https), ("", Scheme::Http)];

/// The flags that select which SRV records are looked up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceRecords {
    /// `--discovery-srv`
    pub domain: String,
    /// `--discovery-srv-name`; empty for none.
    pub name: String,
}

fn record(service: &str, ending: &str, records: &ServiceRecords) -> String {
    let ServiceRecords { domain, name } = records;
    let name = if name.is_empty() { String::new() } else { format!("-{name}") };
    format!("_{service}{ending}{name}._tcp.{domain}")
}

fn url(scheme: Scheme, host: &str, port: u16) -> Url {
    Url { scheme, address: format!("{host}:{port}") }
}

/// The client URLs in a domain's SRV records, with TLS URLs first.
///
/// # Errors
/// Both lookups failed, and why.
pub fn client_endpoints(resolver: &Resolver, records: &ServiceRecords) -> Result<Vec<Url>, String> {
    let mut found = Vec::new();
    let mut errors = Vec::new();
    for (ending, scheme) in LOOKUPS {
        match resolver.services(&record("etcd-client", ending, records)) {
            Ok(services) => {
                found.extend(services.iter().map(|each| url(scheme, &each.host, each.port)));
            }
            Err(error) => errors.push(error.to_string()),
        }
    }
    match found.is_empty() {
        true => Err(format!("dns lookup errors: {}", errors.join(" and "))),
        false => Ok(found),
    }
}

/// The members in a domain's SRV records, in `--initial-cluster` format. The one at an address of `own` is
/// called `name`, and the others are numbered.
///
/// # Errors
/// If no member is found, or this member's own URLs cannot be resolved.
pub fn server_cluster(
    resolver: &Resolver,
    records: &ServiceRecords,
    name: &str,
    own: &[Url],
) -> Result<String, String> {
    let mut naming = Naming::new(name, own)?;
    let mut errors = Vec::new();
    for (ending, scheme) in LOOKUPS {
        let label = format!("_etcd-server{ending}");
        let queried =
            |error: DnsError| format!("error querying DNS SRV records for {label} {error}");
        match resolver.services(&record("etcd-server", ending, records)).map_err(queried) {
            Ok(services) => {
                for each in services {
                    if let Err(error) = naming.add(&label, url(scheme, &each.host, each.port)) {
                        log::error!("{error}");
                        errors.push(error);
                    }
                }
            }
            Err(error) => errors.push(error),
        }
    }
    match naming.found.is_empty() {
        true => Err(errors.join("; ")),
        false => Ok(naming.found.into_iter().map(|(_, entry)| entry).collect::<Vec<_>>().join(",")),
    }
}

/// Assigns a member name to the target of each SRV record.
struct Naming<'a> {
    name: &'a str,
    /// This member's URLs by all of their addresses.
    own: BTreeMap<SocketAddr, &'a Url>,
    numbers: usize,
    /// Each target's address, with its `NAME=URL` entry.
    found: Vec<(String, String)>,
}

impl<'a> Naming<'a> {
    fn new(name: &'a str, own: &'a [Url]) -> Result<Self, String> {
        let mut addresses = BTreeMap::new();
        for url in own {
            let resolved =
                url.resolve().map_err(|error| format!("cannot resolve {url}: {error}"))?;
            addresses.extend(resolved.into_iter().map(|address| (address, url)));
        }
        Ok(Self { name, own: addresses, numbers: 0, found: Vec::new() })
    }

    fn add(&mut self, label: &str, target: Url) -> Result<(), String> {
        if self.found.iter().any(|(address, _)| *address == target.address) {
            return Ok(());
        }
        let resolved =
            target.resolve().map_err(|error| format!("cannot resolve {target}: {error}"))?;
        let own = resolved.iter().find_map(|address| self.own.get(address));
        let entry = match own {
            Some(own) if own.scheme != target.scheme => {
                return Err(format!(
                    "bootstrap at {target} from DNS for {label} has scheme mismatch with expected \
                     peer {own}"
                ));
            }
            Some(_) => format!("{}={target}", self.name),
            None => format!("{}={target}", self.next_number()),
        };
        log::info!("got bootstrap from DNS for {label} at {entry}");
        self.found.push((target.address, entry));
        Ok(())
    }

    /// The next number that is not this member's own name.
    fn next_number(&mut self) -> usize {
        if self.numbers.to_string() == self.name {
            self.numbers += 1;
        }
        self.numbers += 1;
        self.numbers - 1
    }
}
