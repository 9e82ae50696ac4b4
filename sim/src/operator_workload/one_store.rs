//! The client's rule: a client that uses all endpoints sees one store.
//!
//! Two machines are *split* if each has applied a write that the other lacks. A client that is served by one,
//! then by the other and then by the first again has seen something that no linearizable store does.
//!
//! Split machines belong to different histories (lineages since a bootstrap, restore or forced start). Within
//! five seconds of network contact, they must decide which one "gives way" and stops serving clients, unless
//! the manual lets both serve. The five seconds start again when an operator overrules that decision, forces
//! a new cluster, restores or wipes.

use std::collections::{BTreeMap, BTreeSet};

use quorra_core::history::HistoryId;
use quorra_core::replica::Replica;

use super::{MACHINES, OperatorWorld, SECOND, TICK};
use crate::check::{Rule, Verdict};
use crate::fleet::machine::peer_url;

const GRACE: u64 = 5 * SECOND;
/// A contact shorter than this may fall between two connection attempts, and go unnoticed.
const REDIAL: u64 = 3 * SECOND / 2;
/// How long a pause outlasts the contact that has caused it.
const PAUSE: u64 = 4 * SECOND;

/// The contact between two split machines, of which at least one has the other in its member list.
#[derive(Debug, Default)]
struct Meeting {
    /// For how long they have been in contact without a break, and in all.
    current: u64,
    total: u64,
    /// From when on only one of the two may serve: one has given way, or `GRACE` has run out.
    due: Option<u64>,
    /// The order in which the two have served clients since `due`, without consecutive repeats.
    served: Vec<usize>,
    /// Whether the machine that has given way must keep refusing clients even after the contact ends.
    lasts: bool,
    /// Whether both machines were willing to serve at some time since they met.
    have_both_run: bool,
}

#[derive(Debug, Default)]
pub(super) struct Meetings(BTreeMap<[usize; 2], Meeting>);

impl Meetings {
    /// Forgets a machine's contacts, because it has another history from now on.
    pub(super) fn forget(&mut self, at: usize) {
        self.0.retain(|pair, _| !pair.contains(&at));
    }
}

/// What the manual promises about two split machines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Promise {
    Nothing,
    /// One of the two machines stops serving clients for as long as it is in contact with the other.
    WhileHeard,
    Lasting,
}

impl OperatorWorld {
    /// Adds one tick to the contact time of each split pair, and sets `due` when the rule begins to apply.
    pub(super) fn follow_meetings(&mut self) {
        if !self.ledger.has_split {
            return;
        }
        for pair in (0..MACHINES).flat_map(|other| (0..other).map(move |one| [one, other])) {
            let promise = self.promise(pair);
            if promise == Promise::Nothing {
                let meeting = self.meetings.0.remove(&pair);
                if let Some(meeting) = meeting.filter(|it| it.lasts && !self.is_unlisted(pair)) {
                    self.meetings.0.insert(pair, Meeting { current: 0, ..meeting });
                }
                continue;
            }
            let meeting = self.meetings.0.entry(pair).or_default();
            meeting.lasts = promise == Promise::Lasting;
            meeting.current += TICK;
            meeting.total += if meeting.current > REDIAL { TICK } else { 0 };
            let mut processes = pair.iter().flat_map(|at| &self.fleet.machines[*at].process);
            let has_withdrawn = processes.any(|it| it.host.is_withdrawn());
            meeting.have_both_run |= !has_withdrawn;
            // Early in a contact, a member may have stopped serving because of a third history, or still be
            // paused from an earlier contact. That decides nothing for this pair.
            let histories = BTreeSet::from_iter(self.services.iter().filter_map(|it| it.history));
            let early = if meeting.have_both_run { REDIAL } else { PAUSE };
            let is_decided =
                (histories.len() == 2 && meeting.lasts || meeting.current > early) && has_withdrawn;
            if meeting.due.is_none() && (is_decided || meeting.total + REDIAL >= GRACE) {
                meeting.due = Some(self.fleet.now);
                self.fleet.trace.count("splits judged");
            }
        }
    }

    /// Records that machine `at` has served a request sent at time `sent`, and checks the rule.
    pub(super) fn check_one_store(&mut self, at: usize, sent: u64) -> Verdict {
        for (&[one, other], meeting) in
            self.meetings.0.iter_mut().filter(|(it, _)| it.contains(&at))
        {
            if meeting.due.is_some_and(|due| due <= sent) && meeting.served.last() != Some(&at) {
                meeting.served.push(at);
            }
            Rule::OneStore.require_unless(
                meeting.due.is_none(),
                meeting.served.len() < 3,
                || format!("m{one} and m{other} have met, and go on serving different writes"),
            )?;
        }
        Ok(())
    }

