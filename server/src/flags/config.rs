//! The validated configuration of a member.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use quorra_core::limits;
use quorra_core::replica::{AutoCompaction, LearnerPolicy};
use quorra_net::host::{Ui, V3Options};
use quorra_net::http::Pings;

use super::addresses::{self, Advertised};
use super::security::Security;
use super::values::Values;
use super::{Given, Source, V3Discovery, gates, logging, operations, syntax, tracing};
use crate::jobs::tokens::AuthToken;
use crate::telemetry::otlp;
use crate::transport::dns::ServiceRecords;
use crate::transport::urls::Url;

/// `--initial-cluster-state`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InitialState {
    /// Bootstrap a new cluster.
    New,
    /// Join a running cluster.
    Existing,
}

/// Whether a process with a fresh data directory is a proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProxyMode {
    /// It is a member.
    Off,
    /// A proxy that forwards only GET requests.
    ReadOnly,
    /// A proxy that forwards all requests.
    On,
}

/// The flags of a v2 proxy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProxyFlags {
    /// `--proxy`
    pub mode: ProxyMode,
    /// `--proxy-failure-wait`
    pub failure_wait: Duration,
    /// `--proxy-refresh-interval`
    pub refresh_interval: Duration,
    /// `--proxy-dial-timeout`
    pub dial_timeout: Duration,
    /// `--proxy-write-timeout`. Zero disables it.
    pub write_timeout: Duration,
    /// `--proxy-read-timeout`. Zero disables it.
    pub read_timeout: Duration,
}

/// `--discovery` and what belongs to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Discovery {
    /// `--discovery`
    pub url: String,
    /// `--discovery-proxy`
    pub proxy: Option<String>,
    /// `--discovery-fallback`: whether to become a proxy if the cluster is already full.
    pub falls_back: bool,
}

