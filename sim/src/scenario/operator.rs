//! What the operator of a scenario does: flags, starts, restores and the commands of `quorractl`.

use std::time::Duration;

use bytes::Bytes;
use quorra_core::format::Level;
use quorra_core::raft::Term;

use super::Scenario;
use crate::fleet::waiting::Waiting;
use crate::operator_workload::intent::{Command, Naming};
use crate::operator_workload::settings::Listing;

/// A setting of one machine. It applies from the next start, and stays until it is set again.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Flag {
    /// `--name`, which is `infra0` to `infra7` at first.
    Name(&'static str),
    /// `--force-new-cluster`. A wipe removes it.
    ForceNewCluster(bool),
    /// `--initial-cluster` lists only this machine.
    Alone,
    /// `--initial-cluster-state=existing`, with the current members.
    Existing,
    /// The binary supports the data formats up to this version ("format level").
    Version(Level),
    /// `--leader-priority`
    LeaderPriority(u32),
    /// `--initial-cluster` lists the initial members, as it does at first.
    Initial,
    /// Another `--initial-cluster-token`. A wipe removes it.
    OtherToken,
}

impl Scenario {
    /// Changes a machine's settings.
    pub fn set(&mut self, at: usize, flag: Flag) {
        self.step(&format!("m{at} gets the flag {flag:?}"));
        let (flags, service) =
            (&mut self.world.fleet.machines[at].flags, &mut self.world.services[at]);
        match flag {
            Flag::Name(name) => flags.name = name.into(),
            Flag::ForceNewCluster(forces) => service.history_flags.forces = forces,
            Flag::Alone => service.listing = Listing::Alone,
            Flag::Initial => service.listing = Listing::Wanted,
            Flag::OtherToken => service.is_neighbor = true,
            Flag::Existing => service.listing = Listing::Members,
            Flag::LeaderPriority(priority) => flags.leader_priority = priority,
            Flag::Version(level) => flags.version = Some(level),
        }
    }

    /// Gives all machines `--rejoin-wiped`.
    pub fn set_rejoin_wiped(&mut self) {
        self.world.deployment.rejoins_wiped = true;
    }

    /// Gives all machines `--bootstrap-requires-all-members`.
    pub fn set_bootstrap_requires_all_members(&mut self) {
        self.world.deployment.requires_all_members = true;
    }

    /// Gives all machines one backup target.
    pub fn set_backup_target(&mut self) {
        self.world.fleet.enable_backups();
    }

    /// Like `set_backup_target`, with this interval between full backups and this retention window.
    pub fn set_backup_schedule(&mut self, full_interval: Duration, window: Duration) {
        self.set_backup_target();
        self.world.fleet.set_backup_schedule(full_interval, window);
    }

    /// Adds a new encryption key for backups on all machines, and keeps the old keys.
    pub fn rotate_backup_key(&mut self) {
        self.step("the operator adds a backup key").rotate_backup_key();
    }

    /// While this is set, uploads of full backups fail, and all others succeed.
    pub fn reject_full_backups(&mut self, rejects: bool) {
        self.world.fleet.reject_full_backups(rejects);
    }

    /// How many series (chains of backup files without gaps) the target holds.
    #[must_use]
    pub fn backup_series_count(&self) -> usize {
        self.world.fleet.backup_series_count()
    }

    /// When the newest full backup was stored.
    pub fn full_backup_time(&mut self) -> Option<Duration> {
        self.world.fleet.newest_full_backup().map(|it| Duration::from_nanos(it.created))
    }

    /// Whether the target holds a full backup that is encrypted with the newest key.
    #[must_use]
    pub fn has_full_backup_with_newest_key(&self) -> bool {
        self.world.fleet.has_full_backup_with_newest_key()
    }

    /// Checks that the backup catches up and restores to the committed state, also at the points that a
    /// refused restore suggests.
    ///
    /// If a restore or forced start has created a second cluster, only the latest point of the leader's
    /// backup is restored.
    #[track_caller]
    pub fn expect_backup(&mut self) {
        let leader = self.leader();
        assert!(
            self.world.fleet.backup_goal(leader).is_some(),
            "there is no target, or nothing to back up"
        );
        self.run(async |world| world.await_backup(leader).await);
    }

    /// Starts the initial members, and waits until each of them votes.
    #[track_caller]
    pub fn start_all(&mut self) {
        self.world.wanted.clone().into_iter().for_each(|at| self.restart(at));
        self.until("all members vote", |it| it.world.wanted.iter().all(|at| it.votes(*at)));
        // Give the leader time to raise the cluster's format level.
        self.wait(Duration::from_secs(2));
    }

