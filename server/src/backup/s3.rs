//! A backup target in an S3 bucket. `rusty-s3` signs the requests, and `ureq` sends them.
//!
//! Objects travel in parts, so memory is bounded and a retry repeats only one part. The signature is
//! in the URL, so no URL is ever shown.

use std::collections::BTreeMap;
use std::io::{self, Cursor, Read, Write};
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rusty_s3::actions::{CompleteMultipartUploadResponse, CreateMultipartUpload, ListObjectsV2};
use rusty_s3::{Bucket, Credentials, S3Action, UrlStyle};
use ureq::Agent;
use ureq::http::{Request, Response};
use ureq::tls::{Certificate, RootCerts, TlsConfig};

use super::s3_settings::{credentials, setting};
use super::target::{Fill, Storage};

/// S3 allows 10,000 parts, so an object can have 160 GiB.
const PART_BYTES: usize = 16 << 20;
const RANGE_BYTES: u64 = 8 << 20;
/// The pause before each attempt at a request.
const PAUSES: [Duration; 3] = [Duration::ZERO, Duration::from_millis(200), Duration::from_secs(1)];
const SIGNATURE_TIME: Duration = Duration::from_secs(900);
const CONNECT_TIME: Duration = Duration::from_secs(5);
const RESPONSE_TIME: Duration = Duration::from_secs(20);
const REQUEST_TIME: Duration = Duration::from_secs(300);

pub(super) struct S3 {
    bucket: Bucket,
    prefix: String,
    agent: Agent,
}

impl S3 {
    pub(super) fn new(bucket: &str, prefix: &str) -> Result<Self, String> {
        credentials()?;
        let region = setting(&["AWS_REGION", "AWS_DEFAULT_REGION"], "region")?;
        let region = region.unwrap_or_else(|| "us-east-1".into());
        let endpoint = setting(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"], "endpoint_url")?;
        // A wildcard certificate does not cover a bucket name with dots.
        let is_in_path = endpoint.is_some() || bucket.contains('.');
        let style = if is_in_path { UrlStyle::Path } else { UrlStyle::VirtualHost };
        let endpoint = endpoint.unwrap_or_else(|| format!("https://s3.{region}.amazonaws.com"));
        let url = endpoint.parse().ok().filter(|_| !endpoint.contains('@'));
        let bucket = url.and_then(|url| Bucket::new(url, style, bucket.to_owned(), region).ok());
        let bucket =
            bucket.ok_or("AWS_ENDPOINT_URL must be a URL such as https://s3.example.com:9000")?;
        let tls = TlsConfig::builder()
            .unversioned_rustls_crypto_provider(Arc::new(
                rustls::crypto::aws_lc_rs::default_provider(),
            ))
            .root_certs(roots()?);
        let config = Agent::config_builder()
            .tls_config(tls.build())
            .http_status_as_error(false)
            .max_redirects(0)
            .timeout_connect(Some(CONNECT_TIME))
            .timeout_recv_response(Some(RESPONSE_TIME))
            .timeout_global(Some(REQUEST_TIME));
        Ok(Self { bucket, prefix: prefix.into(), agent: config.build().into() })
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    /// Sends a request, and repeats it while the failure may pass.
    fn send<'a, A: S3Action<'a>>(
        &self,
        action: &A,
        range: Option<&str>,
        body: &[u8],
    ) -> io::Result<Response<Vec<u8>>> {
        let url = action.sign(SIGNATURE_TIME);
        let mut failure = String::new();
        for pause in PAUSES {
            std::thread::sleep(pause);
            match self.attempt(A::METHOD.to_str(), url.as_str(), range, body) {
                Ok(response) if response.status().is_success() => return Ok(response),
                // The range of an empty object.
                Ok(response) if response.status() == 416 => return Ok(response.map(|_| Vec::new())),
                Ok(response) => {
                    failure = refusal(&response);
                    if !(response.status().is_server_error()
                        || matches!(response.status().as_u16(), 408 | 429))
                    {
                        break;
                    }
                }
                Err(error) => failure = error.to_string().replace(url.query().unwrap_or("?"), ""),
            }
        }
        Err(io::Error::other(format!("{}: {failure}", url.authority())))
    }

    fn attempt(
        &self,
        method: &str,
        url: &str,
        range: Option<&str>,
        body: &[u8],
    ) -> Result<Response<Vec<u8>>, ureq::Error> {
        let mut request = Request::builder().method(method).uri(url);
        if let Some(range) = range {
            request = request.header("range", range);
        }
        let response = match method {
            "PUT" | "POST" => self.agent.run(request.body(body)?)?,
            _ => self.agent.run(request.body(())?)?,
        };
        let (head, mut body) = response.into_parts();
        Ok(Response::from_parts(head, body.with_config().limit(2 * RANGE_BYTES).read_to_vec()?))
    }

    fn send_for_text<'a>(&self, action: &impl S3Action<'a>, body: &[u8]) -> io::Result<String> {
        String::from_utf8(self.send(action, None, body)?.into_body()).map_err(io::Error::other)
    }
}

fn login() -> io::Result<Credentials> {
    credentials().map_err(io::Error::other)
}

/// The CAs of `AWS_CA_BUNDLE`, or else the system's.
fn roots() -> Result<RootCerts, String> {
    let found = match setting(&["AWS_CA_BUNDLE"], "ca_bundle")? {
        Some(path) => CertificateDer::pem_file_iter(&path)
            .and_then(Iterator::collect::<Result<Vec<_>, _>>)
            .map_err(|error| error.to_string())
            .and_then(
                |all| if all.is_empty() { Err("it holds no certificate".into()) } else { Ok(all) },
            )
            .map_err(|reason| format!("AWS_CA_BUNDLE={path}: {reason}"))?,
        None => rustls_native_certs::load_native_certs().certs,
    };
    Ok(found.iter().map(|der| Certificate::from_der(der).to_owned()).into())
}

/// The status, and the code and message of S3's error. Its other fields may repeat the signature.
fn refusal(response: &Response<Vec<u8>>) -> String {
    let body = String::from_utf8_lossy(response.body());
    let field = |name: &str| {
        let (_, rest) = body.split_once(&format!("<{name}>"))?;
        Some(String::from_iter(
            rest.chars().take_while(|it| *it != '<' && !it.is_control()).take(200),
        ))
    };
    let parts =
        [Some(format!("HTTP {}", response.status().as_u16())), field("Code"), field("Message")];
    Vec::from_iter(parts.into_iter().flatten()).join(": ")
}

fn malformed(error: impl std::fmt::Display) -> io::Error {
    io::Error::other(format!("the S3 server's response is not understood: {error}"))
}

impl Storage for S3 {
    fn list(&self) -> io::Result<BTreeMap<String, u64>> {
        let (mut sizes, mut token) = (BTreeMap::new(), None);
        loop {
            let login = login()?;
            let mut action = self.bucket.list_objects_v2(Some(&login));
            action.with_prefix(self.key("quorra-"));
            if let Some(token) = token {
                action.with_continuation_token(token);
            }
            let page = ListObjectsV2::parse_response(&self.send_for_text(&action, &[])?)
                .map_err(malformed)?;
            sizes.extend(page.contents.iter().filter_map(|object| {
                Some((object.key.strip_prefix(&self.prefix)?.to_owned(), object.size.unwrap_or(0)))
            }));
            let Some(next): Option<String> = page.next_continuation_token else { return Ok(sizes) };
            token = Some(next);
        }
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn Read + '_>> {
        let key = self.key(name);
        Ok(Box::new(Download { s3: self, key, offset: Some(0), part: Cursor::default() }))
    }

