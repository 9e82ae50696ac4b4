//! The gRPC status of a call.

use std::borrow::Cow;

use bytes::Bytes;

use super::CONTENT_TYPE;
use crate::http::Response;

/// gRPC's status codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
#[expect(missing_docs, reason = "the names are gRPC's and say all there is to say")]
pub enum Code {
    Ok = 0,
    Canceled = 1,
    Unknown = 2,
    InvalidArgument = 3,
    DeadlineExceeded = 4,
    NotFound = 5,
    AlreadyExists = 6,
    PermissionDenied = 7,
    ResourceExhausted = 8,
    FailedPrecondition = 9,
    Aborted = 10,
    OutOfRange = 11,
    Unimplemented = 12,
    Internal = 13,
    Unavailable = 14,
    DataLoss = 15,
    Unauthenticated = 16,
}

impl Code {
    /// The names of all codes, as grpc-go writes them.
    pub const NAMES: [&'static str; 17] = [
        "OK",
        "Canceled",
        "Unknown",
        "InvalidArgument",
        "DeadlineExceeded",
        "NotFound",
        "AlreadyExists",
        "PermissionDenied",
        "ResourceExhausted",
        "FailedPrecondition",
        "Aborted",
        "OutOfRange",
        "Unimplemented",
        "Internal",
        "Unavailable",
        "DataLoss",
        "Unauthenticated",
    ];

    /// The code as a decimal string.
    #[must_use]
    pub fn digits(self) -> &'static str {
        const DIGITS: [&str; 17] = [
            "0", "1", "2", "3", "4", "5", "6", "7", "8", "9", "10", "11", "12", "13", "14", "15",
            "16",
        ];
        DIGITS[self as usize]
    }

    /// Parses the output of [`Code::digits`]. Anything else becomes `Unknown`.
    pub(crate) fn read(digits: &[u8]) -> Self {
        const ALL: [Code; 17] = [
            Code::Ok,
            Code::Canceled,
            Code::Unknown,
            Code::InvalidArgument,
            Code::DeadlineExceeded,
            Code::NotFound,
            Code::AlreadyExists,
            Code::PermissionDenied,
            Code::ResourceExhausted,
            Code::FailedPrecondition,
            Code::Aborted,
            Code::OutOfRange,
            Code::Unimplemented,
            Code::Internal,
            Code::Unavailable,
            Code::DataLoss,
            Code::Unauthenticated,
        ];
        let known = ALL.into_iter().find(|code| code.digits().as_bytes() == digits);
        known.unwrap_or(Self::Unknown)
    }
}

/// Why a call failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// Never [`Code::Ok`].
    pub code: Code,
    /// The error message. Some clients match its exact text.
    pub message: Cow<'static, str>,
}

impl Status {
    /// A failure.
    #[must_use]
    pub fn new(code: Code, message: impl Into<Cow<'static, str>>) -> Self {
        Self { code, message: message.into() }
    }

    /// Reads the trailers of a call, for a client: the values of `grpc-status` and `grpc-message`.
    ///
    /// # Errors
    /// The call's status, unless it is OK.
    pub fn read(code: &[u8], message: &[u8]) -> Result<(), Self> {
        match Code::read(code) {
            Code::Ok => Ok(()),
            code => Err(Self::new(code, percent_decoded(message))),
        }
    }

    /// The trailers that carry this status.
    #[must_use]
    pub fn trailers(&self) -> Vec<(&'static str, Bytes)> {
        vec![
            ("grpc-status", Bytes::from_static(self.code.digits().as_bytes())),
            ("grpc-message", percent_encoded(&self.message)),
        ]
    }

    /// A trailers-only response with this status.
    #[must_use]
    pub fn response(&self) -> Response {
        let mut response = Response::new(200, Bytes::new())
            .with("content-type", Bytes::from_static(CONTENT_TYPE.as_bytes()));
        response.headers.extend(self.trailers());
        response
    }
}

/// Encodes a `grpc-message`: `%` and all bytes that are not printable ASCII become `%XX`.
fn percent_encoded(message: &str) -> Bytes {
    let plain = |byte: u8| (0x20..0x7f).contains(&byte) && byte != b'%';
    if message.bytes().all(plain) {
        return Bytes::copy_from_slice(message.as_bytes());
    }
    let mut encoded = Vec::with_capacity(message.len() * 3);
    for byte in message.bytes() {
        if plain(byte) {
            encoded.push(byte);
        } else {
            encoded.extend_from_slice(format!("%{byte:02X}").as_bytes());
        }
    }
    encoded.into()
}

/// Decodes a `grpc-message`. A `%` that starts no valid escape is kept.
fn percent_decoded(value: &[u8]) -> String {
    let mut message = Vec::with_capacity(value.len());
    let mut rest = value;
    while let Some((byte, behind)) = rest.split_first() {
        let digit = |at: usize| char::from(*behind.get(at)?).to_digit(16);
        let code = digit(0).zip(digit(1)).filter(|_| *byte == b'%');
        match code.and_then(|(high, low)| u8::try_from(high << 4 | low).ok()) {
            Some(decoded) => {
                message.push(decoded);
                rest = &behind[2..];
            }
            None => {
                message.push(*byte);
                rest = behind;
            }
        }
    }
    String::from_utf8_lossy(&message).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_percent_encoded() {
        let rows = [
            ("etcdserver: no leader", "etcdserver: no leader"),
            ("50%", "50%25"),
            ("a\nb", "a%0Ab"),
            ("\u{e9}", "%C3%A9"),
            ("", ""),
        ];
        for (message, encoded) in rows {
            assert_eq!(percent_encoded(message), encoded.as_bytes());
            assert_eq!(percent_decoded(encoded.as_bytes()), message);
        }
        assert_eq!(percent_decoded(b"50%, %4"), "50%, %4");
    }

    #[test]
    fn trailers_are_read_back() {
        let status = Status::new(Code::Unauthenticated, "etcdserver: invalid auth token");
        let trailers = status.trailers();
        assert_eq!(Status::read(&trailers[0].1, &trailers[1].1), Err(status));
        assert_eq!(Status::read(b"0", b""), Ok(()));
        assert_eq!(Status::read(b"17", b"?"), Err(Status::new(Code::Unknown, "?")));
    }
}
