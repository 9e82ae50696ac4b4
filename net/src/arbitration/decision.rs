//! What a member does when it hears another history: a pure function of the two announcements.
//! The [parent module](super) defines the terms, and `docs/clustering.md` has the table.

use quorra_core::history::Foundation;
use quorra_core::identity::ClusterId;

use super::Route;
use super::profile::{Address, Announcement, Service};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    /// The other history was forced from this one, and responds at this address of the member list.
    Stop(Address),
    Pause(Cause),
    Serve,
}

/// Why a member pauses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// The other history regards a member of this side as its own, and has a quorum.
    Quorum,
    /// Like `Quorum`, but instead both began empty, and this side has fewer writes.
    FewerWrites,
    /// This cluster is unused, and the host of one of its initial members holds keys.
    KeysOnInitialMember,
    /// A caller says that an operator has decided against this history, but cannot prove it.
    Overruled,
}

pub(super) fn decide(ours: &Announcement, theirs: &Announcement, route: Route) -> Decision {
    let (own, other) = (&ours.profile, &theirs.profile);
    let at = if let Route::Address(at) = route { ours.listed_at(at).map(|_| at) } else { None };
    let listed = at.and_then(|at| ours.listed_at(at));
    let is_peer = listed.is_some_and(|it| it.id == other.member);
    let is_dialed = route == Route::Call(own.member);
    let has_yielded_to_us = theirs.verdict(own.id).is_some_and(|it| it.winner == own.id);
    let is_successor = was_forced_from(theirs, ours) && !has_yielded_to_us;
    // Being forced from this history is not enough: an old copy of the data may just have got a member's
    // address. The other side must be that very member, or have removed one of the current members.
    let replaced = at.filter(|_| is_peer || has_removed_any(theirs, ours));
    // A member that this history has removed may be a leftover, so its forced start can only cause a pause.
    let has_left = theirs.members_since(ours).iter().any(|id| ours.evidence.removed.contains(id));
    if let Some(at) = replaced.filter(|_| is_successor && !has_left) {
        return Decision::Stop(at);
    }
    let size = |it: &Announcement| (it.profile.voters, it.evidence.writes, it.profile.id);
    let cause = if other.service == Service::Yielded {
        None
    } else if own.cluster != other.cluster {
        let is_unused = began_empty(ours) && !own.has_data && ours.evidence.writes == 0;
        let has_keys = listed.is_some_and(|it| !it.has_started) && theirs.evidence.holds_keys;
        (is_unused && has_initial_members(ours) && has_keys).then_some(Cause::KeysOnInitialMember)
    } else if own.root() == other.root() {
        // A drill on a copy has a member's ID too, so only a host at a listed address is in dispute.
        let gives_way = if (is_dialed || is_peer) && !has_removed_any(ours, theirs) {
            let is_leftover = is_dialed && (is_successor || !prevails(ours, theirs));
            is_leftover || is_peer && other.quorum.is_some() && prevails(theirs, ours)
        } else {
            // After separate forced starts, a larger side pauses a member that it has removed, or over a shared host.
            let is_larger = other.quorum.is_some() && size(theirs) > size(ours);
            let is_adding = theirs.evidence.members.iter().any(|it| !it.has_started);
            let has_removed = if is_adding { has_removed_any } else { has_removed_running };
            let is_shared = is_peer || matches!(route, Route::Call(_));
            let is_removed = at.is_some() && theirs.evidence.removed.contains(&own.member);
            let is_claimed = is_larger && (is_removed || is_shared && has_removed(theirs, ours));
            // Version 0.4.0 reports only this member's removal, so it may be a successor that cannot prove it.
            if is_successor || theirs.is_from_0_4_0 { replaced.is_some() } else { is_claimed }
        };
        claim(theirs, ours).filter(|_| gives_way && !was_forced_from(ours, theirs))
    } else {
        let is_counted = is_dialed || counts(theirs, ours);
        let is_mutual = counts(ours, theirs) && claim(ours, theirs).is_some();
        claim(theirs, ours).filter(|_| is_counted && !(is_mutual && outranks(ours, theirs)))
    };
    cause.map_or(Decision::Serve, Decision::Pause)
}

