//! After the faults, the operator follows the runbooks. Every procedure must now complete.

use quorra_core::format::Level;

use super::intent::{Command, Naming};
use super::settings::{HistoryFlags, Listing};
use super::{CLONE, MACHINES, OperatorWorld, SECOND};
use crate::check::{Rule, Verdict, Violation};
use crate::fleet::doctor;
use crate::fleet::machine::address_of;
use crate::fleet::waiting::Waiting;
use crate::story::Kind;
use crate::world::{World, processes};

/// The time for one procedure, including restarts by the supervisor.
const PATIENCE: u64 = 90 * SECOND;
/// The limit on the steps of `complete_cluster`. Each makes one machine a voter, or retires some.
const STEPS_MAX: usize = 2 * MACHINES;

/// A member, as the leader lists it.
#[derive(Clone, Copy)]
struct Listed {
    at: usize,
    is_learner: bool,
    /// Its machine runs with its ID.
    is_running: bool,
}

impl OperatorWorld {
    pub(super) async fn finish(&mut self) -> Verdict {
        self.fleet.end_faults();
        (0..MACHINES).for_each(|at| self.fleet.wires.power(at, true));
        self.fleet.wires.probe_all();
        (0..self.runs.len()).for_each(|run| self.interrupt(run));
        self.services.iter_mut().for_each(|it| it.history_flags = HistoryFlags::default());
        // Start every machine that has data, so that members of diverged clusters can detect each other.
        for at in 0..MACHINES {
            if self.services[at].id.is_some() {
                self.enable(at, SECOND);
            }
        }
        self.wait(4 * SECOND).await?;
        if let running @ [_, ..] = &self.fleet.running()[..] {
            let at = self.fleet.chance.pick(running);
            doctor::check_verdict(self, at).await?;
        }
        for at in 0..MACHINES {
            if self.fleet.machines[at].replica().is_none() {
                self.disable(at);
            }
        }
        // Requests of the processes that were just stopped can still arrive.
        self.wait(SECOND).await?;
        for at in 0..MACHINES {
            if self.services[at].id.is_some() {
                self.enable(at, 0);
            }
        }
        if self.ledger.has_split || !self.serves_writes(15 * SECOND).await? {
            Rule::Recovers.require(self.ledger.has_split || !self.has_quorum(), || {
                "a quorum of the voters has its data, but no write succeeds".into()
            })?;
            self.recover_from_disaster().await?;
        }
        // If clusters have diverged, the operator has kept only one, so only writes from now on must survive.
        let kept_from = if self.ledger.has_split { self.fleet.now } else { 0 };
        self.complete_cluster().await?;
        self.check_end(kept_from).await
    }

    async fn serves_writes(&mut self, limit: u64) -> Result<bool, Violation> {
        let began = Some(self.fleet.now);
        self.wait_until(limit, |world| {
            world.ledger.newest_acknowledged() > began && world.leader().is_some()
        })
        .await
    }

    async fn require_writes(&mut self) -> Verdict {
        let serves = self.serves_writes(PATIENCE).await?;
        Rule::Recovers.require(serves, || "no write succeeds".into())
    }

    fn has_quorum(&self) -> bool {
        let voters = self.ledger.current_members().filter(|(_, member)| member.is_voter);
        let (intact, lost): (Vec<_>, Vec<_>) =
            voters.partition(|(id, member)| self.services[member.machine].id == Some(*id));
        intact.len() > lost.len()
    }

    /// Keeps the directory with the most writes, forces a new cluster on it, and wipes the others.
    async fn recover_from_disaster(&mut self) -> Verdict {
        self.note(Kind::Phase, "disaster recovery".into());
        (0..MACHINES).for_each(|at| self.disable(at));
        (0..MACHINES).for_each(|at| _ = self.install(at, Level::CURRENT));
        let has_own_address = |at: &usize| {
            let member = self.services[*at].id.and_then(|id| self.ledger.member(id));
            member.is_some_and(|member| member.machine == *at) && self.ledger.writes_held(*at) > 0
        };
        let mut candidates: Vec<usize> = (0..CLONE).filter(has_own_address).collect();
        candidates.sort_by_key(|at| self.ledger.writes_held(*at));
        for best in candidates.into_iter().rev() {
            self.force(best).await?;
            if self.fleet.machines[best].replica().is_some() {
                return (0..MACHINES).filter(|at| *at != best).try_for_each(|at| self.wipe(at));
            }
        }
        (0..MACHINES).try_for_each(|at| self.wipe(at))?;
        self.deployment.switches_to_existing = false;
        self.ledger.has_split = true;
        for at in self.wanted.clone() {
            self.services[at].listing = Listing::Wanted;
            self.enable(at, 0);
        }
        self.wait_until(PATIENCE, |world| world.wanted.iter().all(|at| world.votes(*at))).await?;
        Ok(())
    }

    /// Starts a member with `--force-new-cluster` while all are stopped. The start fails if the member is not
    /// in its own member list.
    async fn force(&mut self, at: usize) -> Verdict {
        // Start without the flag first. A member whose previous start was also forced would assume that the
        // operator had only forgotten to remove the flag.
        for forces in [false, true] {
            self.disable(at);
            self.services[at].history_flags.forces = forces;
            self.enable(at, 0);
            self.wait_until(25 * SECOND, |world| world.fleet.machines[at].replica().is_some())
                .await?;
            self.wait(SECOND / 5).await?;
        }
        self.services[at].history_flags.forces = false;
        if self.fleet.machines[at].replica().is_none() {
            self.disable(at);
        }
        Ok(())
    }

