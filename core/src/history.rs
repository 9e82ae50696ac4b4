//! The identity of a history: one line of committed log entries, from a bootstrap, a restore or a
//! `--force-new-cluster` onwards.
//!
//! Cluster and member IDs are derived from flags, so two histories can have the same ones. A history's ID is
//! random. It is derived from the cluster key, which the first leader generates and every version replicates,
//! so it needs no [format level](crate::format). `--force-new-cluster` begins a new history although it keeps
//! the key. From level 3 on, the state also records the parent history.
//!
//! [`Standing`] decides which members may talk to each other.

mod standing;

use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

pub use self::standing::{Conflict, Foundation, Root, Stage, Standing};
use crate::codec::{DecodeError, Reader, Write};
use crate::identity::MemberId;
use crate::peer_key::PeerKey;
use crate::raft::Index;

/// The ID of a history. It reveals nothing about the cluster key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct HistoryId(pub u128);

impl HistoryId {
    /// The ID of the history whose first leader generated this key.
    #[must_use]
    pub fn of_key(key: &PeerKey) -> Self {
        Self::derive(key, &[b"history"])
    }

    /// The ID of a history that `--force-new-cluster` begins. `seed` is random.
    pub(crate) fn of_forced(key: &PeerKey, parent: Self, seed: u64) -> Self {
        Self::derive(key, &[b"forced history", &parent.0.to_le_bytes(), &seed.to_le_bytes()])
    }

    /// If this history began with `--force-new-cluster`, the histories that are forced from it, once or
    /// repeatedly, have this ID among their removed members. Versions before 0.5.0 did not add it.
    #[must_use]
    pub fn marker(self) -> MemberId {
        // The top bit keeps it out of the range that `store::fork_marker` reserves.
        MemberId(self.0 as u64 | (1 << 63))
    }

    fn derive(key: &PeerKey, parts: &[&[u8]]) -> Self {
        let digest = key.prove(parts);
        Self(u128::from_le_bytes(*digest.first_chunk().expect("a digest has 32 bytes")))
    }

    pub(crate) fn write(self, out: &mut impl Write) {
        out.put_u64(self.0 as u64);
        out.put_u64((self.0 >> 64) as u64);
    }

    pub(crate) fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self(u128::from(reader.u64()?) | u128::from(reader.u64()?) << 64))
    }
}

impl fmt::Display for HistoryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// The limit on [`DescentMarkers`], which must fit in a peer handshake.
pub(crate) const MARKERS_MAX: usize = 32;

/// What a member reports to other histories about the forced starts that led to its own history.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DescentMarkers {
    /// The markers that its descendants inherit. Empty unless a version before 0.5.0 forced this history.
    pub(crate) ids: Vec<MemberId>,
    /// How many of `ids` another history must have to count as a descendant.
    pub(crate) required: usize,
    /// The members that version 0.5.0 or later has forced, oldest first.
    pub(crate) forced_members: Vec<MemberId>,
}

impl DescentMarkers {
    /// The IDs to look for among the removed members of another history.
    pub fn ids(&self) -> impl Iterator<Item = MemberId> {
        [&self.ids, &self.forced_members]
            .into_iter()
            .flat_map(|it| it.iter().take(MARKERS_MAX))
            .copied()
    }

    /// The member whose forced start has separated this history from `ancestor`, if that is recorded.
    #[must_use]
    pub fn forced_member(&self, ancestor: &Self) -> Option<MemberId> {
        self.forced_members.get(ancestor.forced_members.len()).copied()
    }

    /// Whether a history that has inherited these IDs is a descendant.
    #[must_use]
    pub fn prove(&self, inherited: &[MemberId]) -> bool {
        self.ids.iter().take(MARKERS_MAX).filter(|id| inherited.contains(id)).count()
            >= self.required.max(1)
    }
}

/// The point at which a history left its parent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fork {
    /// The parent.
    pub id: HistoryId,
    /// The last log entry of the parent that the child includes. Zero if it is not known.
    pub index: Index,
    /// The parent's v3 revision at that point.
    pub revision: i64,
}

/// A history, as its state describes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct History {
    /// Its ID.
    pub id: HistoryId,
    /// None after a bootstrap, and if it began below format level 3.
    pub parent: Option<Fork>,
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.id.fmt(f)?;
        let Some(Fork { id, revision, .. }) = self.parent else { return Ok(()) };
        write!(f, ", which left history {id} at revision {revision}")
    }
}

/// What a state of format level 3 records about the beginning of its history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Lineage {
    pub(crate) parent: Fork,
    /// The history's ID, if it does not follow from the cluster key.
    pub(crate) forced: Option<HistoryId>,
}

impl Lineage {
    pub(crate) fn write(&self, out: &mut impl Write) {
        self.parent.id.write(out);
        out.put_u64(self.parent.index.0);
        out.put_i64(self.parent.revision);
        out.put_flag(self.forced.is_some());
        if let Some(id) = self.forced {
            id.write(out);
        }
    }

    pub(crate) fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        let id = HistoryId::read(reader)?;
        let parent = Fork { id, index: Index(reader.u64()?), revision: reader.i64()? };
        let forced = reader.flag()?.then(|| HistoryId::read(reader)).transpose()?;
        Ok(Self { parent, forced })
    }
}
