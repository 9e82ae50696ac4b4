//! Unusual settings that etcd starts with: Quorra starts too, and gives them the same meaning.
//! `conformance/settings` compares many more with a real etcd.

use std::time::Duration;

use quorra_core::limits;
use quorra_core::replica::AutoCompaction;

use super::{Asked, Config, ProxyMode, UsageError};
use crate::transport::urls::join;

/// Words of the form `ETCD_NAME=VALUE` are variables, and all others are arguments.
fn read(line: &str) -> Result<Asked, UsageError> {
    let (variables, arguments): (Vec<_>, Vec<_>) =
        line.split_whitespace().partition(|word| word.starts_with("ETCD_"));
    let variables = variables.iter().filter_map(|word| word.split_once('='));
    let variables = variables.map(|(name, value)| (name.to_string(), value.to_string()));
    super::read(arguments.into_iter().map(str::to_string).collect(), variables)
}

fn started(line: &str) -> (Config, String) {
    match read(line) {
        Ok(Asked::Member(config, warnings)) => {
            (Config { given: Vec::new(), file: None, ..*config }, warnings.join("\n"))
        }
        other => panic!("{line}: {other:?}"),
    }
}

fn quiet(line: &str) -> Config {
    let (config, warnings) = started(line);
    assert_eq!(warnings, "", "{line}");
    config
}

fn warned(line: &str, warning: &str) -> Config {
    let (config, warnings) = started(line);
    assert!(warnings.contains(warning), "{line}: {warnings}");
    config
}

#[test]
fn empty_and_zero_values_mean_the_default() {
    for line in [
        "--listen-peer-urls= --version=false",
        "--initial-advertise-peer-urls=",
        "--listen-client-urls= --advertise-client-urls=",
        "--log-format= --log-level= --log-outputs= --log-rotation-config-json=",
        "--metrics= --auto-compaction-mode= --auto-compaction-retention=",
        "--snapshot-count=0 --max-concurrent-streams=0 --watch-progress-notify-interval=0",
    ] {
        assert_eq!(quiet(line), quiet(""), "{line}");
    }
}

#[test]
fn values_out_of_range_fall_back_to_the_default() {
    for flag in [
        "--bcrypt-cost=3",
        "--bcrypt-cost=32",
        "--self-signed-cert-validity=0",
        "--self-signed-cert-validity=99999999",
        "--proxy-refresh-interval=0",
        "--metrics=all",
    ] {
        assert_eq!(warned(flag, flag), quiet(""));
    }
}

#[test]
fn limits_above_what_is_supported_are_capped() {
    let config = warned("--max-request-bytes=104857600", "capped at 67108864");
    assert_eq!(config.request_bytes_max, limits::REQUEST_BYTES_MAX);
    assert_eq!(warned("--max-concurrent-streams=20000", "capped").v3.streams_max, 16_384);
}

#[test]
fn repeated_flags_combine_as_in_etcd() {
    let gates = "--feature-gates=LeaseCheckpoint=true --feature-gates=LeaseCheckpointPersist=true";
    assert!(quiet(gates).lease_checkpoint_interval.is_some());
    let gates = "--feature-gates=LeaseCheckpoint=true --feature-gates=LeaseCheckpoint=false";
    assert!(quiet(gates).lease_checkpoint_interval.is_none());
    let config = quiet("--listen-peer-urls=HTTP://127.0.0.1:1 --listen-peer-urls=");
    assert_eq!(join(&config.listen_peer_urls), "http://127.0.0.1:1");
}

#[test]
fn numbers_are_gos_and_the_memory_limit_takes_a_unit() {
    assert_eq!(quiet("--heartbeat-interval=0x10").heartbeat_interval, Duration::from_millis(16));
    assert_eq!(warned("--snapshot-count=0100", "octal").snapshot_count, 64);
    assert_eq!(quiet("--memory-limit=2GiB").memory_bytes_max, Some(2 << 30));
}

#[test]
fn a_duration_in_revision_mode_counts_nanoseconds() {
    let line = "--auto-compaction-mode=revision --auto-compaction-retention=30m";
    let config = warned(line, "--auto-compaction-mode=periodic");
    assert_eq!(config.auto_compaction, AutoCompaction::Revision(1_800_000_000_000));
}

#[test]
fn history_is_kept_if_the_mode_is_empty_or_the_retention_negative() {
    for line in
        ["--auto-compaction-mode= --auto-compaction-retention=1", "--auto-compaction-retention=-1h"]
    {
        assert_eq!(warned(line, "compaction is disabled").auto_compaction, AutoCompaction::Off);
    }
}

#[test]
fn flags_that_etcd_ignores_take_any_value_or_none() {
    for line in ["--snapshot=backup.db --name=a", "--config --name=a", "--config c --name=a"] {
        assert_eq!(warned(line, "has no effect").name, "a");
    }
}

