//! The messages of etcd's v3 API as protobuf (proto3).
//!
//! Each is declared once (folder `messages`). From that come its struct, its bytes, and what JSON
//! and quorractl need to know of it ([`schema`]). Nothing in a request has been checked yet.
//!
//! Answers full of keys and values are never built as structs by a member: [`answer`] writes them
//! from the store's records, sized first, and large ones only as the connection drains
//! ([`Pieces`]). A property test holds those writers to the declarations, byte for byte.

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
