//! The part of the replicated state that describes the cluster's backup.

use alloc::string::String;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::codec::{DecodeError, Reader, Write};
use crate::history::HistoryId;

/// Where the cluster is backed up, and with which encryption key. It is replicated once the cluster-wide
/// version of the data formats (the format level) is at least 3.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub(crate) target: String,
    pub(crate) branch: Branch,
    pub(crate) key: Option<KeyId>,
}

impl Record {
    /// The record for a cluster that is restored from this backup. It has no target yet, but keeps the
    /// encryption key's ID so that its backups stay encrypted. None if the backup is not encrypted.
    pub(crate) fn inherited(&self) -> Option<Self> {
        self.key.map(|_| Self { target: String::new(), ..*self })
    }

    pub(crate) fn write(&self, out: &mut impl Write) {
        out.put_block(self.target.as_bytes());
        self.branch.history.write(out);
        out.put_u64(self.branch.number);
        out.put_u64(KeyId::number(self.key));
    }

    pub(crate) fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        let target = reader.text()?;
        let branch = Branch { history: HistoryId::read(reader)?, number: reader.u64()? };
        Ok(Self { target, branch, key: KeyId::of_number(reader.u64()?) })
    }
}

/// One unbroken sequence of log entries in a backup.
///
/// A *history* is a cluster's log since its bootstrap, restore or `--force-new-cluster`. It gets a new branch
/// if its log is rolled back, as when a member was started from an old copy of its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Branch {
    pub(crate) history: HistoryId,
    /// Zero for the first branch of a history.
    pub(crate) number: u64,
}

/// The fingerprint of a public key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct KeyId(u64);

impl KeyId {
    /// Stands for a key that was used, but whose fingerprint is unknown. It cannot collide with a real
    /// fingerprint, because those are odd.
    pub(crate) const UNKNOWN: Self = Self(2);

    pub(crate) fn of(public: &str) -> Self {
        let digest = Sha256::digest(public);
        Self(u64::from_le_bytes(*digest.first_chunk().expect("a digest has 32 bytes")) | 1)
    }

    pub(crate) fn number(key: Option<Self>) -> u64 {
        key.map_or(0, |key| key.0)
    }

    pub(crate) fn of_number(number: u64) -> Option<Self> {
        (number != 0).then_some(Self(number))
    }
}
