//! Serves the dashboard at `/ui/` from files that are embedded in the binary.
//!
//! The dashboard and its API (`/v3/quorra/`) are only for the member's own origin, and never get
//! CORS headers. To prevent DNS rebinding, browsers are served only if `Host` is an IP address or a
//! known name of the member.

use std::net::IpAddr;
use std::sync::LazyLock;

use bytes::Bytes;
use crc32c::crc32c;

use super::{Begun, View, respond};
use crate::go::http::{method_not_allowed, not_found, plain_error, without_port};
use crate::http::{Method, Request, Response};
use crate::options::Ui;

/// The error for a write from a read-only dashboard.
pub(super) const READ_ONLY: &str =
    "the dashboard is read-only: start the member with --ui=edit to allow changes";

macro_rules! files {
    ($($name:literal: $media_type:literal,)*) => {
        [$(($name, $media_type, include_bytes!(concat!("../../ui/", $name))),)*]
    };
}

/// Name, media type, content.
const FILES: &[(&str, &str, &[u8])] = &files! {
    "story.js": "text/javascript; charset=utf-8",
    "style.css": "text/css; charset=utf-8",
    "mark.svg": "image/svg+xml",
    "access.js": "text/javascript; charset=utf-8",
    "app.js": "text/javascript; charset=utf-8",
    "catalog.js": "text/javascript; charset=utf-8",
    "chart.js": "text/javascript; charset=utf-8",
    "cluster.js": "text/javascript; charset=utf-8",
    "dom.js": "text/javascript; charset=utf-8",
    "edits.js": "text/javascript; charset=utf-8",
    "health.js": "text/javascript; charset=utf-8",
    "key.js": "text/javascript; charset=utf-8",
    "keys.js": "text/javascript; charset=utf-8",
    "leases.js": "text/javascript; charset=utf-8",
    "limits.js": "text/javascript; charset=utf-8",
    "load.js": "text/javascript; charset=utf-8",
    "places.js": "text/javascript; charset=utf-8",
    "rights.js": "text/javascript; charset=utf-8",
    "rows.js": "text/javascript; charset=utf-8",
    "server.js": "text/javascript; charset=utf-8",
    "services.js": "text/javascript; charset=utf-8",
    "states.js": "text/javascript; charset=utf-8",
    "timeline.js": "text/javascript; charset=utf-8",
    "values.js": "text/javascript; charset=utf-8",
    "watch.js": "text/javascript; charset=utf-8",
};
const INDEX: &str = include_str!("../../ui/index.html");
/// This script runs when the other files are missing, so its URL is the same in every version.
const RELOAD: &[u8] = include_bytes!("../../ui/reload.js");

/// The Content Security Policy: no resources from other origins, and no HTML built from strings.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
                      connect-src 'self'; base-uri 'none'; form-action 'none'; \
                      frame-ancestors 'none'; require-trusted-types-for 'script'; \
                      trusted-types 'none'";

/// The virtual directory of the assets, and `index.html` with links into it. The directory's name
/// is a checksum of the files, so browsers may cache them forever.
static FIRST: LazyLock<(String, String)> = LazyLock::new(|| {
    let sums =
        FILES.iter().map(|(_, _, content)| crc32c(content)).chain([crc32c(INDEX.as_bytes())]);
    let folder = format!("{:08x}", sums.fold(0, |all: u32, sum| all.rotate_left(5) ^ sum));
    let mut index = INDEX.to_owned();
    for (name, ..) in FILES {
        index = index.replace(&format!("=\"{name}\""), &format!("=\"{folder}/{name}\""));
    }
    (folder, index)
});

/// Whether a decoded and cleaned path belongs to the dashboard or its API.
pub(super) fn is_own(path: &[u8]) -> bool {
    let begins = |front: &[u8]| path.starts_with(front);
    path == b"/ui" || begins(b"/ui/") || begins(b"/v3/quorra/") || begins(b"/v3beta/quorra/")
}

