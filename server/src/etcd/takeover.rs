//! Turns the data directory of a stopped etcd member into a Quorra data directory.

use std::path::Path;

use super::found;
use super::member::{self, Imported};
use crate::data_dir::is_taken_over;

/// Takes etcd's data over if the directory holds nothing else.
///
/// # Errors
/// Why the data cannot be used. Nothing was changed in that case.
pub fn take_over(root: &Path, alone: bool) -> Result<(), String> {
    if !root.join("member/snap/db").exists() || is_taken_over(root) {
        return Ok(());
    }
    let Imported { bootstrap, state, orphans } =
        member::read(&root.join("member/snap"), &root.join("member/wal"), alone)?;
    let (revision, v2_index) = (state.revision(), state.v2().index());
    found(root, &bootstrap, state).map_err(|error| error.to_string())?;
    log::info!(revision, v2_index, orphans; "took over etcd's data; member/ is not needed any more");
    Ok(())
}
