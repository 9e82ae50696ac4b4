//! What can be going to happen in a world.

use quorra_core::disk::DiskRead;
use quorra_core::replica::ReadId;

use super::wires::Happening;
use crate::world::Planned;

/// Something that is going to happen.
#[derive(Debug)]
pub(super) enum Event {
    /// A member's turn, if it still lives in that incarnation.
    Turn(usize, u64),
    /// See there.
    Shared(Planned),
    /// A disk read is done.
    ReadDone(usize, u64, ReadId, DiskRead),
    /// Something on a connection.
    Wire(Happening),
    /// A client goes on, if it was not disturbed since.
    Client(usize, u64),
}
