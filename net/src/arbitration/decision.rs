//! Which of two histories yields: pure functions of their profiles. `docs/clustering.md` has the table.

use quorra_core::history::HistoryId;
use quorra_core::time::{Duration, WallTime};
use serde::{Deserialize, Serialize};

use super::profile::{Past, Profile, Service};

/// A history is new for this long, and a quorum or a write is recent.
pub(super) const RECENT: Duration = Duration::from_secs(600);
/// How long a history may take to show that it has outlived the start of its successor. Idle peers
/// ping each other every second.
const PROOF_TIME: Duration = Duration::from_secs(2);

/// Where this member has met the other history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Contact {
    /// The other one has called, or was reached at an address that may be mistyped.
    Incidental,
    /// At the address of a voter that has never started.
    Unstarted { has_same_id: bool },
    /// On the host of a member that has run there.
    Replaced { has_same_name: bool },
}

/// Why a history yields. Members can know different things, and then the later reason counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Reason {
    FewerVoters,
    Young,
    Succeeded,
    /// The other history has kept its quorum. A member that has just started cannot know that.
    Outlasted,
    /// An operator's decision, with its number.
    Overruled(u32),
}

/// The decision between two histories. Of two verdicts, every member keeps the greater one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Verdict {
    pub(crate) reason: Reason,
    pub(crate) winner: HistoryId,
    /// They are histories of one deployment, and have not met by a mistyped address.
    pub(crate) is_related: bool,
}

