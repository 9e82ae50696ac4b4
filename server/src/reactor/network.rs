//! Where a member listens and how it dials, as its flags say.
//!
//! All TLS files are read before any listener opens, so an invalid certificate is a startup error.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorra_net::host::Listener;

use crate::flags::Config;
use crate::reactor::{Listening, Secure};
use crate::transport::tls::{ClientTls, ServerTls, Settings, self_signed, warn_about_certificates};
use crate::transport::urls::{Scheme, Url};

/// The subdirectory of the data directory for self-signed certificates, as in etcd.
const FIXTURES: &str = "fixtures";

/// The TLS of a member.
#[derive(Debug)]
pub struct MemberTls {
    clients: Option<Arc<ServerTls>>,
    peers: Option<Arc<ServerTls>>,
    /// TLS for outgoing peer connections. `None` trusts the system's CAs.
    pub dialing: Option<ClientTls>,
    /// The TLS settings for clients and for peers.
    pub(crate) sides: Vec<Settings>,
}

impl MemberTls {
    /// Loads the certificates. Generates self-signed ones under `root` if the flags request them.
    pub fn read(config: &Config, root: &Path) -> Result<Self, String> {
        let security = &config.security;
        let years = security.self_signed_years;
        let own = |settings: &Settings, wanted: bool, name: &str, urls: &[Url]| {
            let directory = root.join(FIXTURES).join(name);
            with_own(settings, wanted, &directory, urls, years)
        };
        let client_urls = &[&config.listen_client_urls[..], &config.listen_http_urls].concat()[..];
        let peer_urls = &config.listen_peer_urls;
        let clients = own(&security.clients, security.client_auto_tls, "client", client_urls)?;
        let peers = own(&security.peers, security.peer_auto_tls, "peer", peer_urls)?;
        check_clients(&clients, client_urls)?;
        let metrics_urls = &config.listen_metrics_urls[..];
        if clients.is_empty() && metrics_urls.iter().any(|url| url.scheme.is_secure()) {
            let text = "client TLS key/cert (--cert-file, --key-file) must be provided for metrics \
                        secure url";
            return Err(text.into());
        }
        check_peers(&peers, peer_urls)?;
        warn_about_certificates(&[&clients, &peers]);
        let server = |kind, settings: &Settings, urls: &[Url]| {
            let wanted = urls.iter().any(|url| url.scheme.is_secure());
            wanted.then(|| ServerTls::new(kind, settings).map(Arc::new)).transpose()
        };
        Ok(Self {
            clients: server(Listener::Client, &clients, &[client_urls, metrics_urls].concat())?,
            peers: server(Listener::Peer, &peers, peer_urls)?,
            dialing: dialing(&peers)?.map(|tls| match &config.service_records {
                // As in etcd, require the DNS discovery domain in peer certificates: a public CA certifies
                // that domain, and not the host name of each member.
                Some(records) if peers.trusted_ca_file.is_none() => {
                    tls.with_server_name(records.domain.clone())
                }
                _ => tls,
            }),
            sides: vec![clients, peers],
        })
    }

    /// Loads a proxy's certificates. As in etcd, a proxy connects to members with the client TLS settings, or
    /// with the peer settings if there are none.
    pub fn of_proxy(config: &Config, root: &Path) -> Result<Self, String> {
        let security = &config.security;
        let urls = &config.listen_client_urls;
        let directory = root.join(FIXTURES).join("client");
        let years = security.self_signed_years;
        let clients =
            with_own(&security.clients, security.client_auto_tls, &directory, urls, years)?;
        check_clients(&clients, urls)?;
        warn_about_certificates(&[&clients, &security.peers]);
        let as_client = match clients.is_empty() {
            true => security.peers.clone(),
            false => Settings { allowed_common_names: Vec::new(), ..clients.clone() },
        };
        let dials = Settings {
            self_signed: security.client_auto_tls || security.peer_auto_tls,
            // The restrictions on client certificates do not apply to the members' certificates.
            allowed_host_names: Vec::new(),
            ..as_client
        };
        let wanted = urls.iter().any(|url| url.scheme.is_secure());
        let server = wanted.then(|| ServerTls::new(Listener::Client, &clients).map(Arc::new));
        Ok(Self {
            clients: server.transpose()?,
            peers: None,
            dialing: dialing(&dials)?,
            sides: vec![clients],
        })
    }

    /// How this member connects to the client port of another one.
    pub(crate) fn as_client(&self) -> Result<Option<ClientTls>, String> {
        // These lists restrict clients, not servers.
        let (allowed_common_names, allowed_host_names) = (Vec::new(), Vec::new());
        dialing(&Settings { allowed_common_names, allowed_host_names, ..self.sides[0].clone() })
    }