/// A member's flags. See `quorra --help` for each.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// `--name`
    pub name: String,
    /// `--data-dir`
    pub data_dir: PathBuf,
    /// `--config-file`
    pub file: Option<PathBuf>,
    /// `--data-dir` was not given.
    pub has_default_data_dir: bool,
    /// The settings that were given in any way, for diagnostics. Free text is hidden.
    pub given: Vec<String>,
    /// `--wal-dir`
    pub wal_dir: Option<PathBuf>,
    /// `--listen-peer-urls`
    pub listen_peer_urls: Vec<Url>,
    /// `--listen-client-urls`
    pub listen_client_urls: Vec<Url>,
    /// `--listen-client-http-urls`. If set, `--listen-client-urls` serves only gRPC.
    pub listen_http_urls: Vec<Url>,
    /// `--socket-reuse-port`
    pub reuse_port: bool,
    /// `--initial-advertise-peer-urls`
    pub advertise_peer_urls: Vec<Url>,
    /// `SetMemberLocalAddr`: the source address of peer connections. With `None`, the OS chooses.
    pub local_address: Option<IpAddr>,
    /// `--advertise-client-urls`
    pub advertise_client_urls: Vec<Url>,
    /// `--initial-cluster`, still as text: it counts only for a member without data. Empty if the
    /// members are to be discovered.
    pub initial_cluster: String,
    /// Whether `--initial-cluster` was set explicitly.
    pub lists_members: bool,
    /// The v2 discovery settings.
    pub discovery: Option<Discovery>,
    /// The v3 discovery settings.
    pub v3_discovery: Option<V3Discovery>,
    /// The DNS SRV discovery settings.
    pub service_records: Option<ServiceRecords>,
    /// `--initial-cluster-state`
    pub initial_state: InitialState,
    /// `--initial-cluster-token`
    pub token: String,
    /// `--heartbeat-interval`
    pub heartbeat_interval: Duration,
    /// `--election-timeout`
    pub election_timeout: Duration,
    /// `--snapshot-count`
    pub snapshot_count: u64,
    /// `--max-request-bytes`
    pub request_bytes_max: usize,
    /// `--quota-backend-bytes`; none is no quota.
    pub quota_bytes: Option<u64>,
    /// `--memory-limit`. Zero derives the limit from the available memory, and `None` disables it.
    pub memory_bytes_max: Option<u64>,
    /// `--pre-vote`
    pub pre_vote: bool,
    /// `--auto-compaction-mode` and `-retention`
    pub auto_compaction: AutoCompaction,
    /// `--max-learners` and `--auto-promote`
    pub learners: LearnerPolicy,
    /// The lease checkpoint interval, if `--feature-gates=LeaseCheckpoint=true`.
    pub lease_checkpoint_interval: Option<Duration>,
    /// `--strict-reconfig-check`
    pub strict_reconfig_check: bool,
    /// `--rejoin-wiped`
    pub rejoin_wiped: bool,
    /// `--join-history` and `--overrule-history`
    pub histories: super::Histories,
    /// `--bootstrap-requires-all-members`
    pub bootstrap_requires_all_members: bool,
    /// `--upgrade-finalize-after`; none is never.
    pub upgrade_finalize_after: Option<Duration>,
    /// `--leader-placement`, `--leader-priority` and `--initial-election-tick-advance`.
    pub placement: quorra_core::replica::PlacementPolicy,
    /// `--backup-to` and its family.
    pub backup: Option<crate::jobs::backup::Settings>,
    /// `--import-from` and its family.
    pub import: Option<crate::jobs::live_import::Settings>,
    /// `--force-new-cluster`
    pub force_new_cluster: bool,
    /// `--enable-v2`
    pub v2: bool,
    /// Whether `--enable-v2` was set by a flag, a variable or the config file, to either value.
    pub v2_is_explicit: bool,
    /// `--enable-discovery-service`
    pub discovery_service: bool,
    /// `--cors`. Empty if unset. An explicit `*` is kept as an entry.
    pub cors: Vec<String>,
    /// `--host-whitelist`; empty allows all.
    pub host_whitelist: Vec<String>,
    /// TLS.
    pub security: Security,
    /// `--bcrypt-cost`
    pub bcrypt_cost: u32,
    /// `--auth-token`
    pub auth_token: AuthToken,
    /// False if `--auth-token` is empty: no user can log in with a password then, as in etcd.
    pub issues_tokens: bool,
    /// `--auth-token-ttl`
    pub auth_token_ttl: Duration,
    /// `--listen-metrics-urls`
    pub listen_metrics_urls: Vec<Url>,
    /// `--metrics=extensive`
    pub extensive_metrics: bool,
    /// `--enable-distributed-tracing` and its family.
    pub tracing: Option<otlp::Settings>,
    /// `--ui`
    pub ui: Ui,
    /// The v3 API.
    pub v3: V3Options,
    /// `--unsafe-no-fsync`
    pub unsynced: bool,
    /// `--log-level`, and where logs go.
    pub logging: crate::telemetry::logging::Settings,
    /// `--audit-log` and `--audit-level`.
    pub audit: Option<crate::telemetry::logging::AuditSettings>,
    /// `--warning-unary-request-duration` and `--warning-apply-duration`.
    pub slow_thresholds: quorra_net::host::SlowThresholds,
    /// `--proxy` and the `--proxy-*` flags.
    pub proxy: ProxyFlags,
}

