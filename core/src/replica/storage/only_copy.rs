//! Keeps committed writes that the rest of the cluster has lost, as when a quorum was started from older
//! copies of its data directories.
//!
//! To *set a state aside* is to save it to a separate file, from which an operator can recover the writes.
//!
//! | the leader sends | this member |
//! | --- | --- |
//! | entries that conflict with committed ones | records that in the `mark` file, and exits |
//! | a snapshot that lacks applied writes | records that, and refuses the snapshot |
//! | a snapshot that cannot be shown to have them | refuses the snapshot |
//! | any snapshot after one of these | sets its state and the end of its log aside (`outvoted`), and installs it |
//!
//! To record a loss, the member writes its commit index to the `mark` file. The record is valid until the
//! commit index advances. Until then, earlier versions of Quorra refuse the data directory.
//!
//! From format level 4 on (the cluster-wide version of the data formats), a state has *term marks*: one
//! checksum per Raft term, which identifies the log that led to it. Without them, a snapshot cannot prove
//! that it has this member's writes. A voter can only lose entries across a restart, so [`compare`] then
//! distrusts every snapshot unless a restart of the other voters is ruled out (module `peer_starts`).

use super::Storage;
use super::peer_starts::PeerStarts;
use crate::identity::MemberId;
use crate::raft::{self, Index, Position, Raft};
use crate::replica::{Effects, Replica};
use crate::store::State;
use crate::store::checkpoint::Remains;
use crate::time::Instant;

/// What a snapshot shows about the writes that this member has applied.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Loss {
    /// It lacks some of them.
    Certain,
    /// The snapshot may lack some.
    ///
    /// Either the two logs cannot be compared, or it does not show the `Publish` command (name and client
    /// URLs) of this member's last start. That is no proof of a loss, because a delayed `Publish` of an
    /// earlier start may have overwritten it.
    Possible,
}

fn compare(
    member: MemberId,
    (own, applied): (&State, Position),
    (snapshot, at): (&Remains, Position),
    peers: &PeerStarts,
) -> Option<Loss> {
    let theirs = snapshot.outline();
    if at.index <= applied.index {
        return None;
    }
    match theirs.term_marks().continues(own.term_marks()) {
        Some(false) => return Some(Loss::Certain),
        None => return Some(Loss::Possible),
        Some(true) => {}
    }
    let is_unproven = has_unmarked_writes(own) && !peers.rules_out_restart(member, own, theirs);
    // A live import from etcd may reload the store at a lower revision, so revisions prove nothing.
    if own.is_importing() || theirs.is_importing() {
        return is_unproven.then_some(Loss::Possible);
    }
    let is_rewritten = snapshot.sample().is_some_and(|(revision, time)| {
        let mut dated = own.v3().authorships(revision).filter(|it| it.time.0 > 0).peekable();
        dated.peek().is_some() && dated.all(|it| it.time != time)
    });
    let goes_back = at.term < applied.term
        || theirs.revision() < own.revision()
        || theirs.v2().index() < own.v2().index()
        || theirs.v3_auth().revision() < own.v3_auth().revision();
    if is_rewritten || goes_back {
        return Some(Loss::Certain);
    }
    let is_member = theirs.membership().members.contains_key(&member);
    let lacks_start = is_member && theirs.published_in(member) < own.published_in(member);
    (lacks_start || is_unproven).then_some(Loss::Possible)
}

/// Whether the state has writes that no term mark identifies. If no voter has published its name and URLs
/// yet, the state was just bootstrapped or restored, and has no writes of its own.
fn has_unmarked_writes(state: &State) -> bool {
    state.term_marks().is_empty()
        && state.configuration().voters.iter().any(|&it| state.published_in(it).is_some())
}

impl Replica {
    /// Whether this member has found that the leader lacks some of its committed writes, and has not been
    /// caught up since.
    #[must_use]
    pub fn has_only_copy(&self) -> bool {
        self.storage.notes.has_only_copy(self.raft.commit_index())
    }
}

impl Storage {
    /// Records that the leader and this member have committed different entries at `index`.
    pub(in crate::replica) fn on_overruled(&mut self, index: Index, raft: &Raft) {
        self.notes.record_only_copy(raft.commit_index());
        self.outvoted.keep_lost_writes(raft.commit_index());
        self.overruled_at.get_or_insert(index);
    }

    /// Whether a committed entry conflicts with the leader's. The member exits only after it has recorded
    /// that on disk, which a full disk can delay indefinitely.
    pub(in crate::replica) fn is_overruled(&self) -> bool {
        self.overruled_at.is_some()
    }

    /// The index of the conflict, once it is recorded on disk and the member may exit.
    pub(in crate::replica) fn overruled(&self) -> Option<Index> {
        self.overruled_at.filter(|_| self.notes.has_written_only_copy() || !self.has_log())
    }

    /// Completes a snapshot that has fully arrived.
    ///
    /// The snapshot is rejected if it is unusable, or if this member's state must be set aside first. That is
    /// decided before the file is published, because a restart would load a published file.
    pub(in crate::replica) fn complete_inbound(
        &mut self,
        now: Instant,
        own: (&State, Position),
        (raft, out): (&mut Raft, &mut raft::Output),
        effects: &mut Effects,
    ) {
        let (member, committed) = (self.log.wal.identity().member, raft.commit_index());
        let is_arriving = self.transfers.inbound().is_some();
        let is_at_risk = is_arriving && has_unmarked_writes(own.0) && !self.outvoted.is_saved(raft);
        self.peer_starts.advance(now, member, is_at_risk.then_some(own.0));
        if !is_arriving || self.is_held_back(raft) {
            return;
        }
        let is_covered = |loss: &Loss| match loss {
            Loss::Certain => self.outvoted.covers_lost_writes(raft),
            Loss::Possible => self.outvoted.is_saved(raft),
        };
        let (mut found, mut loss) = (None, None);
        let accepts = |snapshot: &Remains, at| {
            found = compare(member, own, (snapshot, at), &self.peer_starts);
            loss = found.filter(|it| !is_covered(it));
            loss.is_none()
        };
        match (self.transfers.complete_inbound(accepts, &mut self.bulk, effects), raft.leader()) {
            (Some(Ok(remains)), _) => self.read_back.dismantle(remains),
            (Some(Err(snapshot)), Some(leader)) => raft.chunk_received(leader, snapshot, None, out),
            _ => {}
        }
        if found == Some(Loss::Certain) {
            self.outvoted.keep_for_good(raft);
        }
        match loss {
            Some(Loss::Certain) => {
                self.outvoted.keep_lost_writes(committed);
                self.notes.record_only_copy(committed);
            }
            Some(Loss::Possible) => self.outvoted.keep(committed),
            None => {}
        }
    }
}
