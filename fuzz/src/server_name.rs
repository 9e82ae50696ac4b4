//! The filter that hides an invalid server name from rustls. It reads a client's first bytes.

use quorra::transport::tls::fuzzing::{hashed_messages, passed_records};

use crate::pieces;

const HEADER_BYTES: usize = 5;
const RECORD_BYTES_MAX: usize = HEADER_BYTES + (1 << 14);

/// Treats the input as TLS records. If the filter changes a record, the handshake's transcript hash must
/// still get the original bytes, because the client has hashed those.
pub fn run(bytes: &[u8]) {
    let passed = passed_records(&[bytes]);
    assert_eq!(passed_records(&pieces::split(bytes)), passed, "any split gives the same bytes");
    assert!(bytes.len() - passed.len() < RECORD_BYTES_MAX, "less than a record is held back");
    let mut start = 0;
    while let Some(&[_, _, _, high, low]) = passed.get(start..start + HEADER_BYTES) {
        let payload = start + HEADER_BYTES;
        let end = passed.len().min(payload + usize::from(u16::from_be_bytes([high, low])));
        assert_eq!(passed[start..payload], bytes[start..payload], "headers are not changed");
        let (sent, seen) = (&bytes[payload..end], &passed[payload..end]);
        assert!(seen == sent || hashed_messages(seen) == sent, "a change is undone");
        start = end;
    }
}
