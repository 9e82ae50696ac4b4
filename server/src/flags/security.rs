//! The flags for TLS and peer authentication.

use std::path::PathBuf;

use super::values::Values;
use crate::transport::tls::{Protocol, Settings, Version};

/// The maximum validity of a self-signed certificate. X.509 dates end with the year 9999 (RFC 5280, 4.1.2.5).
const YEARS_MAX: u32 = 1_000;

/// The flags of `--help`'s section "Security" that are about connections.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Security {
    /// Between clients and this member.
    pub clients: Settings,
    /// Between members.
    pub peers: Settings,
    /// `--auto-tls`
    pub client_auto_tls: bool,
    /// `--peer-auto-tls`
    pub peer_auto_tls: bool,
    /// `--peer-secret-file`
    pub peer_secret_file: Option<PathBuf>,
    /// `--rejoin-password-file`
    pub rejoin_password_file: Option<PathBuf>,
    /// `--self-signed-cert-validity`, in years.
    pub self_signed_years: u32,
}

impl Security {
    /// Reads the values and checks them against each other. Files are not looked at yet.
    pub(super) fn read(
        values: &Values<'_>,
        uses_client_tls: bool,
        warnings: &mut Vec<String>,
    ) -> Result<Self, String> {
        let suites = values.list("cipher-suites");
        let protocol = Protocol::new(
            Version::parse(&values.text("tls-min-version"))?,
            Version::parse(&values.text("tls-max-version"))?,
            &suites,
        )?;
        warnings.extend(protocol.skipped_suites_warning(&suites));
        let clients = Settings {
            cert_file: file(values, "cert-file"),
            key_file: file(values, "key-file"),
            client_cert_file: file(values, "client-cert-file"),
            client_key_file: file(values, "client-key-file"),
            trusted_ca_file: file(values, "trusted-ca-file"),
            crl_file: file(values, "client-crl-file"),
            client_cert_auth: values.boolean("client-cert-auth"),
            allowed_common_names: values.list("client-cert-allowed-cn"),
            allowed_host_names: values.list("client-cert-allowed-hostname"),
            // etcd does not check a client's source address against its certificate.
            checks_address: false,
            self_signed: false,
            protocol: protocol.clone(),
        };
        let skips_address = values.boolean("peer-skip-client-san-verification")
            || values.boolean("experimental-peer-skip-client-san-verification");
        let peers = Settings {
            cert_file: file(values, "peer-cert-file"),
            key_file: file(values, "peer-key-file"),
            client_cert_file: file(values, "peer-client-cert-file"),
            client_key_file: file(values, "peer-client-key-file"),
            trusted_ca_file: file(values, "peer-trusted-ca-file"),
            crl_file: file(values, "peer-crl-file"),
            client_cert_auth: values.boolean("peer-client-cert-auth"),
            allowed_common_names: values.list("peer-cert-allowed-cn"),
            allowed_host_names: values.list("peer-cert-allowed-hostname"),
            checks_address: !skips_address,
            self_signed: false,
            protocol,
        };
        let uses_peer_tls = !peers.is_empty() || values.boolean("peer-auto-tls");
        for (side, is_used) in [(&clients, uses_client_tls), (&peers, uses_peer_tls)] {
            match side.check() {
                Err(reason) if !is_used => warnings.push(format!(
                    "{reason}. This will stop the member from starting once TLS is configured."
                )),
                checked => checked?,
            }
        }
        Ok(Self {
            clients,
            peers,
            client_auto_tls: values.boolean("auto-tls"),
            peer_auto_tls: values.boolean("peer-auto-tls"),
            rejoin_password_file: file(values, "rejoin-password-file"),
            peer_secret_file: file(values, "peer-secret-file"),
            self_signed_years: values.number_within(
                "self-signed-cert-validity",
                1..=YEARS_MAX,
                warnings,
            ),
        })
    }
}

fn file(values: &Values<'_>, name: &str) -> Option<PathBuf> {
    Some(values.text(name)).filter(|text| !text.is_empty()).map(PathBuf::from)
}
