//! Records a `--force-new-cluster` among the removed member IDs.
//!
//! Forcing begins a new *history*: a log that diverges from the old cluster's, and so needs an ID of its own.
//! The forced member adds a learner and removes it again, which leaves its ID as a *marker*. Every version of
//! Quorra replicates removed IDs, so markers need no format level, and survive a downgrade. There are
//! three kinds:
//!
//! - Below format level 3, which lacks the `Fork` command, a random ID from a reserved range. The history's
//!   ID is derived from these markers and the cluster key (the members' shared secret).
//! - Since version 0.5.0, the [marker](HistoryId::marker) of each forced history: of the ancestors at every
//!   level, and of the new history from level 3 on.
//! - Since version 0.5.0, an ID that says which member was forced. A cluster that has removed that member is
//!   not replaced by its forced start.
//!
//! Descendants inherit the markers, which is how they prove their descent. See `State::descent_markers`.

use alloc::string::String;
use alloc::vec::Vec;

use super::membership::{Change, Member, Membership};
use crate::history::{History, HistoryId, MARKERS_MAX};
use crate::identity::MemberId;
use crate::peer_key::PeerKey;

/// The first reserved ID. The others differ from it in the random bits.
const FIRST: u64 = u64::from_be_bytes(*b"fork\0\0\0\0");
const RANDOM_BITS: u64 = u32::MAX as u64;

/// The changes that give a history below level 3 its ID. The membership must have no learners.
/// `seed` is random.
pub(crate) fn changes(key: &PeerKey, parent: HistoryId, seed: u64) -> [Change; 2] {
    mark(MemberId(FIRST | HistoryId::of_forced(key, parent, seed).0 as u64 & RANDOM_BITS))
}

/// The changes that mark the forced ancestors of a history that is forced from `parent`. The grandparent
/// still needs its marker if a version before 0.5.0 has forced `parent`.
pub(crate) fn of_ancestors(key: &PeerKey, parent: History, membership: &Membership) -> Vec<Change> {
    let ancestors = [parent.id].into_iter().chain(parent.parent.map(|it| it.id));
    let markers = ancestors.take_while(|id| *id != HistoryId::of_key(key)).map(HistoryId::marker);
    markers.filter(|id| !membership.removed.contains(id)).flat_map(mark).collect()
}

/// The changes that record that `member` is forced. None at the limit of [`forced_members`].
pub(crate) fn of_forced_member(member: MemberId, membership: &Membership) -> Option<[Change; 2]> {
    let position = forced_members(membership).count();
    (position < MARKERS_MAX).then(|| mark(member_marker(member, position)))
}

/// The first [`MARKERS_MAX`] members that [`of_forced_member`] has recorded, oldest first.
pub(crate) fn forced_members(membership: &Membership) -> impl Iterator<Item = MemberId> {
    (0..MARKERS_MAX).map_while(|position| {
        let mut known = membership.members.keys().chain(&membership.removed).copied();
        known.find(|id| membership.removed.contains(&member_marker(*id, position)))
    })
}

/// A hash of both arguments. It is stored, so it must not change. The top bit avoids the reserved range.
fn member_marker(member: MemberId, position: usize) -> MemberId {
    let mix = |bits: u64| bits.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(32);
    MemberId(mix(mix(member.0 ^ FIRST) ^ position as u64) | (1 << 63))
}

/// The changes that leave `id` among the removed members.
pub(crate) fn mark(id: MemberId) -> [Change; 2] {
    let (name, peer_urls, client_urls) = (String::new(), Vec::new(), Vec::new());
    [Change::Add(Member { id, name, peer_urls, client_urls, is_learner: true }), Change::Remove(id)]
}

/// The markers of the forced starts below level 3.
pub(crate) fn below_level_three(membership: &Membership) -> impl Iterator<Item = MemberId> {
    membership.removed.range(MemberId(FIRST)..=MemberId(FIRST | RANDOM_BITS)).copied()
}

/// The ID of the history with this key and the markers in this membership.
pub(crate) fn history_id(key: &PeerKey, membership: &Membership) -> HistoryId {
    let root = HistoryId::of_key(key);
    let sum = below_level_three(membership).map(|id| id.0).reduce(u64::wrapping_add);
    sum.map_or(root, |sum| HistoryId::of_forced(key, root, sum))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forced_members_are_found_in_order_after_their_removal() {
        let (forced, mut membership) = ([7, 7, 3].map(MemberId), Membership::default());
        membership.removed.extend((1..9).map(MemberId));
        assert_eq!(forced_members(&membership).count(), 0);
        membership.removed.extend(forced.iter().zip(0..).map(|(id, at)| member_marker(*id, at)));
        assert_eq!(Vec::from_iter(forced_members(&membership)), forced);
        assert_eq!(member_marker(MemberId(7), 1), MemberId(0xbbe6_03b8_da3c_bd5f));
    }
}
