//! From flags to a running member, and to the process's exit code.
//!
//! Nothing is written before everything that flags can get wrong was checked: a start that fails
//! leaves no half-made member behind.

mod context;

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use quorra_core::disk::File;
use quorra_core::identity::Incarnation;
use quorra_core::replica::{self, Bootstrap, Recovery, Replica};
use quorra_core::wal::Found;
use quorra_core::{limits, raft};
use quorra_net::arbitration;
use quorra_net::host::{self, Host, Listener, PEER_CONNECTIONS_RESERVED};
use quorra_net::trace::Tracer;

pub(crate) use self::context::{Context, StartError};
use crate::bootstrap::{self, Start};
use crate::clock::Clock;
use crate::conversion;
use crate::data_dir::{DataDir, DataDirError, Purpose, shell_word};
use crate::descriptors;
use crate::disk::{Disk, Syncing};
use crate::entropy::Entropy;
use crate::flags::{self, Asked, Config, ProxyMode};
use crate::logging;
use crate::memory::Memory;
use crate::network::MemberTls;
use crate::operations::Operations;
use crate::otlp::Exporter;
use crate::peer_secret;
use crate::reactor::{Ended, Listening, Network, Reactor};
use crate::recovery::Loading;
use crate::signals::Early;
use crate::tls::watch_expiry;
use crate::tokens::{AuthToken, Tokens};
use crate::urls::Scheme;
use crate::workers::Workers;

/// Beside the election timeout, what connecting to an address of a peer may take (etcd).
const DIAL_TIME: Duration = Duration::from_secs(1);

/// Does what the command line asks for.
#[must_use]
pub fn main() -> ExitCode {
    if std::env::args_os().nth(1).is_some_and(|word| word == "dev") {
        return crate::dev::main(&Vec::from_iter(std::env::args_os().skip(2)));
    }
    let asked = flags::arguments(std::env::args_os()).and_then(|arguments| {
        let own = arguments.iter().skip(1).cloned().collect();
        let asked = flags::read(own, flags::environment(std::env::vars_os())?)?;
        Ok((asked, crate::redaction::command_line(&arguments)))
    });
    match asked {
        Ok((Asked::Member(config, warnings), arguments)) => member(&config, &warnings, arguments),
        Ok((Asked::Text(text), _)) => {
            print!("{text}");
            ExitCode::SUCCESS
        }
        Err(usage) => {
            eprint!("{}", crate::redaction::usage(&usage.message));
            ExitCode::from(usage.code)
        }
    }
}

/// Runs a member, or a proxy, to its end.
fn member(config: &Config, warnings: &[String], command_line: Vec<String>) -> ExitCode {
    if let Err(reason) = logging::start(&config.logging) {
        eprintln!("{reason}");
        return ExitCode::FAILURE;
    }
    for warning in warnings {
        log::warn!("{warning}");
    }
    log::info!(
        name = config.name.as_str(),
        version = env!("CARGO_PKG_VERSION"),
        commit = crate::COMMIT,
        data_dir:% = config.data_dir.display();
        "starting"
    );
    config.log();
    if config.has_default_data_dir
        && let Err(warning) = crate::program::link_default_data_dir(&config.name)
    {
        log::warn!("{warning}");
    }
    let early = Early::new().map_err(|error| format!("a system call failed: {error}"));
    let ended = early.and_then(|early| {
        serve(config, Context::Process(&early), command_line).map_err(|error| error.to_string())
    });
    match ended {
        Ok(Ended::Gracefully | Ended::Removed) => {
            log::info!("stopped");
            ExitCode::SUCCESS
        }
        Ok(Ended::Interrupted) => ExitCode::FAILURE,
        Ok(Ended::Failed(reason)) | Err(reason) => {
            log::error!(target: logging::FATAL, "{reason}");
            ExitCode::FAILURE
        }
    }
}

/// The part of a start that the binary shares with [`crate::embed`]. It returns when the member has ended.
pub(crate) fn serve(
    config: &Config,
    context: Context<'_>,
    command_line: Vec<String>,
) -> Result<Ended, StartError> {
    match is_proxy(config)? {
        true => context.proxy(config, None),
        false => run(config, context, command_line),
    }
}

