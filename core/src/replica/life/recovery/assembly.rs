//! The last step of a recovery: from the state and the log that were read to a replica.
//!
//! A *checkpoint* is a Raft snapshot on disk. A *restored* member begins with one that was made from a
//! backup.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::replayed::{Replayed, apply_fully};
use super::{Former, Recovery, RecoveryError, RecoveryStep, Stage, alone};
use crate::disk::File;
use crate::history::Foundation;
use crate::plant::Bug;
use crate::raft::{self, HardState, Index, LogBatch, Position};
use crate::replica::Replica;
use crate::replica::life::lineage::Beginning;
use crate::replica::life::origin::{self, Bootstrap, FIRST_TERM, Life, Origin};
use crate::replica::life::tenure::{Provenance, Tenure};
use crate::replica::snapshots::outbound::Published;
use crate::replica::storage::mark::Remembered;
use crate::store::State;
use crate::wal::{self, Wal};

/// What recovery found, for [`Replica::assemble`].
pub(crate) struct Parts {
    pub(crate) identity: wal::Identity,
    pub(crate) wal: Option<Wal>,
    pub(crate) remembered: Option<Remembered>,
    pub(crate) restored: raft::Restored,
    /// The term and vote that must be written again, because the end of the WAL was dropped.
    pub(crate) rewritten: Option<HardState>,
    pub(crate) state: State,
    pub(crate) applied: Position,
    pub(crate) published: Option<Published>,
    pub(crate) superseded: Vec<File>,
    /// The range of this member's starts on this data directory. None once the log holds a command that the
    /// member proposed in one of them.
    pub(crate) life: Option<Life>,
    /// The `origin` file still exists, although the log has replaced it.
    pub(crate) is_origin_redundant: bool,
    pub(crate) beginning: Beginning,
    /// The member has moved damaged files away, and has not yet fetched all its data from the leader.
    pub(crate) is_repairing: bool,
    pub(crate) tenure: Tenure,
}

impl Recovery {
    /// How long this member has run this version, and whether an older version has run in its cluster.
    ///
    /// The `mark` file stores that, and is written soon after the first start. So if the file is missing, no
    /// version has run here for long, and the running time starts at zero.
    pub(super) fn tenure(&self, has_checkpoint: bool) -> Tenure {
        let provenance = match (self.remembered, &self.origin) {
            (Some(note), _) => return note.tenure.unwrap_or_default(),
            (None, Some(origin)) if origin.repair.is_some() => Provenance::Unknown,
            (None, Some(origin)) if !origin.is_founder() => Provenance::Unknown,
            (None, Some(_)) if !has_checkpoint => Provenance::New,
            (None, _) => Provenance::Upgraded,
        };
        let is_native = self.origin.is_some() || self.restored.is_some();
        Tenure { provenance, is_native, ..Tenure::default() }
    }

