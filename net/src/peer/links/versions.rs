//! Which version of the peer protocol a connection is opened with.
//!
//! The version is the number of a [format level](quorra_core::format). A member opens connections
//! with the level that its cluster uses, and accepts that level or a higher one that it supports.
//! Until the level is raised, old and new members therefore all speak the old version. Afterwards an
//! old member is refused in the handshake, before it receives an entry that it cannot apply.
//!
//! A new member may not have applied the raise yet. It learns the version from the peer's own
//! handshake or from its rejection, and opens its next connection with that.

use quorra_core::format::Level;

use crate::peer::handshake::Rejection;

/// The range of versions that this member speaks.
#[derive(Clone, Copy, Debug)]
pub(super) struct Versions {
    pub(super) in_use: Level,
    pub(super) supported: Level,
}

impl Default for Versions {
    fn default() -> Self {
        Self { in_use: Level::One, supported: Level::CURRENT }
    }
}

impl Versions {
    /// Converts a protocol version to its format level. Fails if this member does not support it.
    pub(super) fn readable(self, version: u32) -> Result<Level, Rejection> {
        let level = Level::of_number(version).filter(|level| *level <= self.supported);
        level.ok_or_else(|| Rejection::Version(self.supported.number().into()))
    }

    /// Why a peer that opened a connection with this version is refused, if it is.
    pub(super) fn refuse(self, version: Level) -> Option<Rejection> {
        (version < self.in_use).then(|| Rejection::Version(self.in_use.number().into()))
    }

    /// The version for a connection to a peer that was last seen to use `theirs`.
    pub(super) fn for_peer(self, theirs: Level) -> Level {
        theirs.min(self.supported).max(self.in_use)
    }

    /// What a peer's demand for this version means for the operator. None if the next attempt will
    /// succeed.
    pub(super) fn explain(self, demanded: u32) -> Option<String> {
        let Self { in_use, supported } = self;
        match self.readable(demanded) {
            Err(_) => Some(format!(
                "the cluster uses format level {demanded}, and this version of Quorra supports \
                 only level {supported}. Upgrade this member"
            )),
            Ok(theirs) if theirs < in_use => Some(format!(
                "it supports only format level {theirs}, and the cluster uses level {in_use}. \
                 Upgrade that member to Quorra {} or later",
                in_use.since()
            )),
            Ok(_) => None,
        }
    }
}
