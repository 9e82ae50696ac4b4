//! Checks a peer's source address against its certificate's subject alternative names. Blocks on DNS.
//!
//! As in etcd, `--peer-skip-client-san-verification` disables the check.

use std::net::IpAddr;
use std::time::Duration;

use quorra_net::host::Identity;

use crate::transport::dns::{self, DnsError, HostsFile, Reason, Resolver};

/// How long the first reverse lookup waits for each name server. With the system's timeout, a server that is
/// down would outlast the peer's handshake.
const SHORT_TIMEOUT: Duration = Duration::from_millis(200);

/// Accepts `address` if its reverse lookup matches a DNS name or wildcard of the certificate, or if one of
/// those names resolves to it. The caller has already compared the IP addresses.
pub(crate) fn check(address: IpAddr, names: &Identity) -> Result<(), String> {
    let (listed, system) = (HostsFile::system().names(address), Resolver::system());
    if !listed.is_empty() || names.dns_names.is_empty() {
        return check_with(address, names, || Ok(listed));
    }
    let patient = || system.names(address);
    match system.clone().with_single_attempt(SHORT_TIMEOUT).names(address) {
        Err(DnsError { reason: Reason::Unreachable(_), .. }) => check_with(address, names, patient),
        // This answer may be from a later server, which knows less than a slow first one.
        quick => {
            check_with(address, names, || quick).or_else(|_| check_with(address, names, patient))
        }
    }
}

fn check_with(
    address: IpAddr,
    names: &Identity,
    reverse_lookup: impl FnOnce() -> Result<Vec<String>, DnsError>,
) -> Result<(), String> {
    if names.dns_names.is_empty() {
        let valid: Vec<_> = names.addresses.iter().map(IpAddr::to_string).collect();
        return Err(format!("x509: certificate is valid for {}, not {address}", valid.join(", ")));
    }
    let own = reverse_lookup();
    if own.iter().flatten().any(|own| names.dns_names.iter().any(|name| covers(name, own))) {
        return Ok(());
    }
    let has_address = |name: &&String| {
        dns::resolve(name, 0).is_ok_and(|found| found.iter().any(|found| found.ip() == address))
    };
    if names.dns_names.iter().filter(|name| !name.starts_with("*.")).any(|name| has_address(&name))
    {
        return Ok(());
    }
    let reason = match own {
        Ok(own) => format!("the reverse lookup returned {own:?}"),
        Err(error) => error.to_string(),
    };
    Err(format!(
        "tls: \"{address}\" does not match any of DNSNames {:?} ({reason})",
        names.dns_names
    ))
}

fn covers(name: &str, own: &str) -> bool {
    let own = own.trim_end_matches('.');
    match name.strip_prefix('*') {
        Some(suffix) if suffix.starts_with('.') => own.ends_with(suffix),
        _ => own == name,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_comes_from_where_its_certificate_says() {
        let names = |dns: &[&str], addresses: &[[u8; 4]]| Identity {
            dns_names: dns.iter().map(|name| (*name).to_string()).collect(),
            addresses: addresses.iter().map(|octets| IpAddr::from(*octets)).collect(),
            ..Identity::default()
        };
        let loopback = IpAddr::from([127, 0, 0, 1]);
        let check = |address, names: &Identity| {
            check_with(address, names, || {
                Ok(vec!["a.clients.test".into(), "m0.members.test".into()])
            })
        };
        assert_eq!(check(loopback, &names(&["localhost"], &[])), Ok(()));
        assert_eq!(check(loopback, &names(&["*.members.test"], &[])), Ok(()), "the second name");
        assert_eq!(
            check(loopback, &names(&[], &[[10, 0, 0, 1]])),
            Err("x509: certificate is valid for 10.0.0.1, not 127.0.0.1".into())
        );
        let error = check(loopback, &names(&["*.other.test"], &[[10, 0, 0, 1]]));
        let error = error.expect_err("no name of the address is below the wildcard");
        assert!(error.starts_with("tls: \"127.0.0.1\" does not match any of DNSNames"), "{error}");
    }

    #[test]
    fn wildcards_cover_what_is_below_them() {
        assert!(covers("*.b.example", "a.b.example."));
        assert!(covers("a.b.example", "a.b.example"));
        assert!(!covers("*.b.example", "b.example"));
        assert!(!covers("*", "a"), "only a whole label is a wildcard");
    }
}
