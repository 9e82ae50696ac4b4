//! Fixes the owner of restored files. A member that runs as its own user could not open the files that root
//! has restored for it.

use std::io;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::Path;

use quorra::util::shell::quote;
use walkdir::WalkDir;

/// After a restore by root, gives the files in `directory` to that directory's owner.
///
/// If the directory belongs to root and its parent to another user, the intended owner is not certain, so
/// this only prints the `chown` command.
pub(crate) fn settle(directory: &Path) -> io::Result<()> {
    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }
    let (own, parent) = (directory.metadata()?, directory.join("..").metadata()?);
    let change_owner = || -> io::Result<()> {
        let mut entries = WalkDir::new(directory).contents_first(true).into_iter();
        entries.try_for_each(|entry| lchown(entry?.path(), Some(own.uid()), Some(own.gid())))
    };
    let owner = match (own.uid(), parent.uid()) {
        (0, 0) => return Ok(()),
        (0, _) => &parent,
        _ if change_owner().is_ok() => return Ok(()),
        _ => &own,
    };
    eprintln!(
        "The files belong to root. Unless the member runs as root, run: chown -R {}:{} {}",
        owner.uid(),
        owner.gid(),
        quote(&directory.to_string_lossy())
    );
    Ok(())
}
