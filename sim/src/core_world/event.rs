//! The events of the core world, the simulation of bare replicas that exchange messages.

use quorra_core::disk::DiskRead;
use quorra_core::identity::MemberId;
use quorra_core::replica::{JobId, Message, ReadId};

use crate::backup_target::Pending;
use crate::world::Planned;

/// A scheduled event.
#[derive(Debug)]
pub(super) enum Event {
    /// A member runs an event-loop iteration, unless it has restarted. Holds its number and its count of
    /// starts.
    Turn(usize, u64),
    /// A message arrives.
    Deliver { sender: (usize, MemberId), to: usize, incarnation: u64, message: Message },
    /// An event that the `world` module handles.
    Shared(Planned),
    /// A disk read is done.
    ReadDone(usize, u64, ReadId, DiskRead),
    /// A backup task is done.
    Backup(usize, u64, JobId, Box<Pending>),
    /// A client sends its next request.
    Client(usize),
    /// A failed write that tests whether this member serves again is retried.
    Probe(usize),
    /// A member that may be a deposed leader is tested for stale reads, until the given time.
    Doubt(usize, u64),
    /// Connections come up and go down.
    Dial,
}
