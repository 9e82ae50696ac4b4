//! Signals beside those that a reactor waits for.
//!
//! The first process of a container ends by a signal only if it says how: until there is a reactor, this does.
//! Signals that mean nothing to a member end it no more than they end etcd.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use signal_hook::consts::{SIGALRM, SIGHUP, SIGINT, SIGTERM, SIGUSR1, SIGUSR2, SIGVTALRM};
use signal_hook::flag;

/// What a shell says of a process that a signal has ended: this and the signal's number.
const ENDED_BY_SIGNAL: i32 = 128;

/// Whether a start may still be ended by SIGTERM and SIGINT.
#[derive(Debug)]
pub struct Early(Arc<AtomicBool>);

impl Early {
    /// From here on.
    ///
    /// # Errors
    /// When the system refuses.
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
        // Without a terminal, SIGHUP comes from a hook of logrotate or of a certificate renewal.
        if std::fs::File::open("/dev/tty").is_err() {
            flag::register(SIGHUP, Arc::default())?;
        }
        Ok(Self(early))
    }

    /// A reactor waits for them now.
    pub fn end(&self) {
        self.0.store(false, Ordering::Relaxed);
    }
}
