//! Delivers the result of `config render` to the program that uses it. Without `--to`, the result is printed.
//!
//! The result is first written to a temporary path, as the *candidate*. If `--check` accepts it, it replaces
//! the *output* at `--to`, and `--reload` runs. A *hook* is the shell command of either flag.

use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Stdio;

use super::output::{Content, Output, OutputError};
use crate::go;
use crate::v3::client::wait;
use crate::v3::hook::{Hook, HookError};
use crate::v3::report::{log, printable};
use crate::v3::session::Interrupts;

/// How much of a failed hook's output is shown.
const SHOWN_BYTES: u64 = 4096;

#[derive(Debug, thiserror::Error)]
pub(super) enum DeliveryError {
    #[error(transparent)]
    Output(#[from] OutputError),
    #[error("--{flag} failed: {cause}{output}")]
    Hook { flag: &'static str, cause: HookError, output: String },
    #[error("cannot print the result: {0}")]
    Stdout(io::Error),
    #[error("interrupted by a signal")]
    Interrupted,
}

pub(super) struct Delivery {
    pub(super) output: Option<Output>,
    pub(super) check: Option<Hook>,
    pub(super) reload: Option<Hook>,
    pub(super) interrupts: Interrupts,
    /// The result that was last printed. Only used without `--to`.
    pub(super) printed: Option<Content>,
}

impl Delivery {
    /// Does everything but the reload. Returns whether the output has changed.
    pub(super) fn deliver(
        &mut self,
        content: Content,
        revision: Option<i64>,
        out: &mut dyn Write,
    ) -> Result<bool, DeliveryError> {
        let Some(output) = &mut self.output else {
            let is_new = self.printed.as_ref() != Some(&content);
            if is_new {
                print(self.printed.insert(content), out).map_err(DeliveryError::Stdout)?;
            }
            return Ok(is_new);
        };
        let Some(candidate) = output.stage(&content, self.check.is_some())? else {
            return Ok(false);
        };
        if let Some(check) = &self.check {
            run(check, Some(candidate.path()), &mut self.interrupts)?;
        }
        output.install(&candidate, self.reload.is_some())?;
        let origin = revision.map(|it| format!(" from revision {it}")).unwrap_or_default();
        log(format_args!("Wrote {}{origin}.", output.path().display()));
        Ok(true)
    }

    pub(super) fn owes_reload(&self) -> bool {
        self.reload.is_some() && self.output.as_ref().is_some_and(Output::owes_reload)
    }

    /// Runs `--reload`, unless it has succeeded since the output last changed.
    pub(super) fn reload(&mut self) -> Result<(), DeliveryError> {
        if let (Some(reload), Some(output)) = (&self.reload, &mut self.output)
            && output.owes_reload()
        {
            run(reload, None, &mut self.interrupts)?;
            output.set_owes_reload(false)?;
            log("Reloaded.");
        }
        Ok(())
    }
}

/// Runs the `--check` hook if a candidate is given, and otherwise the `--reload` hook.
fn run(
    hook: &Hook,
    candidate: Option<&Path>,
    interrupts: &mut Interrupts,
) -> Result<(), DeliveryError> {
    // Hooks quote values in their errors, so their output is captured and escaped. But a reload may start a
    // daemon, which should inherit the log.
    let inherits = candidate.is_none() && !io::stderr().is_terminal();
    let capture = if inherits { None } else { tempfile::tempfile().ok() };
    let stream = || match capture.as_ref().map(File::try_clone) {
        Some(Ok(file)) => file.into(),
        _ if io::stderr().is_terminal() => Stdio::null(),
        _ => io::stderr().into(),
    };
    let variable = candidate.map(|path| ("CANDIDATE", path));
    let outcome = wait(async {
        tokio::select! {
            biased;
            // A signal interrupts only a check. Half a reload could leave the program stopped.
            () = interrupts.next(), if candidate.is_some() => Err(DeliveryError::Interrupted),
            outcome = hook.run(|it| it.envs(variable).stdout(stream()).stderr(stream())) => Ok(outcome),
        }
    })?;
    outcome.map_err(|cause| DeliveryError::Hook {
        flag: if candidate.is_some() { "check" } else { "reload" },
        cause,
        output: capture.and_then(|file| tail(&file).ok()).unwrap_or_default(),
    })
}

/// The last lines of a file, each after a newline.
fn tail(file: &File) -> io::Result<String> {
    let mut bytes = [0; SHOWN_BYTES as usize];
    let size = file.read_at(&mut bytes, file.metadata()?.len().saturating_sub(SHOWN_BYTES))?;
    Ok(String::from_utf8_lossy(&bytes[..size]).lines().flat_map(|line| ["\n  ", line]).collect())
}

fn print(content: &Content, out: &mut dyn Write) -> io::Result<()> {
    match content {
        Content::File(text) if io::stdout().is_terminal() => write!(out, "{}", printable(text))?,
        Content::File(text) => write!(out, "{text}")?,
        Content::Directory(files) => {
            for (name, value) in files {
                let value = printable(&String::from_utf8_lossy(value));
                writeln!(out, "==> {} <==\n{value}", go::quote(name))?;
            }
        }
    }
    out.flush()
}
