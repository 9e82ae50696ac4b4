//! A backup target: a directory or an S3 prefix, and the key that its pieces are encrypted with.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::path::Path;

use bytes::Bytes;
use quorra_core::backup::{self, Catalog, Piece, Source};

use super::Location;
use super::encryption::Keys;
use super::storage::{Access, Storage, connect};

/// How much of a piece is passed on at a time.
const READ_BYTES: u64 = 1 << 20;

type OnProgress = Box<dyn FnMut(&Piece, u64) + Send>;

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
        Self::with_access(location, key_file, &Access::default())
    }

    /// The same, with a choice of how credentials may be obtained.
    ///
    /// # Errors
    /// See [`Self::new`].
    pub fn with_access(
        location: &Location,
        key_file: Option<&Path>,
        access: &Access,
    ) -> Result<Self, String> {
        let storage = connect(location, access)?;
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

    pub(super) fn prepare(&self) -> io::Result<()> {
        self.storage.prepare()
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
