//! CORS: the origins from which browsers may send requests, and the response headers for them.
//!
//! A browser sends some requests for any web page, and checks the CORS headers only afterwards. A
//! form on another site could thus write to every member that an operator's browser reaches
//! (CVE-2018-1098). So cross-origin writes are refused unless `--cors` explicitly allows the
//! origin. Reads behave as in etcd. A DNS rebinding attack looks same-origin; `--host-whitelist`
//! protects against that.

use bytes::Bytes;

use crate::http::{Request, Response};

/// `--cors`.
#[derive(Debug)]
pub(crate) struct Origins {
    readers: Readers,
    /// Whether every origin may write, which needs an explicit `*`.
    all_may_write: bool,
}

#[derive(Debug)]
enum Readers {
    All,
    /// Only these origins, which may also write.
    Listed(Vec<String>),
}

impl Origins {
    /// Parses `--cors`. `*` lets every origin read and write. An empty list lets every origin only read.
    pub(crate) fn new(list: &[String]) -> Self {
        let all = list.iter().any(|entry| entry == "*");
        let readers = match all || list.is_empty() {
            true => Readers::All,
            false => Readers::Listed(list.to_vec()),
        };
        Self { readers, all_may_write: all }
    }

    /// The value of `Access-Control-Allow-Origin`, if the request's origin is allowed.
    pub(crate) fn allowed(&self, request: &Request) -> Option<Bytes> {
        if matches!(self.readers, Readers::All) {
            return Some(Bytes::from_static(b"*"));
        }
        let origin = request.headers.first("origin")?;
        self.is_listed(origin).then(|| Bytes::copy_from_slice(origin))
    }

    /// Whether the request comes from a web page of another origin that may not write.
    pub(crate) fn is_foreign(&self, request: &Request) -> bool {
        if self.all_may_write {
            return false;
        }
        // Browsers send this header only over HTTPS or to localhost.
        let site = request.headers.first("sec-fetch-site");
        if site == Some(b"same-origin") {
            return false;
        }
        match request.headers.first("origin") {
            Some(origin) => !self.is_listed(origin) && !is_own(origin, request),
            None => matches!(site, Some(b"cross-site" | b"same-site")),
        }
    }

    fn is_listed(&self, origin: &[u8]) -> bool {
        match &self.readers {
            Readers::All => false,
            Readers::Listed(listed) => listed.iter().any(|entry| entry.as_bytes() == origin),
        }
    }
}

/// Whether the origin matches the request's `Host`. The scheme may differ, because a proxy may
/// terminate TLS.
fn is_own(origin: &[u8], request: &Request) -> bool {
    let authority = origin.strip_prefix(b"https://").or_else(|| origin.strip_prefix(b"http://"));
    let host = request.headers.first("host").filter(|host| !host.is_empty());
    authority.zip(host).is_some_and(|(authority, host)| authority.eq_ignore_ascii_case(host))
}

/// Adds etcd's fields for an allowed origin to an answer.
pub(crate) fn allow(response: &mut Response, origin: &Bytes) {
    response.headers.extend([
        ("Access-Control-Allow-Methods", Bytes::from_static(b"POST, GET, OPTIONS, PUT, DELETE")),
        ("Access-Control-Allow-Origin", origin.clone()),
        (
            "Access-Control-Allow-Headers",
            Bytes::from_static(b"accept, content-type, authorization"),
        ),
    ]);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::{Headers, Method};

    fn is_foreign(cors: &[&str], fields: &[(&str, &str)]) -> bool {
        let mut headers = Headers::default();
        headers.push(b"Host", b"db.example:2379");
        for (name, value) in fields {
            headers.push(name.as_bytes(), value.as_bytes());
        }
        let list: Vec<String> = cors.iter().map(|entry| (*entry).to_owned()).collect();
        let request = Request::new(Method::Put, "", headers);
        Origins::new(&list).is_foreign(&request)
    }

    #[test]
    fn pages_of_other_sites_are_told_from_our_own() {
        let rows: [(&[(&str, &str)], bool); 11] = [
            (&[], false),
            (&[("Origin", "http://db.example:2379")], false),
            (&[("Origin", "https://DB.example:2379")], false),
            (&[("Origin", "http://db.example")], true),
            (&[("Origin", "http://site.example")], true),
            (&[("Origin", "null")], true),
            (&[("Origin", "")], true),
            (&[("Sec-Fetch-Site", "same-origin"), ("Origin", "null")], false),
            (&[("Sec-Fetch-Site", "cross-site")], true),
            (&[("Sec-Fetch-Site", "same-site")], true),
            (&[("Sec-Fetch-Site", "none")], false),
        ];
        for (fields, foreign) in rows {
            assert_eq!(is_foreign(&[], fields), foreign, "{fields:?}");
            assert!(!is_foreign(&["*"], fields), "the operator allows all: {fields:?}");
        }
    }

    #[test]
    fn listed_origins_may_write() {
        let listed = ["https://ui.example"];
        assert!(!is_foreign(&listed, &[("Origin", "https://ui.example")]));
        assert!(!is_foreign(&listed, &[("Origin", "http://db.example:2379")]));
        assert!(is_foreign(&listed, &[("Origin", "https://ui.example:8443")]));
    }
}
