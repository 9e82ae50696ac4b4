//! A backup target as the core sees it: a directory or a bucket, with encryption on top.
//!
//! A *piece* is one file of a backup: a full backup, or a run of log entries. A full backup's *marker* is a
//! small file that says that the backup was read back and verified.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::{Buf, Bytes};
use quorra_core::backup::{
    self, Catalog, Fault, Fetch, KeyRing, Listing, Parts, Piece, Source, Store, Take,
};
use sha2::{Digest, Sha256};

use super::Location;
use super::encryption::{Keys, WRONG_KEY};
use super::storage::{Access, Storage, connect};

/// How the name of every file of a backup begins.
const NAME_PREFIX: &str = "quorra-";
/// How much of a piece is passed on at a time.
const READ_BYTES: u64 = 1 << 20;
/// How every encrypted file begins.
pub(crate) const AGE_MAGIC: &[u8] = b"age-encryption.org/";
/// Every valid encrypted file is at least this long: it has an age header, a nonce and a tag.
const ENCRYPTED_BYTES_MIN: u64 = 200;

type OnProgress = Box<dyn FnMut(&Piece, u64) + Send>;

/// A backup directory or bucket, with optional encryption.
pub struct Target {
    storage: Box<dyn Storage>,
    key_file: Option<PathBuf>,
    keys: Option<Keys>,
    /// The last piece that was uploaded without a private key to decrypt it, and the SHA-256 of its
    /// ciphertext. Such a piece is verified by that digest.
    sent: Option<(Piece, [u8; 32])>,
    /// Called with the piece that is being read, and the number of bytes read so far.
    pub on_progress: OnProgress,
}

fn fault(error: io::Error) -> Fault {
    match error.kind() {
        ErrorKind::NotFound => Fault::Missing,
        _ => Fault::Unavailable(error.to_string()),
    }
}

fn write_fault(error: io::Error) -> Fault {
    match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Fault::Full(error.to_string()),
        _ => fault(error),
    }
}

impl Target {
    /// Reads the key and the settings. The target itself is not contacted yet.
    ///
    /// # Errors
    /// If the key file or the settings for a bucket are invalid.
    pub fn new(location: &Location, key_file: Option<&Path>) -> Result<Self, String> {
        Self::with_access(location, key_file, &Access::default())
    }

    /// Like `new`, with a choice of how credentials may be obtained.
    ///
    /// # Errors
    /// See [`Self::new`].
    pub fn with_access(
        location: &Location,
        key_file: Option<&Path>,
        access: &Access,
    ) -> Result<Self, String> {
        Ok(Self {
            storage: connect(location, access)?,
            key_file: key_file.map(Path::to_owned),
            keys: key_file.map(Keys::read).transpose()?,
            sent: None,
            on_progress: Box::new(|_, _| {}),
        })
    }

    /// Whether a key file was given.
    #[must_use]
    pub fn has_key(&self) -> bool {
        self.keys.is_some()
    }

    /// The pieces, and the size of each file by its name. [`backup::list`] also retries.
    ///
    /// # Errors
    /// If the target cannot be reached.
    pub fn list(&self) -> Result<(Catalog, BTreeMap<String, u64>), String> {
        let sizes = self
            .storage
            .list(NAME_PREFIX)
            .map_err(|error| format!("cannot list the backup: {error}"))?;
        Ok((Catalog::of_listing(&sizes), sizes))
    }

    /// Like `list`, but retries unless credentials are missing or rejected.
    ///
    /// # Errors
    /// If the target still cannot be reached.
    pub fn catalog(&mut self) -> Result<(Catalog, Listing), String> {
        let listed = match self.storage.list(NAME_PREFIX) {
            Err(error) if error.kind() != ErrorKind::PermissionDenied => backup::list(self),
            listed => listed.map_err(fault),
        };
        let sizes = listed.map_err(|it| format!("cannot list the backup: {it}"))?;
        Ok((Catalog::of_listing(&sizes), sizes))
    }

