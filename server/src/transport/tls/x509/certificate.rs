//! One parsed certificate, and the checks that need no other certificate.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use quorra_net::tls::{Signature, attribute_text, identity};
use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, UnixTime};
use x509_parser::asn1_rs::{BitString, Sequence, ToDer};
use x509_parser::prelude::{FromDer, ParsedExtension, X509Certificate, X509Extension, X509Version};

use super::algorithms::{KeyKind, SignatureKind};
use super::constraints::Constraints;
use super::names::Name;
use super::policies::Policies;
use super::syntax;
use crate::transport::tls::reason::{of_certificate, shortened};

/// How much of a name appears in a message.
const LABEL_BYTES_MAX: usize = 128;
/// The extensions that Go reads, and so may be critical. Go ignores malformed data in all others.
const UNDERSTOOD: [(&str, &str); 9] = [
    ("2.5.29.15", "key usage"),
    ("2.5.29.17", "subject alternative name"),
    ("2.5.29.19", "basic constraints"),
    ("2.5.29.30", "name constraints"),
    ("2.5.29.32", "certificate policies"),
    ("2.5.29.33", "policy mappings"),
    ("2.5.29.36", "policy constraints"),
    ("2.5.29.37", "extended key usage"),
    ("2.5.29.54", "inhibit anyPolicy"),
];
/// Go also allows this one to be critical, and does nothing with it.
const CRL_DISTRIBUTION_POINTS: &str = "2.5.29.31";
/// The extensions that must not be critical (RFC 5280, 4.2).
const NEVER_CRITICAL: [(&str, &str); 3] = [
    ("2.5.29.14", "subject key identifier"),
    ("2.5.29.35", "authority key identifier"),
    ("1.3.6.1.5.5.7.1.1", "authority information access"),
];

/// A certificate that Go would parse. It is displayed as its quoted name.
#[derive(Debug)]
pub(crate) struct Certificate {
    pub(crate) der: CertificateDer<'static>,
    pub(crate) parts: Signature,
    /// The serial number, as `BigUint::to_bytes_be` writes it.
    pub(crate) serial: Vec<u8>,
    /// The DER of the SubjectPublicKeyInfo.
    pub(crate) public_key: Vec<u8>,
    pub(crate) common_name: String,
    /// For messages: the common name, or the whole subject if there is none.
    label: String,
    /// In seconds since 1970.
    validity: RangeInclusive<i64>,
    key_kind: KeyKind,
    signature_kind: SignatureKind,
    pub(super) extensions: Extensions,
}

#[derive(Debug, Default)]
pub(super) struct Extensions {
    pub(super) is_ca: bool,
    /// How many intermediate CAs may follow below this one.
    pub(super) path_length: Option<u32>,
    pub(super) names: Vec<Name>,
    pub(super) constraints: Constraints,
    pub(super) policies: Policies,
    /// The name or OID of a critical extension that cannot be enforced.
    unhandled: Option<String>,
}

impl fmt::Display for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.label)
    }
}

impl Certificate {
    /// The error is a sentence about the certificate.
    pub(crate) fn parse(der: &CertificateDer<'_>) -> Result<Self, String> {
        let parts = Signature::of(der).filter(|parts| encode(parts).as_deref() == Some(&der[..]));
        let (Ok((_, parsed)), Some(parts)) = (X509Certificate::from_der(der), parts) else {
            return Err("the certificate is not a valid X.509 structure".into());
        };
        let common_name = identity(der).unwrap_or_default().common_name;
        let label = match common_name.is_empty() {
            true => parsed.subject().to_string(),
            false => common_name.clone(),
        };
        let label = shortened(&label, LABEL_BYTES_MAX);
        let refused = |defect: String| format!("the certificate {label:?} {defect}");
        check_fields(&parsed).map_err(|defect| refused(format!("has {defect}; reissue it")))?;
        let validity = parsed.validity();
        let certificate = Self {
            der: der.clone().into_owned(),
            parts,
            serial: parsed.serial.to_bytes_be(),
            public_key: parsed.public_key().raw.to_vec(),
            common_name,
            validity: validity.not_before.timestamp()..=validity.not_after.timestamp(),
            key_kind: KeyKind::of(parsed.public_key())
                .map_err(|key| refused(KeyKind::advice(&key)))?,
            signature_kind: SignatureKind::of(&parsed.signature_algorithm),
            extensions: Extensions::read(parsed.extensions())
                .map_err(|defect| refused(format!("has {defect}; reissue it")))?,
            label: label.clone(),
        };
        syntax::check(der, &parsed)
            .map_err(|part| refused(format!("has a malformed {part}; reissue it")))?;
        Ok(certificate)
    }

    /// Checks that signatures made with this certificate's key can be verified.
    pub(crate) fn check_key(&self) -> Result<(), String> {
        match &self.key_kind {
            KeyKind::Unsupported(key) => {
                Err(format!("the certificate {self} {}", KeyKind::advice(key)))
            }
            _ => Ok(()),
        }
    }

    /// Checks that the issuer's signature uses a supported algorithm.
    pub(crate) fn check_signature_algorithm(&self) -> Result<(), String> {
        match &self.signature_kind {
            SignatureKind::Unsupported(name) => Err(format!(
                "the certificate {self} is signed with {name}, which is insecure or not supported; \
                 reissue it with SHA-256, SHA-384 or SHA-512"
            )),
            _ => Ok(()),
        }
    }

