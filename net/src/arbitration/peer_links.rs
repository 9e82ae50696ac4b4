//! What the arbiter needs from the peer protocol. The [parent module](super) defines the terms.

use quorra_core::history::HistoryId;
use quorra_core::identity::MemberId;
use quorra_core::time::Instant;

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
    /// Whether this member has the cluster key, and so can authenticate peers.
    fn has_key(&self) -> bool;
    /// Whether this restored member has accepted a history, and is about to catch up with it.
    fn has_confirmed(&self) -> bool;
    /// Lets a restored member accept the history with this root, if that began with the same state.
    fn confirm_history(&mut self, now: Instant, root: HistoryId);
    /// Refuses the history with this root, in which this member ran before it was restored. Accepting it
    /// would undo the restore, and bring back a voter that has forgotten its log.
    fn reject_history(&mut self, now: Instant, root: HistoryId);
}
