//! Extracts the fields of a certificate that chain verification needs.

use rustls::pki_types::CertificateDer;
use x509_parser::asn1_rs::Any;
use x509_parser::prelude::{FromDer, X509Certificate, X509Version};

use super::identity::parse;

/// The certificate fields that are needed to check signatures, in DER. Algorithm identifiers lack their outer
/// tag and length.
#[derive(Debug)]
pub struct Signature {
    /// The subject's distinguished name.
    pub subject: Vec<u8>,
    /// The issuer's distinguished name.
    pub issuer: Vec<u8>,
    /// The signed bytes (`tbsCertificate`).
    pub content: Vec<u8>,
    /// The signature algorithm.
    pub algorithm: Vec<u8>,
    /// The signature.
    pub signature: Vec<u8>,
    /// The algorithm of the subject's public key.
    pub key_algorithm: Vec<u8>,
    /// The subject's public key.
    pub key: Vec<u8>,
    /// Whether the subject may sign certificates: it is marked as a CA or predates X.509 version 3, and its
    /// key usage does not forbid it.
    pub may_sign: bool,
    /// Whether the certificate has name constraints.
    pub is_limited: bool,
    /// Whether the extended key usage allows server and client authentication, in that order.
    pub purposes: (bool, bool),
}

impl Signature {
    /// Returns `None` if the certificate cannot be parsed.
    #[must_use]
    pub fn of(certificate: &CertificateDer<'_>) -> Option<Self> {
        let parsed = parse(certificate)?;
        let key = parsed.public_key();
        Some(Self {
            subject: parsed.subject().as_raw().to_vec(),
            issuer: parsed.issuer().as_raw().to_vec(),
            content: parsed.tbs_certificate.as_ref().to_vec(),
            algorithm: element(certificate, 1)?.to_vec(),
            signature: parsed.signature_value.data.to_vec(),
            key_algorithm: element(key.raw, 0)?.to_vec(),
            key: key.subject_public_key.data.to_vec(),
            may_sign: may_sign(&parsed),
            is_limited: !matches!(parsed.name_constraints(), Ok(None)),
            purposes: purposes(&parsed),
        })
    }
}

/// The content of an element of a DER sequence.
fn element(sequence: &[u8], position: usize) -> Option<&[u8]> {
    let mut rest = Any::from_der(sequence).ok()?.1.data;
    for _ in 0..position {
        rest = Any::from_der(rest).ok()?.0;
    }
    Some(Any::from_der(rest).ok()?.1.data)
}

fn may_sign(certificate: &X509Certificate<'_>) -> bool {
    let is_ca = match certificate.basic_constraints() {
        Ok(Some(constraints)) => constraints.value.ca,
        Ok(None) => certificate.version() != X509Version::V3,
        Err(_) => false,
    };
    let may_use_key = certificate.key_usage().is_ok_and(|usage| {
        usage.is_none_or(|usage| usage.value.flags == 0 || usage.value.key_cert_sign())
    });
    is_ca && may_use_key
}

fn purposes(certificate: &X509Certificate<'_>) -> (bool, bool) {
    match certificate.extended_key_usage().map(|usage| usage.map(|usage| usage.value)) {
        Ok(None) => (true, true),
        Ok(Some(usage)) => (usage.any || usage.server_auth, usage.any || usage.client_auth),
        Err(_) => (false, false),
    }
}
