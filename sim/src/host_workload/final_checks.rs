//! The end of a run: heals all faults, requires progress, cuts the power, and checks all responses.
//!
//! An actor is a simulated client of any kind. A seat is a machine's index. The cluster has "settled" when all
//! members follow one leader, have caught up, and have no work left.

use std::time::Duration;

use quorra_core::format::Level;
use quorra_core::history::Stage;
use quorra_core::raft::Index;
use quorra_core::replica::{LeaderReason, Response};
use quorra_core::store::v2::ErrorKind;

use super::client::{Client, Dialect};
use super::operator::Operator;
use super::{Actor, HISTORY, HostWorld, watcher};
use crate::chance::nanos;
use crate::check::lifetimes::overdue;
use crate::check::memory::{self, Healed};
use crate::check::size::{check_chunks, overgrown};
use crate::check::{Rule, Under, Verdict, leases, replay, require, services};
use crate::disk::Crash;
use crate::faults::Fault;
use crate::fleet::machine::Machine;
use crate::fleet::{BACKUP_PATIENCE, SECOND, Workload, doctor};
use crate::history::Outcome;
use crate::member::Standing;
use crate::wires::BURST_BYTES;
use crate::wires::WireId;
use crate::world::{Step, World, disks, idle, processes, slow_disks};

/// How long open calls and the cluster's last election may take once faults have ended.
const PATIENCE: Duration = Duration::from_secs(60);

impl HostWorld {
    /// Whether a leader has stepped down because of low bandwidth.
    ///
    /// The simulated network delivers a burst of bytes only when all of it is transmitted, which can take
    /// longer than an election timeout. To the members that looks like a link that drops entries.
    fn has_resigned_during_burst(&self) -> bool {
        let silence = self.fleet.wires.network.sending_time(BURST_BYTES);
        let mut replicas = self.fleet.machines.iter().filter_map(Machine::replica);
        silence > nanos(self.fleet.swarm.knobs.election_timeout)
            && replicas.any(|it| it.leader_reason() == LeaderReason::NoCommits)
    }

    /// Ends the faults, requires the cluster to recover, and runs the final checks.
    pub(super) fn finish(&mut self) -> Verdict {
        if self.fleet.swarm.is_calm() && !self.has_resigned_during_burst() {
            self.fleet.histories[HISTORY].was_quiet()?;
        }
        let raised = self.raised_alarm();
        if let Some(leader) = self
            .fleet
            .leader()
            .filter(|_| self.fleet.swarm.is_fast() && self.tenants.is_none() && raised.is_none())
            && let Some(leader) = self.fleet.machines[leader].replica()
        {
            leases::check_timely(
                self.fleet.now,
                leader,
                &self.history,
                &self.fleet.histories[HISTORY].whole_ledger()?,
            )?;
        }
        self.audit.check(&self.history)?;
        self.fleet.end_faults();
        if self.fleet.swarm.is_calm() {
            // Check the watches now: a later write would wake a hanging stream, and hide the bug.
            self.await_watches()?;
        }
        self.end_succession();
        self.hold_minority_down();
        self.settle("a majority is healed").under(Rule::Recovers)?;
        self.fleet.machines.iter_mut().for_each(|member| member.held_down = false);
        // Restart members with damaged disks now: one that refuses to start must do so while the
        // operator is still there to replace it.
        for seat in 0..self.fleet.machines.len() {
            if self.fleet.machines[seat].disk.is_damaged() {
                self.fleet.crash(seat, Crash::Process);
            }
        }
        self.settle("everyone is healed").under(Rule::Recovers)?;
        self.write_to_slow_disks()?;
        self.settle_watches()?;
        self.disconnect_actors().under(Rule::Bounded)?;
        self.await_backup()?;
        self.stay_idle()?;
        processes::check_states(&mut self.fleet)?;
        for member in self.fleet.machines.iter().filter(|member| !member.disk.is_damaged()) {
            check_chunks(&member.disk, &self.fleet.swarm.knobs).under(Rule::Bounded)?;
        }
        // Connections release their buffers after one idle second.
        let idle = self.fleet.now + nanos(Duration::from_millis(1_300));
        self.run_until(|world| world.fleet.now >= idle)?;
        let found =
            self.fleet.machines.iter().map(|member| member.disk.most_found()).max().unwrap_or(0);
        for seat in 0..self.fleet.machines.len() {
            if let Some(process) = self.fleet.machines[seat].process.take() {
                let most = memory::bound(
                    process.host.replica(),
                    &self.fleet.swarm.knobs,
                    self.fleet.histories[HISTORY].ledger(),
                    (found, self.fleet.machines.len() - 1),
                );
                self.healed.push(Healed { seat, most, process: Box::new(process.host) });
            }
            self.fleet.crash(seat, Crash::Power);
        }
        self.settle("everyone lost power").under(Rule::Recovers)?;
        let ledger = self.fleet.histories[HISTORY].whole_ledger()?;
        for member in self.fleet.machines.iter().filter(|m| m.standing == Standing::Removed) {
            self.fleet.histories[HISTORY].left(member.identity.id)?;
        }
        self.fleet
            .machines
            .iter()
            .for_each(|member| self.fleet.skew.note(&member.clock, self.fleet.now));
        let applied_at = self.fleet.histories[HISTORY].applied_at();
        let times = self
            .fleet
            .skew
            .times(applied_at, self.fleet.machines.iter().map(|member| &member.clock));
        services::check(&ledger, &self.observations)?;
        replay::check(&ledger, &[], &self.history, times)?;
        let (changes, compactions) = replay::v3_past(&ledger)?;
        self.v3_watched.iter().try_for_each(|watch| watch.check(&changes, &compactions))?;
        let window = self.fleet.swarm.knobs.v2_history_events as u64;
        watcher::check(&self.watched, &replay::v2_events(&ledger)?, window).under(Rule::Watch)?;
        watcher::check_permissions(&self.watched, &replay::v2_rules(&ledger)?)
            .under(Rule::Permission)
    }

