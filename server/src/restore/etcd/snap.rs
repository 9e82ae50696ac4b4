//! Chooses the files of etcd's `snap` directory that a restart of etcd would use.

use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use crc32c::crc32c;
use quorra_core::store::import::Message;

use super::log::Log;

/// The advice for files that do not fit together.
pub(super) const RESTORE_ADVICE: &str = "Take over the data directory of another member of the \
    cluster, or restore a backup with `quorractl snapshot restore`";

/// The database that replaces `db`, which has applied the entries up to `applied_index`.
///
/// A follower saves the database that it receives from the leader as `INDEX.snap.db`, records the
/// snapshot in its WAL, and only then renames the file. If it dies in between, `db` is out of date.
pub(super) fn received_database(
    directory: &Path,
    log: &Log,
    applied_index: u64,
) -> Result<Option<PathBuf>, String> {
    let newest = log.snapshots().next_back().filter(|(index, _)| *index > applied_index);
    let Some((index, _)) = newest else { return Ok(None) };
    let path = directory.join(format!("{index:016x}.snap.db"));
    if !path.exists() {
        return Err(format!(
            "{}: the database is at index {applied_index}, but the WAL records a snapshot at index \
             {index}, and {} is missing. {RESTORE_ADVICE}",
            directory.join("db").display(),
            path.display(),
        ));
    }
    Ok(Some(path))
}

/// The content of a `.snap` file. The default is the state before the first entry.
#[derive(Debug, Default)]
pub(super) struct RaftSnapshot {
    /// The last entry that it includes.
    pub(super) index: u64,
    term: u64,
    /// The v2 store as JSON. Empty since etcd 3.7.
    pub(super) v2: Bytes,
}

/// The newest intact `.snap` file that the WAL records, and what is wrong with each newer damaged one.
pub(super) fn newest(directory: &Path, log: &Log) -> Result<(RaftSnapshot, Vec<String>), String> {
    let named =
        |path: &Path, reason: &dyn std::fmt::Display| format!("{}: {reason}", path.display());
    let entries = fs::read_dir(directory).map_err(|error| named(directory, &error))?;
    let paths = entries.map(|entry| entry.map(|entry| entry.path()));
    let mut paths = paths.collect::<Result<Vec<_>, _>>().map_err(|e| named(directory, &e))?;
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "snap"));
    paths.sort();
    let mut damaged = Vec::new();
    for path in paths.iter().rev() {
        match decode(fs::read(path).map_err(|error| named(path, &error))?.into()) {
            Ok(found) if log.snapshots().any(|it| it == (found.index, found.term)) => {
                return Ok((found, damaged));
            }
            Ok(_) => {}
            Err(reason) => damaged.push(named(path, &reason)),
        }
    }
    Ok((RaftSnapshot::default(), damaged))
}

/// A file is a `snappb.Snapshot`: a CRC-32C, and the `raftpb.Snapshot` that it covers.
fn decode(file: Bytes) -> Result<RaftSnapshot, &'static str> {
    let file = Message::read(file).map_err(|_| "the file is malformed")?;
    let snapshot = file.text(2);
    if snapshot.is_empty() {
        return Err("the file is empty");
    }
    if u64::from(crc32c(&snapshot)) != file.number(1) {
        return Err("the checksum does not match");
    }
    let snapshot = Message::read(snapshot)?;
    let metadata = Message::read(snapshot.text(2))?;
    Ok(RaftSnapshot { index: metadata.number(2), term: metadata.number(3), v2: snapshot.text(1) })
}
