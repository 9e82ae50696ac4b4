//! Self-repair: a member with a damaged WAL or checkpoint starts again without its data.
//!
//! The `mark` file records the newest durable WAL record, and the preallocated (*prepared*) segment lengths.
//! The `origin` file records how the data directory was initialized.
//!
//! The member keeps its identity, term and vote, and fetches everything else from the leader, like a member
//! that joins. That is safe only if:
//!
//! - the `mark` file names the member, and says that the other voters are a quorum;
//! - the newest WAL record is intact, is no older than the mark, and no segment that could hold a newer
//!   one is truncated. Otherwise the member could vote twice in a term.
//!
//! A repair first writes the `repair` file, then replaces the damaged files, and then removes that file. A
//! start that finds it repeats the replacement. Afterwards the `origin` file tells every start that the data
//! is incomplete.
//!
//! The damaged files are *set aside* (moved to `set-aside/`), the `mark` file last. So if a repeated start
//! finds no `mark`, the remaining data files were created by the repair itself, and can be deleted.

use alloc::vec::Vec;

use bytes::Bytes;

use super::RecoveryError;
use crate::disk::{DiskOp, DiskRead, File};
use crate::identity::Incarnation;
use crate::plant::Bug;
use crate::raft::HardState;
use crate::replica::life::origin::{Bootstrap, Origin, publish};
use crate::replica::storage::mark::Remembered;
use crate::wal::{self, Found, Survey, Surveyed, Wal};

/// The reason for refusing a repair when `set-aside/` already holds the maximum number of states.
pub(super) const AT_LIMIT: &str = "the limit of set-aside states is reached. Export those that you \
                                   need, delete or move away at least one, and start again";

/// Decides whether a member may repair itself.
pub(super) struct Assessment {
    pub(super) cause: RecoveryError,
    bootstrap: Bootstrap,
    survey: Survey,
    /// The content of the `mark` file.
    note: Remembered,
    /// The newest segment that is missing or truncated; zero if there is none.
    truncated: u64,
}

/// What an assessment needs next, or its result.
pub(super) enum Assessed {
    Read(DiskRead),
    /// The member may begin again with this origin.
    Repairable(Origin),
}

impl Assessment {
    /// An error says why no repair is possible.
    pub(super) fn new(
        cause: RecoveryError,
        found: &[Found],
        remembered: Option<Remembered>,
    ) -> Result<Self, &'static str> {
        let Some(note @ Remembered { member: Some(member), details: Some(details), .. }) =
            remembered
        else {
            return Err("the mark file does not confirm the member's identity");
        };
        if !details.is_dispensable {
            return Err("the other members are no quorum, or an earlier repair is not complete");
        }
        let truncated = truncations(note, found).map(|(prepared, _)| prepared.segment).max();
        Ok(Self {
            cause,
            bootstrap: Bootstrap { cluster: details.cluster, member, members: Vec::new() },
            survey: Survey::new(found, (details.cluster, member)),
            note,
            truncated: truncated.unwrap_or(0),
        })
    }

    /// Continues with the bytes that the last call asked for. An error says why no repair is possible.
    pub(super) fn next(
        &mut self,
        bytes: Option<Bytes>,
        incarnation: Incarnation,
    ) -> Result<Assessed, &'static str> {
        match self.survey.next(bytes)? {
            Surveyed::Read(read) => Ok(Assessed::Read(read)),
            Surveyed::Newest { record, segment, .. }
                if record < self.note.mark.record || segment <= self.truncated =>
            {
                Err("the end of the WAL is lost, so the member's vote is unknown")
            }
            Surveyed::Newest { hard_state, .. } => {
                let hard_state = hard_state.later(self.note.rescued);
                let forgets = Bug::ForgetfulRepair.is_planted();
                let repair = Some(if forgets { HardState::default() } else { hard_state });
                let bootstrap = self.bootstrap.clone();
                Ok(Assessed::Repairable(Origin { bootstrap, incarnation, repair }))
            }
        }
    }
}

/// The prepared segments that are shorter now, or missing, with the length of each file.
pub(crate) fn truncations(
    note: Remembered,
    found: &[Found],
) -> impl Iterator<Item = (wal::Extent, Option<u64>)> {
    note.prepared().filter_map(|prepared| {
        let file = found.iter().find(|found| found.file == File::Segment(prepared.segment));
        // A missing segment is no damage if a newer one exists, because old segments are removed routinely.
        let is_newer = |it: &Found| matches!(it.file, File::Segment(n) if n > prepared.segment);
        let is_whole =
            file.map_or_else(|| found.iter().any(is_newer), |it| it.length >= prepared.length);
        (!is_whole).then_some((prepared, file.map(|file| file.length)))
    })
}

/// The operations that replace the files in `found` with an origin and an empty WAL, and the files
/// that exist afterwards.
pub(super) fn start_over(origin: &Origin, found: &[Found]) -> (Vec<DiskOp>, Vec<Found>) {
    let Bootstrap { cluster, member, .. } = origin.bootstrap;
    let identity = wal::Identity { cluster, member, incarnation: origin.incarnation };
    let segment = Wal::first_segment(identity, origin.repair.unwrap_or_default());
    let files = [(File::Origin, origin.encode()), (File::Segment(1), segment)];

    let mut operations = Vec::new();
    if found.iter().all(|found| found.file != File::Repair) {
        operations.extend(publish(File::Repair, origin.encode()));
    }
    let has = |file| found.iter().any(|found| found.file == file);
    let keeps = has(File::Mark) && !Bug::DiscardedState.is_planted();
    let data = found.iter().map(|found| found.file);
    let data = data.filter(|file| matches!(file, File::Segment(_) | File::Checkpoint(_)));
    let old = data.chain(has(File::Mark).then_some(File::Mark));
    operations.extend(old.map(if keeps { DiskOp::SetAside } else { DiskOp::Remove }));
    operations.extend(has(File::Origin).then_some(DiskOp::Remove(File::Origin)));
    operations.extend(files.iter().flat_map(|(file, bytes)| publish(*file, bytes.clone())));
    operations.push(DiskOp::Remove(File::Repair));
    (operations, files.map(|(file, bytes)| Found { file, length: bytes.len() as u64 }).into())
}
