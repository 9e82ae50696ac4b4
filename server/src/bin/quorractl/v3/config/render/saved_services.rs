//! Stores the service instances that `config render` has rendered in a file beside its output, so that a
//! restarted `--watch` still knows them.
//!
//! A *record* is the entry with which an instance is registered in the service catalog.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use serde::{Deserialize, Serialize};

use super::retention::List;
use crate::v3::catalog::record::{self, Invalid};
use crate::v3::config::directory;

#[derive(Debug, thiserror::Error)]
pub(super) enum SavedServicesError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Record(#[from] Invalid),
    #[error(transparent)]
    Time(#[from] jiff::Error),
}

#[derive(Default, Serialize, Deserialize)]
struct Saved {
    catalog_prefix: String,
    /// The records of each service, in the format of the catalog.
    services: BTreeMap<String, Vec<String>>,
    /// By service and address, since when an instance has had no record. 0.4.0 does not write this.
    #[serde(default)]
    kept_since: BTreeMap<String, BTreeMap<String, String>>,
}

/// Reads the saved records, and validates them like records from the cluster. Records that were saved for
/// another catalog prefix are ignored.
pub(super) fn load(
    path: &Path,
    catalog_prefix: &str,
) -> Result<Vec<(String, List)>, SavedServicesError> {
    let saved: Saved = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        bytes => serde_json::from_slice(&bytes?)?,
    };
    let mut lists = Vec::new();
    if saved.catalog_prefix == catalog_prefix {
        for (name, records) in saved.services {
            record::check_name(&name)?;
            let instances = records.iter().map(|it| record::decode(it.as_bytes()));
            let mut list =
                List { instances: instances.collect::<Result<_, _>>()?, ..List::default() };
            for (address, time) in saved.kept_since.get(&name).into_iter().flatten() {
                list.kept_since.insert(address.parse()?, time.parse()?);
            }
            lists.push((name, list));
        }
    }
    Ok(lists)
}

/// Replaces the file with one rename if it differs. Without services, it removes the file.
pub(super) fn save<'a>(
    path: &Path,
    catalog_prefix: &str,
    lists: impl Iterator<Item = (&'a String, &'a List)>,
) -> Result<(), SavedServicesError> {
    let mut saved = Saved { catalog_prefix: catalog_prefix.into(), ..Saved::default() };
    for (name, List { instances, kept_since }) in lists {
        // Skip a record that cannot be encoded. One that another program wrote can exceed the size limit once
        // the fields that it omitted are added.
        let records = instances.iter().filter_map(|(at, it)| record::encode(at, it.clone()).ok());
        saved.services.insert(name.clone(), records.collect());
        for (address, time) in kept_since {
            saved
                .kept_since
                .entry(name.clone())
                .or_default()
                .insert(address.to_string(), time.to_string());
        }
    }
    if saved.services.is_empty() {
        return Ok(directory::remove(path)?);
    }
    let content = serde_json::to_vec(&saved)?;
    if fs::read(path).is_ok_and(|old| old == content) {
        return Ok(());
    }
    let mut staged = path.to_owned();
    staged.as_mut_os_string().push("-new");
    directory::remove(&staged)?;
    directory::create(&staged, &content)?.sync_data()?;
    Ok(fs::rename(staged, path)?)
}
