//! What depends on the name under which a binary was started.
//!
//! If the binary is started as `etcd`, `etcdctl` or `etcdutl`, the default data directory is `NAME.etcd`.
//! `NAME.quorra` is then a symbolic link to it, so a binary of either name, even an earlier version, finds
//! the data.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

/// `etcd`, `etcdctl` or `etcdutl`, if this process was started under that name.
#[must_use]
pub fn etcd_name() -> Option<&'static str> {
    let program = std::env::args_os().next()?;
    let file = Path::new(&program).file_name()?;
    ["etcd", "etcdctl", "etcdutl"].into_iter().find(|name| file == *name)
}

fn candidates(member: &str) -> (String, String) {
    (format!("{member}.quorra"), format!("{member}.etcd"))
}

/// The target of the link, relative to the directory that contains both.
fn link_target(etcds: &str) -> &Path {
    Path::new(etcds.rsplit('/').next().unwrap_or(etcds))
}

fn is_absent(path: &str) -> bool {
    fs::symlink_metadata(path).is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound)
}

/// The data directory of a member without `--data-dir`. An existing `NAME.quorra` is always used.
#[must_use]
pub fn default_data_dir(member: &str) -> String {
    let (own, etcds) = candidates(member);
    let is_linked = fs::read_link(&own).is_ok_and(|target| target == link_target(&etcds));
    if is_linked || etcd_name().is_some() && is_absent(&own) { etcds } else { own }
}

/// Links `NAME.quorra` to `NAME.etcd`, if that is the default.
///
/// # Errors
/// A warning for the user, if the link cannot be created.
pub fn link_default_data_dir(member: &str) -> Result<(), String> {
    let (own, etcds) = candidates(member);
    if etcd_name().is_none() || !is_absent(&own) {
        return Ok(());
    }
    symlink(link_target(&etcds), &own).map_err(|error| {
        format!(
            "cannot link {own} to {etcds} ({error}). To use this data under the name quorra, give \
             --data-dir {etcds}"
        )
    })
}