impl Config {
    /// Reads the values and checks them against each other, in etcd's order.
    pub(super) fn read(
        given: &Given,
        source: Source,
        warnings: &mut Vec<String>,
    ) -> Result<Self, String> {
        let values = Values(given);
        gates::check(&values, warnings)?;
        let name = addresses::name(&values, warnings);
        let data_dir = match values.text("data-dir") {
            empty if empty.is_empty() => crate::util::program::default_data_dir(&name),
            path => path,
        };
        let (heartbeat_interval, election_timeout) = timeouts(&values)?;
        let listen_peer_urls = values.urls("listen-peer-urls")?;
        let listen_client_urls = values.urls("listen-client-urls")?;
        let listen_http_urls = values.urls("listen-client-http-urls")?;
        let listen_metrics_urls = values.urls("listen-metrics-urls")?;
        let listening = listen_peer_urls.iter().chain(&listen_client_urls).chain(&listen_http_urls);
        for url in listening.chain(&listen_metrics_urls) {
            url.check_bindable()?;
        }
        let proxy = proxy_flags(&values, warnings)?;
        let v3_discovery = V3Discovery::read(&values)?;
        let listed = addresses::listed_members(&values);
        let (discovery, service_records) = discovery(&values, &listed, v3_discovery.is_some())?;
        // etcd requires `--advertise-client-urls` only on the command line, and a proxy advertises nothing.
        let may_be_proxy = proxy.mode != ProxyMode::Off
            || discovery.as_ref().is_some_and(|discovery| discovery.falls_back);
        let listens_elsewhere = given.contains_key("listen-client-urls")
            && !given.contains_key("advertise-client-urls")
            && source == Source::CommandLine;
        if listens_elsewhere && !may_be_proxy {
            return Err("--advertise-client-urls is required when --listen-client-urls is set \
                        explicitly"
                .into());
        }
        let Advertised { peers: advertise_peer_urls, clients: advertise_client_urls } =
            Advertised::read(&values, &listen_peer_urls, &listen_client_urls)?;
        let discovers = discovery.is_some() || service_records.is_some() || v3_discovery.is_some();
        let lists_members = !listed.is_empty();
        let initial_cluster = match lists_members || discovers {
            true => listed,
            false => addresses::default_cluster(&name, &advertise_peer_urls),
        };
        // A proxy also uses the client TLS settings to connect to members.
        let mut served =
            listen_client_urls.iter().chain(&listen_http_urls).chain(&listen_metrics_urls);
        let uses_client_tls = may_be_proxy || served.any(|url| url.scheme.is_secure());
        let (auth_token, issues_tokens) = auth_token(&values, source, warnings)?;
        Ok(Self {
            file: None,
            has_default_data_dir: values.text("data-dir").is_empty(),
            given: super::summary::given(given),
            data_dir: PathBuf::from(data_dir),
            wal_dir: Some(values.text("wal-dir")).filter(|it| !it.is_empty()).map(PathBuf::from),
            listen_peer_urls,
            listen_client_urls,
            listen_http_urls,
            reuse_port: values.boolean("socket-reuse-port"),
            local_address: gates::local_address(&values, &advertise_peer_urls, warnings)?,
            advertise_peer_urls,
            advertise_client_urls,
            initial_cluster,
            lists_members,
            discovery,
            v3_discovery,
            service_records,
            initial_state: match values.text("initial-cluster-state").as_str() {
                "existing" => InitialState::Existing,
                _ => InitialState::New,
            },
            token: values.text("initial-cluster-token"),
            heartbeat_interval,
            election_timeout,
            snapshot_count: match values.size("snapshot-count")? {
                0 => Values(&Given::new()).size("snapshot-count")?,
                count => count,
            },
            request_bytes_max: request_bytes(&values, warnings)?,
            quota_bytes: match values.number("quota-backend-bytes") {
                0 => Some(limits::QUOTA_BYTES_DEFAULT),
                quota => u64::try_from(quota).ok(),
            },
            auto_compaction: auto_compaction(&values, warnings)?,
            lease_checkpoint_interval: gates::lease_checkpoint_interval(&values)?,
            memory_bytes_max: crate::util::units::size(&values.text("memory-limit"))
                .and_then(|bytes| bytes.try_into().ok()),
            pre_vote: values.boolean("pre-vote"),
            learners: LearnerPolicy {
                count_max: values.size("max-learners")?,
                auto_promote: values.boolean("auto-promote"),
            },
            strict_reconfig_check: values.boolean("strict-reconfig-check"),
            rejoin_wiped: values.boolean("rejoin-wiped"),
            histories: super::Histories::read(&values).map_err(|error| error.to_string())?,
            bootstrap_requires_all_members: values.boolean("bootstrap-requires-all-members"),
            upgrade_finalize_after: operations::finalize_after(&values)?,
            placement: operations::placement(&values)?,
            backup: operations::backup(&values, warnings)?,
            import: operations::import(&values, warnings)?,
            force_new_cluster: values.boolean("force-new-cluster"),
            v2: values.boolean("enable-v2"),
            v2_is_explicit: given.contains_key("enable-v2"),
            discovery_service: discovery_service(&values)?,
            cors: values.origins(),
            host_whitelist: values.names("host-whitelist"),
            security: Security::read(&values, uses_client_tls, warnings)?,
            bcrypt_cost: values.number_within("bcrypt-cost", 4..=31, warnings),
            auth_token,
            issues_tokens,
            auth_token_ttl: token_ttl(&values),
            listen_metrics_urls,
            extensive_metrics: extensive_metrics(&values, warnings),
            tracing: tracing::read(&values, warnings)?,
            ui: match &*values.text("ui") {
                "off" => Ui::Off,
                "edit" => Ui::Edit,
                _ => Ui::Read,
            },
            v3: v3_options(&values, warnings)?,
            unsynced: values.boolean("unsafe-no-fsync"),
            logging: logging::read(&values, warnings)?,
            audit: logging::audit(&values, warnings)?,
            slow_thresholds: logging::slow_thresholds(&values),
            proxy,
            name,
        })
    }
}