    fn await_backup(&mut self) -> Verdict {
        let Some(goal) = self.fleet.backup_goal(0) else { return Ok(()) };
        let end = self.fleet.now + BACKUP_PATIENCE;
        while !self.fleet.is_backed_up(0, goal) && self.fleet.now < end {
            let next = self.fleet.now + SECOND / 4;
            self.run_until(|world| world.fleet.now >= next)?;
        }
        self.fleet.check_backup(0, goal)
    }

    fn write_to_slow_disks(&mut self) -> Verdict {
        let Some(scene) = slow_disks::Scene::begin(&mut self.fleet) else { return Ok(()) };
        let actor = self.actors.len();
        self.actors.push(Actor::Client(Client::probing(scene.writer, Dialect::V2)));
        self.epochs.push(0);
        self.rest(actor, Duration::from_millis(1));
        self.react()?;
        self.run_until(|world| scene.is_over(&world.fleet, world.fleet.now))?;
        scene.end(&mut self.fleet)?;
        self.dismiss(actor);
        self.settle("the disks are fast again").under(Rule::Recovers)
    }

    /// In some runs, leaves the settled cluster alone for a while, and checks that it becomes idle.
    fn stay_idle(&mut self) -> Verdict {
        // Backups write Raft snapshots on a timer, so a cluster with backups is never idle.
        if self.fleet.backs_up() || !self.fleet.chance.per_mille(300) {
            return Ok(());
        }
        let (settled, rest) = (idle::sample(&mut self.fleet), self.fleet.now + idle::SETTLING);
        self.run_until(|world| world.fleet.now >= rest)?;
        let rested = idle::sample(&mut self.fleet);
        self.run_until(|world| world.fleet.now >= rest + idle::WATCHED)?;
        idle::check(&mut self.fleet, &settled, &rested)
    }

    /// The seats of the voters, according to the member with the highest applied index.
    fn voting_seats(&self) -> Vec<usize> {
        let replicas = self.fleet.machines.iter().filter_map(Machine::replica);
        let furthest = replicas.max_by_key(|replica| replica.status().applied_index);
        let voters = furthest.map(|replica| replica.membership().configuration().voters);
        let voters = voters.unwrap_or_default();
        let seats = 0..self.fleet.machines.len();
        seats.filter(|seat| voters.contains(&self.fleet.machines[*seat].identity.id)).collect()
    }

