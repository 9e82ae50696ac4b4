//! Resolves a split brain: when two [histories](quorra_core::history) meet, only one should accept writes.
//!
//! A *history* is one line of committed entries, from a bootstrap, a restore or a `--force-new-cluster`
//! onwards. In the last case it is *forced from* the history whose data it started with. Its *root* is the
//! history that generated its cluster key, which a forced start keeps.
//!
//! Each peer handshake carries an *announcement* from each side, which describes its history. A member that
//! hears another history serves on, pauses or stops (module `decision`).
//!
//! - A *pause* is computed from what was heard in the last seconds, so it ends with its cause.
//! - A stop needs a *verdict*: a proof that the other history was made from this one by
//!   `--force-new-cluster`, or an operator's decision. The member stores it in its [`Record`], and passes it
//!   on. Its history has then *yielded*. Verdicts are ordered, and every member keeps the greatest for a pair
//!   of histories, so an operator overrules one by making a greater one. A proof is void if the member had
//!   only missed the removal of the forced member, or of the address at which it found the other history.
//!
//! A member that has paused or stopped serves no clients, but still takes part in Raft. If it has paused or
//! holds a proof, it commits no writes for peers that have not heard of that, and still serve.
//!
//! # Trust
//!
//! An announcement is trusted if it was proved with the peer secret or the cluster key. Without a peer
//! secret, a peer certificate is enough too, and so is a response from an address in the member list. Any
//! other caller can only pause a single-member cluster that has no peer secret and was not forced.

mod arbiter;
mod decision;
mod explanation;
mod profile;
mod record;
#[cfg(test)]
mod tests;

use quorra_core::history::HistoryId;
use quorra_core::identity::MemberId;
use quorra_core::time::Instant;

pub(crate) use self::arbiter::Arbiter;
pub use self::arbiter::explain;
pub use self::explanation::Explanation;
pub(crate) use self::explanation::Outcome;
pub(crate) use self::profile::{Address, Announcement, Profile, Service};
pub(crate) use self::record::Dispute;
pub use self::record::{CorruptRecord, DISPUTES_MAX, Record};

/// The stored state and the flags with which a member starts.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Settings {
    /// What the last start has stored.
    pub record: Record,
    /// The data directory says that the cluster has removed this member.
    pub was_removed: bool,
    /// `--force-new-cluster`
    pub has_force_flag: bool,
    /// `--force-new-cluster` has begun a new history, in this start or in one that was interrupted.
    pub is_forced: bool,
    /// `--overrule-history`
    pub overrule: Option<HistoryId>,
    /// `--join-history`, by which an operator allows a restored member to join that history.
    pub join: Option<HistoryId>,
    /// The member bootstraps alone but may have been wiped, so it listens for callers before it serves.
    pub may_be_wiped: bool,
}

/// Where the [`Record`] is kept.
pub trait RecordStore {
    /// Replaces the stored record, without blocking. A member stops serving before its verdict is
    /// durable, and learns it again if it crashes in between.
    fn store(&mut self, record: &Record);
}

/// The state of a member's connections to its peers.
pub(crate) struct Contacts {
    /// This member and its connected peers.
    pub(crate) running: Vec<MemberId>,
    /// The latest time since which a quorum of the voters has been heard, if one is connected.
    pub(crate) quorum_heard: Option<Instant>,
    pub(crate) has_peer_secret: bool,
}

/// How an announcement has arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Route {
    /// In the handshake of an incoming connection. The caller expects to reach the member with the given ID.
    Call(MemberId),
    /// From a member's peer URL, while that member is not connected from elsewhere.
    Address(Address),
    /// On another connection to or from a peer.
    Link,
}

/// An announcement of any member, of this history or another one.
#[derive(Debug)]
pub(crate) struct Encounter {
    pub(crate) announcement: Announcement,
    pub(crate) route: Route,
    pub(crate) is_trusted: bool,
}
