//! What the operator does while faults strike. The next action often begins before the last has ended.

use quorra_net::procedures::start::RecordFile;

use super::intent::{Command, Naming};
use super::settings::Listing;
use super::{CLONE, MACHINES, MILLISECOND, OperatorWorld, SECOND};
use crate::chance::nanos;
use crate::check::Verdict;
use crate::fleet::waiting::Waiting;
use crate::story::Kind;

#[derive(Clone, Copy, Debug)]
enum Action {
    WipeOne,
    WipeMajority,
    Move,
    Mistype,
    StartNamesake,
    CopyDisk,
    ScaleUp,
    ScaleDown,
    Force,
    LeaveForceFlag,
    ResetFirst,
    Restore,
    ChangeVersion,
    DamageFile,
    RecycleAddress,
    AddNeighbor,
}

/// These actions create no second cluster, unless the flags let a wiped member bootstrap again.
const ROUTINE: [Action; 7] = [
    Action::DamageFile,
    Action::WipeOne,
    Action::Move,
    Action::Mistype,
    Action::StartNamesake,
    Action::ScaleUp,
    Action::ScaleDown,
];
const DRASTIC: [Action; 9] = [
    Action::RecycleAddress,
    Action::AddNeighbor,
    Action::Force,
    Action::WipeMajority,
    Action::WipeMajority,
    Action::CopyDisk,
    Action::Force,
    Action::LeaveForceFlag,
    Action::Restore,
];

impl OperatorWorld {
    pub(super) async fn operate(&mut self) -> Verdict {
        let mut actions = ROUTINE.to_vec();
        if self.fleet.chance.per_mille(550) {
            actions.extend(DRASTIC.iter().chain(&DRASTIC));
        }
        self.fleet.chance.shuffle(&mut actions);
        actions.truncate(2 + self.fleet.chance.index(4));
        if self.deployment.begins_with_previous_version {
            actions.extend([Action::ChangeVersion; 3]);
        }
        if self.deployment.grows_from_one {
            actions.extend([Action::ResetFirst; 2]);
        }
        self.deploy().await?;
        // Often begin with an upgrade or a restore. Otherwise too few of them would coincide with each fault.
        let mut first =
            self.deployment.begins_with_previous_version.then_some(Action::ChangeVersion);
        if first.is_none() && self.fleet.chance.per_mille(250) {
            self.wait_until(10 * SECOND, |world| world.snapshot.is_some()).await?;
            first = Some(Action::Restore);
        }
        let end = self.fleet.now + nanos(self.fleet.swarm.trouble);
        while self.fleet.now < end {
            let action = first.take().unwrap_or_else(|| self.fleet.chance.pick(&actions));
            self.note(Kind::Phase, format!("operator: {action:?}, with {:?}", self.wanted));
            if self.fleet.chance.per_mille(100) {
                self.age();
            }
            self.act(action).await?;
            let longest = self.fleet.chance.pick(&[300 * MILLISECOND, 3 * SECOND, 8 * SECOND]);
            self.pause(longest).await?;
        }
        Ok(())
    }

    async fn act(&mut self, action: Action) -> Verdict {
        let victim = self.fleet.chance.pick(&self.wanted);
        match action {
            Action::WipeOne => self.wipe_one(victim).await,
            Action::WipeMajority => self.wipe_majority().await,
            Action::Move => self.move_member(victim).await,
            Action::Mistype => self.mistype().await,
            Action::StartNamesake => self.start_namesake(victim).await,
            Action::CopyDisk => self.copy_disk(victim).await,
            Action::ScaleUp => self.scale_up().await,
            Action::ScaleDown => self.scale_down().await,
            Action::Force => self.force_one(victim).await,
            Action::LeaveForceFlag => self.leave_force_flag(victim).await,
            Action::ResetFirst => self.reset_first().await,
            Action::Restore if self.fleet.chance.per_mille(200) => self.restore_twice().await,
            Action::Restore => self.restore().await,
            Action::ChangeVersion => self.change_version().await,
            Action::DamageFile => match self.fleet.chance.index(3) {
                0 => self.start_incomplete_restore().await,
                1 => self.start_with_damage(victim, RecordFile::Incarnation, "garbage").await,
                _ => {
                    self.start_with_damage(victim, RecordFile::Incarnation, "18446744073709551615")
                        .await
                }
            },
            Action::RecycleAddress => self.recycle_address(victim).await,
            Action::AddNeighbor => self.add_neighbor().await,
        }
    }

    pub(super) async fn pause(&mut self, longest: u64) -> Verdict {
        let time = self.fleet.chance.between(0, longest);
        self.wait(time).await
    }

