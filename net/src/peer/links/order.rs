//! The output of `Links` (a member's peer connections) to the host, which runs the member.
//!
//! A *history* is one line of committed log entries, begun by a bootstrap, a restore or
//! `--force-new-cluster`. A member's *standing* tells its peers which history its data belongs to, as far as
//! it knows.

use quorra_core::history::Standing;
use quorra_core::identity::MemberId;
use quorra_core::raft::Position;
use quorra_core::replica::Message;

use crate::machine::{ConnectionId, Level, LogEvent};
use crate::statistics::Vitals;

/// An action for the host to perform, or an event for it to handle.
#[derive(Debug)]
pub enum Order {
    /// Open a connection to this URL.
    Connect(ConnectionId, String),
    /// Close a connection. Its output is flushed first, unless `at_once` is set.
    Close {
        /// The connection to close.
        connection: ConnectionId,
        /// Whether what is left of the output is dropped.
        at_once: bool,
    },
    /// A peer is connected in both directions.
    Up {
        /// The peer's ID.
        peer: MemberId,
        /// The highest entry that this member ever acknowledged to it.
        acknowledged: Position,
    },
    /// The peer is disconnected.
    Down(MemberId),
    /// The peer sent something that this member cannot decode, and the connection was closed.
    Unreadable(MemberId),
    /// The member at the peer's address has the same IDs, but its cluster was bootstrapped separately.
    OtherCluster(MemberId),
    /// The peer refuses this member because the two have different histories.
    OtherHistory {
        /// The peer's ID.
        peer: MemberId,
        /// This member's standing.
        ours: Standing,
        /// The peer's standing.
        theirs: Standing,
    },
    /// A message from the peer.
    Message(MemberId, Message),
    /// The peer's statistics.
    Vitals(MemberId, Box<Vitals>),
    /// The peer reports that the local member was removed from the cluster.
    Removed(MemberId),
    /// A peer has seen a later start of this member, so this process is a duplicate and must stop.
    Superseded,
    /// A log line that a remote party can trigger at will, so it is rate-limited. Lines with the same topic
    /// are counted together.
    Complain(&'static str, String),
    /// A line for the log.
    Log(Level, String),
    /// A log line with structured fields.
    Event(LogEvent),
}
