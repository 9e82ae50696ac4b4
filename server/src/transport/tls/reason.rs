//! Formats TLS errors for the log.

use std::io;
use std::time::{Duration, UNIX_EPOCH};

use rustls::pki_types::UnixTime;
use rustls::{AlertDescription, CertificateError, Error};

/// The last date that RFC 3339 can express.
const LAST_SECOND_OF_9999: u64 = 253_402_300_799;
/// The longest reason for a refusal. Reasons quote names that the other side chose.
pub(crate) const REASON_BYTES_MAX: usize = 1 << 10;

/// Shortens `text` to `bytes_max` by replacing its middle with "...". The end is kept because it often tells
/// the operator what to do.
pub(crate) fn shortened(text: &str, bytes_max: usize) -> String {
    if text.len() <= bytes_max {
        return text.to_string();
    }
    let half = (bytes_max - "...".len()) / 2;
    let (head, tail) = (text.floor_char_boundary(half), text.ceil_char_boundary(text.len() - half));
    format!("{}...{}", &text[..head], &text[tail..])
}

/// Describes the error in one line, using Go's wording where operators are likely to search for it.
pub(crate) fn reason(error: &Error) -> String {
    let reason = match error {
        Error::NoCertificatesPresented => "tls: client didn't provide a certificate".into(),
        Error::InvalidCertificate(error) => format!("tls: {}", of_certificate(error)),
        Error::AlertReceived(alert) => format!("remote error: tls: {}", of_alert(*alert)),
        error => format!("tls: {error}"),
    };
    shortened(&reason, REASON_BYTES_MAX)
}

pub(super) fn of_certificate(error: &CertificateError) -> String {
    match error {
        CertificateError::UnknownIssuer => "certificate signed by unknown authority".into(),
        CertificateError::Revoked => "the certificate is revoked".into(),
        CertificateError::BadSignature => {
            "the handshake signature does not match the key of the certificate".into()
        }
        CertificateError::ExpiredContext { time, not_after } => outside(*time, "after", *not_after),
        CertificateError::NotValidYetContext { time, not_before } => {
            outside(*time, "before", *not_before)
        }
        CertificateError::Other(other) => other.0.to_string(),
        error => error.to_string(),
    }
}

fn outside(now: UnixTime, order: &str, limit: UnixTime) -> String {
    let date = |at: UnixTime| {
        let seconds = at.as_secs().min(LAST_SECOND_OF_9999);
        humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(seconds))
    };
    let (now, limit) = (date(now), date(limit));
    format!("certificate has expired or is not yet valid: current time {now} is {order} {limit}")
}

/// Go's name of the alert, and what it means here.
fn of_alert(alert: AlertDescription) -> String {
    let (name, meaning) = match alert {
        AlertDescription::UnknownCA => {
            ("unknown certificate authority", "does not trust the CA of our certificate")
        }
        AlertDescription::CertificateRequired => ("certificate required", "requires a certificate"),
        AlertDescription::CertificateExpired => {
            ("expired certificate", "reports that our certificate has expired")
        }
        AlertDescription::CertificateRevoked => {
            ("revoked certificate", "reports that our certificate is revoked")
        }
        // Go sends "bad certificate" as its general alert for a certificate that it refuses.
        AlertDescription::BadCertificate | AlertDescription::CertificateUnknown => {
            ("bad certificate", "refused our certificate; its log has the reason")
        }
        _ => return format!("received fatal alert: {alert:?}"),
    };
    format!("{name} (the other side {meaning})")
}

/// Rewords an I/O error with `reason` if it wraps a rustls error.
pub(crate) fn readable(error: io::Error) -> io::Error {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>());
    match inner {
        Some(inner) => io::Error::new(error.kind(), reason(inner)),
        None => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reasons_are_found_inside_of_what_carries_them() {
        let inner = Error::AlertReceived(AlertDescription::CertificateRequired);
        let error = io::Error::new(io::ErrorKind::InvalidData, inner);
        assert_eq!(
            readable(error).to_string(),
            "remote error: tls: certificate required (the other side requires a certificate)"
        );
        let plain = io::Error::new(io::ErrorKind::TimedOut, "timed out");
        assert_eq!(readable(plain).to_string(), "timed out");
    }

    #[test]
    fn certificates_are_refused_in_words() {
        let reason = |error| reason(&Error::InvalidCertificate(error));
        assert_eq!(
            reason(CertificateError::UnknownIssuer),
            "tls: certificate signed by unknown authority"
        );
        assert!(reason(CertificateError::Expired).contains("Expired"));
    }
}
