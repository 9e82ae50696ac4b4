//! Leaves one writer when two [histories](quorra_core::history) meet.
//!
//! Each peer handshake carries both members' *profiles*. A member that meets another history decides
//! which of the two *yields* (module `decision`), stores that *verdict* in its [`Record`], and passes it
//! on to its own peers and to the other side. Verdicts are ordered, and every member keeps the greatest
//! one for a pair of histories. So both sides agree in the end, even if their members knew different
//! things, and an operator overrules a verdict by making a greater one. No quorum and no replicated state
//! is needed.
//!
//! A member of a history that has yielded serves no clients, and as a leader it changes no data.
//!
//! # Trust
//!
//! A profile is trusted if it was proved with the peer secret or the cluster key. Without a peer secret,
//! a peer certificate is enough too, and so is a response from an address in the member list. Any other
//! caller can only *suspend* a new history of one member, for as long as it keeps calling.

mod arbiter;
mod continuity;
mod decision;
mod explanation;
mod profile;
mod record;
#[cfg(test)]
mod tests;

use quorra_core::history::HistoryId;
use quorra_core::identity::MemberId;

pub(crate) use self::arbiter::Arbiter;
pub use self::arbiter::explain;
pub use self::explanation::Explanation;
pub(crate) use self::explanation::Outcome;
pub(crate) use self::profile::{Announcement, Profile};
pub use self::record::{CorruptRecord, DISPUTES_MAX, Record};

/// What a start finds, and its flags.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Settings {
    /// What the last start has stored.
    pub record: Record,
    /// The data directory says that the cluster has removed this member.
    pub was_removed: bool,
    /// `--force-new-cluster`
    pub has_force_flag: bool,
    /// That flag has begun a new history in this start.
    pub is_forced: bool,
    /// `--overrule-history`
    pub overrule: Option<HistoryId>,
    /// `--join-history`, by which an operator confirms a history to a restored member.
    pub join: Option<HistoryId>,
    /// The member bootstraps alone although it may have been wiped, so it listens for callers before it
    /// serves.
    pub may_be_wiped: bool,
}

/// Where the [`Record`] is kept.
pub trait RecordStore {
    /// Replaces the stored record, without blocking. No response waits for it: a member that has lost a
    /// verdict learns it again.
    fn store(&mut self, record: &Record);
}

/// How an announcement has arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    /// In the handshake of a caller.
    Call,
    /// From the address of this member, which is not connected from anywhere else.
    Address(MemberId),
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
