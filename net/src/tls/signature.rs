//! What stands in a certificate about its signature.

use rustls::pki_types::CertificateDer;
use x509_parser::asn1_rs::Any;
use x509_parser::prelude::{FromDer, X509Certificate, X509Version};

use super::identity::parse;

/// A certificate in the pieces that a signature is checked with; all in DER, algorithms without their
/// outer tag.
#[derive(Debug)]
pub struct Signature {
    /// Whose certificate it is.
    pub subject: Vec<u8>,
    /// Who has signed it.
    pub issuer: Vec<u8>,
    /// What is signed.
    pub content: Vec<u8>,
    /// How.
    pub algorithm: Vec<u8>,
    /// The signature.
    pub signature: Vec<u8>,
    /// What kind of key the subject has.
    pub key_algorithm: Vec<u8>,
    /// The subject's public key.
    pub key: Vec<u8>,
    /// Whether the subject may sign others: it says so, or is too old to say anything.
    pub may_sign: bool,
    /// Whether it may only sign some names.
    pub is_limited: bool,
    /// Whether the subject may be a server, and a client.
    pub purposes: (bool, bool),
}

impl Signature {
    /// The pieces of a certificate; none if it is none.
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
