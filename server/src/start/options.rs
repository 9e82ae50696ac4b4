//! Derives the options of the host (a member's client and peer protocol logic) from the flags.

use quorra_core::identity::Incarnation;
use quorra_net::host;

use crate::flags::Config;
use crate::system::descriptors;
use crate::transport::urls::Scheme;

/// The connection limit, after reserving file descriptors for client and peer TLS handshakes.
pub(super) fn connections_max(config: &Config, descriptor_limit: u64) -> usize {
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

pub(super) fn host_options(
    config: &Config,
    incarnation: Incarnation,
    descriptor_limit: u64,
    command_line: Vec<String>,
) -> host::Options {
    host::Options {
        name: config.name.clone(),
        client_urls: crate::transport::urls::strings(&config.advertise_client_urls),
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
