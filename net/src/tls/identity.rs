//! Reads the names and the validity period of a certificate.

use std::net::IpAddr;

use quorra_core::time::WallTime;
use rustls::pki_types::CertificateDer;
use x509_parser::asn1_rs::{Any, Tag};
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

/// The names in a certificate that a trusted CA has signed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Identity {
    /// The subject's common name; empty if it has none. As in etcd, this is the user of a request that has no
    /// other credentials.
    pub common_name: String,
    /// The subject's alternative names that are DNS names, wildcards among them.
    pub dns_names: Vec<String>,
    /// The subject's alternative names that are addresses.
    pub addresses: Vec<IpAddr>,
    /// Whether the client declared in the handshake that it sends only its own requests. See
    /// [`super::FIRST_HAND`].
    pub is_first_hand: bool,
}

/// The names in a certificate that was verified; none if it cannot be read.
#[must_use]
pub fn identity(certificate: &CertificateDer<'_>) -> Option<Identity> {
    let certificate = parse(certificate)?;
    // As in Go, the last common name is used if the subject has several.
    let common_name = certificate.subject().iter_common_name().last();
    let common_name = common_name.and_then(|name| attribute_text(name.attr_value()));
    let mut identity =
        Identity { common_name: common_name.unwrap_or_default(), ..Identity::default() };
    let alternatives = certificate.subject_alternative_name().ok()?;
    for name in alternatives.iter().flat_map(|names| &names.value.general_names) {
        match name {
            GeneralName::DNSName(name) => identity.dns_names.push((*name).to_string()),
            GeneralName::IPAddress(octets) => identity.addresses.extend(address(octets)),
            _ => {}
        }
    }
    Some(identity)
}

/// Parses a certificate that is followed by nothing else.
pub(super) fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    let (rest, certificate) = X509Certificate::from_der(der).ok()?;
    rest.is_empty().then_some(certificate)
}

/// The text of an attribute of a subject or issuer. None if Go refuses its string type, or if it has
/// characters that the type does not allow.
#[must_use]
pub fn attribute_text(value: &Any<'_>) -> Option<String> {
    let bytes = value.data;
    let utf8 = || String::from_utf8(bytes.to_vec()).ok();
    let only = |allowed: fn(&u8) -> bool| utf8().filter(|_| bytes.iter().all(allowed));
    match value.tag() {
        Tag::Utf8String => utf8(),
        Tag::Ia5String => only(u8::is_ascii),
        Tag::NumericString => only(|byte| byte.is_ascii_digit() || *byte == b' '),
        Tag::PrintableString => {
            only(|byte| byte.is_ascii_alphanumeric() || b" '()+,-./:=?*&".contains(byte))
        }
        // In practice this type holds UTF-8 or Latin-1.
        Tag::T61String => utf8().or_else(|| Some(bytes.iter().copied().map(char::from).collect())),
        Tag::BmpString => {
            let (units, []) = bytes.strip_suffix(&[0, 0]).unwrap_or(bytes).as_chunks() else {
                return None;
            };
            let character = |unit: &[u8; 2]| match u16::from_be_bytes(*unit) {
                0xfdd0..=0xfdef | 0xfffe.. => None,
                unit => char::from_u32(unit.into()),
            };
            units.iter().map(character).collect()
        }
        _ => None,
    }
}

fn address(octets: &[u8]) -> Option<IpAddr> {
    match octets.len() {
        4 => <[u8; 4]>::try_from(octets).ok().map(IpAddr::from),
        16 => <[u8; 16]>::try_from(octets).ok().map(IpAddr::from),
        _ => None,
    }
}

/// Whether `at`, in seconds since 1970, is within the certificate's validity period; false if the certificate
/// cannot be parsed.
#[must_use]
pub fn is_in_force(certificate: &CertificateDer<'_>, at: u64) -> bool {
    parse(certificate).zip(i64::try_from(at).ok()).is_some_and(|(certificate, at)| {
        let validity = certificate.validity();
        (validity.not_before.timestamp()..=validity.not_after.timestamp()).contains(&at)
    })
}

/// When a certificate expires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expiry {
    /// The path of its file.
    pub file: String,
    /// The end of its validity period.
    pub at: WallTime,
}

/// The end of a certificate's validity period, capped at the year 2262; `None` if it cannot be parsed.
#[must_use]
pub fn not_after(certificate: &CertificateDer<'_>) -> Option<WallTime> {
    let seconds = parse(certificate)?.validity().not_after.timestamp();
    Some(WallTime(seconds.max(0).saturating_mul(1_000_000_000)))
}