    fn create(&self, name: &str, fill: Fill<'_>) -> io::Result<()> {
        let key = self.key(name);
        let mut upload = Upload { s3: self, key, part: Vec::new(), id: None, tags: Vec::new() };
        let outcome = fill(&mut upload).and_then(|()| upload.complete());
        if let (Err(_), Some(id), Ok(login)) = (&outcome, &upload.id, login()) {
            let abort = self.bucket.abort_multipart_upload(Some(&login), &upload.key, id);
            let _unreachable = self.send(&abort, None, &[]);
        }
        outcome
    }

    fn delete(&self, name: &str) -> io::Result<()> {
        let (login, key) = (login()?, self.key(name));
        self.send(&self.bucket.delete_object(Some(&login), &key), None, &[]).map(drop)
    }
}

struct Download<'a> {
    s3: &'a S3,
    key: String,
    /// Where the next part starts; none after the last.
    offset: Option<u64>,
    part: Cursor<Vec<u8>>,
}

impl Read for Download<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.part.read(buffer)?;
        let Some(offset) = self.offset.filter(|_| count == 0) else { return Ok(count) };
        let (login, range) = (login()?, format!("bytes={offset}-{}", offset + RANGE_BYTES - 1));
        let action = self.s3.bucket.get_object(Some(&login), &self.key);
        let response = self.s3.send(&action, Some(&range), &[])?;
        let has_more = response.status() == 206 && response.body().len() as u64 == RANGE_BYTES;
        self.offset = has_more.then_some(offset + RANGE_BYTES);
        self.part = Cursor::new(response.into_body());
        self.part.read(buffer)
    }
}

/// It becomes a multipart upload when its first part is full.
struct Upload<'a> {
    s3: &'a S3,
    key: String,
    part: Vec<u8>,
    id: Option<String>,
    tags: Vec<String>,
}

impl Upload<'_> {
    fn send_part(&mut self) -> io::Result<()> {
        let (s3, login) = (self.s3, login()?);
        if self.id.is_none() {
            let text =
                s3.send_for_text(&s3.bucket.create_multipart_upload(Some(&login), &self.key), &[])?;
            self.id = Some(
                CreateMultipartUpload::parse_response(&text).map_err(malformed)?.upload_id().into(),
            );
        }
        let number = u16::try_from(self.tags.len() + 1).map_err(io::Error::other)?;
        let action = s3.bucket.upload_part(
            Some(&login),
            &self.key,
            number,
            self.id.as_deref().unwrap_or_default(),
        );
        let response = s3.send(&action, None, &self.part)?;
        let tag = response.headers().get("etag").and_then(|tag| tag.to_str().ok());
        self.tags.push(tag.ok_or_else(|| malformed("a part has no ETag"))?.into());
        self.part.clear();
        Ok(())
    }

    fn complete(&mut self) -> io::Result<()> {
        let (s3, login) = (self.s3, login()?);
        let Some(id) = self.id.clone() else {
            return s3
                .send(&s3.bucket.put_object(Some(&login), &self.key), None, &self.part)
                .map(drop);
        };
        self.send_part()?;
        let tags = self.tags.iter().map(String::as_str);
        let action = s3.bucket.complete_multipart_upload(Some(&login), &self.key, &id, tags);
        // S3 may report a failure in the body of a success.
        let text = s3.send_for_text(&action, action.clone().body().as_bytes())?;
        CompleteMultipartUploadResponse::parse(&text).map(drop).map_err(malformed)
    }
}

impl Write for Upload<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.part.len() == PART_BYTES && !bytes.is_empty() {
            self.send_part()?;
        }
        let count = bytes.len().min(PART_BYTES - self.part.len());
        self.part.extend_from_slice(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
