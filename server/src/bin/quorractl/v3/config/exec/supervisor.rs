//! Runs the program, and restarts or signals it when its variables change. It never waits for the cluster.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::process::Command;
use std::time::Duration;

use rustix::process::{Pid, Signal};
use tokio::sync::watch;

use super::environment::Variables;
use super::source::Version;
use crate::failure::Outcome;
use crate::v3::child::{Child, FORWARDED, Signals};
use crate::v3::config::{failure, listed};
use crate::v3::job;
use crate::v3::report::log;

pub(super) struct Supervisor<'a> {
    pub(super) program: &'a OsStr,
    pub(super) arguments: &'a [&'a OsStr],
    /// If set, the program gets this signal when its variables change, instead of being restarted.
    pub(super) change_signal: Option<Signal>,
    pub(super) stop_timeout: Duration,
}

impl Supervisor<'_> {
    /// The command that runs the program with these variables, directly and not through a shell.
    pub(super) fn command(&self, variables: &Variables) -> Command {
        let mut command = Command::new(self.program);
        command
            .args(self.arguments)
            .envs(variables.iter().map(|(name, it)| (name, OsStr::from_bytes(it))));
        command
    }

    /// Starts the program with the first version that is sent, and returns its exit code.
    pub(super) async fn run(&self, versions: watch::Receiver<Version>) -> Outcome {
        let own = RefCell::new(Vec::new());
        tokio::select! {
            never = job::reap_orphans_except(|pid| own.borrow().contains(&pid)) => match never {},
            outcome = self.supervise(versions, &own) => outcome,
        }
    }

    async fn supervise(
        &self,
        mut versions: watch::Receiver<Version>,
        own: &RefCell<Vec<Pid>>,
    ) -> Outcome {
        let mut stops = Signals::catch(&[Signal::TERM, Signal::INT])?;
        // Under `nohup`, each start of the program must inherit that SIGHUP is ignored.
        let is_forwarded =
            |it: &Signal| *it != Signal::HUP || !quorra::system::os::ignores_signal(*it);
        let forwarded = Vec::from_iter(FORWARDED.into_iter().filter(is_forwarded));
        let _dropped_while_no_program_runs = Signals::catch(&forwarded)?;
        tokio::select! {
            _ = stops.next() => return Err(failure("interrupted before the command was started")),
            Ok(()) = versions.changed() => {}
        }
        loop {
            let mut current = versions.borrow_and_update().variables.clone();
            let mut child = Child::start(self.command(&current), &forwarded)?;
            own.replace(child.pids());
            loop {
                let new = tokio::select! {
                    biased;
                    signal = stops.next() => return child.stop(signal, self.stop_timeout).await,
                    _ = child.exited() => return child.stop(Signal::TERM, self.stop_timeout).await,
                    Ok(new) = versions.wait_for(|it| it.variables != current) => new.clone(),
                };
                self.log_change(&current, &new);
                let Some(signal) = self.change_signal else { break };
                child.send(signal);
                current = new.variables;
            }
            let outcome = child.stop(Signal::TERM, self.stop_timeout).await;
            tokio::select! {
                biased;
                _ = stops.next() => return outcome,
                () = tokio::task::yield_now() => {}
            }
        }
    }

    /// Logs which variables have changed. Only names are logged, because values can be secrets.
    fn log_change(&self, old: &Variables, Version { variables: new, revision }: &Version) {
        let names = old.keys().chain(new.keys()).filter(|it| old.get(*it) != new.get(*it));
        let names = listed(BTreeSet::from_iter(names).into_iter().cloned());
        let action = if self.change_signal.is_some() { "Signaling" } else { "Restarting" };
        log(format_args!(
            "{action} the command, because these variables differ at revision {revision}:{names}"
        ));
    }
}
