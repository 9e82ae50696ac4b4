//! `--force-new-cluster`: a member that has permanently lost its peers restarts as a single-member cluster.
//!
//! The whole log is kept, because the commit index on disk lags behind the acknowledged writes. The member ID
//! and the cluster ID are kept too. The other members are removed by entries that are written as already
//! committed. If they come back, they learn of their removal and exit, however many they are, and the writes
//! that they have accepted in the meantime are not merged. The last entries begin a new
//! [history](crate::history).
//!
//! Recovery makes those entries durable before the replica starts. The former peers give up the old history
//! as soon as they learn of the new one, so a later crash must not take this member back to it.

use alloc::vec::Vec;

use bytes::Bytes;

use super::RecoveryError;
use crate::disk::{DiskOp, File};
use crate::format::Level;
use crate::history::HistoryId;
use crate::identity::MemberId;
use crate::raft::{Entry, EntryKind, HardState, Index, LogBatch, Term};
use crate::replica::life::origin::publish;
use crate::replica::life::tenure::Tenure;
use crate::replica::storage::mark::Remembered;
use crate::store::State;
use crate::store::command::{self, Body, Command, Identity};
use crate::store::fork_marker;
use crate::store::membership::Change;
use crate::store::v3::auth::Caller;
use crate::wal::Wal;

/// Whether an entry after the commit index is kept. The log ends before the member's own removal.
pub(super) fn keeps(entry: &Entry, member: MemberId) -> bool {
    let removal = Body::Membership(Change::Remove(member));
    entry.kind != EntryKind::Configuration
        || Command::decode(entry.payload.clone()).is_ok_and(|command| command.body != removal)
}

/// The batch of a forced start, which replaces everything after the last applied entry.
///
/// Its commands reuse the state's last timestamp, so that the expiry of v2 TTLs does not come to depend on a
/// wall clock.
pub(crate) fn batch(
    state: &State,
    member: MemberId,
    term: Term,
    applied: Index,
    seed: u64,
) -> Result<LogBatch, RecoveryError> {
    let members = &state.membership().members;
    let own = members.get(&member).ok_or(RecoveryError::NotAMember(member))?;
    let promotion = own.is_learner.then_some(Change::Promote(member));
    let others = members.keys().filter(|other| **other != member);
    let changes = promotion.into_iter().chain(others.map(|other| Change::Remove(*other)));
    let mut entries: Vec<Entry> = Vec::new();
    for body in changes.map(Body::Membership).chain(fork(state, member, applied, seed)) {
        let index = Index(applied.0 + 1 + entries.len() as u64);
        let (identity, user) = (Identity::default(), Caller::Member.encode());
        let (stamp, kind) = (state.stamp(), command::entry_kind(&body));
        let command = Command { identity, stamp, user, body };
        entries.push(Entry::new(term, index, kind, command.encode()));
    }
    if entries.is_empty() {
        entries.push(Entry::new(term, applied.next(), EntryKind::Empty, Bytes::new()));
    }
    let commit_index = Index(applied.0 + entries.len() as u64);
    let hard_state = Some(HardState { term, vote: None });
    Ok(LogBatch { hard_state, reset: None, entries, commit_index })
}

/// Returns the writes that make `batch` durable, and the new content of the `mark` file, which records the
/// end of the WAL.
///
/// `found` is that file's current content, or None if it is missing or damaged.
pub(super) fn persist(
    batch: &LogBatch,
    wal: &mut Wal,
    found: Option<Remembered>,
    tenure: Tenure,
) -> (Vec<DiskOp>, Remembered) {
    let mut operations = wal.append_as_segment(batch);
    let note = found.unwrap_or_default().forced(wal.identity(), wal.mark(), tenure);
    if found.is_some() {
        operations.push(note.operation());
    } else {
        operations.push(DiskOp::Remove(File::Mark));
        operations.extend(publish(File::Mark, note.file()));
    }
    (operations, note)
}

/// The commands that begin a new history after the entry `last`. Empty if there is no cluster key yet: the
/// key that this member generates as the leader then begins the history.
fn fork(state: &State, member: MemberId, last: Index, seed: u64) -> Vec<Body> {
    let Some((key, parent)) = state.cluster_key().zip(state.history()) else { return Vec::new() };
    let mut markers = fork_marker::of_ancestors(key, parent, state.membership());
    markers.extend(fork_marker::of_forced_member(member, state.membership()).into_iter().flatten());
    let beginning: Vec<Body> = match state.level() >= Level::Three {
        true => {
            let id = HistoryId::of_forced(key, parent.id, seed);
            let marker = fork_marker::mark(id.marker()).map(Body::Membership);
            [Body::Fork { id, last }].into_iter().chain(marker).collect()
        }
        false => fork_marker::changes(key, parent.id, seed).map(Body::Membership).into(),
    };
    markers.into_iter().map(Body::Membership).chain(beginning).collect()
}
