//! The instances that should get traffic, as `catalog list` and templates see them.
//!
//! Each such instance of a service has a *record*: a key in the catalog with its address and metadata.

use std::collections::BTreeMap;

pub(crate) use quorra_net::catalog::{Address, Invalid, Metadata, check_name, service_prefix};
use quorra_net::catalog::{Directory, Record, State};
use quorra_net::proto::KeyValue;
use serde::Serialize;

use crate::go;

pub(crate) type Instances = BTreeMap<Address, Metadata>;

/// See [`Record::encode`].
pub(crate) fn encode(address: &Address, metadata: Metadata) -> Result<String, Invalid> {
    Record::new(address.clone(), metadata).encode()
}

/// See [`Record::decode`].
pub(crate) fn decode(value: &[u8]) -> Result<(Address, Metadata), Invalid> {
    Record::decode(value).map(|it| (it.address, it.metadata))
}

/// The valid keys of the catalog at `root`, and a warning for each other key.
pub(super) fn directory(root: &str, pairs: &[KeyValue]) -> (Directory, Vec<String>) {
    let mut directory = Directory::new(root);
    let warnings =
        Vec::from_iter(pairs.iter().filter_map(|KeyValue { key, value, lease, .. }| {
            let reason = directory.add(key, value, *lease).err()?;
            Some(format!("skipped {}: {reason}", go::quote(key)))
        }));
    (directory, warnings)
}

/// The service and address of each instance that `catalog drain` has taken out of service. `pairs` are the
/// status and drain keys of the catalog at `root`.
pub(crate) fn drained(root: &str, pairs: &[KeyValue]) -> Vec<(String, Address)> {
    let mut found = Vec::new();
    for (name, instances) in directory(root, pairs).0.take_services() {
        let drained = instances.into_iter().filter(|(_, it)| it.state() == State::Drained);
        found.extend(drained.map(|(address, _)| (name.clone(), address)));
    }
    found
}

/// The valid records by service, and a warning for each other key.
#[derive(Default)]
pub(crate) struct Catalog {
    pub(crate) services: BTreeMap<String, Instances>,
    pub(crate) warnings: Vec<String>,
}

impl Catalog {
    /// All keys of `pairs` begin with `root`. Records of a service with the same address count as one.
    pub(crate) fn parse(root: &str, pairs: &[KeyValue]) -> Self {
        let (mut directory, warnings) = directory(root, pairs);
        let services = directory.take_services().into_iter().filter_map(|(name, instances)| {
            let passing = instances.into_iter().filter(|(_, it)| it.state() == State::Passing);
            let passing = Instances::from_iter(passing.map(|(address, it)| (address, it.metadata)));
            (!passing.is_empty()).then_some((name, passing))
        });
        Self { services: services.collect(), warnings }
    }
}

/// An instance as templates and `catalog list -w json` see it.
#[derive(Serialize)]
pub(crate) struct Instance<'a> {
    id: String,
    address: String,
    host: String,
    port: u16,
    is_ip: bool,
    metadata: &'a Metadata,
}

impl<'a> Instance<'a> {
    pub(super) fn new(address: &Address, metadata: &'a Metadata) -> Self {
        Self {
            id: address.id(),
            address: address.to_string(),
            host: address.host(),
            port: address.port(),
            is_ip: address.is_ip(),
            metadata,
        }
    }

    pub(crate) fn list(instances: &'a Instances) -> Vec<Self> {
        Vec::from_iter(instances.iter().map(|(address, metadata)| Self::new(address, metadata)))
    }
}
