//! How machines are deployed, started, ended, wiped and copied.
//!
//! The start procedure is the production code that decides whether a member bootstraps, joins or resumes. A
//! history is a group of members that must agree on one Raft log. A restore or a forced start begins another
//! one (a fork).

use std::ops::Range;
use std::task::Poll;

use quorra_core::identity::ClusterId;
use quorra_core::replica::{Bootstrap, PlacementPolicy, Recovery, Replica};
use quorra_net::host::Host;
use quorra_net::procedures::Environment;
use quorra_net::procedures::start::{Flags, Initial, Promotion, Refusal, Started, Step};

use super::machine::{host_options, peer_secret};
use super::process::Process;
use super::record_writer::RecordWriter;
use super::starting::{Driver, MakeOptions, NoRequests, Starting};
use super::{Fleet, MILLISECOND, News};
use crate::check::{Rule, Verdict, Violation};
use crate::disk::{Crash, Disk};
use crate::disturbances::Cause;
use crate::member::{self, Standing, StartError, identity};
use crate::options::Plant;
use crate::wires::Owner;
use crate::world::{Planned, Shared, World, disks, moments, processes};

/// The progress of a member's start, as reported to the workload (the simulated test) that chose its flags.
#[derive(Debug)]
pub(crate) enum Launch {
    /// The start procedure is waiting, and may have queued requests for the workload to send.
    Waiting,
    /// `--join-history` has replaced the data directory with an empty one. This is the old directory.
    MovedAside(Box<Disk>),
    /// The procedure has taken this step, perhaps only in part. For a new data directory, `Bootstrap` has the
    /// chosen cluster and member IDs.
    Took(Step, Option<Bootstrap>),
    /// The start procedure has refused to start, for a reason other than a disk error.
    Refused(Refusal<StartError>),
    Running {
        is_forced: bool,
        promotion: Option<Promotion>,
    },
}

impl Fleet {
    /// Makes these empty machines the initial members of a new cluster, and returns its history.
    pub(crate) fn deploy(&mut self, seats: Range<usize>, cluster: ClusterId) -> usize {
        let history = self.histories.begin();
        for machine in &mut self.machines[seats.clone()] {
            (machine.cluster, machine.history) = (cluster, Some(history));
            machine.founders = seats.clone().map(identity).collect();
            machine.standing = Standing::Member;
        }
        history
    }

    /// Deploys the first `swarm.voters` machines as the only cluster, which the other machines may join.
    pub(crate) fn deploy_voters(&mut self) {
        let seats = 0..self.swarm.voters;
        let cluster = ClusterId::of(&Vec::from_iter(seats.clone().map(|seat| identity(seat).id)));
        let history = Some(self.deploy(seats, cluster));
        self.machines.iter_mut().for_each(|it| (it.cluster, it.history) = (cluster, history));
    }

    /// Gives a new data directory the IDs that a procedure has chosen.
    pub(crate) fn assign(&mut self, seat: usize, first: &Bootstrap) {
        let machine = &mut self.machines[seat];
        (machine.cluster, machine.identity.id) = (first.cluster, first.member);
        machine.founders.clone_from(&first.members);
        self.affiliate(seat);
    }

    /// Starts a machine, unless it runs or is meant to stay down.
    pub(super) fn launch(&mut self, seat: usize) -> Verdict {
        let machine = &mut self.machines[seat];
        if !machine.is_stopped() || machine.held_down || machine.standing != Standing::Member {
            return Ok(());
        }
        if machine.flags.decides_start {
            self.news.push_back(News::Launch(seat));
            return Ok(());
        }
        machine.incarnation += 1;
        let first =
            member::bootstrap(machine.cluster, machine.identity.id, machine.founders.clone());
        self.begin_start(seat, Flags::default(), NoRequests, Initial::Discovered(first))
    }

