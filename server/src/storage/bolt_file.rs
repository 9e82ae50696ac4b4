//! A bbolt database file, with or without a trailing checksum.

use std::fmt;
use std::fs;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorra_core::store::bolt::{Damage, File};
use sha2::{Digest, Sha256};

/// The size of the SHA-256 that follows a snapshot's pages.
const CHECKSUM_BYTES: u64 = 32;
/// The pages' total size is a multiple of this. As in etcd, the remainder reveals a trailing checksum.
const SECTOR_BYTES: u64 = 512;

/// Why a database file cannot be read.
#[derive(Debug)]
pub enum FileError {
    /// An I/O error.
    Io(io::Error),
    /// The content is corrupt.
    Damaged(Damage),
}

impl fmt::Display for FileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Io(error) => error.fmt(f),
            Self::Damaged(damage) => damage.fmt(f),
        }
    }
}

impl std::error::Error for FileError {}

impl From<Damage> for FileError {
    fn from(damage: Damage) -> Self {
        Self::Damaged(damage)
    }
}

impl From<io::Error> for FileError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

/// An open bbolt file, which is read on demand.
#[derive(Debug)]
pub struct Snapshot {
    path: PathBuf,
    file: fs::File,
    bytes: u64,
    has_checksum: bool,
}

impl Snapshot {
    /// Opens the file without validating its content.
    ///
    /// # Errors
    /// If the file cannot be opened.
    pub fn open(path: &Path) -> io::Result<Self> {
        let file = fs::File::open(path)?;
        let length = file.metadata()?.len();
        let has_checksum = length % SECTOR_BYTES == CHECKSUM_BYTES;
        let bytes = if has_checksum { length - CHECKSUM_BYTES } else { length };
        Ok(Self { path: path.to_path_buf(), file, bytes, has_checksum })
    }

    /// The file's path.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The file, to lock it.
    pub(crate) fn handle(&self) -> &fs::File {
        &self.file
    }

    /// Verifies the trailing checksum.
    ///
    /// # Errors
    /// If the checksum is missing or wrong, with etcd's message, or if a read fails.
    pub fn check(&self) -> Result<(), String> {
        if !self.has_checksum {
            return Err("snapshot missing hash but --skip-hash-check=false".into());
        }
        let read = |offset, length| self.read(offset, length).map_err(|error| error.to_string());
        let expected = read(self.bytes, CHECKSUM_BYTES as usize)?;
        let mut digest = Sha256::new();
        let mut offset = 0;
        while offset < self.bytes {
            let part = read(offset, (self.bytes - offset).min(1 << 20) as usize)?;
            offset += part.len() as u64;
            digest.update(&part);
        }
        let found: [u8; CHECKSUM_BYTES as usize] = digest.finalize().into();
        let print = |bytes: &[u8]| {
            let numbers: Vec<_> = bytes.iter().map(u8::to_string).collect();
            format!("[{}]", numbers.join(" "))
        };
        match expected == found[..] {
            true => Ok(()),
            false => Err(format!("expected sha256 {}, got {}", print(&expected), print(&found))),
        }
    }
}

impl File for Snapshot {
    type Error = FileError;

    fn bytes(&self) -> u64 {
        self.bytes
    }

    fn read(&self, offset: u64, bytes: usize) -> Result<Bytes, FileError> {
        let mut read = vec![0; bytes];
        self.file.read_exact_at(&mut read, offset)?;
        Ok(read.into())
    }
}
