//! TLS for listeners: the server certificate, and the requirements for client certificates.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorra_net::host::{Identity, Listener, Security};
use quorra_net::tls::{FIRST_HAND, Filter, identity};
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ServerConfig, ServerConnection};

use super::authority::{AllowedNames, Demands};
use super::settings::Settings;
use super::x509::Certificate;
use super::{Protocol, files, server_name};
use crate::util::reloading::Reloading;

/// The TLS of a listener.
#[derive(Debug)]
pub struct ServerTls {
    config: Reloading<ServerConfig>,
    /// Whether the identity in a client certificate is passed to the API layer, to authenticate a user.
    names_users: bool,
    /// Whether the source address must match the certificate's DNS names or IP addresses, if it has any.
    checks_address: bool,
    /// The CRL that handshakes are checked against.
    pub(crate) crl_file: Option<PathBuf>,
}

impl ServerTls {
    /// Reads all files. The error is a message for the operator.
    pub fn new(kind: Listener, settings: &Settings) -> Result<Self, String> {
        settings.check()?;
        let (certificate, key) = settings.pair()?;
        let of = settings.clone();
        let make = move || configuration(kind, &of, (&certificate, &key));
        let what = match kind {
            Listener::Client | Listener::Rpc | Listener::Http => "client listeners",
            Listener::Metrics => "metrics listeners",
            Listener::Peer => "peer listeners",
        };
        let files = [
            &settings.cert_file,
            &settings.key_file,
            &settings.trusted_ca_file,
            &settings.crl_file,
        ];
        Ok(Self {
            config: Reloading::new(what, files.into_iter().flatten().cloned().collect(), make)?,
            names_users: settings.client_cert_auth,
            checks_address: settings.checks_address,
            crl_file: settings.crl_file.clone().filter(|_| settings.demands_certificate()),
        })
    }

    /// Starts TLS for a connection that was just accepted. The `Filter` encrypts and decrypts its bytes.
    pub(crate) fn begin(&self) -> Result<Filter, rustls::Error> {
        ServerConnection::new(self.config.current()).map(Filter::new)
    }

    /// The TLS state and client identity to report to the API layer after the handshake.
    pub(crate) fn security(&self, filter: &Filter) -> Security {
        let certificate = filter.certificate().filter(|_| self.names_users);
        Security::Tls(certificate.map(|found| Identity {
            is_first_hand: filter.is_first_hand(),
            ..identity(found).unwrap_or_default()
        }))
    }

    /// The certificate names that the source address must match; `None` if no check is needed.
    pub(crate) fn names_of_origin(&self, filter: &Filter) -> Option<Identity> {
        let names = filter.certificate().filter(|_| self.checks_address).and_then(identity)?;
        let any = !names.dns_names.is_empty() || !names.addresses.is_empty();
        any.then_some(names)
    }
}

fn configuration(
    kind: Listener,
    settings: &Settings,
    (certificate, key): (&PathBuf, &PathBuf),
) -> Result<ServerConfig, String> {
    let protocol = &settings.protocol;
    let builder = ServerConfig::builder_with_provider(server_name::adapt(&protocol.provider()))
        .with_protocol_versions(protocol.versions())
        .map_err(|error| error.to_string())?;
    let builder = if settings.demands_certificate() {
        let demands = Demands {
            trusted_ca_file: settings.trusted_ca_file.clone(),
            crl_file: settings.crl_file.clone(),
            names: AllowedNames {
                common: settings.allowed_common_names.clone(),
                hosts: settings.allowed_host_names.clone(),
            },
        };
        builder.with_client_cert_verifier(demands.verifier(protocol)?)
    } else {
        builder.with_no_client_auth()
    };
    let own = own_pair(protocol, certificate, key)?;
    let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(own)));
    config.alpn_protocols = match kind {
        Listener::Client | Listener::Rpc | Listener::Http => {
            vec![b"h2".to_vec(), FIRST_HAND.to_vec(), b"http/1.1".to_vec()]
        }
        Listener::Peer | Listener::Metrics => vec![b"http/1.1".to_vec()],
    };
    // Disables resumption, because a resumed session would skip the verification of the client's certificate.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

/// Reads a certificate and its key, and checks that they belong together.
pub(super) fn own_pair(
    protocol: &Protocol,
    certificate: &Path,
    key: &Path,
) -> Result<CertifiedKey, String> {
    let (chain, private) = (files::certificates(certificate)?, files::key(key)?);
    let failed =
        |reason: &str| format!("tls: {reason} ({}, {})", certificate.display(), key.display());
    let leaf = Certificate::parse(&chain[0]).map_err(|reason| failed(&reason))?;
    leaf.check_key().map_err(|reason| failed(&reason))?;
    let private = protocol.provider().key_provider.load_private_key(private).map_err(|_| {
        failed("failed to parse private key: it is damaged, or not of the certificate's key type")
    })?;
    match private.public_key().is_some_and(|public| *public == *leaf.public_key) {
        true => Ok(CertifiedKey::new(chain, private)),
        false => Err(failed("private key does not match public key")),
    }
}
