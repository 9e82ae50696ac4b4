//! Reads what a render asks for, all at one revision, and remembers it for the watch.
//!
//! A *round* is one render. A service instance is normally rendered while it has a *record*, its key in the
//! service catalog. Without one it may be *kept*: after an outage, or if its service would have no instance
//! left. That ends once another service has *taken* its address, or the catalog's *health keys* show that an
//! operator has drained it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use jiff::Timestamp;
use quorra_net::catalog::health_key;
use quorra_net::grpc::Code;
use quorra_net::proto::KeyValue;

use super::retention::{Gap, Kept, List, Retention};
use super::saved_services::{self, SavedServicesError};
use crate::v3::catalog::record::{self, Address, Catalog, Instances, Invalid};
use crate::v3::client::{CallError, Client, wait};
use crate::v3::revision_reader::{Position, Query, ReadError, RevisionReader, Triggers, explain};

/// The limit on distinct keys and prefixes in one round. Each costs a request and a watch.
const QUERIES_MAX: usize = 10_000;
/// The limit on warnings, because a template can call `warn()` in a loop.
const WARNINGS_MAX: usize = 1000;

#[derive(Debug, thiserror::Error)]
pub(super) enum InputError {
    #[error("cannot log in: {}", explain(.0))]
    Login(CallError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Name(#[from] Invalid),
    #[error("the prefix {0:?} must end with a slash")]
    NoSlash(String),
    #[error("no key has the prefix {0:?}. To accept that, add --allow-empty")]
    NoKeys(String),
    #[error("the service {0:?} has no instances. To accept that, add --allow-empty")]
    NoInstances(String),
    #[error("no service is registered under {0:?}. To accept that, add --allow-empty")]
    NoServices(String),
    #[error("the template makes more than {QUERIES_MAX} reads. Use tree() instead of key()")]
    TooManyQueries,
}

/// The functions of a template share the inputs with the renderer.
#[derive(Clone)]
pub(super) struct SharedInputs(Arc<Mutex<Inputs>>);

impl SharedInputs {
    pub(super) fn new(inputs: Inputs) -> Self {
        Self(Arc::new(Mutex::new(inputs)))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Inputs> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What one render has read.
#[derive(Default)]
struct Round {
    keys: BTreeMap<Query, Arc<[KeyValue]>>,
    services: BTreeMap<String, List>,
    /// The addresses of all records. They are read only if an instance may be kept.
    taken: Option<BTreeSet<Address>>,
    /// Whether this user may read the health keys of the whole catalog. `None` until they are first needed.
    has_all_health: Option<bool>,
    has_all_services: bool,
    warnings: Vec<String>,
}

pub(super) struct Inputs {
    client: Client,
    catalog_prefix: String,
    allows_empty: bool,
    is_logged_in: bool,
    reader: RevisionReader,
    round: Round,
    /// When the round began, on the schedule's clock and on the system's.
    began: (Duration, Instant),
    /// The queries of the last round.
    watched: Vec<Query>,
    last_read: Option<Position>,
    gap: Gap,
    retention: Retention,
}

impl Inputs {
    pub(super) fn new(client: Client, catalog_prefix: &str, allows_empty: bool) -> Self {
        Self {
            reader: RevisionReader::new(&client, None),
            client,
            catalog_prefix: catalog_prefix.to_owned(),
            allows_empty,
            is_logged_in: false,
            round: Round::default(),
            began: (Duration::ZERO, Instant::now()),
            watched: Vec::new(),
            last_read: None,
            gap: Gap::None,
            retention: Retention::new(allows_empty),
        }
    }

    /// Loads the instances that an earlier run has saved. Changes since then were missed, so this is handled
    /// like a broken watch.
    pub(super) fn load_services(&mut self, path: &Path) -> Result<(), SavedServicesError> {
        for (name, list) in saved_services::load(path, &self.catalog_prefix)? {
            self.retention.restore(name, list);
        }
        self.note_interruption();
        Ok(())
    }

    pub(super) fn save_services(&self, path: &Path) -> Result<(), SavedServicesError> {
        saved_services::save(path, &self.catalog_prefix, self.retention.lists())
    }

    /// Starts a round, and logs in if necessary. The round's first read chooses a new revision.
    pub(super) fn begin_round(&mut self, now: Duration) -> Result<(), InputError> {
        (self.reader, self.began) =
            (RevisionReader::new(&self.client, None), (now, Instant::now()));
        if !self.is_logged_in {
            let endpoint = self.client.pinned();
            let login = wait(self.client.connect());
            login.inspect_err(|_| self.client.pass_over(endpoint)).map_err(InputError::Login)?;
            self.is_logged_in = true;
        }
        Ok(())
    }

    /// Frees what was read, and returns the round's warnings.
    pub(super) fn end_round(&mut self, is_complete: bool) -> Vec<String> {
        let Round { keys, services, warnings, .. } = std::mem::take(&mut self.round);
        self.retention.retain(|name| !is_complete || services.contains_key(name));
        self.watched = keys.into_keys().collect();
        warnings
    }

    /// The revision of the last round, if it has read anything.
    pub(super) fn revision(&self) -> Option<i64> {
        self.reader.position().map(|position| position.revision)
    }

    /// Watches everything that the last round has read, including keys that it did not find.
    pub(super) fn triggers(&self) -> Triggers {
        Triggers::new(&self.client, &self.watched, self.reader.position())
    }

    pub(super) fn note_interruption(&mut self) {
        self.gap = self.gap.max(Gap::Interruption);
    }

    /// After an outage, instances without a record are kept for a while. Returns when that period ends, if
    /// one is running.
    pub(super) fn removals_resume(&self) -> Option<Duration> {
        self.retention.hold_end()
    }

    pub(super) fn key(&mut self, name: &str) -> Result<Option<KeyValue>, InputError> {
        Ok(self.read(Query::Key(name.to_owned()))?.first().cloned())
    }

    /// A key that this round has read, and that has this value apart from surrounding whitespace.
    pub(super) fn key_with_value(&self, value: &str) -> Option<Bytes> {
        let mut pairs = self.round.keys.values().flat_map(|pairs| pairs.iter());
        pairs
            .find(|pair| pair.value.trim_ascii() == value.as_bytes().trim_ascii())
            .map(|pair| pair.key.clone())
    }

    pub(super) fn warn(&mut self, warning: String) {
        if self.round.warnings.len() < WARNINGS_MAX {
            self.round.warnings.push(warning);
        }
    }

    /// Whether all addresses of some service are drained, or taken by other services. Even an empty result
    /// must then replace the last output, which would keep sending traffic to those addresses.
    pub(super) fn has_displaced_service(&self) -> bool {
        self.round.services.values().any(|list| list.instances.is_empty())
    }

    pub(super) fn tree(&mut self, prefix: &str) -> Result<Arc<[KeyValue]>, InputError> {
        if !prefix.ends_with('/') {
            return Err(InputError::NoSlash(prefix.to_owned()));
        }
        match self.read(Query::Prefix(prefix.to_owned()))? {
            none if none.is_empty() && !self.allows_empty => Err(InputError::NoKeys(prefix.into())),
            pairs => Ok(pairs),
        }
    }

    pub(super) fn service(&mut self, name: &str) -> Result<List, InputError> {
        let prefix = record::service_prefix(&self.catalog_prefix, name)?;
        if !self.round.has_all_services && !self.round.services.contains_key(name) {
            let live = self.read_catalog(prefix)?.remove(name);
            self.resolve(name, live.unwrap_or_default())?;
        }
        match self.round.services.get(name) {
            None if !self.allows_empty => Err(InputError::NoInstances(name.to_owned())),
            list => Ok(list.cloned().unwrap_or_default()),
        }
    }

    /// The names of all services that have instances to render.
    pub(super) fn services(&mut self) -> Result<Vec<String>, InputError> {
        if !self.round.has_all_services {
            let mut live = self.read_catalog(self.catalog_prefix.clone())?;
            for name in self.retention.names() {
                live.entry(name.clone()).or_default();
            }
            live.into_iter().try_for_each(|(name, instances)| self.resolve(&name, instances))?;
            self.round.has_all_services = true;
        }
        if self.round.services.is_empty() && !self.allows_empty {
            return Err(InputError::NoServices(self.catalog_prefix.clone()));
        }
        let listed = self.round.services.iter().filter(|(_, list)| !list.instances.is_empty());
        Ok(listed.map(|(name, _)| name.clone()).collect())
    }

    fn read_catalog(&mut self, prefix: String) -> Result<BTreeMap<String, Instances>, InputError> {
        let pairs = self.read(Query::Prefix(prefix))?;
        let Catalog { services, warnings } = Catalog::parse(&self.catalog_prefix, &pairs);
        self.round.warnings.extend(warnings);
        Ok(services)
    }

    fn resolve(&mut self, name: &str, live: Instances) -> Result<(), InputError> {
        if self.retention.may_keep(name, &live) {
            self.forget_drained(name)?;
        }
        if self.round.taken.is_none() && self.retention.may_keep(name, &live) {
            self.round.taken = Some(self.taken_addresses()?);
        }
        let none = BTreeSet::new();
        let taken = self.round.taken.as_ref().unwrap_or(&none);
        if let Some((list, kept)) = self.retention.resolve(name, live, taken) {
            self.round.warnings.extend(retention_warning(name, &list, kept));
            self.round.services.insert(name.to_owned(), list);
        }
        Ok(())
    }

    /// Stops keeping the instances that are drained. Reads the health keys of the whole catalog, or only this
    /// service's if permission for all is denied.
    fn forget_drained(&mut self, name: &str) -> Result<(), InputError> {
        let root = self.catalog_prefix.clone();
        if self.round.has_all_health.is_none() {
            self.round.has_all_health = Some(self.forget_drained_below(&root)?);
        }
        if self.round.has_all_health == Some(false) {
            self.forget_drained_below(&record::service_prefix(&root, name)?)?;
        }
        Ok(())
    }

    /// Stops keeping the drained instances whose records had this prefix. Returns false if this user may not
    /// read their health keys.
    fn forget_drained_below(&mut self, prefix: &str) -> Result<bool, InputError> {
        let Some(pairs) = self.read_if_permitted(health_key(prefix))? else { return Ok(false) };
        for (name, address) in record::drained(&self.catalog_prefix, &pairs) {
            self.retention.forget(&name, &address);
        }
        Ok(true)
    }

    /// The addresses that have a record in any service. If this user may not read the whole catalog, only the
    /// rendered services are checked.
    fn taken_addresses(&mut self) -> Result<BTreeSet<Address>, InputError> {
        let root = self.catalog_prefix.clone();
        let mut reads = Vec::from_iter(self.read_if_permitted(root.clone())?);
        if reads.is_empty() {
            self.warn(format!(
                "without read permission on {root:?}, a kept instance stays even if a service outside \
                 the template takes its address"
            ));
            for name in Vec::from_iter(self.retention.names().cloned()) {
                reads.extend(self.read_if_permitted(record::service_prefix(&root, &name)?)?);
            }
        }
        let services = reads.iter().flat_map(|pairs| Catalog::parse(&root, pairs).services);
        Ok(services.flat_map(|(_, instances)| instances.into_keys()).collect())
    }

    fn read_if_permitted(&mut self, prefix: String) -> Result<Option<Arc<[KeyValue]>>, InputError> {
        let gap = self.gap;
        match self.read(Query::Prefix(prefix)) {
            Err(InputError::Read(error)) if error.code() == Some(Code::PermissionDenied) => {
                self.gap = gap;
                Ok(None)
            }
            pairs => pairs.map(Some),
        }
    }

    fn read(&mut self, query: Query) -> Result<Arc<[KeyValue]>, InputError> {
        if let Some(pairs) = self.round.keys.get(&query) {
            return Ok(pairs.clone());
        } else if self.round.keys.len() == QUERIES_MAX {
            return Err(InputError::TooManyQueries);
        }
        let (pairs, position) = wait(self.reader.read(&query)).inspect_err(|error| {
            self.gap = self.gap.max(match error.code() {
                // The revision was compacted during the round, or the request itself is wrong.
                Some(Code::OutOfRange | Code::PermissionDenied) => Gap::Interruption,
                _ => Gap::Outage,
            });
        })?;
        if self.round.keys.is_empty() {
            if self.last_read.replace(position).is_some_and(|last| !position.follows(last)) {
                self.gap = Gap::Outage;
            }
            let now = self.began.0 + self.began.1.elapsed();
            self.retention.advance(now, Timestamp::now(), std::mem::take(&mut self.gap));
        }
        Ok(self.round.keys.entry(query).or_insert_with(|| pairs.into()).clone())
    }
}

fn retention_warning(name: &str, list: &List, kept: Option<Kept>) -> Option<String> {
    if list.instances.is_empty() {
        return Some(format!(
            "{name:?} has no instances, and its last addresses were drained or taken by other services"
        ));
    }
    let decision = match kept? {
        Kept::AfterOutage => {
            format!("delaying removals from {name:?} after an outage or a restart")
        }
        Kept::LastOnes => format!("{name:?} has no instances, so its last ones are kept"),
    };
    let since = *list.kept_since.values().min()?;
    // A warning is logged again only when its text changes. Including the hours repeats it once an hour.
    let age = match Timestamp::now().duration_since(since).as_hours() {
        ..=0 => String::new(),
        hours => format!(", for {hours}h"),
    };
    Some(format!("{decision} (missing since {since:.0}{age})"))
}
