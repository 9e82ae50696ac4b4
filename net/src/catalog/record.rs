//! The *record* of a service instance: the value that lists its address in the service catalog. Both CoreDNS
//! and etcd's gRPC resolver read it.
//!
//! Anybody who may write to the prefix can store anything there. Names and addresses that pass this module
//! are safe to write into a configuration file without quoting.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use sha2::{Digest, Sha256};

const LABEL_BYTES_MAX: usize = 63;
const HOST_BYTES_MAX: usize = 253;
pub(super) const RECORD_BYTES_MAX: usize = 16 << 10;
/// How long DNS clients may cache a record, in seconds.
const DNS_TTL: u32 = 5;

/// Names and values without control characters.
pub type Metadata = BTreeMap<String, String>;

/// Why a name, an address or a key of the catalog is refused.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
#[allow(missing_docs, reason = "each variant has its message")]
pub enum Invalid {
    #[error(
        "the service name {0:?} must be a DNS label: up to 63 lowercase letters, digits and inner hyphens"
    )]
    Name(String),
    #[error("\"any\" is a wildcard in CoreDNS. Choose another service name")]
    Wildcard,
    #[error("{0:?} must be HOST:PORT or [IPV6]:PORT, with a port from 1 to 65535")]
    Address(String),
    #[error("{0:?} is not an IP address or a host name that clients can connect to")]
    Host(String),
    #[error("the metadata name {0:?} must be a letter, followed by letters, digits, _, - or .")]
    MetadataName(String),
    #[error("the value of the metadata {0:?} contains a control character")]
    MetadataValue(String),
    #[error("the record is larger than {RECORD_BYTES_MAX} bytes")]
    TooLarge,
    #[error("its key does not end with NAME/ID")]
    Key,
    #[error("it is not a service record: {0}")]
    Json(#[from] serde_json::Error),
    #[error("it needs host and port, or Addr, and they must agree")]
    Fields,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Host {
    Ip(IpAddr),
    Name(String),
}

/// A valid host and port.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    host: Host,
    port: u16,
}

impl Address {
    fn new(text: &str, port: u16) -> Result<Self, Invalid> {
        let name = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
        // Resolvers read a name such as 10.5 or 0x7f as an IP address.
        let is_number = |it: &str| it.starts_with("0x") || it.bytes().all(|it| it.is_ascii_digit());
        let is_name = name.len() <= HOST_BYTES_MAX
            && name.split('.').all(is_label)
            && !name.rsplit('.').next().is_some_and(is_number);
        let host = match text.parse::<IpAddr>().map(|ip| ip.to_canonical()) {
            Ok(ip) if !ip.is_unspecified() => Host::Ip(ip),
            Err(_) if is_name => Host::Name(name),
            _ => return Err(Invalid::Host(text.to_owned())),
        };
        let address = Self { host, port };
        if port == 0 { Err(Invalid::Address(address.to_string())) } else { Ok(address) }
    }

    /// Whether the host is an IP address.
    #[must_use]
    pub fn is_ip(&self) -> bool {
        matches!(self.host, Host::Ip(_))
    }

    /// The host, without brackets around an IPv6 address.
    #[must_use]
    pub fn host(&self) -> String {
        match &self.host {
            Host::Ip(ip) => ip.to_string(),
            Host::Name(name) => name.clone(),
        }
    }

    /// Never zero.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// A DNS label that identifies this address.
    #[must_use]
    pub fn id(&self) -> String {
        let host = match &self.host {
            Host::Ip(IpAddr::V4(ip)) => ip.to_string(),
            Host::Ip(IpAddr::V6(ip)) => ip.segments().map(|it| format!("{it:x}")).join("-"),
            Host::Name(name) if name.len() <= 40 && !name.contains('-') => name.clone(),
            // The hash tells a-b.c from a.b-c, and long names from each other.
            Host::Name(name) => {
                let digest = Sha256::digest(name);
                let hash = digest[..8].iter().fold(0, |hash, it| (hash << 8) | u64::from(*it));
                format!("{name:.40}-{hash:016x}")
            }
        };
        format!("{}-{}", host.replace('.', "-"), self.port)
    }
}

