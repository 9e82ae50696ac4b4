//! The files in which an import keeps the copies that it replaces.
//!
//! A live import holds a *copy* of the data of an etcd cluster, its *source*. If the source was restored from
//! a backup, the old copy may have writes that exist nowhere else. So it is kept as a checkpoint (Raft
//! snapshot) file.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorra_core::store::checkpoint::Verifier;

use crate::jobs::backup::IMPORT_COPY_PREFIX;

/// Once this many copies exist, the import waits for the operator to delete them.
const COPIES_MAX: usize = 3;
/// How much of a checkpoint is read at a time.
const PIECE_BYTES: usize = 1 << 20;

/// The file of the newest copy at this revision.
pub(super) fn path_of(directory: &Path, revision: i64) -> PathBuf {
    directory.join(format!("{IMPORT_COPY_PREFIX}{revision}.snap"))
}

/// Hard-links a checkpoint into `directory`, so that it survives when the member deletes the original.
///
/// A file of this revision may exist already. Usually a failed load has left it, and it holds the same copy.
/// But a source that was replaced can have other keys at the same revision, and then both files are needed.
pub(super) fn keep(checkpoint: &Path, directory: &Path, revision: i64) -> io::Result<PathBuf> {
    let path = path_of(directory, revision);
    let is_taken = path.is_symlink() || path.try_exists()?;
    if !is_taken || !has_same_keys(&path, checkpoint)? {
        check_count(directory)?;
        if is_taken {
            rename_older(directory, revision)?;
        }
        fs::hard_link(checkpoint, &path)?;
    }
    crate::system::os::sync_all(&File::open(directory)?).map(|()| path)
}

fn check_count(directory: &Path) -> io::Result<()> {
    let mut kept = 0;
    for entry in fs::read_dir(directory)? {
        kept += usize::from(entry?.file_name().to_string_lossy().starts_with(IMPORT_COPY_PREFIX));
    }
    if kept >= COPIES_MAX {
        return Err(io::Error::other(format!(
            "the leader has {kept} files {}/{IMPORT_COPY_PREFIX}*. Move them to a new, empty \
             directory, and keep their names. If the source was not wiped or restored, you can delete them",
            directory.display()
        )));
    }
    Ok(())
}

/// Frees the name of [`path_of`], because messages to the operator name that file as the newest copy.
fn rename_older(directory: &Path, revision: i64) -> io::Result<()> {
    let mut number = 1;
    loop {
        let older = directory.join(format!("{IMPORT_COPY_PREFIX}{revision}-older-{number}.snap"));
        if !older.try_exists()? {
            let path = path_of(directory, revision);
            fs::rename(&path, &older)?;
            log::warn!(
                "renamed {} to {}, because it is unreadable, or has other keys than the import's copy",
                path.display(),
                older.display()
            );
            return Ok(());
        }
        number += 1;
    }
}

/// Whether `kept` can stand for `checkpoint`. It cannot if it is unreadable.
fn has_same_keys(kept: &Path, checkpoint: &Path) -> io::Result<bool> {
    let identity = |path: &Path| fs::metadata(path).map(|it| (it.dev(), it.ino()));
    if identity(kept).ok() == Some(identity(checkpoint)?) {
        return Ok(true);
    }
    let wanted = keys_hash(checkpoint)?;
    Ok(keys_hash(kept).is_ok_and(|hash| hash == wanted))
}

/// Verifies a checkpoint without keeping its values in memory, and returns the hash of its keys.
fn keys_hash(checkpoint: &Path) -> io::Result<u64> {
    let damaged = |rule: &str| {
        io::Error::new(io::ErrorKind::InvalidData, format!("{}: {rule}", checkpoint.display()))
    };
    let mut file = BufReader::with_capacity(PIECE_BYTES, File::open(checkpoint)?);
    let mut verifier = Verifier::new();
    loop {
        let piece = Bytes::copy_from_slice(file.fill_buf()?);
        if piece.is_empty() {
            let (_, remains) = verifier.finish().map_err(|error| damaged(error.rule))?;
            return Ok(remains.keys_hash());
        }
        file.consume(piece.len());
        verifier.feed(piece).map_err(|error| damaged(error.rule))?;
    }
}

