//! From flags to a running member, and to the process's exit code.
//!
//! Flags are validated before member data is written, so a failed start leaves no partly created member.

mod context;
mod conversion;
mod dev;
mod etcd_probes;
mod former_peers;
mod notices;
mod operations;
mod options;
mod protections;
pub mod proxy;
mod recovery;
mod starter;

use std::process::ExitCode;
use std::time::Duration;

use quorra_core::peer_key::PeerKey;
use quorra_net::host::{self, Host, PEER_CONNECTIONS_RESERVED};
use quorra_net::procedures::start::{Started, records};
use quorra_net::trace::Tracer;

pub(crate) use self::context::{Context, StartError};
use self::operations::Operations;
use self::recovery::Loading;
use self::starter::{NoMember, Starter};
use crate::bootstrap;
use crate::flags::{self, Asked, Config, ProxyMode, peer_secret};
use crate::jobs::tokens::{AuthToken, Tokens};
use crate::jobs::workers::Workers;
use crate::reactor::network::MemberTls;
use crate::reactor::{Ended, Listening, Network, Reactor};
use crate::storage::data_dir::{DataDir, DataDirError, Purpose};
use crate::storage::disk::{Disk, Syncing};
use crate::storage::set_aside_watch;
use crate::system::clock::Clock;
use crate::system::descriptors;
use crate::system::entropy::Entropy;
use crate::system::memory::Memory;
use crate::system::signals::Early;
use crate::telemetry::logging::{self, AuditWriter};
use crate::telemetry::otlp::Exporter;
use crate::transport::tls::watch_expiry;

/// Added to the election timeout to give the dial timeout per peer address, as in etcd.
const DIAL_TIME: Duration = Duration::from_secs(1);

/// Does what the command line asks for.
pub fn main() -> ExitCode {
    if std::env::args_os().nth(1).is_some_and(|word| word == "dev") {
        return dev::main(&Vec::from_iter(std::env::args_os().skip(2)));
    }
    let asked = flags::arguments(std::env::args_os()).and_then(|arguments| {
        let own = arguments.iter().skip(1).cloned().collect();
        let asked = flags::read(own, flags::environment(std::env::vars_os())?)?;
        Ok((asked, crate::util::redaction::command_line(&arguments)))
    });
    match asked {
        Ok((Asked::Member(config, warnings), arguments)) => member(&config, &warnings, arguments),
        Ok((Asked::Text(text), _)) => {
            print!("{text}");
            ExitCode::SUCCESS
        }
        Err(usage) => {
            eprint!("{}", crate::util::redaction::usage(&usage.message));
            ExitCode::from(usage.code)
        }
    }
}

/// Runs a member or a proxy until it stops.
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
        && let Err(warning) = crate::util::program::link_default_data_dir(&config.name)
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

