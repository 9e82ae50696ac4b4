//! How members talk to each other: a handshake, then checksummed frames.
//!
//! The one idea: each member opens its own connections to every other member, three of them, and
//! speaks only on those; on the ones that it accepted it only listens, but for the answer to the
//! handshake. The *control* lane carries votes, heartbeats and acknowledgements, the *entries* lane
//! entries and larger forwarded commands, the *bulk* lane snapshots: on a slow link megabytes of
//! entries may wait, and a heartbeat or a read round behind them would come too late. Words of
//! different lanes may overtake each other, which Raft allows; entries among themselves do not.
//!
//! ```text
//! opens:    magic, version, Hello { cluster, from, to, incarnation, lane, mark }, a proof
//! accepts:                                    Welcome { incarnation, mark }, or Refused { why }
//! opens:    frame, frame, ...  (a ping when there is nothing to say)
//! ```
//!
//! The proofs show that both belong to the cluster: `links/belonging.rs` tells who is heard.
//!
//! The invariant: whatever the other side sends, a length is checked before memory is taken for
//! it, a frame's checksum before it is read, and an entry's checksum before it is believed. A
//! connection that breaks a rule is closed: the sender opens another one.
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
