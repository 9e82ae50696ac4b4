//! The client side of HTTP/1.1, HTTP/2 and gRPC. It shares no code with the server under test.

pub(crate) mod habits;
mod hpack;
pub(crate) mod http1;
pub(crate) mod http2;
pub(crate) mod protocol;
pub(crate) mod talk;