/// Whether this start is a proxy's: a data directory that was used stays what it is.
fn is_proxy(config: &Config) -> Result<bool, DataDirError> {
    let purpose = Purpose::of(&config.data_dir)?;
    let wanted = config.proxy.mode != ProxyMode::Off;
    match (purpose, wanted) {
        (Purpose::Member, true) => {
            log::warn!(
                "the data directory belongs to a member, so --proxy is ignored. To run a proxy, \
                 use another --data-dir"
            );
        }
        (Purpose::Proxy, false) => {
            log::warn!(
                "the data directory belongs to a proxy, so a proxy is started although --proxy is \
                 off. To run a member, use another --data-dir"
            );
        }
        _ => {}
    }
    Ok(purpose == Purpose::Proxy || (purpose == Purpose::None && wanted))
}

fn run(
    config: &Config,
    context: Context<'_>,
    command_line: Vec<String>,
) -> Result<Ended, StartError> {
    let peer_key = peer_secret::read(config)?;
    let descriptor_limit = context.descriptor_limit();
    if config.memory_bytes_max.is_some() && Memory::limited(config.memory_bytes_max).is_none() {
        log::warn!("--memory-limit has no effect, because memory cannot be measured without /proc");
    }
    let mut entropy = Entropy::open().map_err(|error| error.to_string())?;
    let mut data_dir = DataDir::lock(&config.data_dir, config.wal_dir.as_deref())?;
    // What is made in it only its owner can read, but who may write to it can replace all that.
    if data_dir.root().metadata().is_ok_and(|root| root.mode() & 0o022 != 0) {
        log::warn!(
            "the data directory is writable by other users. Run: chmod 700 {}",
            data_dir.root().display()
        );
    }
    let tls = MemberTls::read(config, data_dir.root())?;
    let tokens = match &config.auth_token {
        AuthToken::Simple => None,
        AuthToken::Signed(settings) => Some(Tokens::new(settings.clone())?),
    };
    let operations = Operations::read(config)?;
    // Nobody can register twice with a discovery service, and a conversion cannot be undone: what
    // may fail here fails before.
    let discovers = config.discovery.is_some() || config.v3_discovery.is_some();
    let listens_early =
        discovers && config.histories.join.is_none() || conversion::is_needed(&data_dir);
    let early = listens_early.then(|| listen(config, &tls)).transpose()?;
    let loading = Loading::begin(config.memory_bytes_max, context.may_exit())?;
    conversion::convert(&mut data_dir, config.force_new_cluster)?;
    let data_dir =
        bootstrap::histories::leave_history(config, &tls, data_dir).map_err(|it| it.to_string())?;
    let found = data_dir.found()?;
    data_dir.check_restore(&found)?;
    loading.expect(&found);
    let audit = config.audit.as_ref().map(logging::AuditWriter::start).transpose()?;
    let first = match first_start(config, &found, data_dir.has_run(), &tls)? {
        Some(Start::Member(first)) => Some(first),
        Some(Start::Proxy(peers)) => {
            drop((early, data_dir, loading));
            return context.proxy(config, Some(peers));
        }
        None => None,
    };
    operations.preflight(first.as_ref())?;
    let mut listeners = early.map_or_else(|| listen(config, &tls), Ok)?;
    log_listeners(config);
    let is_noted = found.iter().any(|found| matches!(found.file, File::Mark | File::Origin));
    if !found.is_empty() && !is_noted {
        // Directories of earlier builds have none.
        log::warn!(
            "the file \"{}\" is missing, so this start cannot detect a truncated WAL",
            File::Mark
        );
    }
    let mut histories = arbitration_settings(config, &data_dir, first.as_ref())?;
    let joins = first.is_some() && config.histories.join.is_some();
    histories.is_forced = config.force_new_cluster
        && !joins
        && (first.is_some()
            || bootstrap::histories::may_force(
                config,
                &tls,
                &data_dir,
                &histories.record,
                &mut listeners,
            )
            .map_err(|error| error.to_string())?);
    let clock = Clock::start();
    let incarnation =
        data_dir.next_incarnation(clock.now().wall).map_err(|error| error.to_string())?;
    let seed = entropy.seed().map_err(|error| error.to_string())?;
    let options = replica_options(config, first.as_ref(), incarnation, seed);
    let recovery = Recovery::start(options, found, first, clock.now())
        .skipping_covered_wal(config.backup.is_none());
    let mut replica =
        loading.recover(forced(histories.is_forced, recovery), &data_dir, &mut listeners)?;
    data_dir.count(incarnation).map_err(|error| error.to_string())?;
    operations.enable(&mut replica)?;
    let status = replica.status();
    log::info!(
        member:% = status.member,
        cluster:% = status.cluster,
        incarnation = incarnation.0,
        applied = status.applied_index.0;
        "recovered"
    );
    warn_of_ignored_correction(config, &replica);
    if histories.is_forced || histories.record.predates_forced_start(&replica) {
        data_dir.set_removed(false)?;
    }
    histories.was_removed = data_dir.is_removed();
    let was_removed = histories.was_removed || replica.membership().removed.contains(&replica.id());
    if was_removed {
        report_removal(&data_dir);
    }
    let may_be_learner = !was_removed && replica.member().is_none_or(|own| own.is_learner);
    let promotion =
        may_be_learner.then(|| bootstrap::promotion(config, &tls, status.cluster, status.member));
    let promotion = promotion.transpose()?.flatten();
    let options = host_options(config, incarnation, descriptor_limit, command_line);
    let connections_max = options.connections_max + PEER_CONNECTIONS_RESERVED;
    // Ids of spans are seen outside: they must not give the replica's seed away.
    let seed = entropy.seed().map_err(|error| error.to_string())?;
    let tracer = config.tracing.as_ref().map(|tracing| Tracer::new(tracing.sampling_rate, seed));
    let host = Host::new(options, replica, clock.now())
        .with_tracer(tracer)
        .with_slow_log(config.slow_thresholds)
        .with_commit(crate::COMMIT)
        .with_settings(config.given.clone())
        .with_protections(crate::protections::watch(config).map_err(|error| error.to_string())?)
        .with_implicit_v2(!config.v2_is_explicit)
        .with_unused_directory(unused_etcd_directory(config));
    let host = match config.audit.as_ref().zip(audit.as_ref()) {
        Some((settings, writer)) => host.with_audit(settings.level, writer.queue()),
        None => host,
    };
    let host = match peer_key {
        Some(key) => host.with_peer_key(key),
        None => host,
    };
    let store = Box::new(data_dir.history_writer(&histories.record)?);
    let host = host.with_arbitration(histories, store, clock.now());
    let system = |error: std::io::Error| format!("a system call failed: {error}");
    let waiter = context.waiter().map_err(system)?;
    let syncing = if config.unsynced { Syncing::Never } else { Syncing::Always };
    if config.unsynced {
        log::warn!("--unsafe-no-fsync is set, so a power failure can lose acknowledged writes");
    }
    let disk = Disk::start_at(data_dir.paths(), syncing, waiter.wake()).map_err(system)?;
    let network = Network {
        listeners,
        handshakes_max: descriptors::handshakes_max(descriptor_limit),
        connections_max,
        dial_timeout: config.election_timeout + DIAL_TIME,
        dial_source: config.local_address,
        dial_tls: tls.dialing,
    };
    let workers = Workers::start(entropy, config.bcrypt_cost, tokens, waiter.wake());
    let mut workers = workers.map_err(system)?;
    operations.start(&mut workers, data_dir.paths())?;
    let exporter = config.tracing.clone().map(Exporter::start).transpose().map_err(system)?;
    let expiry = watch_expiry(tls.sides).map_err(system)?;
    promotion.map(|start| start()).transpose().map_err(system)?;
    let set_aside =
        crate::recovery::watch_set_aside(data_dir.paths(), waiter.wake()).map_err(system)?;
    let ended = Reactor::new(waiter, clock, host, Some(disk), Some(workers), network)
        .map(|reactor| reactor.within(Memory::limited(config.memory_bytes_max)))
        .map(|reactor| reactor.with_exporter(exporter).with_expiry(expiry))
        .map(|reactor| reactor.with_set_aside(set_aside))
        .and_then(Reactor::run)
        .map_err(system)?;
    if ended == Ended::Removed {
        if let Err(error) = data_dir.set_removed(true) {
            log::warn!("cannot record this member's removal in the data directory: {error}");
        }
        if !was_removed {
            report_removal(&data_dir);
        }
    }
    Ok(ended)
}

