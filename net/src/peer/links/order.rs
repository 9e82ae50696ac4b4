//! What the links want from their host.

use quorra_core::history::Standing;
use quorra_core::identity::MemberId;
use quorra_core::raft::Position;
use quorra_core::replica::Message;

use crate::machine::{ConnectionId, Level, LogEvent};
use crate::statistics::Vitals;

/// What the links want done.
#[derive(Debug)]
pub enum Order {
    /// Open a connection to this URL.
    Connect(ConnectionId, String),
    /// Close it; unless at once, its output is written first.
    Close {
        /// Which.
        connection: ConnectionId,
        /// Whether what is left of the output is dropped.
        at_once: bool,
    },
    /// A peer is there, in both directions.
    Up {
        /// Who.
        peer: MemberId,
        /// The highest entry that this member ever acknowledged to it.
        acknowledged: Position,
    },
    /// It is gone.
    Down(MemberId),
    /// It sent something that this member cannot read, and the connection was closed.
    Unreadable(MemberId),
    /// At its address runs a member with the same IDs, of a cluster that was bootstrapped separately.
    OtherCluster(MemberId),
    /// It refuses this member because the two have different histories.
    OtherHistory {
        /// Who.
        peer: MemberId,
        /// What this member holds.
        ours: Standing,
        /// What the peer holds.
        theirs: Standing,
    },
    /// It says this.
    Message(MemberId, Message),
    /// It says this of itself.
    Vitals(MemberId, Box<Vitals>),
    /// This member of the cluster says that this one was removed.
    Removed(MemberId),
    /// A member of this cluster has heard a later start of this member.
    Superseded,
    /// A line for the log about somebody who may come as often as he likes; lines about the same
    /// are counted together.
    Complain(&'static str, String),
    /// A line for the log.
    Log(Level, String),
    /// The same with fields.
    Event(LogEvent),
}
