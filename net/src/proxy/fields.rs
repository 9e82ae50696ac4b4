//! Decides which HTTP headers the proxy forwards, and which it drops.

use crate::http::{Headers, Request};

/// The hop-by-hop headers (RFC 9110, 7.6.1), including all that etcd strips.
const HOP_BY_HOP: [&str; 10] = [
    "connection",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "trailer",
    "trailers",
    "transfer-encoding",
    "upgrade",
];

/// The request headers to forward to an endpoint. `remote` is the client's address. `authority` becomes the
/// `Host` header if the client sent none.
pub(super) fn of_request(request: &Request, remote: Option<&str>, authority: &str) -> Headers {
    let own = |name: &[u8]| {
        // The proxy sends the whole body at once with its own `Content-Length`, so `Expect` is not needed.
        // `X-Forwarded-For` is rebuilt below.
        is(name, "content-length") || is(name, "expect") || is(name, "x-forwarded-for")
    };
    let mut passed = passing(&request.headers, own);
    if request.headers.first("host").is_none() {
        passed.push(b"Host", authority.as_bytes());
    }
    let before = request.headers.all("x-forwarded-for");
    // A Unix socket has no address, but must still count as a hop.
    let chain: Vec<&[u8]> = before.chain([remote.unwrap_or("unknown").as_bytes()]).collect();
    passed.push(b"X-Forwarded-For", &chain.join(&b", "[..]));
    passed
}

/// How many proxies have passed a request on.
pub(super) fn hops(request: &Request) -> usize {
    let chains = request.headers.all("x-forwarded-for");
    chains.flat_map(|chain| chain.split(|byte| *byte == b',')).count()
}

/// The response headers to forward. The client's connection writes its own length and date.
pub(super) fn of_answer(headers: &Headers) -> Headers {
    passing(headers, |name| is(name, "content-length") || is(name, "date"))
}

/// The client's address for `X-Forwarded-For`, without the port. `None` for a Unix socket.
pub(super) fn address(remote: &str) -> Option<String> {
    let (host, port) = remote.rsplit_once(':')?;
    port.parse::<u16>().ok()?;
    Some(host.trim_start_matches('[').trim_end_matches(']').to_owned())
}

/// Copies the headers that are neither hop-by-hop nor `dropped`.
fn passing(headers: &Headers, dropped: impl Fn(&[u8]) -> bool) -> Headers {
    let named: Vec<&[u8]> = headers
        .all("connection")
        .flat_map(|value| value.split(|byte| *byte == b','))
        .map(<[u8]>::trim_ascii)
        .collect();
    let mut passed = Headers::default();
    for (name, value) in headers.iter() {
        let ends_here = HOP_BY_HOP.iter().any(|field| is(name, field))
            || named.iter().any(|field| name.eq_ignore_ascii_case(field));
        if !ends_here && !dropped(name) {
            passed.push(name, value);
        }
    }
    passed
}

fn is(name: &[u8], field: &str) -> bool {
    name.eq_ignore_ascii_case(field.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::Method;

    fn headers(fields: &[(&str, &str)]) -> Headers {
        let mut headers = Headers::default();
        for (name, value) in fields {
            headers.push(name.as_bytes(), value.as_bytes());
        }
        headers
    }

    fn request(fields: &[(&str, &str)]) -> Request {
        Request::new(Method::Get, "/", headers(fields))
    }

    #[test]
    fn what_is_about_one_connection_ends_at_the_proxy() {
        let given = request(&[
            ("Host", "h"),
            ("Connection", "close, X-Secret"),
            ("x-secret", "1"),
            ("Keep-Alive", "5"),
            ("TE", "trailers"),
            ("Transfer-Encoding", "chunked"),
            ("Upgrade", "h2c"),
            ("Expect", "100-continue"),
            ("Proxy-Authorization", "x"),
            ("Content-Length", "3"),
            ("Authorization", "Basic x"),
            ("X-Etcd-Foo", "y"),
        ]);
        let expected = [
            ("Host", "h"),
            ("Authorization", "Basic x"),
            ("X-Etcd-Foo", "y"),
            ("X-Forwarded-For", "10.0.0.1"),
        ];
        assert_eq!(of_request(&given, Some("10.0.0.1"), "e:1"), headers(&expected));
        let answer = [("Date", "now"), ("Content-Length", "3"), ("Connection", "a"), ("A", "b")];
        assert_eq!(of_answer(&headers(&answer)), headers(&[]));
        assert_eq!(of_answer(&headers(&[("Access", "*")])), headers(&[("Access", "*")]));
    }

    #[test]
    fn the_chain_of_proxies_grows_by_the_client() {
        let given = request(&[("X-Forwarded-For", "a, b"), ("X-Forwarded-For", "c")]);
        let expected = [("Host", "e:1"), ("X-Forwarded-For", "a, b, c, ::1")];
        let remote = address("[::1]:4000");
        assert_eq!(of_request(&given, remote.as_deref(), "e:1"), headers(&expected));
        assert_eq!(address("/run/socket"), None);
        assert_eq!(hops(&Request::new(Method::Get, "/", of_request(&given, None, "e:1"))), 4);
        assert_eq!(address("10.0.0.1:4000").as_deref(), Some("10.0.0.1"));
    }
}
