//! The driver's part in a live import: a thread that reads from the source, and fences it.
//!
//! The phases and their guarantees are in [`quorra_core::store::live_import`]. The thread works only
//! while its member leads, and keeps nothing that a new leader would need.

mod changes;
mod link;
mod preflight;
mod session;
mod source;

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use quorra_core::replica::{ImportReport, JobId};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use self::link::Link;
pub(crate) use self::preflight::{Room, preflight};
pub(crate) use self::source::Client;
use crate::grpc::{Endpoint, wait};
use crate::tls::ClientTlsOptions;
use crate::workers::Courier;

/// The limit for one request to the source.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The `--import-*` flags.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// `--import-from`
    pub endpoints: Vec<Endpoint>,
    /// `--import-cacert`, `--import-cert` and `--import-key`
    pub tls: ClientTlsOptions,
    /// `--import-user`
    pub user: String,
    /// `--import-password-file`
    pub password_file: Option<PathBuf>,
}

/// The thread.
pub(crate) struct Importer(UnboundedSender<(JobId, Box<ImportReport>)>);

impl Importer {
    /// `download` is where the source's snapshot is stored while it is loaded.
    pub(crate) fn start(client: Client, download: PathBuf, courier: Courier) -> io::Result<Self> {
        let _absent = std::fs::remove_file(&download);
        let (sender, reports) = unbounded_channel();
        let work = move || wait(session::run(&client, &download, Link::new(reports, courier)));
        std::thread::Builder::new().name("import".into()).spawn(work).map(|_| Self(sender))
    }

    pub(crate) fn begin(&self, id: JobId, report: Box<ImportReport>) {
        assert!(self.0.send((id, report)).is_ok(), "the thread ends with the event loop");
    }
}

/// Why a session with the source ends.
#[derive(Debug)]
enum Stop {
    /// The leader or the phase has changed.
    Interrupted,
    /// The source cannot be used at the moment.
    Failed(String),
    /// The copy has to be loaded again.
    Outdated(String),
}

impl From<String> for Stop {
    fn from(reason: String) -> Self {
        Self::Failed(reason)
    }
}
