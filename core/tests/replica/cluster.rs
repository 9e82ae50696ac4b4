//! An in-memory cluster of replicas. By default, messages arrive and disk I/O completes at once.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use quorra_core::disk::{DiskFailure, DiskOp, DiskRead, File, Lane, Ticket};
use quorra_core::format::Level;
use quorra_core::identity::{ClusterId, Incarnation, MemberId};
use quorra_core::limits;
use quorra_core::raft;
use quorra_core::replica::{
    AutoCompaction, Bootstrap, Effect, Effects, Input, LearnerPolicy, Message, Options, Recovery,
    RecoveryError, RecoveryStep, Replica, Reply, Request, RequestId, StopReason,
};
use quorra_core::salvage::{Salvaged, salvage};
use quorra_core::store::membership::Member;
use quorra_core::time::{Duration, Instant, Now, WallTime};
use quorra_core::wal::Found;

/// A member and its disk.
pub(crate) struct Node {
    pub(crate) replica: Option<Replica>,
    pub(crate) files: BTreeMap<File, Vec<u8>>,
    pub(crate) stopped: Option<StopReason>,
    /// How far the member's wall clock is ahead of [`Cluster::now`].
    pub(crate) clock_ahead: Duration,
    /// The disk corrupts writes to checkpoints.
    pub(crate) spoils: bool,
    /// The disk is full, except for the space that the replica has reserved.
    pub(crate) is_full: bool,
    /// The disk has no space to preallocate more of the WAL.
    pub(crate) fails_preallocation: bool,
    /// The disk has no space for a snapshot while it holds a state that was *set aside*: saved for the
    /// operator before a repair replaces it.
    pub(crate) is_tight: bool,
    /// How long its disk takes, and the writes in progress with the time of their completion.
    pub(crate) disk_latency: Duration,
    syncing: VecDeque<(Instant, Lane, Ticket)>,
    /// Reading this file fails at startup.
    pub(crate) unreadable: Option<File>,
    /// Interrupts a start just before it would create a file. The start then returns `RecoveryError::Empty`.
    pub(crate) fails_creation: bool,
    /// The highest level (version) of the data format that the member's binary supports, from its next start
    /// on.
    pub(crate) level: Level,
    /// `--upgrade-finalize-after`
    pub(crate) finalize_after: Option<Duration>,
    starts: u64,
}

/// Chooses messages by sender, receiver and content.
type Filter = Box<dyn Fn(MemberId, MemberId, &Message) -> bool>;

/// All members, and the messages in flight between them.
pub(crate) struct Cluster {
    pub(crate) nodes: BTreeMap<MemberId, Node>,
    pub(crate) now: Now,
    pub(crate) replies: BTreeMap<RequestId, Vec<Reply>>,
    /// Whether a member's invariants are checked after each of its steps.
    pub(crate) is_checked: bool,
    /// The replica option of the same name, for members started from now on.
    pub(crate) checkpoint_log_bytes: u64,
    /// The size of a WAL segment, for members started from now on.
    pub(crate) segment_bytes: u64,
    /// Whether the members that are started from now on may repair themselves.
    pub(crate) repairs: bool,
    /// `--force-new-cluster`, for the members started from now on.
    pub(crate) alone: bool,
    /// `--strict-reconfig-check`, for the members started from now on.
    pub(crate) is_strict: bool,
    /// `--pre-vote`, for the members started from now on.
    pub(crate) pre_vote: bool,
    /// The learner policy, for the members started from now on.
    pub(crate) learners: LearnerPolicy,
    /// The network drops snapshot chunks.
    pub(crate) loses_snapshots: bool,
    /// Reads fail while a verified snapshot is loaded.
    pub(crate) fails_loading: bool,
    /// The interval of lease checkpoints, for the members started from now on.
    pub(crate) lease_checkpoint_interval: Option<Duration>,
    /// The notices that members have emitted for operators.
    pub(crate) notices: Vec<raft::Notice>,
    /// These messages arrive only after [`Self::release`].
    pub(crate) holds: Filter,
    held: Vec<(MemberId, MemberId, Message)>,
    members: Vec<Member>,
    mail: VecDeque<(MemberId, MemberId, Message)>,
    next_request: u64,
}

