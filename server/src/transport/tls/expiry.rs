//! Finds which of a member's certificates expires first, for the health diagnosis `cert-expiry`.
//!
//! A thread reads the files, so the event loop does not wait for the disk, and a renewal is noticed even if
//! no handshake reloads it.

use std::io;
use std::path::PathBuf;
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;

use quorra_net::tls::{Expiry, not_after};

use super::{Settings, files};
use crate::system::threads;

const INTERVAL: Duration = Duration::from_secs(60);

/// Sends the earliest expiry now and once a minute, until the receiver is dropped. Returns `None` if there
/// are no certificates.
pub(crate) fn watch_expiry(sides: Vec<Settings>) -> io::Result<Option<Receiver<Expiry>>> {
    let Some(mut first) = earliest(&sides) else { return Ok(None) };
    let (sender, receiver) = mpsc::sync_channel(1);
    threads::spawn("expiry", move || {
        while sender.send(first.clone()).is_ok() && threads::sleep(INTERVAL) {
            first = earliest(&sides).unwrap_or(first);
        }
    })?;
    Ok(Some(receiver))
}

/// A chain expires when any of its certificates does. A CA bundle often still contains old CAs, so it expires
/// only when all of them have.
fn earliest(sides: &[Settings]) -> Option<Expiry> {
    let of = |file: &Option<PathBuf>, pick: fn(_, _) -> _| {
        let file = file.as_ref()?;
        let at = files::certificates(file).ok()?.iter().filter_map(not_after).reduce(pick)?;
        Some(Expiry { file: file.display().to_string(), at })
    };
    let ends = sides.iter().flat_map(|side| {
        [
            of(&side.cert_file, Ord::min),
            of(&side.client_cert_file, Ord::min),
            of(&side.trusted_ca_file, Ord::max),
        ]
    });
    ends.flatten().min_by_key(|expiry| expiry.at)
}
