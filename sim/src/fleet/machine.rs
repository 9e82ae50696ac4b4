//! A machine: its flags, its disk, its clock, and the process that runs on it.

use std::collections::BTreeSet;
use std::time::Duration;

use quorra_core::disk::Lane;
use quorra_core::format::Level;
use quorra_core::identity::{ClusterId, Incarnation, MemberId};
use quorra_core::peer_key::PeerKey;
use quorra_core::raft::Index;
use quorra_core::replica::{Job, Replica};
use quorra_core::store::membership::Member as Identity;
use quorra_net::host::{AuditLevel, AuditQueue, Listener, Options, Ui, V3Options};

use super::process::Process;
use super::record_writer::RecordWriter;
use super::starting::Starting;
use crate::chance::Chance;
use crate::clock::Clock;
use crate::disk::{Condition, Disk};
use crate::faults::{Knobs, Swarm};
use crate::member::{Standing, identity};
use crate::world::{Planned, Shared};

/// Opens the audit log for a new process.
pub(crate) type AuditLog = Box<dyn Fn() -> Box<dyn AuditQueue>>;

/// The settings of one machine, which apply from its next start. [`Knobs`] has those of all machines.
pub(crate) struct Flags {
    pub(crate) name: String,
    /// The newest data format that the machine's binary supports. If `None`, the simulator's `Versions`
    /// decides.
    pub(crate) version: Option<Level>,
    /// The lifetime of simple auth tokens. `None` if the member issues JWTs instead.
    pub(crate) token_ttl: Option<Duration>,
    pub(crate) txn_ops_max: usize,
    pub(crate) audit: Option<(AuditLevel, AuditLog)>,
    pub(crate) imports: bool,
    pub(crate) leader_priority: u32,
    /// Which of the fleet's backup targets it uses, if the fleet backs up.
    pub(crate) backup_target: usize,
    /// A supervisor restarts the process whenever it ends.
    pub(crate) is_supervised: bool,
    /// Whether the workload (the simulated test) controls each start. It then supplies the flags, and the
    /// means by which the starting process sends requests to other members.
    pub(crate) decides_start: bool,
    /// Selects the server's background jobs that the workload performs instead of the fleet.
    pub(crate) delegates: fn(&Job) -> bool,
    /// The chance, per mille, that the server checks its own invariants after an event-loop iteration.
    pub(crate) checks_per_mille: u64,
}

/// See the module.
pub(crate) struct Machine {
    pub(crate) flags: Flags,
    pub(crate) identity: Identity,
    pub(crate) cluster: ClusterId,
    /// The initial members, if it is one of them.
    pub(crate) founders: Vec<Identity>,
    pub(crate) standing: Standing,
    /// The members that ran here before.
    pub(crate) retired: Vec<MemberId>,
    pub(crate) disk: Disk,
    pub(crate) record: RecordWriter,
    pub(crate) clock: Clock,
    /// The group of data directories whose Raft log this machine must share, if known. See
    /// [`Histories`](super::Histories).
    pub(crate) history: Option<usize>,
    /// Identifies the current process. It rises with each start.
    pub(crate) incarnation: u64,
    /// The last index of its log at its latest start.
    pub(crate) recovered: Index,
    pub(crate) process: Option<Process>,
    pub(crate) starting: Option<Starting>,
    /// The machine must not be started while this is set.
    pub(crate) held_down: bool,
    /// The newest revision and v2 index that it has returned to any client.
    pub(crate) told: (i64, u64),
    /// The voters in the member's configuration when its last process ended.
    pub(crate) voters: BTreeSet<MemberId>,
    /// The disk's write queues that hang, and the completion events that are held back meanwhile.
    pub(super) hung: (&'static [Lane], Vec<Planned>),
    /// Set if the disk is a copy. A copy has its original's member ID, so its syncs are tracked separately.
    pub(crate) as_copy: Option<Shared>,
}

impl Machine {
    pub(super) fn new(seat: usize, swarm: &Swarm, chance: &mut Chance) -> Self {
        let (slow, fast) = swarm.clock_speed;
        Self {
            flags: Flags {
                name: format!("infra{seat}"),
                version: None,
                token_ttl: Some(Duration::from_secs(300)),
                txn_ops_max: V3Options::default().txn_ops_max,
                audit: None,
                imports: false,
                leader_priority: 0,
                backup_target: 0,
                is_supervised: false,
                decides_start: false,
                delegates: |_| false,
                checks_per_mille: 10,
            },
            identity: identity(seat),
            cluster: ClusterId(0),
            founders: Vec::new(),
            standing: Standing::Spare,
            retired: Vec::new(),
            disk: Disk::new(Condition::good(swarm.disk_latency), chance.fork()),
            record: RecordWriter::default(),
            clock: Clock::new(chance.between(slow, fast)),
            history: None,
            incarnation: 0,
            recovered: Index(0),
            process: None,
            starting: None,
            held_down: false,
            told: (0, 0),
            voters: BTreeSet::new(),
            hung: (&[], Vec::new()),
            as_copy: None,
        }
    }

    pub(crate) fn replica(&self) -> Option<&Replica> {
        self.process.as_ref().map(|process| process.host.replica())
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.process.is_none() && self.starting.is_none()
    }

    /// The voters in the member's configuration: the current one if it runs, or else the last known one.
    pub(crate) fn voters(&self) -> BTreeSet<MemberId> {
        self.replica()
            .map_or_else(|| self.voters.clone(), |it| it.membership().configuration().voters)
    }
}

pub(crate) fn peer_url(at: usize) -> String {
    format!("http://10.0.0.{at}:2380")
}

pub(crate) fn client_url(at: usize) -> String {
    format!("http://10.0.0.{at}:2379")
}

/// The machine and the listener at a URL.
pub(crate) fn address_of(url: &str) -> Option<(usize, Listener)> {
    let (at, port) = url.trim_start_matches("http://").strip_prefix("10.0.0.")?.split_once(':')?;
    let listener = if port == "2380" { Listener::Peer } else { Listener::Client };
    Some((at.parse().ok()?, listener))
}

pub(crate) fn peer_secret() -> PeerKey {
    PeerKey::of_text(b"shared by all members")
}

/// The flags of one start.
pub(crate) fn host_options(seat: usize, incarnation: u64, knobs: &Knobs) -> Options {
    Options {
        name: format!("infra{seat}"),
        client_urls: vec![format!("http://10.0.0.{seat}:2379")],
        v2: true,
        discovery_service: false,
        request_bytes_max: 64 << 10,
        cors: Vec::new(),
        host_whitelist: Vec::new(),
        incarnation: Incarnation(incarnation),
        connections_max: 1_000,
        command_line: Vec::new(),
        file_descriptor_limit: 1_024,
        v3: V3Options { progress_interval: knobs.election_timeout * 3, ..V3Options::default() },
        ui: Ui::Read,
        extensive_metrics: false,
        sets_local_address: false,
        exposed_at: None,
        quota_bytes: knobs.quota_bytes,
    }
}
