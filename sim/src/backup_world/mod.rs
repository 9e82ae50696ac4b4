//! The backup world: several clusters, one after another and side by side, on one backup target.
//!
//! A run consists of a few episodes. In each, the simulated operator may restore, fork or re-create a
//! cluster. Then faults strike while restores are tried. Then the faults end, and what each cluster reports
//! about its backup must be true. Disks and messages never fail here, because another simulation (the core
//! world) tests backups under those faults.

mod advice;
mod cluster;
mod damage;
#[cfg(test)]
mod final_upload_tests;
mod health;
mod items;
mod model;
mod nemesis;
mod operator;
mod restores;
mod rotation;
mod schedule;
mod space;
mod upload;

use std::time::Duration;

use quorra_core::backup::{Piece, Policy, Retention, Safeguards};
use quorra_core::replica::{Input, JobResult};

use crate::backup_target::{Change, Target};
use crate::case::Case;
use crate::chance::{Chance, nanos};
use crate::check::{Verdict, Violation};
use crate::faults::{Knobs, Swarm};
use crate::queue::Queue;
use crate::story::Kind;
use crate::trace::Trace;
use cluster::Cluster;
use model::Model;
use upload::{Destination, Upload};

const EPISODES: usize = 4;
const TURN: u64 = 20_000;
const SECOND: u64 = 1_000_000_000;
/// Clients write, faults strike and conditions are checked at this interval.
const STEP: u64 = SECOND / 5;

/// The flags that all members share.
#[derive(Clone, Debug)]
struct Settings {
    knobs: Knobs,
    policy: Policy,
    safeguards: Safeguards,
}

impl Settings {
    fn draw(knobs: &Knobs, chance: &mut Chance) -> Self {
        let knobs = Knobs {
            election_timeout: Duration::from_millis(600),
            heartbeat_interval: Duration::from_millis(200),
            segment_bytes: 4 << 10,
            slice_keys: 1_000,
            tail_bytes_max: 1 << 20,
            quota_bytes: None,
            // Lease checkpoints would keep adding entries, and the retention checks need an idle cluster.
            lease_checkpoint_interval: None,
            ..knobs.clone()
        };
        let policy = Policy {
            target: String::new(),
            full_interval: Duration::from_secs(chance.pick(&[2, 2, 7, 3_600])),
            log_interval: Duration::from_millis(400),
            spool_bytes: chance.pick(&[0, 1 << 20, 1 << 20]),
            piece_bytes: chance.pick(&[100, 1 << 20]),
        };
        let window = Duration::from_secs(chance.pick(&[0, 1, 4, 10, 3_600]));
        let mut safeguards = Safeguards::default();
        safeguards.retention = Retention { window, days: chance.index(2), weeks: 0 };
        safeguards.verify_interval = Duration::from_secs(2);
        Self { knobs, policy, safeguards }
    }
}

pub(crate) struct BackupWorld {
    pub(crate) swarm: Swarm,
    pub(crate) trace: Trace,
    settings: Settings,
    hazards: nemesis::Hazards,
    /// So many full backups in 1,000 are damaged right after their upload.
    damage_rate: u64,
    now: u64,
    /// All clusters of the run. `model.histories` has what each has committed, at the same index.
    clusters: Vec<Cluster>,
    target: Target,
    /// What a member with a wrong `--backup-to` writes to.
    other_target: Target,
    uploads: Queue<(usize, Upload)>,
    visits: Vec<schedule::Visit>,
    model: Model,
    chance: Chance,
}

impl BackupWorld {
    pub(crate) fn of_case(seed: u64, case: &Case, trace: Trace) -> Self {
        let (swarm, mut chance) = case.draw(seed, |swarm| swarm.faults.clear());
        let settings = Settings::draw(&swarm.knobs, &mut chance);
        Self {
            hazards: nemesis::Hazards::draw(&mut chance),
            damage_rate: 0,
            now: 0,
            clusters: Vec::new(),
            target: Target::new(chance.fork()),
            other_target: Target::new(chance.fork()),
            uploads: Queue::default(),
            visits: Vec::new(),
            model: Model::new(nanos(settings.safeguards.retention.window)),
            settings,
            swarm,
            trace,
            chance,
        }
    }

