//! What a data directory says about its cluster, before `--force-new-cluster` changes that.
//!
//! A *forced start* is one with that flag. A *history* is a cluster's log since a bootstrap, a restore or
//! `--force-new-cluster`.

use alloc::vec::Vec;

use bytes::Bytes;

use super::{Options, Recovery, RecoveryStep};
use crate::disk::DiskRead;
use crate::history::HistoryId;
use crate::identity::MemberId;
use crate::raft::Index;
use crate::store::State;
use crate::store::membership::Membership;
use crate::time::Now;
use crate::wal::Found;

/// The cluster that a forced start would leave.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Former {
    /// The member that the directory belongs to.
    pub member: MemberId,
    /// The members at the end of its log.
    pub membership: Membership,
    /// The index up to which its log is known to be committed.
    pub committed: Index,
    /// Its history, if it has one.
    pub history: Option<HistoryId>,
    /// The history in which the cluster key (the secret that authenticates members) was generated. A forced
    /// start keeps the key, so after one this differs from `history`.
    pub root: Option<HistoryId>,
    /// The member could also start without being forced.
    pub is_intact: bool,
}

impl Former {
    pub(super) fn of(state: &State, member: MemberId, committed: Index, is_intact: bool) -> Self {
        let history = state.history().map(|it| it.id);
        let root = state.cluster_key().map(HistoryId::of_key);
        Self { member, membership: state.membership().clone(), committed, history, root, is_intact }
    }

    /// Runs the member's recovery without writing anything. None if even a forced start would fail on these
    /// files.
    pub fn read(
        options: &Options,
        found: &[Found],
        now: Now,
        mut read: impl FnMut(DiskRead) -> Option<Bytes>,
    ) -> Option<Self> {
        let start = || Recovery::start(options.clone(), Vec::from(found), None, now);
        [start(), start().forcing_new_cluster()].into_iter().find_map(|mut recovery| {
            let mut bytes = None;
            let replica = loop {
                match recovery.next(bytes.take()) {
                    RecoveryStep::Read(wanted) => bytes = read(wanted),
                    RecoveryStep::Write(_) => {}
                    RecoveryStep::Ready(replica) => break replica,
                    RecoveryStep::Failed(_) => return None,
                }
            };
            let (member, committed) = (replica.id(), replica.status().applied_index);
            recovery.former.or_else(|| {
                Some(Self::of(&replica.into_final_state().ok()?.0, member, committed, true))
            })
        })
    }
}