impl FromStr for Address {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        let parts = text.rsplit_once(':').and_then(|(host, port)| {
            let host = match host.strip_prefix('[') {
                Some(rest) => rest.strip_suffix(']')?,
                None => (!host.contains(':')).then_some(host)?,
            };
            Some((host, port.parse().ok()?))
        });
        let (host, port) = parts.ok_or_else(|| Invalid::Address(text.to_owned()))?;
        Self::new(host, port)
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.host {
            Host::Ip(ip) => write!(f, "{}", SocketAddr::new(*ip, self.port)),
            Host::Name(name) => write!(f, "{name}:{}", self.port),
        }
    }
}

fn is_label(text: &str) -> bool {
    (1..=LABEL_BYTES_MAX).contains(&text.len())
        && text.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
        && text.trim_matches('-') == text
}

/// # Errors
/// It is not a valid name of a service.
pub fn check_name(name: &str) -> Result<&str, Invalid> {
    match name {
        "any" => Err(Invalid::Wildcard),
        _ if is_label(name) => Ok(name),
        _ => Err(Invalid::Name(name.to_owned())),
    }
}

/// The prefix of a service's records in the catalog at `root`.
///
/// # Errors
/// The name is not valid.
pub fn service_prefix(root: &str, name: &str) -> Result<String, Invalid> {
    Ok(format!("{root}{}/", check_name(name)?))
}

/// The value of the key that lists an instance.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Record {
    /// Where clients connect.
    pub address: Address,
    /// Labels for templates and Prometheus.
    pub metadata: Metadata,
    /// Whether its writer obeys the drain key, with which an operator takes the instance out of service.
    pub is_drainable: bool,
    /// Whether the metadata is in the field `Metadata`, which version 0.4.0 and the gRPC resolver read.
    pub has_legacy_metadata: bool,
}

/// CoreDNS reads `host`, `port` and `ttl`. The gRPC resolver reads `Addr` and `Metadata`.
#[derive(Serialize, Deserialize)]
#[serde(expecting = "a JSON object")]
struct Fields {
    host: Option<String>,
    port: Option<u16>,
    ttl: Option<u32>,
    #[serde(rename = "Addr")]
    address: Option<String>,
    /// An object here makes some Go gRPC clients panic. Go ignores the case of the field's name.
    #[serde(rename = "Metadata", skip_serializing_if = "Option::is_none")]
    legacy_metadata: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    meta: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    drainable: Option<Value>,
}

impl Record {
    /// A record that is not drainable.
    #[must_use]
    pub fn new(address: Address, metadata: Metadata) -> Self {
        Self { address, metadata, is_drainable: false, has_legacy_metadata: false }
    }

    /// # Errors
    /// If the metadata is invalid or the record is too large, so that readers would skip it.
    pub fn encode(&self) -> Result<String, Invalid> {
        check_metadata(&self.metadata)?;
        let mut meta = (!self.metadata.is_empty()).then(|| Value::from_iter(self.metadata.clone()));
        let value = serde_json::to_string(&Fields {
            host: Some(self.address.host()),
            port: Some(self.address.port),
            // Without it, older versions of CoreDNS derive a TTL from the lease ID.
            ttl: Some(DNS_TTL),
            address: Some(self.address.to_string()),
            legacy_metadata: meta.take_if(|_| self.has_legacy_metadata),
            meta,
            drainable: self.is_drainable.then_some(Value::Bool(true)),
        })?;
        if value.len() > RECORD_BYTES_MAX { Err(Invalid::TooLarge) } else { Ok(value) }
    }

    /// # Errors
    /// The value is not a valid record.
    pub fn decode(value: &[u8]) -> Result<Self, Invalid> {
        if value.len() > RECORD_BYTES_MAX {
            return Err(Invalid::TooLarge);
        }
        let fields: Fields = serde_json::from_slice(value)?;
        let for_grpc = fields.address.as_deref().map(Address::from_str).transpose()?;
        let address = match (fields.host, fields.port) {
            (Some(host), Some(port)) => Some(Address::new(&host, port)?)
                .filter(|for_dns| for_grpc.is_none_or(|it| it == *for_dns)),
            (None, None) => for_grpc,
            _ => None,
        };
        Ok(Self {
            has_legacy_metadata: fields.legacy_metadata.is_some(),
            // etcd's gRPC resolver allows any JSON here.
            metadata: match fields.legacy_metadata.or(fields.meta) {
                Some(Value::Object(all)) => Self::metadata_of(all)?,
                _ => Metadata::new(),
            },
            address: address.ok_or(Invalid::Fields)?,
            is_drainable: fields.drainable == Some(Value::Bool(true)),
        })
    }

