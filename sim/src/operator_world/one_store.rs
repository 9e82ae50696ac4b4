//! The client's rule: a client that uses all endpoints sees one store.
//!
//! Two machines are *split* if each has applied a write that the other lacks. A client that is served by
//! one, then by the other and then by the first again has seen something that no linearizable store does.
//! That is excused only until the two have been in contact for five seconds, and where stopping either
//! would let a mistyped address or an unauthenticated caller stop a cluster. An operator who overrules a
//! decision, forces, restores or wipes starts the five seconds again.

use std::collections::BTreeMap;

use quorra_core::store::membership::Member;

use super::{MACHINES, OperatorWorld, SECOND, TICK};
use crate::check::{Rule, Verdict};
use crate::fleet::machine::peer_url;

const GRACE: u64 = 5 * SECOND;
/// A shorter contact may lie between two calls.
const REDIAL: u64 = 3 * SECOND / 2;

/// Two data directories, of which at least one lists the other's machine.
#[derive(Debug, Default)]
struct Meeting {
    /// For how long they have been in contact without a break, and in all.
    current: u64,
    total: u64,
    /// When the grace time ended.
    due: Option<u64>,
    /// Which of them have served since, without repetitions.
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

/// Which of the machines that hold the first write must not yield.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protected {
    /// Nothing was forced, restored or overruled.
    All,
    /// The last of these was a forced start here, while all other machines were stopped.
    Survivor(usize),
    None,
}

/// What the manual promises about two split machines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Promise {
    Nothing,
    /// One is suspended while the other keeps calling.
    WhileCalled,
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
            if meeting.due.is_none() && meeting.total + REDIAL >= GRACE {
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

    /// Only a forced start, a restore or the operator may stop the cluster that has the first data.
    pub(super) fn check_right_side(&self, at: usize) -> Verdict {
        let is_protected = || {
            [Protected::All, Protected::Survivor(at)].contains(&self.protected)
                && self.ledger.has_first_write(at)
                && !self.ledger.has_simultaneous_rival(at)
        };
        let is_wrong = self.fleet.machines[at].record.has_yielded()
            && (is_protected() || !self.ledger.has_split);
        Rule::RightSide.require(!is_wrong, || format!("m{at} yields, although it should serve"))
    }

    fn promise(&self, [one, other]: [usize; 2]) -> Promise {
        let replica = |at: usize| self.fleet.machines[at].replica().filter(|it| it.has_joined());
        let is_in_reach = self.fleet.wires.network.is_whole(one, other)
            && self.fleet.now >= self.delayed_until
            && [one, other]
                .iter()
                .all(|at| !self.fleet.is_paused(*at) && !self.fleet.shared.is_stopping(*at));
        if !(is_in_reach
            && replica(one).zip(replica(other)).is_some()
            && self.ledger.are_split(one, other))
        {
            return Promise::Nothing;
        }
        let listed = |by: usize, at: usize| -> Option<&Member> {
            // A copy of a disk lists its original's address as its own, and never calls that.
            let (url, by) = (peer_url(at), replica(by)?);
            by.membership()
                .members
                .values()
                .find(|it| it.id != by.id() && it.peer_urls.contains(&url))
        };
        let is_restored = |at| replica(at).is_some_and(|it| it.standing().is_restored());
        // What holds if `loser` must stop. A call proves nothing without a common key.
        let stops = |loser: usize, winner: usize, shares_key: bool| {
            let is_alone = replica(loser).is_some_and(|it| it.membership().members.len() == 1);
            match (listed(loser, winner), listed(winner, loser)) {
                (Some(_), _) => Promise::Lasting,
                (_, Some(_)) if shares_key || self.fleet.swarm.knobs.has_peer_secret => {
                    Promise::Lasting
                }
                // Nor does it prove that an operator has overruled the decision.
                (_, Some(_)) if is_alone && !self.has_overruled => Promise::WhileCalled,
                _ => Promise::Nothing,
            }
        };
        let [first, second] = [one, other].map(|at| self.ledger.first_write(at));
        if first != second {
            let (older, younger) = if first < second { (one, other) } else { (other, one) };
            // A restored history is not young, and its own age says nothing about that of its data.
            let is_clear = !is_restored(younger) && !is_restored(older);
            return if is_clear { stops(younger, older, false) } else { Promise::Nothing };
        }
        // An address at which no member has started may be mistyped.
        let has_run = |by, at| listed(by, at).is_some_and(|it| !it.client_urls.is_empty());
        let shares_key = !is_restored(one) && !is_restored(other);
        match (has_run(one, other), has_run(other, one)) {
            (true, _) => stops(other, one, shares_key),
            (_, true) => stops(one, other, shares_key),
            _ => Promise::Nothing,
        }
    }
}
