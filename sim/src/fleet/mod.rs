//! The fleet: machines that run whole servers, in any number of clusters.
//!
//! This is the only driver of a [`Host`](quorra_net::host::Host). It owns time, the network, the disks, the
//! faults and the checks that hold for every cluster. A [`Workload`] adds actors and rules of its own: it
//! changes machines, opens connections, and is told the [`News`].
//!
//! A host is a whole server without I/O. A seat is a machine's index. A turn is one event-loop iteration. An
//! incarnation identifies one start of a member. The swarm is the configuration that the seed has chosen.
//!
//! | module | job |
//! | --- | --- |
//! | `machine`, `lifecycle` | flags, disks and clocks; deploy, start, crash and wipe |
//! | `starting`, `record_writer` | the production start procedure, and the files that steer it |
//! | `process`, `turn` | the event loop in production's order, and every action of a host |
//! | `faults`, `causes` | the faults, and what they explain; [`crate::exclusions`] lists what each workload leaves out |
//! | `histories`, `followers`, `preconditions`, `drills`, `backups`, `restores`, `doctor`, `warnings` | the common checks |
//! | `go_client` | a client with the rules of etcd's Go client for endpoints and retries |
//! | `calls`, `waiting` | single requests, and workloads that have madsim tasks |

mod backups;
pub(crate) mod calls;
mod causes;
#[cfg(madsim)]
pub(crate) mod doctor;
#[cfg(madsim)]
pub(crate) mod drills;
mod faults;
mod followers;
#[cfg(madsim)]
pub(crate) mod go_client;
mod histories;
mod lifecycle;
pub(crate) mod machine;
mod preconditions;
mod process;
mod record_writer;
mod restores;
mod starting;
pub(crate) mod step;
mod turn;
#[cfg(madsim)]
pub(crate) mod waiting;
mod warnings;

use std::collections::{BTreeSet, VecDeque};

use quorra_core::disk::DiskRead;
use quorra_core::replica::{Job, JobId, JobResult, ReadId};
use quorra_net::host::Input;

use crate::chance::Chance;
use crate::check::{Verdict, Violation};
use crate::clock::Skew;
use crate::coverage::Activity;
use crate::disturbances::{self, Disturbances};
use crate::faults::{Fault, Swarm};
use crate::network::Network;
use crate::options::Plant;
use crate::queue::Queue;
use crate::story::Kind;
use crate::trace::Trace;
use crate::versions::Versions;
use crate::wires::{Happening, Owner, Wake, WireId, Wires};
use crate::world::{Planned, Shared};
pub(crate) use backups::BACKUP_PATIENCE;
use backups::{Backups, Upload};
use calls::Calls;
use histories::Histories;
pub(crate) use lifecycle::Launch;
use machine::Machine;

/// The time that an event-loop iteration takes. All times are in nanoseconds.
pub(crate) const TURN: u64 = 50_000;
pub(crate) const MILLISECOND: u64 = 1_000_000;
pub(crate) const SECOND: u64 = 1_000 * MILLISECOND;

/// A `u64` after a seat is the incarnation that the event is meant for.
#[derive(Debug)]
enum Event {
    /// A periodic tick, with its interval.
    Tick(u64),
    Turn(usize, u64),
    Shared(Planned),
    /// A fault that is timed to hit a long operation, such as a restore.
    Aimed(Fault),
    ReadDone(usize, u64, ReadId, DiskRead),
    RecordDone(usize, u64),
    JobDone(usize, u64, JobId, Box<JobResult>),
    /// A backup task reaches its target.
    Backup(usize, u64, JobId, Box<Upload>),
    Wire(Happening),
    Timer(usize, u64),
}