    /// Starts a machine, after killing its process if there is one. No time passes.
    pub fn restart(&mut self, at: usize) {
        self.kill(at);
        self.world.enable(at, 0);
    }

    /// Restarts a machine with `--force-new-cluster`, which stays set.
    pub fn force(&mut self, at: usize) {
        self.set(at, Flag::ForceNewCluster(true));
        self.restart(at);
    }

    /// Kills the process, and deletes the data directory.
    #[track_caller]
    pub fn wipe(&mut self, at: usize) {
        self.run(async |world| world.wipe(at));
    }

    /// Wipes a machine, and runs `snapshot restore` there with its flags. It stays stopped.
    #[track_caller]
    pub fn restore(&mut self, at: usize, snapshot: &Bytes) {
        self.wipe(at);
        self.run(async |world| world.restore_onto(at, snapshot.clone(), world.fleet.now));
    }

    /// Like `restore`, but with `quorractl restore`, which gives another cluster ID. Returns false if it
    /// refuses.
    #[track_caller]
    pub fn restore_guarded(&mut self, at: usize, snapshot: &Bytes) -> bool {
        self.wipe(at);
        self.run(async |world| {
            world.restore_guarded(at, snapshot.clone(), world.fleet.now, false).await
        })
    }

    /// Simulates a takeover of etcd's data directory: wipes the machine, and installs what converting a
    /// directory with this state and Raft term would produce.
    #[track_caller]
    pub fn take_over(&mut self, at: usize, snapshot: &Bytes, term: Term) {
        self.wipe(at);
        let first = self.world.newcomer(at).intended();
        self.run(async |world| {
            world.install_snapshot(at, &first, (snapshot.clone(), term), world.fleet.now)
        });
    }

    /// Waits until a member logs that it serves no clients because of a diverged cluster, and restarts it
    /// with the `--join-history` flag that the log line advises.
    #[track_caller]
    pub fn join_history(&mut self, at: usize) {
        self.follow_advice(at, true);
    }

    /// Like `join_history`, but with the advised `--overrule-history`, which keeps the member's own data.
    #[track_caller]
    pub fn overrule_history(&mut self, at: usize) {
        self.follow_advice(at, false);
    }

    #[track_caller]
    fn follow_advice(&mut self, at: usize, joins: bool) {
        self.until("the member logs its way out", |it| it.world.services[at].advice.is_some());
        self.wait(Duration::from_secs(1));
        self.runtime.block_on(async { self.world.follow_advice(at, joins) });
    }

    /// Whether the machine runs a voter, as both it and the leader know.
    #[must_use]
    pub fn votes(&self, at: usize) -> bool {
        self.world.votes(at)
    }

    /// `member add --learner`. The machine gets [`Flag::Existing`], and stays stopped.
    #[track_caller]
    pub fn add_learner(&mut self, at: usize) {
        self.set(at, Flag::Existing);
        self.command(Command::Add { at, is_learner: true });
    }

    /// `member add`. The machine gets [`Flag::Existing`], and stays stopped.
    pub fn add_voter(&mut self, at: usize) {
        self.set(at, Flag::Existing);
        self.command(Command::Add { at, is_learner: false });
    }

    /// Adds an empty machine as a learner, starts it, and promotes it.
    #[track_caller]
    pub fn join(&mut self, at: usize) {
        self.add_learner(at);
        self.replace(at, at);
    }

    /// `member replace`: the empty machine `to` starts under the name of `from`, and takes its place.
    #[track_caller]
    pub fn replace(&mut self, from: usize, to: usize) {
        let name = self.world.fleet.machines[from].flags.name.clone();
        self.world.fleet.machines[to].flags.name.clone_from(&name);
        self.set(to, Flag::Existing);
        self.restart(to);
        self.command(Command::Replace { name, to, gives_url: true });
        self.until("the new member votes", |it| it.votes(to));
    }

    /// `member retire NAME=PEER_URL ...`
    #[track_caller]
    pub fn retire(&mut self, machines: &[usize]) {
        self.command(Command::Retire(Naming::Pairs, self.world.named(machines)));
    }

    /// `upgrade finalize`. Returns whether it has succeeded.
    #[track_caller]
    pub fn finalize(&mut self) -> bool {
        self.failure_of(Command::Finalize).is_none()
    }

    #[track_caller]
    fn command(&mut self, command: Command) {
        if let Some(error) = self.failure_of(command) {
            self.fail(&format!("the command fails: {error}"));
        }
    }

    #[track_caller]
    fn failure_of(&mut self, command: Command) -> Option<String> {
        let run = self.run(async |world| Ok(world.start_command(command)));
        self.until("the command exits", |it| it.world.runs[run].result.is_some());
        self.world.runs[run].result.clone()?.err()
    }
}
