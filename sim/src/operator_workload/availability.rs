//! Checks that a cluster keeps serving if it has a quorum of intact members, and the operator has not
//! replaced it.
//!
//! A history is a cluster's lineage since its bootstrap, restore or forced start. A member that meets another
//! history may stop serving clients, temporarily (it "pauses") or for good (it "yields"). `one_store` checks
//! that this happens when it must, and this module that it happens only when it may.
//!
//! The manual allows a pause only if another cluster has just been running, and one of these holds:
//!
//! - The other cluster has the same cluster ID, lists or has removed a member of this cluster, and has a
//!   quorum. Then this cluster is made of wiped or restored hosts, the operator has forced an old copy of one
//!   of its members, or one of two quorums has to pause.
//! - The same, but instead of a quorum the other cluster has more writes, and both began empty.
//! - This cluster has never been written to, and the other cluster has keys.

use std::collections::BTreeMap;

use quorra_core::history::HistoryId;
use quorra_core::identity::MemberId;
use quorra_core::replica::Replica;

use super::{MACHINES, OperatorWorld, SECOND};
use crate::check::{Rule, Verdict};
use crate::fleet::machine::peer_url;

const INTERVAL: u64 = SECOND / 20;
/// How long a pause may outlast the other cluster: a dead peer's connections must end, and what it last
/// announced about its history must expire.
const AFTERMATH: u64 = 15 * SECOND;
/// How long its peers may still count a host that has lost power as connected.
const PEER_TIMEOUT: u64 = 5 * SECOND + 2 * INTERVAL;

#[derive(Debug, Default)]
pub(super) struct Availability {
    /// For each history that `--force-new-cluster` has created, the history that it replaced, and the member
    /// that was forced.
    parents: BTreeMap<HistoryId, (HistoryId, MemberId)>,
    excused_until: [u64; MACHINES],
    /// When each machine was last seen running, with its history and its member.
    last_seen: [Option<(u64, HistoryId, MemberId)>; MACHINES],
    /// How many writes each running member had at the last check. It may have paused with that count, and
    /// then applied the writes that were in flight.
    writes: [Option<u64>; MACHINES],
    next_check: u64,
}

impl Availability {
    pub(super) fn forced(
        &mut self,
        child: Option<HistoryId>,
        parent: Option<(HistoryId, MemberId)>,
    ) {
        self.parents.extend(child.zip(parent));
    }

    pub(super) fn descends(&self, child: HistoryId, ancestor: HistoryId) -> bool {
        self.forced_member(child, ancestor).is_some()
    }

    /// The member of `ancestor` whose forced start has led to `child`.
    pub(super) fn forced_member(&self, child: HistoryId, ancestor: HistoryId) -> Option<MemberId> {
        let (parent, member) = *self.parents.get(&child)?;
        if parent == ancestor { Some(member) } else { self.forced_member(parent, ancestor) }
    }
}

impl OperatorWorld {
    pub(super) fn check_availability(&mut self) -> Verdict {
        if self.fleet.now < self.availability.next_check {
            return Ok(());
        }
        self.availability.next_check = self.fleet.now + INTERVAL;
        self.check_availability_now()
    }