    pub(crate) fn run(&mut self) -> Verdict {
        let Settings { policy, safeguards, .. } = &self.settings;
        self.note(format!("{policy:?}, {safeguards:?}, {:?}", self.hazards));
        self.create_cluster()?;
        for episode in 0..EPISODES {
            if episode > 0 {
                self.operate()?;
            }
            self.make_trouble()?;
            self.end_trouble()?;
            self.check_health()?;
        }
        self.check_schedule()?;
        self.check_key_rotation()?;
        self.check_full_target()
    }

    fn note(&mut self, text: String) {
        self.trace.record(self.now, &text.as_str());
        self.trace.note(self.now, Kind::Phase, || text);
    }

    /// The numbers of the clusters that the operator has not shut down for good.
    fn living(&self) -> Vec<usize> {
        (0..self.clusters.len()).filter(|it| self.model.histories[*it].ended.is_none()).collect()
    }

    /// Lets so many nanoseconds pass.
    fn pass(&mut self, time: u64) -> Verdict {
        let end = self.now + time;
        while self.now < end {
            for (number, cluster) in self.clusters.iter_mut().enumerate() {
                for upload in cluster.run(self.now, &mut self.model.histories[number])? {
                    let delay = cluster.members[upload.sender.seat].upload_delay;
                    self.uploads.push(self.now + delay + self.target.latency(), (number, upload));
                }
            }
            let deadlines = self.clusters.iter().filter_map(Cluster::deadline);
            self.now =
                deadlines.chain(self.uploads.next_time()).fold(end, u64::min).max(self.now + TURN);
            while self.uploads.next_time().is_some_and(|due| due <= self.now)
                && let Some((_, (number, upload))) = self.uploads.pop()
            {
                self.perform(number, upload)?;
            }
        }
        Ok(())
    }

    /// Lets time pass until a condition holds, and returns whether it does.
    fn wait(&mut self, time: u64, mut holds: impl FnMut(&Self) -> bool) -> Result<bool, Violation> {
        for _ in 0..time / STEP {
            if holds(self) {
                return Ok(true);
            }
            self.pass(STEP)?;
        }
        Ok(holds(self))
    }

    fn perform(&mut self, number: usize, Upload { sender, id, task }: Upload) -> Verdict {
        let is_shared = sender.flags.destination == Some(Destination::Shared);
        let target = if is_shared { &mut self.target } else { &mut self.other_target };
        let (done, changes) = task.perform(target.client(self.now, &sender.flags.keys));
        let mut record = |verb: &str, what: &str| {
            let line = format!("c{number} m{} {verb} {what}", sender.seat);
            self.trace.record(self.now, &line.as_str());
        };
        done.warnings().iter().for_each(|warning| record("warns:", warning));
        for change in changes.iter().filter(|_| is_shared) {
            match change {
                Change::Created(name, key) => {
                    record("creates", name);
                    if Piece::parse(name).is_some() {
                        self.model.histories[number].check_key(&sender, *key)?;
                    }
                    self.model.on_created(self.now, number, name, sender.begun);
                }
                Change::Deleted(name) => {
                    record("deletes", name);
                    self.model.check_deletion(self.now, number, name)?;
                }
            }
        }
        if is_shared {
            self.check_kept_points(number, &done, &changes)?;
            done.stored().into_iter().for_each(|piece| self.damage_new_full(piece));
        }
        self.on_visit((number, &sender), &done, &changes)?;
        let cluster = &mut self.clusters[number];
        if cluster.members[sender.seat].incarnation == sender.incarnation {
            if is_shared && cluster.leader() == Some(sender.seat) {
                self.model.histories[number].on_done(self.now, &sender, &done, &changes);
            }
            cluster.tell(sender.seat, Input::Job(id, JobResult::Backup(done)));
        }
        Ok(())
    }
}