impl Cluster {
    /// A new cluster of `size` members, not started yet.
    pub(crate) fn new(size: u64) -> Self {
        let member = |id: u64| Member {
            id: MemberId(id),
            name: format!("m{id}"),
            peer_urls: vec![format!("http://m{id}:2380")],
            client_urls: Vec::new(),
            is_learner: false,
        };
        let members: Vec<Member> = (1..=size).map(member).collect();
        let node = || Node {
            replica: None,
            files: BTreeMap::new(),
            stopped: None,
            clock_ahead: Duration::ZERO,
            spoils: false,
            is_full: false,
            fails_preallocation: false,
            is_tight: false,
            disk_latency: Duration::ZERO,
            syncing: VecDeque::new(),
            unreadable: None,
            fails_creation: false,
            level: Level::CURRENT,
            finalize_after: None,
            starts: 0,
        };
        Self {
            nodes: members.iter().map(|member| (member.id, node())).collect(),
            now: Now { monotonic: Instant(1_000_000_000), wall: WallTime(1 << 60) },
            replies: BTreeMap::new(),
            is_checked: true,
            checkpoint_log_bytes: 128 << 10,
            segment_bytes: 64 << 10,
            repairs: false,
            alone: false,
            is_strict: true,
            pre_vote: true,
            learners: LearnerPolicy::default(),
            loses_snapshots: false,
            fails_loading: false,
            lease_checkpoint_interval: None,
            notices: Vec::new(),
            holds: Box::new(|_, _, _| false),
            held: Vec::new(),
            members,
            mail: VecDeque::new(),
            next_request: 0,
        }
    }

    /// A started cluster with a leader.
    pub(crate) fn started(size: u64) -> Self {
        let mut cluster = Self::new(size);
        cluster.start_all();
        cluster
    }

    /// Starts all members, and waits for a leader.
    pub(crate) fn start_all(&mut self) {
        let ids: Vec<MemberId> = self.nodes.keys().copied().collect();
        ids.into_iter().for_each(|id| self.start(id));
        self.wait(|cluster| cluster.leader().is_some());
    }

    fn options(&self, seed: u64, incarnation: u64) -> Options {
        Options {
            raft: raft::Options {
                id: MemberId(0),
                election_timeout: Duration::from_millis(1000),
                heartbeat_interval: Duration::from_millis(100),
                pre_vote: self.pre_vote,
                check_quorum: true,
                inflight_messages_max: limits::INFLIGHT_MESSAGES_MAX,
                inflight_bytes_max: limits::INFLIGHT_BYTES_MAX,
                append_bytes_target: limits::APPEND_BYTES_TARGET,
                tail_bytes_max: limits::LOG_TAIL_BYTES_MAX,
                uncommitted_bytes_max: limits::UNCOMMITTED_BYTES_MAX,
            },
            incarnation: Incarnation(incarnation),
            seed,
            segment_bytes: self.segment_bytes,
            checkpoint_log_bytes: self.checkpoint_log_bytes,
            entries_kept: 10,
            checkpoint_chunk_bytes: limits::CHECKPOINT_CHUNK_BYTES,
            snapshot_part_bytes: 1_000,
            v2_history_events: 1_000,
            slice_keys: 100,
            request_bytes_max: limits::REQUEST_BYTES_DEFAULT,
            quota_bytes: None,
            auto_compaction: AutoCompaction::Off,
            learners: self.learners,
            lease_checkpoint_interval: self.lease_checkpoint_interval,
            strict_reconfig_check: self.is_strict,
            token_ttl: Some(Duration::from_secs(300)),
            version: "3.7.4".to_string(),
        }
    }

    /// Starts a member from what its disk holds.
    pub(crate) fn start(&mut self, id: MemberId) {
        self.try_start(id).unwrap_or_else(|error| panic!("{id} does not recover: {error}"));
    }

    /// Like `start`, but returns a recovery error instead of panicking.
    pub(crate) fn try_start(&mut self, id: MemberId) -> Result<(), RecoveryError> {
        let ids: Vec<MemberId> = self.members.iter().map(|member| member.id).collect();
        let bootstrap =
            Bootstrap { cluster: ClusterId::of(&ids), member: id, members: self.members.clone() };
        self.node(id).replica = Some(self.recover(id, bootstrap)?);
        self.connect(id);
        Ok(())
    }

