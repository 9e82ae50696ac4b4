//! TLS for outgoing connections: the CAs that verify servers, and the client certificate.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use quorra_net::tls::FIRST_HAND;
use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, ClientConnection};

use super::Protocol;
use super::authority::{AllowedNames, Demands, Verifier};
use super::server::own_pair;
use super::settings::Settings;
use crate::util::reloading::Reloading;

/// A client's side of one connection, before its handshake.
pub type ClientSession = ClientConnection;

/// The TLS options of a client. The default trusts the system's CAs and presents no certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientTlsOptions {
    /// The CAs that verify servers (`--cacert`); `None` uses the system's CAs.
    pub trusted_ca_file: Option<PathBuf>,
    /// The client's certificate chain (`--cert`).
    pub cert_file: Option<PathBuf>,
    /// Its key (`--key`).
    pub key_file: Option<PathBuf>,
    /// Servers are not verified at all (`--insecure-skip-tls-verify`).
    pub insecure_skip_verify: bool,
    /// The name that every server must have instead of its URL's host.
    pub server_name: Option<String>,
    /// The certificate revocation list (CRL).
    pub crl_file: Option<PathBuf>,
    /// The server's common name must be one of these. An empty list allows any.
    pub allowed_common_names: Vec<String>,
    /// The server's certificate must also be valid for one of these hosts. An empty list allows any.
    pub allowed_host_names: Vec<String>,
    /// The allowed TLS versions and cipher suites.
    pub protocol: Protocol,
    /// Offers the ALPN protocol `FIRST_HAND`, which declares that the client sends only its own requests. Its
    /// certificate then also authenticates it at the gRPC gateway.
    pub is_first_hand: bool,
}

/// The TLS configuration of outgoing connections. Its files are reloaded when they change.
#[derive(Clone, Debug)]
pub struct ClientTls {
    config: Arc<Reloading<ClientConfig>>,
    server_name: Option<String>,
    /// The CRL that handshakes are checked against.
    pub(crate) crl_file: Option<PathBuf>,
}

impl ClientTls {
    /// Reads all files. The error is a message for the user.
    pub fn new(options: ClientTlsOptions) -> Result<Self, String> {
        if options.cert_file.is_some() != options.key_file.is_some() {
            let name = |file: &Option<PathBuf>| {
                file.as_ref().map(|path| path.display().to_string()).unwrap_or_default()
            };
            let (key, certificate) = (name(&options.key_file), name(&options.cert_file));
            return Err(format!(
                "KeyFile and CertFile must both be present[key: {key}, cert: {certificate}]"
            ));
        }
        let files =
            [&options.trusted_ca_file, &options.cert_file, &options.key_file, &options.crl_file];
        let files = files.into_iter().flatten().cloned().collect();
        let server_name = options.server_name.clone();
        let crl_file = options.crl_file.clone().filter(|_| !options.insecure_skip_verify);
        let config =
            Reloading::new("outgoing connections", files, move || configuration(&options))?;
        Ok(Self { config: Arc::new(config), server_name, crl_file })
    }

    /// The configuration for connections to peers.
    pub fn of_peers(settings: &Settings) -> Result<Self, String> {
        let own = (settings.client_cert_file.clone(), settings.client_key_file.clone());
        let (cert_file, key_file) = match own {
            (None, None) => (settings.cert_file.clone(), settings.key_file.clone()),
            chosen => chosen,
        };
        Self::new(ClientTlsOptions {
            trusted_ca_file: settings.trusted_ca_file.clone(),
            cert_file,
            key_file,
            insecure_skip_verify: settings.self_signed,
            server_name: None,
            crl_file: settings.crl_file.clone(),
            allowed_common_names: settings.allowed_common_names.clone(),
            allowed_host_names: settings.allowed_host_names.clone(),
            protocol: settings.protocol.clone(),
            is_first_hand: false,
        })
    }

    /// Verifies every server against this name instead of its URL's host. etcd requires the domain name in
    /// the certificates of members found by DNS discovery.
    #[must_use]
    pub fn with_server_name(mut self, name: String) -> Self {
        self.server_name = Some(name);
        self
    }

    /// A session with the server of that name or address.
    pub fn begin(&self, host: &str) -> io::Result<ClientSession> {
        ClientConnection::new(self.config.current(), self.name(host)?).map_err(io::Error::other)
    }

    /// The configuration and server name for an HTTP/2 connection to `host`.
    pub fn for_http2(&self, host: &str) -> io::Result<(Arc<ClientConfig>, ServerName<'static>)> {
        let mut config = ClientConfig::clone(&self.config.current());
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok((Arc::new(config), self.name(host)?))
    }

    /// The current configuration. Returns the same `Arc` until the files change.
    pub(crate) fn current(&self) -> Arc<ClientConfig> {
        self.config.current()
    }

    /// The name for which the server's certificate must be valid.
    fn name(&self, host: &str) -> io::Result<ServerName<'static>> {
        let name = self.server_name.as_deref().unwrap_or(host);
        ServerName::try_from(name.to_string()).map_err(|_| {
            let reason = format!("tls: {name:?} is not a valid host name or IP address");
            io::Error::new(io::ErrorKind::InvalidInput, reason)
        })
    }
}

fn configuration(options: &ClientTlsOptions) -> Result<ClientConfig, String> {
    let protocol = &options.protocol;
    let builder = ClientConfig::builder_with_provider(protocol.provider())
        .with_protocol_versions(protocol.versions())
        .map_err(|error| error.to_string())?
        .dangerous();
    let builder = if options.insecure_skip_verify {
        builder.with_custom_certificate_verifier(Arc::new(Verifier::insecure(protocol)))
    } else {
        let demands = Demands {
            trusted_ca_file: options.trusted_ca_file.clone(),
            crl_file: options.crl_file.clone(),
            names: AllowedNames {
                common: options.allowed_common_names.clone(),
                hosts: options.allowed_host_names.clone(),
            },
        };
        builder.with_custom_certificate_verifier(demands.verifier(protocol)?)
    };
    let mut config = match (&options.cert_file, &options.key_file) {
        (Some(certificate), Some(key)) => {
            let own = own_pair(protocol, certificate, key)?;
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own)))
        }
        _ => builder.with_no_client_auth(),
    };
    if options.is_first_hand {
        config.alpn_protocols = vec![FIRST_HAND.to_vec(), b"http/1.1".to_vec()];
    }
    // Disabled because a resumed session would skip the verification of the server's certificate.
    config.resumption = Resumption::disabled();
    Ok(config)
}
