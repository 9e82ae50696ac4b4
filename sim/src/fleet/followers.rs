//! Compares the states of members that follow one leader, even if the simulator does not know which cluster
//! they belong to.
//!
//! A command is unique: it records which member proposed it, in which of its starts, and when. So two members
//! that have applied the same command at the same log position must hold the same state, even after a restore
//! or forced start has created a second cluster. A seat is a machine's index.

use std::collections::BTreeMap;

use quorra_core::raft::{EntryKind, Index, Term};
use quorra_core::replica::Replica;

use crate::check::{Rule, Verdict};

/// The index, the term and the checksum of an entry.
type EntryId = (Index, Term, u32);

#[derive(Default)]
pub(super) struct Followers {
    /// The state hash after each entry, and the seat that showed it last.
    hashes: BTreeMap<EntryId, (u64, usize)>,
    /// The last entry that was compared for each seat.
    compared: BTreeMap<usize, EntryId>,
}

impl Followers {
    pub(super) fn observe(&mut self, seat: usize, replica: &Replica) -> Verdict {
        let raft = replica.raft();
        let entry = raft.entry(replica.status().applied_index);
        let entry = entry.filter(|it| it.kind == EntryKind::Command && raft.leader().is_some());
        let Some(id) = entry.map(|it| (it.index, it.term, it.checksum)) else { return Ok(()) };
        if self.compared.insert(seat, id) == Some(id) || id.1 != raft.term() {
            return Ok(());
        }
        let Some((index, hash)) = replica.state_hash() else { return Ok(()) };
        let Some((first, other)) = self.hashes.insert(id, (hash, seat)) else { return Ok(()) };
        Rule::SameState.require(first == hash, || {
            format!(
                "m{seat} and m{other} follow one leader, and their states differ at entry {index}"
            )
        })
    }
}