    /// Starts the initial members. A minority of them may stay down.
    async fn deploy(&mut self) -> Verdict {
        if self.deployment.grows_from_one {
            self.services[0].listing = Listing::Alone;
            self.enable(0, 0);
            return self.grow_from(0).await;
        }
        let count = self.wanted.len();
        if count > 2
            && !self.deployment.requires_all_members
            && self.fleet.swarm.knobs.append_bytes_target == 1
            && self.fleet.chance.per_mille(500)
        {
            return self.deploy_with_late_joiner().await;
        }
        if count > 2 && self.fleet.chance.per_mille(80) {
            return self.deploy_with_stale_directory().await;
        }
        let may_wait = !self.deployment.requires_all_members && self.fleet.chance.per_mille(400);
        let unstarted = if may_wait { self.fleet.chance.index(count.div_ceil(2)) } else { 0 };
        (0..count - unstarted).for_each(|at| self.enable(at, SECOND));
        if self.fleet.chance.per_mille(900) {
            self.wait_until(15 * SECOND, |world| world.ledger.writes_held(0) > 2).await?;
        }
        self.pause(2 * SECOND).await
    }

    /// Starts one initial member late, with `--initial-cluster-state=existing`.
    ///
    /// It is the member that the first log entry adds, so with only that entry it appears to be the sole
    /// voter. It is isolated at exactly that point.
    async fn deploy_with_late_joiner(&mut self) -> Verdict {
        let mut others = self.wanted.clone();
        others.sort_by_key(|at| self.newcomer(*at).intended().member);
        let late = others.remove(0);
        others.iter().for_each(|at| self.enable(*at, SECOND));
        self.wait_until(15 * SECOND, |world| world.ledger.writes_held(others[0]) > 2).await?;
        self.services[late].listing = Listing::Members;
        self.enable(late, 0);
        self.wait_until(5 * SECOND, |world| {
            world.fleet.machines[late].replica().is_some_and(|it| it.raft().last().index.0 > 0)
        })
        .await?;
        self.fleet.wires.network.isolate(late, None, MACHINES);
        self.wait(3 * SECOND).await?;
        self.fleet.wires.network.heal();
        self.services[late].listing = Listing::Wanted;
        Ok(())
    }

    /// The machines that the operator does not want in the cluster, and that have no current member.
    pub(super) fn free_machines(&self) -> Vec<usize> {
        let is_member = |at| self.ledger.current_members().any(|(_, it)| it.machine == at);
        (0..CLONE).filter(|at| !self.wanted.contains(at) && !is_member(*at)).collect()
    }

    /// Takes a free machine into use under this name.
    fn provision(&mut self, at: usize, name: String, listing: Listing) -> Verdict {
        self.wipe(at)?;
        (self.fleet.machines[at].flags.name, self.services[at].listing) = (name, listing);
        Ok(())
    }

    /// Gives a machine the name of `original` and a copy of its disk.
    pub(crate) fn provision_copy(&mut self, original: usize, at: usize) -> Verdict {
        let listing = Listing::Copied(self.named(&self.wanted));
        self.provision(at, self.fleet.machines[original].flags.name.clone(), listing)?;
        self.fleet.copy_disk(original, at);
        (self.services[at].id, self.services[at].history) =
            (self.services[original].id, self.services[original].history);
        self.ledger.copied(original, at);
        Ok(())
    }

    /// Starts a command and a machine, in either order.
    async fn in_any_order(&mut self, command: &Command, at: usize) -> Verdict {
        self.enable(at, 2 * SECOND);
        self.pause(SECOND).await?;
        self.start_carelessly(command);
        Ok(())
    }

    pub(super) async fn wipe_one(&mut self, at: usize) -> Verdict {
        self.wipe(at)?;
        self.services[at].listing = Listing::Wanted;
        if self.deployment.rejoins_wiped && self.fleet.chance.per_mille(800) {
            self.enable(at, 2 * SECOND);
            return Ok(());
        }
        if self.fleet.chance.per_mille(800) {
            self.services[at].listing = Listing::Members;
        }
        self.pause(3 * SECOND).await?;
        let (name, gives_url) =
            (self.fleet.machines[at].flags.name.clone(), self.fleet.chance.per_mille(500));
        self.in_any_order(&Command::Replace { name, to: at, gives_url }, at).await
    }

    /// A majority restarts empty, while the others run, are cut off or are down.
    async fn wipe_majority(&mut self) -> Verdict {
        let mut machines = self.wanted.clone();
        self.fleet.chance.shuffle(&mut machines);
        let (wiped, intact) = machines.split_at(machines.len() / 2 + 1);
        match self.fleet.chance.index(4) {
            0 => {}
            1 => {
                self.fleet.wires.network.separate(wiped, intact);
                self.fleet.wires.network.separate(intact, wiped);
            }
            _ => intact.iter().for_each(|at| self.disable(*at)),
        }
        for at in wiped {
            self.wipe(*at)?;
            self.services[*at].listing = Listing::Wanted;
            self.enable(*at, SECOND);
        }
        self.pause(15 * SECOND).await?;
        self.fleet.wires.network.heal();
        intact.iter().for_each(|at| self.enable(*at, SECOND));
        Ok(())
    }