    /// Starts a process, which runs the start procedure with these flags.
    pub(crate) fn begin_start<E: Environment + Clone + 'static>(
        &mut self,
        seat: usize,
        mut flags: Flags,
        environment: E,
        initial: Initial<E>,
    ) -> Verdict {
        self.wires.power(seat, true);
        let machine = &mut self.machines[seat];
        flags.has_backup = self.backups.is_some();
        let (knobs, own, token_ttl) =
            (self.swarm.knobs.clone(), machine.identity.id, machine.flags.token_ttl);
        let forgets_early = self.plant == Some(Plant::ShortHistory);
        let options: MakeOptions = Box::new(move |first, incarnation, seed| {
            let mut options =
                member::options(&knobs, first.map_or(own, |it| it.member), incarnation.0, seed);
            options.v2_history_events -= usize::from(forgets_early);
            options.token_ttl = token_ttl;
            options
        });
        let (incarnation, chance, exchange) =
            (machine.incarnation, self.chance.fork(), Default::default());
        let driver =
            Driver { environment, initial: Some(initial), options, incarnation, chance, exchange };
        machine.starting = Some(Starting::new(driver, flags));
        self.advance_start(seat)
    }

    /// Runs the start procedure until it waits or ends.
    pub(super) fn advance_start(&mut self, seat: usize) -> Verdict {
        let machine = &mut self.machines[seat];
        let Some(starting) = &mut machine.starting else { return Ok(()) };
        let polled = starting.poll(&mut machine.disk, machine.clock.read(self.now));
        let exchange = starting.exchange.clone();
        if let Some(old) = machine.disk.moved_aside.take() {
            self.forget(seat);
            self.forget_member(seat);
            self.report_launch(seat, Launch::MovedAside(old));
        }
        for line in exchange.borrow_mut().log.drain(..) {
            self.trace.record(self.now, &format!("m{seat} logs: {line}").as_str());
        }
        if let Poll::Ready(outcome) = polled {
            return match outcome {
                Ok(_) if self.machines[seat].disk.has_lost_power => {
                    self.on_refusal(seat, StartError::Disk.into())
                }
                Ok(started) => self.boot(seat, started),
                Err(refusal) => self.on_refusal(seat, refusal),
            };
        }
        let Some((step, recovery)) = exchange.borrow_mut().recovery.take() else {
            self.report_launch(seat, Launch::Waiting);
            return Ok(());
        };
        let first = exchange.borrow_mut().first.take();
        match self.recover(seat, step, first, recovery)? {
            Some(replica) => exchange.borrow_mut().recovered = Some(replica),
            None => self.machines[seat].starting = None,
        }
        self.advance_start(seat)
    }

    fn report_launch(&mut self, seat: usize, launch: Launch) {
        if self.machines[seat].flags.decides_start {
            self.news.push_back(News::Launching(seat, launch));
        }
    }

    /// Runs the recovery. Returns `None` if the state of the disk or the log justifies a failed start.
    fn recover(
        &mut self,
        seat: usize,
        step: Step,
        first: Option<Bootstrap>,
        recovery: Recovery,
    ) -> Result<Option<Box<Replica>>, Violation> {
        self.close_connections(seat);
        self.trace.coverage.start(format!("{step:?}"));
        if let Some(first) = first.as_ref().filter(|_| self.machines[seat].flags.decides_start) {
            self.assign(seat, first);
        }
        if step == Step::Force {
            (self.machines[seat].history, self.histories.has_forked) = (None, true);
        }
        self.report_launch(seat, Launch::Took(step, first));
        if step != Step::Resume {
            moments::at_step(self, seat);
            if self.histories.has_forked && step != Step::Join {
                self.disturb(Cause::Fork, seat);
            }
        }
        processes::check_recovery(self, seat, step == Step::Force, |disk| {
            member::run_recovery(disk, recovery).inspect(|_| disk.establish(false))
        })
    }

    fn on_refusal(&mut self, seat: usize, refusal: Refusal<StartError>) -> Verdict {
        self.trace.coverage.start(refusal.kind().into());
        if let Refusal::Driver(error) = refusal {
            self.close_connections(seat);
            self.machines[seat].starting = None;
            return disks::on_refusal(self, seat, error);
        }
        Rule::Starts.require(self.machines[seat].flags.decides_start, || {
            format!("m{seat} cannot start: {refusal}")
        })?;
        self.end_process(seat, Crash::Process);
        self.report_launch(seat, Launch::Refused(refusal));
        Ok(())
    }

    /// Starts the server (`Host`) around the recovered replica.
    fn boot(&mut self, seat: usize, started: Started) -> Verdict {
        let Started { mut replica, incarnation, arbitration, promotion, .. } = started;
        self.report_launch(seat, Launch::Running { is_forced: arbitration.is_forced, promotion });
        let machine = &mut self.machines[seat];
        assert_eq!(incarnation.0, machine.incarnation, "a directory has counted no later start");
        (machine.starting, machine.record) = (None, RecordWriter::new(arbitration.record.clone()));
        let (flags, now) = (&machine.flags, machine.clock.read(self.now));
        flags.version.into_iter().for_each(|level| replica.limit_level(level));
        self.backups.iter().for_each(|backups| backups.enable(&mut replica));
        replica.set_placement(
            PlacementPolicy::new(true, flags.leader_priority).with_election_advance(true),
        );
        if flags.imports {
            replica.enable_import();
        }
        machine.recovered = replica.raft().last().index;

        let mut options = host_options(seat, machine.incarnation, &self.swarm.knobs);
        (options.name, options.v3.txn_ops_max) = (flags.name.clone(), flags.txn_ops_max);
        let mut host = Host::new(options, *replica, now);
        if let Some((level, open)) = &flags.audit {
            host = host.with_audit(*level, open());
        }
        if self.swarm.knobs.has_peer_secret {
            host = host.with_peer_key(peer_secret());
        }
        let host = host.with_arbitration(arbitration, Box::new(machine.record.clone()), now);
        machine.process = Some(Process::new(host));
        self.news.push_back(News::Started(seat));
        self.wake(seat, self.now);
        self.observe(seat)
    }

    /// Ends a process. The operating system closes its connections, unless the power is cut.
    pub(super) fn end_process(&mut self, seat: usize, how: Crash) {
        let machine = &mut self.machines[seat];
        if machine.is_stopped() && how == Crash::Process {
            return;
        }
        machine.voters = machine.voters();
        (machine.process, machine.starting) = (None, None);
        self.news.push_back(News::Ended(seat, machine.incarnation));
        if machine.flags.is_supervised {
            let pause = self.chance.between(100, 2_500) * MILLISECOND;
            self.schedule(self.now + pause, Planned::Start(seat));
        }
        processes::crashed(self, seat, how);
        match how {
            Crash::Process => self.close_connections(seat),
            Crash::Power => self.wires.power(seat, false),
        }
    }

    fn close_connections(&mut self, seat: usize) {
        let open = self.wires.of(Owner::Member(seat, self.machines[seat].incarnation));
        open.into_iter().for_each(|(wire, side)| self.wires.close(wire, side));
    }

    /// Ends the process, and gives the machine an empty disk. Its member ID may be used again.
    pub(crate) fn wipe(&mut self, seat: usize) {
        self.end_process(seat, Crash::Process);
        disks::empty(self, seat);
        self.forget_member(seat);
    }

    fn forget_member(&mut self, seat: usize) {
        let (stage, member) = self.at(seat);
        stage.shared.forget(member.id);
        member.disk.excuse_losses();
        (self.machines[seat].history, self.machines[seat].as_copy) = (None, None);
    }

    /// Gives a stopped machine an older copy of its own disk, without regard to what is safe for Raft.
    pub(crate) fn revert_disk(&mut self, seat: usize, copy: Disk) {
        self.ignore_histories();
        self.histories.has_forked = true;
        let machine = &mut self.machines[seat];
        machine.disk = copy;
        machine.disk.excuse_losses();
        self.shared.forget(machine.identity.id);
        self.shared.durability.excuse_acknowledgements(machine.identity.id);
    }

    /// Gives an empty machine a copy of what another one has synced.
    pub(crate) fn copy_disk(&mut self, from: usize, to: usize) {
        let original = &self.machines[from];
        let disk = original.disk.platter();
        let (cluster, member, members) =
            (original.cluster, original.identity.id, original.founders.clone());
        self.histories.has_forked = true;
        self.shared.durability.excuse_acknowledgements(member);
        self.assign(to, &Bootstrap { cluster, member, members });
        let copy = &mut self.machines[to];
        (copy.disk, copy.as_copy) = (disk, Some(Shared::default()));
    }
}
