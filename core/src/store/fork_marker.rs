//! Records a `--force-new-cluster` in a cluster below format level 3, which lacks the `Fork` command.
//!
//! Forcing begins a new *history*: a log that diverges from the old cluster's, and so needs an ID of its own.
//! That ID is derived from the cluster key (the members' shared secret) and the markers described below.
//!
//! The forced member adds a learner with a random ID from a reserved range, and removes it again. The removed
//! ID is the *marker*. Every version of Quorra replicates removed IDs, so the marker survives a downgrade.

use alloc::string::String;
use alloc::vec::Vec;

use super::membership::{Change, Member, Membership};
use crate::history::HistoryId;
use crate::identity::MemberId;
use crate::peer_key::PeerKey;

/// The first reserved ID. The others differ from it in the random bits.
const FIRST: u64 = u64::from_be_bytes(*b"fork\0\0\0\0");
const RANDOM_BITS: u64 = u32::MAX as u64;

/// The changes that leave a marker in a membership without learners. `seed` is random.
pub(crate) fn changes(key: &PeerKey, parent: HistoryId, seed: u64) -> [Change; 2] {
    let id = MemberId(FIRST | HistoryId::of_forced(key, parent, seed).0 as u64 & RANDOM_BITS);
    let (name, peer_urls, client_urls) = (String::new(), Vec::new(), Vec::new());
    [Change::Add(Member { id, name, peer_urls, client_urls, is_learner: true }), Change::Remove(id)]
}

/// The ID of the history with this key and the markers in this membership.
pub(crate) fn history_id(key: &PeerKey, membership: &Membership) -> HistoryId {
    let root = HistoryId::of_key(key);
    let markers = membership.removed.range(MemberId(FIRST)..=MemberId(FIRST | RANDOM_BITS));
    let sum = markers.map(|id| id.0).reduce(u64::wrapping_add);
    sum.map_or(root, |sum| HistoryId::of_forced(key, root, sum))
}