    fn node(&mut self, id: MemberId) -> &mut Node {
        self.nodes.get_mut(&id).expect("a member of this cluster")
    }

    /// Recovers a replica from the member's disk. `bootstrap` stands for its flags.
    pub(crate) fn recover(
        &mut self,
        id: MemberId,
        bootstrap: Bootstrap,
    ) -> Result<Replica, RecoveryError> {
        let node = self.node(id);
        node.starts += 1;
        node.stopped = None;
        let starts = node.starts;
        let found = node
            .files
            .iter()
            .map(|(file, bytes)| Found { file: *file, length: bytes.len() as u64 })
            .collect();
        let options = self.options(id.0 * 1000 + starts, starts);
        let now = self.now_of(id);
        let mut recovery =
            Recovery::start(options, found, Some(bootstrap), now).skipping_covered_wal(true);
        if self.repairs {
            recovery = recovery.repairing();
        }
        if self.alone {
            recovery = recovery.forcing_new_cluster();
        }
        let mut bytes = None;
        loop {
            match recovery.next(bytes.take()) {
                RecoveryStep::Read(read) => {
                    let node = &self.nodes[&id];
                    bytes = (node.unreadable != Some(read.file)).then(|| node.read(read));
                }
                RecoveryStep::Write(ops)
                    if self.nodes[&id].fails_creation
                        && ops.iter().any(|it| matches!(it, DiskOp::Create(_))) =>
                {
                    return Err(RecoveryError::Empty);
                }
                RecoveryStep::Write(ops) => self.node(id).write(ops),
                RecoveryStep::Ready(mut replica) => {
                    replica.note_set_aside(self.nodes[&id].set_aside_numbers());
                    replica.limit_level(self.nodes[&id].level);
                    replica.finalize_upgrade_after(self.nodes[&id].finalize_after);
                    return Ok(*replica);
                }
                RecoveryStep::Failed(error) => return Err(error),
            }
        }
    }

    fn connect(&mut self, id: MemberId) {
        let running = |node: &Node| node.replica.is_some();
        let others: Vec<MemberId> = self
            .nodes
            .iter()
            .filter(|(other, n)| **other != id && running(n))
            .map(|n| *n.0)
            .collect();
        for other in others {
            for (here, there) in [(id, other), (other, id)] {
                let there_says =
                    self.nodes[&there].replica.as_ref().map(|r| r.acknowledged_by(here));
                let acknowledged = there_says.unwrap_or_default();
                let incarnation = Incarnation(self.nodes[&there].starts);
                if let Some(replica) = &mut self.node(here).replica {
                    replica.note_incarnation(there, incarnation);
                }
                self.input(here, Input::Connected { peer: there, acknowledged });
                self.input(here, Input::Level(there, self.nodes[&there].level));
            }
        }
    }

    /// Stops a member abruptly. Its disk keeps everything.
    pub(crate) fn kill(&mut self, id: MemberId) {
        self.nodes.get_mut(&id).expect("it is there").syncing.clear();
        self.nodes.get_mut(&id).expect("it is there").replica = None;
        self.mail.retain(|(from, to, _)| *from != id && *to != id);
        let others: Vec<MemberId> = self.nodes.keys().copied().filter(|o| *o != id).collect();
        for other in others {
            self.input(other, Input::Disconnected(id));
        }
    }

    /// Sends a request to a member. Its responses are collected in `replies`.
    pub(crate) fn ask(&mut self, id: MemberId, request: Request) -> RequestId {
        let request_id = self.queue(id, request);
        self.input(id, Input::Flush);
        request_id
    }

    /// Like `ask`, but does not end the event-loop iteration.
    pub(crate) fn queue(&mut self, id: MemberId, request: Request) -> RequestId {
        self.next_request += 1;
        let request_id = RequestId(self.next_request);
        self.input(id, Input::Request(request_id, request));
        request_id
    }