#[test]
fn invalid_variables_that_etcd_does_not_read_are_ignored() {
    for variable in [
        "ETCD_SNAPSHOT=backup.db",
        "ETCD_DEBUG=yes",
        "ETCD_PROXY=http://proxy:3128",
        "ETCD_PROXY_FAILURE_WAIT=-1",
        "ETCD_DISCOVERY=true",
        "ETCD_UI=true",
        "ETCD_MEMORY_LIMIT=80%",
        "ETCD_EXPERIMENTAL_CORRUPT_CHECK_TIME=5",
    ] {
        let (_, value) = variable.split_once('=').expect("a variable");
        assert_eq!(warned(variable, value), quiet(""));
    }
    assert_eq!(warned("ETCD_PROXY=x --proxy=on", "ETCD_PROXY").proxy.mode, ProxyMode::On);
    assert_eq!(quiet("ETCD_PROXY=readonly").proxy.mode, ProxyMode::ReadOnly);
    assert!(!warned("ETCD_ENABLE_V2=no", "stays disabled").v2);
    for refused in ["ETCD_PRE_VOTE=x", "ETCD_EXPERIMENTAL_PEER_SKIP_CLIENT_SAN_VERIFICATION=x"] {
        assert_eq!(read(refused).expect_err(refused).code, 1);
    }
}

#[test]
fn a_leftover_discovery_variable_yields_to_the_initial_cluster() {
    let config = warned("ETCD_DISCOVERY=http://h/t --initial-cluster=a=http://h:1", "ignored");
    assert_eq!((config.discovery, &*config.initial_cluster), (None, "a=http://h:1"));
}

#[test]
fn the_initial_cluster_follows_the_name() {
    let sample = "--initial-cluster=default=http://localhost:2380";
    assert_eq!(quiet(&format!("{sample} --name=a")).initial_cluster, "a=http://localhost:2380");
    assert_eq!(quiet(&format!("{sample} --discovery-srv=h")).initial_cluster, "");
    let config = warned("--name= --initial-cluster==http://h:1", "--name is empty");
    assert_eq!((&*config.name, &*config.initial_cluster), ("default", "default=http://h:1"));
}

#[test]
fn a_trailing_comma_does_not_open_the_host_whitelist() {
    assert_eq!(quiet("--host-whitelist=a,").host_whitelist, ["a"]);
    assert_eq!(quiet("--cors=HTTP://a:1").cors, ["http://a:1"]);
}

#[test]
fn settings_of_unused_features_do_not_stop_the_start() {
    warned("--peer-cert-allowed-cn=a --peer-cert-allowed-hostname=b", "mutually exclusive");
    let half = "--cert-file=a --client-cert-file=b";
    warned(half, "must both be present");
    assert!(read(&format!("{half} --listen-metrics-urls=https://127.0.0.1:1")).is_err());
    let line = "--enable-distributed-tracing --distributed-tracing-address=collector";
    assert_eq!(warned(line, "tracing is disabled").tracing, None);
}

#[test]
fn v2_is_explicit_only_if_it_was_set() {
    assert!(!quiet("").v2_is_explicit && !quiet("ETCD_ENABLE_V2=").v2_is_explicit);
    for line in ["--enable-v2", "--enable-v2=false", "ETCD_ENABLE_V2=true"] {
        assert!(quiet(line).v2_is_explicit, "{line}");
    }
    let given = super::file::parse(b"enable-v2: true", &mut Vec::new()).expect("it parses");
    let config = Config::read(&given, super::Source::File, &mut Vec::new()).expect("it is valid");
    assert!(config.v2_is_explicit);
}

#[test]
fn only_flags_that_etcd_does_not_have_take_days() {
    for flag in
        ["upgrade-finalize-after", "backup-every", "backup-log-every", "backup-verify-every"]
    {
        let with = |value| Config {
            given: Vec::new(),
            ..quiet(&format!("--backup-to=/b --{flag}={value}"))
        };
        assert_eq!(with("30d"), with("720h"), "{flag}");
    }
    assert!(read("--grpc-keepalive-interval=1d").is_err());
}

#[test]
fn a_switch_or_a_tilde_is_not_silently_taken_for_a_path() {
    for value in ["false", "Off", "no"] {
        assert_eq!(quiet(&format!("--audit-log={value}")).audit, None);
    }
    for value in ["true", "on", "~/audit", "~me/audit"] {
        let audit = warned(&format!("--audit-log={value}"), "Give the full path").audit;
        assert_eq!(
            audit.map(|it| it.output),
            Some(crate::telemetry::logging::Output::File(value.into()))
        );
        assert!(quiet(&format!("--audit-log=./{value}")).audit.is_some());
    }
    warned("--data-dir=~/data", "~ is not expanded");
}
