//! Certificate verification by the rules of Go's `crypto/x509`, which etcd uses.
//!
//! The verifier of rustls follows the rules of the public web. It refuses much of what private CAs
//! issue: version 1 certificates, `anyExtendedKeyUsage`, critical policies, URI name constraints,
//! wildcards such as `*.etcd`. It also trusts a configured CA that has expired or may not sign.
//! So the rules are here, while x509-parser reads the certificates and AWS-LC checks the signatures.
//!
//! The aim is to accept no chain that Go refuses. Some that Go accepts are refused: RSA keys below 2048
//! or above 8192 bits, P-224 keys, some malformed DER (module `syntax`), and chains that take too much
//! work. `conformance/certificates` and `conformance/certificate_variations` compare the results with
//! those of a real etcd.

mod algorithms;
mod certificate;
mod chain;
mod constraints;
mod der;
mod names;
mod policies;
mod syntax;

use std::fmt;
use std::sync::Arc;

use rustls::{CertificateError, Error, OtherError};

pub(crate) use algorithms::KeyKind;
pub(super) use certificate::Certificate;
pub(super) use chain::{Purpose, verify};
pub(super) use syntax::serial;

/// The reason for a refusal that rustls has no variant for.
#[derive(Debug)]
struct Refusal(String);

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Refusal {}

/// An error that ends the handshake and appears in the log with this text.
pub(super) fn refusal(reason: String) -> Error {
    CertificateError::Other(OtherError(Arc::new(Refusal(reason)))).into()
}