/// What the fleet tells its workload.
#[derive(Debug)]
pub(crate) enum News {
    /// See [`Fleet::tick_every`].
    Tick,
    /// See [`Fleet::set_timer`].
    Timer(usize, u64),
    /// The connection of this client is open, readable, writable or broken.
    Wire(usize, WireId),
    /// The member in this seat has accepted a connection.
    Accepted(usize, WireId),
    /// A machine with `decides_start` is due to start, and the workload must supply its flags.
    Launch(usize),
    /// The progress of a start that the workload has begun after `Launch`.
    Launching(usize, Launch),
    Started(usize),
    /// A member has taken its inputs. None of the resulting actions is performed yet.
    Turn(usize),
    /// A background job that the workload must perform, with the seat and incarnation that requested it.
    Job(usize, u64, JobId, Box<Job>),
    Logged(usize, String),
    /// The process of this incarnation has ended.
    Ended(usize, u64),
    Struck(Fault),
    /// The workload should keep the member in this seat down while its operator replaces all other members.
    Succession(usize),
}

/// A test that runs on a fleet: simulated clients and operators, and the checks that are specific to them.
pub(crate) trait Workload {
    fn fleet(&mut self) -> &mut Fleet;

    fn on_news(&mut self, news: News) -> Verdict;

    /// Handles the next event, and all that follows from it at that time.
    fn step(&mut self) -> Verdict {
        if let Some(seat) = self.fleet().begin_event()? {
            self.on_news(News::Turn(seat))?;
            self.fleet().end_turn(seat)?;
        }
        self.react()
    }

    /// Lets the workload and the connections react to each other, without any time passing.
    fn react(&mut self) -> Verdict {
        while let Some(news) = self.fleet().next_news()? {
            self.on_news(news)?;
        }
        Ok(())
    }
}

/// See the module.
pub(crate) struct Fleet {
    pub(crate) swarm: Swarm,
    pub(crate) plant: Option<Plant>,
    pub(crate) now: u64,
    pub(crate) machines: Vec<Machine>,
    pub(crate) wires: Wires,
    pub(crate) histories: Histories,
    pub(crate) skew: Skew,
    pub(crate) versions: Versions,
    pub(crate) shared: Shared,
    pub(crate) chance: Chance,
    pub(crate) trace: Trace,
    /// Whether faults are currently being injected.
    pub(crate) troubled: bool,
    /// How many network locations for clients follow those of the machines. Network faults affect them too.
    pub(crate) client_places: usize,
    /// While faults strike, running members refuse so many connections in 1,000.
    pub(crate) refused_per_mille: u64,
    /// An operator is ready to replace a member that loses its disk.
    pub(crate) is_tended: bool,
    disturbances: Disturbances,
    activities: BTreeSet<Activity>,
    backups: Option<Backups>,
    calls: Calls,
    queue: Queue<Event>,
    news: VecDeque<News>,
}

impl Fleet {
    /// A machine for each voter and spare of the swarm. None of them runs. Each direction of a connection
    /// gets a TCP window size at random from `windows`.
    pub(crate) fn new(swarm: Swarm, windows: Vec<usize>, trace: Trace, mut chance: Chance) -> Self {
        let seats = swarm.voters + swarm.spares;
        let network = Network::new(swarm.weather.clone(), chance.fork());
        Self {
            plant: None,
            now: 0,
            machines: (0..seats).map(|seat| Machine::new(seat, &swarm, &mut chance)).collect(),
            wires: Wires::new(network, windows, chance.fork()),
            histories: Histories::default(),
            skew: Skew::default(),
            versions: Versions::draw(seats, swarm.draws(Fault::Upgrade), chance.fork()),
            shared: Shared::default(),
            troubled: false,
            client_places: 0,
            refused_per_mille: 0,
            is_tended: false,
            disturbances: Disturbances::default(),
            activities: BTreeSet::new(),
            backups: None,
            calls: Calls::default(),
            queue: Queue::default(),
            news: VecDeque::new(),
            swarm,
            chance,
            trace,
        }
    }

    /// Sends [`News::Tick`] at this interval. The timers of madsim tasks fire only at events, so the interval
    /// also limits how late they can be.
    pub(crate) fn tick_every(&mut self, interval: u64) {
        self.queue.push(self.now, Event::Tick(interval));
    }

    /// Sends [`News::Timer`] with these two numbers at that time.
    pub(crate) fn set_timer(&mut self, time: u64, actor: usize, tag: u64) {
        self.queue.push(time, Event::Timer(actor, tag));
    }

