//! Checks when a restored member may join a history that had begun before the member was restored.
//!
//! A history is a cluster's lineage since its bootstrap, restore or forced start. An operator restores a
//! cluster host by host, so the last host may rightly join a history that its restored peers have already
//! begun. But it must not join an old history that survives only on hosts that the operator forgot to
//! restore. So a quorum must have run the history since the member's restore, unless the operator has named
//! the history with `--join-history`.

use std::collections::{BTreeMap, BTreeSet};

use quorra_core::history::{HistoryId, Stage};
use quorra_core::identity::MemberId;
use quorra_core::replica::Replica;

use super::{MACHINES, SECOND};
use crate::check::{Rule, Verdict};

/// For this long after a member last ran, its peers can still receive its messages.
pub(super) const AFTERMATH: u64 = 7 * SECOND;

#[derive(Debug, Default)]
pub(super) struct LateRestores {
    /// When each directory was restored, until it has a history.
    restored: [Option<u64>; MACHINES],
    /// When each history was first seen, and all sets of voters that it has had.
    histories: BTreeMap<HistoryId, (u64, BTreeSet<BTreeSet<MemberId>>)>,
    /// When each member last ran in each history. A member with an empty directory is listed under `None`,
    /// and counts toward the quorum of any history.
    last_turns: BTreeMap<(MemberId, Option<HistoryId>), u64>,
}

impl LateRestores {
    /// The machine has a new directory, which was restored at this time or is empty.
    pub(super) fn replace(&mut self, at: usize, restored: Option<u64>) {
        self.restored[at] = restored;
    }

    /// Checks the first history that a restored member accepts. `is_named` waives the check: the member
    /// runs with `--join-history`, or with a version that has no histories.
    pub(super) fn observe(
        &mut self,
        now: u64,
        at: usize,
        replica: &Replica,
        is_named: bool,
    ) -> Verdict {
        let history = replica.state().history().map(|it| it.id);
        // A member that stopped in the first moments of a history may not know that its first entries were
        // committed. If a quorum elects it, nobody can tell that from a new history, which so begins now.
        if history.is_none()
            && let Stage::Initial { proposed: Some(root), .. } = replica.standing().stage
            && replica.raft().leader() == Some(replica.id())
            && let Some((began, _)) = self.histories.get_mut(&root.id())
            && self.last_turns.get(&(replica.id(), Some(root.id()))) < Some(&(*began + SECOND))
        {
            *began = now;
        }
        self.restored[at].take_if(|_| is_named);
        if history.is_none() && self.restored[at].is_some() {
            return Ok(());
        }
        self.last_turns.insert((replica.id(), history), now);
        let Some(id) = history else { return Ok(()) };
        let (began, configurations) = self.histories.entry(id).or_insert((now, BTreeSet::new()));
        let voters = &replica.raft().configuration().voters;
        if !configurations.contains(voters) {
            configurations.insert(voters.clone());
        }
        let Some(restored) = self.restored[at].take().filter(|it| *began + AFTERMATH < *it) else {
            return Ok(());
        };
        let has_run = |voter: &&MemberId| {
            let last = [history, None].map(|it| self.last_turns.get(&(**voter, it)));
            **voter != replica.id()
                && last.into_iter().flatten().any(|it| it + AFTERMATH >= restored)
        };
        let has_quorum =
            configurations.iter().any(|it| it.iter().filter(has_run).count() > it.len() / 2);
        Rule::OneHistory.require(has_quorum, || {
            format!("m{at} was restored, and accepts an older history that has had no quorum since")
        })
    }
}
