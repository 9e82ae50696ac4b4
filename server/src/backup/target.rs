//! A backup target: a directory or an S3 prefix, and the key that its pieces are encrypted with.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorra_core::backup::{self, Catalog, Piece, Source};

use super::directory::Directory;
use super::encryption::Keys;
use super::s3::S3;

/// How much of a piece is passed on at a time.
const READ_BYTES: u64 = 1 << 20;

type OnProgress = Box<dyn FnMut(&Piece, u64) + Send>;

/// Where a target is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// A local or mounted directory.
    Directory(PathBuf),
    /// Objects in a bucket.
    S3 {
        /// The bucket's name.
        bucket: String,
        /// Empty, or it ends with a slash.
        prefix: String,
    },
}

impl Location {
    /// Parses `file:///DIR`, `s3://BUCKET/PREFIX` or a path.
    ///
    /// # Errors
    /// What is wrong. It does not quote the text, which may hold a password.
    pub fn parse(text: &str) -> Result<Self, String> {
        match text.split_once("://") {
            Some(("s3", rest)) => {
                let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
                let is_plain = |it: char| it.is_ascii_alphanumeric() || "-._".contains(it);
                if bucket.is_empty() || !bucket.chars().all(is_plain) || prefix.contains('?') {
                    return Err("expected s3://BUCKET/PREFIX. The endpoint and the credentials \
                                belong in AWS_ENDPOINT_URL and the other AWS_* variables"
                        .into());
                }
                let parts = prefix.split('/').filter(|part| !part.is_empty());
                if parts.clone().any(|part| part == "." || part == "..") {
                    return Err("an S3 prefix cannot contain . or .. between slashes".into());
                }
                Ok(Self::S3 {
                    bucket: bucket.into(),
                    prefix: parts.flat_map(|it| [it, "/"]).collect(),
                })
            }
            Some(("file", path)) if path.starts_with('/') => Ok(Self::Directory(path.into())),
            None if !text.is_empty() && !text.starts_with("s3:") && !text.starts_with("file:") => {
                Ok(Self::Directory(text.into()))
            }
            _ => {
                Err("expected file:///DIRECTORY (with three slashes) or s3://BUCKET/PREFIX".into())
            }
        }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(path) if path.is_absolute() => write!(f, "file://{}", path.display()),
            Self::Directory(path) => path.display().fmt(f),
            Self::S3 { bucket, prefix } => {
                write!(f, "s3://{bucket}/{}", prefix.trim_end_matches('/'))
            }
        }
    }
}

/// A flat set of files.
pub(super) trait Storage: Send {
    /// The size of each file, by its name.
    fn list(&self) -> io::Result<BTreeMap<String, u64>>;
    fn open(&self, name: &str) -> io::Result<Box<dyn Read + '_>>;
    /// Creates or replaces a file with what `fill` writes. It appears whole, or not at all.
    fn create(&self, name: &str, fill: Fill<'_>) -> io::Result<()>;
    /// It is no error if the file does not exist.
    fn delete(&self, name: &str) -> io::Result<()>;
}

pub(super) type Fill<'a> = &'a mut dyn FnMut(&mut dyn Write) -> io::Result<()>;

/// See the module.
pub struct Target {
    storage: Box<dyn Storage>,
    keys: Option<Keys>,
    /// The last read has failed for a reason that says nothing about the piece.
    is_unreachable: bool,
    /// Is told the piece that is being read, and how much of it was read.
    pub on_progress: OnProgress,
}

impl Target {
    /// Reads the key and the settings. The target itself is not contacted yet.
    ///
    /// # Errors
    /// If the key file or the settings for S3 are invalid.
    pub fn new(location: &Location, key_file: Option<&Path>) -> Result<Self, String> {
        let storage: Box<dyn Storage> = match location {
            Location::Directory(path) => Box::new(Directory(path.clone())),
            Location::S3 { bucket, prefix } => Box::new(S3::new(bucket, prefix)?),
        };
        let keys = key_file.map(Keys::read).transpose()?;
        Ok(Self { storage, keys, is_unreachable: false, on_progress: Box::new(|_, _| {}) })
    }

    /// Whether a key file was given.
    #[must_use]
    pub fn has_key(&self) -> bool {
        self.keys.is_some()
    }

