//! Creates a data directory from an existing state, for a restore or a takeover.
//!
//! A *takeover* converts the data directory of a stopped etcd member in place. The state is written as a
//! *checkpoint*, Quorra's Raft snapshot file.

use std::path::{Path, PathBuf};

use quorra_core::codec::DecodeError;
use quorra_core::disk::{DiskOp, DiskRead, File};
use quorra_core::raft::Position;
use quorra_core::replica::Bootstrap;
use quorra_core::store::State;
use quorra_core::store::checkpoint::Verifier;

use crate::storage::data_dir::{Contents, DataDir, DataDirError, Paths, install};
use crate::storage::disk;

/// How much of the checkpoint is read back at a time.
const PIECE_BYTES: u64 = 4 << 20;

/// Makes a data directory for a member of a new cluster, whose members all begin with this state.
/// etcd's files, if there are any, move to `member/etcd/`.
///
/// # Errors
/// See [`DataDirError`].
pub fn found(root: &Path, bootstrap: &Bootstrap, state: State) -> Result<(), DataDirError> {
    install_state(&mut DataDir::lock(root, None)?, bootstrap, Bootstrap::FOUNDED_BEHIND, state)
        .map(drop)
}

/// Like `found`, in a locked directory and with a log that continues after `at`. The new files take effect
/// only after the state was read back. Returns where etcd's files are now.
pub(crate) fn install_state(
    directory: &mut DataDir,
    bootstrap: &Bootstrap,
    at: Position,
    state: State,
) -> Result<Option<PathBuf>, DataDirError> {
    if !matches!(directory.contents(), Contents::Empty | Contents::Etcd) {
        let root = directory.root().display();
        return Err(DataDirError::Conflict(format!(
            "{root} already holds member data. Move it away, or use another --data-dir"
        )));
    }
    directory.create_member()?;
    let target = directory.target();
    install::discard(target)?;
    let staged = install::stage(target).and_then(|staged| write(&staged, bootstrap, at, state));
    // Frees the space. The first error is the one that matters.
    staged.inspect_err(|_| drop(install::discard(target)))?;
    install::commit(target)?;
    directory.finish()
}

/// Like `install_state`, for a restore. On failure it removes an empty `member/`, which a later start would
/// mistake for the directory of a new member.
pub(crate) fn install_restored(
    mut directory: DataDir,
    bootstrap: &Bootstrap,
    state: State,
    was_backed_up: bool,
) -> Result<(), DataDirError> {
    let installed = install_state(&mut directory, bootstrap, Bootstrap::FOUNDED_BEHIND, state);
    let member = directory.target().member.clone();
    if was_backed_up && installed.is_ok() {
        // This marker records that the original cluster had a continuous backup. A failed write is ignored,
        // because `quorractl doctor` reports a missing backup even without the marker.
        let _unmarked = std::fs::write(member.join(crate::jobs::backup::PARENT_BACKED_UP), "");
    }
    // This removes the lock file of a failed restore.
    drop(directory);
    installed.map(drop).inspect_err(|_| drop(std::fs::remove_dir(member)))
}

fn write(
    paths: &Paths,
    bootstrap: &Bootstrap,
    at: Position,
    mut state: State,
) -> Result<(), DataDirError> {
    let failed = |error| DataDirError::Io(paths.member.clone(), error);
    let file = File::Checkpoint(at.index.0);
    let mut checkpoint = state.begin_checkpoint(at).expect("nothing is done to a new state");
    let mut offset = 0;
    let chunks = std::iter::from_fn(|| checkpoint.next_chunk(&mut state));
    let writes = chunks.filter(|bytes| !bytes.is_empty()).map(|bytes| {
        let write = DiskOp::Write { file, offset, bytes: bytes.clone() };
        offset += bytes.len() as u64;
        write
    });
    let operations = [DiskOp::Create(file)].into_iter().chain(writes);
    disk::write(paths, operations.chain([DiskOp::Publish(file)])).map_err(failed)?;
    drop(state);
    read_back(paths, file)?;
    disk::write(paths, bootstrap.operations().into_iter()).map_err(failed)
}

/// Verifies the checkpoint on disk, because the operator may delete the source once success is reported.
fn read_back(paths: &Paths, file: File) -> Result<(), DataDirError> {
    let path = paths.of(file);
    let unreadable = |error: DecodeError| DataDirError::Unreadable(path.clone(), error.rule);
    let (mut verifier, mut offset) = (Verifier::new(), 0);
    loop {
        let piece = disk::read_at(paths, DiskRead { file, offset, length: PIECE_BYTES })
            .map_err(|error| DataDirError::Io(path.clone(), error))?;
        if piece.is_empty() {
            return verifier.finish().map(drop).map_err(unreadable);
        }
        offset += piece.len() as u64;
        verifier.feed(piece).map_err(unreadable)?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::util::scratch::Scratch;

    /// A takeover must not report that etcd's files are no longer needed if its own checkpoint is unreadable.
    #[test]
    fn a_state_that_does_not_read_back_is_noticed() {
        let scratch = Scratch::new("installation");
        let directory = DataDir::open(&scratch.0).expect("it is free");
        let (file, mut state) = (File::Checkpoint(1), State::new(10));
        let mut checkpoint = state.begin_checkpoint(Bootstrap::FOUNDED_BEHIND).expect("it is new");
        let whole =
            Vec::from_iter(std::iter::from_fn(|| checkpoint.next_chunk(&mut state))).concat();
        for length in [whole.len(), whole.len() - 1] {
            let write = DiskOp::Write { file, offset: 0, bytes: whole[..length].to_vec().into() };
            let operations = [DiskOp::Create(file), write, DiskOp::Publish(file)];
            directory.write(operations.into_iter()).expect("it can be written");
            assert_eq!(read_back(directory.paths(), file).is_ok(), length == whole.len());
        }
    }
}