/// Reads the discovery flags. At most one bootstrap method may be set.
fn discovery(
    values: &Values<'_>,
    cluster: &str,
    has_v3: bool,
) -> Result<(Option<Discovery>, Option<ServiceRecords>), String> {
    let [url, domain] = ["discovery", "discovery-srv"].map(|name| values.text(name));
    let ways = [cluster, &url, &domain].into_iter().filter(|text| !text.is_empty()).count();
    if ways + usize::from(has_v3) > 1 {
        return Err("multiple discovery or bootstrap flags are set. Choose one of \
                    \"initial-cluster\", \"discovery\" or \"discovery-srv\""
            .into());
    }
    let falls_back = values.text("discovery-fallback") == "proxy";
    let proxy = Some(values.text("discovery-proxy")).filter(|proxy| !proxy.is_empty());
    let name = values.text("discovery-srv-name");
    let discovery = (!url.is_empty()).then_some(Discovery { url, proxy, falls_back });
    let records = (!domain.is_empty()).then_some(ServiceRecords { domain, name });
    Ok((discovery, records))
}

/// How much history to retain: a duration (a bare number means hours), or a number of revisions.
fn auto_compaction(
    values: &Values<'_>,
    warnings: &mut Vec<String>,
) -> Result<AutoCompaction, String> {
    let text = values.text("auto-compaction-retention");
    if text.starts_with('-') && syntax::duration(&text).is_some() {
        warnings.push(format!(
            "--auto-compaction-retention={text} is negative, so automatic compaction is disabled."
        ));
    }
    let by_revision = values.text("auto-compaction-mode") == "revision";
    let revisions = |count: u128| AutoCompaction::Revision(count.try_into().unwrap_or(i64::MAX));
    let number: Option<u64> = if text.is_empty() { Some(0) } else { text.parse().ok() };
    Ok(match (number, syntax::duration(&text)) {
        (Some(0), _) | (_, Some(Duration::ZERO)) => AutoCompaction::Off,
        (Some(_), _) | (_, Some(_)) if values.text("auto-compaction-mode").is_empty() => {
            warnings.push(
                "--auto-compaction-mode is empty, so automatic compaction is disabled, as in etcd \
                 3.4. Set it to periodic or revision."
                    .into(),
            );
            AutoCompaction::Off
        }
        (Some(count), _) if by_revision => revisions(count.into()),
        (Some(hours), _) => {
            AutoCompaction::Periodic(Duration::from_secs(hours.saturating_mul(3600)))
        }
        (None, Some(time)) if by_revision => {
            warnings.push(format!(
                "--auto-compaction-retention={text} is a duration, but --auto-compaction-mode is \
                 revision. As in etcd, each nanosecond counts as a revision, so {} revisions are \
                 kept. Set --auto-compaction-mode=periodic, or give a number of revisions.",
                time.as_nanos()
            ));
            revisions(time.as_nanos())
        }
        (None, Some(time)) => AutoCompaction::Periodic(time),
        (None, None) => {
            let expected = match by_revision {
                true => "mode revision takes a number of revisions",
                false => "mode periodic takes a number of hours or a duration such as 30m",
            };
            return Err(format!("invalid --auto-compaction-retention {text:?}: {expected}"));
        }
    })
}

/// The kind of token, and whether tokens are issued at all.
fn auth_token(
    values: &Values<'_>,
    source: Source,
    warnings: &mut Vec<String>,
) -> Result<(AuthToken, bool), String> {
    let text = values.text("auth-token");
    if !text.is_empty() {
        return Ok((AuthToken::parse(&text)?, true));
    }
    warnings.push(String::from(match source {
        Source::CommandLine => {
            "--auth-token is empty, so no user can log in with a password. Set it to simple to \
             allow that."
        }
        Source::File => {
            "auth-token is empty in the config file, so simple tokens are used. Unlike in etcd, \
             users can still log in with a password."
        }
    }));
    Ok((AuthToken::Simple, source == Source::File))
}

