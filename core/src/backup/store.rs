//! The interface to a backup target, which the server and the simulator implement: a flat set of files, and
//! the keys that pieces are encrypted with.
//!
//! A *piece* is a backup file: a full backup, or a run of log entries.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;

use super::KeyId;
use super::Piece;
use crate::time::Duration;

/// The size of each file in a target, by its name.
pub type Listing = BTreeMap<String, u64>;
/// Takes the next part of a piece. An error says that the piece is damaged.
pub type Take<'a> = &'a mut dyn FnMut(Bytes) -> Result<(), String>;
/// Returns the next part of a piece, and no bytes at its end.
pub type Parts<'a> = &'a mut dyn FnMut() -> Result<Bytes, String>;

/// Why a request to the target has failed. Only the first two say anything about the file.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fault {
    /// The target has responded that the file does not exist.
    Missing,
    /// The file was read, and its content is invalid.
    Damaged(String),
    /// The file is encrypted with a key that is not available.
    Locked(String),
    /// The target is unreachable, throttles, or denies the request.
    Unavailable(String),
    /// The target has rejected a write because it has no space, or has reached its quota.
    Full(String),
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missing => f.write_str("it does not exist"),
            Self::Damaged(text)
            | Self::Locked(text)
            | Self::Unavailable(text)
            | Self::Full(text) => f.write_str(text),
        }
    }
}

/// What a key file holds. The default stands for no key file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyRing {
    /// The key that encrypts.
    pub(crate) current: Option<KeyId>,
    pub(crate) known: Vec<KeyId>,
    pub(crate) can_decrypt: bool,
    pub(crate) has_offline_key: bool,
}

impl KeyRing {
    /// `current` is the public key that encrypts, and `known` lists all public keys in the key file.
    #[must_use]
    pub fn new(current: &str, known: &[String], can_decrypt: bool) -> Self {
        let known = known.iter().map(|key| KeyId::of(key)).collect();
        Self { current: Some(KeyId::of(current)), known, can_decrypt, has_offline_key: false }
    }

    /// Sets whether the key file holds only the public half of some key. If so, a piece that cannot be
    /// decrypted is expected, and is not reported as lost.
    #[must_use]
    pub fn with_offline_key(self, has_offline_key: bool) -> Self {
        Self { has_offline_key, ..self }
    }
}

/// The part of a [`Store`] that reads pieces.
pub trait Fetch {
    /// Passes the decrypted bytes of a piece to `take`. An error of `take` becomes [`Fault::Damaged`].
    fn fetch(&mut self, piece: &Piece, take: Take<'_>) -> Result<(), Fault>;

    /// Waits, before a retry or to limit the rate of reads.
    fn pause(&mut self, time: Duration);
}

/// A backup target. Its methods block.
pub trait Store: Fetch {
    /// Reads the key file again. The other methods use those keys from then on.
    fn reload_keys(&mut self) -> Result<KeyRing, String>;

    /// Creates the target, if it is a directory.
    fn prepare(&mut self) -> Result<(), Fault>;

    /// Lists all files. It must fail rather than omit a file that exists for the whole duration of the call.
    fn files(&mut self) -> Result<Listing, Fault>;

    /// The files whose names begin with `prefix`. A bucket finds them without listing the others.
    fn files_with_prefix(&mut self, prefix: &str) -> Result<Listing, Fault> {
        Ok(self.files()?.into_iter().filter(|(name, _)| name.starts_with(prefix)).collect())
    }

    /// Stores a piece, encrypted if its name says so. It appears intact, or not at all.
    fn write(&mut self, piece: &Piece, parts: Parts<'_>) -> Result<(), Fault>;

    /// Checks an encrypted piece as far as that is possible without its private key, and returns its size.
    fn inspect(&mut self, piece: &Piece) -> Result<u64, Fault>;

    /// Creates an empty file.
    fn touch(&mut self, name: &str) -> Result<(), Fault>;

    /// Checks that a file can be read.
    fn peek(&mut self, name: &str) -> Result<(), Fault>;

    /// Deletes a file. It is no error if it does not exist.
    fn delete(&mut self, name: &str) -> Result<(), Fault>;
}

/// Retries requests to an unavailable target.
///
/// The pauses double, and add up to about 16 seconds. The count is reset only when the target responds, so an
/// outage costs that time once, not once per request.
#[derive(Debug, Default)]
pub(super) struct Backoff {
    failures: u32,
}

impl Backoff {
    const FIRST_PAUSE: Duration = Duration::from_millis(250);
    const RETRIES: u32 = 6;

    pub(super) fn run<S: Fetch + ?Sized, T>(
        &mut self,
        store: &mut S,
        mut request: impl FnMut(&mut S) -> Result<T, Fault>,
    ) -> Result<T, Fault> {
        loop {
            let result = request(store);
            if !matches!(result, Err(Fault::Unavailable(_))) {
                self.failures = 0;
                return result;
            }
            if self.failures == Self::RETRIES {
                return result;
            }
            store.pause(Self::FIRST_PAUSE * (1 << self.failures));
            self.failures += 1;
        }
    }
}

/// Lists a target, with retries.
pub fn list(store: &mut dyn Store) -> Result<Listing, Fault> {
    with_retries(store, |store| store.files())
}

/// Repeats a request for some seconds while the target is unavailable.
pub fn with_retries<S: Fetch + ?Sized, T>(
    store: &mut S,
    request: impl FnMut(&mut S) -> Result<T, Fault>,
) -> Result<T, Fault> {
    Backoff::default().run(store, request)
}
