//! A private CA, for `quorractl init`, `quorractl cert` and `quorra dev --tls`. Keys are ECDSA P-256.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DistinguishedName,
    DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose,
    PublicKeyData, RevokedCertParams,
};
use time::{Duration, OffsetDateTime};
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate, X509Name};

use super::{CertificateError, files};
use crate::system::entropy::random_hex;

const CA_DAYS: u16 = 3653;
/// A host whose clock is behind must accept a new certificate too.
const BACKDATING: Duration = Duration::hours(1);

/// A certificate and its private key, both in PEM.
#[non_exhaustive]
pub struct Issued {
    /// The certificate.
    pub certificate: String,
    /// The private key.
    pub key: String,
}

/// A CA with its private key.
pub struct Ca {
    issuer: Issuer<'static, KeyPair>,
    /// The common name.
    name: String,
    expires: OffsetDateTime,
}

impl Ca {
    /// Creates a CA that is valid for ten years. Its name ends in a random part, so that the CAs of
    /// two clusters can be told apart.
    pub fn create(name: &str) -> Result<(Self, Issued), String> {
        let name = format!("{name} {}", random_hex(4).map_err(failed)?);
        let mut parameters = parameters(Some(&name), &[], CA_DAYS)?;
        parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = new_key().map_err(failed)?;
        let certificate = parameters.self_signed(&key).map_err(failed)?.pem();
        let issued = Issued { certificate, key: key.serialize_pem() };
        let expires = parameters.not_after;
        Ok((Self { issuer: Issuer::new(parameters, key), name, expires }, issued))
    }

    /// Reads a CA that [`Self::create`] made. Its key is in the `.key` file beside the certificate.
    pub fn read(path: &Path) -> Result<Self, String> {
        let chain = files::certificates(path)?;
        let (certificate, key) = with_key(path, &chain[0])?;
        let name = common_name(certificate.subject());
        let parameters = parameters(name, &[], CA_DAYS)?;
        let rebuilt = parameters.self_signed(&key).map_err(failed)?;
        let (_, rebuilt) = X509Certificate::from_der(rebuilt.der()).map_err(failed)?;
        if !certificate.is_ca() || rebuilt.subject().as_raw() != certificate.subject().as_raw() {
            return Err(format!(
                "{} is not a CA of quorractl init. Issue certificates with the tool that created it",
                path.display()
            ));
        }
        let expires = certificate.validity().not_after.to_datetime();
        Ok(Self {
            issuer: Issuer::new(parameters, key),
            name: name.unwrap_or_default().into(),
            expires,
        })
    }

    /// Issues a certificate for a new key. Without `hosts`, only a client can use it.
    pub fn issue(&self, name: Option<&str>, hosts: &[String], days: u16) -> Result<Issued, String> {
        let key = new_key().map_err(failed)?;
        let certificate = self.sign(parameters(name, hosts, days)?, &key)?;
        Ok(Issued { certificate, key: key.serialize_pem() })
    }

    /// Returns a certificate with the key and names of the one at `path`, which may have expired.
    pub fn renew(&self, path: &Path, days: u16) -> Result<String, String> {
        let chain = files::certificates(path)?;
        let (old, key) = with_key(path, &chain[0])?;
        if common_name(old.issuer()) != Some(&self.name) {
            return Err(format!(
                "{} was not issued by {:?}. Renew it with the CA that issued it",
                path.display(),
                self.name
            ));
        }
        let names = old.subject_alternative_name().map_err(failed)?;
        let hosts = names.iter().flat_map(|it| &it.value.general_names).filter_map(host);
        self.sign(parameters(common_name(old.subject()), &Vec::from_iter(hosts), days)?, &key)
    }

    /// The longest validity that a new certificate can have.
    #[must_use]
    pub fn days_left(&self) -> u16 {
        let left = self.expires - OffsetDateTime::now_utc() - Duration::MINUTE;
        left.whole_days().try_into().unwrap_or(0)
    }

    /// Signs a CRL with these serial numbers, in PEM. It is valid for as long as the CA.
    pub fn crl(&self, serials: &BTreeSet<Vec<u8>>) -> Result<String, CertificateError> {
        let now = OffsetDateTime::now_utc();
        let revoked = serials.iter().map(|serial| RevokedCertParams {
            serial_number: serial.clone().into(),
            revocation_time: now - BACKDATING,
            reason_code: None,
            invalidity_date: None,
        });
        let list = CertificateRevocationListParams {
            this_update: now - BACKDATING,
            next_update: self.expires,
            crl_number: now.unix_timestamp_nanos().to_be_bytes().to_vec().into(),
            issuing_distribution_point: None,
            revoked_certs: revoked.collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let signed = list.signed_by(&self.issuer).and_then(|list| list.pem());
        signed.map_err(|error| CertificateError(format!("cannot sign a CRL: {error}")))
    }

    fn sign(&self, mut parameters: CertificateParams, key: &KeyPair) -> Result<String, String> {
        if parameters.not_after > self.expires {
            return Err(format!(
                "the certificate would outlast its CA, which is valid until {}. Lower --days",
                self.expires.date()
            ));
        }
        parameters.is_ca = IsCa::ExplicitNoCa;
        parameters.use_authority_key_identifier_extension = true;
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if !parameters.subject_alt_names.is_empty() {
            parameters.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        Ok(parameters.signed_by(key, &self.issuer).map_err(failed)?.pem())
    }
}

/// The default of rcgen is P-384, which makes each handshake slower.
pub(super) fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

fn failed(error: impl std::fmt::Display) -> String {
    format!("cannot create a certificate: {error}")
}

fn parameters(
    name: Option<&str>,
    hosts: &[String],
    days: u16,
) -> Result<CertificateParams, String> {
    let mut parameters = CertificateParams::new(hosts).map_err(failed)?;
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::OrganizationName, "Quorra");
    if let Some(name) = name {
        parameters.distinguished_name.push(DnType::CommonName, name);
    }
    // By default the serial number is derived from the key, which a renewal keeps.
    let mut serial = vec![0; 16];
    getrandom::fill(&mut serial).map_err(failed)?;
    parameters.serial_number = Some(serial.into());
    let now = OffsetDateTime::now_utc();
    parameters.not_before = now - BACKDATING;
    parameters.not_after = now + Duration::days(days.into());
    Ok(parameters)
}

fn with_key<'a>(path: &Path, der: &'a [u8]) -> Result<(X509Certificate<'a>, KeyPair), String> {
    let (_, certificate) =
        X509Certificate::from_der(der).map_err(|error| format!("{}: {error}", path.display()))?;
    let key_path = path.with_extension("key");
    match KeyPair::try_from(&files::key(&key_path)?) {
        Ok(key) if key.subject_public_key_info() == certificate.public_key().raw => {
            Ok((certificate, key))
        }
        _ => Err(format!("{} is not the key of {}", key_path.display(), path.display())),
    }
}

fn common_name<'a>(name: &'a X509Name<'_>) -> Option<&'a str> {
    name.iter_common_name().next()?.as_str().ok()
}

fn host(name: &GeneralName<'_>) -> Option<String> {
    match *name {
        GeneralName::DNSName(name) => Some(name.to_owned()),
        GeneralName::IPAddress(&[a, b, c, d]) => Some(IpAddr::from([a, b, c, d]).to_string()),
        GeneralName::IPAddress(bytes) => {
            Some(IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?).to_string())
        }
        _ => None,
    }
}
