//! Turns a request into an operation. Nothing here depends on the store.

use bytes::Bytes;
use prost::Message;
use quorra_core::store::v3::Interval;
use quorra_core::time::Duration;
use serde_json::{Map, Value};

use super::conditions::Conditions;
use super::error::Error;
use super::keys::Page;
use super::query::{Query, decimal};
use super::services::{Registration, Selection};
use super::wait::Wait;
use super::{DASHBOARD, below, is_read};
use crate::api::v3::kv::ENVELOPE_BYTES;
use crate::catalog::{self, Address, Invalid, Keys, Metadata, Record};
use crate::go::http::decoded;
use crate::http::{Method, Request};
use crate::options::HttpApiOptions;
use crate::proto::PutRequest;

const TIMEOUT: Duration = Duration::from_secs(60);
const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 3600);
const TTL_MAX: Duration = Duration::from_secs(10 * 365 * 24 * 3600);
/// The default TTL of a service instance, the same as in `quorractl catalog register`.
const INSTANCE_TTL_SECONDS: u64 = 10;
/// Large enough for the longest valid service name and address.
const SERVICE_PATH_BYTES_MAX: usize = 1 << 10;
const METADATA_BYTES_MAX: usize = 64 << 10;
const DASHBOARD_RECORDS_MAX: u64 = 20_000;

/// A valid request.
pub(super) struct Operation {
    /// The keys that the operation concerns. For `/services`, the keys under which the instances are stored.
    pub(super) keys: Interval,
    pub(super) action: Action,
    pub(super) conditions: Conditions,
    pub(super) wait: Option<Wait>,
    pub(super) is_stale: bool,
}

pub(super) enum Action {
    Get { revision: i64 },
    List(Page),
    Put { key: Bytes, value: Bytes, ttl: Option<u64> },
    Delete,
    Services(Box<Selection>),
    Register(Box<Registration>),
    Deregister(Box<Keys>),
}

pub(super) fn allowed_methods(path: &[u8]) -> &'static str {
    match below(path, b"/services").map(segments) {
        Some(Ok(segments)) if segments.len() == 2 => "PUT, DELETE, OPTIONS",
        _ if below(path, b"/kv").is_some() => "GET, HEAD, PUT, DELETE, OPTIONS",
        _ => "GET, HEAD, OPTIONS",
    }
}

pub(super) fn operation(
    request: &Request,
    options: &HttpApiOptions,
    bytes_max: usize,
) -> Result<Operation, Error> {
    if request.oversized {
        return Err(Error::TooLarge);
    }
    let path = request.path.strip_prefix(DASHBOARD).unwrap_or(&request.path);
    let (keys, action, query) = match (below(path, b"/kv"), below(path, b"/services")) {
        (Some(rest), _) => of_keys(request, rest, bytes_max)?,
        (_, Some(rest)) => of_services(request, rest, &options.catalog_prefix)?,
        _ => return Err(Error::Method(allowed_methods(path))),
    };
    let conditions = Conditions::parse(&request.headers)?;
    let has_tag = matches!(keys, Interval::Key(_))
        && matches!(action, Action::Get { .. } | Action::Put { .. } | Action::Delete);
    if !has_tag && !conditions.is_empty() {
        return Err(Error::Usage(
            "only a single key has an ETag. Remove If-Match and If-None-Match",
        ));
    }
    Ok(Operation { keys, action, conditions, wait: wait(&query)?, is_stale: query.flag("stale")? })
}

fn of_keys<'a>(
    request: &'a Request,
    path: &[u8],
    bytes_max: usize,
) -> Result<(Interval, Action, Query<'a>), Error> {
    let known: &[_] = match request.method {
        Method::Get | Method::Head => {
            &["key", "prefix", "limit", "after", "keys", "rev", "stale", "wait", "timeout"]
        }
        Method::Put => &["key", "ttl"],
        Method::Delete => &["key", "prefix"],
        _ => return Err(Error::Method(allowed_methods(&request.path))),
    };
    let query = Query::parse(request, known)?;
    let key = match query.bytes("key") {
        Some(key) if path.is_empty() => key,
        Some(_) => return Err(Error::Usage("the key is named twice. Use /kv/KEY or /kv?key=KEY")),
        None => Bytes::copy_from_slice(&decoded(path).ok_or(Error::Escape)?),
    };
    let is_prefix = query.flag("prefix")?;
    let keys = match is_prefix {
        true => Interval::of_prefix(&key),
        false if key.is_empty() => {
            return Err(Error::Usage("no key is named. Use /kv/KEY, /kv?key=KEY or /kv?prefix"));
        }
        false => Interval::Key(key.clone()),
    };
    let action = match request.method {
        Method::Put if request.headers.first("content-range").is_some() => {
            return Err(Error::Usage("PUT replaces the whole value. Remove Content-Range"));
        }
        Method::Put => {
            let put = PutRequest { key, value: request.body.clone(), ..Default::default() };
            if put.encoded_len() + ENVELOPE_BYTES > bytes_max {
                return Err(Error::TooLarge);
            }
            Action::Put { key: put.key, value: put.value, ttl: ttl(&query)? }
        }
        Method::Delete if is_prefix && matches!(&key[..], b"" | b"/") => {
            return Err(Error::Usage(
                "this would delete all keys. Name a longer prefix, or use quorractl del",
            ));
        }
        Method::Delete if keys.bytes() + ENVELOPE_BYTES > bytes_max => return Err(Error::TooLarge),
        Method::Delete => Action::Delete,
        _ => read(&query, is_prefix)?,
    };
    Ok((keys, action, query))
}