    fn listed(&self) -> Vec<Listed> {
        let members =
            self.leader().into_iter().flat_map(|(_, it)| it.membership().members.values());
        let listed = members.filter_map(|member| {
            let (at, _) = address_of(&member.peer_urls[0])?;
            let is_running =
                self.fleet.machines[at].replica().is_some_and(|it| it.id() == member.id);
            Some(Listed { at, is_learner: member.is_learner, is_running })
        });
        listed.collect()
    }

    /// Whether the machine runs a voter, according to both its own member list and the leader's.
    pub(crate) fn votes(&self, at: usize) -> bool {
        let own = self.fleet.machines[at].replica().and_then(|replica| replica.member());
        own.is_some_and(|own| !own.is_learner && !own.name.is_empty())
            && self.listed().iter().any(|it| it.at == at && it.is_running && !it.is_learner)
    }

    fn has_member_without_key(&self) -> bool {
        let running = self.listed().into_iter().filter(|it| it.is_running);
        running
            .filter_map(|it| self.fleet.machines[it.at].replica())
            .any(|it| it.state().cluster_key().is_none())
    }

    /// Retires and replaces members until exactly the wanted machines vote.
    async fn complete_cluster(&mut self) -> Verdict {
        for _ in 0..STEPS_MAX {
            self.require_writes().await?;
            // A member that restarts without the cluster key refuses unlisted peers for 15 seconds.
            self.wait_until(20 * SECOND, |world| !world.has_member_without_key()).await?;
            // There is no member list during a leadership transfer.
            let Some((leader, _)) = self.leader() else { continue };
            let listed = self.listed();
            let is_healthy = |it: &&Listed| it.is_running && !it.is_learner;
            if !listed.iter().filter(is_healthy).any(|it| self.wanted.contains(&it.at)) {
                self.wanted = vec![leader];
            }
            let (staying, unwanted): (Vec<Listed>, Vec<Listed>) =
                listed.iter().partition(|it| self.wanted.contains(&it.at));
            let broken: Vec<Listed> =
                staying.iter().filter(|it| !is_healthy(it)).copied().collect();
            let missing = self.wanted.iter().find(|at| listed.iter().all(|it| it.at != **at));
            if !unwanted.is_empty() || broken.len() > 1 {
                let leaving: Vec<usize> = unwanted.iter().chain(&broken).map(|it| it.at).collect();
                self.retire(&leaving).await?;
            } else if let Some(at) = broken.first().map(|it| it.at).or_else(|| missing.copied()) {
                self.join(at).await?;
            } else {
                return Ok(());
            }
        }
        Err(Rule::Completes.broken("the member list keeps changing"))
    }

    async fn retire(&mut self, machines: &[usize]) -> Verdict {
        // Stop the learners first: one that was promoted during the command would change the quorum.
        for learner in self.listed().iter().filter(|it| it.is_learner) {
            self.disable(learner.at);
        }
        let members =
            self.leader().into_iter().flat_map(|(_, it)| it.membership().members.values());
        let pairs =
            members.filter_map(|it| Some((it.name.clone(), address_of(&it.peer_urls[0])?.0)));
        let pairs = pairs.filter(|(_, at)| machines.contains(at)).collect();
        self.complete(&Command::Retire(Naming::Pairs, pairs)).await?;
        machines.iter().try_for_each(|at| self.wipe(*at))
    }

    /// Makes a machine a voter, from whichever step an earlier attempt has reached.
    async fn join(&mut self, at: usize) -> Verdict {
        if !self.listed().iter().any(|it| it.at == at && it.is_running) {
            self.wipe(at)?;
            // Wait until the cluster has noticed that the old member is down. Before that, `member replace`
            // does not replace it.
            self.wait(3 * SECOND).await?;
        }
        self.services[at].listing = Listing::Members;
        self.enable(at, SECOND);
        if !self.deployment.rejoins_wiped {
            if self.listed().iter().all(|it| it.at != at) {
                self.complete(&Command::Add { at, is_learner: true }).await?;
            }
            let name = self.fleet.machines[at].flags.name.clone();
            self.complete(&Command::Replace { name, to: at, gives_url: true }).await?;
        }
        let votes = self.wait_until(PATIENCE, |world| world.votes(at)).await?;
        Rule::Completes.require(votes, || format!("m{at} does not become a voter"))
    }

    async fn complete(&mut self, command: &Command) -> Verdict {
        let run = self.start_command(command.clone());
        self.wait_until(PATIENCE, |world| world.runs[run].result.is_some()).await?;
        match &self.runs[run].result {
            Some(Ok(())) => Ok(()),
            Some(Err(error)) => {
                Err(Rule::Completes.broken(&format!("command {run} fails: {error}")))
            }
            None => Err(Rule::Completes.broken(&format!("command {run} does not end"))),
        }
    }

    /// Checks that every member catches up and has all writes acknowledged since time `kept_from`, and that
    /// no directory has lost a write.
    async fn check_end(&mut self, kept_from: u64) -> Verdict {
        let time = self.fleet.now;
        self.require_writes().await?;
        self.wait(2 * SECOND).await?;
        let count = self.wanted.iter().map(|at| self.ledger.writes_held(*at)).max().unwrap_or(0);
        let lags = |world: &Self| {
            world.wanted.iter().copied().find(|at| world.ledger.writes_held(*at) < count)
        };
        self.wait_until(PATIENCE, |world| lags(world).is_none()).await?;
        if let Some(at) = lags(self) {
            return Err(Rule::Recovers.broken(&format!("m{at} does not catch up")));
        }
        self.wanted.iter().try_for_each(|at| self.ledger.check_complete(*at, kept_from..time))?;
        let at = self.wanted[0];
        doctor::await_health(self, at).await?;
        self.await_backup(at).await?;
        processes::check_states(&mut self.fleet)?;
        (0..MACHINES).try_for_each(|at| self.check_directory(at))
    }
}
