//! What can be going to happen in a world.

use quorra_core::disk::DiskRead;
use quorra_core::identity::MemberId;
use quorra_core::replica::{JobId, Message, ReadId};

use crate::backup_target::Pending;
use crate::world::Planned;

/// Something that is going to happen.
#[derive(Debug)]
pub(super) enum Event {
    /// A member's turn, if it still lives in that incarnation.
    Turn(usize, u64),
    /// A message arrives.
    Deliver { sender: (usize, MemberId), to: usize, incarnation: u64, message: Message },
    /// See there.
    Shared(Planned),
    /// A disk read is done.
    ReadDone(usize, u64, ReadId, DiskRead),
    /// A backup task is done.
    Backup(usize, u64, JobId, Box<Pending>),
    /// A client goes on.
    Client(usize),
    /// A member is asked again to take a write.
    Probe(usize),
    /// A member may still take itself for the leader: it is asked what others have changed since.
    Doubt(usize, u64),
    /// Connections come up and go down.
    Dial,
}
