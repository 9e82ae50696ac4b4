//! The trace records for network traffic in a fleet, the simulation of whole servers.

use std::fmt;

use crate::story::{Kind, Story};
use crate::trace;
use crate::wires::WireId;

/// The trace records that only a fleet has. `seat` is a machine's index, and `wire` a connection.
#[derive(Debug, Hash)]
pub(crate) enum Traffic<'a> {
    Accepted { seat: usize, wire: WireId, peer: bool },
    Received { seat: usize, wire: WireId, bytes: &'a [u8] },
    Wrote { seat: usize, wire: WireId, bytes: &'a [u8] },
    Dialed { seat: usize, wire: WireId, to: usize },
    Logged { seat: usize, line: &'a str },
    Calls { client: usize, seat: usize, wire: WireId },
    Leaves { client: usize, how: &'static str },
    Heard { client: usize, index: u64, key: &'a str },
    Wishes { seat: usize, what: &'a str },
}

impl fmt::Display for Traffic<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Accepted { seat, wire, peer } => {
                write!(f, "m{seat} accepts w{wire}{}", if *peer { " of a peer" } else { "" })
            }
            Self::Received { seat, wire, bytes } => {
                write!(f, "m{seat} reads {} bytes from w{wire}", bytes.len())
            }
            Self::Wrote { seat, wire, bytes } => {
                write!(f, "m{seat} writes {} bytes to w{wire}", bytes.len())
            }
            Self::Dialed { seat, wire, to } => write!(f, "m{seat} calls m{to}: w{wire}"),
            Self::Logged { seat, line } => write!(f, "m{seat} logs: {line}"),
            Self::Calls { client, seat, wire } => write!(f, "c{client} calls m{seat}: w{wire}"),
            Self::Leaves { client, how } => write!(f, "c{client} leaves: {how}"),
            Self::Heard { client, index, key } => write!(f, "c{client} hears {index} of {key}"),
            Self::Wishes { seat, what } => write!(f, "the operator asks m{seat}: {what}"),
        }
    }
}

impl trace::Step for Traffic<'_> {
    fn tell(&self, time: u64, story: &mut Story) {
        if let Self::Wishes { seat, .. } = self {
            story.note(time, Kind::Member(*seat), self.to_string());
        }
    }
}
