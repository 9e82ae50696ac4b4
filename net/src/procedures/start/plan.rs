//! Which step a start takes: a pure function of the directory, the flags and the peers' responses.
//!
//! A *history* is one line of committed log entries, begun by a bootstrap, a restore or
//! `--force-new-cluster`.

use quorra_core::disk::File;
use quorra_core::replica::{Bootstrap, needs_bootstrap};

use super::Flags;
use super::facts::Facts;

/// How a member starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Step {
    /// It continues with its data, and may repair itself.
    Resume,
    /// It has no data, and is an initial member.
    Bootstrap,
    /// It has no data, and a running cluster has reserved an ID for it.
    Join,
    /// `--join-history`: it moves its data aside, and joins.
    LeaveHistory,
    /// `--force-new-cluster`: it removes all other members, and begins a history.
    Force,
}

impl Step {
    /// All of them.
    pub const ALL: &[Self] =
        &[Self::Resume, Self::Bootstrap, Self::Join, Self::LeaveHistory, Self::Force];
}

/// What the other members have said so far.
#[derive(Clone, Debug, Default)]
pub(super) struct Responses {
    /// The IDs with which an empty directory starts.
    pub(super) first: Option<Bootstrap>,
    pub(super) may_force: Option<bool>,
    pub(super) may_leave: Option<bool>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// Ask the members that the initial flags or `--join-history` name, and wait for them.
    AskAsNewcomer,
    /// Ask the former peers whether the proof for which this member has yielded is outdated.
    AskOwnHistory,
    /// Ask the cluster whose history `--join-history` names for a new member ID. The local data stays in
    /// place until that ID is granted.
    AskOtherHistory,
    /// Ask whether the cluster still runs.
    AskFormerPeers,
    Take(Step),
    /// Refuse to start: files of a restored directory are missing, and it must not be mistaken for a new
    /// member's.
    Refuse,
}

pub(super) fn next(facts: &Facts, flags: &Flags, responses: &Responses) -> Next {
    let has_run = facts.last_start.is_some();
    let names_member = facts.found.iter().any(|it| !matches!(it.file, File::Checkpoint(_)));
    if flags.join.as_ref().is_some_and(|(history, _)| facts.record.may_leave_for(*history)) {
        let has_proof = facts.record.has_yielded() && !facts.record.successors.is_empty();
        match (responses.may_leave, &responses.first) {
            (None, _) if has_proof => Next::AskOwnHistory,
            (Some(false), _) => Next::Take(Step::Resume),
            (_, None) => Next::AskOtherHistory,
            (_, Some(_)) => Next::Take(Step::LeaveHistory),
        }
    } else if facts.began_with_data && !names_member && !has_run {
        Next::Refuse
    } else if needs_bootstrap(&facts.found, has_run, flags.force_new_cluster) {
        match &responses.first {
            None => Next::AskAsNewcomer,
            Some(first) if first.members.is_empty() => Next::Take(Step::Join),
            Some(_) => Next::Take(Step::Bootstrap),
        }
    } else {
        match (flags.force_new_cluster, responses.may_force) {
            (true, None) => Next::AskFormerPeers,
            (true, Some(true)) => Next::Take(Step::Force),
            _ => Next::Take(Step::Resume),
        }
    }
}
