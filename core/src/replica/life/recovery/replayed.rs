//! The state that recovery builds from the checkpoint and the WAL.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::RecoveryError;
use crate::disk::File;
use crate::raft::{Entry, Index, Position};
use crate::replica::Replica;
use crate::replica::life::origin::Life;
use crate::replica::snapshots::outbound::Published;
use crate::store::State;

/// How many bytes of committed entries stay in memory after a start.
const RECENT_BYTES_MAX: usize = 16 << 20;
/// Those entries also take at most the memory limit divided by this.
const RECENT_PART: usize = 256;
/// During a replay, v2's event history takes at most the memory limit divided by this. The running member
/// trims it when memory is short, but the log does not record when that happened.
const V2_HISTORY_PART: usize = 32;

/// The result of the replay so far.
pub(super) struct Replayed {
    pub(super) state: State,
    pub(super) applied: Position,
    /// The checkpoint that was loaded.
    pub(super) published: Option<Published>,
    /// Files that are not needed any more.
    pub(super) superseded: Vec<File>,
    /// The newest committed entries, for followers that lag a little.
    pub(super) recent: Recent,
    /// The range of this member's starts on this data directory. None once the replay has found a command
    /// that the member proposed in one of them.
    pub(super) life: Option<Life>,
}

/// The newest entries, bounded in bytes.
#[derive(Default)]
pub(super) struct Recent {
    pub(super) entries: VecDeque<Entry>,
    bytes: usize,
}

impl Recent {
    pub(super) fn push(&mut self, entry: Entry) {
        self.push_within(entry, RECENT_BYTES_MAX);
    }

    fn push_within(&mut self, entry: Entry, bytes_max: usize) {
        self.bytes += entry.payload.len();
        self.entries.push_back(entry);
        while self.bytes > bytes_max
            && let Some(oldest) = self.entries.pop_front()
        {
            self.bytes -= oldest.payload.len();
        }
    }
}

impl Replayed {
    pub(super) fn apply(
        &mut self,
        entries: Vec<Entry>,
        memory_limit: usize,
    ) -> Result<(), RecoveryError> {
        for entry in entries {
            apply_fully(&mut self.state, &entry)?;
            self.applied = Position { term: entry.term, index: entry.index };
            self.life.take_if(|life| life.made(&entry));
            self.recent.push_within(entry, RECENT_BYTES_MAX.min(memory_limit / RECENT_PART));
            self.state.v2_mut().forget_events(memory_limit / V2_HISTORY_PART);
        }
        Ok(())
    }
}

impl Replica {
    /// Applies the rest of a just recovered member's log, and returns the state and the last entry's
    /// position.
    ///
    /// That includes entries after the commit index on disk, which lags, so they can be acknowledged writes.
    ///
    /// # Errors
    /// If an entry needs a newer version.
    pub fn into_final_state(self) -> Result<(State, Position), RecoveryError> {
        let (applied, last) = (self.machine.applied(), self.raft.last());
        let mut state = self.machine.into_state();
        state.finish_work();
        for index in applied.index.0 + 1..=last.index.0 {
            let entry = self.raft.entry(Index(index)).expect("unapplied entries are in memory");
            apply_fully(&mut state, entry)?;
        }
        Ok((state, last))
    }
}

pub(super) fn apply_fully(state: &mut State, entry: &Entry) -> Result<(), RecoveryError> {
    state.apply(entry).map_err(|_| RecoveryError::UnknownCommand(entry.index))?;
    state.finish_work();
    Ok(())
}
