//! What `quorractl` needs to know about the certificates and CRLs in files.

use std::collections::BTreeSet;
use std::path::Path;

use time::OffsetDateTime;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::files;

/// A certificate or CRL cannot be read or signed.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct CertificateError(pub(super) String);

/// One certificate.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct CertificateSummary {
    /// Big-endian, without leading zeros.
    pub serial: Vec<u8>,
    /// In DER.
    pub public_key: Vec<u8>,
    /// The issuer's distinguished name.
    pub issuer: String,
    /// When it becomes valid.
    pub begins: OffsetDateTime,
    /// When it expires.
    pub expires: OffsetDateTime,
}

impl CertificateSummary {
    /// The first certificate of a PEM file.
    pub fn read(path: &Path) -> Result<Self, CertificateError> {
        Ok(Self::read_all(path)?.swap_remove(0))
    }

    /// All certificates of a PEM file, which are at least one.
    pub fn read_all(path: &Path) -> Result<Vec<Self>, CertificateError> {
        let summarize = |der: &[u8]| {
            let (_, certificate) = X509Certificate::from_der(der)
                .map_err(|error| CertificateError(format!("{}: {error}", path.display())))?;
            Ok(Self {
                serial: certificate.serial.to_bytes_be(),
                public_key: certificate.public_key().raw.to_vec(),
                issuer: certificate.issuer().to_string(),
                begins: certificate.validity().not_before.to_datetime(),
                expires: certificate.validity().not_after.to_datetime(),
            })
        };
        let chain = files::certificates(path).map_err(CertificateError)?;
        chain.iter().map(|der| summarize(der)).collect()
    }
}

/// The serial numbers in a CRL file, as a member reads them.
pub fn revoked_serials(path: &Path) -> Result<BTreeSet<Vec<u8>>, CertificateError> {
    files::revoked_serials(path).map_err(CertificateError)
}