impl Verdict {
    pub(super) fn overruled(self, winner: HistoryId) -> Self {
        let number = match self.reason {
            Reason::Overruled(number) => number.saturating_add(1),
            _ => 1,
        };
        Self { reason: Reason::Overruled(number), winner, ..self }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    Verdict(Verdict),
    /// Only the other history has a quorum. This one serves nothing meanwhile, but may still win.
    Suspend,
    /// Neither may be stopped, or it is too early to say.
    Open,
}

/// Decides between two histories that meet for the first time.
pub(super) fn decide(
    ours: &Profile,
    theirs: &Profile,
    contact: Contact,
    now: WallTime,
) -> Decision {
    let (pairs, is_related) =
        ([(ours, theirs), (theirs, ours)], are_related(ours, theirs, contact));
    // No history yields to one that does not serve.
    let won_by = |winner: &Profile, reason| match winner.service {
        Service::Serving => Decision::Verdict(Verdict { reason, winner: winner.id, is_related }),
        Service::Suspended | Service::Yielded => Decision::Open,
    };
    let find = |wins: &dyn Fn(&Profile, &Profile) -> bool| {
        pairs.into_iter().find(|(one, other)| wins(one, other)).map(|(one, _)| one)
    };
    // A restored host holds older data than the empty cluster that waits for it.
    let awaits_restored = matches!(contact, Contact::Unstarted { .. })
        && ours.is_young()
        && theirs.standing.is_restored()
        && theirs.has_data
        && theirs.parent != Some(ours.id);
    if let Some(older) = find(&displaces_young).or_else(|| awaits_restored.then_some(theirs)) {
        return won_by(older, Reason::Young);
    }
    if let Contact::Unstarted { has_same_id } = contact
        && (has_same_id || ours.parent == Some(theirs.id))
        && ours.is_new()
        && ours.standing.is_restored()
        && outlasts(theirs, ours, now)
    {
        return won_by(theirs, Reason::Outlasted);
    }
    if !is_related {
        return Decision::Open;
    }
    if let Some(lasting) = find(&|one, other| outlasts(one, other, now)) {
        return won_by(lasting, Reason::Outlasted);
    }
    if find(&|one, other| may_outlast(one, other, now)).is_some() {
        return Decision::Open;
    }
    if let Some(successor) =
        find(&|one, other| succeeds(one, other) && !has_left_behind(other, one, now))
    {
        return won_by(successor, Reason::Succeeded);
    }
    match (ours.quorum, theirs.quorum) {
        (Some(_), Some(_)) => {
            let larger = std::cmp::max_by_key(ours, theirs, |it| (it.voters, it.id));
            won_by(larger, Reason::FewerVoters)
        }
        (None, Some(_)) if theirs.service == Service::Serving => Decision::Suspend,
        _ => Decision::Open,
    }
}

/// Whether a verdict that the other history has reached, perhaps long ago, still binds this one.
pub(super) fn binds(verdict: Verdict, ours: &Profile, theirs: &Profile) -> bool {
    let still_holds = match verdict.reason {
        Reason::Young => ours.is_young(),
        Reason::FewerVoters | Reason::Outlasted => theirs.quorum.is_some() || ours.is_new(),
        Reason::Succeeded => true,
        Reason::Overruled(_) => verdict.is_related || ours.is_young(),
    };
    verdict.winner == ours.id
        || verdict.winner == theirs.id && theirs.service != Service::Yielded && still_holds
}

/// Corrects another member's verdict, if that member did not know that this history has kept its quorum.
pub(super) fn review(verdict: Verdict, ours: &Profile, theirs: &Profile, now: WallTime) -> Verdict {
    match verdict.reason == Reason::Succeeded && outlasts(ours, theirs, now) {
        true => Verdict { reason: Reason::Outlasted, winner: ours.id, ..verdict },
        false => verdict,
    }
}

fn are_related(ours: &Profile, theirs: &Profile, contact: Contact) -> bool {
    let shares_past = ours.root() == theirs.root()
        || ours.parent == Some(theirs.id)
        || theirs.parent == Some(ours.id);
    match contact {
        Contact::Incidental => false,
        // A member may have missed the first start of the one that was forced later.
        Contact::Unstarted { has_same_id } => has_same_id && ours.root() == theirs.root(),
        // A snapshot file does not name its history, and a restore may change all IDs.
        Contact::Replaced { has_same_name } => {
            let is_restored = ours.standing.is_restored() || theirs.standing.is_restored();
            shares_past || ours.cluster == theirs.cluster || has_same_name && is_restored
        }
    }
}

fn displaces_young(one: &Profile, young: &Profile) -> bool {
    let is_older = !one.is_new() || one.past.root_began < young.past.root_began;
    let is_preferred = match (one.has_data, young.has_data) {
        (true, true) => is_older,
        (false, false) => is_older && one.quorum.is_some(),
        (has_data, _) => has_data,
    };
    young.is_young() && one.root() != young.root() && is_preferred
}

/// Whether `one` has kept its quorum and its clients while `other` began, or while it was away.
fn outlasts(one: &Profile, other: &Profile, now: WallTime) -> bool {
    let (Some(quorum), began) = (one.quorum, other.past.began) else { return false };
    let saw_it_begin = began.is_some_and(|began| quorum.since < began && began < quorum.heard);
    let saw_it_return =
        quorum.since < now - RECENT && Some(quorum.heard) > began && has_just_started(other, now);
    let takes_writes = one.last_write.is_some_and(|last| {
        let is_latest = other.last_write.is_some_and(|theirs| theirs <= last);
        Some(last) > began && (last >= now - RECENT || is_latest)
    });
    let is_unused = began.is_some() && !other.past.is_written;
    // Unlike a forced start, a restore has not asked whether the cluster still runs.
    let is_new_restore =
        other.is_new() && other.standing.is_restored() && other.root() != one.root();
    (saw_it_begin || saw_it_return) && (takes_writes || is_unused || is_new_restore)
        || has_left_behind(one, other, now)
}

fn has_just_started(it: &Profile, now: WallTime) -> bool {
    it.quorum.is_none_or(|quorum| quorum.since >= now - RECENT)
}

/// Whether `successor` has been abandoned or was never wanted, and `parent` has more of the writes.
fn has_left_behind(parent: &Profile, successor: &Profile, now: WallTime) -> bool {
    let Past { began, is_written, is_unintended, .. } = successor.past;
    let is_abandoned = began.is_some_and(|began| began < now - RECENT)
        && has_just_started(successor, now)
        && parent.last_write > began;
    let has_fewer =
        parent.root() == successor.root() && successor.standing.revision < parent.standing.revision;
    began > parent.past.began && (is_abandoned || is_unintended) && (!is_written || has_fewer)
}

/// Whether `other` began so recently that `one` may not have heard its peers since.
fn may_outlast(one: &Profile, other: &Profile, now: WallTime) -> bool {
    one.quorum.zip(other.past.began).is_some_and(|(quorum, began)| {
        quorum.since < began && quorum.heard <= began && now < began + PROOF_TIME
    })
}

/// Whether `one` was forced or restored to replace `other`. An unknown beginning is the earlier one.
fn succeeds(one: &Profile, other: &Profile) -> bool {
    let descends =
        |child: &Profile, it: &Profile| child.parent == Some(it.id) || child.root() == it.id;
    let is_later =
        descends(one, other) || !descends(other, one) && one.past.began > other.past.began;
    // One host of a restore that was taken back must not stop the cluster.
    is_later && (one.root() == other.root() || one.standing.is_restored() && one.quorum.is_some())
}