    pub(super) fn check_availability_now(&mut self) -> Verdict {
        let now = self.fleet.now;
        for at in 0..MACHINES {
            let Some(process) = &self.fleet.machines[at].process else {
                // After its restart, it may still hear what has just paused its peers.
                let peers = self.side_of(at).map(|(it, _)| it).chain([at]);
                let until = peers.map(|it| self.availability.excused_until[it]).max();
                self.availability.excused_until[at] = until.unwrap_or(0);
                self.availability.writes[at] = None;
                continue;
            };
            let replica = process.host.replica();
            self.availability.last_seen[at] =
                self.services[at].history.map(|history| (now, history, replica.id()));
            // A removed member serves no clients in any case.
            if replica.membership().removed.contains(&replica.id()) {
                continue;
            }
            let is_contested = |has_quorum: fn(&Self, usize) -> bool| {
                (0..MACHINES).any(|rival| self.may_pause(rival, at, || has_quorum(self, rival)))
            };
            // What a member hears before a split can still pause it afterwards.
            if self.fleet.is_paused(at)
                || is_contested(|it, rival| it.runs_with_quorum(rival, |_| true))
            {
                self.availability.excused_until[at] = now + AFTERMATH;
            } else if is_contested(Self::may_report_quorum) {
                // This member may have started after the other cluster lost its quorum.
                let until = &mut self.availability.excused_until[at];
                *until = (now + AFTERMATH - PEER_TIMEOUT).max(*until);
            }
            self.availability.writes[at] = Some(replica.key_writes());
            let is_replaced = self.has_overruled
                || self
                    .availability
                    .parents
                    .values()
                    .any(|it| Some(it.0) == self.services[at].history);
            // The exceptions only excuse a pause. Yielding permanently requires an action by the operator.
            let has_stopped = self.fleet.machines[at].record.has_yielded();
            let may_pause = self.ledger.has_split && now < self.availability.excused_until[at];
            let is_excused = is_replaced || !has_stopped && may_pause;
            let is_withdrawn = process.host.is_withdrawn();
            Rule::RightSide.require_unless(is_excused && is_withdrawn, !is_withdrawn, || {
                format!("m{at} refuses its clients because of another history")
            })?;
        }
        Ok(())
    }

    /// The machines that run the same history as this one, with their member IDs.
    fn side_of(&self, at: usize) -> impl Iterator<Item = (usize, MemberId)> {
        let same =
            (0..MACHINES).filter(move |it| self.services[*it].history == self.services[at].history);
        same.filter_map(|it| Some((it, self.fleet.machines[it].replica()?.id())))
    }

    /// Whether a quorum of this member's voters runs its history, on machines for which `counts` is true.
    pub(super) fn runs_with_quorum(&self, at: usize, counts: impl Fn(usize) -> bool) -> bool {
        let voters = self.fleet.machines[at].voters();
        let runs = |voter: &&MemberId| self.side_of(at).any(|(it, id)| id == **voter && counts(it));
        voters.iter().filter(runs).count() > voters.len() / 2
    }

    /// Whether this member has a quorum, counting the voters whose failure it may not have noticed yet.
    fn may_report_quorum(&self, at: usize) -> bool {
        let seen = self.availability.last_seen.into_iter().flatten();
        let recent = seen.filter(|(time, history, _)| {
            self.fleet.now < time + PEER_TIMEOUT && Some(*history) == self.services[at].history
        });
        let heard = Vec::from_iter(recent.map(|it| it.2).chain(self.side_of(at).map(|it| it.1)));
        let voters = self.fleet.machines[at].voters();
        voters.iter().filter(|it| heard.contains(it)).count() > voters.len() / 2
    }

    fn may_pause(&self, rival: usize, at: usize, has_quorum: impl Fn() -> bool) -> bool {
        let [Some(theirs), Some(ours)] = [rival, at].map(|it| self.fleet.machines[it].replica())
        else {
            return false;
        };
        let began_empty = |it: &Replica| !it.standing().is_restored();
        if self.services[rival].history == self.services[at].history {
            return false;
        }
        if theirs.membership().cluster != ours.membership().cluster {
            return began_empty(ours) && ours.state().is_unused() && theirs.holds_keys();
        }
        let list = theirs.membership();
        let writes = ours.key_writes().min(self.availability.writes[at].unwrap_or(u64::MAX));
        let has_more = began_empty(ours) && began_empty(theirs) && theirs.key_writes() > writes;
        let histories = self.services[at].history.zip(self.services[rival].history);
        let is_forced_peer = ours.state().cluster_key() == theirs.state().cluster_key()
            && ours.membership().members.contains_key(&theirs.id())
            && histories.is_some_and(|(own, other)| !self.availability.descends(own, other));
        let is_counted = self
            .side_of(at)
            .any(|(_, id)| list.members.contains_key(&id) || list.removed.contains(&id));
        // The member that a separately forced cluster has removed may be down while that cluster adds this host.
        let is_sibling = ours.state().cluster_key() == theirs.state().cluster_key()
            && ours.membership().members.keys().any(|it| list.removed.contains(it))
            && list.members.values().any(|it| it.client_urls.is_empty())
            && list.members.values().any(|it| it.peer_urls.contains(&peer_url(at)));
        (is_counted || is_forced_peer || is_sibling) && (has_more || has_quorum())
    }
}
