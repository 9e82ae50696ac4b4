//! The requests workload: generated requests against one cluster with fixed members, under dense faults.

use quorra_core::replica::AutoCompaction;

use crate::api_workload::generated::Generated;
use crate::case::Case;
use crate::chance::nanos;
use crate::check::Verdict;
use crate::exclusions;
use crate::fleet::waiting::Waiting;
use crate::fleet::{Fleet, MILLISECOND, News, SECOND, Workload, doctor, drills};
use crate::options;
use crate::trace::Trace;
use crate::world::{World, processes};

/// How long a call or a message that began during the faults can outlast them.
const AFTEREFFECTS: u64 = 16 * SECOND;

/// See the module.
pub(crate) struct RequestsWorld {
    pub(crate) fleet: Fleet,
    generated: Generated,
}

impl RequestsWorld {
    /// Creates the simulation for `seed`. `case` overrides some of the seed's random choices.
    pub(crate) fn of_case(seed: u64, case: &Case, trace: Trace) -> Self {
        let (swarm, chance) = case.draw(seed, |swarm| {
            swarm.faults.retain(|fault, _| exclusions::allows(options::World::Requests, *fault));
            (swarm.voters, swarm.spares) = (swarm.voters.min(5), 0);
            swarm.knobs.uncommitted_bytes_max = 128 << 20;
            // The reference model knows neither alarms nor automatic compaction, so both are turned off.
            (swarm.knobs.quota_bytes, swarm.knobs.auto_compaction) = (None, AutoCompaction::Off);
        });
        let mut fleet = Fleet::new(swarm, vec![65_536], trace, chance);
        fleet.deploy_voters();
        fleet.tick_every(10 * MILLISECOND);
        Self { generated: Generated::new(&mut fleet), fleet }
    }

    /// Runs up to the first rule that breaks.
    pub(crate) async fn run(&mut self) -> Verdict {
        let seats = 0..self.fleet.machines.len();
        seats.clone().try_for_each(|seat| self.fleet.start(seat))?;
        self.wait_until(5 * SECOND, |it| it.fleet.leader().is_some()).await?;
        self.fleet.begin_faults();
        self.wait(nanos(self.fleet.swarm.trouble)).await?;
        self.fleet.end_faults();
        seats.clone().try_for_each(|seat| self.fleet.start(seat))?;
        for seat in seats {
            doctor::await_health(self, seat).await?;
        }
        doctor::check_verdict(self, 0).await?;
        self.await_backup(0).await?;
        self.run_without_excuses().await?;
        processes::check_states(&mut self.fleet)?;
        drills::run(self).await
    }

    /// Waits until past faults can no longer explain a failed request or a warning, and then sends more
    /// requests.
    async fn run_without_excuses(&mut self) -> Verdict {
        self.wait(AFTEREFFECTS).await?;
        self.generated.send_until(self.fleet.now + SECOND);
        self.wait(SECOND).await?;
        self.wait_until(AFTEREFFECTS, |it| it.generated.is_idle()).await.map(drop)
    }
}

impl Workload for RequestsWorld {
    fn fleet(&mut self) -> &mut Fleet {
        &mut self.fleet
    }

    fn on_news(&mut self, news: News) -> Verdict {
        match news {
            News::Tick => self.generated.tick(&mut self.fleet),
            _ => Ok(()),
        }
    }
}

impl Waiting for RequestsWorld {}
