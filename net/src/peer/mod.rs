//! How members talk to each other: a handshake, then checksummed frames.
//!
//! Each member dials three connections (lanes) to every peer and sends only on those. On an accepted
//! connection it only receives, apart from the handshake response. The *control* lane carries votes,
//! heartbeats and acknowledgements, the *entries* lane entries and larger forwarded commands, and the *bulk*
//! lane snapshots. On a slow link megabytes of entries may be queued, and a heartbeat or `ReadIndex` message
//! behind them would arrive too late. Messages on different lanes may be reordered, which Raft allows.
//! Entries stay in order.
//!
//! ```text
//! opens:    magic, version, Hello { cluster, from, to, incarnation, lane, mark }, a proof
//! accepts:                                    Welcome { incarnation, mark }, or Refused { why }
//! opens:    frame, frame, ...  (a ping when there is nothing to say)
//! ```
//!
//! A proof is a message authentication code that shows cluster membership: see `links/belonging.rs`.
//!
//! An *incarnation* is the number of one start of a member. The *mark* is the highest log entry that the
//! receiver ever acknowledged to the sender.
//!
//! Input is never trusted: a length is checked before memory is allocated, a frame's checksum before it is
//! decoded, and an entry's checksum before it is used. A protocol error closes the connection, and the sender
//! reconnects.
//!
//! Losing a message is allowed (Raft repairs it), changing or repeating one on a connection is not.

mod codes;
mod control;
mod frame;
#[cfg(test)]
mod golden;
mod handshake;
mod links;
mod message;
mod top;

pub use frame::{FRAME_HEADER_BYTES, Frame, Kind, next as next_frame, reseal};
pub use frame::{MAGIC, is_magic_so_far};
pub use handshake::{Hello, Lane, Rejection, Welcome};
pub use links::{Links, Marks, Order};
pub use message::{decode, encode};
pub(crate) use top::TopMessage;
