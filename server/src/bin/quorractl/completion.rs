//! `completion`: a script that lets a shell complete command lines.

use std::io::Write;

use clap::Command;
use clap_complete::Shell;

use crate::failure::{Failure, Outcome};
use crate::flags::{Flags, verb};

/// Declares the subcommand.
pub(crate) fn command() -> Command {
    let about = "Print a completion script for bash, zsh, fish or powershell.";
    verb("completion", about, "SHELL").after_help(
        "The script completes the subcommands of the API that --api or ETCDCTL_API selects. \
         To enable it in bash, run:\n\n  source <(quorractl completion bash)",
    )
}

/// Prints the completion script for `command`.
pub(crate) fn run(flags: &Flags<'_>, mut command: Command, out: &mut dyn Write) -> Outcome {
    let shell = match flags.arguments().as_slice() {
        ["bash"] => Shell::Bash,
        ["zsh"] => Shell::Zsh,
        ["fish"] => Shell::Fish,
        ["powershell"] => Shell::PowerShell,
        _ => {
            return Err(Failure::usage(
                "completion needs one argument: bash, zsh, fish or powershell",
            ));
        }
    };
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command, "quorractl", &mut script);
    out.write_all(&script)?;
    Ok(())
}
