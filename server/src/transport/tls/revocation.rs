//! Applies a changed CRL to connections that are already open.
//!
//! A thread reads the file, so the event loop does not wait for the disk, and a change is noticed
//! even if no handshake reloads it.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;

use quorra_net::tls::Filter;

use super::{files, x509};
use crate::system::threads;
use crate::util::reloading::Reloading;

const INTERVAL: Duration = Duration::from_secs(1);

type Serials = Arc<BTreeSet<Vec<u8>>>;

/// The serial numbers that a CRL file revokes.
#[derive(Debug)]
pub(crate) struct RevocationList {
    serials: Serials,
    changes: Receiver<Serials>,
}

impl RevocationList {
    /// Reads the file, and calls `wake` after each change of its serial numbers.
    pub(crate) fn watch(path: &Path, wake: impl Fn() + Send + 'static) -> io::Result<Self> {
        let path = path.to_path_buf();
        let file = Reloading::new("open connections", vec![path.clone()], move || {
            files::revoked_serials(&path)
        });
        let file = file.map_err(io::Error::other)?;
        let ((sender, changes), serials) = (mpsc::channel(), file.current());
        let mut known = serials.clone();
        threads::spawn("crl", move || {
            while threads::sleep(INTERVAL) {
                let before = std::mem::replace(&mut known, file.current());
                if known != before {
                    if sender.send(known.clone()).is_err() {
                        return;
                    }
                    wake();
                }
            }
        })?;
        Ok(Self { serials, changes })
    }

    /// Takes over the newest list, and returns whether it has changed.
    pub(crate) fn refresh(&mut self) -> bool {
        let Some(newest) = self.changes.try_iter().last() else { return false };
        self.serials = newest;
        true
    }

    /// Whether the other side has presented a revoked certificate, as its own or as a CA.
    pub(crate) fn revokes(&self, connection: &Filter) -> bool {
        let mut serials = connection.certificates().iter().filter_map(|der| x509::serial(der));
        serials.any(|serial| self.serials.contains(serial))
    }
}
