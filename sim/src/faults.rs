//! What a seed draws: the cluster, its settings, and which faults strike how often.
//!
//! This is swarm testing: each seed takes its own subset of faults at its own rates, because a world with
//! every fault at once rarely makes enough progress to reach rare states. Some seeds draw no fault at all,
//! and their clusters must stay stable.
//!
//! A world is the simulated environment of one seed. A checkpoint is a Raft snapshot on disk.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorra_core::identity::MemberId;
use quorra_core::replica::AutoCompaction;

use crate::chance::Chance;
use crate::network::Weather;

/// A kind of fault. The kinds are ordered, so that drawing them is deterministic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Fault {
    /// The network is partitioned for a while.
    Partition,
    /// One direction of a link becomes slow for a while.
    SlowLink,
    /// Connections are reset.
    Reset,
    /// A process is killed between two of its outputs (messages, disk writes), and started again later.
    Kill,
    /// One or all machines lose power, and start again later.
    PowerCut,
    /// A process is suspended for a while.
    Pause,
    /// A member's wall clock jumps by seconds.
    ClockJump,
    /// A member's wall clock leaps by years, stands still or runs back, until it is set right.
    WrongClock,
    /// A disk is slow for a while.
    SlowDisk,
    /// A disk is full for a while.
    FullDisk,
    /// A sync fails.
    FailedSync,
    /// Disk reads fail for a while.
    FailedReads,
    /// All members are replaced, one by one, while one of them is away.
    Succession,
    /// Silent disk corruption: a flipped bit, or a lost or misdirected write.
    BitRot,
    /// A member is added, promoted or removed.
    Membership,
    /// Leadership is transferred.
    Transfer,
    /// A newly elected leader may be killed while it sends its first messages, so that its entries reach
    /// only some members.
    Regicide,
    /// A leader's entry reaches only a minority. A later leader replicates it to a quorum, and is cut off
    /// at that moment (Raft paper, figure 8).
    Figure8,
    /// A member is started on an older copy of its directory, see `rollback`.
    RolledBackDirectory,
    /// A member is started on an empty directory, under its old id.
    EmptiedDirectory,
    /// A member crashes, and crashes again partway through the writes of its recovery.
    RecoveryCrash,
    /// A bit flips, and the next starts crash at random steps of the self-repair.
    RepairCrash,
    /// A member that runs an old version is stopped, and started with the current one.
    Upgrade,
    /// A member is at its memory limit for a while.
    MemoryLimit,
    /// Each fsync of every member takes longer than the election timeout, for a while.
    AllDisksSlow,
    /// The next member that votes, switches its WAL segment or changes a file crashes right then.
    BadMoment,

    // A seed cannot choose the following kinds, which exist for the statistics. They result from the faults
    // above, or are injected at the end of a run.
    /// A power cut keeps some sectors of what was not synced, and loses others.
    TornWrite,
    /// A write that the disk has confirmed never arrived.
    LostWrite,
    /// A write that the disk has confirmed went to another place.
    MisdirectedWrite,
    /// A bit of durable data has flipped.
    FlippedBit,
    /// The log's files are deleted.
    DeletedLog,
    /// The end of a WAL segment is cut off.
    TruncatedLog,
    /// A directory is lost for good, and its member replaced.
    LostDirectory,
    /// All members but one are removed, and new ones join it.
    DownToOneAndBack,
    /// A directory is started with `--force-new-cluster`.
    ForcedStart,
}

impl Fault {
    /// The faults that a seed can enable directly.
    pub(crate) fn drawn() -> impl Iterator<Item = Self> {
        Self::all().filter(|fault| *fault <= Self::BadMoment)
    }

    /// All of them.
    pub fn all() -> impl Iterator<Item = Self> {
        let counted = [
            Self::TornWrite,
            Self::LostWrite,
            Self::MisdirectedWrite,
            Self::FlippedBit,
            Self::DeletedLog,
            Self::TruncatedLog,
            Self::LostDirectory,
            Self::DownToOneAndBack,
            Self::ForcedStart,
        ];
        let later = [Self::Upgrade, Self::MemoryLimit, Self::AllDisksSlow, Self::BadMoment];
        FAULTS.into_iter().chain(FAULTS_OF_STARTS).chain(later).chain(counted)
    }
}

