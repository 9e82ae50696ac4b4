//! The HTTP client for stores and credential services. It retries briefly, and follows no redirect.

use std::error::Error;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use http::header::{AUTHORIZATION, CONTENT_LENGTH, RANGE};
use http::{HeaderValue, Method, Response};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use reqwest::{Body, Url, redirect};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};
use tokio::time::{Instant, sleep, timeout};

use super::response::{self, Failure};
use crate::transport::dns::AsyncResolver;

/// The pause before each retry.
const PAUSES: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(1)];
/// A request that has taken this long is not retried here. The caller has its own backoff.
const RETRY_TIME: Duration = Duration::from_secs(2);
/// The retry pauses in the middle of a transfer. They are longer, because the caller could only restart the
/// whole transfer.
const PART_PAUSES: [Duration; 5] = [
    Duration::from_millis(200),
    Duration::from_secs(1),
    Duration::from_secs(2),
    Duration::from_secs(4),
    Duration::from_secs(8),
];
/// Replaces `RETRY_TIME` in the middle of a transfer. Retries reuse the request's signature, which is valid
/// for 15 minutes.
const PART_RETRY_TIME: Duration = Duration::from_secs(600);
const CONNECT_TIME: Duration = Duration::from_secs(5);
/// How long a server may send nothing, beyond the time for the upload at [`UPLOAD_RATE_MIN`].
const SILENCE_TIME: Duration = Duration::from_secs(20);
/// Replaces `SILENCE_TIME` while the server assembles a multipart upload, which can take several minutes.
const COMPLETION_TIME: Duration = Duration::from_secs(600);
/// The slowest upload rate that the timeouts allow for, in bytes per second.
const UPLOAD_RATE_MIN: u64 = 64 << 10;
const REQUEST_TIME: Duration = Duration::from_secs(300);
/// S3 closes idle connections after about 20 seconds.
const IDLE_TIME: Duration = Duration::from_secs(15);
const RESPONSE_BYTES_MAX: usize = 16 << 20;

#[derive(Clone, Debug)]
pub(super) struct Transport {
    client: reqwest::Client,
    tls: ClientConfig,
    /// If set, this client is for a credential service, and sends every request to this origin. So no
    /// fallback in `object_store` can reach another host.
    origin: Option<String>,
    authorization: Option<HeaderValue>,
}

impl Transport {
    /// A client for a store. It trusts the CAs in this file, or else the system's.
    pub(super) fn new(ca_bundle: Option<&str>) -> Result<Self, String> {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let tls = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?
            .with_root_certificates(roots(ca_bundle)?)
            .with_no_client_auth();
        let client = builder(&tls).build().map_err(cause)?;
        Ok(Self { client, tls, origin: None, authorization: None })
    }

    /// A client for a service that issues tokens, such as STS.
    pub(super) fn for_token_service(&self, url: &Url) -> Self {
        Self { origin: Some(url.origin().ascii_serialization()), ..self.clone() }
    }

    /// A client for a metadata service. It bypasses HTTP proxies, which would fetch the credentials of the
    /// proxy's host.
    pub(super) fn for_metadata_service(&self, url: &Url) -> Result<Self, String> {
        let client = builder(&self.tls).no_proxy().build().map_err(cause)?;
        Ok(Self { client, ..self.for_token_service(url) })
    }

    pub(super) fn with_authorization(self, authorization: Option<HeaderValue>) -> Self {
        Self { authorization, ..self }
    }

    pub(super) async fn send(&self, request: &HttpRequest) -> Result<HttpResponse, Failure> {
        let url = match (&self.origin, request.uri().path_and_query()) {
            (Some(origin), path) => format!("{origin}{}", path.map_or("/", |it| it.as_str())),
            (None, _) => request.uri().to_string(),
        };
        let url = Url::parse(&url).map_err(|error| Failure::other(error.to_string()))?;
        let check = if self.origin.is_some() { response::of_service } else { response::of_store };
        let (pauses, retry_time) = match continues_transfer(request) {
            true => (&PART_PAUSES[..], PART_RETRY_TIME),
            false => (&PAUSES[..], RETRY_TIME),
        };
        let (start, mut pauses) = (Instant::now(), pauses.iter().copied());
        loop {
            let response = self.attempt(request, &url).await;
            let response = response.map_err(|text| Failure { kind: ErrorKind::ResourceBusy, text });
            let Failure { kind, text } = match response.and_then(|it| check(request, it)) {
                Ok(response) => return Ok(response.map(Into::into)),
                Err(failure) => failure,
            };
            let may_retry = kind == ErrorKind::ResourceBusy && start.elapsed() < retry_time;
            match pauses.next().filter(|_| may_retry) {
                Some(pause) => sleep(pause).await,
                None => return Err(Failure { kind, text: format!("{}: {text}", url.authority()) }),
            }
        }
    }

