//! Connection setup for both APIs: TLS settings and SRV discovery.

use std::path::PathBuf;
use std::time::Duration;

use quorra::transport::client::Client;
pub(crate) use quorra::transport::client::reason::{describe, is_distrust};
use quorra::transport::dns::ServiceRecords;
use quorra::transport::dns::{self, Resolver};
use quorra::transport::tls::{ClientTls, ClientTlsOptions};
use quorra::transport::urls::Url;

use crate::endpoints::Endpoint;
use crate::flags::Flags;

/// An HTTP client with the TLS settings from the flags. `server_name` overrides the host name that server
/// certificates must match.
pub(crate) fn client(
    flags: &Flags<'_>,
    connect_timeout: Duration,
    server_name: Option<String>,
) -> Result<Client, String> {
    let mut client = Client::new(connect_timeout);
    if let Some(tls) = tls(flags, server_name)? {
        client.secure(tls);
    }
    Ok(client)
}

/// The CAs and client certificate, if the flags or the environment configure TLS.
pub(crate) fn tls(
    flags: &Flags<'_>,
    server_name: Option<String>,
) -> Result<Option<ClientTls>, String> {
    let skips = flags.bool_or("insecure-skip-tls-verify", "INSECURE_SKIP_TLS_VERIFY")?;
    if !has_certificates(flags) && skips != Some(true) && server_name.is_none() {
        return Ok(None);
    }
    let tls = ClientTls::new(ClientTlsOptions {
        trusted_ca_file: file(flags, "cacert", "CA_FILE"),
        cert_file: file(flags, "cert", "CERT_FILE"),
        key_file: file(flags, "key", "KEY_FILE"),
        insecure_skip_verify: skips.unwrap_or_default(),
        server_name,
        is_first_hand: true,
        ..ClientTlsOptions::default()
    });
    tls.map(Some)
}

/// The path from a flag, or from its v3 or v2 environment variable.
pub(crate) fn file(flags: &Flags<'_>, flag: &str, variable: &str) -> Option<PathBuf> {
    flags.text_or(flag, &[&flag.to_ascii_uppercase(), variable]).map(PathBuf::from)
}

/// Whether endpoints without a scheme are https.
pub(crate) fn wants_tls(flags: &Flags<'_>) -> Result<bool, String> {
    let insecure = flags.bool_or("insecure-transport", "INSECURE_TRANSPORT")?;
    let skips = flags.bool_or("insecure-skip-tls-verify", "INSECURE_SKIP_TLS_VERIFY")?;
    Ok(has_certificates(flags) || insecure == Some(false) || skips == Some(true))
}

/// Whether flags or environment name any certificate.
fn has_certificates(flags: &Flags<'_>) -> bool {
    let files = [("cacert", "CA_FILE"), ("cert", "CERT_FILE"), ("key", "KEY_FILE")];
    files.iter().any(|(flag, variable)| file(flags, flag, variable).is_some())
}

/// What a domain's SRV records say.
#[derive(Debug, Default)]
pub(crate) struct Discovered {
    /// The usable endpoints. Empty if no domain was given.
    pub(crate) endpoints: Vec<Endpoint>,
    /// The name that server certificates must match: the domain, unless discovery is insecure.
    pub(crate) server_name: Option<String>,
}

/// Looks the endpoints up if flags or environment name a domain. Unless `insecure`, only those
/// behind TLS are taken.
pub(crate) fn discover(flags: &Flags<'_>, insecure: bool) -> Result<Discovered, String> {
    let Some(domain) = flags.text_or("discovery-srv", &["DISCOVERY_SRV"]) else {
        return Ok(Discovered::default());
    };
    let name = flags.text_or("discovery-srv-name", &["DISCOVERY_SRV_NAME"]).unwrap_or_default();
    let records = ServiceRecords { domain: domain.to_string(), name: name.to_string() };
    let found = dns::client_endpoints(&Resolver::system(), &records)?;
    let mut endpoints = Vec::new();
    for url in found.iter().map(Url::to_string) {
        match insecure || url.starts_with("https://") {
            true => endpoints.push(Endpoint::parse(&url, "https")?),
            false => eprintln!("ignoring discovered insecure endpoint {url:?}"),
        }
    }
    Ok(Discovered { endpoints, server_name: (!insecure).then_some(records.domain) })
}
