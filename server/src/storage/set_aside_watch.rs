//! Reports to the member and its operator which states are set aside.
//!
//! A state is *set aside* (kept in `member/set-aside`) when a repair replaces a member's damaged or diverged
//! data. An operator may delete these states at any time. A separate thread lists them, so that a hung disk
//! does not block the event loop. It polls only while at least one exists.

use std::io;
use std::sync::mpsc::{Receiver, SyncSender, channel, sync_channel};
use std::time::Duration;

use quorra_net::statistics::SetAsideState;

use crate::storage::data_dir::{Paths, SetAside};
use crate::system::threads;

const INTERVAL: Duration = Duration::from_secs(1);

/// The event loop's side of the thread, which exits when this is dropped.
pub(crate) struct SetAsideListings {
    listings: Receiver<Vec<SetAsideState>>,
    requests: SyncSender<()>,
}

impl SetAsideListings {
    /// Requests a listing, because the member may have set a state aside.
    pub(crate) fn refresh(&self) {
        let _already_requested = self.requests.try_send(());
    }

    /// The newest listing since the last call.
    pub(crate) fn newest(&self) -> Option<Vec<SetAsideState>> {
        self.listings.try_iter().last()
    }
}

/// Starts the thread, which calls `wake` when the listing changes.
///
/// Unchanged listings are sent too. Otherwise the member would not learn of the deletion of a state that it
/// set aside after the previous listing.
pub(crate) fn watch(
    paths: &Paths,
    wake: impl Fn() + Send + 'static,
) -> io::Result<SetAsideListings> {
    let (paths, (sender, listings)) = (paths.clone(), channel());
    let (requests, requested) = sync_channel(1);
    let watch = move || {
        let mut known: Vec<SetAside> = Vec::new();
        loop {
            let states = SetAside::list(&paths);
            let is_new = |state: &&SetAside| known.iter().all(|it| it.number != state.number);
            states.iter().filter(is_new).for_each(log);
            if sender.send(states.iter().map(describe).collect()).is_err() {
                return;
            }
            if states != known {
                wake();
                known = states;
            }
            if !threads::sleep(INTERVAL) || (known.is_empty() && requested.recv().is_err()) {
                return;
            }
        }
    };
    threads::spawn("set-aside", watch)?;
    Ok(SetAsideListings { listings, requests })
}

pub(crate) fn log(state: &SetAside) {
    if state.is_outvoted() {
        log::warn!(
            "a quorum had another state than this member, or could not show that it has all \
             committed writes. If members were started from older copies of their data \
             directories, {} may be the only copy of some writes",
            state.directory.display()
        );
    }
    log::warn!(
        "a repair has set aside this member's previous state in {}. To export it, run: {} ; when \
         you no longer need it, run: {}",
        state.directory.display(),
        state.export_command(),
        state.deletion_command()
    );
}

fn describe(state: &SetAside) -> SetAsideState {
    let mut described = SetAsideState::default();
    described.number = state.number;
    described.files = state.paths().count() as u64;
    described.is_outvoted = state.is_outvoted();
    described.directory = state.directory.display().to_string();
    described.export_command = state.export_command();
    described.deletion_command = state.deletion_command();
    described
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::util::scratch::Scratch;

    #[test]
    fn an_empty_listing_is_repeated_only_on_request() {
        let scratch = Scratch::new("set-aside-watch");
        let watched = watch(&Paths::new(&scratch.0, None), || {}).expect("the thread starts");
        watched.refresh();
        drop(watched.requests);
        assert_eq!(Vec::from_iter(watched.listings.iter().take(3).map(|it| it.len())), [0, 0]);
    }
}
