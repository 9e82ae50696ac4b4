//! Deploys the source and the importing clusters of a live import, handles their events, and tracks for how
//! long faults suspend the checker's time limits.

use std::ops::Range;

use bytes::Bytes;
use quorra_core::identity::ClusterId;
use quorra_core::replica::Bootstrap;
use quorra_core::replica::{Job, JobResult};
use quorra_core::store::live_import::Phase;

use super::importer::{self, Flags};
use super::rpc::Report;
use super::{COPY, Deployment, ImportWorld};
use crate::check::{Verdict, Violation};
use crate::coverage::Activity;
use crate::disk::Crash;
use crate::disturbances::Cause;
use crate::faults::Fault;
use crate::fleet::waiting::Waiting;
use crate::fleet::{Fleet, News, SECOND, Workload};
use crate::member::{self, Standing};
use crate::network::Network;
use crate::restore;
use crate::story::Kind;
use crate::tasks::Scheduler;
use crate::world::{Planned, World};

/// The longest time that a fault lasts, or a process stays down.
const OUTAGE: u64 = 3 * SECOND;
/// How long after a fault there can still be an election, or a request that waits for its time limit.
const RECOVERY: u64 = 6 * SECOND;

impl ImportWorld {
    /// Replaces what runs on these machines with a new cluster, which is empty or restored from a snapshot.
    pub(super) fn deploy(
        &mut self,
        places: Range<usize>,
        cluster: ClusterId,
        flags: Option<Flags>,
        snapshot: Option<&Bytes>,
    ) -> Result<Deployment, Violation> {
        self.remove(places.clone());
        let deployment = self.fleet.deploy(places.clone(), cluster);
        for at in places {
            self.set_flags(at, flags);
            let machine = &mut self.fleet.machines[at];
            (machine.flags.is_supervised, machine.flags.backup_target) = (true, deployment);
            machine.flags.delegates = |job| matches!(job, Job::Import(_));
            if let Some(snapshot) = snapshot {
                let first =
                    member::bootstrap(cluster, machine.identity.id, machine.founders.clone());
                restore::onto(
                    &mut machine.disk,
                    snapshot.clone(),
                    &first,
                    Bootstrap::FOUNDED_BEHIND,
                )?;
            }
            self.fleet.start_within(at, 200);
        }
        Ok(deployment)
    }

    /// Stops these machines for good.
    pub(super) fn remove(&mut self, places: Range<usize>) {
        for at in places {
            self.fleet.wipe(at);
            self.fleet.machines[at].standing = Standing::Spare;
        }
    }

    /// Changes a machine's `--import-*` flags, and restarts it if it runs.
    pub(super) fn set_flags(&mut self, at: usize, flags: Option<Flags>) {
        self.fleet.crash(at, Crash::Process);
        (self.import_flags[at], self.fleet.machines[at].flags.imports) = (flags, flags.is_some());
    }

    /// Cuts network links with `cut`, and heals the network after `time` at the latest.
    pub(super) fn cut(&mut self, time: u64, cut: impl FnOnce(&mut Network)) {
        cut(&mut self.fleet.wires.network);
        self.trouble(time);
        self.fleet.schedule(self.fleet.now + time, Planned::Heal);
    }

    /// Suspends the checker's time limits for `time`, plus `RECOVERY`.
    pub(super) fn trouble(&mut self, time: u64) {
        self.troubled_until = self.troubled_until.max(self.fleet.now + time);
    }

    /// The time from which past faults no longer excuse a delay.
    pub(super) fn calm_from(&self) -> u64 {
        self.troubled_until.max(self.calls.delayed_at) + RECOVERY
    }

    pub(super) fn deployment(&self, at: usize) -> Option<Deployment> {
        self.fleet.machines[at].history
    }