    /// Builds the replica. An initial member with an empty log gets its bootstrap entries. A joining member
    /// waits for the leader's entries.
    pub(super) fn assemble(
        &mut self,
        replayed: Replayed,
        recovered: wal::Recovered,
    ) -> Result<RecoveryStep, RecoveryError> {
        let Replayed { mut state, mut applied, published, mut superseded, mut recent, life } =
            replayed;
        let wal::Recovered { mut wal, mut hard_state, mut last, mut commit_index, .. } = recovered;
        let mut uncommitted = recovered.uncommitted;
        let life = life.filter(|life| !uncommitted.iter().any(|entry| life.made(entry)));
        let is_repairing =
            life.is_some() && self.origin.as_ref().is_some_and(|origin| origin.repair.is_some());
        if is_repairing && !self.may_repair() {
            return Err(RecoveryError::Repairing);
        }
        let is_bootstrapped = self.origin.as_ref().is_some_and(Origin::is_founder);
        let tenure = self.tenure(published.is_some());
        let has_joined = self.origin.as_ref().is_some_and(|origin| !origin.is_founder())
            || !self.restored_members.contains(&wal.identity().member);
        let beginning = match published {
            _ if !tenure.is_native && life.is_none() => Beginning::OlderVersion,
            Some(_) if has_joined => self.restored.map_or(Beginning::Unknown, Beginning::Received),
            Some(_) => self.restored.map_or(Beginning::Unknown, Beginning::Known),
            None if is_bootstrapped || tenure.provenance == Provenance::New => {
                Beginning::Known(Foundation::EMPTY)
            }
            None if last.index > Index(0) => Beginning::Received(Foundation::EMPTY),
            None => Beginning::Unknown,
        };
        let identity = wal.identity();
        state.found_cluster(identity.cluster);
        if Bug::FallenRevision.is_planted() {
            state.v3_mut().forget_compacted_revision();
        }
        let founding = self.origin.as_ref().filter(|_| last == Position::default());
        // Without its checkpoint, a restored member would bootstrap an empty cluster.
        if founding.is_some_and(Origin::is_restored) && self.options.incarnation.0 > 0 {
            return Err(RecoveryError::without_restored_state(self.damage));
        }
        let mut first = founding.and_then(Origin::first_batch);
        let is_anew = wal.mark().record == 0 && applied.index > Index(0);
        let is_forced = first.is_none() && self.alone;
        if is_forced {
            let (term, committed) = (hard_state.later(self.rescued).term.next(), applied.index);
            for entry in uncommitted.drain(..).take_while(|it| alone::keeps(it, identity.member)) {
                apply_fully(&mut state, &entry)?;
                applied = Position { term: entry.term, index: entry.index };
                recent.push(entry);
            }
            self.former = Some(Former::of(&state, identity.member, committed, false));
            let batch =
                alone::batch(&state, identity.member, term, applied.index, self.options.seed)?;
            first = Some(LogBatch { reset: is_anew.then_some(applied), ..batch });
        } else if first.is_none() && is_anew && Bootstrap::is_initial_state(applied) {
            // Only a restored checkpoint gets a locally written first entry. Any other checkpoint came from a
            // leader, which also sends the entry after it.
            first = Some(origin::batch_behind(applied));
        }
        if let Some(batch) = &first {
            for entry in &batch.entries {
                state.apply(entry).expect("this member encoded it");
                recent.push(entry.clone());
            }
            let term = batch.hard_state.map_or(FIRST_TERM, |written| written.term);
            last = Position { term, index: batch.commit_index };
            applied = last;
            commit_index = batch.commit_index;
            hard_state = batch.hard_state.unwrap_or_default();
        }
        let writes = first.take_if(|_| is_forced).map(|batch| {
            let (writes, note) = alone::persist(&batch, &mut wal, self.remembered, tenure);
            self.remembered = Some(note);
            writes
        });
        if self.remembered.is_none() && self.found.iter().any(|found| found.file == File::Mark) {
            superseded.push(File::Mark);
        }
        let life = life.filter(|_| !is_forced);
        let restored = raft::Restored {
            hard_state,
            base: published.map(|published| published.at).unwrap_or_default(),
            tail: recent.entries.into_iter().chain(uncommitted).collect(),
            last,
            newest: recovered.newest,
            commit_index,
            configuration: state.configuration(),
            applied_index: applied.index,
        };
        let newest = hard_state.later(self.rescued);
        let parts = Parts {
            identity,
            wal: Some(wal),
            remembered: self.remembered,
            restored,
            rewritten: (self.dropped.is_some() || newest != hard_state).then_some(newest),
            state,
            applied,
            published,
            superseded,
            life,
            is_origin_redundant: self.origin.is_some() && life.is_none(),
            beginning,
            is_repairing,
            tenure,
        };
        let replica = Box::new(Replica::assemble(self.options.clone(), parts, first, self.now));
        let Some(writes) = writes else { return Ok(RecoveryStep::Ready(replica)) };
        self.stage = Stage::Forcing(replica);
        Ok(RecoveryStep::Write(writes))
    }
}
