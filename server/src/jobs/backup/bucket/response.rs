//! Decides whether a response is a success, and describes a failure without quoting a secret.

use std::error::Error;
use std::fmt;
use std::io::ErrorKind;

use http::header::RANGE;
use http::{Method, StatusCode};
use object_store::client::HttpRequest;

type Response = http::Response<Vec<u8>>;

/// The error codes which say that an object or bucket does not exist. A 404 without one of them may come from
/// a proxy or from a wrong endpoint.
const ABSENT: [&str; 4] = ["NoSuchKey", "NoSuchBucket", "BlobNotFound", "ContainerNotFound"];
const EXCERPT_CHARS: usize = 300;

#[derive(Debug)]
pub(super) struct Failure {
    /// `ResourceBusy` if a retry may succeed, `NotSeekable` if a range was not returned, and
    /// `Unsupported` if the presence or absence of a checksum header may be the cause.
    pub(super) kind: ErrorKind,
    pub(super) text: String,
}

impl Failure {
    pub(super) fn other(text: impl Into<String>) -> Self {
        Self { kind: ErrorKind::Other, text: text.into() }
    }

    /// Finds a `Failure` among the causes of an `object_store` error.
    pub(super) fn within<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a Self> {
        error.downcast_ref().or_else(|| Self::within(error.source()?))
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Error for Failure {}

impl From<Failure> for object_store::Error {
    fn from(failure: Failure) -> Self {
        Self::Generic { store: "backup", source: Box::new(failure) }
    }
}

/// Checks a response of a store.
pub(super) fn of_store(request: &HttpRequest, response: Response) -> Result<Response, Failure> {
    let status = response.status().as_u16();
    if request.headers().contains_key(RANGE)
        && (matches!(status, 200 | 416) || status == 206 && response.body().is_empty())
    {
        let text = format!("HTTP {status}: the requested range was not returned");
        return Err(Failure { kind: ErrorKind::NotSeekable, text });
    }
    let body = || String::from_utf8_lossy(response.body());
    // S3 can report a failed write in the body of a 200.
    if !response.status().is_success()
        || request.method() != Method::GET && body().contains("<Error")
    {
        return Err(refusal(request, &response));
    }
    let mut parameters = request.uri().query().unwrap_or_default().split('&');
    if parameters.any(|it| it == "list-type=2" || it == "comp=list") && !is_listing(&body()) {
        let text = refusal(request, &response).text;
        return Err(Failure::other(format!("{text}: the response is not a complete listing")));
    }
    Ok(response)
}

fn is_listing(body: &str) -> bool {
    (body.contains("</ListBucketResult>") || body.contains("</EnumerationResults>"))
        && (element(body, "IsTruncated") != Some("true")
            || element(body, "NextContinuationToken").is_some())
}

/// Quotes only the code and the message of an error. Its other fields may repeat a signature.
fn refusal(request: &HttpRequest, response: &Response) -> Failure {
    let (status, body) = (response.status(), String::from_utf8_lossy(response.body()));
    let header = |name| response.headers().get(name)?.to_str().ok();
    let code = element(&body, "Code").or_else(|| header("x-ms-error-code"));
    let kind = match (status.as_u16(), code.unwrap_or_default()) {
        (404, code) if ABSENT.contains(&code) || request.method() == Method::DELETE => {
            ErrorKind::NotFound
        }
        (_, "AccessDenied" | "ExpiredToken" | "InvalidToken" | "BlobImmutableDueToPolicy") => {
            ErrorKind::PermissionDenied
        }
        (507, _) => ErrorKind::StorageFull,
        (400..=428, code) if code.contains("Quota") => ErrorKind::QuotaExceeded,
        (_, "InternalError" | "SlowDown" | "RequestTimeout") => ErrorKind::ResourceBusy,
        (400, _) if body.contains("x-amz-checksum") => ErrorKind::Unsupported,
        (501, _) => ErrorKind::Unsupported,
        _ => kind_of(status),
    };
    let region = header("x-amz-bucket-region").filter(|_| status.is_redirection());
    let advice = region.map(|region| format!("set AWS_REGION={region}"));
    Failure { kind, text: describe(status, &[code, element(&body, "Message"), advice.as_deref()]) }
}

/// Checks a response of a credential service. Its messages are not quoted: they may repeat a token.
pub(super) fn of_service(request: &HttpRequest, response: Response) -> Result<Response, Failure> {
    let (status, body) = (response.status(), String::from_utf8_lossy(response.body()));
    if !status.is_success() {
        let json: serde_json::Value = serde_json::from_str(&body).unwrap_or_default();
        let entra = json["error_codes"][0].as_u64().map(|number| format!("AADSTS{number}"));
        let codes = [element(&body, "Code"), json["error"].as_str(), entra.as_deref()];
        return Err(Failure { kind: kind_of(status), text: describe(status, &codes) });
    }
    // `object_store` puts EC2's session token into a header, and its role name into a URL, unchecked.
    if ["/api/token", "/security-credentials/"].iter().any(|it| request.uri().path().ends_with(it))
    {
        let is_plain = |it: char| it.is_ascii_alphanumeric() || "+=,.@_-/".contains(it);
        let word = body.trim().to_owned();
        if word.len() > super::environment::VALUE_BYTES_MAX || !word.chars().all(is_plain) {
            return Err(Failure::other("the response is not that of EC2's metadata service"));
        }
        return Ok(response.map(|_| word.into_bytes()));
    }
    Ok(response)
}

fn kind_of(status: StatusCode) -> ErrorKind {
    match status.as_u16() {
        401 | 403 => ErrorKind::PermissionDenied,
        408 | 429 | 500.. => ErrorKind::ResourceBusy,
        _ => ErrorKind::Other,
    }
}

fn describe(status: StatusCode, details: &[Option<&str>]) -> String {
    let start = format!("HTTP {}", status.as_u16());
    details.iter().flatten().fold(start, |text, detail| text + ": " + &excerpt(detail))
}

/// The text of the first XML element with this name, unless it is empty.
fn element<'a>(body: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = body.split_once(&format!("<{name}>"))?;
    Some(rest.split_once('<')?.0.trim()).filter(|text| !text.is_empty())
}

/// The beginning of the first line.
pub(super) fn excerpt(text: &str) -> String {
    text.chars().take_while(|it| !it.is_control()).take(EXCERPT_CHARS).collect()
}

#[cfg(test)]
mod tests {
    use ErrorKind::{NotFound, Other, PermissionDenied, ResourceBusy};

    use super::*;

    #[test]
    fn only_the_store_can_say_that_an_object_is_absent() {
        let error = |code| format!("<Error><Code>{code}</Code></Error>");
        for (method, status, body, expected) in [
            ("GET", 404, error("NoSuchKey"), Some(NotFound)),
            ("GET", 404, "<html>no route</html>".into(), Some(Other)),
            ("DELETE", 404, String::new(), Some(NotFound)),
            ("GET", 400, error("ExpiredToken"), Some(PermissionDenied)),
            ("POST", 200, error("SlowDown"), Some(ResourceBusy)),
            ("GET", 200, error("the content of an object"), None),
        ] {
            let request = http::Request::builder().method(method).body(Vec::new().into());
            let response = http::Response::builder().status(status).body(body.into_bytes());
            let (request, response) = (request.expect("valid"), response.expect("valid"));
            assert_eq!(of_store(&request, response.clone()).err().map(|it| it.kind), expected);
            assert_ne!(of_service(&request, response).err().map(|it| it.kind), Some(NotFound));
        }
    }
}
