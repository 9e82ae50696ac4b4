//! A backup target in a directory.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, File};
use std::io::{self, BufWriter, ErrorKind, Read, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

use super::storage::{Fill, Storage};
use crate::system::atomic_file::AtomicFile;

/// A file is synced in steps of this size. One large sync would delay a WAL on the same disk.
const SYNC_BYTES: usize = 1 << 20;

/// The backup directory. Only `prepare` creates it: if it is missing later, its volume may not be mounted.
pub(super) struct Directory(pub(super) PathBuf);

impl Directory {
    fn names(&self, prefix: &str) -> io::Result<BTreeSet<String>> {
        let mut names = BTreeSet::new();
        for entry in fs::read_dir(&self.0).map_err(with_advice)? {
            let name = entry.map_err(io::Error::other)?.file_name().into_string();
            names.extend(name.ok().filter(|name| name.starts_with(prefix)));
        }
        Ok(names)
    }
}

/// Adds advice to a permission error. Even root gets that error on an NFS export with `root_squash`.
fn with_advice(error: io::Error) -> io::Error {
    let advice = "Only the user that wrote a backup can read it, so run as that user";
    match error.kind() {
        kind @ ErrorKind::PermissionDenied => io::Error::new(kind, format!("{error}. {advice}")),
        _ => error,
    }
}

impl Storage for Directory {
    fn prepare(&self) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.0)
    }

    fn list(&self, prefix: &str) -> io::Result<BTreeMap<String, u64>> {
        let (mut sizes, mut vanished) = (BTreeMap::new(), BTreeSet::new());
        for name in self.names(prefix)? {
            match fs::metadata(self.0.join(&name)) {
                Ok(metadata) => drop(sizes.insert(name, metadata.len())),
                Err(error) if error.kind() == ErrorKind::NotFound => drop(vanished.insert(name)),
                Err(error) => return Err(io::Error::new(error.kind(), format!("{name}: {error}"))),
            }
        }
        // A listed file was not found. If it has just been deleted as an expired backup, a second listing no
        // longer has it. If it is still listed, that is an error.
        if !vanished.is_empty()
            && let Some(name) = self.names(prefix)?.intersection(&vanished).next()
        {
            return Err(io::Error::other(format!("{name} is listed, but cannot be accessed")));
        }
        Ok(sizes)
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn Read + '_>> {
        Ok(Box::new(File::open(self.0.join(name)).map_err(with_advice)?))
    }

    fn create(&self, name: &str, fill: Fill<'_>) -> io::Result<()> {
        // Use a private temporary file, because a former leader may still be writing a file of the same name.
        let new = AtomicFile::create(&self.0.join(name), 0o600)?;
        let mut out = BufWriter::with_capacity(SYNC_BYTES, Synced(new.file()));
        fill(&mut out).and_then(|()| out.flush())?;
        drop(out);
        new.publish()
    }

    fn delete(&self, name: &str) -> io::Result<()> {
        match fs::remove_file(self.0.join(name)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            result => result,
        }
    }
}

/// Syncs each write and drops it from the page cache, so that reading back reads the disk.
struct Synced<'a>(&'a File);

impl Write for Synced<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.0.write(&bytes[..bytes.len().min(SYNC_BYTES)])?;
        crate::system::os::sync_data(self.0)?;
        let _unsupported = crate::system::os::drop_cached(self.0, 0, None);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
