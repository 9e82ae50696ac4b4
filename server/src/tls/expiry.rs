//! Which of a member's certificates ends first, for the finding `cert-expiry`.
//!
//! The files are read by a thread of their own: the loop waits for no disk, and a renewal is noticed
//! even where no handshake would reload it.

use std::io;
use std::path::PathBuf;
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;

use quorra_net::tls::{Expiry, not_after};

use super::{Settings, files};
use crate::threads;

const INTERVAL: Duration = Duration::from_secs(60);

/// Tells the earliest end now and once a minute, until nobody listens. None without certificates.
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

/// A chain ends with its first certificate to end; a bundle of authorities, in which old ones
/// linger, with its last.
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