    /// Replaces a member, running or not, by one on another machine.
    async fn move_member(&mut self, from: usize) -> Verdict {
        let Some(&to) = self.free_machines().last() else { return Ok(()) };
        let name = self.fleet.machines[from].flags.name.clone();
        self.provision(to, name.clone(), Listing::Members)?;
        self.wanted.iter_mut().filter(|at| **at == from).for_each(|at| *at = to);
        if self.fleet.chance.per_mille(300) {
            self.disable(from);
        }
        self.in_any_order(&Command::Replace { name, to, gives_url: true }, to).await
    }

    /// Adds a learner, and then replaces a member that does not exist.
    async fn mistype(&mut self) -> Verdict {
        let Some(&at) = self.free_machines().first() else { return Ok(()) };
        self.provision(at, format!("learner{at}"), Listing::Members)?;
        self.start_command(Command::Add { at, is_learner: true });
        self.pause(SECOND).await?;
        self.in_any_order(&Command::Typo("infar1".into()), at).await
    }

    /// Starts an empty machine with the name and flags of `original`, but its own address. Often `original`
    /// is down meanwhile.
    async fn start_namesake(&mut self, original: usize) -> Verdict {
        let mut listed = self.named(&self.wanted);
        if self.fleet.chance.per_mille(300) {
            listed.iter_mut().filter(|(_, at)| *at == original).for_each(|(_, at)| *at = CLONE);
        }
        self.provision(
            CLONE,
            self.fleet.machines[original].flags.name.clone(),
            Listing::Copied(listed),
        )?;
        self.enable(CLONE, SECOND);
        if self.fleet.chance.per_mille(800) {
            self.disable(original);
        }
        self.pause(10 * SECOND).await?;
        self.enable(original, 0);
        Ok(())
    }

    /// Starts a copy of a member's disk at another address, sooner or later.
    async fn copy_disk(&mut self, original: usize) -> Verdict {
        if self.services[original].id.is_none() {
            return Ok(());
        }
        self.provision_copy(original, CLONE)?;
        self.pause(3 * SECOND).await?;
        self.enable(CLONE, 0);
        self.pause(5 * SECOND).await?;
        self.disable(CLONE);
        Ok(())
    }

    /// Adds up to two members, which may never start. The old members may restart meanwhile, as Kubernetes
    /// pods do.
    async fn scale_up(&mut self) -> Verdict {
        let (old, free) = (self.wanted.clone(), self.free_machines());
        let restarts = self.fleet.chance.per_mille(400);
        let new = free.into_iter().take(2.min(5 - old.len())).collect::<Vec<_>>();
        self.wanted.extend(&new);
        if restarts {
            old.iter().for_each(|at| self.disable(*at));
        }
        for at in new {
            let adds_itself = self.deployment.rejoins_wiped && self.fleet.chance.per_mille(700);
            let listing = if adds_itself || restarts { Listing::Wanted } else { Listing::Members };
            self.provision(at, format!("added{at}-{}", self.fleet.now / SECOND), listing)?;
            if !adds_itself {
                let is_learner = self.fleet.chance.per_mille(300);
                self.start_carelessly(&Command::Add { at, is_learner });
            }
            if adds_itself || self.fleet.chance.per_mille(500) {
                self.enable(at, 2 * SECOND);
            }
        }
        self.pause(6 * SECOND).await?;
        old.iter().for_each(|at| self.enable(*at, SECOND));
        Ok(())
    }

    /// Retires the last machines. They are stopped before or after that.
    async fn scale_down(&mut self) -> Verdict {
        let staying = self.wanted.len().saturating_sub(1 + self.fleet.chance.index(2)).max(1);
        let leaving = self.wanted.split_off(staying);
        if leaving.is_empty() {
            return Ok(());
        }
        if self.fleet.chance.per_mille(200) {
            self.disable(leaving[0]);
        }
        let naming = self.fleet.chance.pick(&[Naming::Names, Naming::Pairs, Naming::Keep]);
        let given = self.named(if naming == Naming::Keep { &self.wanted } else { &leaving });
        let run = self.start_carelessly(&Command::Retire(naming, given));
        self.wait_until(5 * SECOND, |world| world.runs[run].result.is_some()).await?;
        if self.runs[run].result == Some(Ok(())) {
            leaving.into_iter().for_each(|at| self.disable(at));
        }
        Ok(())
    }
}
