//! Runs [the driver of a live import](quorra_net::procedures::import) on a thread, with real sockets.
//!
//! A live import copies and follows the v3 data of a running etcd cluster, the *source* (`--import-from`).

mod events;
mod kept_copies;
mod preflight;
mod source;

use std::io;
use std::path::PathBuf;

use quorra_core::replica::{ImportNext, ImportReport, JobId, JobResult};
use quorra_net::procedures::import;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

pub(crate) use self::preflight::{Room, preflight};
pub(crate) use self::source::Client;
use crate::jobs::result_sender::ResultSender;
use crate::storage::disk::Paths;
use crate::system::threads;
use crate::transport::grpc::{Endpoint, wait};
use crate::transport::tls::ClientTlsOptions;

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

/// The event loop's handle to the import thread.
pub(crate) struct Importer(UnboundedSender<(JobId, Box<ImportReport>)>);

impl Importer {
    /// `download` is where the source's snapshot is stored while it is loaded.
    pub(crate) fn start(
        client: Client,
        download: PathBuf,
        paths: Paths,
        result_sender: ResultSender,
    ) -> io::Result<Self> {
        let _absent = std::fs::remove_file(&download);
        let (sender, reports) = unbounded_channel();
        let work = move || {
            let client = client.with_files(download, paths);
            wait(threads::unless_ended(import::run(&client, Member { reports, result_sender })));
        };
        threads::spawn("import", work).map(|_| Self(sender))
    }

    pub(crate) fn begin(&self, id: JobId, report: Box<ImportReport>) {
        assert!(self.0.send((id, report)).is_ok(), "the thread ends with the event loop");
    }
}

/// The thread's connection to the event loop.
struct Member {
    reports: UnboundedReceiver<(JobId, Box<ImportReport>)>,
    result_sender: ResultSender,
}

impl import::Member for Member {
    async fn next_job(&mut self) -> Option<(JobId, Box<ImportReport>)> {
        self.reports.recv().await
    }

    fn answer(&mut self, job: JobId, next: ImportNext) {
        self.result_sender.deliver(job, JobResult::Import(next));
    }
}
