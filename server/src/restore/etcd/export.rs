//! `snapshot save --data-dir`: the state of a stopped member as etcd's snapshot file.

use std::io::Write;
use std::path::Path;

use quorra_core::raft::Position;
use quorra_core::store::State;
use quorra_core::store::export::{Export, Scope};
use quorra_core::time::Instant;

use crate::restore::inspection::{Inspected, inspect_with_wal_dir};

const PART_BYTES: usize = 32 << 10;
const SALVAGE: &str = ". To export only what is intact, add --salvage";

/// What was exported.
#[derive(Clone, Copy, Debug)]
pub struct Exported {
    /// The v3 revision of the snapshot.
    pub revision: i64,
    /// How many entries at the end of the WAL the member did not know to be committed. They are
    /// included, because the leader may have acknowledged them. Always zero for a single voter.
    pub unconfirmed_entries: u64,
}

/// Writes a snapshot of both APIs with its checksum. The data directory is only read.
///
/// # Errors
/// If the member is running, its data is damaged or it has never caught up, or `out` fails.
pub fn export(
    root: &Path,
    wal_dir: Option<&Path>,
    out: &mut impl Write,
) -> Result<Exported, String> {
    let replica = match inspect_with_wal_dir(root, wal_dir)?.member {
        Inspected::Whole(replica, _) => replica,
        Inspected::Damaged(error) => {
            let (root, finding) = (root.display(), error.to_string());
            let advice = if finding.contains("--salvage") { "" } else { SALVAGE };
            return Err(format!("{root}: {finding}{advice}"));
        }
    };
    if !replica.has_cluster_data() {
        return Err(format!(
            "{}: the member has never caught up with its cluster, so its data is incomplete. Save \
             the snapshot from another member, or start this one and let it catch up",
            root.display()
        ));
    }
    let is_sole_voter = replica.membership().configuration().voters == [replica.id()].into();
    let committed = replica.status().applied_index;
    let (state, at) = replica.into_final_state().map_err(|error| error.to_string())?;
    write_snapshot(&state, at, out)?;
    let unconfirmed_entries = if is_sole_voter { 0 } else { at.index.0 - committed.0 };
    Ok(Exported { revision: state.revision(), unconfirmed_entries })
}

/// Writes the v2 and v3 data of `state`, and the checksum. `state` must have no unfinished background work.
pub(super) fn write_snapshot(
    state: &State,
    at: Position,
    out: &mut impl Write,
) -> Result<(), String> {
    let mut export = Export::of(state, at, Scope::Both, 0, Instant(0))
        .expect("a state without unfinished work can be exported");
    let failed = |error: std::io::Error| format!("cannot write the snapshot: {error}");
    while export.left() != Some(0) {
        out.write_all(&export.take(state, PART_BYTES)).map_err(failed)?;
    }
    out.write_all(&export.checksum()).map_err(failed)
}
