//! A member's *tenure*: how long it has run this version, and whether an older one has run in its cluster.
//! That decides when an upgrade is finalized.
//!
//! The tenure is stored in the `mark` file, whose main purpose is to record the end of the WAL. It takes the
//! last bytes of each of that file's two slots. Older versions ignore those bytes, and overwrite them when
//! they run. So a member that is rolled back forgets its tenure.
//!
//! ```text
//! tenure   format level (1)  provenance (1)  native (1)  running time in seconds (8)  CRC (4)
//! ```

use alloc::vec::Vec;

use bytes::Bytes;
use crc32c::crc32c;
use serde::{Deserialize, Serialize};

use crate::codec::{Reader, Write};
use crate::format::Level;
use crate::time::Duration;

/// Whether an older version has ever run in the cluster. A member adopts the greatest value that a peer
/// reports, so the knowledge outlives the members that had it first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Provenance {
    /// The member joined the cluster, and no peer has reported the cluster's value yet.
    Unknown = 0,
    /// This version bootstrapped the cluster without any data.
    New = 1,
    /// An older version has taken part, or the cluster began with restored data.
    #[default]
    Upgraded = 2,
}

/// See the module. The default is that of a member that was just upgraded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tenure {
    pub(crate) provenance: Provenance,
    /// No version before 0.3.0 has ever run on this data directory.
    pub(crate) is_native: bool,
    /// Counted by the monotonic clock, so neither downtime nor a wrong wall clock adds to it.
    pub(crate) running_time: Duration,
}

impl Tenure {
    pub(crate) const BYTES: usize = 15;

    pub(crate) fn encode(self) -> Vec<u8> {
        let mut out = Vec::from([Level::CURRENT.number(), self.provenance as u8]);
        out.put_flag(self.is_native);
        out.put_u64(self.running_time.as_secs());
        out.put_u32(crc32c(&out));
        out
    }

    /// None if the bytes are absent or damaged. If a version with another format level wrote them, the tenure
    /// starts over.
    pub(crate) fn decode(bytes: &Bytes) -> Option<Self> {
        let mut reader = Reader::new(bytes.clone());
        let (level, provenance) = (reader.u8().ok()?, reader.u8().ok()?);
        let is_native = reader.flag().ok()?;
        let running_time = Duration::from_secs(reader.u64().ok()?);
        let is_intact = reader.u32().ok()? == crc32c(&bytes[..Self::BYTES - 4]);
        let all = [Provenance::Unknown, Provenance::New, Provenance::Upgraded];
        let provenance = all.into_iter().find(|it| *it as u8 == provenance)?;
        let tenure = Self { provenance, is_native, running_time };
        let upgraded = Self { is_native, ..Self::default() };
        is_intact.then_some(if level == Level::CURRENT.number() { tenure } else { upgraded })
    }
}
