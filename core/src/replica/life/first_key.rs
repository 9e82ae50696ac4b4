//! How a leader logs the cluster key, which identifies a [history](crate::history).
//!
//! The handshake tells histories apart by their keys. A member that had committed entries but no key could
//! follow the leader of an earlier bootstrap, and would then continue that log from a different state. So each
//! initial member gets random bytes in advance. If it is elected, it logs the key in one batch with the empty
//! entry that begins its term, and before any other command.

use super::lineage::Beginning;
use crate::peer_key::PeerKey;
use crate::raft::RoleName;
use crate::replica::{Effects, Replica};
use crate::store::command::Body;

/// Whether this member has the random bytes for a cluster key.
pub(in crate::replica) enum KeyMaterial {
    /// The driver supplies none. It may propose a key itself, so no command waits for one.
    NotSupplied,
    /// The driver will supply them when it is asked.
    Awaited,
    /// They have not been used in a key.
    Ready(PeerKey),
}

impl Replica {
    /// Lets this member log the cluster key itself. The caller must then call [`Self::supply_key_material`]
    /// whenever [`Self::needs_key_material`] is true, because the commands of a new cluster wait for the key.
    pub fn expect_key_material(&mut self) {
        self.key_material = KeyMaterial::Awaited;
    }

    /// Whether this member may have to log a cluster key, and has no random bytes for it.
    #[must_use]
    pub fn needs_key_material(&self) -> bool {
        let is_initial = matches!(self.beginning, Beginning::Known(_));
        matches!(self.key_material, KeyMaterial::Awaited)
            && self.state().cluster_key().is_none()
            && self.stopping_since.is_none()
            && (is_initial || self.raft.role() == RoleName::Leader)
    }

    /// Stores secret random bytes, from which this member makes the cluster key if it has to log one.
    pub fn supply_key_material(&mut self, random: PeerKey) {
        self.key_material = KeyMaterial::Ready(random);
    }

    /// Whether this member leads a new history, and has to log the cluster key before any other command.
    pub(in crate::replica) fn awaits_key(&self) -> bool {
        self.may_have_foreign_entries()
            && !matches!(self.key_material, KeyMaterial::NotSupplied)
            && self.raft.role() == RoleName::Leader
            // A log begins with the entries that add the initial members.
            && self.unapplied().all(|body| matches!(body, Body::Membership(_)))
    }

    /// Logs a cluster key if this member leads a history that has none. An older version may have begun that
    /// history, and then the leader first applies its log.
    pub(in crate::replica) fn log_key(&mut self, effects: &mut Effects) {
        let KeyMaterial::Ready(random) = &self.key_material else { return };
        if self.awaits_key() || self.lacks_key() && self.proposed_key().is_none() {
            let key = self.first_key(random.clone());
            let (proposals, mut way) = self.way(effects);
            if proposals.propose_now(Body::ClusterKey(key), &mut way) {
                self.key_material = KeyMaterial::Awaited;
            }
        }
    }
}
