//! Tracks histories: groups of data directories that must agree on one Raft log. Each has a consensus
//! checker.
//!
//! A deployed cluster is one history until an operator forces a new cluster, restores, or bootstraps a second
//! time. After such a fork, the simulator cannot know which cluster a new directory will join. The directory
//! has no history until it has applied an entry of its leader's term, and is then assigned by the history ID
//! in its state.
//!
//! Raft promises nothing once two directories have had the same member ID, so the consensus checks of a
//! history stop when that happens. Durability, the state hashes (see `followers`) and the members' own
//! invariants are checked with or without a history.

use std::collections::BTreeMap;

use quorra_core::history::HistoryId;
use quorra_core::identity::{ClusterId, MemberId};
use quorra_core::replica::Replica;

use super::Fleet;
use super::followers::Followers;
use super::preconditions::Preconditions;
use crate::check::Verdict;
use crate::check::consensus::Consensus;
use crate::world::processes;

#[derive(Default)]
struct History {
    consensus: Consensus,
    preconditions: Preconditions,
    is_void: bool,
}

/// See the module.
#[derive(Default)]
pub(crate) struct Histories {
    /// Whether there may be several histories, so that a new data directory need not belong to the first.
    pub(crate) has_forked: bool,
    /// If set, no directory is assigned to a history, which turns the consensus checks off.
    are_ignored: bool,
    all: Vec<History>,
    followers: Followers,
    named: BTreeMap<HistoryId, usize>,
    /// The last incarnation of each machine in which its state had a history ID.
    named_in: BTreeMap<usize, u64>,
    first_cluster: Option<ClusterId>,
    /// The checker of directories without a history. It stays empty.
    blank: Consensus,
}

impl std::ops::Index<usize> for Histories {
    type Output = Consensus;

    fn index(&self, history: usize) -> &Consensus {
        &self.all[history].consensus
    }
}

impl Histories {
    pub(super) fn begin(&mut self) -> usize {
        self.all.push(History::default());
        self.all.len() - 1
    }

    pub(super) fn consensus(&mut self, history: Option<usize>) -> &mut Consensus {
        history.map_or(&mut self.blank, |it| &mut self.all[it].consensus)
    }
}

/// The history ID in a member's state, once the member has applied an entry of its current leader's term.
fn current_history(replica: &Replica) -> Option<HistoryId> {
    let raft = replica.raft();
    raft.leader()?;
    raft.entry(replica.status().applied_index).filter(|it| it.term == raft.term())?;
    Some(replica.state().history()?.id)
}

impl Fleet {
    /// Leaves out the checks that keep a copy of the log.
    pub(crate) fn ignore_histories(&mut self) {
        self.histories.are_ignored = true;
        self.machines.iter_mut().for_each(|it| it.history = None);
    }

    /// Assigns a new data directory to the first history, or leaves it unassigned if there has been a fork.
    pub(super) fn affiliate(&mut self, seat: usize) {
        let (cluster, id) = (self.machines[seat].cluster, self.machines[seat].identity.id);
        (0..self.histories.all.len()).for_each(|history| self.void_if_known(history, id));
        let histories = &mut self.histories;
        if histories.all.is_empty() {
            histories.begin();
        }
        histories.has_forked |= *histories.first_cluster.get_or_insert(cluster) != cluster;
        self.machines[seat].history = (!histories.has_forked).then_some(0);
        if histories.has_forked && !self.machines[seat].founders.is_empty() {
            self.machines[seat].disk.reuse_id();
        }
    }

    fn void_if_known(&mut self, history: usize, id: MemberId) {
        if self.histories.all[history].preconditions.has_run(id) {
            (self.histories.all[history].is_void, self.histories.has_forked) = (true, true);
            for machine in &mut self.machines {
                // A member that has only begun to join may end up in another history.
                if machine.history.take_if(|it| *it == history).is_some() {
                    self.shared.forget(machine.identity.id);
                }
            }
        }
    }

    fn follow_name(&mut self, seat: usize, name: HistoryId) {
        let own = self.machines[seat].history;
        let known = self.histories.named.get(&name).copied().or(own);
        let history = known.unwrap_or_else(|| self.histories.begin());
        self.histories.named.insert(name, history);
        self.histories.named_in.insert(seat, self.machines[seat].incarnation);
        if own.is_none() {
            self.void_if_known(history, self.machines[seat].identity.id);
            self.machines[seat].history = (!self.histories.all[history].is_void).then_some(history);
        }
    }

    /// Takes a restored member out of its history if it follows a leader outside of it.
    ///
    /// That is legitimate only for a member that crashed before it had stored that the first entries of its
    /// history were committed. Its state then has no history ID, like that of a member that was just restored.
    fn leave_forgotten_history(&mut self, seat: usize) {
        let (own, Some(replica)) = (self.machines[seat].history, self.machines[seat].replica())
        else {
            return;
        };
        let has_restarted =
            self.histories.named_in.get(&seat) != Some(&self.machines[seat].incarnation);
        let has_forgotten = has_restarted
            && replica.state().history().is_none()
            && replica.standing().is_restored();
        let Some(leader) = replica.raft().leader().filter(|_| has_forgotten) else { return };
        let is_inside =
            self.machines.iter().any(|it| it.identity.id == leader && it.history == own);
        if own.is_some() && self.histories.has_forked && !is_inside {
            self.machines[seat].history = None;
            self.shared.forget(self.machines[seat].identity.id);
        }
    }

    /// Runs the checks that all workloads share, after a member's start or event-loop iteration.
    pub(super) fn observe(&mut self, seat: usize) -> Verdict {
        self.begin_record(seat)?;
        self.leave_forgotten_history(seat);
        if !self.histories.are_ignored
            && let Some(name) = self.machines[seat].replica().and_then(current_history)
        {
            self.follow_name(seat, name);
        }
        let machine = &mut self.machines[seat];
        let Some(replica) = machine.process.as_ref().map(|it| it.host.replica()) else {
            return Ok(());
        };
        if let Some(shared) = &mut machine.as_copy {
            for voter in &replica.raft().configuration().voters {
                shared.durability.excuse_acknowledgements(*voter);
            }
        }
        if self.histories.has_forked && !self.histories.are_ignored {
            self.histories.followers.observe(seat, replica)?;
        }
        if let Some(history) = machine.history {
            self.histories.all[history]
                .preconditions
                .observe(replica, self.histories.has_forked)?;
        }
        processes::observe(self, seat)
    }
}
