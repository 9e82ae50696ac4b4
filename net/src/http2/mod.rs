//! HTTP/2, the server's side, over plaintext bytes (RFC 9113), as far as gRPC and plain requests
//! need it.
//!
//! [`Connection`] turns input bytes into events, and responses into output bytes. It costs under a
//! microsecond per call: frames are parsed in place, header fields share one buffer, and responses are
//! encoded directly into the output. Nothing is polled: a stream is visited only when input arrives for it,
//! or when it is next in the send queue.
//!
//! The `h2` crate is not used because, polled by hand, it took 4 us of CPU per call, half of the budget for a
//! put. It also hides PINGs, which etcd's keepalive policy has to count. The tests run its client against
//! this server.
//!
//! A client's resource use is limited: header blocks, incomplete bodies, the number of streams, and empty
//! frames per second. Response data stays in its stream until the flow-control windows and the output have
//! room. Priorities are ignored (RFC 9113, 5.3.2), there is no server push, and the HPACK encoder uses no
//! dynamic table.

mod class;
mod connection;
mod echo;
mod frame;
mod head;
pub mod hpack;
mod inbox;
mod incoming;
mod keepalive;
mod reader;
mod sender;
mod stream;
#[cfg(test)]
mod tests;

pub use connection::Connection;

/// The memory overhead of a stream. It is charged while the client's side is open, the request awaits its
/// response, or response data is unsent.
pub(super) const STREAM_BYTES: usize = 1 << 10;

/// What an HTTP/2 client sends first (RFC 9113, 3.4).
pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