#[cfg(test)]
mod tests {
    use quorra_core::raft::{Index, Position, Term};
    use quorra_core::store::v3::{Put, Write};
    use quorra_core::store::{State, WorkId};

    use super::*;
    use crate::util::scratch::Scratch;

    /// Writes a checkpoint at revision 2 whose only key has this value, and keeps it. The original is then
    /// deleted, as by the member's next checkpoint. Returns its content.
    fn keep_value(directory: &Path, index: u64, value: &'static str) -> io::Result<Vec<u8>> {
        let mut state = State::new(10);
        let (key, value) = (Bytes::from("key"), Some(Bytes::from(value)));
        let put = Put { key, value, lease: Some(None), previous: false };
        assert!(matches!(state.v3_mut().apply(Write::Put(put), WorkId(1)), Some(Ok(_))));
        let at = Position { term: Term(1), index: Index(index) };
        let mut writer = state.begin_checkpoint(at).expect("it has no unfinished work");
        let content = Vec::from_iter(std::iter::from_fn(|| writer.next_chunk(&mut state))).concat();
        let checkpoint = directory.join("checkpoint");
        fs::create_dir_all(directory)?;
        fs::write(&checkpoint, &content)?;
        // The second call is a retry with the same file.
        let kept = keep(&checkpoint, directory, 2).and_then(|_| keep(&checkpoint, directory, 2));
        fs::remove_file(checkpoint)?;
        assert_eq!(kept?, path_of(directory, 2));
        Ok(content)
    }

    /// The contents of all files, by name: the oldest copy first.
    fn contents(directory: &Path) -> Vec<Vec<u8>> {
        let mut paths = Vec::from_iter(
            fs::read_dir(directory)
                .expect("it is readable")
                .map(|it| it.expect("it is readable").path()),
        );
        paths.sort();
        paths.iter().map(|path| fs::read(path).expect("it is readable")).collect()
    }

    #[test]
    fn retries_of_a_load_share_one_file() {
        let scratch = Scratch::new("kept-copies-retried");
        let kept = Vec::from_iter(
            (10..20).map(|index| keep_value(&scratch.0, index, "a").expect("it is kept")),
        );
        assert_eq!(contents(&scratch.0), kept[..1]);
    }

    #[test]
    fn copies_with_other_keys_at_the_same_revision_are_all_kept_up_to_the_limit() {
        let scratch = Scratch::new("kept-copies-replaced");
        let kept =
            ["a", "b", "c"].map(|value| keep_value(&scratch.0, 10, value).expect("it is kept"));
        assert_eq!(contents(&scratch.0), kept);
        assert_eq!(fs::read(path_of(&scratch.0, 2)).expect("it is readable"), kept[2]);

        keep_value(&scratch.0, 11, "c").expect("a retry needs no further file");
        let refusal = keep_value(&scratch.0, 12, "d").expect_err("it is the fourth").to_string();
        assert!(refusal.contains("the leader has 3 files"), "{refusal}");
        assert_eq!(contents(&scratch.0), kept);
    }

    #[test]
    fn a_damaged_file_stays_but_does_not_count_as_the_copy() {
        let scratch = Scratch::new("kept-copies-damaged");
        let mut damaged = keep_value(&scratch.0, 10, "a").expect("it is kept");
        damaged.pop();
        fs::write(path_of(&scratch.0, 2), &damaged).expect("it is writable");
        let intact = keep_value(&scratch.0, 11, "a").expect("it is kept");
        assert_eq!(contents(&scratch.0), [damaged, intact]);
    }
}
