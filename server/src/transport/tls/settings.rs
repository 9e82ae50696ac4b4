//! The TLS flags for either client or peer connections.

use std::path::{Path, PathBuf};

use super::Protocol;

/// The paths of the TLS files, and the requirements for the other side's certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// This member's certificate chain, in PEM.
    pub cert_file: Option<PathBuf>,
    /// Its key, PEM.
    pub key_file: Option<PathBuf>,
    /// The certificate that outgoing connections present instead of `cert_file`.
    pub client_cert_file: Option<PathBuf>,
    /// Its key.
    pub client_key_file: Option<PathBuf>,
    /// The CAs that verify the other side's certificate; `None` uses the system's CAs.
    pub trusted_ca_file: Option<PathBuf>,
    /// The certificate revocation list (CRL).
    pub crl_file: Option<PathBuf>,
    /// Whether incoming connections must present a certificate, which then identifies the user.
    pub client_cert_auth: bool,
    /// The other side's common name must be one of these. An empty list allows any.
    pub allowed_common_names: Vec<String>,
    /// The other side's certificate must be valid for one of these hosts. An empty list allows any.
    pub allowed_host_names: Vec<String>,
    /// Whether the source address must match the certificate's DNS names or IP addresses, if it has any.
    pub checks_address: bool,
    /// Whether this member's certificate is self-signed. Those of its peers are assumed to be too, so
    /// outgoing connections do not verify them.
    pub self_signed: bool,
    /// The allowed TLS versions and cipher suites.
    pub protocol: Protocol,
}

impl Settings {
    /// Whether there is no certificate.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.cert_file.is_none() && self.key_file.is_none()
    }

    /// Whether incoming connections must present a certificate. As in etcd, a trusted CA file implies this.
    #[must_use]
    pub fn demands_certificate(&self) -> bool {
        self.client_cert_auth || self.trusted_ca_file.is_some()
    }

    /// Refuses invalid combinations of flags, with etcd's error messages.
    pub fn check(&self) -> Result<(), String> {
        if !self.allowed_common_names.is_empty() && !self.allowed_host_names.is_empty() {
            return Err(format!(
                "AllowedCN and AllowedHostname are mutually exclusive (cn={:?}, hostname={:?})",
                self.allowed_common_names.join(","),
                self.allowed_host_names.join(",")
            ));
        }
        if self.client_cert_file.is_some() != self.client_key_file.is_some() {
            return Err(format!(
                "ClientKeyFile and ClientCertFile must both be present or both absent: key: {}, \
                 cert: {}]",
                display(self.client_key_file.as_deref()),
                display(self.client_cert_file.as_deref())
            ));
        }
        Ok(())
    }

    /// The paths of this member's certificate and key. Fails unless both are set.
    pub(super) fn pair(&self) -> Result<(PathBuf, PathBuf), String> {
        match (&self.cert_file, &self.key_file) {
            (Some(certificate), Some(key)) => Ok((certificate.clone(), key.clone())),
            (certificate, key) => Err(format!(
                "KeyFile and CertFile must both be present[key: {}, cert: {}]",
                display(key.as_deref()),
                display(certificate.as_deref())
            )),
        }
    }
}

fn display(path: Option<&Path>) -> String {
    path.map(|path| path.display().to_string()).unwrap_or_default()
}
