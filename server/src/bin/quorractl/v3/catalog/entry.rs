//! The keys and values that the command line of `catalog register` asks for.

use std::collections::BTreeSet;

use quorra_net::catalog::{self, Address, Keys, Record};

use super::policy;
use crate::failure::Failure;
use crate::flags::Flags;
use crate::v3::options::{self, invalid};
use crate::v3::report::Warnings;

const ALSO_MAX: usize = 32;

pub(super) struct Entry {
    /// "NAME at ADDRESS", for log messages.
    pub(super) title: String,
    pub(super) keys: Keys,
    /// The prefix of the status and drain keys of all instances of the service.
    pub(super) health_prefix: String,
    pub(super) record: Record,
    /// Further keys and values, in which `{lease}` is still to be replaced.
    also: Vec<(String, String)>,
    pub(super) ttl_seconds: i64,
}

impl Entry {
    pub(super) fn new(flags: &Flags<'_>) -> Result<Self, Failure> {
        let [name, address] = flags.arguments()[..] else {
            return Err(invalid(
                "catalog register needs NAME and HOST:PORT. Put -- before a command",
            ));
        };
        let (root, address) = (super::prefix(flags)?, address.parse::<Address>().map_err(invalid)?);
        let keys = Keys::new(root, name, &address).map_err(invalid)?;
        let metadata = options::pairs(flags, "meta")?.into_iter().collect();
        let mut record = Record::new(address.clone(), metadata);
        (record.is_drainable, record.has_legacy_metadata) = (true, flags.is_set("legacy-metadata"));
        record.encode().map_err(invalid)?;
        let ttl = options::parse_duration(flags.text("ttl").unwrap_or("10s"));
        let Ok(seconds @ 1.0..=86_400.0) = ttl.map(|ttl| ttl.as_secs_f64()) else {
            return Err(invalid("--ttl must be a duration from 1s to 24h, such as 10s"));
        };
        Ok(Self {
            title: format!("{name} at {address}"),
            also: also(flags, name, &address, &keys)?,
            health_prefix: catalog::health_key(&format!("{root}{name}/")),
            keys,
            record,
            ttl_seconds: seconds.ceil() as i64,
        })
    }

    /// The keys and values to write: those of `--also`, and then the record that lists the instance.
    pub(super) fn pairs(&self, lease: i64, is_drainable: bool) -> Vec<(String, String)> {
        let mut record = self.record.clone();
        record.is_drainable = is_drainable;
        let record = record.encode().expect("its longer form is valid");
        let fill = |text: &String| text.replace("{lease}", &lease.to_string());
        let also = self.also.iter().map(|(key, value)| (fill(key), fill(value)));
        also.chain([(self.keys.record.clone(), record)]).collect()
    }
}

fn also(
    flags: &Flags<'_>,
    name: &str,
    address: &Address,
    own: &Keys,
) -> Result<Vec<(String, String)>, Failure> {
    let fill = |text: String| {
        text.replace("{name}", name)
            .replace("{id}", &address.id())
            .replace("{address}", &address.to_string())
            .replace("{host}", &address.host())
            .replace("{port}", &address.port().to_string())
    };
    let also = options::pairs(flags, "also")?.into_iter();
    let also = Vec::from_iter(also.map(|(key, value)| (fill(key), fill(value))));
    let mut keys = BTreeSet::from([&own.record, &own.status, &own.drain]);
    if let Some((repeated, _)) = also.iter().find(|(key, _)| !keys.insert(key)) {
        return Err(invalid(format!("--also would write the key {repeated:?} twice")));
    } else if also.len() > ALSO_MAX {
        return Err(invalid(format!("--also can be given at most {ALSO_MAX} times")));
    }
    // An unknown placeholder is only a warning, because it may be meant for the program that reads the key.
    let left =
        also.iter().flat_map(|(key, value)| [key, value]).flat_map(|it| policy::placeholders(it));
    Warnings::default().set(left.filter(|word| *word != "lease").map(|word| {
        format!(
            "--also does not replace {{{word}}}. It knows {{name}}, {{id}}, {{address}}, {{host}}, \
             {{port}} and {{lease}}"
        )
    }));
    Ok(also)
}
