//! Combines records, statuses and drain keys into one state for each instance.
//!
//! In the service catalog, a *record* lists an instance for consumers, a *status* says why a running instance
//! is not listed, and a *drain key* says that an operator has taken it out of service.

use std::collections::BTreeMap;

use super::{
    Address, DRAIN_SUFFIX, Invalid, Metadata, Record, State, Status, check_name, health_key,
};

/// The instances that the added keys describe. Keys of a service with the same address count as one.
#[derive(Debug)]
pub struct Directory {
    root: String,
    health_root: String,
    services: BTreeMap<String, BTreeMap<Address, Instance>>,
}

/// What the catalog has about one address of a service.
#[derive(Debug, Default)]
pub struct Instance {
    /// From its record, or else from its status.
    pub metadata: Metadata,
    /// The key of its record, or else of its status, or else its drain key.
    pub key: String,
    /// The lease of that key, or zero.
    pub lease: i64,
    is_listed: bool,
    status: Option<(State, String)>,
    drain_reason: Option<String>,
}

impl Instance {
    /// An instance with a record is passing whatever its other keys say, because consumers use it.
    #[must_use]
    pub fn state(&self) -> State {
        match self.status {
            _ if self.is_listed => State::Passing,
            _ if self.drain_reason.is_some() => State::Drained,
            Some((State::Failing, _)) => State::Failing,
            _ => State::Starting,
        }
    }

    /// Explains the state. It may be empty.
    #[must_use]
    pub fn reason(&self) -> String {
        let own = match (self.is_listed, &self.status) {
            (true, _) if self.drain_reason.is_some() => return "it ignores its drain key".into(),
            (true, _) => "",
            (false, Some((_, reason))) => reason,
            (false, None) => "it reports no health",
        };
        let reasons = self.drain_reason.as_deref().into_iter().chain([own]);
        Vec::from_iter(reasons.filter(|it| !it.is_empty())).join("; ")
    }
}

impl Directory {
    /// An empty directory for the catalog whose key prefix is `root`.
    #[must_use]
    pub fn new(root: &str) -> Self {
        Self { root: root.into(), health_root: health_key(root), services: BTreeMap::new() }
    }

    /// Takes a record, a status or a drain key.
    ///
    /// # Errors
    /// Why the key is skipped.
    pub fn add(&mut self, key: &[u8], value: &[u8], lease: i64) -> Result<(), Invalid> {
        let key = String::from_utf8_lossy(key);
        let health = key.strip_prefix(&self.health_root);
        let path = health.or_else(|| key.strip_prefix(&self.root));
        let (name, id) = path.and_then(|it| it.split_once('/')).ok_or(Invalid::Key)?;
        check_name(name)?;
        if health.is_none() {
            let Record { address, metadata, .. } = Record::decode(value)?;
            let it = self.instance(name, address);
            (it.is_listed, it.metadata, it.key, it.lease) = (true, metadata, key.into(), lease);
            return Ok(());
        }
        let Status { address, state, reason, metadata } = Status::decode(value)?;
        let drained = id.strip_suffix(DRAIN_SUFFIX);
        if drained.unwrap_or(id) != address.id() {
            return Err(Invalid::Key);
        }
        let it = self.instance(name, address);
        match drained {
            Some(_) => it.drain_reason = Some(reason),
            None => it.status = Some((state, reason)),
        }
        if !it.is_listed && (drained.is_none() || it.status.is_none()) {
            (it.metadata, it.key, it.lease) = (metadata, key.into(), lease);
        }
        Ok(())
    }

    fn instance(&mut self, name: &str, address: Address) -> &mut Instance {
        self.services.entry(name.to_owned()).or_default().entry(address).or_default()
    }

    /// Removes and returns all services, by name. Each has at least one instance.
    pub fn take_services(&mut self) -> BTreeMap<String, BTreeMap<Address, Instance>> {
        std::mem::take(&mut self.services)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RECORD: [&str; 2] = ["/s/web/a-1", r#"{"Addr":"a:1"}"#];
    const FAILING: [&str; 2] =
        ["/quorra/health/s/web/a-1", r#"{"address":"a:1","state":"failing","reason":"x\ny"}"#];
    const PASSING: [&str; 2] = [FAILING[0], r#"{"address":"a:1","state":"passing"}"#];
    const DRAIN: [&str; 2] =
        ["/quorra/health/s/web/a-1/drain", r#"{"address":"a:1","state":"drained","reason":"z"}"#];

    #[test]
    fn only_an_instance_with_a_record_is_passing_in_any_order_of_keys() {
        for (keys, state, reason) in [
            (&[RECORD, FAILING][..], State::Passing, ""),
            (&[RECORD, DRAIN], State::Passing, "it ignores its drain key"),
            (&[FAILING], State::Failing, "x y"),
            (&[PASSING], State::Starting, ""),
            (&[PASSING, DRAIN], State::Drained, "z"),
            (&[FAILING, DRAIN], State::Drained, "z; x y"),
            (&[DRAIN], State::Drained, "z; it reports no health"),
        ] {
            for order in [Vec::from_iter(keys), Vec::from_iter(keys.iter().rev())] {
                let mut directory = Directory::new("/s/");
                for [key, value] in order {
                    directory.add(key.as_bytes(), value.as_bytes(), 0).expect("it is valid");
                }
                let it = &directory.take_services()["web"][&"a:1".parse().expect("an address")];
                assert_eq!((it.state(), &*it.reason(), &*it.key), (state, reason, keys[0][0]));
            }
        }
    }

    #[test]
    fn a_health_key_describes_only_its_own_instance() {
        let key = b"/quorra/health/s/web/b-1/drain";
        assert!(Directory::new("/s/").add(key, DRAIN[1].as_bytes(), 0).is_err());
    }
}
