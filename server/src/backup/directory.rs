//! A backup target in a directory.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufWriter, ErrorKind, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

use quorra_core::backup::TEMPORARY_SUFFIX;
use rustix::fs::{Advice, fadvise};

use super::target::{Fill, Storage};

/// A file is synced in steps of this size. One large sync would delay a WAL on the same disk.
const SYNC_BYTES: usize = 1 << 20;

/// It is never created here: if it is missing, its volume may not be mounted.
pub(super) struct Directory(pub(super) PathBuf);

impl Storage for Directory {
    fn list(&self) -> io::Result<BTreeMap<String, u64>> {
        let mut sizes = BTreeMap::new();
        for entry in fs::read_dir(&self.0)? {
            let entry = entry?;
            // Retention may delete a file meanwhile.
            if let (Ok(name), Ok(metadata)) = (entry.file_name().into_string(), entry.metadata()) {
                sizes.insert(name, metadata.len());
            }
        }
        Ok(sizes)
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn Read + '_>> {
        Ok(Box::new(File::open(self.0.join(name))?))
    }

    fn create(&self, name: &str, fill: Fill<'_>) -> io::Result<()> {
        // A former leader may still be writing the same piece.
        let random = getrandom::u64().map_err(|error| io::Error::other(error.to_string()))?;
        let temporary = self.0.join(format!("{name}.{random:x}{TEMPORARY_SUFFIX}"));
        let file = File::options().write(true).create_new(true).mode(0o600).open(&temporary)?;
        let mut out = BufWriter::with_capacity(SYNC_BYTES, Synced(&file));
        let written = fill(&mut out).and_then(|()| out.flush()).and_then(|()| file.sync_all());
        written
            .and_then(|()| fs::rename(&temporary, self.0.join(name)))
            .inspect_err(|_| drop(fs::remove_file(&temporary)))?;
        File::open(&self.0)?.sync_all()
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
        self.0.sync_data()?;
        let _unsupported = fadvise(self.0, 0, None, Advice::DontNeed);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
