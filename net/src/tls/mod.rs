//! TLS as a filter between the socket and the [`host`](crate::host), which sees only plaintext.
//!
//! A driver passes the bytes of both directions through a [`Filter`]. The driver configures which
//! certificates are trusted; this module only extracts the [`Identity`] that is given to the host.
//!
//! Invariant: a filter buffers at most one incomplete incoming record, and the output of one `send`. It
//! consumes all ciphertext that it is given. The driver sends plaintext only while no output is pending, so
//! that backpressure from a client that does not read reaches the host.
//!
//! rustls needs randomness for handshakes. That is why TLS is outside the deterministic host, and why the
//! simulator runs without it.

mod identity;
mod signature;

pub use identity::{Expiry, Identity, attribute_text, identity, is_in_force, not_after};
pub use signature::Signature;

use std::io::{self, Read, Write};

use rustls::Connection;
use rustls::pki_types::CertificateDer;

/// The most ciphertext to pass to one call of [`Filter::receive`]. The resulting plaintext, including a
/// previously incomplete record, then fits into one input of the host.
pub const RECEIVED_BYTES_MAX: usize = 32 << 10;
/// The most plaintext that one call of `Filter::send` accepts.
pub const SENT_BYTES_MAX: usize = 64 << 10;
/// Quorra's own ALPN protocol (RFC 7301): HTTP/1.1 from a client that sends only its own requests.
///
/// A proxy presents its certificate on behalf of its clients, and a browser on behalf of other sites. Either
/// could be tricked into sending a header, but not into offering this protocol.
pub const FIRST_HAND: &[u8] = b"quorra-first-hand";

/// One connection's TLS.
#[derive(Debug)]
pub struct Filter {
    connection: Connection,
    /// Whether the other side has sent `close_notify`.
    ended: bool,
    /// Whether this side has queued its `close_notify`.
    closed: bool,
}

impl Filter {
    /// Wraps a client or server connection, before or after its handshake.
    #[must_use]
    pub fn new(connection: impl Into<Connection>) -> Self {
        let mut connection = connection.into();
        connection.set_buffer_limit(Some(SENT_BYTES_MAX));
        Self { connection, ended: false, closed: false }
    }

    /// Whether the handshake is still in progress.
    #[must_use]
    pub fn is_handshaking(&self) -> bool {
        self.connection.is_handshaking()
    }

    /// Whether the other side has sent `close_notify`. An EOF without it means that the stream was truncated.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.ended
    }

    /// The leaf certificate that the other side presented in the handshake.
    #[must_use]
    pub fn certificate(&self) -> Option<&CertificateDer<'static>> {
        self.certificates().first()
    }

    /// All certificates that the other side has presented, its own first.
    #[must_use]
    pub fn certificates(&self) -> &[CertificateDer<'static>] {
        self.connection.peer_certificates().unwrap_or_default()
    }

    /// Whether both sides have agreed on [`FIRST_HAND`].
    #[must_use]
    pub fn is_first_hand(&self) -> bool {
        self.connection.alpn_protocol() == Some(FIRST_HAND)
    }

    /// Decrypts `ciphertext` and appends the result to `plaintext`. After an error the connection is
    /// unusable, but [`Self::write_to`] can still send the alert.
    pub fn receive(
        &mut self,
        mut ciphertext: &[u8],
        plaintext: &mut Vec<u8>,
    ) -> Result<(), rustls::Error> {
        while !ciphertext.is_empty() && !self.ended {
            if self.connection.read_tls(&mut ciphertext).is_err() {
                // Reading a slice cannot fail, so an oversized handshake message has filled rustls's buffer.
                return Err(rustls::Error::General("a handshake message is too large".into()));
            }
            self.take_plaintext(plaintext)?;
        }
        Ok(())
    }

    /// Appends buffered plaintext, such as application data that was read together with the handshake.
    pub fn take_plaintext(&mut self, plaintext: &mut Vec<u8>) -> Result<(), rustls::Error> {
        let state = self.connection.process_new_packets()?;
        self.ended = state.peer_has_closed();
        let start = plaintext.len();
        plaintext.resize(start + state.plaintext_bytes_to_read(), 0);
        self.connection
            .reader()
            .read_exact(&mut plaintext[start..])
            .expect("what has been counted can be read");
        Ok(())
    }

    /// Encrypts as much plaintext as fits into the output buffer, and returns the number of bytes consumed.
    pub fn send(&mut self, plaintext: &[u8]) -> usize {
        self.connection.writer().write(plaintext).expect("a filter's writer only fills memory")
    }

    /// Whether ciphertext waits to be written.
    #[must_use]
    pub fn has_output(&self) -> bool {
        self.connection.wants_write()
    }

    /// Makes one write of pending ciphertext, and returns the number of bytes written.
    pub fn write_to(&mut self, wire: &mut dyn Write) -> io::Result<usize> {
        self.connection.write_tls(wire)
    }

    /// Queues a `close_notify` alert in the output.
    pub fn close(&mut self) {
        self.connection.send_close_notify();
        self.closed = true;
    }

    /// Whether `close` has been called.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.closed
    }
}

#[cfg(test)]
mod tests;
