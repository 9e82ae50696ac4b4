//! Checks the `member/` directory of etcd that Quorra 0.1.0 left in place after a takeover (a conversion of
//! etcd's data).
//!
//! Version 0.1.0 kept its own files directly in the data directory, which is called the *flat* layout.
//!
//! etcd may have run on `member/` again since, or a restored `member/` may have been put in its place. Then
//! the directory holds two different histories, and only the operator can choose. File times prove nothing,
//! because a copy changes them, so the contents are compared.

use std::fs::File;

use quorra_core::disk::{self, DiskRead};
use quorra_core::replica::Replica;
use quorra_core::store::v3::Store;
use quorra_core::wal::Identity;

use super::member::{self, Mode};
use super::takeover::{etcd_wal, lock_db};
use crate::restore::inspection::{self, Inspected};
use crate::storage::data_dir::{DataDir, Paths, choice};

/// The most revisions that `first_is_own` examines to find one that compaction has not removed.
const REVISIONS_SEARCHED: usize = 10_000_000;

/// Refuses a flat directory whose `member/` has provably changed since the takeover. Returns a lock
/// that keeps etcd from starting meanwhile.
pub(crate) fn check_unchanged(directory: &DataDir) -> Result<Option<File>, String> {
    let paths = Paths::new(directory.root(), None);
    let lock = lock_db(&paths)?;
    let Ok(wal) = etcd_wal(&paths) else { return Ok(lock) };
    let Ok(etcd) = member::read(&paths.snap(), &wal, Mode::ForcedAtCommitIndex) else {
        return Ok(lock);
    };
    let (ids, revision) = (etcd.bootstrap, etcd.state.revision());
    drop(etcd.state);
    // Changes of v2 keys, users or leases do not raise the revision, so also compare process start times.
    let has_run_again = etcd.last_request.zip(first_known_start(directory));
    let has_run_again = has_run_again.is_some_and(|(request, start)| request.is_after(start));
    let change = match inspection::read(directory)? {
        Inspected::Whole(replica, _) if ids.cluster != replica.status().cluster => {
            Some("it belongs to another cluster".to_owned())
        }
        Inspected::Whole(replica, _) => other_history(*replica, revision)?
            .or_else(|| has_run_again.then(|| "etcd has run on it since".to_owned())),
        Inspected::Damaged(error) => Some(format!("Quorra's own files are damaged ({error})")),
    };
    match change {
        Some(change) => {
            let member = paths.member.display();
            let cause =
                format!("{member} is not the data that Quorra took over from etcd: {change}");
            Err(choice(directory.root(), &cause)?.into())
        }
        None => Ok(lock),
    }
}

/// When the Quorra process started that created the oldest WAL segment, in milliseconds since 1970.
fn first_known_start(directory: &DataDir) -> Option<u64> {
    let files = directory.paths().list().ok()?.into_iter().map(|found| found.file);
    let file = files.filter(|file| matches!(file, disk::File::Segment(_))).min()?;
    let header =
        directory.read(DiskRead { file, offset: 0, length: Identity::HEADER_BYTES }).ok()?;
    Identity::of_segment(&header).map(|identity| identity.incarnation.0)
}

/// Returns a reason if `etcd_revision` cannot be the revision at which Quorra took over. That boundary is
/// visible because imported revisions have no timestamp, and those that Quorra wrote have one.
fn other_history(replica: Replica, etcd_revision: i64) -> Result<Option<String>, String> {
    let (state, _) = replica.into_final_state().map_err(|error| error.to_string())?;
    let store = state.v3();
    let is_ahead = etcd_revision > store.revision()
        || first_is_own(store, (1..=etcd_revision).rev()) == Some(true);
    let is_behind = first_is_own(store, etcd_revision + 1..=store.revision()) == Some(false);
    Ok(match (is_ahead, is_behind) {
        (true, _) => Some(format!("it has later writes, up to revision {etcd_revision}")),
        (_, true) => Some(format!("it ends at the earlier revision {etcd_revision}")),
        _ => None,
    })
}

/// Finds the first of `revisions` that has survived compaction, and returns whether Quorra wrote it.
fn first_is_own(store: &Store, revisions: impl Iterator<Item = i64>) -> Option<bool> {
    let authorship = revisions.take(REVISIONS_SEARCHED).find_map(|it| store.authorship(it))?;
    Some(authorship.time.0 != 0)
}
