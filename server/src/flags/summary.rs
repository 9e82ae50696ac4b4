//! The log line with the settings that are in effect. Its fields have the names that they have in
//! etcd's line "starting an etcd server".

use std::time::Duration;

use quorra_core::replica::AutoCompaction;

use super::table::{self, Kind};
use super::{Config, Given, InitialState};
use crate::transport::urls::join;

/// Flags with free text that can hold no secret, path or address.
const HARMLESS: [&str; 12] = [
    "name",
    "auto-compaction-mode",
    "auto-compaction-retention",
    "backup-keep",
    "cipher-suites",
    "feature-gates",
    "tls-max-version",
    "tls-min-version",
    // The HTTP API and the dashboard read the next three from `Config::given`, so they must not be hidden.
    "catalog-prefix",
    "ui-cluster-name",
    "ui-services-prefix",
    "upgrade-finalize-after",
];

/// Each given setting as `flag=value`. URLs and free text appear as `(set)`, unless the flag is in
/// `HARMLESS`.
pub(super) fn given(given: &Given) -> Vec<String> {
    let describe = |(name, value): (&&str, &String)| {
        let is_text = table::find(name).is_none_or(|flag| {
            matches!(flag.kind, Kind::Text | Kind::Urls | Kind::Origins | Kind::Ignored)
        });
        let is_hidden = is_text && !value.is_empty() && !HARMLESS.contains(name);
        format!("{name}={}", if is_hidden { "(set)" } else { value })
    };
    given.iter().map(describe).collect()
}

impl Config {
    /// Logs the settings after defaults and limits have been applied. Passwords are not among them.
    pub(crate) fn log(&self) {
        let milliseconds = |time: Duration| format!("{}ms", time.as_millis());
        let (mode, retention) = match self.auto_compaction {
            AutoCompaction::Off => ("periodic", "0s".to_string()),
            AutoCompaction::Periodic(time) => ("periodic", format!("{}s", time.as_secs_f64())),
            AutoCompaction::Revision(count) => ("revision", count.to_string()),
        };
        let state = match self.initial_state {
            InitialState::New => "new",
            InitialState::Existing => "existing",
        };
        let limit = |bytes: Option<u64>| bytes.and_then(|it| i64::try_from(it).ok()).unwrap_or(-1);
        let or_all = |list: &[String]| if list.is_empty() { "*".into() } else { list.join(",") };
        log::info!(
            "name" = self.name.as_str(),
            "data-dir":% = self.data_dir.display(),
            "force-new-cluster" = self.force_new_cluster,
            "heartbeat-interval":% = milliseconds(self.heartbeat_interval),
            "election-timeout":% = milliseconds(self.election_timeout),
            "snapshot-count" = self.snapshot_count,
            "initial-advertise-peer-urls":% = join(&self.advertise_peer_urls),
            "listen-peer-urls":% = join(&self.listen_peer_urls),
            "advertise-client-urls":% = join(&self.advertise_client_urls),
            "listen-client-urls":% = join(&self.listen_client_urls),
            "listen-metrics-urls":% = join(&self.listen_metrics_urls),
            "cors":% = or_all(&self.cors),
            "host-whitelist":% = or_all(&self.host_whitelist),
            "initial-cluster" = self.initial_cluster.as_str(),
            "initial-cluster-state" = state,
            "initial-cluster-token" = self.token.as_str(),
            "quota-backend-bytes" = limit(self.quota_bytes),
            "memory-limit" = limit(self.memory_bytes_max),
            "max-request-bytes" = self.request_bytes_max,
            "max-concurrent-streams" = self.v3.streams_max,
            "pre-vote" = self.pre_vote,
            "auto-compaction-mode" = mode,
            "auto-compaction-retention":% = retention,
            "max-learners" = self.learners.count_max,
            "enable-v2" = self.v2,
            "given":% = self.given.join(" ");
            "configuration"
        );
    }
}
