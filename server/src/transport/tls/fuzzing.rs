//! The entry points of the fuzz targets `certificates` and `server_name`.

use super::x509::{self, Certificate, Purpose};
use super::{HelloRecords, REASON_BYTES_MAX, reason, server_name};

/// Whether a client's chain is accepted at `now`, in seconds since 1970. The last certificate is
/// the trusted one.
///
/// # Panics
/// If two readers of a certificate disagree, or the reason for a refusal is too long.
#[must_use]
pub fn accepts_chain(chain: &[Vec<u8>], now: i64) -> bool {
    let parse = |der: &Vec<u8>| {
        let serial = x509::serial(der);
        let certificate = Certificate::parse(&der.as_slice().into()).map_err(x509::refusal)?;
        assert_eq!(serial, Some(&certificate.serial[..]), "a CRL matches open connections too");
        assert!(quorra_net::tls::identity(&certificate.der).is_some(), "its user is known");
        assert!(!certificate.is_valid_for(""), "no name matches an empty host");
        Ok(certificate)
    };
    let verified = chain.iter().map(parse).collect::<Result<Vec<_>, _>>().and_then(|chain| {
        let [leaf, intermediates @ .., root] = &chain[..] else {
            return Err(rustls::Error::NoCertificatesPresented);
        };
        x509::verify(leaf, intermediates, std::slice::from_ref(root), Purpose::Client, now)
    });
    verified.inspect_err(|error| assert!(reason(error).len() <= REASON_BYTES_MAX)).is_ok()
}

/// The bytes that reach rustls, after an invalid server name is hidden, if a client sends these pieces.
#[must_use]
pub fn passed_records(pieces: &[&[u8]]) -> Vec<u8> {
    let mut records = HelloRecords::default();
    pieces.iter().flat_map(|piece| records.pass(piece)).collect()
}

/// The bytes that the TLS transcript hash receives for these handshake messages: a server name that was
/// hidden from rustls is restored.
#[must_use]
pub fn hashed_messages(messages: &[u8]) -> Vec<u8> {
    server_name::as_sent(messages).into_owned()
}
