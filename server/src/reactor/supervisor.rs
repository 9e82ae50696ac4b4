//! What starts and stops a reactor: the service manager of its process, or the program that embeds it.

use std::sync::Arc;

use quorra_net::host::Level;
use signal_hook::consts::SIGTERM;
use signal_hook_mio::v1_0::Signals;

use super::remote::{Remote, Stage};
use super::{operator, systemd};

pub(super) enum Supervisor {
    Process(Signals),
    Program(Arc<Remote>),
}

pub(super) enum Stop {
    Graceful,
    Immediate,
}

impl Supervisor {
    /// Takes a new request to stop. The first signal asks for a graceful stop, and the second for an
    /// immediate one. Signals are read only if `signalled`, because that costs a system call.
    pub(super) fn take_stop(&mut self, signalled: bool, is_stopping: bool) -> Option<Stop> {
        match self {
            Self::Process(signals) => {
                let mut pending = signalled.then(|| signals.pending())?;
                let signal = pending.next()?;
                if is_stopping || pending.next().is_some() {
                    return Some(Stop::Immediate);
                }
                operator::stopping(if signal == SIGTERM { "SIGTERM" } else { "SIGINT" });
                systemd::notify("STOPPING=1");
            }
            Self::Program(remote) if remote.panic().is_some() => return Some(Stop::Immediate),
            Self::Program(remote) if is_stopping || !remote.is_stop_requested() => return None,
            Self::Program(_) => operator::stopping("none"),
        }
        Some(Stop::Graceful)
    }

    pub(super) fn running(&self) {
        if let Self::Program(remote) = self {
            remote.reach(Stage::Running);
        }
    }

    pub(super) fn ready(&self) {
        operator::ready();
        match self {
            Self::Process(_) => systemd::notify("READY=1"),
            Self::Program(remote) => remote.reach(Stage::Ready),
        }
    }

    pub(super) fn set_log_level(&self, level: Level) {
        match self {
            Self::Process(_) => operator::set_log_level(level),
            Self::Program(_) => {
                log::warn!("ignored a request to change the log level of an embedded member");
            }
        }
    }
}
