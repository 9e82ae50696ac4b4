//! The blocking interface that directories and buckets share.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};

use super::Location;
use super::bucket::{Bucket, Provider};
use super::directory::Directory;

/// How a process may obtain credentials for a bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Access {
    /// `--backup-use-metadata-service`
    pub use_metadata_service: bool,
}

/// A flat set of files.
///
/// An error is `NotFound` only if the store says that the file, directory or bucket does not exist.
/// It is `PermissionDenied` if credentials are missing or rejected. Its text holds no secret.
/// It is `StorageFull` or `QuotaExceeded` if there is no room for a file.
pub(super) trait Storage: Send {
    /// Creates the target if it is a directory. No other method does.
    fn prepare(&self) -> io::Result<()>;
    /// The size of each file whose name begins with `prefix`, by its name.
    fn list(&self, prefix: &str) -> io::Result<BTreeMap<String, u64>>;
    fn open(&self, name: &str) -> io::Result<Box<dyn Read + '_>>;
    /// Creates or replaces a file with what `fill` writes. It appears complete, or not at all.
    fn create(&self, name: &str, fill: Fill<'_>) -> io::Result<()>;
    /// It is no error if the file does not exist.
    fn delete(&self, name: &str) -> io::Result<()>;
}

pub(super) type Fill<'a> = &'a mut dyn FnMut(&mut dyn Write) -> io::Result<()>;

/// Touches neither the network nor any file, and fails only if a variable is malformed.
pub(super) fn connect(location: &Location, access: &Access) -> Result<Box<dyn Storage>, String> {
    let (provider, name, prefix) = match location {
        Location::Directory(path) => return Ok(Box::new(Directory(path.clone()))),
        Location::S3 { bucket, prefix } => (Provider::S3, bucket, prefix),
        Location::Gcs { bucket, prefix } => (Provider::Gcs, bucket, prefix),
        Location::Azure { container, prefix } => (Provider::Azure, container, prefix),
    };
    Ok(Box::new(Bucket::new(provider, name, prefix, access)?))
}
