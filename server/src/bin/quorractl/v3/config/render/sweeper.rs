//! Removes replaced directories after `config render` has exited.
//!
//! Those directories can hold deleted secrets, but programs may still be reading them. So a background
//! process waits for `GENERATION_TIME`, and then removes them.

use std::ffi::OsString;
use std::os::fd::RawFd;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{fs, thread};

use super::place::{GENERATION_TIME, Place};
use crate::failure::Outcome;
use crate::v3::config::failure;
use crate::v3::report::log;

/// The first argument of that process. The second is the output's path.
pub(crate) const ROLE: &str = "--remove-replaced-directories";

/// Starts the background process. If none can outlive quorractl, as in a container that is exiting, removes
/// the directories at once.
pub(super) fn start(place: &Place) {
    let binary = quorra::system::os::own_binary_path().filter(|_| std::process::id() != 1);
    let is_started = binary.is_some_and(|binary| {
        let mut command = Command::new(binary);
        command.arg0("quorractl").arg(ROLE).arg(&place.path).current_dir("/").process_group(0);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().is_ok()
    });
    if !is_started && let Err(error) = place.remove_old_generations(Duration::ZERO) {
        log(format_args!("Warning: cannot remove a replaced directory: {error}"));
    }
}

pub(crate) fn run(arguments: &[OsString]) -> Outcome {
    let [path] = arguments else { return Err(failure("only config render uses this flag")) };
    close_inherited_files();
    let place = Place::new(path.as_ref()).map_err(failure)?;
    thread::sleep(GENERATION_TIME);
    place.remove_old_generations(GENERATION_TIME).map(drop).map_err(failure)
}

/// Closes inherited descriptors, so that this process does not keep holding the lock of a caller such as
/// `flock`.
fn close_inherited_files() {
    let entries = fs::read_dir("/dev/fd").into_iter().flatten().flatten();
    let open: Vec<RawFd> = entries.filter_map(|it| it.file_name().to_str()?.parse().ok()).collect();
    for descriptor in open.into_iter().filter(|it| *it > 2) {
        let _one_was_the_listing = nix::unistd::close(descriptor);
    }
}
