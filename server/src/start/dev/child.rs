//! Child processes that get a signal when this process dies.
//!
//! Only the child can request that signal, and `pre_exec` is unsafe. So the child starts as this
//! binary, requests the signal, and then executes its program.

use std::ffi::OsString;
use std::os::unix::process::{CommandExt, parent_id};
use std::process::Command;
use std::{env, io, process};

use rustix::process::Signal;

use crate::system::os;

pub(super) const ROLE: &str = "--internal-child";

/// A command whose process gets `signal` when this process dies.
///
/// The caller adds the program and its arguments, and spawns it from the main thread, because Linux ties the
/// signal to the spawning thread.
pub(super) fn command(signal: Signal) -> io::Result<Command> {
    let mut command = Command::new(env::current_exe()?);
    command.args(["dev", ROLE, &process::id().to_string(), &signal.as_raw().to_string()]);
    Ok(command)
}

/// Keeps the matching variables from being inherited.
pub(super) fn unset(command: &mut Command, matches: impl Fn(&str) -> bool) {
    for (name, _) in env::vars_os().filter(|(name, _)| matches(&name.to_string_lossy())) {
        command.env_remove(name);
    }
}

/// The child's side. It returns only if the program cannot be run, with a shell's exit code for that.
pub(super) fn execute(arguments: &[OsString]) -> io::Result<u8> {
    let [parent, signal, program, arguments @ ..] = arguments else {
        return Err(io::ErrorKind::InvalidInput.into());
    };
    let signal = signal.to_str().and_then(|text| Signal::from_named_raw(text.parse().ok()?));
    os::signal_on_parent_death(signal.ok_or(io::ErrorKind::InvalidInput)?)?;
    if *parent != *parent_id().to_string() {
        return Err(io::Error::other("the parent process has exited"));
    }
    let error = Command::new(program).args(arguments).exec();
    super::report(&format!("cannot run {}: {error}", program.display()));
    Ok(if error.kind() == io::ErrorKind::NotFound { 127 } else { 126 })
}
