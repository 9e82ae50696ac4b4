//! Reads and validates the providers' variables. An error never quotes a value.

use reqwest::Url;

/// The longest value that is put into a URL. Percent-encoded, it stays below the URL limit of 64 KiB.
pub(super) const VALUE_BYTES_MAX: usize = 16 << 10;

/// The first of these variables that is set and not empty.
pub(super) fn variable(names: &[&str]) -> Option<String> {
    let values = names.iter().filter_map(|name| std::env::var(name).ok());
    values.map(|value| value.trim().to_owned()).find(|value| !value.is_empty())
}

/// The content of the file that a variable names.
pub(super) fn file(name: &str, path: &str) -> Result<String, String> {
    // The path is not shown, because the secret itself is sometimes put in its place.
    std::fs::read_to_string(path)
        .map_err(|error| format!("cannot read the file in {name}: {error}"))
}

/// Whether a text can be sent in a header or a query.
pub(super) fn is_sendable(text: &str) -> bool {
    text.len() <= VALUE_BYTES_MAX && text.bytes().all(|it| it == b' ' || it.is_ascii_graphic())
}

/// Checks a value that becomes part of a host name or a path.
pub(super) fn label(name: &str, value: String) -> Result<String, String> {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "-._".contains(it);
    let is_valid = is_sendable(&value) && value.chars().all(is_plain);
    is_valid
        .then_some(value)
        .ok_or_else(|| format!("{name} may contain only letters, digits, and - . _"))
}

pub(super) fn url(name: &str, text: &str) -> Result<Url, String> {
    let is_valid = |url: &Url| {
        matches!(url.scheme(), "http" | "https")
            && !text.contains(['@', '#', '?'])
            && is_sendable(url.as_str())
            && url.as_str().parse::<http::Uri>().is_ok()
    };
    Url::parse(text).ok().filter(is_valid).ok_or_else(|| {
        format!("{name} must be a URL such as https://example.com:9000, without a user or a query")
    })
}

/// The URL of a service that is sent a secret.
pub(super) fn secure_url(name: &str, text: &str) -> Result<Url, String> {
    let url = url(name, text)?;
    let is_loopback = matches!(url.host_str(), Some("localhost" | "127.0.0.1" | "[::1]"));
    (url.scheme() == "https" || is_loopback)
        .then_some(url)
        .ok_or_else(|| format!("{name} must use https"))
}

/// A URL to which a path can be appended.
pub(super) fn base(url: &Url) -> &str {
    url.as_str().trim_end_matches('/')
}
