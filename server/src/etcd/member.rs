//! Reads the data directory of a stopped etcd member.
//!
//! The member continues under its own ID, in its own cluster.

use std::fs::TryLockError;
use std::path::Path;

use quorra_core::limits;
use quorra_core::replica::Bootstrap;
use quorra_core::store::State;
use quorra_core::store::bolt::Bolt;
use quorra_core::store::import::{import, import_v2, leaves_as_it_is, particulars};
use quorra_core::store::membership::Membership;

use super::log::Log;
use super::{Snapshot, members, v2};

/// What an etcd member held.
pub(super) struct Imported {
    /// The member, and the cluster that it continues in.
    pub(super) bootstrap: Bootstrap,
    /// Both stores.
    pub(super) state: State,
    /// How many keys were attached to a lease that no longer exists.
    pub(super) orphans: u64,
}

/// Reads etcd's `snap` and `wal` directories, and changes nothing in them. One member of several is
/// accepted only if it continues `alone`, or if all of them were just restored from one snapshot.
pub(super) fn read(snap: &Path, wal: &Path, alone: bool) -> Result<Imported, String> {
    let path = snap.join("db");
    let named = |error: &dyn std::fmt::Display| format!("{}: {error}", path.display());
    let snapshot = Snapshot::open(&path).map_err(|error| named(&error))?;
    match snapshot.handle().try_lock_shared() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => return Err(named(&"an etcd that is running uses it")),
        Err(TryLockError::Error(error)) => return Err(named(&error)),
    }
    let bolt = Bolt::open(&snapshot).map_err(|error| named(&error))?;
    let known = particulars(&bolt).map_err(|error| named(&error))?;
    let log = Log::read(wal, known.applied_index)?;
    let saved = v2::newest(snap)?;
    let mut members = if known.is_versioned {
        members::of_file(&known.members)
    } else {
        let store = saved.content.as_ref().map(|content| &content.root);
        members::of_store(store, &log.v2, (saved.next_index, log.commit_index))
    }
    .map_err(|error| named(&error))?;
    // A single member's entries are committed once they are written. Its log tells that only later.
    let end = if members.len() > 1 { log.commit_index } else { u64::MAX };
    let count = members.len() as u64;
    let is_restored = (log.term, log.commit_index, known.applied_index) == (1, count, count);
    if alone {
        members.retain(|member| member.id == log.member);
    } else if count > 1 && !is_restored {
        let text = format!(
            "it is of one of {count} members, and the others cannot come along one by one. Restore \
             a snapshot on all of them, or go on with this one alone: --force-new-cluster"
        );
        return Err(named(&text));
    }
    if !members.iter().any(|member| member.id == log.member) {
        return Err(named(&format!("member {} is not among its members", log.member)));
    }
    let bootstrap = Bootstrap { cluster: log.cluster, member: log.member, members };
    let members = bootstrap.members.iter().map(|member| (member.id, member.clone())).collect();
    let membership = Membership { cluster: log.cluster, members, removed: [].into() };
    // etcdutl keeps the bucket of a snapshot of ours, and makes an empty v2 store beside it.
    let v2 = match import_v2(&bolt).map_err(|error| named(&error))? {
        Some(ours) if is_restored => ours,
        _ => v2::store(saved, &log, end)?,
    };
    let (mut state, orphans) =
        import(&bolt, membership, v2, -1, limits::SLICE_KEYS).map_err(|error| named(&error))?;
    // Up to 3.4 a write that changes nothing does not move the mark.
    let mut missing = log.writes(end);
    if !missing.all(|it| it.is_some_and(|(write, by)| leaves_as_it_is(&mut state, write, by))) {
        let text = "it lacks what only the log has: that etcd was not stopped, but killed. Start \
                    it once more, and stop it with SIGTERM";
        return Err(named(&text));
    }
    Ok(Imported { bootstrap, state, orphans })
}
