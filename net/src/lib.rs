//! The network layer of a Quorra member: its protocols, both APIs, and [`host::Host`], a whole etcd
//! server without I/O.
//!
//! The one idea: a server is a function from bytes to bytes. A driver tells the host which bytes
//! came in on which connection, what the disk answered and what time it is; the host says which
//! bytes go out, which connections to open and what to write. Two drivers share it: `quorra`
//! (mio, files, threads) and `quorra-sim` (virtual everything).
//!
//! As in the core, no observable behaviour depends on a system clock, socket, file, thread, source
//! of randomness or hash map order.

pub mod api;
pub mod arbitration;
pub mod catalog;
mod clients;
pub mod duration;
pub mod go;
pub mod grpc;
pub mod host;
pub mod http;
pub mod http1;
pub mod http2;
pub mod id_map;
pub mod json;
mod lease_tag;
pub mod machine;
pub mod options;
pub mod peer;
pub mod procedures;
pub mod proto;
pub mod proxy;
pub mod statistics;
pub mod tls;
pub mod trace;
pub mod turn;
pub mod version;
pub mod websocket;
