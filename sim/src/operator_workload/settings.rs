//! What the operator has configured on a machine, and knows about it.
//!
//! A history is a cluster's lineage since its bootstrap, restore or forced start.

use quorra_core::history::HistoryId;
use quorra_core::identity::MemberId;

use crate::coverage::Activity;

/// Where a machine's `--initial-cluster` comes from.
#[derive(Clone, Debug, Default)]
pub(crate) enum Listing {
    /// The machines that the operator wants, at the time of each start.
    #[default]
    Wanted,
    /// Only the machine itself, with the state `new`.
    Alone,
    /// The cluster's members, with the state `existing`, as `member add` and `member replace` print it.
    Members,
    /// The flags were copied from another machine, and `--rejoin-wiped` is among them.
    Copied(Vec<(String, usize)>),
}

/// `--force-new-cluster`, `--overrule-history` and `--join-history`. They stay in a machine's settings until
/// the operator removes them.
#[derive(Clone, Debug, Default)]
pub(crate) struct HistoryFlags {
    pub(crate) forces: bool,
    pub(crate) overrule: Option<HistoryId>,
    pub(crate) join: Option<(HistoryId, String)>,
}

/// See the module.
#[derive(Default)]
pub(crate) struct Service {
    pub(crate) listing: Listing,
    /// It has another `--initial-cluster-token`, and so belongs to an unrelated cluster.
    pub(crate) is_neighbor: bool,
    /// Its directory was damaged on purpose, so it may refuse to start.
    pub(crate) is_damaged: bool,
    pub(crate) history_flags: HistoryFlags,
    /// The last line of its log that advises to restart it.
    pub(crate) advice: Option<String>,
    /// The member that the directory belongs to.
    pub(super) id: Option<MemberId>,
    /// The history that its last process had.
    pub(super) history: Option<HistoryId>,
    /// How many writes the checker has seen in the state of the current process.
    pub(super) seen: usize,
    /// The rejoin or restore in progress. It ends when the member is a voter and has a leader.
    pub(super) activity: Option<Activity>,
}