    /// Copies a file as it is.
    pub(crate) fn download(&self, name: &str, out: &mut impl Write) -> Result<u64, Fault> {
        io::copy(&mut self.storage.open(name).map_err(fault)?, out).map_err(fault)
    }

    /// The digest of a piece as it was uploaded, if that is known.
    fn uploaded_digest(&self, piece: &Piece) -> Result<Option<[u8; 32]>, Fault> {
        match self.sent {
            Some((name, digest)) if name == *piece => Ok(Some(digest)),
            _ if piece.taken().is_none() => Ok(None),
            _ => match self.storage.open(&piece.marker()).map_err(fault) {
                Err(Fault::Missing) => Ok(None),
                marker => Ok(read_part(&mut marker?).map_err(fault)?[..].try_into().ok()),
            },
        }
    }

    fn copy(
        &mut self,
        piece: &Piece,
        failure: &Cell<Option<String>>,
        take: Take<'_>,
    ) -> Result<(), Fault> {
        let file = Watched(self.storage.open(&piece.to_string()).map_err(fault)?, failure);
        let mut plain: Box<dyn Read> = match (&self.keys, piece.is_encrypted) {
            (_, false) => Box::new(file),
            (Some(keys), true) => {
                keys.decrypt(file).map_err(|reason| match reason == WRONG_KEY {
                    true => Fault::Locked(reason),
                    false => Fault::Damaged(reason),
                })?
            }
            (None, true) => {
                let reason = "it is encrypted. Give the key in --backup-key-file";
                return Err(Fault::Locked(reason.into()));
            }
        };
        let mut total = 0;
        loop {
            let bytes = read_part(&mut plain).map_err(|error| Fault::Damaged(error.to_string()))?;
            if bytes.is_empty() {
                return Ok(());
            }
            total += bytes.len() as u64;
            (self.on_progress)(piece, total);
            take(bytes).map_err(Fault::Damaged)?;
        }
    }
}

/// The next part of a file. It is shorter only at the end.
pub(crate) fn read_part(file: &mut impl Read) -> io::Result<Bytes> {
    let mut bytes = Vec::with_capacity(READ_BYTES as usize);
    file.take(READ_BYTES).read_to_end(&mut bytes).map(|_| bytes.into())
}

impl Fetch for Target {
    fn fetch(&mut self, piece: &Piece, take: Take<'_>) -> Result<(), Fault> {
        let failure = Cell::new(None);
        let outcome = self.copy(piece, &failure, take);
        outcome.map_err(|fault| failure.take().map_or(fault, Fault::Unavailable))
    }

    fn pause(&mut self, time: Duration) {
        crate::system::threads::sleep(time);
    }
}

impl Store for Target {
    fn reload_keys(&mut self) -> Result<KeyRing, String> {
        self.keys = self.key_file.as_deref().map(Keys::read).transpose()?;
        Ok(self.keys.as_ref().map(Keys::ring).unwrap_or_default())
    }

    fn prepare(&mut self) -> Result<(), Fault> {
        self.storage.prepare().map_err(fault)
    }

    fn files(&mut self) -> Result<Listing, Fault> {
        self.storage.list(NAME_PREFIX).map_err(fault)
    }

    fn files_with_prefix(&mut self, prefix: &str) -> Result<Listing, Fault> {
        self.storage.list(prefix).map_err(fault)
    }

    fn write(&mut self, piece: &Piece, parts: Parts<'_>) -> Result<(), Fault> {
        assert_eq!(piece.is_encrypted, self.has_key(), "a piece is named for the present keys");
        let mut content = PartReader(parts, Bytes::new());
        let mut fill = |out: &mut dyn Write| match &self.keys {
            None => io::copy(&mut content, out).map(drop),
            Some(keys) if keys.can_decrypt() => keys.encrypt(&mut content, out),
            Some(keys) => {
                let mut out = Hashed(out, Sha256::new());
                keys.encrypt(&mut content, &mut out)?;
                self.sent = Some((*piece, out.1.finalize().into()));
                Ok(())
            }
        };
        self.storage.create(&piece.to_string(), &mut fill).map_err(write_fault)
    }

