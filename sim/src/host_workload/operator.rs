//! The operator: changes the membership over HTTP, starts added members, and replaces members that lost
//! their disk.
//!
//! A seat is a machine, which can host different members over time. A member that was removed or lost
//! its disk never returns. Its machine is reused by a new member with a new ID, which joins as with
//! `--initial-cluster-state existing`: it learns only its ID and its cluster from the running members.

use bytes::Bytes;
use quorra_core::identity::MemberId;
use quorra_core::store::membership::{Member as Identity, Membership};
use quorra_net::host::Listener;

use super::{Actor, HostWorld};
use crate::callers;
use crate::chance::nanos;
use crate::faults::Fault;
use crate::fleet::step::Traffic;
use crate::member::Standing;
use crate::wires::{Read, WireId, Written};
use crate::world::{Planned, Step, World, disks};

/// How often the operator checks the machines, in nanoseconds.
const ROUND: u64 = 50_000_000;
/// The operator's timeout, in nanoseconds. It exceeds a member's own request timeout.
const PATIENCE: u64 = 15_000_000_000;

/// The state of the operator client.
#[derive(Debug, Default)]
pub(super) struct Operator {
    line: Option<Errand>,
    /// When the next random membership change or disk loss is due.
    next: u64,
    /// The number of removal requests whose outcome is unknown.
    doubts: usize,
    home: bool,
}

impl Operator {
    /// Whether no removal is in flight or has an unknown outcome.
    fn expects_no_removal(&self) -> bool {
        self.doubts == 0 && self.line.as_ref().is_none_or(|errand| !errand.removes)
    }
}

/// A request under way.
#[derive(Debug)]
struct Errand {
    wire: WireId,
    text: Bytes,
    removes: bool,
    until: u64,
}

/// A membership change, as an HTTP request.
pub(super) struct Wish {
    method: &'static str,
    path: String,
    body: String,
}

impl Wish {
    pub(super) fn add(url: &str, learner: bool) -> Self {
        let (method, urls) = ("POST", format!("\"peerURLs\":[\"{url}\"]"));
        match learner {
            true => {
                let (path, body) =
                    ("/v3/cluster/member/add", format!("{{{urls},\"isLearner\":true}}"));
                Self { method, path: path.into(), body }
            }
            false => Self { method, path: "/v2/members".into(), body: format!("{{{urls}}}") },
        }
    }

    fn promote(id: MemberId) -> Self {
        let (path, body) = ("/v3/cluster/member/promote", format!("{{\"ID\":\"{}\"}}", id.0));
        Self { method: "POST", path: path.into(), body }
    }

    pub(super) fn remove(id: MemberId) -> Self {
        Self { method: "DELETE", path: format!("/v2/members/{id}"), body: String::new() }
    }

    fn text(&self, authorization: Option<&str>) -> Bytes {
        let Self { method, path, body } = self;
        let length = body.len();
        let mut head = format!("{method} {path} HTTP/1.1\r\nHost: m\r\nConnection: close\r\n");
        if let Some(authorization) = authorization {
            head.push_str(&format!("Authorization: {authorization}\r\n"));
        }
        format!("{head}Content-Type: application/json\r\nContent-Length: {length}\r\n\r\n{body}")
            .into()
    }
}

impl HostWorld {
    fn operator(&mut self, actor: usize) -> &mut Operator {
        match &mut self.actors[actor] {
            Actor::Operator(operator) => operator,
            _ => unreachable!("actors keep their kind"),
        }
    }

    /// Handles the operator's timer: checks the machines, and sends the next request if one is due.
    pub(super) fn on_operator(&mut self, actor: usize) {
        self.tend_machines();
        let now = self.fleet.now;
        if self.operator(actor).line.as_ref().is_some_and(|errand| errand.until <= now) {
            self.end_errand(actor, false);
        }
        let operator = self.operator(actor);
        if operator.line.is_none() && !operator.home {
            let due = operator.next <= now;
            if let Some((seat, wish)) = self.wish(actor, due) {
                self.send_errand(actor, seat, &wish);
            }
        }
        self.wait(actor, now + ROUND);
    }

    /// Stops the operator from sending requests for the rest of the run.
    pub(super) fn send_operator_home(&mut self, actor: usize) {
        self.operator(actor).home = true;
        self.end_errand(actor, false);
    }

    // --- Choosing membership changes.