    /// Values that are not strings become JSON text.
    pub(crate) fn metadata_of(fields: Map<String, Value>) -> Result<Metadata, Invalid> {
        let text = |value: Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let metadata = fields.into_iter().map(|(name, it)| (name, text(it))).collect();
        check_metadata(&metadata).map(|()| metadata)
    }
}

pub(super) fn check_metadata(metadata: &Metadata) -> Result<(), Invalid> {
    for (name, value) in metadata {
        let is_plain = name.bytes().all(|it| it.is_ascii_alphanumeric() || b"_-.".contains(&it));
        if !is_plain || !name.starts_with(|first: char| first.is_ascii_alphabetic()) {
            return Err(Invalid::MetadataName(name.clone()));
        } else if value.contains(char::is_control) {
            return Err(Invalid::MetadataValue(name.clone()));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    #[test]
    fn unusable_addresses_and_records_are_refused() {
        for text in ["a", ":1", "a:0", "a:65536", "::1:80", "0.0.0.0:1", "10.5:1", "http://a:1"] {
            assert!(text.parse::<Address>().is_err(), "{text}");
        }
        for record in [
            json!({ "host": "a" }),
            json!({ "host": "a", "port": 1, "Addr": "b:1" }),
            json!({ "Addr": "a:1", "Metadata": { "__address__": "b" } }),
            json!({ "Addr": "a:1", "Metadata": { "zone": "a\nb" } }),
        ] {
            assert!(Record::decode(record.to_string().as_bytes()).is_err(), "{record}");
        }
    }

    #[test]
    fn other_programs_may_register_any_json_as_metadata() {
        let read = |metadata| {
            let record = json!({ "Op": 0, "Addr": "a:1", "Metadata": metadata });
            json!(Record::decode(record.to_string().as_bytes()).expect("it is valid").metadata)
        };
        assert_eq!(
            read(json!({ "weight": 2, "tags": [1] })),
            json!({ "weight": "2", "tags": "[1]" })
        );
        assert_eq!(read(json!("text")), json!({}));
    }

    fn addresses() -> impl Strategy<Value = Address> {
        let ip = any::<IpAddr>().prop_map(|ip| ip.to_string());
        let host = prop_oneof![ip, "(a{50})?a[.-]a[.-]a"];
        let port = prop_oneof![Just(1), Just(65535)];
        (host, port).prop_filter_map("unspecified", |(host, port)| Address::new(&host, port).ok())
    }

    proptest! {
        #[test]
        fn a_record_is_read_as_it_was_written(
            address in addresses(),
            metadata in prop::collection::btree_map("[a-z][a-z_.-]{0,4}", "[ -~é]{0,8}", 0..3),
            is_drainable: bool,
            is_legacy: bool,
        ) {
            let has_legacy_metadata = is_legacy && !metadata.is_empty();
            let record = Record { address, metadata, is_drainable, has_legacy_metadata };
            let value = record.encode()?;
            prop_assert_eq!(value.to_lowercase().contains("\"metadata\":"), has_legacy_metadata);
            prop_assert_eq!(Record::decode(value.as_bytes())?, record);
        }

        #[test]
        fn ids_are_distinct_dns_labels(addresses in prop::collection::btree_set(addresses(), 8)) {
            let ids = std::collections::BTreeSet::from_iter(addresses.iter().map(Address::id));
            prop_assert_eq!(ids.len(), addresses.len());
            prop_assert!(ids.iter().all(|id| is_label(id)));
        }

        #[test]
        fn an_accepted_address_needs_no_quoting(host in "(a|::1|127.0.0.1)[\\x00-\\x7f]?[a1]?") {
            for record in [json!({ "host": host, "port": 1 }), json!({ "Addr": format!("[{host}]:1") })] {
                if let Ok(Record { address, .. }) = Record::decode(record.to_string().as_bytes()) {
                    let is_plain = |it: u8| it.is_ascii_alphanumeric() || b".:-[]".contains(&it);
                    prop_assert!(address.to_string().bytes().all(is_plain));
                }
            }
        }
    }
}