    /// When the next event is due.
    pub(crate) fn next_time(&self) -> u64 {
        self.queue.next_time().unwrap_or(u64::MAX)
    }

    /// Moves the time forward, without handling any event.
    pub(crate) fn advance_to(&mut self, time: u64) {
        self.now = self.now.max(time);
        self.wires.advance(self.now);
    }

    /// Records `text` in the full trace, and in the summary that `--brief` prints.
    pub(crate) fn note(&mut self, kind: Kind, text: &str) {
        self.trace.record(self.now, &text);
        self.trace.note(self.now, kind, || text.into());
    }

    /// Handles the next event. Returns the seat whose turn it has begun, if any.
    fn begin_event(&mut self) -> Result<Option<usize>, Violation> {
        let (time, event) =
            self.queue.pop().ok_or_else(|| Violation("nothing is left to happen".into()))?;
        self.trace.note_network(self.now, &self.wires.network, self.machines.len());
        self.advance_to(time);
        disturbances::survey_if_due(self);
        match event {
            Event::Turn(seat, incarnation) => {
                return Ok(self.begin_turn(seat, incarnation, time)?.then_some(seat));
            }
            Event::Tick(interval) => {
                self.queue.push(self.now + interval, Event::Tick(interval));
                self.calls.close_abandoned(&mut self.wires);
                self.news.push_back(News::Tick);
            }
            Event::Shared(event) => self.on_planned(event)?,
            Event::Aimed(fault) => self.on_aimed(fault),
            Event::ReadDone(seat, incarnation, id, read) => {
                let bytes = self.machines[seat].disk.read(read);
                self.tell(seat, incarnation, Input::Read(id, bytes));
            }
            Event::RecordDone(seat, incarnation) => self.on_record_done(seat, incarnation),
            Event::JobDone(seat, incarnation, id, result) => {
                self.tell(seat, incarnation, Input::Job(id, *result));
            }
            Event::Backup(seat, incarnation, id, upload) => {
                let result = self.perform_backup(seat, *upload)?;
                self.tell(seat, incarnation, Input::Job(id, result));
            }
            Event::Wire(happening) => self.wires.happen(happening),
            Event::Timer(actor, tag) => self.news.push_back(News::Timer(actor, tag)),
        }
        Ok(None)
    }

    fn next_news(&mut self) -> Result<Option<News>, Violation> {
        while self.news.is_empty() {
            for (time, happening) in self.wires.take_agenda() {
                self.queue.push(time, Event::Wire(happening));
            }
            let wakes = self.wires.take_wakes();
            if wakes.is_empty() {
                let is_woken = |it: &Machine| it.starting.as_ref().is_some_and(|it| it.is_woken());
                let Some(seat) = self.machines.iter().position(is_woken) else { break };
                self.advance_start(seat)?;
            }
            wakes.into_iter().try_for_each(|wake| self.on_wake(wake))?;
        }
        Ok(self.news.pop_front())
    }

    fn on_wake(&mut self, wake: Wake) -> Verdict {
        match wake {
            Wake::Knock(wire, listener, seat) => self.on_knock(wire, listener, seat),
            Wake::Open(wire, Owner::Member(seat, incarnation)) => {
                self.touch(seat, incarnation, |process, wires| process.opened(wire, wires));
            }
            Wake::Ready(wire, Owner::Member(seat, incarnation)) => {
                if let Some(starting) = &mut self.machines[seat].starting {
                    starting.serve(wire, &mut self.wires);
                }
                self.touch(seat, incarnation, |process, wires| process.ready(wire, wires));
            }
            Wake::Open(wire, Owner::Call) | Wake::Ready(wire, Owner::Call) => {
                self.calls.exchange(wire, &mut self.wires, &mut self.trace.coverage)?;
            }
            Wake::Open(wire, Owner::Client(client)) | Wake::Ready(wire, Owner::Client(client)) => {
                self.news.push_back(News::Wire(client, wire));
            }
        }
        Ok(())
    }
}