/// What a world may have beside its faults and its plain clients. `--shrink` drops these one by one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    /// Clients use leases.
    Leases,
    /// Clients read old revisions, and they or the leader compact.
    Compaction,
    /// v2 authentication.
    V2Users,
    /// Clients of v3 authentication, locks, elections and snapshots.
    Tenants,
    /// Clients that watch v2 keys.
    V2Watchers,
    /// Clients that watch v3 keys.
    V3Watchers,
    /// Clients that send garbage.
    Hostile,
    /// A client of the maintenance RPCs.
    Administrator,
    /// A storage quota.
    Quota,
    /// Values near the request limit.
    LargeValues,
    /// Lost, repeated and reordered messages, and clocks that drift.
    Weather,
    /// The scripted tests that follow the phase of random faults.
    Scenes,
}

impl Part {
    /// All of them.
    pub const ALL: [Self; 12] = [
        Self::Leases,
        Self::Compaction,
        Self::V2Users,
        Self::Tenants,
        Self::V2Watchers,
        Self::V3Watchers,
        Self::Hostile,
        Self::Administrator,
        Self::Quota,
        Self::LargeValues,
        Self::Weather,
        Self::Scenes,
    ];
}

/// Faults that affect a member's start. They are drawn from a separate random stream, and only in worlds
/// that have other faults.
const FAULTS_OF_STARTS: [Fault; 4] =
    [Fault::RolledBackDirectory, Fault::EmptiedDirectory, Fault::RecoveryCrash, Fault::RepairCrash];

/// The faults that are drawn from the seed's main random stream.
pub const FAULTS: [Fault; 18] = [
    Fault::Partition,
    Fault::SlowLink,
    Fault::Reset,
    Fault::Kill,
    Fault::PowerCut,
    Fault::Pause,
    Fault::ClockJump,
    Fault::SlowDisk,
    Fault::FullDisk,
    Fault::FailedSync,
    Fault::Membership,
    Fault::Transfer,
    Fault::Regicide,
    Fault::Figure8,
    Fault::WrongClock,
    Fault::FailedReads,
    Fault::BitRot,
    Fault::Succession,
];

/// With smaller WAL segments, every vote first waits for a new segment. Real ones have 64 MiB.
pub(crate) const QUICK_VOTE_SEGMENT_BYTES: u64 = 64 << 10;

/// The members' settings. Most are sizes that only change how work is split up.
#[derive(Clone, Debug)]
pub struct Knobs {
    /// The base of the election timeout.
    pub election_timeout: Duration,
    /// How often a leader sends heartbeats.
    pub heartbeat_interval: Duration,
    /// Whether Raft's `PreVote` phase is enabled.
    pub pre_vote: bool,
    /// The size of a WAL segment.
    pub segment_bytes: u64,
    /// How many bytes of log since the last checkpoint trigger the next one.
    pub checkpoint_log_bytes: u64,
    /// How many entries are retained before a checkpoint's index, by members with even and with odd IDs.
    pub entries_kept: [u64; 2],
    /// The size of the parts of a snapshot transfer. It also determines the size of checkpoint chunks.
    pub snapshot_part_bytes: usize,
    /// How many past events are retained for v2 watches.
    pub v2_history_events: usize,
    /// How many keys a long operation handles before it lets other work run.
    pub slice_keys: usize,
    /// Append messages in flight.
    pub inflight_messages_max: usize,
    /// Append bytes in flight.
    pub inflight_bytes_max: usize,
    /// The size that append messages are filled to.
    pub append_bytes_target: usize,
    /// The in-memory tail of the log.
    pub tail_bytes_max: usize,
    /// Proposals are rejected when the uncommitted entries exceed this size.
    pub uncommitted_bytes_max: usize,
    /// How often a leader writes the remaining TTLs of leases to the log, if at all.
    pub lease_checkpoint_interval: Option<Duration>,
    /// `--quota-backend-bytes`
    pub quota_bytes: Option<u64>,
    /// `--auto-compaction-mode` and `--auto-compaction-retention`
    pub auto_compaction: AutoCompaction,
    /// `--strict-reconfig-check`
    pub strict_reconfig_check: bool,
    /// `--peer-secret-file`
    pub has_peer_secret: bool,
}