fn read(query: &Query<'_>, is_prefix: bool) -> Result<Action, Error> {
    let page = Page {
        revision: query.number("rev")?,
        limit: query.number("limit")?.unsigned_abs(),
        after: query.bytes("after"),
        keys_only: query.flag("keys")?,
    };
    match page {
        _ if is_prefix => Ok(Action::List(page)),
        Page { revision, limit: 0, after: None, keys_only: false } => Ok(Action::Get { revision }),
        _ => Err(Error::Usage("limit, after and keys are for lists. Add the parameter prefix")),
    }
}

/// The decoded segments of a path, which may end with a slash.
fn segments(path: &[u8]) -> Result<Vec<String>, Error> {
    if path.len() > SERVICE_PATH_BYTES_MAX {
        return Err(Error::Usage("the path is too long. Use /services/NAME/HOST:PORT"));
    }
    let parts = path.strip_suffix(b"/").unwrap_or(path).split(|byte| *byte == b'/').skip(1);
    parts.map(|it| Ok(String::from_utf8_lossy(&decoded(it).ok_or(Error::Escape)?).into())).collect()
}

fn of_services<'a>(
    request: &'a Request,
    path: &[u8],
    root: &str,
) -> Result<(Interval, Action, Query<'a>), Error> {
    let segments = segments(path)?;
    match (&segments[..], &request.method) {
        ([] | [_], _) if is_read(request) => selection(request, segments.first(), root),
        ([name, address], Method::Put | Method::Delete) => {
            let address: Address = address.parse()?;
            let keys = Keys::new(root, name, &address)?;
            let record = Interval::Key(keys.record.clone().into());
            if request.method == Method::Delete {
                return Ok((record, Action::Deregister(keys.into()), Query::parse(request, &[])?));
            }
            let query = Query::parse(request, &["ttl"])?;
            let ttl = ttl(&query)?.unwrap_or(INSTANCE_TTL_SECONDS);
            let instance = Registration { keys, address, metadata: metadata(&request.body)?, ttl };
            Ok((record, Action::Register(instance.into()), query))
        }
        ([_, _, _, ..], _) => Err(Error::Path),
        _ => Err(Error::Method(allowed_methods(&request.path))),
    }
}

fn selection<'a>(
    request: &'a Request,
    name: Option<&String>,
    root: &str,
) -> Result<(Interval, Action, Query<'a>), Error> {
    // The dashboard's user can choose another catalog.
    let is_for_dashboard = request.path.starts_with(DASHBOARD);
    let own = if is_for_dashboard { "catalog" } else { "format" };
    let query = Query::parse(request, &["all", own, "stale", "wait", "timeout"])?;
    let chosen = query.value("catalog", "a prefix that ends with a slash", |text| {
        text.ends_with('/').then(|| text.to_owned())
    });
    let root = chosen?.unwrap_or_else(|| root.to_owned());
    let format = query.value("format", "prometheus", |it| (it == "prometheus").then_some(()))?;
    let selection = Selection {
        prefix: name.map_or_else(|| Ok(root.clone()), |it| catalog::service_prefix(&root, it))?,
        root,
        is_one_service: name.is_some(),
        shows_all: query.flag("all")?,
        is_for_prometheus: format.is_some(),
        records_max: if is_for_dashboard { DASHBOARD_RECORDS_MAX } else { 0 },
    };
    let keys = Interval::of_prefix(&selection.prefix.clone().into());
    Ok((keys, Action::Services(selection.into()), query))
}

/// The body is the metadata, or an object with only the field `metadata`, as in the response of `GET
/// /services/NAME`.
fn metadata(body: &[u8]) -> Result<Option<Metadata>, Error> {
    const EXPECTED: &str = "the body must be a JSON object of metadata, such as {\"zone\": \"a\"}";
    if body.len() > METADATA_BYTES_MAX {
        return Err(Invalid::TooLarge.into());
    } else if body.trim_ascii().is_empty() {
        return Ok(None);
    }
    let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
    let fields: Map<_, _> = serde_json::from_slice(body).map_err(|_| Error::Usage(EXPECTED))?;
    let fields = match fields.get("metadata") {
        Some(Value::Object(inner)) if fields.len() == 1 => inner.clone(),
        Some(Value::Object(_)) => return Err(Error::Usage(EXPECTED)),
        _ => fields,
    };
    Ok(Some(Record::metadata_of(fields)?))
}

/// The parameter `ttl` in seconds, rounded up.
fn ttl(query: &Query<'_>) -> Result<Option<u64>, Error> {
    let allowed = Duration::from_secs(1)..=TTL_MAX;
    let ttl = query.duration("ttl", "a duration from 1s to 10y, such as 10s", allowed)?;
    Ok(ttl.map(|it| it.as_secs() + u64::from(it.subsec_millis() > 0)))
}

fn wait(query: &Query<'_>) -> Result<Option<Wait>, Error> {
    let expected = "a revision: the X-Revision of the last response, or 0";
    let after = query.value("wait", expected, |text| decimal(text.as_bytes()))?;
    let allowed = Duration::ZERO..=TIMEOUT_MAX;
    match (after, query.duration("timeout", "a duration of up to 24h, such as 30s", allowed)?) {
        (None, None) => Ok(None),
        (None, Some(_)) => Err(Error::Usage("timeout limits a wait. Add wait=REVISION")),
        _ if query.number("rev")? > 0 => {
            Err(Error::Usage("wait returns the current state. Remove rev or wait"))
        }
        (Some(after), timeout) => Ok(Some(Wait { after, timeout: timeout.unwrap_or(TIMEOUT) })),
    }
}