/// Refuses a browser request with an unknown `Host`. API calls without `Origin` pass: they come
/// from other programs, which DNS rebinding does not affect.
pub(super) fn check_host(request: &Request, path: &[u8], view: View<'_>) -> Option<Response> {
    if !path.starts_with(b"/ui") && request.headers.first("origin").is_none() {
        return None;
    }
    let host = without_port(request.headers.first("host").unwrap_or_default());
    let host = std::str::from_utf8(host).unwrap_or("?").trim_matches(['[', ']']);
    let is_address = host.is_empty() || host.parse::<IpAddr>().is_ok();
    let members = view.replica.membership().members.values();
    let urls = view.options.client_urls.iter().chain(members.flat_map(|it| &it.client_urls));
    let mut names = urls.filter_map(|url| {
        let authority = url.split_once("://")?.1;
        std::str::from_utf8(without_port(authority.as_bytes())).ok()
    });
    let is_listed = |name: &String| name.eq_ignore_ascii_case(host);
    let is_known = is_address
        || host.eq_ignore_ascii_case("localhost")
        || names.any(|name| name.eq_ignore_ascii_case(host))
        || view.options.host_whitelist.iter().any(is_listed);
    (!is_known).then(|| {
        let text = format!(
            "{host:?} is not a known host name of this member. Open the dashboard by IP address, \
             or add the name to --advertise-client-urls or --host-whitelist"
        );
        plain_error(421, &text)
    })
}

/// Whether a browser has opened the root URL, and should be redirected to the dashboard.
pub(super) fn leads(request: &Request, path: &[u8], view: View<'_>) -> bool {
    let accept = || request.headers.first("accept").unwrap_or_default();
    let is_browser = || accept().windows(9).any(|part| part == b"text/html");
    path == b"/" && request.method == Method::Get && is_browser() && view.options.ui != Ui::Off
}

/// The redirect to the dashboard. It is relative, so that it works under a proxy's path prefix.
pub(super) fn lead() -> Response {
    Response::new(302, Bytes::new()).with("Location", &b"ui/"[..])
}

/// Serves the dashboard or one of its assets. `path` starts with `/ui`.
pub(super) fn begin(request: &Request, path: &[u8], view: View<'_>) -> Begun {
    if view.options.ui == Ui::Off {
        return respond(not_found());
    }
    if !matches!(request.method, Method::Get | Method::Head) {
        return respond(method_not_allowed("GET"));
    }
    let Some(name) = path.strip_prefix(b"/ui/") else {
        return respond(Response::new(302, Bytes::new()).with("Location", &b"ui/"[..]));
    };
    let (folder, index) = &*FIRST;
    if name.is_empty() {
        return respond(first(request, folder, index));
    }
    if name == b"reload.js" {
        let script = Response::new(200, Bytes::from_static(RELOAD));
        return respond(
            guarded(script, "text/javascript; charset=utf-8")
                .with("Cache-Control", &b"no-cache"[..]),
        );
    }
    let name = name.strip_prefix(folder.as_bytes()).and_then(|name| name.strip_prefix(b"/"));
    let file = FILES.iter().find(|(known, ..)| Some(known.as_bytes()) == name);
    respond(file.map_or_else(not_found, |(_, media_type, content)| {
        guarded(Response::new(200, Bytes::from_static(content)), media_type)
            .with("Cache-Control", &b"public, max-age=31536000, immutable"[..])
    }))
}

fn first(request: &Request, folder: &str, index: &'static str) -> Response {
    let tag = format!("\"{folder}\"");
    let is_known = request.headers.first("if-none-match") == Some(tag.as_bytes());
    let (status, body) = if is_known { (304, "") } else { (200, index) };
    guarded(Response::new(status, Bytes::from_static(body.as_bytes())), "text/html; charset=utf-8")
        .with("Cache-Control", &b"no-cache"[..])
        .with("ETag", tag)
}

fn guarded(response: Response, media_type: &'static str) -> Response {
    response
        .with("Content-Type", media_type.as_bytes())
        .with("Content-Security-Policy", POLICY.as_bytes())
        .with("X-Content-Type-Options", &b"nosniff"[..])
        .with("Referrer-Policy", &b"no-referrer"[..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_file_that_is_asked_for_is_there() {
        let (folder, index) = &*FIRST;
        let all = FILES.iter().map(|(_, _, content)| String::from_utf8_lossy(content));
        for text in all.chain([index.into()]) {
            let imports = text.split("from './").skip(1).map(|rest| rest.split('\'').next());
            let folder = format!("=\"{folder}/");
            let named = text.split(&folder).skip(1).map(|rest| rest.split('"').next());
            for name in imports.chain(named).flatten() {
                assert!(FILES.iter().any(|(known, ..)| *known == name), "{name} is missing");
            }
        }
        assert!(!index.contains("=\"app.js\""), "files are asked for by their folder");
        let bytes: usize = FILES.iter().map(|(_, _, content)| content.len()).sum();
        assert!(bytes < 200_000, "the page has {bytes} bytes");
    }
}
