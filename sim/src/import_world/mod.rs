//! The import world: a live import between clusters of whole servers, with its production driver.
//!
//! The source is a cluster of the same servers. Under a CORRUPT alarm they behave as etcd does: they reject
//! writes and revocations, and still serve reads, keep-alives and changes of users.
//!
//! | module | job |
//! | --- | --- |
//! | `servers` | runs the hosts, their disks and the network |
//! | `rpc` | the connections of tasks, and late requests |
//! | `importer` | runs `quorra_net::procedures::import` as a madsim task on each importing member |
//! | `clients` | write, read and hold a lock, on both sides |
//! | `operator` | acts at any step while faults strike |
//! | `finale` | follows the runbook after the faults, or replaces the source |
//! | `checker` | the rules |

mod checker;
mod clients;
mod finale;
mod importer;
mod operator;
mod rpc;
mod servers;

use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use quorra_core::replica::AutoCompaction;

use crate::case::Case;
use crate::chance::{Chance, nanos};
use crate::check::{Verdict, Violation};
use crate::disk::Crash;
use crate::faults::{Fault, Swarm};
use crate::network::PARTITIONS;
use crate::story::Kind;
use crate::trace::Trace;
use checker::Checker;
use servers::{News, Servers};

/// The first machine of each cluster: the source, its copy, and a second import of the same source.
const SOURCE: usize = 0;
const COPY: usize = 3;
const RIVAL: usize = 6;
const MACHINES: usize = 7;
/// The place of the clients and the operator, which reach every machine.
const CONSOLE: usize = MACHINES;

const MILLISECOND: u64 = 1_000_000;
const SECOND: u64 = 1_000 * MILLISECOND;

/// Numbers the clusters of a run. A cluster that is deployed again gets a new number.
type Deployment = usize;
/// The first source.
const ORIGINAL: Deployment = 0;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("a panic ends the world")
}

/// Two or three clusters, their operator and their clients.
pub(crate) struct ImportWorld {
    pub(crate) swarm: Swarm,
    pub(crate) servers: Servers,
    checker: Checker,
    source: Range<usize>,
    copy: Range<usize>,
    /// The copy has the source's cluster ID, as it does with the same peer URLs and token.
    shares_cluster_id: bool,
    /// The source lacks what etcd 3.4 lacks.
    is_source_old: bool,
    /// When each fault strikes next.
    strikes: Vec<(u64, Fault)>,
    chance: Chance,
}

impl ImportWorld {
    /// The world of a seed, changed as the case says.
    pub(crate) fn of_case(seed: u64, case: &Case, trace: Trace) -> Self {
        let mut aside = Chance::new(!seed);
        let (mut swarm, mut chance) = case.draw(seed, |swarm| adapt(swarm, &mut aside));
        swarm.voters = swarm.voters.min(RIVAL - COPY);
        swarm.spares = MACHINES - swarm.voters;
        Self {
            servers: Servers::new(&swarm, trace, chance.fork()),
            checker: Checker::default(),
            source: SOURCE..SOURCE + aside.pick(&[1, 1, 3]),
            copy: COPY..COPY + swarm.voters,
            shares_cluster_id: aside.per_mille(400),
            is_source_old: aside.per_mille(300),
            strikes: Vec::new(),
            chance,
            swarm,
        }
    }

    /// Runs up to the first rule that breaks. Must be madsim's main task.
    pub(crate) async fn run(&mut self) -> Verdict {
        self.set_up().await?;
        let mut clients = self.start_clients();
        let backup = self.save_backup().await?;
        self.begin_import().await?;
        for fault in Vec::from_iter(self.swarm.faults.keys().copied()) {
            self.plan_strike(fault);
        }
        self.servers.calls.late_per_mille = self.chance.pick(&[0, 0, 200, 500]);
        self.operate().await?;
        self.note("the faults end");
        self.strikes.clear();
        self.servers.calls.late_per_mille = 0;
        match self.chance.per_mille(400) {
            true => self.replace_source(backup).await,
            false => self.follow_runbook(&mut clients).await,
        }
    }

    /// Handles events for this long.
    async fn wait(&mut self, time: u64) -> Verdict {
        self.wait_until(time, |_| false).await.map(drop)
    }

