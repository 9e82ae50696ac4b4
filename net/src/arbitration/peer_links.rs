//! What the arbiter needs from the peer protocol. The [parent module](super) defines the terms.

use quorra_core::identity::MemberId;
use quorra_core::replica::Replica;
use quorra_core::time::{Duration, Instant};

use super::{Announcement, Encounter};

/// A member's connections to its peers. It is a trait because module `peer` imports this one.
pub(crate) trait PeerLinks {
    /// Takes the oldest announcement that has arrived.
    fn next_encounter(&mut self) -> Option<Encounter>;
    /// Sets what the next handshakes say.
    fn set_announcement(&mut self, now: Instant, announcement: &Announcement, has_yielded: bool);
    /// Sends this member's announcement to the connected peers.
    fn announce(&mut self, now: Instant);
    /// While this is set, the member neither votes nor acknowledges entries, and cannot stay the leader.
    fn abstain(&mut self, abstains: bool);
    /// The latest time since which a quorum of the voters has been heard, if one is connected.
    fn quorum_heard(&self, now: Instant) -> Option<Instant>;
    /// Whether `id` is this member or a connected peer.
    fn is_running(&self, id: MemberId) -> bool;
    /// Whether the operator has given a peer secret.
    fn has_secret(&self) -> bool;
    /// Lets a restored member, which has run for `uptime`, accept or reject the announced history.
    fn review_restore(&mut self, now: Instant, it: &Encounter, replica: &Replica, uptime: Duration);
}