impl Knobs {
    /// Production's timeouts, and sizes at which a short script takes no snapshot.
    pub(crate) fn ordinary() -> Self {
        Self {
            election_timeout: Duration::from_secs(1),
            heartbeat_interval: Duration::from_millis(100),
            pre_vote: true,
            segment_bytes: 64 << 10,
            checkpoint_log_bytes: 1 << 30,
            entries_kept: [1_000; 2],
            snapshot_part_bytes: 128 << 10,
            v2_history_events: 1_000,
            slice_keys: 1_000,
            inflight_messages_max: 256,
            inflight_bytes_max: 16 << 20,
            append_bytes_target: 1 << 20,
            tail_bytes_max: 64 << 20,
            uncommitted_bytes_max: 128 << 20,
            lease_checkpoint_interval: None,
            quota_bytes: None,
            auto_compaction: AutoCompaction::Off,
            strict_reconfig_check: true,
            has_peer_secret: false,
        }
    }

    /// How many entries this member retains before a checkpoint's index.
    #[must_use]
    pub fn entries_kept(&self, member: MemberId) -> u64 {
        self.entries_kept[usize::from(member.0 % 2 == 1)]
    }
}

/// Everything that a seed decides before its world begins.
#[derive(Clone, Debug)]
pub struct Swarm {
    /// Members of the first configuration.
    pub voters: usize,
    /// The number of spare seats (machines) for members that may be added.
    pub spares: usize,
    /// Clients, each with one operation at a time.
    pub clients: usize,
    /// The longest that a client waits before its next operation.
    pub think_max: Duration,
    /// How many keys the clients share.
    pub keys: u64,
    /// The members' settings.
    pub knobs: Knobs,
    /// The network's delay, loss, duplication and bandwidth.
    pub weather: Weather,
    /// The lowest and highest latency of a healthy disk.
    pub disk_latency: (Duration, Duration),
    /// How fast members' clocks run, in thousandths of true speed, at the extremes.
    pub clock_speed: (u64, u64),
    /// The mean time between two faults of a kind; absent kinds never strike.
    pub faults: BTreeMap<Fault, Duration>,
    /// Faults last so many times longer than usual.
    pub outage_factor: u32,
    /// How long faults strike.
    pub trouble: Duration,
    /// How many claims (messages that must wait for the disk) in 1,000 are checked against durable data.
    pub claims_checked: u64,
    /// Whether most requests for a range cover many keys instead of one.
    pub large_ranges: bool,
    /// How many values in 1,000 are near the request limit. If nonzero, some v2 paths are also deeply
    /// nested.
    pub large_values: u64,
    /// The optional parts that are allowed. The seed still decides whether each is used.
    pub parts: BTreeSet<Part>,
}

/// The bandwidth of a slow connection, in bytes per second.
const NARROW: u64 = 50_000;

const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

