//! `hashkv`: the hash of a snapshot's v3 history, as a member restored from it would report it.

use std::path::Path;

use quorra_core::limits;
use quorra_core::store::bolt::Bolt;
use quorra_core::store::import::import;
use quorra_core::store::membership::Membership;
use quorra_core::store::{Outcome, v2, v3};

use crate::storage::bolt_file::Snapshot;

/// Hashes a file's history up to a revision; zero is the newest. All of it is read into memory.
///
/// # Errors
/// When the file is damaged, or does not have that revision; the latter in etcd's words.
pub fn hash_history(path: &Path, revision: i64) -> Result<v3::Hashed, String> {
    let named = |error: &dyn std::fmt::Display| format!("{}: {error}", path.display());
    let snapshot = Snapshot::open(path).map_err(|error| named(&error))?;
    let bolt = Bolt::open(&snapshot).map_err(|error| named(&error))?;
    let imported = import(&bolt, Membership::default(), v2::Store::new(), -1, limits::SLICE_KEYS);
    let (mut state, _) = imported.map_err(|error| named(&error))?;
    let mut outcome = state.hash_history(revision);
    while let Outcome::Later(awaited) = outcome {
        if let Some((_, finished)) = state.work().into_iter().find(|(work, _)| *work == awaited) {
            outcome = finished;
        }
    }
    match outcome {
        Outcome::V3(Ok(v3::Answer::Hash { hashed, .. })) => Ok(hashed),
        _ if revision > state.revision() => {
            Err("mvcc: required revision is a future revision".into())
        }
        _ => Err("mvcc: required revision has been compacted".into()),
    }
}
