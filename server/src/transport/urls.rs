//! Listen and advertise URLs.
//!
//! As in etcd, a URL has a scheme, a host and a port, but no path. Lists are sorted and deduplicated, because
//! member IDs are hashed from them.

use std::fmt;
use std::net::{IpAddr, SocketAddr};

/// The transport that a URL selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scheme {
    /// TCP.
    Http,
    /// TLS over TCP.
    Https,
    /// A unix socket.
    Unix,
    /// TLS over a unix socket.
    Unixs,
}

impl Scheme {
    /// Whether TLS is spoken.
    #[must_use]
    pub fn is_secure(self) -> bool {
        matches!(self, Self::Https | Self::Unixs)
    }

    fn name(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Https => "https",
            Self::Unix => "unix",
            Self::Unixs => "unixs",
        }
    }
}

/// A URL of a listener or of a member.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Url {
    /// The transport.
    pub scheme: Scheme,
    /// `host:port`; for unix sockets the path.
    pub address: String,
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", self.scheme.name(), self.address)
    }
}

impl Url {
    /// Reads one URL; the error is etcd's.
    ///
    /// As in Go, the scheme may be in any letter case, and `unix:PATH` needs no slashes. A user
    /// name, a query and a fragment are accepted and dropped: they do not change the address.
    pub fn parse(text: &str) -> Result<Self, String> {
        let refused = || format!("URL scheme must be http, https, unix, or unixs: {text}");
        let (scheme, rest) = text.split_once(':').ok_or_else(refused)?;
        let mut schemes = [Scheme::Http, Scheme::Https, Scheme::Unix, Scheme::Unixs].into_iter();
        let scheme =
            schemes.find(|it| scheme.eq_ignore_ascii_case(it.name())).ok_or_else(refused)?;
        if matches!(scheme, Scheme::Unix | Scheme::Unixs) {
            return Ok(Self { scheme, address: rest.strip_prefix("//").unwrap_or(rest).into() });
        }
        let rest = rest.strip_prefix("//").unwrap_or_default();
        let (authority, behind) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        let address = authority.rsplit_once('@').map_or(authority, |(_, address)| address);
        if split_port(address).is_none() {
            return Err(format!(r#"URL address does not have the form "host:port": {text}"#));
        }
        if behind.starts_with('/') {
            return Err(format!("URL must not contain a path: {text}"));
        }
        Ok(Self { scheme, address: address.to_string() })
    }

    /// Parses a comma-separated list, then sorts and deduplicates it.
    pub fn parse_list(text: &str) -> Result<Vec<Self>, String> {
        let mut urls =
            text.split(',').map(|url| Self::parse(url.trim())).collect::<Result<Vec<_>, _>>()?;
        urls.sort_by_cached_key(Self::to_string);
        urls.dedup();
        Ok(urls)
    }

    /// The host, without the brackets of an IPv6 address.
    #[must_use]
    pub fn host(&self) -> &str {
        let host = split_port(&self.address).map_or(self.address.as_str(), |(host, _)| host);
        host.trim_start_matches('[').trim_end_matches(']')
    }

    /// The port; zero for a unix socket.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.checked_port().unwrap_or(0)
    }

    /// The port, or an error if it is out of range. An empty port is zero, as in Go.
    pub(crate) fn checked_port(&self) -> Result<u16, String> {
        match split_port(&self.address) {
            None | Some((_, "")) => Ok(0),
            Some((_, port)) => port
                .parse()
                .map_err(|_| format!("invalid port in {self}: a port is at most {}", u16::MAX)),
        }
    }

    /// The address to listen on. The host must be an IP address or `localhost`: DNS is not consulted.
    pub fn bind_address(&self) -> Result<SocketAddr, String> {
        let refused = || format!("expected IP in URL for binding ({self})");
        let ip = match self.host() {
            "" => IpAddr::from([0, 0, 0, 0]),
            "localhost" => IpAddr::from([127, 0, 0, 1]),
            host => host.parse().map_err(|_| refused())?,
        };
        Ok(SocketAddr::new(ip, self.checked_port()?))
    }

    /// Checks that the URL is valid for a listener: a Unix socket, or TCP with a bindable address.
    pub fn check_bindable(&self) -> Result<(), String> {
        match self.scheme {
            Scheme::Unix | Scheme::Unixs => Ok(()),
            Scheme::Http | Scheme::Https => self.bind_address().map(|_| ()),
        }
    }
}

fn split_port(address: &str) -> Option<(&str, &str)> {
    let (host, port) = address.rsplit_once(':')?;
    let bare = !host.contains(':');
    let bracketed = host.starts_with('[') && host.ends_with(']');
    if !bare && !bracketed {
        return None;
    }
    port.bytes().all(|byte| byte.is_ascii_digit()).then_some((host, port))
}

/// The URLs as text, joined by commas.
#[must_use]
pub fn join(urls: &[Url]) -> String {
    strings(urls).join(",")
}

/// The URLs as text.
#[must_use]
pub fn strings(urls: &[Url]) -> Vec<String> {
    urls.iter().map(Url::to_string).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_refused_with_etcds_words() {
        let rows = [
            ("127.0.0.1:2379", "URL scheme must be http, https, unix, or unixs: 127.0.0.1:2379"),
            ("ftp://a:1", "URL scheme must be http, https, unix, or unixs: ftp://a:1"),
            ("http://a", r#"URL address does not have the form "host:port": http://a"#),
            ("http://a:b", r#"URL address does not have the form "host:port": http://a:b"#),
            ("http://::1:80", r#"URL address does not have the form "host:port": http://::1:80"#),
            ("http://a:1/", "URL must not contain a path: http://a:1/"),
        ];
        for (url, error) in rows {
            assert_eq!(Url::parse(url).expect_err(url), error);
        }
    }

    #[test]
    fn lists_are_sorted_and_free_of_doubles() {
        let urls = Url::parse_list("http://b:1, http://a:2,http://b:1").expect("a good list");
        assert_eq!(join(&urls), "http://a:2,http://b:1");
    }

    #[test]
    fn only_addresses_can_be_listened_on() {
        let bind = |url: &str| Url::parse(url).expect(url).bind_address();
        assert_eq!(bind("http://localhost:1"), Ok(SocketAddr::from(([127, 0, 0, 1], 1))));
        assert_eq!(bind("http://[::1]:2").map(|address| address.to_string()), Ok("[::1]:2".into()));
        assert_eq!(bind("http://:3"), Ok(SocketAddr::from(([0, 0, 0, 0], 3))));
        assert_eq!(
            bind("http://example.com:4"),
            Err("expected IP in URL for binding (http://example.com:4)".into())
        );
    }

    #[test]
    fn spellings_that_go_accepts_are_accepted() {
        for (text, expected) in [
            ("HTTP://Host:1", "http://Host:1"),
            ("Https://[::1]:1", "https://[::1]:1"),
            ("http://user:password@a:1?query#fragment", "http://a:1"),
            ("http://a:", "http://a:"),
            ("unix:/run/a.sock", "unix:///run/a.sock"),
            ("UNIXS:a.sock", "unixs://a.sock"),
        ] {
            assert_eq!(Url::parse(text).expect(text).to_string(), expected);
        }
    }

    #[test]
    fn a_port_out_of_range_can_be_advertised_but_not_used() {
        let url = Url::parse("http://127.0.0.1:237900").expect("etcd accepts it");
        let error = "invalid port in http://127.0.0.1:237900: a port is at most 65535";
        assert_eq!(url.bind_address(), Err(error.into()));
        assert_eq!(url.resolve().map_err(|error| error.to_string()), Err(error.into()));
    }
}
