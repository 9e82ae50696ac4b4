//! The errors and redirects of Go's `net/http`, for requests that never reach a handler.

use std::borrow::Cow;

use bytes::Bytes;

use crate::http::{Method, Request, Response};

/// A plain-text error as Go's `http.Error` writes it: `text` and a newline.
pub(crate) fn plain_error(status: u16, text: &str) -> Response {
    Response::new(status, format!("{text}\n"))
        .with("Content-Type", &b"text/plain; charset=utf-8"[..])
        .with("X-Content-Type-Options", &b"nosniff"[..])
}

/// The response for an unknown path.
pub(crate) fn not_found() -> Response {
    plain_error(404, "404 page not found")
}

/// The response for a method that is not in `allowed`, a comma-separated list without spaces.
pub(crate) fn method_not_allowed(allowed: &'static str) -> Response {
    plain_error(405, "Method Not Allowed").with("Allow", allowed.as_bytes())
}

/// Go's response to a request target that is not a valid URL.
pub(crate) fn bad_request() -> Response {
    Response::new(400, &b"400 Bad Request"[..])
        .with("Content-Type", &b"text/plain; charset=utf-8"[..])
}

/// The path with its percent escapes resolved; none if one is malformed.
#[must_use]
pub fn decoded(path: &[u8]) -> Option<Cow<'_, [u8]>> {
    if !path.contains(&b'%') {
        return Some(Cow::Borrowed(path));
    }
    let digit = |byte: Option<&u8>| byte.and_then(|byte| char::from(*byte).to_digit(16));
    let mut plain = Vec::with_capacity(path.len());
    let mut bytes = path.iter();
    while let Some(byte) = bytes.next() {
        if *byte == b'%' {
            let (high, low) = (digit(bytes.next())?, digit(bytes.next())?);
            plain.push(u8::try_from(high * 16 + low).expect("two hex digits fit a byte"));
        } else {
            plain.push(*byte);
        }
    }
    Some(Cow::Owned(plain))
}

/// Go's `path.Clean`, but keeping a trailing slash. Returns `None`, without allocating, if the path is
/// already clean.
pub(crate) fn cleaned(path: &[u8]) -> Option<Vec<u8>> {
    let inner = path.strip_prefix(b"/").unwrap_or(path);
    let dots = |name: &[u8]| matches!(name, b"." | b"..");
    let ends_with_slash = inner.is_empty() || inner.ends_with(b"/");
    let names = inner.strip_suffix(b"/").unwrap_or(inner);
    let clean = path.starts_with(b"/")
        && (inner.is_empty()
            || names.split(|byte| *byte == b'/').all(|name| !name.is_empty() && !dots(name)));
    if clean {
        return None;
    }
    let mut out = quorra_core::store::v2::Path::clean(path).as_bytes().to_vec();
    if ends_with_slash && out.len() > 1 {
        out.push(b'/');
    }
    Some(out)
}

/// Go's redirect to a clean path.
///
/// A v3 path gets 307, as in etcd 3.7, which preserves the method and body. Others get 301, as in etcd 3.4,
/// after which clients send a GET.
pub(crate) fn moved(request: &Request, clean: &[u8]) -> Response {
    let mut location = escaped(clean);
    if let Some(query) = request.query.as_ref().filter(|query| !query.is_empty()) {
        location.push('?');
        query.iter().for_each(|byte| match byte {
            0x80.. => location.push_str(&format!("%{byte:02x}")),
            _ => location.push(char::from(*byte)),
        });
    }
    let html = "text/html; charset=utf-8";
    let (status, name) = match clean.starts_with(b"/v3") {
        true => (307, "Temporary Redirect"),
        false => (301, "Moved Permanently"),
    };
    let mut response = match request.method {
        Method::Get | Method::Head => {
            let link = html_escaped(&location);
            Response::new(status, format!("<a href=\"{link}\">{name}</a>.\n\n"))
                .with("Content-Type", html.as_bytes())
        }
        _ => Response::new(status, Bytes::new()),
    };
    response.headers.push(("Location", location.into()));
    response
}

/// A path as Go's `net/url` prints it.
fn escaped(path: &[u8]) -> String {
    let mut out = String::with_capacity(path.len());
    for byte in path {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' => out.push(char::from(*byte)),
            b'-' | b'_' | b'.' | b'~' | b'$' | b'&' | b'+' | b',' | b'/' | b':' | b';' | b'='
            | b'@' => out.push(char::from(*byte)),
            _ => out.push_str(&format!("%{byte:02X}")),
        }
    }
    out
}

fn html_escaped(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '"' => out.push_str("&#34;"),
            '\'' => out.push_str("&#39;"),
            other => out.push(other),
        }
    }
    out
}

/// A host field's name: without the port, and without the brackets of an IPv6 address.
pub(crate) fn without_port(host: &[u8]) -> &[u8] {
    if let Some(rest) = host.strip_prefix(b"[") {
        return rest.split(|byte| *byte == b']').next().unwrap_or(rest);
    }
    let mut parts = host.split(|byte| *byte == b':');
    match (parts.next(), parts.next(), parts.next()) {
        (Some(name), Some(_port), None) => name,
        _ => host,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unclean_paths_are_told_where_they_lead() {
        let rows: [(&str, Option<&str>); 14] = [
            ("/", None),
            ("/v2/keys", None),
            ("/v2/keys/", None),
            ("/v2/keys/.a/..b/c.", None),
            ("//version", Some("/version")),
            ("/v2/../version", Some("/version")),
            ("/v2//members", Some("/v2/members")),
            ("/v2/keys/..", Some("/v2")),
            ("/v2/keys/.", Some("/v2/keys")),
            ("/v2/keys/./", Some("/v2/keys/")),
            ("/v2/keys//", Some("/v2/keys/")),
            ("/..", Some("/")),
            ("//", Some("/")),
            ("version", Some("/version")),
        ];
        for (path, expected) in rows {
            let found = cleaned(path.as_bytes());
            assert_eq!(found.as_deref(), expected.map(str::as_bytes), "{path}");
        }
    }

    #[test]
    fn percent_escapes_are_resolved_or_refused() {
        let rows: [(&str, Option<&[u8]>); 6] = [
            ("/a", Some(b"/a")),
            ("/a%2Fb", Some(b"/a/b")),
            ("/%e4%F6", Some(b"/\xe4\xf6")),
            ("/%", None),
            ("/%2", None),
            ("/%zz", None),
        ];
        for (path, expected) in rows {
            assert_eq!(decoded(path.as_bytes()).as_deref(), expected, "{path}");
        }
    }

    #[test]
    fn locations_are_escaped_as_go_escapes_them() {
        assert_eq!(escaped(b"/a b?\xff&;!"), "/a%20b%3F%FF&;%21");
        assert_eq!(html_escaped("/a?b=1&c=<'\">"), "/a?b=1&amp;c=&lt;&#39;&#34;&gt;");
    }

    #[test]
    fn ports_and_brackets_are_cut_from_hosts() {
        let rows = [
            ("good.example", "good.example"),
            ("good.example:2379", "good.example"),
            ("[::1]:2379", "::1"),
            ("::1", "::1"),
            ("", ""),
        ];
        for (host, name) in rows {
            assert_eq!(without_port(host.as_bytes()), name.as_bytes());
        }
    }
}
