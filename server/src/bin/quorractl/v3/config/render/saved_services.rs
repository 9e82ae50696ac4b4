//! Stores the rendered instances beside the output, so that a restarted `--watch` still has them.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use serde::{Deserialize, Serialize};

use crate::v3::catalog::record::{self, Instances, Invalid};
use crate::v3::config::directory;

#[derive(Debug, thiserror::Error)]
pub(super) enum SavedServicesError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Record(#[from] Invalid),
}

#[derive(Serialize, Deserialize)]
struct Saved {
    catalog_prefix: String,
    /// The records of each service, in the format of the catalog.
    services: BTreeMap<String, Vec<String>>,
}

/// Validates the records like those from the cluster. Those of another catalog are ignored.
pub(super) fn load(
    path: &Path,
    catalog_prefix: &str,
) -> Result<Vec<(String, Instances)>, SavedServicesError> {
    let saved: Saved = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        bytes => serde_json::from_slice(&bytes?)?,
    };
    let mut lists = Vec::new();
    if saved.catalog_prefix == catalog_prefix {
        for (name, records) in saved.services {
            record::check_name(&name)?;
            let instances = records.iter().map(|it| record::decode(it.as_bytes()));
            lists.push((name, instances.collect::<Result<_, _>>()?));
        }
    }
    Ok(lists)
}

/// Replaces the file with one rename. Without services, it removes the file.
pub(super) fn save<'a>(
    path: &Path,
    catalog_prefix: &str,
    lists: impl Iterator<Item = (&'a String, &'a Instances)>,
) -> Result<(), SavedServicesError> {
    let mut saved = Saved { catalog_prefix: catalog_prefix.into(), services: BTreeMap::new() };
    for (name, instances) in lists {
        // Another program's record can exceed the size limit once it has all fields.
        let records = instances.iter().filter_map(|(at, it)| record::encode(at, it.clone()).ok());
        saved.services.insert(name.clone(), records.collect());
    }
    if saved.services.is_empty() {
        return Ok(directory::remove(path)?);
    }
    let mut staged = path.to_owned();
    staged.as_mut_os_string().push("-new");
    directory::remove(&staged)?;
    directory::create(&staged, &serde_json::to_vec(&saved)?)?.sync_data()?;
    Ok(fs::rename(staged, path)?)
}
