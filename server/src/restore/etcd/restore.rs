//! `snapshot restore`: a snapshot becomes the data directory of a member.

use std::fs;
use std::path::{Path, PathBuf};

use quorra_core::limits;
use quorra_core::store::State;
use quorra_core::store::bolt::Bolt;
use quorra_core::store::import::{current_revision, import, import_v2, was_backed_up};
use quorra_core::store::membership::Membership;

use super::installation::install_restored;
use crate::bootstrap;
use crate::storage::bolt_file::{FileError, Snapshot};
use crate::storage::data_dir::DataDir;

/// The arguments of `etcdutl snapshot restore`.
#[derive(Clone, Debug)]
pub struct Restore {
    /// The snapshot.
    pub snapshot: PathBuf,
    /// The directory that is made.
    pub data_dir: PathBuf,
    /// This member's name in the new cluster.
    pub name: String,
    /// The new cluster's members, as `NAME=URL,..`.
    pub initial_cluster: String,
    /// The cluster token, from which the member and cluster IDs are derived.
    pub token: String,
    /// This member's peer URLs.
    pub peer_urls: String,
    /// Takes a file without a checksum, or with a wrong one.
    pub skip_hash_check: bool,
    /// How much to raise the revision, so that clients of the old cluster never see it go backwards. The
    /// skipped revisions are marked compacted. Zero disables this.
    pub bump_revision: u64,
}

/// What an operator should know of a directory that was restored.
#[derive(Clone, Copy, Debug)]
pub struct Restored {
    /// How many keys were detached from a lease that no longer exists.
    pub orphans: u64,
    /// Whether v2's keys and users were in the snapshot.
    pub has_v2: bool,
}

/// Restores a snapshot into a new data directory.
///
/// # Errors
/// If the arguments, the snapshot or the directory are unusable. Messages match etcd's where it has one.
pub fn restore(asked: &Restore) -> Result<Restored, String> {
    restore_with_wal_dir(asked, None)
}

/// Like `restore`, for a member that will run with this `--wal-dir`.
///
/// # Errors
/// See [`restore`].
pub fn restore_with_wal_dir(asked: &Restore, wal_dir: Option<&Path>) -> Result<Restored, String> {
    let (members, token) = (&asked.initial_cluster, &asked.token);
    let bootstrap = bootstrap::initial_member(&asked.name, members, token, &asked.peer_urls)?;
    if !is_free(&asked.data_dir) {
        let path = asked.data_dir.display().to_string();
        return Err(format!("data-dir {path:?} not empty or could not be read"));
    }
    if let Some(wal_dir) = wal_dir.filter(|wal_dir| !is_free(wal_dir)) {
        return Err(format!("wal-dir {:?} exists", wal_dir.display().to_string()));
    }
    let named = |error: &dyn std::fmt::Display| format!("{}: {error}", asked.snapshot.display());
    let snapshot = Snapshot::open(&asked.snapshot).map_err(|error| named(&error))?;
    if !asked.skip_hash_check {
        snapshot.check()?;
    }
    let bolt = Bolt::open(&snapshot).map_err(|error| named(&error))?;
    let compact_revision = match i64::try_from(asked.bump_revision) {
        Ok(0) => -1,
        Ok(bump) => {
            let current = current_revision(&bolt).map_err(|error| named(&error))?;
            current.checked_add(bump).ok_or("--bump-revision is too large")?
        }
        Err(_) => return Err("--bump-revision is too large".into()),
    };
    let members = bootstrap.members.iter().map(|member| (member.id, member.clone())).collect();
    let membership = Membership { cluster: bootstrap.cluster, members, removed: [].into() };
    let (state, restored) =
        read(&bolt, membership, compact_revision).map_err(|error| named(&error))?;
    let had_backup = was_backed_up(&bolt).map_err(|error| named(&error))?;
    install_restored(DataDir::lock(&asked.data_dir, wal_dir)?, &bootstrap, state, had_backup)?;
    Ok(restored)
}

fn read(
    bolt: &Bolt<'_, Snapshot>,
    membership: Membership,
    compact_revision: i64,
) -> Result<(State, Restored), FileError> {
    let v2 = import_v2(bolt)?;
    let has_v2 = v2.is_some();
    let (mut state, orphans) =
        import(bolt, membership, v2.unwrap_or_default(), compact_revision, limits::SLICE_KEYS)?;
    if !has_v2 {
        state.close_unused_v2();
    }
    Ok((state, Restored { orphans, has_v2 }))
}

/// The state in a snapshot file, without members, and whether its cluster had a continuous backup.
/// A copy of etcd's `db` has no checksum, and is refused.
pub(crate) fn load(path: &Path) -> Result<(State, bool), String> {
    let snapshot = Snapshot::open(path).map_err(|error| error.to_string())?;
    let bolt = Bolt::open(&snapshot)
        .map_err(|error| format!("it is not a snapshot, or is damaged: {error}"))?;
    snapshot.check().map_err(|_| {
        "its checksum is wrong or missing, so it may be damaged. For a copy of etcd's db file, use \
         \"snapshot restore --skip-hash-check\""
    })?;
    read(&bolt, Membership::default(), -1)
        .and_then(|(state, _)| Ok((state, was_backed_up(&bolt)?)))
        .map_err(|error| error.to_string())
}

/// Whether the path is absent, or a directory that holds at most `lost+found`.
fn is_free(path: &Path) -> bool {
    let is_empty =
        |entries: fs::ReadDir| entries.flatten().all(|entry| entry.file_name() == "lost+found");
    !path.exists() || fs::read_dir(path).is_ok_and(is_empty)
}