    /// In half of the runs, keeps as many voters down as the quorum tolerates.
    fn hold_minority_down(&mut self) {
        let mut seats = self.voting_seats();
        // A pending membership change may reduce the number of tolerated failures by one.
        let moves = usize::from(self.fleet.swarm.faults.contains_key(&Fault::Membership));
        let may_miss = (seats.len().saturating_sub(1) / 2).saturating_sub(moves);
        // A new member that has not applied its own addition yet cannot be counted on for a quorum. One that
        // is down may not have applied it either.
        let joins = |m: &Machine| match m.replica() {
            Some(replica) => !replica.membership().members.contains_key(&m.identity.id),
            None => m.standing == Standing::Member && m.founders.is_empty(),
        };
        let is_gone = |m: &&Machine| m.disk.is_damaged() || m.standing.is_gone() || joins(m);
        let gone = self.fleet.machines.iter().filter(is_gone).count()
            + usize::from(self.fleet.shared.rolled_back.is_some());
        seats.retain(|seat| self.fleet.machines[*seat].standing == Standing::Member);
        self.fleet.chance.shuffle(&mut seats);
        if self.fleet.chance.per_mille(500) {
            for seat in seats.iter().take(may_miss.saturating_sub(gone)) {
                self.fleet.crash(*seat, Crash::Process);
                self.fleet.machines[*seat].held_down = true;
            }
        }
    }

    /// Finds an initial member that took writes under an older version, and was upgraded before it had the
    /// cluster's shared key.
    ///
    /// It cannot prove that its data belongs to this cluster, so the operator has to replace it.
    fn refused_upgraded_member(&self) -> Option<usize> {
        let all =
            || self.fleet.machines.iter().map(|member| member.replica().map(|it| it.standing()));
        all().position(|own| {
            let own = own.filter(|own| matches!(own.stage, Stage::Upgraded { proposed: None }));
            own.is_some_and(|own| {
                all().flatten().any(|it| it.is_final() && it.conflict(&own).is_some())
            })
        })
    }

    /// Finds a new voter that the cluster refuses because the voter runs an older version.
    ///
    /// This happens if the current version bootstrapped the cluster with a peer secret. The operator is then
    /// told to upgrade the voter.
    fn refused_old_voter(&self) -> Option<usize> {
        let leader = self.fleet.leader();
        // A follower refuses the voter too, if it has stopped before it learned of the voter's start.
        self.fleet.running().into_iter().find_map(|seat| {
            let refuser = self.fleet.machines[seat].replica()?;
            refuser.standing().foundation().filter(|_| self.fleet.swarm.knobs.has_peer_secret)?;
            self.fleet.machines.iter().position(|member| {
                member.replica().is_some_and(|replica| {
                    let listed = refuser.membership().members.get(&replica.id());
                    (leader == Some(seat) || refuser.standing().is_final())
                        && replica.levels().supported() < Level::CURRENT
                        && listed.is_some_and(|it| !it.is_learner && it.client_urls.is_empty())
                })
            })
        })
    }

    /// Starts all members that may run, and requires that they agree on a leader and catch up, and that
    /// each voter serves a write of each API in use.
    fn settle(&mut self, phase: &'static str) -> Verdict {
        self.fleet.trace.record(self.fleet.now, &Step::Phase(phase));
        let patience = PATIENCE + self.fleet.swarm.knobs.election_timeout * 40;
        let deadline = self.fleet.now + nanos(patience);
        for seat in 0..self.fleet.machines.len() {
            self.fleet.start(seat)?;
            self.fleet.wake(seat, self.fleet.now);
        }
        self.react()?;
        self.run_until(|world| world.fleet.now >= deadline || world.unsettled().is_empty())?;
        if doctor::unblock_repair(&mut self.fleet) {
            return self.settle(phase);
        }
        if let Some(seat) = self.refused_old_voter().filter(|_| !self.unsettled().is_empty()) {
            return self.upgrade_and_settle(seat, phase);
        }
        if let Some(seat) = self.refused_upgraded_member().filter(|_| !self.unsettled().is_empty())
        {
            self.fleet.crash(seat, Crash::Power);
            disks::empty(&mut self.fleet, seat);
            self.fleet.machines[seat].standing = Standing::Wiped;
            self.fleet.machines.iter_mut().for_each(|member| member.held_down = false);
            if !self.actors.iter().any(|actor| matches!(actor, Actor::Operator(_))) {
                self.actors.push(Actor::Operator(Operator::default()));
                self.epochs.push(0);
                self.on_operator(self.actors.len() - 1);
            }
            return self.settle(phase);
        }
        require(self.unsettled().is_empty(), || {
            format!("{phase}, and still: {}", self.unsettled())
        })?;
        let mut serving = self.voting_seats();
        serving.retain(|seat| self.fleet.machines[*seat].process.is_some());
        let before = self.actors.len();
        let v3 = (!self.has_v3_users()).then_some(Dialect::V3);
        for seat in serving {
            for dialect in [Dialect::V2].into_iter().chain(v3) {
                self.actors.push(Actor::Client(Client::probing(seat, dialect)));
                self.epochs.push(0);
                self.rest(self.actors.len() - 1, Duration::from_millis(1));
            }
        }
        // A refused voter still receives entries over its older connections, and so may look settled. The
        // operator upgrades it before its clients' writes time out.
        let upgrade_at = self.fleet.now + 4 * SECOND;
        let to_upgrade = |world: &Self| {
            let (unserved, _) = world.unserved(before).filter(|_| world.fleet.now >= upgrade_at)?;
            world.refused_old_voter().filter(|seat| *seat == unserved)
        };
        self.run_until(|world| {
            world.fleet.now >= deadline
                || to_upgrade(world).is_some()
                || world.unserved(before).is_none() && world.unsettled().is_empty()
        })?;
        if let Some(seat) = to_upgrade(self) {
            self.dismiss(before);
            return self.upgrade_and_settle(seat, phase);
        }
        require(self.unserved(before).is_none(), || {
            format!("{phase}, and {:?} is not served", self.unserved(before))
        })?;
        self.dismiss(before);
        self.react()?;
        self.run_until(|world| world.fleet.now >= deadline || world.unsettled().is_empty())?;
        // A delayed request may have added an old voter meanwhile.
        if let Some(seat) = self.refused_old_voter().filter(|_| !self.unsettled().is_empty()) {
            return self.upgrade_and_settle(seat, phase);
        }
        require(self.unsettled().is_empty(), || format!("{phase}, and later: {}", self.unsettled()))
    }