fn arbitration_settings(
    config: &Config,
    data_dir: &DataDir,
    first: Option<&Bootstrap>,
) -> Result<arbitration::Settings, DataDirError> {
    let mut settings = arbitration::Settings::default();
    settings.record = data_dir.history_record()?;
    settings.has_force_flag = config.force_new_cluster;
    (settings.join, settings.overrule) = (config.histories.join, config.histories.overrule);
    settings.may_be_wiped =
        first.is_some() && (config.rejoin_wiped || config.bootstrap_requires_all_members);
    Ok(settings)
}

fn report_removal(data_dir: &DataDir) {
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

/// Listens at every URL; peers' first, because their port tells most about a second start.
fn listen(config: &Config, tls: &MemberTls) -> Result<Vec<Listening>, String> {
    let mut listeners = tls.listen(config, Listener::Peer)?;
    let kinds = match config.listen_http_urls.is_empty() {
        true => &[Listener::Client][..],
        false => &[Listener::Rpc, Listener::Http],
    };
    for kind in kinds {
        listeners.extend(tls.listen(config, *kind)?);
    }
    listeners.extend(tls.listen(config, Listener::Metrics)?);
    Ok(listeners)
}

/// The messages and the field are etcd's.
fn log_listeners(config: &Config) {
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

/// What this start begins with; none is what the data directory says: once it holds anything, the
/// initial flags are ignored.
fn first_start(
    config: &Config,
    found: &[Found],
    has_run: bool,
    tls: &MemberTls,
) -> Result<Option<Start>, String> {
    if replica::needs_bootstrap(found, has_run, config.force_new_cluster) {
        if let Some(etcds) = unused_etcd_directory(config) {
            log::warn!(
                "{etcds} holds etcd's data, but this member starts without it. To continue with \
                 that data, stop etcd and this member, and restart this member with --data-dir \
                 {etcds}"
            );
        }
        return bootstrap::first_start(config, tls).map(Some);
    }
    log::info!(
        "found existing data in {0}, so the --initial-* flags are ignored. To bootstrap a new \
         member, use another --data-dir. To inspect the data, stop the member and run: quorractl \
         doctor --data-dir {0}",
        config.data_dir.display()
    );
    Ok(None)
}

/// The default data directory is not etcd's. A member that replaces an etcd without `--data-dir` would
/// therefore serve none of its keys.
fn unused_etcd_directory(config: &Config) -> Option<String> {
    let etcds = format!("{}.etcd", config.name);
    let is_default = config.data_dir == Path::new(&format!("{}.quorra", config.name));
    let is_same = crate::program::default_data_dir(&config.name) == etcds;
    (is_default && !is_same && Path::new(&etcds).join("member").is_dir()).then_some(etcds)
}

/// Who corrects a typo in the initial flags and starts again would wait for a leader for ever.
fn warn_of_ignored_correction(config: &Config, replica: &Replica) {
    let (raft, cluster) = (replica.raft(), replica.status().cluster);
    // A leader's entries have later terms than the founders', and a restored state is a base.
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

/// Makes the member the only one of its cluster if it is forced. Otherwise it may repair itself.
fn forced(is_forced: bool, recovery: Recovery) -> Recovery {
    if !is_forced {
        return recovery.repairing();
    }
    log::warn!(
        "--force-new-cluster is set, so all other members are removed from the cluster. Remove \
         this flag before the next start"
    );
    recovery.forcing_new_cluster()
}

pub(crate) fn replica_options(
    config: &Config,
    first: Option<&Bootstrap>,
    incarnation: Incarnation,
    seed: u64,
) -> replica::Options {
    replica::Options {
        raft: raft::Options {
            // Recovery prefers what the log says.
            id: first.map(|first| first.member).unwrap_or_default(),
            election_timeout: config.election_timeout,
            heartbeat_interval: config.heartbeat_interval,
            pre_vote: config.pre_vote,
            check_quorum: true,
            inflight_messages_max: limits::INFLIGHT_MESSAGES_MAX,
            inflight_bytes_max: crate::memory::inflight_bytes(config.memory_bytes_max),
            append_bytes_target: limits::APPEND_BYTES_TARGET,
            tail_bytes_max: crate::memory::log_tail_bytes(config.memory_bytes_max),
            uncommitted_bytes_max: limits::UNCOMMITTED_BYTES_MAX,
        },
        incarnation,
        seed,
        segment_bytes: limits::SEGMENT_BYTES,
        checkpoint_log_bytes: limits::CHECKPOINT_LOG_BYTES_MIN,
        entries_kept: config.snapshot_count,
        checkpoint_chunk_bytes: limits::CHECKPOINT_CHUNK_BYTES,
        snapshot_part_bytes: crate::memory::snapshot_part_bytes(config.memory_bytes_max),
        v2_history_events: limits::V2_HISTORY_EVENTS,
        slice_keys: limits::SLICE_KEYS,
        request_bytes_max: config.request_bytes_max,
        quota_bytes: config.quota_bytes,
        auto_compaction: config.auto_compaction,
        learners: config.learners,
        lease_checkpoint_interval: config.lease_checkpoint_interval,
        strict_reconfig_check: config.strict_reconfig_check,
        token_ttl: match config.auth_token {
            AuthToken::Simple => config.issues_tokens.then_some(config.auth_token_ttl),
            AuthToken::Signed(_) => None,
        },
        version: quorra_net::api::VERSION.to_string(),
    }
}

/// What descriptors are left for connections: handshakes, of clients and of members, have theirs.
fn connections_max(config: &Config, descriptor_limit: u64) -> usize {
    let urls = config.listen_client_urls.iter().chain(&config.listen_http_urls);
    let mut urls = urls.chain(&config.listen_peer_urls);
    let handshakes = match urls.any(|url| url.scheme.is_secure()) {
        true => 2 * descriptors::handshakes_max(descriptor_limit),
        false => 0,
    };
    descriptors::connections_max(descriptor_limit).saturating_sub(handshakes)
}

fn exposed_at(config: &Config) -> Option<String> {
    let urls = config.listen_client_urls.iter().chain(&config.listen_http_urls);
    let is_guarded = config.security.clients.demands_certificate();
    let urls =
        urls.filter(|url| url.scheme == Scheme::Http || url.scheme == Scheme::Https && !is_guarded);
    let mut addresses = urls.filter_map(|url| url.bind_address().ok());
    addresses.find(|address| !address.ip().is_loopback()).map(|address| address.to_string())
}

fn host_options(
    config: &Config,
    incarnation: Incarnation,
    descriptor_limit: u64,
    command_line: Vec<String>,
) -> host::Options {
    host::Options {
        name: config.name.clone(),
        client_urls: crate::urls::strings(&config.advertise_client_urls),
        exposed_at: exposed_at(config),
        v2: config.v2,
        discovery_service: config.discovery_service,
        request_bytes_max: config.request_bytes_max,
        cors: config.cors.clone(),
        host_whitelist: config.host_whitelist.clone(),
        incarnation,
        connections_max: connections_max(config, descriptor_limit),
        command_line,
        file_descriptor_limit: descriptor_limit,
        v3: config.v3,
        sets_local_address: config.local_address.is_some(),
        extensive_metrics: config.extensive_metrics,
        ui: config.ui,
        quota_bytes: config.quota_bytes,
    }
}
