//! Subject alternative names: their syntax, and matching them against a host.

use std::fmt;
use std::net::IpAddr;

use x509_parser::asn1_rs::Tag;
use x509_parser::prelude::GeneralName;

/// A subject alternative name of one of the four types that Go reads.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Name {
    Dns(String),
    Address(IpAddr),
    Email(String),
    /// `host` is without the port, and empty if the URI has no host.
    Uri {
        text: String,
        host: String,
    },
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Dns(text) | Self::Email(text) | Self::Uri { text, .. } => f.write_str(text),
            Self::Address(address) => address.fmt(f),
        }
    }
}

impl Name {
    /// Skips names of other types. Returns none if a name is malformed.
    pub(super) fn read_all(names: &[GeneralName<'_>]) -> Option<Vec<Self>> {
        let ascii = |text: &str| text.is_ascii().then(|| text.to_string());
        let mut read = Vec::new();
        for name in names {
            read.push(match name {
                GeneralName::DNSName(name) => Self::Dns(ascii(name)?),
                GeneralName::RFC822Name(address) => Self::Email(ascii(address)?),
                GeneralName::URI(uri) => {
                    Self::Uri { text: ascii(uri)?, host: uri_host(uri)?.into() }
                }
                GeneralName::IPAddress(octets) => Self::Address(address(octets)?),
                other if is_malformed(other) => return None,
                _ => continue,
            });
        }
        Some(read)
    }

    /// A wildcard stands for exactly one label, the first.
    pub(super) fn matches_host(&self, host: &str) -> bool {
        let unbracketed = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        match (self, unbracketed.unwrap_or(host).parse::<IpAddr>()) {
            (Self::Address(own), Ok(address)) => own.to_canonical() == address.to_canonical(),
            (Self::Dns(pattern), Err(_)) => {
                let relative = host.strip_suffix('.').unwrap_or(host);
                let parent = pattern.strip_prefix("*.");
                if !is_host_name(relative) || !is_host_name(parent.unwrap_or(pattern)) {
                    return !matches!(host, "" | ".") && pattern.eq_ignore_ascii_case(host);
                }
                match (parent, relative.split_once('.')) {
                    (Some(parent), Some((_, rest))) => parent.eq_ignore_ascii_case(rest),
                    _ => pattern.eq_ignore_ascii_case(relative),
                }
            }
            _ => false,
        }
    }
}

/// Whether this is an email address, DNS name or URI that is not even UTF-8.
pub(super) fn is_malformed(name: &GeneralName<'_>) -> bool {
    matches!(name, GeneralName::Invalid(Tag(1 | 2 | 6), _))
}

pub(super) fn address(octets: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(octets).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(octets).map(IpAddr::from)).ok()
}

fn is_host_name(name: &str) -> bool {
    name.split('.').all(|label| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        !label.is_empty() && !label.starts_with('-') && label.bytes().all(is_allowed)
    })
}

/// Whether a name can be compared with constraints: it is empty, or has only printable labels.
pub(super) fn is_domain(name: &str) -> bool {
    let is_label = |label: &str| !label.is_empty() && label.bytes().all(|b| b.is_ascii_graphic());
    name.is_empty() || name.split('.').all(is_label)
}

/// Splits an email address into its unquoted local part and its domain.
pub(super) fn mailbox(address: &str) -> Option<(String, &str)> {
    let (local, domain) = address.rsplit_once('@')?;
    let is_atom = |atom: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_graphic() && !br#""(),:;<>@[\]"#.contains(&byte);
        !atom.is_empty() && atom.bytes().all(is_allowed)
    };
    let local = match local.strip_prefix('"').and_then(|local| local.strip_suffix('"')) {
        Some(quoted) if !quoted.contains(['"', '\\', '\r', '\n', '\t', '\0']) => quoted,
        None if local.split('.').all(is_atom) => local,
        _ => return None,
    };
    is_domain(domain).then(|| (local.to_string(), domain))
}

/// The host of a URI without its port, or "" if it has none. None if Go cannot parse the URI.
fn uri_host(uri: &str) -> Option<&str> {
    let is_escaped = |text: &str| {
        let mut escapes = text.split('%').skip(1).map(str::as_bytes);
        escapes.all(|rest| rest.get(..2).is_some_and(|hex| hex.iter().all(u8::is_ascii_hexdigit)))
    };
    let (uri, fragment) = uri.split_once('#').unwrap_or((uri, ""));
    if uri.bytes().any(|byte| byte.is_ascii_control()) || !is_escaped(fragment) {
        return None;
    }
    let uri = uri.split_once('?').map_or(uri, |(before, _)| before);
    let rest = match uri.split_once(':').filter(|(scheme, _)| !scheme.contains('/')) {
        Some((scheme, _)) if !is_scheme(scheme) => return None,
        Some((_, opaque)) if !opaque.starts_with('/') => return Some(""),
        Some((_, rest)) => rest,
        None => uri,
    };
    let authority = rest.strip_prefix("//").and_then(|rest| rest.split('/').next()).unwrap_or("");
    let host = authority.rsplit_once('@').map_or(authority, |(_, host)| host);
    let (name, port) = host.rsplit_once(':').filter(|_| !host.ends_with(']')).unwrap_or((host, ""));
    let is_valid = is_escaped(rest)
        && !authority.contains([' ', '\\', '^', '`', '{', '|', '}'])
        && !host.contains('%')
        && is_domain(host)
        && port.bytes().all(|byte| byte.is_ascii_digit());
    is_valid.then_some(name)
}

fn is_scheme(scheme: &str) -> bool {
    scheme.starts_with(|first: char| first.is_ascii_alphabetic())
        && scheme.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_matched_as_in_go() {
        for (pattern, host, expected) in [
            ("*.members", "m0.members", true),
            ("*.Example.org", "A.example.ORG.", true),
            ("etcd_1", "ETCD_1", true),
            ("*.members", "members", false),
            ("*.members", "a.m0.members", false),
            ("m*.members", "m0.members", false),
            ("a.*.org", "a.b.org", false),
            ("*", "localhost", false),
            ("example.org.", "example.org", false),
            ("10.0.0.1", "10.0.0.1", false),
        ] {
            assert_eq!(Name::Dns(pattern.into()).matches_host(host), expected, "{pattern} {host}");
        }
        let address = Name::Address([10, 0, 0, 1].into());
        let hosts = ["10.0.0.1", "[::ffff:10.0.0.1]", "10.0.0.2"];
        assert_eq!(hosts.map(|host| address.matches_host(host)), [true, true, false]);
    }

    #[test]
    fn the_host_of_a_uri_is_found() {
        for (uri, host) in [
            ("spiffe://example.org/ns/a", Some("example.org")),
            ("https://good.org@other.org:8443/?q=%#x", Some("other.org")),
            ("https://other.org#@good.org", Some("other.org")),
            ("https://[::1]:1/", Some("[::1]")),
            ("urn:uuid:1", Some("")),
            ("etcd", Some("")),
            ("https://a b/", None),
            ("https://a..b/", None),
            ("https://a:port/", None),
            ("https://a/%zz", None),
            ("10.0.0.1:2379", None),
        ] {
            assert_eq!(uri_host(uri), host, "{uri}");
        }
    }
}