    fn upgrade_and_settle(&mut self, seat: usize, phase: &'static str) -> Verdict {
        self.fleet.versions.install_current(seat);
        self.fleet.crash(seat, Crash::Process);
        self.settle(phase)
    }

    /// Finds a client that tests whether a member serves writes (a "probing" client), and whose write has not
    /// been acknowledged yet.
    fn unserved(&self, before: usize) -> Option<(usize, Dialect)> {
        self.actors[before..].iter().find_map(|actor| match actor {
            Actor::Client(client) if client.served == 0 => {
                let seat = client.probes.unwrap_or(0);
                let stays = self.fleet.machines[seat].standing == Standing::Member;
                stays.then_some((seat, client.dialect))
            }
            _ => None,
        })
    }

    /// Disconnects and stops the probing clients, which are the actors from index `before` on.
    fn dismiss(&mut self, before: usize) {
        for actor in before..self.actors.len() {
            self.leave(actor);
            if let Actor::Client(client) = &mut self.actors[actor] {
                client.probes = None;
            }
        }
    }

    /// Requires every open watch to catch up. Sometimes first adds a watch of the entire history.
    fn settle_watches(&mut self) -> Verdict {
        if let Some(leader) =
            self.fleet.leader().filter(|_| !self.has_v3_users() && self.fleet.chance.per_mille(500))
        {
            self.watch_whole_past(leader);
            self.react()?;
            let begun = self.fleet.now + nanos(Duration::from_millis(50));
            self.run_until(|world| world.fleet.now >= begun)?;
        }
        self.await_watches()
    }

    fn await_watches(&mut self) -> Verdict {
        let ledger = self.fleet.histories[HISTORY].whole_ledger()?;
        let (events, (changes, _)) = (replay::v2_events(&ledger)?, replay::v3_past(&ledger)?);
        let unaware = |world: &Self| {
            let poll = || world.unanswered_poll(&events).map(|it| format!("the v2 {it:?}"));
            world
                .lagging_watch(&changes)
                .map(|call| format!("the watch of call {call}"))
                .or_else(poll)
        };
        // The slowest client reads 18 KB/s, and may request a history of large values three times.
        let deadline = self.fleet.now + nanos(PATIENCE);
        self.run_until(|world| world.fleet.now >= deadline || unaware(world).is_none())?;
        let Some(silent) = unaware(self) else { return Ok(()) };
        Err(Rule::Answered
            .broken(&format!("{silent} lacks an event or a confirmation, and gets nothing")))
    }

    /// Whether a running member of the cluster holds this connection open.
    pub(super) fn is_served(&self, wire: WireId) -> bool {
        // A member that was removed before it received its first entry has no peer to learn that from,
        // so the other members' state is consulted.
        let is_removed = |member: &Machine| {
            let mut replicas = self.fleet.machines.iter().filter_map(Machine::replica);
            replicas.any(|replica| replica.membership().removed.contains(&member.identity.id))
        };
        let mut members = self
            .fleet
            .machines
            .iter()
            .filter(|it| it.standing == Standing::Member && !is_removed(it));
        members.any(|member| member.process.as_ref().is_some_and(|process| process.serves(wire)))
    }