    /// The pieces, and the size of each file by its name.
    ///
    /// # Errors
    /// If the target cannot be reached.
    pub fn list(&self) -> Result<(Catalog, BTreeMap<String, u64>), String> {
        let sizes =
            self.storage.list().map_err(|error| format!("cannot list the backup: {error}"))?;
        Ok((Catalog::of(sizes.keys().map(String::as_str)), sizes))
    }

    pub(super) fn delete(&self, name: &str) -> Result<(), String> {
        self.storage.delete(name).map_err(|error| format!("cannot delete {name}: {error}"))
    }

    /// Whether a piece is intact.
    ///
    /// # Errors
    /// If it cannot be read to find that out.
    pub(super) fn check(&mut self, piece: &Piece) -> Result<Result<(), String>, String> {
        match backup::verify(piece, self) {
            Err(reason) if self.is_unreachable => Err(format!("cannot read {piece}: {reason}")),
            verdict => Ok(verdict),
        }
    }

    /// Stores a piece, encrypted if there is a key, and reads it back. Returns it as it is named.
    pub(super) fn store(&mut self, piece: Piece, mut content: impl Read) -> Result<Piece, String> {
        let piece = Piece { is_encrypted: self.keys.is_some(), ..piece };
        let unwritten = |error| format!("cannot write {piece}: {error}");
        let mut fill = |out: &mut dyn Write| match &self.keys {
            Some(keys) => keys.encrypt(&mut content, out),
            None => io::copy(&mut content, out).map(drop),
        };
        self.storage.create(&piece.to_string(), &mut fill).map_err(unwritten)?;
        if let Err(reason) = self.check(&piece)? {
            self.delete(&piece.to_string())?;
            return Err(format!("{piece} was damaged when it was read back: {reason}"));
        }
        if piece.taken().is_some() {
            self.storage.create(&piece.marker(), &mut |_| Ok(())).map_err(unwritten)?;
        }
        Ok(piece)
    }

    fn copy(
        &mut self,
        piece: &Piece,
        has_failed: &Cell<bool>,
        take: &mut dyn FnMut(Bytes) -> Result<(), String>,
    ) -> Result<(), String> {
        let file = self.storage.open(&piece.to_string()).inspect_err(|_| has_failed.set(true));
        let file = Box::new(Watched(file.map_err(|error| error.to_string())?, has_failed));
        let mut plain: Box<dyn Read> = match (&self.keys, piece.is_encrypted) {
            (_, false) => file,
            (Some(keys), true) => keys.decrypt(file)?,
            (None, true) => return Err("it is encrypted. Give the key in --backup-key-file".into()),
        };
        let mut total = 0;
        loop {
            let mut bytes = Vec::with_capacity(READ_BYTES as usize);
            match plain.by_ref().take(READ_BYTES).read_to_end(&mut bytes) {
                Ok(0) => return Ok(()),
                Ok(count) => total += count as u64,
                Err(error) => return Err(error.to_string()),
            }
            (self.on_progress)(piece, total);
            take(bytes.into())?;
        }
    }
}

impl Source for Target {
    fn read(
        &mut self,
        piece: &Piece,
        take: &mut dyn FnMut(Bytes) -> Result<(), String>,
    ) -> Result<(), String> {
        let has_failed = Cell::new(false);
        let outcome = self.copy(piece, &has_failed, take);
        self.is_unreachable = has_failed.get();
        outcome
    }
}

/// Notes the errors of the storage, which decryption would pass off as its own.
struct Watched<'a>(Box<dyn Read + 'a>, &'a Cell<bool>);

impl Read for Watched<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).inspect_err(|_| self.1.set(true))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locations_are_parsed_and_errors_quote_no_password() {
        for (text, shown) in [
            ("file:///var/backups", "file:///var/backups"),
            ("/var/backups", "file:///var/backups"),
            ("s3://bucket", "s3://bucket/"),
            ("s3://bucket//a/b/", "s3://bucket/a/b"),
        ] {
            assert_eq!(Location::parse(text).expect(text).to_string(), shown);
        }
        for text in [
            "",
            "file://var",
            "s3:/b",
            "s3://key:secret@b",
            "s3://b/../a",
            "gs://b",
            "s3://b/a?secret",
        ] {
            assert!(!Location::parse(text).expect_err(text).contains("secret"));
        }
    }
}