impl Swarm {
    /// What this seed draws.
    #[must_use]
    pub fn draw(chance: &mut Chance) -> Self {
        let calm = chance.per_mille(100);
        let sizes: &[usize] =
            if chance.per_mille(30) { &[6, 7] } else { &[1, 2, 3, 3, 3, 4, 4, 4, 5, 5, 5] };
        let voters = chance.pick(sizes);
        let mut faults = if calm { BTreeMap::new() } else { draw_faults(chance) };
        let moves_members = faults.contains_key(&Fault::Membership);
        let spares = if moves_members { chance.pick(&[1, 2, 3]) } else { 0 };
        let mut knobs = draw_knobs(chance);
        let timeout = knobs.election_timeout;
        // A separate random stream, so that these draws do not change the seed's other choices.
        let mut aside = chance.clone().fork();
        // With small snapshot parts, a snapshot of large values would not arrive in time.
        let takes_large_values = knobs.snapshot_part_bytes >= 10_000;
        let is_narrow = calm && takes_large_values && aside.per_mille(700);
        // Favor two voters: when one of them is removed, every message between them matters.
        let voters = if moves_members && aside.per_mille(300) { 2 } else { voters };
        // With unequal retention, the next leader may still have entries that the previous leader has
        // discarded.
        if aside.per_mille(300) {
            knobs.entries_kept[1] = 1_000;
        }
        let intervals = [None, None, Some(ms(50)), Some(ms(700))];
        knobs.lease_checkpoint_interval = aside.clone().fork().pick(&intervals);
        for fault in FAULTS_OF_STARTS {
            if !faults.is_empty() && aside.per_mille(200) {
                faults.insert(fault, aside.time(ms(150), ms(3_000)));
            }
        }
        if !faults.is_empty() && aside.per_mille(400) {
            faults.insert(Fault::Upgrade, aside.time(ms(150), ms(2_000)));
        }
        for (fault, per_mille) in [(Fault::MemoryLimit, 150), (Fault::BadMoment, 400)] {
            if !faults.is_empty() && aside.per_mille(per_mille) {
                faults.insert(fault, aside.time(ms(150), ms(2_000)));
            }
        }
        // No quota if members may run old versions: with the oldest data format (level 1), a compaction does
        // not free the values that were deleted at the compaction's own revision.
        if aside.per_mille(200) && !faults.contains_key(&Fault::Upgrade) {
            knobs.quota_bytes = Some(aside.pick(&[70_000, 200_000]));
        }
        if aside.per_mille(100) {
            knobs.auto_compaction = AutoCompaction::Periodic(aside.pick(&[ms(300), ms(1_500)]));
        }
        knobs.has_peer_secret = aside.per_mille(300);
        if !faults.is_empty() && aside.per_mille(150) {
            faults.insert(Fault::AllDisksSlow, aside.time(ms(1_000), ms(6_000)));
        }
        Self {
            parts: Part::ALL.into(),
            voters,
            spares,
            clients: chance.pick(&[1, 2, 4, 8]),
            think_max: chance.pick(&[ms(5), ms(20), ms(100)]),
            keys: chance.pick(&[1, 3, 10, 100]),
            weather: if calm { fair(is_narrow) } else { draw_weather(chance, timeout) },
            disk_latency: if calm { (ms(0), ms(2)) } else { draw_disk_latency(chance) },
            clock_speed: if calm {
                (1_000, 1_000)
            } else {
                chance.pick(&[(1_000, 1_000), (950, 1_050), (800, 1_250)])
            },
            faults,
            outage_factor: 1,
            trouble: chance.time(ms(1_500), ms(7_000)),
            claims_checked: chance.pick(&[0, 5, 20, 100]),
            large_ranges: chance.per_mille(300),
            large_values: match chance.per_mille(300) && takes_large_values {
                _ if is_narrow => 250,
                true => 10,
                false => 0,
            },
            knobs,
        }
    }

    /// Whether the world may have this part.
    #[must_use]
    pub fn has(&self, part: Part) -> bool {
        self.parts.contains(&part)
    }

    /// Whether this fault was drawn.
    #[must_use]
    pub fn draws(&self, fault: Fault) -> bool {
        self.faults.contains_key(&fault)
    }

    /// Makes it a world without faults, with a fast network and fast disks.
    pub(crate) fn calm_down(&mut self) {
        self.faults.clear();
        (self.weather, self.spares) = (fair(false), 0);
        (self.disk_latency, self.clock_speed) = ((ms(0), ms(2)), (1_000, 1_000));
    }

    /// Configures a small cluster with membership changes, in which `fault` also strikes often.
    pub(crate) fn keep_operator_busy(&mut self, fault: Fault) {
        (self.voters, self.spares, self.trouble) = (3, 3, ms(9_000));
        (self.think_max, self.clients) = (ms(100), self.clients.min(2));
        self.faults.extend([(Fault::Membership, ms(600)), (fault, ms(400))]);
        if fault == Fault::Succession {
            self.faults = [(Fault::Membership, ms(60_000)), (fault, ms(400))].into();
            self.weather = fair(false);
        }
    }

    /// Configures a run with only a few partitions and power cuts, which last long enough for a member to
    /// time out while it waits for its cluster.
    pub(crate) fn prolong_outages(&mut self) {
        (self.voters, self.spares, self.trouble) = (3, 0, ms(16_000));
        (self.think_max, self.outage_factor) = (ms(200), 8);
        self.faults = [(Fault::Partition, ms(4_000)), (Fault::PowerCut, ms(6_000))].into();
    }

    /// Turns off the settings that belong to parts which the world does not have.
    pub(crate) fn drop_missing_parts(&mut self) {
        if !self.has(Part::Weather) {
            (self.weather.loss, self.weather.duplicates, self.weather.reorders) = (0, 0, false);
            self.clock_speed = (1_000, 1_000);
        }
        if !self.has(Part::Quota) {
            self.knobs.quota_bytes = None;
        }
        if !self.has(Part::Compaction) {
            self.knobs.auto_compaction = AutoCompaction::Off;
        }
        if !self.has(Part::LargeValues) {
            self.large_values = 0;
        }
    }