    fn on_tick(&mut self) -> Verdict {
        self.calls.tick(&mut self.fleet.wires)?;
        self.fleet.trace.coverage.absorb(&mut self.calls.coverage);
        if self.fleet.machines.iter().any(|it| it.history.is_some() && it.is_stopped()) {
            self.trouble(0);
        }
        let phase = self.deployment(COPY).and_then(|it| self.checker.views.get(&it)?.phase);
        let is_on = phase.is_some_and(|it| !matches!(it, Phase::Finished | Phase::Aborted));
        self.fleet.set_activity(Activity::Import, is_on);
        self.checker.check(self.fleet.now, self.calm_from())
    }
}

impl Workload for ImportWorld {
    fn fleet(&mut self) -> &mut Fleet {
        &mut self.fleet
    }

    fn on_news(&mut self, news: News) -> Verdict {
        self.calls.alarmed.drain(..).for_each(|at| self.fleet.disturb(Cause::AlarmRequest, at));
        match news {
            News::Tick => self.on_tick()?,
            News::Timer(..) => self.driver_turns += 1,
            News::Wire(_, wire) => self.calls.exchange(wire, &mut self.fleet.wires)?,
            News::Accepted(at, wire) => {
                self.deployment(at).into_iter().for_each(|it| self.calls.on_accepted(wire, it));
            }
            News::Started(at) => {
                if let Some(flags) = self.import_flags[at] {
                    let (mut node, incarnation) =
                        (self.scheduler.node(), self.fleet.machines[at].incarnation);
                    let jobs =
                        importer::start(&mut node, self.calls.dialer(at), incarnation, flags);
                    self.importers.insert(at, (node, jobs));
                }
            }
            News::Turn(at) => {
                if let Some((deployment, replica)) =
                    self.deployment(at).zip(self.fleet.machines[at].replica())
                {
                    self.checker.observe(self.fleet.now, deployment, replica)?;
                }
            }
            News::Job(at, _, id, job) => {
                if let (Job::Import(report), Some((_, jobs))) = (*job, self.importers.get(&at)) {
                    jobs.push((id, report));
                }
            }
            News::Ended(at, _) => {
                self.importers.remove(&at).into_iter().for_each(|(mut node, _)| node.restart());
                self.trouble(0);
            }
            // An operation that begins just before such a fault ends is still slow, so allow twice the
            // time.
            News::Struck(Fault::SlowLink | Fault::SlowDisk | Fault::AllDisksSlow) => {
                self.trouble(2 * OUTAGE);
            }
            News::Struck(_) => self.trouble(OUTAGE),
            News::Launch(_) | News::Launching(..) | News::Logged(..) | News::Succession(_) => {}
        }
        Ok(())
    }
}

impl Waiting for ImportWorld {
    /// Wait conditions are evaluated after every event, so that the operator can act between any two steps of
    /// an import.
    const LOOK_INTERVAL: u64 = 0;

    fn scheduler(&self) -> Option<&Scheduler> {
        Some(&self.scheduler)
    }

    fn take_mail(&mut self) -> Verdict {
        for report in self.calls.take_mail(&mut self.fleet.wires)? {
            match report {
                Report::Job(at, incarnation, job, next) => {
                    let delay = self.fleet.chance.between(0, self.job_delay_max);
                    self.fleet.finish_job((at, incarnation, job), JobResult::Import(next), delay);
                    self.fleet.set_timer(self.fleet.now + delay, at, incarnation);
                }
                Report::Logged(at, line) => {
                    self.fleet.note(Kind::Member(at), &format!("m{at} logs: {line}"));
                }
                Report::Copy(at, revision, is_kept) => {
                    if let Some(deployment) = self.deployment(at) {
                        self.checker.on_copy(deployment, revision, is_kept);
                    }
                }
                Report::Client(response) => {
                    self.fleet.trace.record(self.fleet.now, &format!("{response:?}").as_str());
                    self.checker.on_response(response)?;
                }
            }
        }
        Ok(())
    }
}
