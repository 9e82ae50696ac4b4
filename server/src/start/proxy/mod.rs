//! The v2 proxy in production: what [`quorra_net::proxy::Proxy`] needs of an operating system.
//!
//! A proxy persists only its cluster's peer URLs, in `<data-dir>/proxy/cluster`. They override the flags,
//! because the membership may have changed since the flags were written.

mod directory;

use quorra_core::time::{Instant, Now};
use quorra_net::host::{Action, ConnectionId, Input, Listener, Machine};
use quorra_net::proxy::{Options, Proxy};

pub use directory::{Directory, DirectoryError};

use crate::flags::{Config, ProxyMode};
use crate::reactor::network::MemberTls;
use crate::reactor::{Ended, Network, Reactor, Waiter};
use crate::system::clock::Clock;
use crate::system::descriptors;
use crate::system::entropy::Entropy;
use crate::system::signals::Early;
use crate::transport::urls;

/// Runs a proxy until it stops. `peer_urls` supplies the initial peers, and is called only if none are saved.
///
/// # Errors
/// If the proxy cannot start.
pub fn run(
    config: &Config,
    signals: &Early,
    peer_urls: impl FnOnce() -> Result<Vec<urls::Url>, String>,
) -> Result<Ended, String> {
    let descriptor_limit = descriptors::raise_limit();
    let mut entropy = Entropy::open().map_err(|error| error.to_string())?;
    let kept = Directory::kept(&config.data_dir).map_err(|error| error.to_string())?;
    let peers = match kept {
        Some(peers) => {
            log::info!(peers:? = peers; "found saved peer URLs in the data directory, so the \
                                         bootstrap flags are ignored");
            peers
        }
        None => urls::strings(&peer_urls()?),
    };
    let tls = MemberTls::of_proxy(config, &config.data_dir)?;
    let listeners = tls.listen(config, Listener::Client)?;
    let directory = Directory::open(&config.data_dir).map_err(|error| error.to_string())?;
    let system = |error: std::io::Error| format!("a system call failed: {error}");
    let options = options(config, descriptor_limit, entropy.seed().map_err(system)?);
    let clock = Clock::start();
    let proxy = Proxy::new(options, peers, clock.now());
    let waiter = Waiter::new().map_err(system)?;
    signals.end();
    let machine = Keeper { proxy, directory };
    let network = Network {
        listeners,
        handshakes_max: descriptors::handshakes_max(descriptor_limit),
        connections_max: descriptors::connections_max(descriptor_limit),
        dial_timeout: config.proxy.dial_timeout,
        dial_source: None,
        dial_tls: tls.dialing,
    };
    Reactor::new(waiter, clock, machine, None, None, network).and_then(Reactor::run).map_err(system)
}

fn options(config: &Config, descriptor_limit: u64, seed: u64) -> Options {
    let flags = &config.proxy;
    Options {
        read_only: flags.mode == ProxyMode::ReadOnly,
        failure_wait: flags.failure_wait,
        refresh_interval: flags.refresh_interval,
        write_timeout: flags.write_timeout,
        read_timeout: flags.read_timeout,
        cors: config.cors.clone(),
        // Each client may need a connection to an endpoint.
        connections_max: descriptors::connections_max(descriptor_limit) / 2,
        seed,
    }
}

/// A proxy that saves changes of the peer URLs for its next start.
struct Keeper {
    proxy: Proxy,
    directory: Directory,
}

impl Machine for Keeper {
    fn input(&mut self, now: Now, input: Input<'_>) {
        self.proxy.input(now, input);
        if let Some(peers) = self.proxy.news()
            && let Err(error) = self.directory.keep(peers)
        {
            log::warn!(
                error:% = error;
                "cannot save the peer URLs of the cluster in the data directory"
            );
        }
    }

    fn next_action(&mut self) -> Option<Action> {
        self.proxy.next_action()
    }

    fn deadline(&self) -> Instant {
        self.proxy.deadline()
    }

    fn output(&mut self, connection: ConnectionId) -> &[u8] {
        self.proxy.output(connection)
    }

    fn written(&mut self, now: Now, connection: ConnectionId, bytes: usize) {
        self.proxy.written(now, connection, bytes);
    }
}
