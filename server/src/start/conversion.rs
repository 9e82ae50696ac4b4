//! Brings a data directory into the current layout before a member starts on it.

use crate::restore::etcd;
use crate::storage::data_dir::{Contents, DataDir, install};

/// Whether [`convert`] is going to make a change that cannot be undone.
pub(crate) fn is_needed(directory: &DataDir) -> bool {
    matches!(directory.contents(), Contents::Etcd | Contents::Flat | Contents::Unfinished)
}

/// Takes etcd's data over, migrates that of version 0.1.0, or completes an interrupted attempt at
/// either. `alone` is `--force-new-cluster`.
pub(crate) fn convert(directory: &mut DataDir, alone: bool) -> Result<(), String> {
    match directory.contents() {
        Contents::Empty | Contents::Member => {}
        Contents::Etcd => etcd::take_over_locked(directory, alone)?,
        Contents::Flat => {
            install::discard(directory.target())?;
            let _keeps_etcd_out = etcd::check_unchanged(directory)?;
            directory.create_member()?;
            install::stage_migration(directory.target())?;
            install::commit(directory.target())?;
            finish(
                directory,
                "moved the data of version 0.1.0, which can no longer open it, into",
            )?;
        }
        Contents::Unfinished => finish(directory, "completed the interrupted conversion of")?,
    }
    directory.tidy()?;
    etcd::clear_stray_db(directory)
}

fn finish(directory: &mut DataDir, what: &str) -> Result<(), String> {
    let archive = directory.finish()?;
    log::info!("{what} {}", directory.paths().member.display());
    if let Some(archive) = archive {
        log::info!(
            "etcd's files were moved unchanged to {}, and can be deleted",
            archive.display()
        );
    }
    Ok(())
}
