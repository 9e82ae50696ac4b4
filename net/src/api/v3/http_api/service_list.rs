//! The JSON of `GET /services`. The keys are parsed, and then the instances written, in small steps
//! (*slices*), so that a large catalog does not stall the event loop.

use std::collections::BTreeMap;
use std::fmt;
use std::iter::once;

use bytes::{BufMut, BytesMut};
use quorra_core::store::v3::{RangeAnswer, Record};
use serde_json::{Value, json};

use super::response;
use super::services::Selection;
use crate::catalog::{self, Address, Directory, Instance, State};
use crate::http::{Body, LazyBody};

/// How much is parsed in one slice.
const SLICE_BYTES: usize = 32 << 10;
/// The memory of a parsed key, beside its text.
const INSTANCE_BYTES: usize = 256;
/// The most invalid keys that a response lists. Further ones are only counted.
const SKIPPED_MAX: usize = 100;
/// The length at which a reported invalid key is cut, and also the reason, which may quote the key's value.
const SKIPPED_CHARACTERS_MAX: usize = 500;

/// The parts of a JSON text.
type Parts = Box<dyn Iterator<Item = String>>;

/// `health` is none if the caller may not read the health keys, which describe the instances that get no
/// traffic.
pub(super) fn body(
    selection: Selection,
    records: RangeAnswer,
    health: Option<RangeAnswer>,
) -> Body {
    let mut head = format!("{{\"revision\":{}", records.revision);
    let health = health.unwrap_or_else(|| {
        let prefix = catalog::health_key(&selection.prefix);
        let text = format!("only passing instances are shown without read permission on {prefix}");
        head += &format!(",\"warning\":{}", json!(text));
        RangeAnswer::default()
    });
    if records.more || health.more {
        head += ",\"more\":true";
    }
    let bytes = [&records, &health].iter().map(|it| it.records.message_bytes(it.detail)).sum();
    let list = ServiceList {
        head,
        directory: Directory::new(&selection.root),
        selection,
        held_bytes: (records.records.len() + health.records.len()) * size_of::<Record>(),
        unparsed: Box::new(records.records.into_iter().chain(health.records)),
        skipped: Vec::new(),
        skipped_count: 0,
        parts: None,
    };
    response::body_of(list, bytes)
}

struct ServiceList {
    selection: Selection,
    head: String,
    unparsed: Box<dyn Iterator<Item = Record>>,
    directory: Directory,
    skipped: Vec<Value>,
    skipped_count: usize,
    /// None until all keys are parsed.
    parts: Option<Parts>,
    held_bytes: usize,
}

impl fmt::Debug for ServiceList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ServiceList({:?})", self.selection)
    }
}

impl LazyBody for ServiceList {
    fn remaining(&self) -> Option<u64> {
        None
    }

    fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    /// Appends nothing while it parses.
    fn fill(&mut self, out: &mut BytesMut, wanted: usize) -> bool {
        if self.parts.is_none() && self.parse_slice() {
            self.parts = Some(self.document());
        }
        let Some(parts) = &mut self.parts else { return true };
        let enough = out.len() + wanted;
        while out.len() < enough {
            let Some(part) = parts.next() else { return false };
            out.put_slice(part.as_bytes());
        }
        true
    }
}

impl ServiceList {
    /// Returns whether all keys are parsed.
    fn parse_slice(&mut self) -> bool {
        let mut parsed = 0;
        while parsed < SLICE_BYTES {
            let Some(record) = self.unparsed.next() else { return true };
            let bytes = INSTANCE_BYTES + record.key().len() + record.value().len();
            parsed += bytes;
            let Err(reason) = self.directory.add(record.key(), record.value(), record.lease())
            else {
                self.held_bytes += bytes;
                continue;
            };
            self.skipped_count += 1;
            if self.selection.shows_all && self.skipped.len() < SKIPPED_MAX {
                let [key, reason] =
                    [String::from_utf8_lossy(record.key()), reason.to_string().into()]
                        .map(|text| String::from_iter(text.chars().take(SKIPPED_CHARACTERS_MAX)));
                self.held_bytes += key.len() + reason.len();
                self.skipped.push(json!({ "key": key, "reason": reason }));
            }
        }
        false
    }

    fn document(&mut self) -> Parts {
        let Selection { shows_all, is_one_service, is_for_prometheus, .. } = self.selection;
        let services = self.directory.take_services().into_iter();
        let is_shown = move |it: &(Address, Instance)| shows_all || it.1.state() == State::Passing;
        if is_for_prometheus {
            let targets = services.flat_map(move |(name, instances)| {
                instances.into_iter().filter(is_shown).map(move |it| once(target(&name, it)))
            });
            return array(String::new(), targets, "\n");
        }
        let mut head = std::mem::take(&mut self.head);
        if !self.skipped.is_empty() {
            let (count, skipped) = (self.skipped_count, json!(std::mem::take(&mut self.skipped)));
            head += &format!(",\"skipped_count\":{count},\"skipped\":{skipped}");
        }
        if is_one_service {
            let instances = services.flat_map(|(_, instances)| instances).filter(is_shown);
            let instances = instances.map(move |it| once(instance(it, shows_all)));
            return array(head + ",\"instances\":", instances, "}\n");
        }
        let services = services.map(move |(name, instances)| service(&name, instances, shows_all));
        array(head + ",\"services\":", services, "}\n")
    }
}

/// The parts of a JSON array, with a text before and after it. Each item is itself a sequence of parts.
fn array<I: Iterator<Item = String> + 'static>(
    before: String,
    items: impl Iterator<Item = I> + 'static,
    after: &str,
) -> Parts {
    let comma = |at: usize| (at > 0).then(|| ",".to_owned()).into_iter();
    let items = items.enumerate().flat_map(move |(at, item)| comma(at).chain(item));
    Box::new(once(before + "[").chain(items).chain([format!("]{after}")]))
}

fn service(name: &str, instances: BTreeMap<Address, Instance>, shows_all: bool) -> Parts {
    let mut text = format!("{{\"name\":\"{name}\"");
    for state in State::ALL {
        let count = instances.values().filter(|it| it.state() == state).count();
        text += &format!(",\"{}\":{count}", state.name());
    }
    if !shows_all {
        return Box::new(once(text + "}"));
    }
    array(text + ",\"instances\":", instances.into_iter().map(|it| once(instance(it, true))), "}")
}

fn instance((address, it): (Address, Instance), has_details: bool) -> String {
    let mut text = format!("{{\"address\":\"{address}\",\"metadata\":{}", json!(it.metadata));
    if has_details {
        let (state, reason, key) = (it.state().name(), json!(it.reason()), json!(it.key));
        text += &format!(",\"state\":\"{state}\",\"reason\":{reason},\"key\":{key}");
        if it.lease != 0 {
            text += &format!(",\"lease\":\"{}\"", it.lease);
        }
    }
    text + "}"
}

/// A target of Prometheus' `http_sd`, with the labels of the template `builtin:prometheus`.
fn target(service: &str, (address, instance): (Address, Instance)) -> String {
    let metadata = instance.metadata.into_iter().filter(|it| !matches!(&*it.0, "job" | "instance"));
    let mut labels = BTreeMap::from_iter(metadata.map(|it| (it.0.replace(['-', '.'], "_"), it.1)));
    labels.insert("service".into(), service.into());
    format!("{{\"targets\":[\"{address}\"],\"labels\":{}}}", json!(labels))
}