    /// Sends a request, and runs the cluster until the first response.
    pub(crate) fn call(&mut self, id: MemberId, request: Request) -> Reply {
        let request = self.ask(id, request);
        self.wait(|cluster| cluster.replies.contains_key(&request));
        self.replies[&request][0].clone()
    }

    /// The member that leads in the newest term.
    pub(crate) fn leader(&self) -> Option<MemberId> {
        let running = self.nodes.values().filter_map(|node| node.replica.as_ref());
        let leaders = running.map(Replica::status).filter(|s| s.role == raft::RoleName::Leader);
        leaders.max_by_key(|status| status.term).map(|status| status.member)
    }

    /// Runs until the condition holds; fails after a virtual minute.
    pub(crate) fn wait(&mut self, condition: impl Fn(&Self) -> bool) {
        let end = self.now.monotonic + Duration::from_secs(60);
        while !condition(self) {
            assert!(self.now.monotonic < end, "the condition holds within a minute");
            self.turn();
        }
    }

    /// Lets 10 ms pass.
    pub(crate) fn turn(&mut self) {
        self.now.monotonic = self.now.monotonic + Duration::from_millis(10);
        self.now.wall.0 += 10_000_000;
        self.deliver();
        let ids: Vec<MemberId> = self.nodes.keys().copied().collect();
        for id in ids {
            let syncing = &mut self.nodes.get_mut(&id).expect("it was just listed").syncing;
            if let Some((_, lane, ticket)) = syncing.pop_front_if(|it| it.0 <= self.now.monotonic) {
                self.input(id, Input::Durable(lane, ticket));
                self.input(id, Input::Flush);
            }
            let due = |replica: &Replica| replica.deadline() <= self.now.monotonic;
            if self.nodes[&id].replica.as_ref().is_some_and(due) {
                self.input(id, Input::Tick);
                self.input(id, Input::Flush);
            }
        }
        self.deliver();
        self.tell_removed();
    }

    /// Simulates members rejecting the connections of a removed member, which tells it that it was removed.
    fn tell_removed(&mut self) {
        let mut told = Vec::new();
        for (by, node) in &self.nodes {
            let Some(replica) = &node.replica else { continue };
            let removed = replica.membership().removed.iter().filter(|removed| *removed != by);
            told.extend(removed.map(|removed| (*removed, *by)));
        }
        told.into_iter().for_each(|(removed, by)| self.input(removed, Input::Removed(by)));
    }

    /// Delivers the messages that were held back.
    pub(crate) fn release(&mut self) {
        self.mail.extend(self.held.drain(..));
        self.deliver();
    }

    fn deliver(&mut self) {
        while let Some((from, to, message)) = self.mail.pop_front() {
            self.input(to, Input::Peer(from, message));
            self.input(to, Input::Flush);
        }
    }

    /// What this member's clocks show.
    pub(crate) fn now_of(&self, id: MemberId) -> Now {
        let ahead = self.nodes.get(&id).map_or(Duration::ZERO, |node| node.clock_ahead);
        Now { wall: self.now.wall + ahead, ..self.now }
    }

    /// Passes an input to a member and performs its effects. Input for a stopped member is dropped.
    pub(crate) fn input(&mut self, id: MemberId, input: Input) {
        let mut inputs = VecDeque::from([input]);
        while let Some(input) = inputs.pop_front() {
            let now = self.now_of(id);
            let node = self.nodes.get_mut(&id);
            let Some(replica) = node.and_then(|node| node.replica.as_mut()) else { return };
            let mut effects = Effects::new();
            replica.step(now, input, &mut effects);
            if self.is_checked {
                replica.check();
            }
            while let Some(effect) = effects.pop() {
                self.perform(id, effect, &mut inputs);
            }
        }
    }

