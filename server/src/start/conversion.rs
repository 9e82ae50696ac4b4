//! Brings a data directory into the current layout before a member starts on it.

use std::time::Instant;

use quorra_net::procedures::ForcedCopy;
use quorra_net::procedures::start::ForcedCopies;

use super::StartError;
use super::former_peers::{self, CONTESTED, FormerPeers};
use crate::flags::Config;
use crate::reactor::Listening;
use crate::reactor::network::MemberTls;
use crate::restore::etcd::{self, Takeover};
use crate::storage::data_dir::{Contents, DataDir, install};
use crate::transport::urls;

/// Whether [`convert`] is going to make a change that cannot be undone.
pub(crate) fn is_needed(directory: &DataDir) -> bool {
    matches!(directory.contents(), Contents::Etcd | Contents::Flat | Contents::Unfinished)
}

/// Takes etcd's data over, migrates that of version 0.1.0, or completes an interrupted attempt at
/// either.
pub(super) fn convert(
    directory: &mut DataDir,
    config: &Config,
    tls: &MemberTls,
    listeners: &mut [Listening],
) -> Result<(), StartError> {
    match directory.contents() {
        Contents::Empty | Contents::Member => {}
        Contents::Etcd => {
            let began = Instant::now();
            let takeover = Takeover::read(directory, config.force_new_cluster)?;
            let original = former_peers::original(&takeover);
            let advertised = urls::strings(&config.advertise_peer_urls);
            let survey = original.survey(advertised.clone());
            let peers = FormerPeers::new(&original, survey, config, tls, began.elapsed())?;
            let marker = directory.target().member.join(CONTESTED);
            peers.unless_running(&marker, listeners, |is_copy| {
                // This also replaces what an interrupted attempt at another peer URL has stored.
                let mut copies = ForcedCopies::default();
                if is_copy {
                    copies.add(ForcedCopy::new(original.clone(), advertised, marker.exists()));
                }
                copies.store(&mut directory.record_files())?;
                takeover.install(directory).map_err(StartError::from)
            })?;
        }
        Contents::Flat => {
            install::discard(directory.target())?;
            let _keeps_etcd_out = etcd::check_unchanged(directory)?;
            directory.create_member()?;
            install::stage_migration(directory.target())?;
            install::commit(directory.target())?;
            finish(
                directory,
                "moved the data of version 0.1.0, which can no longer open it, into",
            )?;
        }
        Contents::Unfinished => finish(directory, "completed the interrupted conversion of")?,
    }
    directory.tidy()?;
    Ok(etcd::clear_stray_db(directory)?)
}

fn finish(directory: &mut DataDir, what: &str) -> Result<(), String> {
    let archive = directory.finish()?;
    log::info!("{what} {}", directory.paths().member.display());
    if let Some(archive) = archive {
        log::info!(
            "etcd's files were moved unchanged to {}, and can be deleted",
            archive.display()
        );
    }
    Ok(())
}
