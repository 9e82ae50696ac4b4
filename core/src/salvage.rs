//! Recovers what is intact from a member's damaged files, or from files that it set aside (kept in a separate
//! directory) after finding damage or divergence from the quorum. No file is modified.
//!
//! The result is the newest intact checkpoint, plus the committed entries that follow it without a
//! gap. So it is a state that the cluster really had, and never a mixture of several.
//! Where there is no such state, [`salvage_partial`] uses the intact parts of a damaged checkpoint.

use alloc::vec::Vec;

use bytes::Bytes;

use crate::disk::{DiskRead, File};
use crate::identity::MemberId;
use crate::plant::Bug;
use crate::raft::{Entry, Index, Position};
use crate::replica::{RecoveryError, Remembered};
use crate::store::State;
pub use crate::store::checkpoint::gaps::Gaps;
use crate::store::checkpoint::{Loader, partial};
use crate::store::command::Command;
use crate::store::v2::auth::PasswordHash;
use crate::wal::{Found, Scan, Tail};

const READ_BYTES: u64 = 4 << 20;
/// After a read error, the rest is read in pieces of this size.
const PAGE_BYTES: u64 = 4 << 10;

/// What could be recovered, and what could not.
#[non_exhaustive]
pub struct Salvaged {
    /// The state after the entry `at`.
    pub state: State,
    /// The last entry that was applied. Its index is zero if nothing could be recovered.
    pub at: Position,
    /// The member that wrote the files, if they still say so.
    pub member: Option<MemberId>,
    /// The last entry that the files are known to have held.
    pub last: Index,
    /// The end of the WAL is lost, so there may have been entries after `last`.
    pub is_end_lost: bool,
    /// The first damaged place of each file.
    pub damage: Vec<Tail>,
    /// What the state lacks, if it comes from a damaged checkpoint.
    pub gaps: Option<Gaps>,
    /// The intact entries after `at`, which the member did not know to be committed.
    unconfirmed: Vec<Entry>,
}

impl Salvaged {
    /// Also applies the entries that are not known to be committed, up to the first damaged one,
    /// unless the end of the log is lost. The leader may have acknowledged them. Returns their number.
    ///
    /// # Errors
    /// If an entry needs a newer version.
    pub fn apply_unconfirmed(&mut self) -> Result<u64, RecoveryError> {
        let entries = core::mem::take(&mut self.unconfirmed);
        for entry in &entries {
            self.at = apply(&mut self.state, self.gaps.as_mut(), entry)?;
        }
        Ok(entries.len() as u64)
    }
}

/// Salvages the files in `found`. `read` returns none if the disk cannot read that part of a file.
///
/// # Errors
/// If the files were written by a newer version.
pub fn salvage(
    found: &[Found],
    slice_keys: usize,
    mut read: impl FnMut(DiskRead) -> Option<Bytes>,
) -> Result<Salvaged, RecoveryError> {
    recover(found, slice_keys, &mut read, None)
}

/// Salvages the intact parts of the newest checkpoint, and the entries after it, including the unconfirmed
/// ones, whose number it also returns. None if that checkpoint is intact, or nothing is left of it.
///
/// If the users of the v2 or v3 API may be lost, authentication is enabled for that API, with root as its
/// only user. The argument `root` is that user's password hash.
///
/// # Errors
/// If the files were written by a newer version.
pub fn salvage_partial(
    found: &[Found],
    slice_keys: usize,
    root: &PasswordHash,
    mut read: impl FnMut(DiskRead) -> Option<Bytes>,
) -> Result<Option<(Salvaged, u64)>, RecoveryError> {
    let checkpoints = found.iter().filter_map(|found| match found.file {
        File::Checkpoint(index) => Some((Index(index), found.file, found.length)),
        _ => None,
    });
    let start = checkpoints.max().and_then(|(index, file, length)| {
        let mut bytes = Vec::new();
        for offset in (0..length).step_by(READ_BYTES as usize) {
            let wanted = DiskRead { file, offset, length: READ_BYTES.min(length - offset) };
            bytes.extend_from_slice(&read_or_zeros(wanted, &mut read));
        }
        partial::load(&bytes.into(), index, slice_keys)
    });
    if start.is_none() {
        return Ok(None);
    }
    let mut salvaged = recover(found, slice_keys, &mut read, start)?;
    let unconfirmed = salvaged.apply_unconfirmed()?;
    if let Some(gaps) = &salvaged.gaps {
        partial::lock(&mut salvaged.state, gaps, root);
    }
    Ok(Some((salvaged, unconfirmed)))
}