    fn inspect(&mut self, piece: &Piece) -> Result<u64, Fault> {
        let mut file = self.storage.open(&piece.to_string()).map_err(fault)?;
        let start = read_part(&mut file).map_err(fault)?;
        let mut hashed = Hashed(io::sink(), Sha256::new_with_prefix(&start));
        let size = start.len() as u64 + io::copy(&mut file, &mut hashed).map_err(fault)?;
        let digest: [u8; 32] = hashed.1.finalize().into();
        if !start.starts_with(AGE_MAGIC) || size < ENCRYPTED_BYTES_MIN {
            return Err(Fault::Damaged("its encryption header is damaged".into()));
        }
        match self.uploaded_digest(piece)? {
            Some(sent) if sent != digest => {
                Err(Fault::Damaged("it differs from what was uploaded".into()))
            }
            _ => Ok(size),
        }
    }

    /// Creates an empty file. Only the marker of a full backup that this member cannot decrypt has content:
    /// the backup's digest, for later verification.
    fn touch(&mut self, name: &str) -> Result<(), Fault> {
        let sent = self.sent.filter(|(piece, _)| piece.marker() == name);
        let mut fill =
            |out: &mut dyn Write| sent.map_or(Ok(()), |(_, digest)| out.write_all(&digest));
        self.storage.create(name, &mut fill).map_err(write_fault)
    }

    fn peek(&mut self, name: &str) -> Result<(), Fault> {
        let mut first_byte = self.storage.open(name).map_err(fault)?.take(1);
        io::copy(&mut first_byte, &mut io::sink()).map(drop).map_err(fault)
    }

    fn delete(&mut self, name: &str) -> Result<(), Fault> {
        self.storage.delete(name).map_err(fault)
    }
}

impl Source for Target {
    fn read(&mut self, piece: &Piece, take: Take<'_>) -> Result<(), String> {
        self.fetch(piece, take).map_err(|fault| fault.to_string())
    }
}

/// A reader that records storage errors. Behind the decryption, they would look like a damaged file.
struct Watched<'a>(Box<dyn Read + 'a>, &'a Cell<Option<String>>);

impl Read for Watched<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).inspect_err(|error| self.1.set(Some(error.to_string())))
    }
}

/// Adapts `Parts` to `Read`. The second field is the unread rest of the current part.
struct PartReader<'a>(Parts<'a>, Bytes);

impl Read for PartReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.1.is_empty() {
            self.1 = self.0().map_err(io::Error::other)?;
        }
        let count = buffer.len().min(self.1.len());
        self.1.copy_to_slice(&mut buffer[..count]);
        Ok(count)
    }
}

/// Hashes what it writes.
struct Hashed<W>(W, Sha256);

impl<W: Write> Write for Hashed<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes).inspect(|count| self.1.update(&bytes[..*count]))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jobs::backup::storage::Fill;

    /// A backup target whose first listing fails with this error.
    struct FailsOnce(Cell<Option<ErrorKind>>);

    impl Storage for FailsOnce {
        fn list(&self, _: &str) -> io::Result<Listing> {
            self.0.take().map_or_else(|| Ok(Listing::new()), |kind| Err(kind.into()))
        }

        fn prepare(&self) -> io::Result<()> {
            unreachable!("it is only listed")
        }

        fn open(&self, _: &str) -> io::Result<Box<dyn Read + '_>> {
            unreachable!("it is only listed")
        }

        fn create(&self, _: &str, _: Fill<'_>) -> io::Result<()> {
            unreachable!("it is only listed")
        }

        fn delete(&self, _: &str) -> io::Result<()> {
            unreachable!("it is only listed")
        }
    }

    #[test]
    fn a_listing_is_not_retried_without_credentials() {
        for (kind, is_retried) in
            [(ErrorKind::PermissionDenied, false), (ErrorKind::TimedOut, true)]
        {
            let mut target =
                Target::new(&Location::Directory("unused".into()), None).expect("valid");
            target.storage = Box::new(FailsOnce(Cell::new(Some(kind))));
            assert_eq!(target.catalog().is_ok(), is_retried, "{kind}");
        }
    }
}
