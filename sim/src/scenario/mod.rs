//! Scripted runs on simulated machines (the fleet), for regression tests that read like a bug report.
//!
//! ```
//! use quorra_sim::scenario::Scenario;
//!
//! let mut s = Scenario::start(3);
//! s.put(0, "color", "red");
//! s.kill(0);
//! s.expect(1, "color", "red");
//! ```
//!
//! Machines are numbered from 0 to 7. They start by the production procedures, and a supervisor restarts
//! a process that exits by itself. Time passes only in the methods that wait or send a request. Meanwhile
//! the fleet's common checks run. A broken rule or a failed expectation prints the run, and panics.

mod clients;
mod directories;
mod failover;
mod faults;
mod go_clients;
mod operator;

use std::time::Duration;

use madsim::runtime::Runtime;
use quorra_core::replica::Replica;

use crate::chance::{Chance, nanos};
use crate::check::{Verdict, Violation};
pub use crate::disk::directory::WriteFault;
use crate::faults::{Knobs, Swarm};
pub use crate::fleet::calls::Failure;
pub use crate::fleet::go_client::{GoCall, GoClient};
use crate::fleet::waiting::Waiting;
use crate::fleet::{Fleet, SECOND};
use crate::operator_workload::{Deployment, OperatorWorld};
use crate::story::{Kind, Story};
use crate::trace::Trace;
use crate::world::World;
pub use clients::Sent;
pub use directories::DirectoryCopy;
pub use operator::Flag;

/// How long an expectation may take to come true.
const PATIENCE: u64 = 60 * SECOND;

/// See the module.
pub struct Scenario {
    world: OperatorWorld,
    runtime: Runtime,
}

impl Scenario {
    /// Empty, stopped machines, of which `--initial-cluster` lists the first `members`. The variable
    /// `QUORRA_SCENARIO_SEED` selects other latencies and election timeouts.
    #[must_use]
    pub fn new(members: usize) -> Self {
        let seed = std::env::var("QUORRA_SCENARIO_SEED")
            .map_or(0, |it| it.parse().expect("a seed is a number"));
        let mut swarm = Swarm::draw(&mut Chance::new(0));
        swarm.calm_down();
        (swarm.voters, swarm.knobs) = (members, Knobs::ordinary());
        swarm.weather.delay.1 = Duration::from_millis(1);
        let mut trace = Trace::new(false);
        trace.story = Some(Story::default());
        let mut world = OperatorWorld::new(swarm, Deployment::default(), trace, Chance::new(seed));
        world.follows_writes = false;
        let runtime = Runtime::with_seed_and_config(seed, madsim::Config::default());
        runtime.block_on(async { world.create_nodes() });
        Self { world, runtime }
    }

    /// A running cluster of this size.
    #[must_use]
    #[track_caller]
    pub fn start(members: usize) -> Self {
        let mut scenario = Self::new(members);
        scenario.start_all();
        scenario
    }

    /// The settings of all machines, which apply from their next start.
    pub fn knobs(&mut self) -> &mut Knobs {
        &mut self.world.fleet.swarm.knobs
    }

    /// The virtual time since the scenario began.
    #[must_use]
    pub fn now(&self) -> Duration {
        Duration::from_nanos(self.world.fleet.now)
    }

    /// The replica on a machine, if it runs.
    #[must_use]
    pub fn replica(&self, at: usize) -> Option<&Replica> {
        self.world.fleet.machines[at].replica()
    }

    /// Lets time pass.
    #[track_caller]
    pub fn wait(&mut self, time: Duration) {
        self.run(async |world| world.wait(nanos(time)).await);
    }

    /// Waits until the condition holds, and fails after a minute. `what` describes it.
    #[track_caller]
    pub fn until(&mut self, what: &str, mut condition: impl FnMut(&mut Self) -> bool) {
        let end = self.world.fleet.now + PATIENCE;
        while !condition(self) {
            if self.world.fleet.now >= end {
                self.fail(&format!("expected that {what}"));
            }
            self.wait(Duration::from_millis(10));
        }
    }

    /// Waits for a leader, and returns the machine of the one with the highest term.
    #[track_caller]
    pub fn leader(&mut self) -> usize {
        self.until("there is a leader", |it| it.world.fleet.leader().is_some());
        self.world.fleet.leader().expect("it has waited for one")
    }

    /// A machine that runs, and is not [`Self::leader`].
    #[track_caller]
    pub fn follower(&mut self) -> usize {
        let leader = self.leader();
        self.world
            .fleet
            .running()
            .into_iter()
            .find(|at| *at != leader)
            .expect("only the leader runs")
    }

    #[track_caller]
    fn run<T>(&mut self, step: impl AsyncFnOnce(&mut OperatorWorld) -> Result<T, Violation>) -> T {
        match self.runtime.block_on(step(&mut self.world)) {
            Ok(result) => result,
            Err(violation) => self.fail(&violation.0),
        }
    }

    /// Adds a step to the printed run, and returns the fleet on which to take it.
    fn step(&mut self, text: &str) -> &mut Fleet {
        self.world.fleet.note(Kind::Phase, text);
        &mut self.world.fleet
    }

    #[track_caller]
    fn check(&self, verdict: Verdict) {
        if let Err(violation) = verdict {
            self.fail(&violation.0);
        }
    }

    #[track_caller]
    fn fail(&self, text: &str) -> ! {
        panic!("at {:?}: {}", self.now(), self.world.fleet.trace.with_names(text))
    }
}

impl Drop for Scenario {
    fn drop(&mut self) {
        let Fleet { trace, now, .. } = &self.world.fleet;
        if let Some(story) = trace.story.as_ref().filter(|_| std::thread::panicking()) {
            story.lines(*now).for_each(|line| eprintln!("{}", trace.with_names(&line)));
        }
    }
}
