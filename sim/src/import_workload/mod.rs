//! The import workload: a live import between clusters of whole servers, with its production driver.
//!
//! A live import replicates a running cluster (the "source") into a new one (the "copy"). To finish, it makes
//! the source reject writes with a CORRUPT alarm (the "fence"), and then the copy starts to accept writes
//! (the "switch"). The driver is the task that calls the source on behalf of a member of the copy.
//!
//! Here the source consists of Quorra servers too. Under a CORRUPT alarm they behave as etcd does: they
//! reject writes and revocations, and still serve reads, keep-alives and changes of users.
//!
//! | module | job |
//! | --- | --- |
//! | `clusters` | deploys the clusters on the simulated machines (the `Fleet`), and handles their events |
//! | `rpc`, `losses` | carry the gRPC calls of simulated tasks, and delay or fail some of them |
//! | `importer` | runs `quorra_net::procedures::import` as a madsim task on each importing member |
//! | `clients` | write, read and hold a lock, on both the source and the copy |
//! | `operator` | issues commands in any phase of the import, while faults are injected |
//! | `final_checks` | follows the runbook after the faults, or replaces the source |
//! | `checker` | checks invariants on what the clusters have applied and what clients have received |

mod checker;
mod clients;
mod clusters;
mod final_checks;
mod importer;
mod losses;
mod operator;
mod response;
mod rpc;
#[cfg(test)]
mod scenarios;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorra_core::replica::AutoCompaction;

use crate::case::Case;
use crate::chance::Chance;
use crate::check::{Verdict, Violation};
use crate::exclusions;
use crate::faults::Swarm;
use crate::fleet::calls::lock;
use crate::fleet::waiting::Waiting;
use crate::fleet::{Fleet, MILLISECOND, SECOND};
use crate::options::World;
use crate::story::Kind;
use crate::tasks::{Node, Scheduler};
use crate::trace::Trace;
use crate::world::processes;
use checker::Checker;
use importer::{Flags, Jobs};
use rpc::Calls;

/// The first machine of each cluster: the source, its copy, and a second import of the same source.
const SOURCE: usize = 0;
const COPY: usize = 3;
const RIVAL: usize = 6;
const MACHINES: usize = 7;
/// The "console": the network location of the clients and the operator, which reaches every machine.
const CONSOLE: usize = MACHINES;

/// Numbers the clusters of a run. A cluster that is deployed again gets a new number.
type Deployment = usize;
/// The source that the run began with, as opposed to a cluster that later replaces it.
const ORIGINAL: Deployment = 0;

/// Two or three clusters, their operator and their clients.
pub(crate) struct ImportWorld {
    pub(crate) fleet: Fleet,
    scheduler: Scheduler,
    calls: Calls,
    import_flags: [Option<Flags>; MACHINES],
    /// The import's driver on each machine that runs one.
    importers: BTreeMap<usize, (Node, Jobs)>,
    /// How many job results of the import drivers have reached their members.
    driver_turns: u64,
    /// The longest delay before a driver's job result reaches its member. In production the driver has its
    /// own thread, so the member can apply commands while it waits for a result.
    job_delay_max: u64,
    checker: Checker,
    source: Range<usize>,
    copy: Range<usize>,
    /// The copy has the source's cluster ID, as it does with the same peer URLs and token.
    shares_cluster_id: bool,
    /// The source imitates etcd 3.4: it has no `AuthStatus`, and no header in its responses to `Alarm`.
    is_source_old: bool,
    troubled_until: u64,
    chance: Chance,
}

impl ImportWorld {
    /// Creates the simulation for `seed`. `case` overrides some of the seed's random choices.
    pub(crate) fn of_case(seed: u64, case: &Case, trace: Trace) -> Self {
        let mut aside = Chance::new(!seed);
        let (mut swarm, mut chance) = case.draw(seed, |swarm| adapt(swarm, &mut aside));
        swarm.voters = swarm.voters.min(RIVAL - COPY);
        swarm.spares = MACHINES - swarm.voters;
        Self {
            scheduler: Scheduler::default(),
            calls: Calls::new(chance.fork()),
            import_flags: [None; MACHINES],
            importers: BTreeMap::new(),
            driver_turns: 0,
            job_delay_max: chance.pick(&[4, 20, 50]) * MILLISECOND,
            checker: Checker::default(),
            source: SOURCE..SOURCE + aside.pick(&[1, 1, 3]),
            copy: COPY..COPY + swarm.voters,
            shares_cluster_id: aside.per_mille(400),
            is_source_old: aside.per_mille(300),
            troubled_until: 0,
            fleet: Fleet::new(swarm, vec![65_536], trace, chance.fork()),
            chance,
        }
    }

    /// Runs up to the first rule that breaks. Must be madsim's main task.
    pub(crate) async fn run(&mut self) -> Verdict {
        // A new cluster adopts the current data format without `upgrade finalize`. Tell the version checker
        // to allow that, or it would report an unrequested finalization.
        self.fleet.versions.request_finalization();
        self.fleet.tick_every(25 * MILLISECOND);
        self.set_up().await?;
        let mut clients = self.start_clients();
        let backup = self.save_backup().await?;
        self.begin_import().await?;
        self.fleet.begin_faults();
        self.calls.late_per_mille = self.chance.pick(&[0, 0, 200, 500]);
        self.calls.losses.per_mille = self.chance.pick(&[0, 500, 900]);
        self.operate().await?;
        self.fleet.end_faults();
        self.calls.late_per_mille = 0;
        match self.chance.per_mille(400) {
            true => self.replace_source(backup).await?,
            false => self.follow_runbook(&mut clients).await?,
        }
        processes::check_states(&mut self.fleet)
    }

    /// Starts a task on the console. The returned slot gets its result.
    fn spawn<T: Send + 'static>(
        &self,
        task: impl AsyncFnOnce(rpc::Dialer) -> T + Send + 'static,
    ) -> Arc<Mutex<Option<T>>> {
        let (slot, dialer) = (Arc::new(Mutex::new(None)), self.calls.dialer(CONSOLE));
        let filled = slot.clone();
        self.scheduler.node().spawn(move || async move {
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

    /// The machines of the source and of the copy.
    fn machines(&self) -> Vec<usize> {
        self.source.clone().chain(self.copy.clone()).collect()
    }

    /// Records `text` in the full trace, and in the summary that `--brief` prints.
    fn note(&mut self, text: &str) {
        self.fleet.note(Kind::Phase, text);
    }
}

/// Adapts the seed's random configuration to this workload. The import's time limits assume a usable network
/// and usable disks.
fn adapt(swarm: &mut Swarm, chance: &mut Chance) {
    let ms = Duration::from_millis;
    swarm.voters = chance.pick(&[1, 3]);
    (swarm.clients, swarm.think_max) = (2, chance.pick(&[ms(400), ms(1_500)]));
    swarm.trouble = chance.time(ms(1_000), ms(20_000));
    exclusions::draw_sparse_faults(World::Import, swarm, chance);
    swarm.clock_speed = (1_000, 1_000);
    swarm.weather.delay = (swarm.weather.delay.0.min(ms(1)), swarm.weather.delay.1.min(ms(8)));
    swarm.weather.loss = swarm.weather.loss.min(2);
    swarm.weather.bytes_per_second = None;
    swarm.disk_latency.1 = swarm.disk_latency.1.min(ms(10));
    let knobs = &mut swarm.knobs;
    (knobs.election_timeout, knobs.heartbeat_interval) = (ms(1_000), ms(250));
    (knobs.quota_bytes, knobs.auto_compaction) = (None, AutoCompaction::Off);
}
