//! Parses client endpoints, including their abbreviated forms.

use std::fmt;

use crate::transport::urls::Url;

/// A server's client URL, and the path below which it serves both APIs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// Where to connect.
    pub url: Url,
    /// The path prefix, without a trailing slash. Empty unless the server is behind a gateway.
    pub base: String,
    /// As it was given.
    pub text: String,
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Endpoint {
    /// Parses an endpoint. The scheme defaults to `default_scheme`, and the port to the scheme's. A port
    /// without a host, such as `:2379`, means this machine.
    pub fn parse(text: &str, default_scheme: &str) -> Result<Self, String> {
        let text = text.trim();
        let (scheme, rest) = text.split_once("://").unwrap_or((default_scheme, text));
        let scheme = &*scheme.to_ascii_lowercase();
        // `unix:2379` means port 2379 of a host named `unix`, not a socket path.
        let is_socket_path = ["unix:", "unixs:"]
            .iter()
            .any(|it| text.strip_prefix(it).is_some_and(|path| path.parse::<u16>().is_err()));
        if scheme.starts_with("unix") || is_socket_path {
            return Ok(Self {
                url: Url::parse(text)?,
                base: String::new(),
                text: text.to_string(),
            });
        }
        let (authority, base) = match rest.find('/') {
            Some(slash) => (&rest[..slash], rest[slash..].trim_end_matches('/')),
            None => (rest, ""),
        };
        if authority.is_empty() {
            return Err(format!("the endpoint {text:?} has no host"));
        }
        let ported = authority.rsplit(']').next().is_some_and(|behind| behind.contains(':'));
        let port = match scheme {
            _ if ported => "",
            "https" => ":443",
            _ => ":80",
        };
        let host = if authority.starts_with(':') { "localhost" } else { "" };
        // Go allows brackets around any host, not only around an IPv6 address.
        let authority = match authority.strip_prefix('[').and_then(|it| it.split_once(']')) {
            Some((host, port)) if !host.contains(':') => format!("{host}{port}"),
            _ => authority.to_string(),
        };
        let url = Url::parse(&format!("{scheme}://{host}{authority}{port}"))?;
        if url.port() == 0 {
            return Err(format!("the endpoint {text:?} needs a port from 1 to 65535"));
        }
        Ok(Self { url, base: base.to_string(), text: text.to_string() })
    }

    /// The endpoint as a whole URL.
    #[must_use]
    pub fn full(&self) -> String {
        match self.text.contains("://") {
            true => self.text.clone(),
            false => format!("{}{}", self.url, self.base),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_are_read_as_people_write_them() {
        let rows = [
            ("127.0.0.1:2379", "http", "http://127.0.0.1:2379", ""),
            ("localhost:2379", "https", "https://localhost:2379", ""),
            ("http://host", "https", "http://host:80", ""),
            ("https://host/", "http", "https://host:443", ""),
            ("http://[::1]", "http", "http://[::1]:80", ""),
            ("http://host:1/etcd/", "http", "http://host:1", "/etcd"),
            ("https://[127.0.0.1]:1", "http", "https://127.0.0.1:1", ""),
            ("[host]:1", "http", "http://host:1", ""),
            (":2379", "http", "http://localhost:2379", ""),
            ("https://:2379", "http", "https://localhost:2379", ""),
            ("HTTPS://host", "http", "https://host:443", ""),
            ("unix:/run/a.sock", "http", "unix:///run/a.sock", ""),
            ("unix:2379", "http", "http://unix:2379", ""),
        ];
        for (text, scheme, url, base) in rows {
            let endpoint = Endpoint::parse(text, scheme).expect(text);
            assert_eq!((endpoint.url.to_string().as_str(), endpoint.base.as_str()), (url, base));
            assert_eq!(endpoint.to_string(), text);
        }
        for wrong in ["", "http://", "ftp://a:1", "http://a:b", ":", "a:65536"] {
            assert!(Endpoint::parse(wrong, "http").is_err(), "{wrong}");
        }
    }
}