    /// Listens at every URL of that kind.
    pub fn listen(&self, config: &Config, kind: Listener) -> Result<Vec<Listening>, String> {
        let (tls, urls, flag) = match kind {
            Listener::Client | Listener::Rpc => {
                (&self.clients, &config.listen_client_urls, "client")
            }
            Listener::Http => (&self.clients, &config.listen_http_urls, "client-http"),
            Listener::Peer => (&self.peers, &config.listen_peer_urls, "peer"),
            Listener::Metrics => (&self.clients, &config.listen_metrics_urls, "metrics"),
        };
        let bind = |place: Place<'_>| {
            let secure = tls.clone().filter(|_| place.secure);
            let secure = secure.map(|tls| Secure { tls, takes_plain: place.plain });
            Listening::bind_with(place.url, kind, secure, config.reuse_port).map_err(|reason| {
                format!(
                    "{reason}. Stop the process that listens there, or change --listen-{flag}-urls"
                )
            })
        };
        places(urls).into_values().map(bind).collect()
    }
}

/// TLS for outgoing connections. `None` if neither a certificate nor a CA is configured.
fn dialing(settings: &Settings) -> Result<Option<ClientTls>, String> {
    let wanted = !settings.is_empty() || settings.trusted_ca_file.is_some() || settings.self_signed;
    wanted.then(|| ClientTls::of_peers(settings)).transpose()
}

/// The protocols served at one address. As in etcd, plaintext and TLS may share an address.
struct Place<'a> {
    url: &'a Url,
    secure: bool,
    plain: bool,
}

/// Groups URLs by address, keeping Unix sockets apart from TCP.
fn places(urls: &[Url]) -> BTreeMap<(bool, &str), Place<'_>> {
    let mut places = BTreeMap::new();
    for url in urls {
        let is_unix = matches!(url.scheme, Scheme::Unix | Scheme::Unixs);
        let place = places.entry((is_unix, url.address.as_str())).or_insert(Place {
            url,
            secure: false,
            plain: false,
        });
        place.secure |= url.scheme.is_secure();
        place.plain |= !url.scheme.is_secure();
    }
    places
}

/// Adds a self-signed certificate to the settings, if `wanted` and no certificate is configured.
fn with_own(
    settings: &Settings,
    wanted: bool,
    directory: &Path,
    urls: &[Url],
    years: u32,
) -> Result<Settings, String> {
    let mut settings = settings.clone();
    if !wanted {
        return Ok(settings);
    }
    if !settings.is_empty() {
        log::warn!("ignoring auto TLS since certificates are given");
        return Ok(settings);
    }
    let tcp = urls.iter().filter(|url| matches!(url.scheme, Scheme::Http | Scheme::Https));
    let hosts: Vec<_> = tcp.map(|url| url.host().to_string()).collect();
    let (certificate, key): (PathBuf, PathBuf) = self_signed(directory, &hosts, years)?;
    settings.cert_file = Some(certificate);
    settings.key_file = Some(key);
    settings.self_signed = true;
    Ok(settings)
}

/// Checks the client URLs against the TLS settings. Errors and warnings use etcd's wording.
fn check_clients(settings: &Settings, urls: &[Url]) -> Result<(), String> {
    for url in urls {
        if !url.scheme.is_secure() && !settings.is_empty() {
            log::warn!(
                "The scheme of client url {url} is HTTP while peer key/cert files are presented. \
                 Ignored key/cert files."
            );
        }
        if !url.scheme.is_secure() && settings.client_cert_auth {
            log::warn!(
                "The scheme of client url {url} is HTTP while client cert auth \
                 (--client-cert-auth) is enabled. Ignored client cert auth for this url."
            );
        }
        if url.scheme.is_secure() && settings.is_empty() {
            return Err(format!(
                "TLS key/cert (--cert-file, --key-file) must be provided for client url {url} \
                 with HTTPS scheme"
            ));
        }
    }
    Ok(())
}

fn check_peers(settings: &Settings, urls: &[Url]) -> Result<(), String> {
    for url in urls {
        if !url.scheme.is_secure() && !settings.is_empty() {
            log::warn!(
                "The scheme of peer url {url} is HTTP while peer key/cert files are presented. \
                 Ignored peer key/cert files."
            );
        }
        if !url.scheme.is_secure() && settings.client_cert_auth {
            log::warn!(
                "The scheme of peer url {url} is HTTP while client cert auth \
                 (--peer-client-cert-auth) is enabled. Ignored client cert auth for this url."
            );
        }
        if url.scheme.is_secure() && settings.is_empty() {
            return Err(format!(
                "cannot listen on TLS for {}: KeyFile and CertFile are not presented",
                url.address
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_text_and_tls_share_an_address() {
        let urls = "https://127.0.0.1:1,http://127.0.0.1:1,unix://127.0.0.1:1,unixs:///a";
        let urls = Url::parse_list(urls).expect("good URLs");
        let found: Vec<_> = places(&urls)
            .into_iter()
            .map(|((is_unix, address), place)| (is_unix, address, place.secure, place.plain))
            .collect();
        assert_eq!(
            found,
            [
                (false, "127.0.0.1:1", true, true),
                (true, "/a", true, false),
                (true, "127.0.0.1:1", false, true),
            ]
        );
    }
}