/// Begins with `partial` if that is given, and else with the newest intact checkpoint.
fn recover(
    found: &[Found],
    slice_keys: usize,
    mut read: &mut dyn FnMut(DiskRead) -> Option<Bytes>,
    partial: Option<(Position, State, Gaps)>,
) -> Result<Salvaged, RecoveryError> {
    let has_mark = found.iter().any(|found| found.file == File::Mark);
    let note = has_mark.then(|| Remembered::decode(&read(Remembered::READ)?)).flatten();
    let read = &mut |wanted| read_or_zeros(wanted, &mut read);

    let mut checkpoints: Vec<Found> = found.to_vec();
    checkpoints.retain(|found| matches!(found.file, File::Checkpoint(_) | File::Outvoted(_)));
    checkpoints.sort_by_key(|found| found.file);
    let mut damage = Vec::new();
    let mut newest_first = checkpoints.iter().rev();
    let loaded = newest_first
        .find_map(|file| load(*file, slice_keys, read).map_err(|at| damage.push(at)).ok());
    let (start, mut state, mut gaps, mut unconfirmed) = match (partial, loaded) {
        (Some((start, state, gaps)), _) => (start, state, Some(gaps), Vec::new()),
        (None, Some((start, state, entries))) => (start, state, None, entries),
        (None, None) => (Position::default(), State::new(slice_keys), None, Vec::new()),
    };
    let has_header = start.index > Index(0) && (gaps.is_none() || start.term.0 > 0);

    let mut applied = Ok(start);
    let mut scan = Scan::run(found, start, read, &mut |entry| {
        applied = applied.and_then(|_| apply(&mut state, gaps.as_mut(), entry));
    })?;
    scan.ignore_torn_tail(note.map_or(0, |note| note.mark.record));
    let mut at = applied?;
    let cluster = scan.identity.map(|it| it.cluster).or_else(|| Some(note?.details?.cluster));
    match cluster {
        Some(cluster) if !has_header => state.found_cluster(cluster),
        Some(cluster) if state.membership().cluster != cluster => {
            return Err(RecoveryError::Foreign(File::Checkpoint(start.index.0)));
        }
        _ => {}
    }
    if Bug::HopefulSalvage.is_planted() {
        at.index = at.index.max(scan.last);
    }

    let is_cut = note.is_some_and(|note| note.is_ahead_of(scan.newest.0, found));
    let marked = note.filter(|note| note.mark.record > scan.newest.0).map(|note| note.mark.last);
    let named = checkpoints.iter().filter_map(|found| match found.file {
        File::Checkpoint(index) => Some(Index(index)),
        _ => None,
    });
    let copied = unconfirmed.last().map(|entry| entry.index);
    let last = named.chain(marked).chain(copied).fold(scan.last.max(at.index), Index::max);
    let member = scan.identity.map(|it| it.member).or_else(|| note?.member);
    // What a sole voter has written to its disk is committed.
    let is_alone = member.is_some_and(|own| state.configuration().voters == [own].into());
    // `scan.held` has the entries not known to be committed. They match the log as of the last intact WAL
    // record header, even if later entries are damaged. If the WAL continued after that header, a lost record
    // may have overwritten them.
    let is_current = scan.last == last;
    if unconfirmed.is_empty() && (is_alone || is_current) {
        unconfirmed = scan.held.into();
    }
    damage.extend(scan.damage);
    damage.sort_by_key(|at| at.file);
    Ok(Salvaged {
        state,
        at,
        member,
        last,
        is_end_lost: is_cut || scan.has_remains,
        damage,
        gaps,
        unconfirmed,
    })
}

fn apply(
    state: &mut State,
    gaps: Option<&mut Gaps>,
    entry: &Entry,
) -> Result<Position, RecoveryError> {
    let is_skipped = gaps.is_some_and(|gaps| {
        Command::decode(entry.payload.clone()).is_ok_and(|it| !gaps.admits(&it.body, state))
    });
    if !is_skipped {
        state.apply(entry).map_err(|_| RecoveryError::UnknownCommand(entry.index))?;
        state.finish_work();
    }
    Ok(Position { term: entry.term, index: entry.index })
}

/// Loads a checkpoint, or returns where it is damaged. The checkpoint that a diverged member saved
/// (`File::Outvoted`) can also contain the log entries after its state, which are returned too.
fn load(
    Found { file, length }: Found,
    slice_keys: usize,
    read: &mut dyn FnMut(DiskRead) -> Bytes,
) -> Result<(Position, State, Vec<Entry>), Tail> {
    let (mut loader, mut offset) = (Loader::new(slice_keys), 0);
    if matches!(file, File::Outvoted(_)) {
        loader = loader.for_set_aside();
    }
    while offset < length {
        let wanted = DiskRead { file, offset, length: READ_BYTES.min(length - offset) };
        offset += wanted.length;
        if let Err(error) = loader.feed(read(wanted)) {
            return Err(Tail { file, offset: offset - loader.unread() as u64, reason: error.rule });
        }
    }
    let offset = offset - loader.unread() as u64;
    let entries = loader.take_entries();
    let (at, state) = loader.finish().map_err(|error| Tail { file, offset, reason: error.rule })?;
    Ok((at, state, entries))
}

/// Reads a range, page by page if it cannot be read at once, so that a bad sector loses only its own page.
/// Unreadable pages are returned as zeros, which later fail the checksums.
fn read_or_zeros(wanted: DiskRead, read: &mut impl FnMut(DiskRead) -> Option<Bytes>) -> Bytes {
    if let Some(bytes) = read(wanted).filter(|bytes| bytes.len() as u64 == wanted.length) {
        return bytes;
    }
    let (mut bytes, mut offset, end) = (Vec::new(), wanted.offset, wanted.offset + wanted.length);
    while offset < end {
        let length = (PAGE_BYTES - offset % PAGE_BYTES).min(end - offset);
        let filled = bytes.len() + usize::try_from(length).expect("a page fits in memory");
        bytes.extend(read(DiskRead { offset, length, ..wanted }).unwrap_or_default());
        bytes.resize(filled, 0);
        offset += length;
    }
    bytes.into()
}