fn extensive_metrics(values: &Values<'_>, warnings: &mut Vec<String>) -> bool {
    let level = values.text("metrics");
    if !["", "basic", "extensive"].contains(&level.as_str()) {
        warnings.push(format!("--metrics={level} is neither basic nor extensive. Using basic."));
    }
    level == "extensive"
}

fn v3_options(values: &Values<'_>, warnings: &mut Vec<String>) -> Result<V3Options, String> {
    const USUAL: Duration = Duration::from_secs(600);
    let names = ["watch-progress-notify-interval", "experimental-watch-progress-notify-interval"];
    let intervals = names.map(|name| values.duration(name));
    let interval = intervals.into_iter().find(|interval| *interval != USUAL && !interval.is_zero());
    let streams = match values.size("max-concurrent-streams")? {
        // Both mean "no limit" in etcd.
        streams if streams == 0 || streams == u64::from(u32::MAX) => limits::STREAMS_MAX.into(),
        streams => capped("max-concurrent-streams", streams, limits::STREAMS_MAX.into(), warnings),
    };
    let [least, silence, answer] = ["min-time", "interval", "timeout"]
        .map(|name| values.duration(&format!("grpc-keepalive-{name}")));
    // If either value is zero, etcd falls back to gRPC's defaults. gRPC pings at most once a second.
    let is_set = !silence.is_zero() && !answer.is_zero();
    let (silence_max, answer_time_max) = match is_set {
        true => (silence.max(Duration::from_secs(1)), answer),
        false => (Pings::DEFAULT.silence_max, Pings::DEFAULT.answer_time_max),
    };
    Ok(V3Options {
        gateway: values.boolean("enable-grpc-gateway"),
        txn_ops_max: usize::try_from(values.size("max-txn-ops")?).unwrap_or(usize::MAX),
        streams_max: u32::try_from(streams).unwrap_or(limits::STREAMS_MAX),
        pings: Pings {
            interval_min: if least.is_zero() { Duration::from_secs(300) } else { least },
            silence_max,
            answer_time_max,
        },
        // 100 ms is etcd's minimum.
        progress_interval: interval.unwrap_or(USUAL).max(Duration::from_millis(100)),
    })
}

/// Reads the heartbeat interval and the election timeout, which must be at least five times as long.
fn timeouts(values: &Values<'_>) -> Result<(Duration, Duration), String> {
    let heartbeat = values.number("heartbeat-interval");
    let election = values.number("election-timeout");
    for (name, value) in [("heartbeat-interval", heartbeat), ("election-timeout", election)] {
        if value <= 0 {
            return Err(format!("--{name} must be >0 (set to {value}ms)"));
        }
    }
    if heartbeat.checked_mul(5).is_none_or(|least| least > election) {
        return Err(format!(
            "--election-timeout[{election}ms] should be at least as 5 times as \
             --heartbeat-interval[{heartbeat}ms]"
        ));
    }
    if election > 50_000 {
        return Err(format!(
            "--election-timeout[{election}ms] is too long, and should be set less than 50000ms"
        ));
    }
    let milliseconds = |value: i64| Duration::from_millis(value.unsigned_abs());
    Ok((milliseconds(heartbeat), milliseconds(election)))
}

fn proxy_flags(values: &Values<'_>, warnings: &mut Vec<String>) -> Result<ProxyFlags, String> {
    let milliseconds = |name: &str| values.size(name).map(Duration::from_millis);
    let mut positive = |name: &str| {
        milliseconds(name)?;
        let time = values.number_within(name, 1..=u32::MAX, warnings);
        Ok::<_, String>(Duration::from_millis(time.into()))
    };
    Ok(ProxyFlags {
        mode: match values.text("proxy").as_str() {
            "on" => ProxyMode::On,
            "readonly" => ProxyMode::ReadOnly,
            _ => ProxyMode::Off,
        },
        failure_wait: milliseconds("proxy-failure-wait")?,
        refresh_interval: positive("proxy-refresh-interval")?,
        dial_timeout: positive("proxy-dial-timeout")?,
        write_timeout: milliseconds("proxy-write-timeout")?,
        read_timeout: milliseconds("proxy-read-timeout")?,
    })
}

