//! The messages of etcd's v3 API as protobuf (proto3).
//!
//! Each is declared once, in `messages`. The declaration generates its struct, its protobuf encoding, and the
//! metadata that JSON and quorractl need ([`schema`]). Decoding does not validate a request.
//!
//! A member never builds structs for responses with many keys and values. [`answer`] computes their size and
//! encodes them directly from the store's records, large ones only as the connection drains ([`Pieces`]). A
//! property test checks that these encoders match the declarations byte for byte.

pub mod admin;
mod answer;
mod declare;
pub mod insight;
mod lease;
mod messages;
mod operations;
mod pieces;
pub mod reflection;
pub mod schema;
mod watch;
mod wire;

pub use answer::{Header, RangeEnd, answer, put_range_part};
pub use lease::{Lease, lease, leases};
pub use messages::*;
pub use operations::operations;
pub use pieces::{LAZY_BYTES_MIN, PieceWriter, Pieces, Place, WriteLease, WriteRecord};
pub use schema::Declared;
pub use watch::{WatchAnswer, put_event};
