//! What a start tells the operator about the flags and the data directory.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use quorra_core::replica::{Bootstrap, Replica};
use quorra_net::host;
use quorra_net::procedures::start::Started;

use crate::bootstrap;
use crate::flags::Config;
use crate::storage::data_dir::{DataDir, shell_word};
use crate::system::memory::Memory;
use crate::transport::urls::Scheme;

pub(super) fn warn_of_environment(config: &Config, data_dir: &DataDir) {
    if config.memory_bytes_max.is_some() && Memory::limited(config.memory_bytes_max).is_none() {
        log::warn!("--memory-limit has no effect, because memory cannot be measured without /proc");
    }
    // Only the owner can read its files, but a user who may write to the directory can replace them.
    if data_dir.root().metadata().is_ok_and(|root| root.mode() & 0o022 != 0) {
        log::warn!(
            "the data directory is writable by other users. Run: chmod 700 {}",
            data_dir.root().display()
        );
    }
}

pub(super) fn log_recovery(config: &Config, started: &Started, data_dir: &DataDir) {
    let status = started.replica.status();
    log::info!(
        member:% = status.member,
        cluster:% = status.cluster,
        incarnation = started.incarnation.0,
        applied = status.applied_index.0;
        "recovered"
    );
    warn_of_ignored_correction(config, &started.replica);
    if started.is_removed {
        report_removal(data_dir);
    }
}

pub(super) fn report_removal(data_dir: &DataDir) {
    if data_dir.history_record().is_ok_and(|record| record.has_yielded()) {
        return log::error!(
            "this member has been permanently removed from its cluster by --force-new-cluster, and \
             keeps its data. To see how to rejoin or to overrule that, run: quorractl doctor --data-dir {}",
            shell_word(data_dir.root())
        );
    }
    log::error!(
        "this member has been permanently removed from its cluster. If another member was started \
         with --force-new-cluster, this one may hold writes that the new cluster lacks: export them \
         first with \"quorractl snapshot save --data-dir\". To rejoin, delete the data directory \
         ({}). Then start with --rejoin-wiped, or run \"quorractl member add\" and start with \
         --initial-cluster-state=existing",
        data_dir.deletion_command()
    );
}

/// Logs each listen address, with etcd's messages and field name.
pub(super) fn log_listeners(config: &Config) {
    for url in &config.listen_peer_urls {
        log::info!(address = url.address.as_str(); "serving peer traffic");
    }
    for url in config.listen_client_urls.iter().chain(&config.listen_http_urls) {
        let how = if url.scheme.is_secure() { "securely" } else { "insecurely" };
        log::info!(address = url.address.as_str(); "serving client traffic {how}");
    }
    for url in &config.listen_metrics_urls {
        log::info!(address:% = url; "serving metrics");
    }
    let mut urls = config.listen_http_urls.iter().chain(&config.advertise_client_urls);
    let url = urls.find(|url| matches!(url.scheme, Scheme::Http | Scheme::Https));
    if let Some(url) = url.filter(|_| config.ui != host::Ui::Off) {
        log::info!(url:% = format_args!("{url}/ui/"); "serving the dashboard");
    }
}

pub(super) fn warn_of_unused_directory(config: &Config) {
    if let Some(etcds) = unused_etcd_directory(config) {
        log::warn!(
            "{etcds} holds etcd's data, but this member starts without it. To continue with \
             that data, stop etcd and this member, and restart this member with --data-dir \
             {etcds}"
        );
    }
}

pub(super) fn log_existing_data(config: &Config) {
    log::info!(
        "found existing data in {0}, so the --initial-* flags are ignored. To bootstrap a new \
         member, use another --data-dir. To inspect the data, stop the member and run: quorractl \
         doctor --data-dir {0}",
        config.data_dir.display()
    );
}

/// Returns `NAME.etcd` if it holds a member, but this member uses `NAME.quorra`. That happens when Quorra
/// replaces an etcd that ran without `--data-dir`, and then none of etcd's keys are served.
pub(super) fn unused_etcd_directory(config: &Config) -> Option<String> {
    let etcds = format!("{}.etcd", config.name);
    let is_default = config.data_dir == Path::new(&format!("{}.quorra", config.name));
    let is_same = crate::util::program::default_data_dir(&config.name) == etcds;
    (is_default && !is_same && Path::new(&etcds).join("member").is_dir()).then_some(etcds)
}

/// Warns if the `--initial-*` flags have changed on a member that never had a leader. The operator has
/// probably corrected a typo, but the flags are ignored after the first start.
fn warn_of_ignored_correction(config: &Config, replica: &Replica) {
    let (raft, cluster) = (replica.raft(), replica.status().cluster);
    // Entries from a leader have a later term than the bootstrap entries, and a restored log has a nonzero
    // base.
    let is_unused = raft.last().term == Bootstrap::FOUNDED_BEHIND.term && raft.base().index.0 == 0;
    if is_unused
        && !config.force_new_cluster
        && let Some(intended) = bootstrap::intended(config).filter(|it| *it != cluster)
    {
        log::warn!(
            "{0} was created with a different --initial-cluster or --initial-cluster-token, and \
             the new values are ignored: this member stays in cluster {cluster} and cannot join \
             {intended}. It has never had a leader and holds no keys. If the new values are \
             correct, stop the member, and start it again after running: mv {0} {0}.old",
            config.data_dir.components().as_path().display()
        );
    }
}
