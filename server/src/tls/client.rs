//! What dialing does: the authorities that servers are verified by, and the certificate that is
//! shown to those who ask.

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
use crate::reloading::Reloading;

/// A client's side of one connection, before its handshake.
pub type ClientSession = ClientConnection;

/// Whom a client trusts, and what it shows; the default trusts the system's authorities and shows
/// nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientTlsOptions {
    /// The authorities of servers (`--cacert`); none are the system's.
    pub trusted_ca_file: Option<PathBuf>,
    /// The own chain (`--cert`).
    pub cert_file: Option<PathBuf>,
    /// Its key (`--key`).
    pub key_file: Option<PathBuf>,
    /// Servers are not verified at all (`--insecure-skip-tls-verify`).
    pub insecure_skip_verify: bool,
    /// The name that every server must have instead of its URL's host.
    pub server_name: Option<String>,
    /// What the authorities have revoked.
    pub crl_file: Option<PathBuf>,
    /// Common names of which a server must have one; none allows all.
    pub allowed_common_names: Vec<String>,
    /// Names for one of which a server's certificate must be valid as well; none allows all.
    pub allowed_host_names: Vec<String>,
    /// What may be agreed on.
    pub protocol: Protocol,
    /// Whoever dials asks for nobody else, and says so: his certificate counts at the gateway too.
    pub is_first_hand: bool,
}

/// The TLS of whoever dials. Its files are read again when they change.
#[derive(Clone, Debug)]
pub struct ClientTls {
    config: Arc<Reloading<ClientConfig>>,
    server_name: Option<String>,
    /// The CRL that handshakes are checked against.
    pub(crate) crl_file: Option<PathBuf>,
}

impl ClientTls {
    /// Reads all files. The error is the user's to read.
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

    /// How members dial each other.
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

    /// The same, but every server must have this name whatever its URL says (etcd asks for the
    /// domain's name of members that were found by DNS).
    #[must_use]
    pub fn with_server_name(mut self, name: String) -> Self {
        self.server_name = Some(name);
        self
    }

    /// A session with the server of that name or address.
    pub fn begin(&self, host: &str) -> io::Result<ClientSession> {
        ClientConnection::new(self.config.current(), self.name(host)?).map_err(io::Error::other)
    }

    /// What a session needs that is to carry HTTP/2 with the server of that name or address.
    pub fn for_http2(&self, host: &str) -> io::Result<(Arc<ClientConfig>, ServerName<'static>)> {
        let mut config = ClientConfig::clone(&self.config.current());
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok((Arc::new(config), self.name(host)?))
    }

    /// The same allocation until the files change.
    pub(crate) fn current(&self) -> Arc<ClientConfig> {
        self.config.current()
    }

    /// Whom the server's certificate must name.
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
    // A resumed session would not be verified again.
    config.resumption = Resumption::disabled();
    Ok(config)
}