/// Whether to start as a proxy. The role of an existing data directory overrides the flags.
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
    let entropy = Entropy::open()?;
    let mut data_dir = DataDir::lock(&config.data_dir, config.wal_dir.as_deref())?;
    notices::warn_of_environment(config, &data_dir);
    let tls = MemberTls::read(config, data_dir.root())?;
    let tokens = match &config.auth_token {
        AuthToken::Simple => None,
        AuthToken::Signed(settings) => Some(Tokens::new(settings.clone())?),
    };
    let (operations, clock) = (Operations::read(config)?, Clock::start());
    let loading = Loading::begin(config.memory_bytes_max, context.may_exit())?;
    let mut starter = Starter::new(config, &tls, &operations, loading, clock);
    // A member cannot register twice with a discovery service, and converting the data directory cannot be
    // undone. So open the listeners, which may fail, before either step.
    let discovers = config.discovery.is_some() || config.v3_discovery.is_some();
    if discovers && config.histories.join.is_none() || conversion::is_needed(&data_dir) {
        starter.listen()?;
    }
    conversion::convert(&mut data_dir, config, &tls, starter.listeners())?;
    let audit = config.audit.as_ref().map(AuditWriter::start).transpose()?;
    let (mut started, data_dir, listeners) = match starter.run(data_dir) {
        Ok(member) => member,
        Err(NoMember::Proxy(peers)) => return context.proxy(config, Some(peers)),
        Err(NoMember::Failed(error)) => return Err(error),
    };
    operations.enable(&mut started.replica)?;
    notices::log_recovery(config, &started, &data_dir);
    let was_removed = started.is_removed;
    let promotion = started.promotion.take().map(|it| bootstrap::promotion(config, &tls, it));
    let promotion = promotion.transpose()?;
    let options =
        options::host_options(config, started.incarnation, descriptor_limit, command_line);
    let host = host(config, options, started, peer_key, audit.as_ref(), &data_dir, clock)?;

    let waiter = context.waiter()?;
    let disk = Disk::start_locked(
        data_dir.paths(),
        data_dir.lock_check()?,
        syncing(config),
        waiter.wake(),
    )?;
    let network = network(config, listeners, &tls, descriptor_limit);
    let mut workers = Workers::start(entropy, config.bcrypt_cost, tokens, waiter.wake())?;
    operations.start(&mut workers, data_dir.paths())?;
    let exporter = config.tracing.clone().map(Exporter::start).transpose()?;
    let expiry = watch_expiry(tls.sides)?;
    promotion.map(|start| start()).transpose()?;
    let set_aside = set_aside_watch::watch(data_dir.paths(), waiter.wake())?;
    let ended = Reactor::new(waiter, clock, host, Some(disk), Some(workers), network)?
        .within(Memory::limited(config.memory_bytes_max))
        .with_exporter(exporter)
        .with_expiry(expiry)
        .with_set_aside(set_aside)
        .run()?;
    if ended == Ended::Removed {
        if let Err(error) = records::store_removal(&mut data_dir.record_files()) {
            log::warn!("cannot record this member's removal in the data directory: {error}");
        }
        if !was_removed {
            notices::report_removal(&data_dir);
        }
    }
    Ok(ended)
}

fn host(
    config: &Config,
    options: host::Options,
    started: Started,
    peer_key: Option<PeerKey>,
    audit: Option<&AuditWriter>,
    data_dir: &DataDir,
    clock: Clock,
) -> Result<Host, StartError> {
    // Span IDs are public, so they use a separate seed that cannot reveal the replica's.
    let seed = Entropy::open()?.seed()?;
    let tracer = config.tracing.as_ref().map(|tracing| Tracer::new(tracing.sampling_rate, seed));
    let mut host = Host::new(options, *started.replica, clock.now())
        .with_tracer(tracer)
        .with_http_api(config.http_api())
        .with_slow_log(config.slow_thresholds)
        .with_commit(crate::COMMIT)
        .with_settings(config.given.clone())
        .with_protections(protections::watch(config).map_err(|error| error.to_string())?)
        .with_implicit_v2(!config.v2_is_explicit)
        .with_unused_directory(notices::unused_etcd_directory(config));
    if let Some((settings, writer)) = config.audit.as_ref().zip(audit) {
        host = host.with_audit(settings.level, writer.queue());
    }
    if let Some(key) = peer_key {
        host = host.with_peer_key(key);
    }
    Ok(host.with_arbitration(
        started.arbitration,
        Box::new(data_dir.history_writer()?),
        clock.now(),
    ))
}

fn syncing(config: &Config) -> Syncing {
    if !config.unsynced {
        return Syncing::Always;
    }
    log::warn!("--unsafe-no-fsync is set, so a power failure can lose acknowledged writes");
    Syncing::Never
}

fn network(
    config: &Config,
    listeners: Vec<Listening>,
    tls: &MemberTls,
    descriptor_limit: u64,
) -> Network {
    Network {
        listeners,
        handshakes_max: descriptors::handshakes_max(descriptor_limit),
        connections_max: options::connections_max(config, descriptor_limit)
            + PEER_CONNECTIONS_RESERVED,
        dial_timeout: config.election_timeout + DIAL_TIME,
        dial_source: config.local_address,
        dial_tls: tls.dialing.clone(),
    }
}
