//! Verification of the other side's certificate in a handshake: its chain, the CRL, the names that
//! flags allow, and the proof that the other side has the key.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use super::x509::{self, Certificate, Purpose, refusal};
use super::{Protocol, files, server_name};

/// The requirements that the other side's certificate must meet.
#[derive(Clone, Debug, Default)]
pub(super) struct Demands {
    pub(super) trusted_ca_file: Option<PathBuf>,
    pub(super) crl_file: Option<PathBuf>,
    pub(super) names: AllowedNames,
}

/// The names that flags allow; empty lists allow all.
#[derive(Clone, Debug, Default)]
pub(super) struct AllowedNames {
    pub(super) common: Vec<String>,
    pub(super) hosts: Vec<String>,
}

/// Verifies the certificates of clients or of servers.
#[derive(Debug)]
pub(super) struct Verifier {
    /// None accepts every certificate whose key the other side has.
    trust: Option<Trust>,
    /// The subjects of the trusted CAs, which help a client to choose its certificate.
    subjects: Vec<DistinguishedName>,
    algorithms: WebPkiSupportedAlgorithms,
}

#[derive(Debug)]
struct Trust {
    cas: Vec<Certificate>,
    revoked_serials: BTreeSet<Vec<u8>>,
    names: AllowedNames,
}

impl Demands {
    /// Reads the CAs and the CRL.
    pub(super) fn verifier(&self, protocol: &Protocol) -> Result<Arc<Verifier>, String> {
        let cas = match &self.trusted_ca_file {
            Some(path) => files::authorities(path)?,
            None => system_authorities()?,
        };
        let revoked = self.crl_file.as_deref().map(files::revoked_serials).transpose()?;
        let subjects = cas.iter().map(|ca| ca.parts.subject.clone().into()).collect();
        let trust =
            Trust { cas, revoked_serials: revoked.unwrap_or_default(), names: self.names.clone() };
        Ok(Arc::new(Verifier { trust: Some(trust), subjects, ..Verifier::insecure(protocol) }))
    }
}

fn system_authorities() -> Result<Vec<Certificate>, String> {
    let found = rustls_native_certs::load_native_certs();
    let cas: Vec<_> = found.certs.iter().filter_map(|der| Certificate::parse(der).ok()).collect();
    let advice = "install the ca-certificates package, or specify a CA file";
    match (cas.is_empty(), found.errors.first()) {
        (false, _) => Ok(cas),
        (true, Some(error)) => Err(format!("cannot read the system's CAs ({error}); {advice}")),
        (true, None) => Err(format!("the system has no trusted CAs; {advice}")),
    }
}

impl Trust {
    fn verify(
        &self,
        leaf: &Certificate,
        intermediates: &[CertificateDer<'_>],
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<(), Error> {
        let intermediates = intermediates.iter().map(parse).collect::<Result<Vec<_>, _>>()?;
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        x509::verify(leaf, &intermediates, &self.cas, purpose, now)?;
        // As in etcd, only serial numbers are compared, and those of all presented certificates.
        if intermediates.iter().chain([leaf]).any(|it| self.revoked_serials.contains(&it.serial)) {
            return Err(CertificateError::Revoked.into());
        }
        self.names.check(leaf).map_err(|reason| {
            refusal(format!("client certificate authentication failed: {reason}"))
        })
    }
}

impl AllowedNames {
    fn check(&self, leaf: &Certificate) -> Result<(), String> {
        if !self.common.is_empty() && !self.common.contains(&leaf.common_name) {
            return Err(format!("the common name {:?} is not allowed", leaf.common_name));
        }
        if !self.hosts.is_empty() && !self.hosts.iter().any(|host| leaf.is_valid_for(host)) {
            return Err(format!("it is not valid for {}", self.hosts.join(" or ")));
        }
        Ok(())
    }
}

fn parse(der: &CertificateDer<'_>) -> Result<Certificate, Error> {
    Certificate::parse(der).map_err(refusal)
}

fn check_host(leaf: &Certificate, host: &str) -> Result<(), Error> {
    if leaf.is_valid_for(host) {
        return Ok(());
    }
    let instead = match leaf.hosts() {
        hosts if hosts.is_empty() => {
            "it has no DNS name or IP address among its subject alternative names, and the common \
             name is not used"
                .to_string()
        }
        hosts => format!("it is valid only for {hosts:?}"),
    };
    Err(refusal(format!("certificate not valid for name {host:?}; {instead}")))
}

impl Verifier {
    /// For `--insecure-skip-tls-verify`, and for peers with self-signed certificates.
    pub(super) fn insecure(protocol: &Protocol) -> Self {
        let algorithms = protocol.provider().signature_verification_algorithms;
        Self { trust: None, subjects: Vec::new(), algorithms }
    }

    /// Verifies a TLS 1.2 handshake signature. rustls's own function would parse the certificate by stricter
    /// rules than Go's.
    fn verify_tls12(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = signer(certificate)?.parts;
        let is_valid = (self.algorithms.mapping.iter())
            .filter(|(scheme, _)| *scheme == signed.scheme)
            .flat_map(|(_, algorithms)| algorithms.iter())
            .filter(|algorithm| algorithm.public_key_alg_id().as_ref() == key.key_algorithm)
            .any(|it| it.verify_signature(&key.key, message, signed.signature()).is_ok());
        match is_valid {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => Err(CertificateError::BadSignature.into()),
        }
    }

    fn verify_tls13(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = signer(certificate)?.public_key.into();
        verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
    }
}

/// Parses a certificate whose key has signed the handshake.
fn signer(der: &CertificateDer<'_>) -> Result<Certificate, Error> {
    let certificate = parse(der)?;
    certificate.check_key().map_err(refusal)?;
    Ok(certificate)
}

impl ClientCertVerifier for Verifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let trust = self.trust.as_ref().ok_or(CertificateError::UnknownIssuer)?;
        trust.verify(&parse(end_entity)?, intermediates, Purpose::Client, now)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_tls12(&server_name::as_sent(message), certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_tls13(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Some(trust) = &self.trust {
            let leaf = parse(end_entity)?;
            trust.verify(&leaf, intermediates, Purpose::Server, now)?;
            check_host(&leaf, &server_name.to_str())?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_tls12(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_tls13(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