    /// Whether one machine's history was forced from the other's, whose member list lacks its address or
    /// the forced member. A verdict that rested on an earlier list has then ended.
    fn is_unlisted(&self, [one, other]: [usize; 2]) -> bool {
        [(one, other), (other, one)].into_iter().any(|(ancestor, forced)| {
            let histories = self.services[forced].history.zip(self.services[ancestor].history);
            let member = histories
                .and_then(|(child, parent)| self.availability.forced_member(child, parent));
            member.zip(self.fleet.machines[ancestor].replica()).is_some_and(|(member, it)| {
                let mut members = it.membership().members.values();
                let theirs = self.fleet.machines[forced].replica();
                !members.any(|it| it.peer_urls.contains(&peer_url(forced)))
                    || it.membership().removed.contains(&member)
                    || theirs.is_some_and(|theirs| has_removed_any(it, theirs))
            })
        })
    }

    fn is_in_reach(&self, one: usize, other: usize) -> bool {
        let works = |at: usize| {
            self.fleet.machines[at].replica().is_some_and(|it| it.has_joined())
                && !self.fleet.is_paused(at)
                && !self.fleet.shared.is_stopping(at)
        };
        works(one)
            && works(other)
            && self.fleet.wires.network.is_whole(one, other)
            && self.fleet.now >= self.delayed_until
    }

    fn promise(&self, [one, other]: [usize; 2]) -> Promise {
        let have_met = self.ledger.are_split(one, other) && self.is_in_reach(one, other);
        let promise = have_met.then(|| self.gives_way(one, other).max(self.gives_way(other, one)));
        promise.flatten().unwrap_or(Promise::Nothing)
    }

    /// For how long `loser` must give way to `winner`. `None` if it need not.
    fn gives_way(&self, loser: usize, winner: usize) -> Option<Promise> {
        let (ours, theirs) =
            (self.fleet.machines[loser].replica()?, self.fleet.machines[winner].replica()?);
        let (own, other) = (self.services[loser].history?, self.services[winner].history?);
        // Skip the member's own entry: on a copied disk it has the original machine's address, which the copy
        // never connects to.
        let listed = |by: &Replica, at: usize| {
            let mut peers = by.membership().members.values().filter(|it| it.id != by.id());
            peers.find(|it| it.peer_urls.contains(&peer_url(at))).map(|it| it.id)
        };
        let key = ours.state().cluster_key()?;
        if Some(key) == theirs.state().cluster_key() {
            let is_replaced = listed(ours, winner)
                .is_some_and(|id| has_removed_any(theirs, ours) || id == theirs.id())
                && self.availability.descends(other, own);
            let is_claimed = listed(ours, winner) == Some(theirs.id())
                && !self.availability.descends(own, other)
                && self.runs_with_quorum(loser, |it| self.is_in_reach(loser, it));
            let pauses = (is_replaced || is_claimed)
                && self.runs_with_quorum(winner, |it| self.is_in_reach(winner, it));
            let forced = self.availability.forced_member(other, own);
            let is_leftover = has_removed_any(ours, theirs)
                || forced.is_some_and(|it| ours.membership().removed.contains(&it));
            return (is_replaced && !is_leftover)
                .then_some(Promise::Lasting)
                .max(pauses.then_some(Promise::WhileHeard));
        }
        // The two have different cluster keys (shared secrets), so the loser cannot authenticate a connection
        // from the winner. It therefore cannot learn over that connection that the operator has used
        // `--overrule-history`.
        let believes_callers = ours.membership().members.len() == 1
            && own == HistoryId::of_key(key)
            && !self.has_overruled;
        let hears = listed(ours, winner).is_some()
            || self.fleet.swarm.knobs.has_peer_secret
            || believes_callers;
        // The key of a cluster that the previous version has begun may not record that it began empty.
        let is_known =
            !self.deployment.begins_with_previous_version || ours.standing().foundation().is_some();
        let has_more = is_known
            && !ours.standing().is_restored()
            && !theirs.standing().is_restored()
            && self.ledger.writes_held(winner) > self.ledger.writes_held(loser) + 1;
        let is_counted = ours.membership().cluster == theirs.membership().cluster
            && listed(theirs, loser) == Some(ours.id());
        let has_claim =
            has_more || self.runs_with_quorum(winner, |it| self.is_in_reach(winner, it));
        (hears && is_counted && has_claim).then_some(Promise::WhileHeard)
    }
}

fn has_removed_any(one: &Replica, other: &Replica) -> bool {
    other.membership().members.keys().any(|it| one.membership().removed.contains(it))
}