    async fn attempt(&self, request: &HttpRequest, url: &Url) -> Result<Response<Vec<u8>>, String> {
        let length = request.body().content_length() as u64;
        let mut outgoing = reqwest::Request::new(request.method().clone(), url.clone());
        *outgoing.headers_mut() = request.headers().clone();
        if let Some(authorization) = &self.authorization {
            outgoing.headers_mut().insert(AUTHORIZATION, authorization.clone());
        }
        if matches!(*request.method(), Method::PUT | Method::POST) {
            outgoing.headers_mut().insert(CONTENT_LENGTH, length.into());
            *outgoing.body_mut() = Some(Body::wrap(request.body().clone()));
        }
        let silence = if completes_upload(request) { COMPLETION_TIME } else { SILENCE_TIME };
        *outgoing.timeout_mut() = Some(REQUEST_TIME.max(silence));
        let upload_time = Duration::from_secs(length / UPLOAD_RATE_MIN);
        let mut incoming = within(silence + upload_time, self.client.execute(outgoing)).await?;
        let mut response = Response::new(Vec::new());
        *response.status_mut() = incoming.status();
        *response.headers_mut() = incoming.headers().clone();
        while let Some(chunk) = within(silence, incoming.chunk()).await? {
            if response.body().len() + chunk.len() > RESPONSE_BYTES_MAX {
                return Err(format!("the response is larger than {RESPONSE_BYTES_MAX} bytes"));
            }
            response.body_mut().extend_from_slice(&chunk);
        }
        // `object_store` needs `Content-Length`, which a chunked response lacks.
        let length = response.body().len();
        response.headers_mut().insert(CONTENT_LENGTH, length.into());
        Ok(response)
    }
}

/// Whether it reads a later range of an object, or sends or completes the parts of an upload.
fn continues_transfer(request: &HttpRequest) -> bool {
    let range = request.headers().get(RANGE);
    let mut parameters = request.uri().query().unwrap_or_default().split('&');
    let is_upload =
        parameters.any(|it| it.starts_with("uploadId=") || it.starts_with("comp=block"));
    range.is_some_and(|range| !range.as_bytes().starts_with(b"bytes=0-"))
        || is_upload && request.method() != Method::DELETE
}

fn completes_upload(request: &HttpRequest) -> bool {
    let mut parameters = request.uri().query().unwrap_or_default().split('&');
    parameters.any(|it| {
        it == "comp=blocklist" || it.starts_with("uploadId=") && request.method() == Method::POST
    })
}

fn builder(tls: &ClientConfig) -> reqwest::ClientBuilder {
    reqwest::Client::builder()
        .tls_backend_preconfigured(tls.clone())
        .user_agent(concat!("quorra/", env!("CARGO_PKG_VERSION")))
        .redirect(redirect::Policy::none())
        .dns_resolver(AsyncResolver)
        .connect_timeout(CONNECT_TIME)
        .pool_idle_timeout(IDLE_TIME)
}

async fn within<T>(
    limit: Duration,
    step: impl Future<Output = reqwest::Result<T>>,
) -> Result<T, String> {
    let silent = |_| format!("no response within {} seconds", limit.as_secs());
    timeout(limit, step).await.map_err(silent)?.map_err(cause)
}

/// The chain of causes, without the URL, which may hold a token.
fn cause(error: reqwest::Error) -> String {
    let error: &dyn Error = &error.without_url();
    let first = error.source().unwrap_or(error);
    let chain = std::iter::successors(Some(first), |&error| error.source());
    Vec::from_iter(chain.map(ToString::to_string)).join(": ")
}

fn roots(ca_bundle: Option<&str>) -> Result<RootCertStore, String> {
    let mut roots = RootCertStore::empty();
    let Some(path) = ca_bundle else {
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        return Ok(roots);
    };
    let found =
        CertificateDer::pem_file_iter(path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    roots.add_parsable_certificates(
        found.map_err(|error| format!("AWS_CA_BUNDLE={path}: {error}"))?,
    );
    if roots.is_empty() {
        return Err(format!("AWS_CA_BUNDLE={path}: it holds no certificate"));
    }
    Ok(roots)
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        // `send` has already retried. The kind `Unknown` keeps `object_store` from retrying again.
        self.send(&request).await.map_err(|failure| HttpError::new(HttpErrorKind::Unknown, failure))
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}
