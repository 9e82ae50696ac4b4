//! The simulated operator changes the membership, starts added members, and replaces members that have lost
//! their disk.
//!
//! A seat is a machine, and its member may change. A member that was removed or lost its disk never returns.
//! Instead, a new member with a new ID and an empty disk joins on that machine.

use quorra_core::identity::MemberId;
use quorra_core::replica::{Credential, Request};
use quorra_core::store::command::Body;
use quorra_core::store::membership::{Change, Member as Identity, Membership};
use quorra_core::store::v3::auth::Caller;

use super::member::Standing;
use super::{CoreWorld, Waiting};
use crate::describe::Describe;
use crate::world::{Planned, Step, World, disks};

/// With this many voters, a disk may be lost even during a membership change: after that loss and one
/// removal, the remaining voters still have a quorum.
const VOTERS_SPARE: usize = 4;
/// With this many voters, a disk may be lost only if no membership change is pending.
const VOTERS_MIN: usize = 3;

impl CoreWorld {
    /// Requests a random membership change (add, promote or remove), destroys a disk, or reuses a removed
    /// member's machine. Returns whether it did anything.
    pub(super) fn change_membership(&mut self, victim: usize) -> bool {
        let Some(replica) = self.members[victim].replica() else { return false };
        let membership = replica.membership();
        let members: Vec<MemberId> = membership.members.keys().copied().collect();
        let learners: Vec<MemberId> =
            membership.members.values().filter(|m| m.is_learner).map(|m| m.id).collect();
        let spares = self.spares();
        let draw = self.chance.between(0, 15);
        let change = match draw {
            0..4 if !spares.is_empty() => {
                let spare = spares[self.chance.index(spares.len())].clone();
                Change::Add(Identity { is_learner: self.chance.per_mille(600), ..spare })
            }
            4..7 if !learners.is_empty() => Change::Promote(self.chance.pick(&learners)),
            7..11 if members.len() > 1 && !self.is_impaired() => {
                let leader = self.leader().filter(|_| self.chance.per_mille(400));
                let removed = leader.map(|seat| self.members[seat].id());
                Change::Remove(removed.unwrap_or_else(|| self.chance.pick(&members)))
            }
            11..14 => return disks::lose(self, victim),
            14.. => return self.renew_removed().is_some(),
            _ => return false,
        };
        if let Change::Remove(id) = change {
            self.requested_removals.insert(id);
        }
        let asked = self.leader().filter(|_| draw.is_multiple_of(2)).unwrap_or(victim);
        self.note_fault(asked, || {
            format!("m{asked} is asked for a membership change: {}", change.describe())
        });
        self.ask(asked, by_operator(change), Waiting::Nemesis);
        true
    }

    fn spares(&self) -> Vec<Identity> {
        let spares = self.members.iter().filter(|member| member.standing.is_free());
        spares.map(|member| member.identity.clone()).collect()
    }

    /// Whether the member list of any running member satisfies the predicate.
    fn any_shows(&self, shows: impl Fn(&Membership) -> bool) -> bool {
        self.running().iter().any(|seat| {
            self.members[*seat].replica().is_some_and(|replica| shows(replica.membership()))
        })
    }

    /// Starts each added member as soon as any running member lists it.
    pub(super) fn start_added(&mut self) {
        for seat in 0..self.members.len() {
            let id = self.members[seat].id();
            let added = self.members[seat].standing.is_free()
                && self.any_shows(|membership| membership.members.contains_key(&id));
            if added {
                self.members[seat].standing = Standing::Member;
                self.schedule(self.now + 1, Planned::Start(seat));
            }
        }
    }

    // --- Lost disks.

    /// Whether the cluster must not lose another member, because a disk is lost, damaged or rolled back.
    pub(super) fn is_impaired(&self) -> bool {
        self.is_replacing()
            || self.is_overwhelmed
            || self.shared.rolled_back.is_some()
            || self.members.iter().any(|member| member.disk.is_damaged())
    }

    /// Whether a member that lost its disk is not replaced yet.
    pub(super) fn is_replacing(&self) -> bool {
        self.members.iter().any(|member| member.standing.leaves_a_gap())
    }

    /// Whether the cluster tolerates the loss of this member's disk, even if pending changes commit. At most
    /// one disk is lost or damaged at a time.
    pub(super) fn is_dispensable(&self, seat: usize) -> bool {
        let Some(replica) = self.members[seat].replica() else { return false };
        let members = &replica.membership().members;
        // This member's list may still have voters that other members know to be removed.
        let is_removed = |id| self.any_shows(|shown| shown.removed.contains(&id));
        let voters = members.values().filter(|it| !it.is_learner && !is_removed(it.id)).count();
        let is_member = members.contains_key(&self.members[seat].id());
        let changes = self.waiting.values().any(|(.., asked)| matches!(asked, Waiting::Nemesis));
        let enough = voters >= VOTERS_SPARE || voters >= VOTERS_MIN && self.is_quiet();
        // Without a leader, members that are down may hold several removals that no running one shows.
        let hidden = self
            .requested_removals
            .iter()
            .filter(|id| members.contains_key(id) && !is_removed(**id));
        let is_known = self.leader().is_some() || hidden.count() <= 1;
        enough && is_known && is_member && !changes && !self.is_impaired()
    }

    /// Whether every member runs and has applied its whole log, so that no log holds a pending change.
    fn is_quiet(&self) -> bool {
        self.members.iter().filter(|member| member.standing == Standing::Member).all(|member| {
            member.replica().is_some_and(|replica| {
                replica.raft().last().index == replica.status().applied_index
            })
        })
    }

    /// Takes the next step in replacing a member that lost its disk: removes it, then adds a new member.
    pub(super) fn replace_wiped(&mut self) {
        let open = self.waiting.values().any(|(.., asked)| matches!(asked, Waiting::Nemesis));
        for seat in 0..self.members.len() {
            let id = self.members[seat].id();
            let change = match self.members[seat].standing {
                Standing::Wiped if self.any_shows(|shown| shown.removed.contains(&id)) => {
                    self.renew(seat);
                    self.members[seat].standing = Standing::Successor;
                    continue;
                }
                Standing::Wiped => Change::Remove(id),
                Standing::Successor => Change::Add(self.members[seat].identity.clone()),
                _ => continue,
            };
            if let Some(leader) = self.leader().filter(|_| !open) {
                return self.ask(leader, by_operator(change), Waiting::Nemesis);
            }
        }
    }

    /// Prepares the machine of a removed member for a new member, and returns its seat.
    pub(super) fn renew_removed(&mut self) -> Option<usize> {
        let seat = self.members.iter().position(|m| m.standing == Standing::Removed)?;
        disks::empty(self, seat);
        self.renew(seat);
        Some(seat)
    }

    /// A machine with an empty disk gets a new member, with an id that was never used.
    fn renew(&mut self, seat: usize) {
        self.renewals += 1;
        let member = &mut self.members[seat];
        member.identity.id = MemberId::of_added(&member.identity.peer_urls, self.renewals);
        member.standing = Standing::Spare;
        member.founder = false;
        self.seats.insert(member.identity.id, seat);
        self.trace.name(member.identity.id, seat);
        self.trace.record(self.now, &Step::Joins { seat });
    }
}

/// A membership request that bypasses authorization. The operator cannot log in as a v2 user, because the
/// workload creates and deletes those, including `root`.
pub(super) fn by_operator(change: Change) -> Request {
    let request = Box::new(Request::Write(Body::Membership(change)));
    Request::ByClient { credential: Credential::Known(Caller::Member), request }
}