/// `--auth-token-ttl`. As in etcd, zero or less means 300 seconds.
fn token_ttl(values: &Values<'_>) -> Duration {
    const DEFAULT: u64 = 300;
    let seconds = values.number("auth-token-ttl");
    let seconds = u64::try_from(seconds.max(0)).unwrap_or_default();
    Duration::from_secs(if seconds == 0 { DEFAULT } else { seconds })
}

/// Reads `--max-request-bytes`, and caps it. Larger requests would not fit the limits of the WAL and the peer
/// protocol, which members of earlier versions enforce too.
fn request_bytes(values: &Values<'_>, warnings: &mut Vec<String>) -> Result<usize, String> {
    let (name, most) = ("max-request-bytes", limits::REQUEST_BYTES_MAX);
    let bytes = capped(name, values.size(name)?, most as u64, warnings);
    Ok(usize::try_from(bytes).unwrap_or(most))
}

/// Lowers a limit to the highest that is supported, with a warning.
fn capped(name: &str, value: u64, most: u64, warnings: &mut Vec<String>) -> u64 {
    if value > most {
        warnings.push(format!(
            "--{name}={value} is more than Quorra supports. The limit is capped at {most}, and \
             requests beyond it are rejected."
        ));
    }
    value.min(most)
}

/// `--enable-discovery-service`. It needs the v2 API, because operators manage its tokens as v2 keys.
fn discovery_service(values: &Values<'_>) -> Result<bool, String> {
    let enabled = values.boolean("enable-discovery-service");
    match enabled && !values.boolean("enable-v2") {
        true => {
            Err("--enable-discovery-service needs --enable-v2, because it stores its tokens in \
                     the v2 store"
                .into())
        }
        false => Ok(enabled),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::urls;

    fn read(given: &[(&'static str, &str)]) -> Result<Config, String> {
        let given = given.iter().map(|&(name, value)| (name, value.to_string())).collect();
        Config::read(&given, Source::CommandLine, &mut Vec::new())
    }

    #[test]
    fn the_defaults_are_etcds() {
        let config = read(&[]).expect("the defaults make sense");
        assert_eq!(config.data_dir, PathBuf::from("default.quorra"));
        assert_eq!(urls::join(&config.listen_client_urls), "http://localhost:2379");
        assert_eq!(urls::join(&config.listen_peer_urls), "http://localhost:2380");
        assert_eq!(config.initial_cluster, "default=http://localhost:2380");
        assert_eq!(config.token, "etcd-cluster");
        assert_eq!(config.election_timeout, Duration::from_secs(1));
        assert_eq!(config.quota_bytes, Some(2 << 30));
        assert!(config.cors.is_empty() && config.host_whitelist.is_empty());
    }

    #[test]
    fn an_origin_that_was_allowed_is_told_from_the_default() {
        let cors = |text| read(&[("cors", text)]).expect("good flags").cors;
        assert_eq!(cors("*"), ["*"]);
        assert_eq!(cors("http://a:1, http://b"), ["http://a:1", "http://b"]);
        assert!(cors("").is_empty(), "a file's key without a value is the default");
    }

    #[test]
    fn the_default_cluster_follows_the_name_and_the_peer_urls() {
        let config = read(&[("name", "a")]).expect("good flags");
        assert_eq!(config.initial_cluster, "a=http://localhost:2380");
        assert_eq!(config.data_dir, PathBuf::from("a.quorra"));
        let config = read(&[("initial-advertise-peer-urls", "http://h:2,http://h:1")]);
        let cluster = config.expect("good flags").initial_cluster;
        assert_eq!(cluster, "default=http://h:1,default=http://h:2");
    }

    #[test]
    fn sizes_have_bounds() {
        assert!(read(&[("snapshot-count", "-1")]).is_err());
        assert_eq!(read(&[("quota-backend-bytes", "-1")]).expect("no quota").quota_bytes, None);
        assert_eq!(read(&[("memory-limit", "-1")]).expect("no limit").memory_bytes_max, None);
        assert_eq!(read(&[]).expect("the machine's").memory_bytes_max, Some(0));
    }
}