    /// Chooses the next membership change, and the seat to send it to. May wipe a disk instead.
    fn wish(&mut self, actor: usize, due: bool) -> Option<(usize, Wish)> {
        let running = self.fleet.running();
        if running.is_empty() {
            return None;
        }
        let victim = self.fleet.chance.pick(&running);
        let leader = self.fleet.leader();
        if let Some(wish) = self.replacement() {
            return Some((leader.unwrap_or(victim), wish));
        }
        if self.succession.is_some() {
            return self.succeed();
        }
        if !due || !self.fleet.troubled {
            return None;
        }
        let mean = *self.fleet.swarm.faults.get(&Fault::Membership)?;
        let pause = self.fleet.chance.between(0, 2 * nanos(mean));
        self.operator(actor).next = self.fleet.now + pause;
        let draw = self.fleet.chance.between(0, 13);
        let wish = match draw {
            10..13 => {
                self.update_tending();
                disks::lose(&mut self.fleet, victim);
                None
            }
            13 => {
                self.use_again();
                None
            }
            _ => self.random_wish(victim, draw),
        };
        let asked = leader.filter(|_| draw.is_multiple_of(2)).unwrap_or(victim);
        wish.map(|wish| (asked, wish))
    }

    fn random_wish(&mut self, victim: usize, draw: u64) -> Option<Wish> {
        let membership = self.fleet.machines[victim].replica()?.membership();
        let members: Vec<MemberId> = membership.members.keys().copied().collect();
        let learners = membership.members.values().filter(|member| member.is_learner);
        let learners: Vec<MemberId> = learners.map(|member| member.id).collect();
        let spares = self.fleet.machines.iter().filter(|member| member.standing.is_free());
        let spares: Vec<String> = spares.map(|spare| spare.identity.peer_urls[0].clone()).collect();
        match draw {
            0..5 if !spares.is_empty() => {
                let url = &spares[self.fleet.chance.index(spares.len())];
                Some(Wish::add(url, self.fleet.chance.per_mille(500)))
            }
            5..8 if !learners.is_empty() => Some(Wish::promote(self.fleet.chance.pick(&learners))),
            8..10 if members.len() > 1 && !self.is_impaired() => {
                Some(Wish::remove(self.fleet.chance.pick(&members)))
            }
            _ => None,
        }
    }

    /// The next step in replacing a member that lost its disk: remove it, then add its successor.
    fn replacement(&self) -> Option<Wish> {
        self.fleet.machines.iter().find_map(|member| match member.standing {
            Standing::Wiped => Some(Wish::remove(member.identity.id)),
            Standing::Successor => Some(Wish::add(&member.identity.peer_urls[0], false)),
            _ => None,
        })
    }

    // --- Machines.

    /// Whether removing a member is unsafe now: one is kept down while all others are replaced, or a disk is
    /// lost or damaged.
    fn is_impaired(&self) -> bool {
        self.succession.is_some() || self.fleet.lacks_a_disk()
    }

    /// Tells the fault injection whether the operator is ready to replace a member that loses its disk.
    pub(super) fn update_tending(&mut self) {
        let is_ready =
            |actor: &Actor| matches!(actor, Actor::Operator(it) if it.expects_no_removal());
        self.fleet.is_tended = self.succession.is_none() && self.actors.iter().any(is_ready);
    }

    /// Whether a member that lost its disk is not replaced yet.
    pub(super) fn is_replacing(&self) -> bool {
        self.fleet.machines.iter().any(|member| member.standing.leaves_a_gap())
    }

    /// Applies `ask` to each running member's view of the membership, and returns the first `Some`.
    fn shown<T>(&self, ask: impl Fn(&Membership) -> Option<T>) -> Option<T> {
        let running = self.fleet.running().into_iter();
        let mut replicas = running.filter_map(|seat| self.fleet.machines[seat].replica());
        replicas.find_map(|replica| ask(replica.membership()))
    }

    fn tend_machines(&mut self) {
        for seat in 0..self.fleet.machines.len() {
            let Identity { id, peer_urls, .. } = self.fleet.machines[seat].identity.clone();
            match self.fleet.machines[seat].standing {
                Standing::Spare | Standing::Successor => {
                    let retired = &self.fleet.machines[seat].retired;
                    let added = self.shown(|membership| {
                        let mut members = membership.members.values();
                        let own = members.find(|member| member.peer_urls == peer_urls);
                        own.map(|own| own.id).filter(|id| !retired.contains(id))
                    });
                    if let Some(added) = added {
                        self.join(seat, added);
                    }
                }
                Standing::Wiped => {
                    let removed = |membership: &Membership| membership.removed.contains(&id);
                    if self.shown(|membership| removed(membership).then_some(())).is_some() {
                        self.retire(seat);
                        self.fleet.machines[seat].standing = Standing::Successor;
                    }
                }
                Standing::Member | Standing::Removed => {}
            }
        }
    }