    /// Disconnects all actors, and requires members to release their connections, requests and
    /// watchers.
    fn disconnect_actors(&mut self) -> Verdict {
        for actor in 0..self.actors.len() {
            match &self.actors[actor] {
                Actor::Client(_) => self.leave(actor),
                Actor::Watcher(_) => self.end_watch(actor, true),
                Actor::V3Watcher(_) => self.end_v3_watches(actor, true),
                Actor::Tenant(_) => self.drop_tenant(actor),
                Actor::Administrator(_) => self.drop_errand(actor),
                Actor::Hostile(_) => self.drop_hostile(actor),
                Actor::Operator(_) => self.send_operator_home(actor),
            }
        }
        for _ in 0..5 {
            self.fleet.wires.probe_all();
            self.react()?;
            let deadline = self.fleet.now + nanos(PATIENCE / 5);
            self.run_until(|world| world.fleet.now >= deadline || world.left_behind().is_none())?;
        }
        require(self.left_behind().is_none(), || {
            format!("actors left something behind: {:?}", self.left_behind())
        })
    }

    /// A member that still keeps an actor's connection, or requests and watchers.
    fn left_behind(&self) -> Option<(usize, Option<WireId>, usize)> {
        self.fleet.running().into_iter().find_map(|seat| {
            let process = self.fleet.machines[seat].process.as_ref()?;
            let (wire, requests) = (process.client(), process.host.requests_open());
            let state = process.host.replica().state();
            let requests =
                requests + state.v3().watchers() + state.v2().statistics().watchers as usize;
            (wire.is_some() || requests > 0).then_some((seat, wire, requests))
        })
    }

    /// Describes why the cluster has not settled yet. Empty if it has.
    fn unsettled(&self) -> String {
        let Some(leader) = self.fleet.leader() else { return "nobody leads".into() };
        let Some(replica) = self.fleet.machines[leader].replica() else {
            return "nobody leads".into();
        };
        let lead = replica.status();
        let open: usize = (0..self.actors.len()).map(|actor| self.open_calls(actor)).sum();
        if open > 0 {
            return format!("{open} calls are open");
        }
        if self.next_remedy().is_some() {
            return "the store is full, or an alarm is active".into();
        }
        if self.is_replacing() && !self.fleet.machines.iter().any(|member| member.held_down) {
            return "a member that lost its disk is not replaced".into();
        }
        let is_whole =
            self.fleet.machines.iter().all(|it| !it.held_down && !it.standing.leaves_a_gap());
        if is_whole && self.fleet.versions.is_raise_due(replica) {
            return "the format level has not risen".into();
        }
        if let Some((lease, _)) = replica.state().v3().leases(None).next() {
            return format!("nobody keeps {lease:?} alive, and it is still there");
        }
        for (seat, member) in self.fleet.machines.iter().enumerate() {
            if !replica.membership().members.contains_key(&member.identity.id) {
                continue;
            }
            if member.standing.is_free() {
                return format!("m{seat} was added and is not started");
            }
            let Some(follower) = member.replica() else {
                if member.held_down || member.standing != Standing::Member {
                    continue;
                }
                return format!("m{seat} does not run");
            };
            if self.fleet.shared.is_stopping(seat) {
                return format!("m{seat} was asked to stop, and has not");
            }
            if follower.is_repairing() {
                return format!("m{seat} has not completed its self-repair");
            }
            let shown = follower.status();
            let follows = follower.raft().leader() == Some(self.fleet.machines[leader].identity.id);
            if !follows || shown.applied_index != lead.applied_index {
                let Index(applied) = shown.applied_index;
                let commit = lead.commit_index;
                return format!("m{seat} has applied {applied} of {commit}, follows {follows}");
            }
            let history = (self.fleet.histories[HISTORY].ledger(), member.incarnation);
            let overgrown = overgrown(&member.disk, follower, &self.fleet.swarm.knobs, history);
            if !overgrown.is_empty() {
                return format!("m{seat}: {overgrown}");
            }
        }
        let time = replica.time(self.fleet.machines[leader].clock.read(self.fleet.now));
        overdue(replica.state().v2(), time)
    }

    /// Whether an answer shows that a member serves.
    pub(super) fn serves(outcome: &Outcome) -> bool {
        match outcome {
            Outcome::Answered(_, response) => !matches!(
                &**response,
                Response::V2(Err(error)) if error.kind == ErrorKind::Unauthorized
            ),
            _ => false,
        }
    }
}