    /// Handles events until the condition holds, but at most for this long. Returns whether it holds.
    async fn wait_until(
        &mut self,
        limit: u64,
        condition: impl Fn(&Self) -> bool,
    ) -> Result<bool, Violation> {
        let end = self.servers.now + limit;
        while !condition(self) && self.servers.now < end {
            for news in self.servers.advance().await? {
                let now = self.servers.now;
                match news {
                    News::Turn(at) => {
                        if let Some((deployment, replica)) = self.servers.replica(at) {
                            self.checker.observe(now, deployment, replica)?;
                        }
                    }
                    News::Client(response) => self.checker.on_response(response)?,
                    News::Copy(cluster, revision, is_kept) => {
                        self.checker.on_copy(cluster, revision, is_kept);
                    }
                    News::Tick => {
                        self.strike();
                        self.checker.check(now, self.servers.calm_from())?;
                    }
                }
            }
        }
        Ok(condition(self))
    }

    /// Starts a task on the console. The returned slot gets its result.
    fn spawn<T: Send + 'static>(
        &self,
        task: impl AsyncFnOnce(rpc::Dialer) -> T + Send + 'static,
    ) -> Arc<Mutex<Option<T>>> {
        let (slot, dialer) = (Arc::new(Mutex::new(None)), self.servers.calls.dialer(CONSOLE));
        let filled = slot.clone();
        self.servers.scheduler.node().spawn(move || async move {
            let result = task(dialer).await;
            *lock(&filled) = Some(result);
        });
        slot
    }

    /// Handles events until a task on the console has ended.
    async fn perform<T: Send + 'static>(
        &mut self,
        task: impl AsyncFnOnce(rpc::Dialer) -> T + Send + 'static,
    ) -> Result<T, Violation> {
        let slot = self.spawn(task);
        self.wait_until(600 * SECOND, |_| lock(&slot).is_some()).await?;
        Ok(lock(&slot).take().expect("every call has a time limit"))
    }

    fn plan_strike(&mut self, fault: Fault) {
        let pause = self.chance.between(0, 2 * nanos(self.swarm.faults[&fault]));
        self.strikes.push((self.servers.now + pause, fault));
    }

    fn strike(&mut self) {
        let due = self.strikes.iter().position(|(time, _)| *time <= self.servers.now);
        let Some((_, fault)) = due.map(|index| self.strikes.remove(index)) else { return };
        self.plan_strike(fault);
        self.servers.trace.strike(fault);
        let victim = self.chance.pick(&self.machines());
        match fault {
            Fault::Kill => self.servers.kill(victim, Crash::Process),
            Fault::PowerCut => self.servers.kill(victim, Crash::Power),
            Fault::Reset => self.servers.reset_connections(victim),
            Fault::Partition => {
                let partition = self.chance.pick(&PARTITIONS);
                self.servers.cut(nanos(self.chance.spell()), |it| it.part(partition, MACHINES));
            }
            _ => unreachable!("{fault:?} is not drawn"),
        }
    }

    /// Those of the source and of the copy.
    fn machines(&self) -> Vec<usize> {
        self.source.clone().chain(self.copy.clone()).collect()
    }

    /// Records a step that also belongs in the brief trace.
    fn note(&mut self, text: &str) {
        self.servers.note(Kind::Phase, text);
    }
}

/// Makes a swarm fit this world. The import's time limits assume a usable network and usable disks.
fn adapt(swarm: &mut Swarm, chance: &mut Chance) {
    let ms = Duration::from_millis;
    swarm.voters = chance.pick(&[1, 3]);
    (swarm.clients, swarm.think_max) = (2, chance.pick(&[ms(400), ms(1_500)]));
    swarm.trouble = chance.time(ms(1_000), ms(20_000));
    swarm.faults.clear();
    for fault in Fault::OF_IMPORT_WORLD {
        if chance.per_mille(250) {
            swarm.faults.insert(fault, chance.time(ms(2_000), ms(10_000)));
        }
    }
    swarm.weather.delay = (swarm.weather.delay.0.min(ms(1)), swarm.weather.delay.1.min(ms(8)));
    swarm.weather.loss = swarm.weather.loss.min(2);
    swarm.weather.bytes_per_second = None;
    swarm.disk_latency.1 = swarm.disk_latency.1.min(ms(10));
    let knobs = &mut swarm.knobs;
    (knobs.election_timeout, knobs.heartbeat_interval) = (ms(1_000), ms(250));
    (knobs.quota_bytes, knobs.auto_compaction) = (None, AutoCompaction::Off);
}
