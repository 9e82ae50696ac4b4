//! Runs members inside a Rust program, on the same code as the `quorra` binary.
//!
//! ```
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let directory = tempfile::tempdir()?;
//! let member = quorra::embed::Config::new(directory.path()).start()?;
//! member.ready(std::time::Duration::from_secs(60))?;
//! println!("connect an etcd client to {}", member.client_urls()[0]);
//! member.stop()?;
//! # Ok(())
//! # }
//! ```
//!
//! A member installs no signal handler, logger, allocator or panic hook, and never exits the process.
//! It logs through the `log` crate. All methods block, and none needs an async runtime.

mod config;
mod error;

use std::sync::{Arc, OnceLock};
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

pub use self::config::Config;
pub use self::error::Error;
use crate::flags;
use crate::reactor::{Ended, Remote, Stage};
use crate::start::{self, Context};
use crate::system::threads;
use crate::transport::urls;

/// The usual stack size of a main thread, on which the `quorra` binary runs the event loop.
const STACK_BYTES: usize = 8 << 20;

/// A started member. Dropping it has the effect of [`Member::stop`].
#[derive(Debug)]
#[must_use = "the member stops when this is dropped"]
pub struct Member {
    config: Config,
    client_urls: Vec<String>,
    peer_urls: Vec<String>,
    remote: Arc<Remote>,
    failure: Arc<OnceLock<Error>>,
    thread: Option<JoinHandle<()>>,
}

impl Member {
    fn start(config: Config, settings: flags::Config) -> Result<Self, Error> {
        let command_line = config.command_line();
        let mut member = Self {
            config,
            client_urls: urls::strings(&settings.advertise_client_urls),
            peer_urls: urls::strings(&settings.advertise_peer_urls),
            remote: Arc::default(),
            failure: Arc::default(),
            thread: None,
        };
        let (remote, failure) = (Arc::clone(&member.remote), Arc::clone(&member.failure));
        let thread =
            Builder::new().name("quorra".into()).stack_size(STACK_BYTES).spawn(move || {
                if let Err(error) = run(&settings, command_line, &remote) {
                    failure.get_or_init(|| error);
                }
                remote.reach(Stage::Ended);
            });
        let no_thread = |error| Error::Start(format!("cannot start a thread: {error}"));
        member.thread = Some(thread.map_err(no_thread)?);
        member.wait_for(Stage::Running, Duration::MAX).map(|()| member)
    }

    /// Waits until the member has begun to serve clients, for which its cluster needs quorum.
    ///
    /// # Errors
    /// [`Error::Timeout`], after which the member keeps running, or the reason why it has ended.
    pub fn ready(&self, timeout: Duration) -> Result<(), Error> {
        self.wait_for(Stage::Ready, timeout)
    }

    /// Waits for the member to end by itself, for example after a disk error, and returns the reason.
    /// Returns `None` if it still runs after `timeout`.
    #[must_use]
    pub fn failure(&self, timeout: Duration) -> Option<Error> {
        self.remote.wait_for(Stage::Ended, timeout);
        self.failure.get().cloned()
    }

    /// The advertised client URLs.
    #[must_use]
    pub fn client_urls(&self) -> &[String] {
        &self.client_urls
    }

    /// The advertised peer URLs.
    #[must_use]
    pub fn peer_urls(&self) -> &[String] {
        &self.peer_urls
    }

    /// The settings with the chosen ports, which restart this member at the same URLs.
    pub fn config(&self) -> Config {
        self.config.clone()
    }

    /// Transfers leadership, and returns when the member's threads have ended and its files and sockets
    /// are closed.
    ///
    /// # Errors
    /// The reason why the member had already ended, if it had.
    pub fn stop(self) -> Result<(), Error> {
        self.remote.request_stop();
        self.failure(Duration::MAX).map_or(Ok(()), Err)
    }

    fn wait_for(&self, stage: Stage, timeout: Duration) -> Result<(), Error> {
        let is_reached = self.remote.wait_for(stage, timeout) >= stage;
        match self.failure.get() {
            Some(error) => Err(error.clone()),
            None if is_reached => Ok(()),
            None => Err(Error::Timeout(timeout)),
        }
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.remote.request_stop();
        let _panic_was_reported = self.thread.take().map(JoinHandle::join);
    }
}

fn run(
    settings: &flags::Config,
    arguments: Vec<String>,
    remote: &Arc<Remote>,
) -> Result<(), Error> {
    let (mut ended, reporter) = (None, Arc::clone(remote));
    threads::group(
        move |message| reporter.report_panic(message),
        || ended = Some(start::serve(settings, Context::Embedded(remote), arguments)),
    );
    if let Some(message) = remote.panic() {
        return Err(Error::Panicked(message));
    }
    match ended.transpose().map_err(Error::of_start)? {
        Some(Ended::Removed) => Err(Error::Removed),
        Some(Ended::Failed(reason)) => Err(Error::Failed(reason)),
        Some(Ended::Gracefully | Ended::Interrupted) | None => Ok(()),
    }
}