    /// Whether `is_calm` holds and neither bandwidth nor disks are slow, so that no call should time out.
    #[must_use]
    pub fn is_fast(&self) -> bool {
        self.is_calm() && self.weather.bytes_per_second.is_none() && self.disk_latency.1 <= ms(2)
    }

    /// Whether faults, message loss, clock drift and long delays are all absent, so that no election is
    /// expected after the first.
    #[must_use]
    pub fn is_calm(&self) -> bool {
        self.faults.is_empty()
            && self.weather.loss == 0
            && self.clock_speed == (1_000, 1_000)
            && self.weather.delay.1 <= ms(10)
    }
}

fn draw_faults(chance: &mut Chance) -> BTreeMap<Fault, Duration> {
    let share = chance.pick(&[100, 300, 500]);
    let mut faults = BTreeMap::new();
    for fault in FAULTS {
        if chance.per_mille(share) {
            faults.insert(fault, chance.time(ms(150), ms(4_000)));
        }
    }
    faults
}

fn draw_knobs(chance: &mut Chance) -> Knobs {
    let election_timeout = chance.pick(&[ms(200), ms(500), ms(1_000)]);
    let beats = chance.pick(&[3, 5, 10]);
    let pre_vote = chance.per_mille(800);
    // Without pre-vote, a candidate that cannot win would keep overtaking a voter whose votes are slow.
    let segment_bytes_min = if pre_vote { 0 } else { QUICK_VOTE_SEGMENT_BYTES };
    Knobs {
        election_timeout,
        heartbeat_interval: election_timeout / beats,
        pre_vote,
        segment_bytes: chance.pick(&[4 << 10, 64 << 10, 256 << 10]).max(segment_bytes_min),
        checkpoint_log_bytes: chance.pick(&[4 << 10, 32 << 10, 256 << 10, 1 << 30]),
        entries_kept: [chance.pick(&[0, 1, 10, 1_000]), chance.pick(&[0, 1, 10, 1_000])],
        snapshot_part_bytes: chance.pick(&[1_000, 10_000, 128 << 10]),
        v2_history_events: chance.pick(&[3, 30, 1_000]),
        slice_keys: chance.pick(&[1, 2, 7, 1_000]),
        inflight_messages_max: chance.pick(&[1, 2, 16, 256]),
        inflight_bytes_max: chance.pick(&[1, 1_000, 16 << 20]),
        append_bytes_target: chance.pick(&[1, 200, 4_000, 1 << 20]),
        tail_bytes_max: chance.pick(&[2_000, 20_000, 64 << 20]),
        uncommitted_bytes_max: chance.pick(&[20_000, 128 << 20, 128 << 20]),
        lease_checkpoint_interval: None,
        quota_bytes: None,
        auto_compaction: AutoCompaction::Off,
        strict_reconfig_check: false,
        has_peer_secret: false,
    }
}

/// A fast network without loss. If `is_narrow`, a large value can take longer than an election timeout.
fn fair(is_narrow: bool) -> Weather {
    let (delay, bytes_per_second) = ((ms(0), ms(5)), is_narrow.then_some(NARROW));
    Weather { delay, loss: 0, duplicates: 0, reorders: false, bytes_per_second }
}

fn draw_weather(chance: &mut Chance, election_timeout: Duration) -> Weather {
    let slowest = chance.pick(&[ms(1), ms(10), election_timeout / 10, election_timeout / 4]);
    Weather {
        delay: (slowest / chance.pick(&[2, 10, 100]), slowest),
        loss: chance.pick(&[0, 0, 0, 0, 10, 50, 200]),
        duplicates: chance.pick(&[0, 0, 20, 200]),
        reorders: chance.per_mille(400),
        bytes_per_second: None,
    }
}

fn draw_disk_latency(chance: &mut Chance) -> (Duration, Duration) {
    chance.pick(&[(ms(0), ms(0)), (ms(0), ms(2)), (ms(1), ms(30)), (ms(0), ms(100))])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thousand_seeds_draw_every_fault_and_some_draw_none() {
        let mut chance = Chance::new(1);
        let swarms: Vec<Swarm> = (0..1_000).map(|_| Swarm::draw(&mut chance)).collect();
        for fault in Fault::drawn() {
            assert!(swarms.iter().any(|swarm| swarm.faults.contains_key(&fault)), "{fault:?}");
        }
        assert!(swarms.iter().any(Swarm::is_calm));
        assert!((1..=7).all(|voters| swarms.iter().any(|swarm| swarm.voters == voters)));
    }
}