/// Without a proof, the side with fewer writes gives way, as in etcd, unless the host's peers would serve on.
fn prevails(host: &Announcement, cluster: &Announcement) -> bool {
    let has_more = host.evidence.writes > cluster.evidence.writes;
    host.profile.service == Service::Serving && (has_more || host.profile.voters > 2)
}

/// Whether `child` provably was forced from `parent`, once or repeatedly. Only a forced start keeps the key.
///
/// If `parent` is forced too, `child` must have inherited its ID, its markers, or two of its members: it has
/// added all but one itself. Siblings can generate equal member IDs and markers if their clocks are equal.
fn was_forced_from(child: &Announcement, parent: &Announcement) -> bool {
    let (later, earlier, removed) = (&child.profile, &parent.profile, &child.evidence.removed);
    let shares_member = parent.listed(later.member).is_some() && !has_removed_any(parent, child);
    let gone = parent.evidence.members.iter().filter(|it| removed.contains(&it.id)).count();
    let inherited = gone + usize::from(shares_member);
    let is_sibling = later.parent.is_some() && later.parent == earlier.parent;
    let is_descendant = !earlier.is_forced()
        || later.parent == Some(earlier.id)
        || removed.contains(&earlier.id.marker())
        || !is_sibling && (inherited > 1 || parent.evidence.markers.prove(removed));
    later.root() == earlier.root() && later.is_forced() && is_descendant
}

/// Whether `one` lists a running member of `other`, or has removed one. They have the same cluster ID, and
/// so had the same initial members.
fn counts(one: &Announcement, other: &Announcement) -> bool {
    let running = other.evidence.members.iter().filter(|it| it.is_running);
    let lists = running.flat_map(|it| &it.addresses).any(|at| one.listed_at(*at).is_some());
    has_initial_members(other) || lists || has_removed_running(one, other)
}

/// Why `other` must pause for `one`, provided that `one` regards the members of `other` as its own.
fn claim(one: &Announcement, other: &Announcement) -> Option<Cause> {
    let began_empty = began_empty(other) && !one.profile.standing.is_restored();
    let has_more = began_empty && one.evidence.writes > other.evidence.writes;
    one.profile.quorum.map(|_| Cause::Quorum).or_else(|| has_more.then_some(Cause::FewerWrites))
}

/// Of two sides that would pause each other, whether `one` keeps serving.
///
/// A side that has removed a running member of the other ranks first, as in etcd. Otherwise a quorum of wiped
/// members would pause the member with the data, even after its `--force-new-cluster`.
fn outranks(one: &Announcement, other: &Announcement) -> bool {
    let are_quorums = one.profile.quorum.is_some() && other.profile.quorum.is_some();
    let rank = |side: &Announcement, rival| {
        let size = if are_quorums { side.profile.voters as u64 } else { side.evidence.writes };
        (has_removed_running(side, rival), size, side.profile.id)
    };
    rank(one, other) > rank(other, one)
}

fn began_empty(side: &Announcement) -> bool {
    side.profile.standing.foundation() == Some(Foundation::EMPTY)
}

/// Whether the side still has exactly its initial members, from whose IDs the cluster ID is derived.
fn has_initial_members(side: &Announcement) -> bool {
    let ids = Vec::from_iter(side.evidence.members.iter().map(|it| it.id));
    ids.len() >= side.profile.voters && ClusterId::of(&ids) == side.profile.cluster
}

fn has_removed_any(one: &Announcement, other: &Announcement) -> bool {
    one.evidence.removed.iter().any(|id| other.listed(*id).is_some())
}

fn has_removed_running(one: &Announcement, other: &Announcement) -> bool {
    other.evidence.members.iter().any(|it| it.is_running && one.evidence.removed.contains(&it.id))
}
