//! The client's rule: a client that uses all endpoints sees one store.
//!
//! Two machines are *split* if each has applied a write that the other lacks. A client that is served by
//! one, then by the other and then by the first again has seen something that no linearizable store does.
//! That is excused only until one of them has given way, for at most five seconds of contact, and where the
//! manual lets both serve.
//! An operator who overrules a decision, forces, restores or wipes starts the five seconds again.

use std::collections::{BTreeMap, BTreeSet};

use quorra_core::history::HistoryId;
use quorra_core::replica::Replica;

use super::{MACHINES, OperatorWorld, SECOND, TICK};
use crate::check::{Rule, Verdict};
use crate::fleet::machine::peer_url;

const GRACE: u64 = 5 * SECOND;
/// A contact shorter than this may fall between two connection attempts, and go unnoticed.
const REDIAL: u64 = 3 * SECOND / 2;

/// Two data directories, of which at least one lists the other's machine.
#[derive(Debug, Default)]
struct Meeting {
    /// For how long they have been in contact without a break, and in all.
    current: u64,
    total: u64,
    /// When the grace time ended.
    due: Option<u64>,
    /// The order in which the two have served clients since `due`, without consecutive repeats.
    served: Vec<usize>,
    /// The decision must be remembered when the contact ends.
    lasts: bool,
}

#[derive(Debug, Default)]
pub(super) struct Meetings(BTreeMap<[usize; 2], Meeting>);

impl Meetings {
    /// The machine has another history from now on.
    pub(super) fn forget(&mut self, at: usize) {
        self.0.retain(|pair, _| !pair.contains(&at));
    }
}

/// What the manual promises about two split machines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Promise {
    Nothing,
    /// One stops serving clients for as long as it is in contact with the other.
    WhileHeard,
    Lasting,
}

impl OperatorWorld {
    /// Counts one tick of contact.
    pub(super) fn follow_meetings(&mut self) {
        if !self.ledger.has_split {
            return;
        }
        for pair in (0..MACHINES).flat_map(|other| (0..other).map(move |one| [one, other])) {
            let promise = self.promise(pair);
            if promise == Promise::Nothing {
                if let Some(meeting) = self.meetings.0.remove(&pair).filter(|it| it.lasts) {
                    self.meetings.0.insert(pair, Meeting { current: 0, ..meeting });
                }
                continue;
            }
            let meeting = self.meetings.0.entry(pair).or_default();
            meeting.lasts = promise == Promise::Lasting;
            meeting.current += TICK;
            meeting.total += if meeting.current > REDIAL { TICK } else { 0 };
            let mut processes = pair.iter().flat_map(|at| &self.fleet.machines[*at].process);
            // At first, a pause can also be due to a third history.
            let histories = BTreeSet::from_iter(self.services.iter().filter_map(|it| it.history));
            let is_decided = (histories.len() == 2 || meeting.current > REDIAL)
                && processes.any(|it| it.host.is_withdrawn());
            if meeting.due.is_none() && (is_decided || meeting.total + REDIAL >= GRACE) {
                meeting.due = Some(self.fleet.now);
                self.fleet.trace.count("splits judged");
            }
        }
    }

    /// A machine has served a request that was sent at this time.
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

    /// What makes `loser` give way to `winner`, if anything does.
    fn gives_way(&self, loser: usize, winner: usize) -> Option<Promise> {
        let (ours, theirs) =
            (self.fleet.machines[loser].replica()?, self.fleet.machines[winner].replica()?);
        let (own, other) = (self.services[loser].history?, self.services[winner].history?);
        // A copy of a disk lists its original's address as its own, and never connects to it.
        let listed = |by: &Replica, at: usize| {
            let mut peers = by.membership().members.values().filter(|it| it.id != by.id());
            peers.find(|it| it.peer_urls.contains(&peer_url(at))).map(|it| it.id)
        };
        let key = ours.state().cluster_key()?;
        if Some(key) == theirs.state().cluster_key() {
            let has_removed =
                ours.membership().members.keys().any(|it| theirs.membership().removed.contains(it));
            return listed(ours, winner)
                .filter(|id| has_removed || *id == theirs.id())
                .filter(|_| self.availability.descends(other, own))
                .map(|_| Promise::Lasting);
        }
        // Without a shared key, an incoming connection is unauthenticated, so it cannot report an
        // operator's decision.
        let believes_callers = ours.membership().members.len() == 1
            && own == HistoryId::of_key(key)
            && !self.has_overruled;
        let hears = listed(ours, winner).is_some()
            || self.fleet.swarm.knobs.has_peer_secret
            || believes_callers;
        let has_more = !ours.standing().is_restored()
            && !theirs.standing().is_restored()
            && self.ledger.writes_held(winner) > self.ledger.writes_held(loser) + 1;
        let is_counted = ours.membership().cluster == theirs.membership().cluster
            && listed(theirs, loser) == Some(ours.id());
        let has_claim =
            has_more || self.runs_with_quorum(winner, |it| self.is_in_reach(winner, it));
        (hears && is_counted && has_claim).then_some(Promise::WhileHeard)
    }
}