    fn perform(&mut self, id: MemberId, effect: Effect, inputs: &mut VecDeque<Input>) {
        let node = self.nodes.get_mut(&id).expect("a member of this cluster");
        match effect {
            Effect::Disk(lane, ticket, ops)
                if node.is_full && matches!(ops[..], [DiskOp::Room(_)]) =>
            {
                inputs.push_back(Input::Failed(lane, ticket, DiskFailure::Full));
            }
            Effect::Disk(lane, ticket, ops) if node.lacks_room_for(&ops) => {
                inputs.push_back(Input::Failed(lane, ticket, DiskFailure::Full));
            }
            Effect::Disk(lane, ticket, ops) => {
                node.write(ops);
                match node.disk_latency {
                    Duration::ZERO => answer(lane, ticket, inputs),
                    time => node.syncing.push_back((self.now.monotonic + time, lane, ticket)),
                }
            }
            Effect::Read(read, _)
                if self.fails_loading && node.replica.as_ref().is_some_and(Replica::is_fenced) =>
            {
                inputs.push_back(Input::Read(read, Err(DiskFailure::Io)));
            }
            Effect::Read(read, place) => {
                inputs.push_back(Input::Read(read, Ok(node.read(place))));
            }
            Effect::Send(_, Message::Raft(raft::Message::Chunk { .. })) if self.loses_snapshots => {
            }
            Effect::Send(to, message) if (self.holds)(id, to, &message) => {
                self.held.push((id, to, message));
            }
            Effect::Send(to, message) => self.mail.push_back((id, to, message)),
            Effect::Reply(request, reply) => self.replies.entry(request).or_default().push(reply),
            Effect::Stop(reason) => {
                node.stopped = Some(reason);
                node.replica = None;
            }
            Effect::Notice(notice) => self.notices.push(notice),
            Effect::Job(..) | Effect::Members => {}
        }
    }
}

fn answer(lane: Lane, ticket: Ticket, inputs: &mut VecDeque<Input>) {
    inputs.push_back(Input::Durable(lane, ticket));
    inputs.push_back(Input::Flush);
}

impl Node {
    pub(crate) fn set_aside_numbers(&self) -> Vec<u64> {
        let number = |file: &File| if let File::Outvoted(it) = file { Some(*it) } else { None };
        self.files.keys().filter_map(number).collect()
    }

    fn lacks_room_for(&self, ops: &[DiskOp]) -> bool {
        let writes_snapshot = |op| matches!(op, &DiskOp::Write { file: File::Checkpoint(_), .. });
        let preallocates = |op| matches!(op, &DiskOp::Zero { file: File::Segment(_), .. });
        self.is_tight && !self.set_aside_numbers().is_empty() && ops.iter().any(writes_snapshot)
            || self.fails_preallocation && ops.iter().any(preallocates)
    }

    pub(crate) fn write(&mut self, ops: Vec<DiskOp>) {
        for op in ops {
            match op {
                DiskOp::Create(file) => drop(self.files.insert(file, Vec::new())),
                DiskOp::Write { file, offset, bytes } => self.put(file, offset, &bytes),
                DiskOp::Zero { file, offset, length } => {
                    self.put(file, offset, &vec![0; usize::try_from(length).expect("small")]);
                }
                DiskOp::Publish(_) | DiskOp::Room(_) => {}
                DiskOp::Remove(file) | DiskOp::SetAside(file) => drop(self.files.remove(&file)),
            }
        }
    }

    /// Salvages the intact data from the files that `is_wanted` selects.
    pub(crate) fn salvage(&self, is_wanted: impl Fn(File) -> bool) -> Salvaged {
        let files = self.files.iter().filter(|(file, _)| is_wanted(**file));
        let found = files.map(|(file, bytes)| Found { file: *file, length: bytes.len() as u64 });
        salvage(&Vec::from_iter(found), 100, |read| Some(self.read(read))).expect("it is not newer")
    }

    fn put(&mut self, file: File, offset: u64, bytes: &[u8]) {
        let content = self.files.entry(file).or_default();
        let start = usize::try_from(offset).expect("small");
        content.resize(content.len().max(start + bytes.len()), 0);
        content[start..start + bytes.len()].copy_from_slice(bytes);
        if self.spoils && matches!(file, File::Checkpoint(_)) {
            content[start] ^= 1;
        }
    }

    fn read(&self, place: DiskRead) -> Bytes {
        let content = self.files.get(&place.file).map(Vec::as_slice).unwrap_or_default();
        let start = content.len().min(usize::try_from(place.offset).expect("small"));
        let end = content
            .len()
            .min(start.saturating_add(usize::try_from(place.length).unwrap_or(usize::MAX)));
        Bytes::copy_from_slice(&content[start..end])
    }
}
