//! Syncs files. On macOS the standard library uses `F_FULLFSYNC`, which SMB and some other file systems
//! do not support. A plain `fsync` is the best that those offer.

use std::fs::File;
use std::io;

use rustix::io::Errno;

/// [`File::sync_all`], on any file system.
///
/// # Errors
/// If the sync fails.
pub fn sync_all(file: &File) -> io::Result<()> {
    or_fsync(file, file.sync_all(), cfg!(target_vendor = "apple"))
}

/// [`File::sync_data`], on any file system.
///
/// # Errors
/// If the sync fails.
pub fn sync_data(file: &File) -> io::Result<()> {
    or_fsync(file, file.sync_data(), cfg!(target_vendor = "apple"))
}

/// A sync that has really failed is never repeated, because a second one could hide the loss.
fn or_fsync(file: &File, result: io::Result<()>, was_full_sync: bool) -> io::Result<()> {
    match result.as_ref().err().and_then(Errno::from_io_error) {
        Some(Errno::NOTSUP | Errno::NOTTY) if was_full_sync => Ok(rustix::fs::fsync(file)?),
        _ => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unsupported_full_sync_is_repeated() {
        let file = File::open(std::env::temp_dir()).expect("it exists");
        let rows = [(Errno::NOTSUP, true), (Errno::NOTSUP, false), (Errno::IO, true)];
        let results =
            rows.map(|(error, was_full)| or_fsync(&file, Err(error.into()), was_full).is_ok());
        assert_eq!(results, [true, false, false]);
    }
}
