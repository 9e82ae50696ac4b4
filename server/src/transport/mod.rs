//! How to reach another process: URLs, DNS, TLS, and the HTTP and gRPC clients.

pub mod client;
pub mod dns;
pub mod grpc;
pub mod tls;
pub mod urls;
