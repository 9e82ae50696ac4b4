//! Connects continuous backup and a live import to a starting member.

use quorra_core::replica::{Bootstrap, Replica};

use crate::flags::Config;
use crate::jobs::backup::Worker;
use crate::jobs::live_import::{Client, Importer, Room, preflight};
use crate::jobs::workers::Workers;
use crate::storage::data_dir::Paths;
use crate::system::memory::Memory;

/// The file in `member/` where a live import stores the snapshot of the etcd cluster that it copies.
const DOWNLOAD: &str = "import.tmp";

/// The validated backup and import settings.
pub(crate) struct Operations<'a> {
    config: &'a Config,
    source: Option<Client>,
}

impl<'a> Operations<'a> {
    /// Checks keys, certificates and credentials. An unreachable backup target does not stop a start.
    pub(crate) fn read(config: &'a Config) -> Result<Self, String> {
        if let Some(backup) = &config.backup {
            backup.check()?;
        }
        Ok(Self { config, source: config.import.as_ref().map(Client::new).transpose()? })
    }

    /// Checks the source of an import, if this start bootstraps a cluster.
    pub(crate) fn preflight(&self, first: Option<&Bootstrap>) -> Result<(), String> {
        let founds = first.is_some_and(|first| !first.members.is_empty());
        let Some(source) = self.source.as_ref().filter(|_| founds) else { return Ok(()) };
        let memory = Memory::limited(self.config.memory_bytes_max).map(|it| it.bytes_max());
        preflight(source, &Room { memory, quota: self.config.quota_bytes })
    }

    pub(crate) fn enable(&self, replica: &mut Replica) -> Result<(), String> {
        replica.finalize_upgrade_after(self.config.upgrade_finalize_after);
        replica.set_placement(self.config.placement);
        if let Some(backup) = &self.config.backup {
            replica.enable_backups_with(backup.policy.clone(), backup.safeguards());
        }
        let state = replica.state();
        match &self.source {
            Some(_) if !state.is_unused() && state.live_import().is_none() => {
                return Err(
                    "--import-from needs a new cluster, but this member already has data. \
                            Remove the flag, or use another --data-dir"
                        .into(),
                );
            }
            Some(_) => replica.enable_import(),
            None if state.is_importing() => log::warn!(
                "the import is not finished, and cannot advance while this member leads. Restart it \
                 with its --import-* flags"
            ),
            None if state.watches_source() => log::warn!(
                "the source of the import cannot be watched while this member leads. Restart it with \
                 its --import-* flags, or stop the source and run: quorractl import end-watch"
            ),
            None => {}
        }
        Ok(())
    }

    /// Starts the backup and import threads.
    pub(crate) fn start(self, workers: &mut Workers, paths: &Paths) -> Result<(), String> {
        let result_sender = workers.result_sender();
        let backup = self.config.backup.as_ref();
        workers.backups = backup.map(|it| Worker::start(it, paths, &result_sender)).transpose()?;
        let importer = self.source.map(|it| {
            Importer::start(it, paths.member.join(DOWNLOAD), paths.clone(), result_sender)
        });
        workers.importer = importer.transpose().map_err(|error| error.to_string())?;
        Ok(())
    }
}