    fn join(&mut self, seat: usize, id: MemberId) {
        let member = &mut self.fleet.machines[seat];
        member.identity.id = id;
        member.founders.clear();
        member.told = (0, 0);
        member.standing = Standing::Member;
        self.fleet.trace.record(self.fleet.now, &Step::Joins { seat });
        self.fleet.schedule(self.fleet.now + 1, Planned::Start(seat));
    }

    /// Wipes the machine's disk, and makes the machine available for a new member.
    fn retire(&mut self, seat: usize) {
        disks::empty(&mut self.fleet, seat);
        let member = &mut self.fleet.machines[seat];
        member.retired.push(member.identity.id);
        member.standing = Standing::Spare;
    }

    pub(super) fn use_again(&mut self) {
        let removed = self.fleet.machines.iter().position(|m| m.standing == Standing::Removed);
        if let Some(seat) = removed {
            self.retire(seat);
        }
    }

    // --- Sending requests.

    fn send_errand(&mut self, actor: usize, seat: usize, wish: &Wish) {
        let wire = self.call_up(actor, seat, Listener::Client);
        self.fleet.trace.record(self.fleet.now, &Traffic::Wishes { seat, what: &wish.path });
        self.fleet.trace.strike(Fault::Membership);
        let (removes, until) = (wish.method == "DELETE", self.fleet.now + PATIENCE);
        let authorization = self.callers.as_ref().map(|_| callers::root_authorization());
        let text = wish.text(authorization.as_deref());
        self.operator(actor).line = Some(Errand { wire, text, removes, until });
        self.on_operator_wire(actor, wire);
    }

    /// The operator's connection can be read or written, or is broken.
    pub(super) fn on_operator_wire(&mut self, actor: usize, wire: WireId) {
        let Actor::Operator(operator) = &mut self.actors[actor] else { return };
        let Some(errand) = operator.line.as_mut().filter(|errand| errand.wire == wire) else {
            return;
        };
        match self.fleet.wires.write(wire, 0, &errand.text) {
            Written::Taken(count) => drop(errand.text.split_to(count)),
            Written::Blocked => {}
            Written::Broken => return self.end_errand(actor, false),
        }
        match self.fleet.wires.read(wire, 0, 64 << 10) {
            Read::Bytes(answer) => {
                let text = String::from_utf8_lossy(&answer);
                text.find("etcdserver: ")
                    .inspect(|at| self.fleet.trace.coverage.error(&text[*at..]));
                // A 5xx status may be a timeout, after which the change can still commit.
                let is_sure =
                    [&b"HTTP/1.1 2"[..], b"HTTP/1.1 4"].iter().any(|s| answer.starts_with(s));
                self.end_errand(actor, is_sure);
            }
            Read::Nothing => {}
            Read::End | Read::Broken => self.end_errand(actor, false),
        }
    }

    fn end_errand(&mut self, actor: usize, is_sure: bool) {
        let operator = self.operator(actor);
        let Some(errand) = operator.line.take() else { return };
        operator.doubts += usize::from(errand.removes && !is_sure);
        self.fleet.wires.close(errand.wire, 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::Crash;

    /// Suppose a third voter joins two others, and one of the two loses its disk before the other has
    /// learned of the addition.
    ///
    /// The survivor cannot be elected without the lost vote. That is no bug in the members, so the
    /// simulator must not inject this loss.
    #[test]
    fn no_disk_is_lost_before_every_voter_knows_who_votes() {
        let mut world = HostWorld::new(4, None, false);
        (0..3).for_each(|seat| world.fleet.start(seat).expect("its disk is new"));
        world.fleet.crash(1, Crash::Process);
        assert!(world.fleet.can_spare(0), "the one that is away knows all three");
        let third = world.fleet.machines[2].identity.id;
        world.fleet.machines[1].voters.remove(&third);
        assert!(!world.fleet.can_spare(0));
    }
}
