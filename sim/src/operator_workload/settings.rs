//! What the operator has configured on a machine, and knows about it.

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

/// The flags about histories. They stay in a machine's settings until the operator removes them.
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
    /// How many writes the process has shown.
    pub(super) seen: usize,
    /// The rejoin or restore that lasts until it is a voter with a leader.
    pub(super) activity: Option<Activity>,
}
