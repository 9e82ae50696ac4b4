//! Signal handling outside the event loop.
//!
//! PID 1 in a container ignores signals for which it has no handler, so this module handles SIGTERM and
//! SIGINT until the event loop starts. As in etcd, signals that a member does not use are ignored.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use signal_hook::consts::{SIGALRM, SIGHUP, SIGINT, SIGTERM, SIGUSR1, SIGUSR2, SIGVTALRM};
use signal_hook::flag;

/// By shell convention, a process killed by a signal exits with this value plus the signal number.
const ENDED_BY_SIGNAL: i32 = 128;

/// Whether SIGTERM and SIGINT still exit the process immediately, as they do during startup.
#[derive(Debug)]
pub struct Early(Arc<AtomicBool>);

impl Early {
    /// Installs the signal handlers.
    ///
    /// # Errors
    /// If a handler cannot be installed.
    pub fn new() -> io::Result<Self> {
        let early = Arc::new(AtomicBool::new(true));
        if std::process::id() == 1 {
            for signal in [SIGTERM, SIGINT] {
                let code = ENDED_BY_SIGNAL + signal;
                flag::register_conditional_shutdown(signal, code, Arc::clone(&early))?;
            }
        }
        for signal in [SIGUSR1, SIGUSR2, SIGALRM, SIGVTALRM] {
            flag::register(signal, Arc::default())?;
        }
        // Ignore SIGHUP if there is no terminal. It then comes from a logrotate or certificate renewal hook,
        // and must not stop the member.
        if std::fs::File::open("/dev/tty").is_err() {
            flag::register(SIGHUP, Arc::default())?;
        }
        Ok(Self(early))
    }

    /// Leaves SIGTERM and SIGINT to the event loop from now on.
    pub fn end(&self) {
        self.0.store(false, Ordering::Relaxed);
    }
}