    /// Checks that `now` is within the validity period.
    pub(super) fn check_validity(&self, now: i64) -> Result<(), CertificateError> {
        let unix =
            |at: i64| UnixTime::since_unix_epoch(Duration::from_secs(at.max(0).unsigned_abs()));
        let (time, not_before, not_after) =
            (unix(now), *self.validity.start(), *self.validity.end());
        if now < not_before {
            Err(CertificateError::NotValidYetContext { time, not_before: unix(not_before) })
        } else if now > not_after {
            Err(CertificateError::ExpiredContext { time, not_after: unix(not_after) })
        } else {
            Ok(())
        }
    }

    /// Checks what every certificate of a chain must satisfy, the trusted one included.
    pub(crate) fn check_usable(&self, now: i64) -> Result<(), String> {
        if let Some(extension) = &self.extensions.unhandled {
            return Err(format!(
                "the certificate {self} has an unhandled critical extension ({extension}); \
                 reissue it with the extension not marked critical"
            ));
        }
        self.check_validity(now)
            .map_err(|error| format!("{} (the certificate {self})", of_certificate(&error)))?;
        self.check_key()
    }

    /// Whether the key of `issuer` made this certificate's signature.
    pub(super) fn is_signed_by(&self, issuer: &Self) -> bool {
        let key = (&issuer.key_kind, &issuer.parts.key[..]);
        self.signature_kind.verifies(key, &self.parts.content, &self.parts.signature)
    }

    /// Whether the certificate names this host name or IP address. The common name does not count.
    pub(crate) fn is_valid_for(&self, host: &str) -> bool {
        self.extensions.names.iter().any(|name| name.matches_host(host))
    }

    /// The DNS names and IP addresses, for messages.
    pub(crate) fn hosts(&self) -> Vec<String> {
        let names = self.extensions.names.iter();
        let hosts = names.filter(|name| matches!(name, Name::Dns(_) | Name::Address(_)));
        hosts.map(Name::to_string).collect()
    }
}

/// The only valid encoding of a certificate with these parts. The bytes around the signed content
/// are not signed, and x509-parser tolerates changes to them.
fn encode(parts: &Signature) -> Option<Vec<u8>> {
    let algorithm = Sequence::new(parts.algorithm.as_slice().into()).to_der_vec().ok()?;
    // The signed content must name the same signature algorithm, in the field directly before the issuer.
    let signed = [&algorithm[..], &parts.issuer].concat();
    memchr::memmem::find(&parts.content, &signed)?;
    let signature = BitString::new(0, &parts.signature).to_der_vec().ok()?;
    let content = [&parts.content[..], &algorithm, &signature].concat();
    Sequence::new(content.into()).to_der_vec().ok()
}

/// Finds defects that x509-parser tolerates and Go does not.
fn check_fields(parsed: &X509Certificate<'_>) -> Result<(), &'static str> {
    let mut attributes =
        parsed.subject().iter_attributes().chain(parsed.issuer().iter_attributes());
    if parsed.version().0 > X509Version::V3.0 {
        Err("an unknown version")
    } else if parsed.version() != X509Version::V3 && !parsed.extensions().is_empty() {
        Err("extensions, although it is not of version 3")
    } else if matches!(parsed.raw_serial(), [] | [0, 0..=0x7f, ..]) {
        Err("a malformed serial number")
    } else if matches!(parsed.raw_serial(), [0x80..=0xff, ..]) {
        Err("a negative serial number")
    } else if parsed.signature != parsed.signature_algorithm {
        Err("two different signature algorithms")
    } else if attributes.any(|attribute| attribute_text(attribute.attr_value()).is_none()) {
        Err("a subject or issuer with an unsupported string type or invalid characters")
    } else {
        Ok(())
    }
}

impl Extensions {
    fn read(extensions: &[X509Extension<'_>]) -> Result<Self, String> {
        let mut read = Self::default();
        let mut seen = BTreeSet::new();
        for extension in extensions {
            let oid = extension.oid.to_id_string();
            let name_in = |table: &[(&str, &'static str)]| {
                table.iter().find(|(known, _)| *known == oid).map(|(_, name)| *name)
            };
            if !seen.insert(oid.clone()) {
                return Err(format!("the extension {oid} twice"));
            }
            if let Some(name) = name_in(&NEVER_CRITICAL).filter(|_| extension.critical) {
                return Err(format!("a {name} that is marked critical"));
            }
            let name = name_in(&UNDERSTOOD);
            let is_handled = match name {
                Some(name) => read
                    .add(extension.parsed_extension())
                    .ok_or_else(|| format!("a malformed {name} extension"))?,
                None => oid == CRL_DISTRIBUTION_POINTS,
            };
            if extension.critical && !is_handled {
                read.unhandled = Some(name.map_or(oid, str::to_string));
            }
        }
        Ok(read)
    }

    /// Returns whether the extension can be enforced completely, or none if it is malformed.
    fn add(&mut self, extension: &ParsedExtension<'_>) -> Option<bool> {
        match extension {
            ParsedExtension::ParseError { .. } => return None,
            ParsedExtension::BasicConstraints(basic) => {
                (self.is_ca, self.path_length) = (basic.ca, basic.path_len_constraint);
            }
            ParsedExtension::SubjectAlternativeName(names) => {
                self.names = Name::read_all(&names.general_names)?;
                return Some(!self.names.is_empty());
            }
            ParsedExtension::NameConstraints(constraints) => {
                self.constraints = Constraints::read(constraints)?;
                return Some(!self.constraints.has_unknown_types);
            }
            other => self.policies.add(other)?,
        }
        Some(true)
    }
}
