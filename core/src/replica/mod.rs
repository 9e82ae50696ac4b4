//! The replicated state machine of one member, without I/O: inputs in, effects out.
//!
//! [`Replica`] ties together Raft, the log, and the stores. Its driver (in production a mio loop around
//! `quorra-net`'s `Host`, in the simulator a virtual world) feeds it inputs and carries out its effects. It
//! never blocks, never fails, and does bounded work for each input: long work is resumable, and runs in
//! slices.
//!
//! **Every effect may be carried out immediately.** A message that promises something about this member's
//! disk (a *claim*) is held back inside the replica until the write is durable, so no driver can get the
//! order wrong.
//!
//! # A write, followed through
//!
//! ```text
//! Request -> admission     refused here if it is too large, or too much waits already
//!         -> proposals     gets an identity; its client waits under it
//!         -> raft          the leader appends (a follower forwards it)
//! Flush   -> storage       one batch a turn on the log lane; appends leave at the same time
//! Durable -> raft          claims are released; a quorum commits
//! Flush   -> state         applied in order; the outcome is the same on every member
//!         -> writes        the identity is recognised: Reply
//! ```
//!
//! A *turn* is one event-loop iteration, and the *log lane* is the queue of WAL writes.
//!
//! All linearizable reads of a turn share one read-index round (`reads`), and are answered from the store
//! when the confirmed index is applied. A serializable read goes straight to the store.
//!
//! # Invariants
//! - Only entries that are committed *and* durable here are applied, so a restart never exposes an older
//!   revision.
//! - Each request gets exactly one reply, and a watch is opened once. A request whose outcome is unknown
//!   fails after etcd's request timeout.

mod backups;
mod clients;
mod failover;
mod flush;
mod importer;
mod interface;
mod life;
mod long_reads;
mod machine;
mod outcome;
mod snapshots;
mod storage;
mod view;

use alloc::boxed::Box;
use alloc::vec::Vec;

pub use backups::BackupStatus;
pub use clients::lease_handover::LeaseTimes;
pub use clients::leases::LeasesKept;
pub use clients::request::{
    Asker, Credential, Failure, Header, LeaseTime, Need, Read, Reply, Request, Response, Status,
};
pub use failover::{Condition, LeaderReason, Obstacle, PlacementPolicy};
pub use importer::{ImportInspection, ImportNext, ImportReport};
pub use interface::{
    Bearer, Effect, Effects, Input, Job, JobId, JobResult, Message, Password, ReadId, RequestId,
    StopReason,
};
pub use life::compactor::AutoCompaction;
pub use life::learners::LearnerPolicy;
pub use life::levels::{FINALIZE_AFTER_DEFAULT, Levels, Readiness};
pub use life::origin::Bootstrap;
pub use life::recovery::{
    Damage, Former, Options, Recovery, RecoveryError, RecoveryStep, needs_bootstrap,
};
pub use life::reports::Report;
pub use machine::Operation;
pub use snapshots::inbound::Installation;
pub(crate) use storage::mark::Remembered;

use backups::{Backups, PeerReports};
use clients::credentials::Credentials;
use clients::jobs::Jobs;
use clients::leases::Leases;
use clients::proposals::Proposals;
use clients::reads::{EarlyReads, Purpose, Reads};
use clients::sessions::Sessions;
use clients::watches::Watches;
use clients::writes::Writes;
use failover::Failover;
use importer::{Importer, SourceReads};
use life::cluster_clock::ClusterClock;
use life::compactor::Compactor;
use life::ending::Farewells;
use life::first_key::KeyMaterial;
use life::learners::Promoter;
use life::lineage::Beginning;
use life::origin::Life;
use life::peers::Peers;
use life::periodic_proposals::PeriodicProposals;
use life::repair::Repair;
use life::reports::Reports;
use machine::Machine;
use snapshots::inbound::Installed;
use storage::Storage;

use crate::disk::{DiskFailure, Lane, Ticket};
use crate::identity::MemberId;
use crate::limits;
use crate::plant::Bug;
use crate::raft::{self, LogBatch, Position, Raft, RoleName};
use crate::random::Random;
use crate::store::command::Body;
use crate::store::membership::Change;
use crate::store::{Session, v3};
use crate::time::{Instant, Now};

/// One member's consensus, log and state. Made by [`Recovery`].
pub struct Replica {
    options: Options,
    member: MemberId,
    now: Now,
    raft: Raft,
    out: raft::Output,
    storage: Storage,
    machine: Machine,
    proposals: Proposals,
    reads: Reads,
    early: EarlyReads,
    watches: Watches,
    leases: Leases,
    jobs: Jobs,
    credentials: Credentials,
    sessions: Sessions,
    peers: Peers,
    levels: Levels,
    periodic_proposals: PeriodicProposals,
    promoter: Promoter,
    compactor: Compactor,
    /// The range of this member's starts since its data directory was created. `None` once the log holds a
    /// command that the member proposed in one of them.
    life: Option<Life>,
    beginning: Beginning,
    key_material: KeyMaterial,
    repair: Option<Repair>,
    clock: ClusterClock,
    reports: Reports,
    failover: Failover,
    backups: Option<Box<Backups>>,
    backup_reports: PeerReports,
    importer: Option<Importer>,
    source_reads: SourceReads,
    leader_changed_at: Option<Instant>,
    /// Requests that wait for a leadership transfer, each with its target and deadline.
    handovers: Vec<(RequestId, MemberId, Instant)>,
    /// Requests that fail with `NoSpace` once the NOSPACE alarm is applied, or else at their deadline.
    alarming: Vec<(RequestId, Instant)>,
    stopping_since: Option<Instant>,
    farewells: Farewells,
    /// See [`Self::freeze`].
    is_frozen: bool,
    stopped: bool,
    memory_is_short: bool,
}

impl Replica {
    /// Builds a replica from the recovered parts. `first` is the initial batch of a new log.
    fn assemble(
        options: Options,
        mut parts: life::recovery::Parts,
        first: Option<LogBatch>,
        now: Now,
    ) -> Self {
        let storage = Storage::new(&options, &mut parts, first);
        let life::recovery::Parts { identity, restored, mut state, applied, life, .. } = parts;
        state.v2_mut().keep_events(options.v2_history_events);
        let mut raft_options = options.raft.clone();
        raft_options.id = identity.member;
        // Empty entries change nothing that a read can see, so reads need not wait for them after a restart.
        let last_change = restored.tail.iter().rfind(|entry| entry.kind != raft::EntryKind::Empty);
        let index = last_change.map_or(applied.index, |entry| entry.index);
        let recovered = Position { term: restored.hard_state.term, index };
        let random = Random::new(options.seed);
        let mut clock = ClusterClock::new(now.monotonic, state.stamp(), &restored.tail);
        clock.stored_lag = parts.remembered.unwrap_or_default().clock_lag;
        let mut raft = Raft::new(raft_options, restored, now.monotonic, random);
        if let Some(hard_state) = parts.rewritten {
            raft.rewrite_hard_state(hard_state);
        }
        if state.membership().removed.contains(&identity.member) {
            raft.removed();
        }
        if life.is_some_and(|life| !life.is_founder) && !Bug::PartialCandidate.is_planted() {
            raft.campaign_only_after(life::origin::FIRST_TERM);
        }
        let repair = parts.is_repairing.then(|| Repair::begin(now.monotonic, &mut raft));
        Self {
            member: identity.member,
            now,
            raft,
            out: raft::Output::default(),
            storage,
            machine: Machine::new(state, applied, recovered),
            proposals: Proposals::new(identity.member, identity.incarnation, &options),
            reads: Reads::new(identity.incarnation),
            early: EarlyReads::default(),
            watches: Watches::default(),
            leases: Leases::new(&options, identity.member),
            jobs: Jobs::default(),
            credentials: Credentials::default(),
            sessions: Sessions::new(options.token_ttl),
            peers: Peers::default(),
            levels: Levels::new(identity.member, parts.tenure, now.monotonic),
            periodic_proposals: PeriodicProposals::default(),
            promoter: Promoter::default(),
            compactor: Compactor::new(options.auto_compaction, now.monotonic),
            life,
            beginning: parts.beginning,
            key_material: KeyMaterial::NotSupplied,
            repair,
            clock,
            reports: Reports::default(),
            failover: Failover::default(),
            backups: None,
            backup_reports: PeerReports::default(),
            importer: None,
            source_reads: SourceReads::default(),
            leader_changed_at: None,
            handovers: Vec::new(),
            alarming: Vec::new(),
            stopping_since: None,
            farewells: Farewells::default(),
            is_frozen: false,
            stopped: false,
            memory_is_short: false,
            options,
        }
    }

    /// Handles one input, and appends the resulting effects.
    pub fn step(&mut self, now: Now, input: Input, effects: &mut Effects) {
        if self.stopped {
            return;
        }
        self.now = now;
        match input {
            Input::Tick => self.on_tick(effects),
            Input::Peer(from, message) => self.on_peer(from, message, effects),
            Input::Connected { peer, acknowledged } => self.on_connected(peer, acknowledged),
            Input::Disconnected(peer) => self.on_disconnected(peer),
            Input::Level(peer, level) => self.levels.report(peer, level),
            Input::Removed(by) => self.on_removed(by, effects),
            Input::Request(id, request) => self.on_request(id, request, effects),
            Input::Cancel(id) => self.on_cancel(id),
            Input::Durable(lane, ticket) => self.on_durable(lane, ticket, effects),
            Input::Failed(lane, ticket, failure) => {
                self.on_failed(lane, ticket, failure, effects);
            }
            Input::Read(id, bytes) if self.backups.as_ref().is_some_and(|it| it.owns(id)) => {
                self.on_backup_read(bytes, effects);
            }
            Input::Read(id, bytes) => {
                let (now, way) = (now.monotonic, (&mut self.raft, &mut self.out));
                if let Some(installed) = self.storage.on_read(now, id, bytes, way, effects) {
                    self.install(installed, effects);
                }
            }
            Input::Job(id, result) => self.on_job(id, result, effects),
            Input::Memory { is_short } => self.memory_is_short = is_short,
            Input::PeerMemory { peer, is_short } => self.peers.report_memory(peer, is_short),
            Input::Flush => self.on_flush(effects),
            Input::Stop => self.on_stop(effects),
        }
        self.drain_raft(effects);
    }

    /// The requests that have turned out to need several slices since the last call.
    pub fn take_new_work(&mut self) -> Vec<RequestId> {
        self.machine.take_new_work()
    }

    /// Names the client of a request that `take_new_work` returned. Clients get equal shares of the slices,
    /// and all requests without a named client count as one client.
    pub fn assign_work(&mut self, request: RequestId, client: u64) {
        self.machine.assign_work(request, client);
    }

    /// When the next [`Input::Tick`] is due. The time is in the past while work is pending.
    #[must_use]
    pub fn deadline(&self) -> Instant {
        if self.has_work() {
            return Instant(0);
        }
        let periodic_proposal = self
            .makes_periodic_proposals()
            .then(|| self.periodic_proposals.deadline(self.now.monotonic, self.machine.state()));
        let handover = self.stopping_since.map(|since| since + life::ending::HANDOVER_TIME);
        let handover = self.last_upload_deadline().or(handover);
        let farewell = self.farewells.deadline(&self.options);
        self.raft.deadline().or_earlier(&[
            self.proposals.writes.deadline(),
            self.reads.deadline(),
            self.early.deadline(),
            self.handovers.first().map(|(.., until)| *until),
            self.alarming.first().map(|(_, until)| *until),
            self.leases.deadline(),
            self.credentials.deadline(),
            self.storage.deadline(),
            self.compactor.deadline(),
            self.report_due(),
            self.review_due(),
            self.levels.deadline(self.machine.state()),
            self.repair.as_ref().and_then(Repair::deadline),
            self.backup_deadline(),
            self.importer.as_ref().and_then(Importer::deadline),
            self.source_reads.deadline(),
            periodic_proposal,
            handover,
            farewell,
        ])
    }

    /// See [`v3::Store::note_freed`]. This may bring [`Self::deadline`] forward.
    pub fn note_freed(&mut self, bytes: usize) {
        self.machine.state_mut().v3_mut().note_freed(bytes);
    }

    /// Freezes or unfreezes this member. A frozen leader does not expire, compact, import or back up
    /// anything.
    ///
    /// A member that refuses clients is frozen to preserve its data: the clients cannot renew their leases,
    /// so their keys would otherwise expire.
    pub fn freeze(&mut self, is_frozen: bool) {
        if core::mem::replace(&mut self.is_frozen, is_frozen) && !is_frozen {
            // Forget reports of this member's removal, which may have come from a cluster that split off with
            // `--force-new-cluster`. The peers will report a real removal again.
            self.farewells = Farewells::default();
        }
    }

    /// Whether this member leads, has applied all earlier terms, and is neither frozen nor waiting for the
    /// cluster key.
    fn makes_periodic_proposals(&self) -> bool {
        let leads = self.raft.role() == RoleName::Leader;
        leads
            && self.machine.applied().term == self.raft.term()
            && !self.is_frozen
            && !self.awaits_key()
    }

    fn has_work(&self) -> bool {
        let has_reads = self.reads.has_left_over() && !self.is_fenced();
        let has_others =
            self.storage.has_work() || self.watches.are_behind() || self.has_dropped_writes();
        self.machine.has_work(&self.raft) || has_reads || has_others
    }

    fn on_tick(&mut self, effects: &mut Effects) {
        let now = self.now.monotonic;
        self.raft.tick(now, &mut self.out);
        self.expire(effects);
        if self.memory_is_short {
            self.machine.state_mut().v2_mut().forget_events(limits::V2_SHORT_HISTORY_BYTES_MAX);
        }
        self.storage.tick(now, &mut self.raft, effects);
        let store = self.machine.state().v3();
        let newest_gone = self.compactor.due(now, store.revision());
        let newest_gone =
            newest_gone.filter(|revision| *revision > store.compact_revision().max(0));
        if self.makes_periodic_proposals() {
            if let Some(revision) = newest_gone {
                let compact = v3::Write::Compact { revision, physical: false };
                self.write_own(Body::V3(compact), effects);
            }
            let time = self.keep_time();
            let (state, version) = (self.machine.state(), &self.options.version);
            let due = self.periodic_proposals.due(now, time, state, version);
            if let Some(body) = due {
                self.write_own(body, effects);
            }
            if let Some(level) = self.levels.due(now, &self.raft, self.machine.state()) {
                assert!(
                    self.levels.lagging(level, self.machine.state()).is_none()
                        || Bug::UngatedLevel.is_planted(),
                    "every member supports the next format level"
                );
                let (proposals, mut way) = self.way(effects);
                if proposals.propose_now(Body::FormatLevel(level), &mut way) {
                    self.levels.proposed(self.raft.term(), level);
                }
            }
            if self.options.learners.auto_promote {
                self.promote_learner(effects);
            }
        }
        if self.storage.take_deadlock(self.options.raft.election_timeout * 2, &self.raft)
            && self.raft.transfer_target().is_none()
            && !self.is_frozen
        {
            // If no voter can take over, this is tried again after further failures.
            _ = self.hand_over_to(None, LeaderReason::NoCommits, effects);
        }
        self.advance_reports(effects);
        self.advance_failover(effects);
        self.advance_upgrade(effects);
        self.advance_removal(effects);
        self.advance_stop(effects);
    }

    /// Promotes a learner that has kept up with the log for long enough.
    fn promote_learner(&mut self, effects: &mut Effects) {
        let (now, interval) = (self.now.monotonic, self.options.raft.election_timeout);
        let members = self.machine.state().membership();
        if let Some(learner) = self.promoter.due(now, interval, &self.raft, members) {
            self.write_own(Body::Membership(Change::Promote(learner)), effects);
        }
    }

    /// Fails the requests whose deadline has passed.
    fn expire(&mut self, effects: &mut Effects) {
        let now = self.now.monotonic;
        while let Some(expired) = self.proposals.writes.expire(now) {
            let failure = self.timeout_failure(expired.since);
            if let Some(request) = expired.request {
                self.reply(request, Err(failure), effects);
            }
        }
        for read in self.reads.expire(now).into_iter().chain(self.leases.expire(now)) {
            self.end_wait(&read);
            let failure = match read.purpose {
                Purpose::LeaseTime { .. } if self.raft.leader().is_none() => Failure::NoLeader,
                _ => self.timeout_failure(read.since),
            };
            self.answer_to(read.asked_by, Err(failure), effects);
        }
        for request in self.credentials.expire(now) {
            self.sessions.end_wait(request);
            self.reply(request, Err(Failure::Timeout), effects);
        }
        let late: Vec<_> = self.handovers.extract_if(.., |(.., until)| *until <= now).collect();
        for (request, ..) in late {
            self.reply(request, Err(Failure::SlowTransfer), effects);
        }
        let late: Vec<_> = self.alarming.extract_if(.., |(_, until)| *until <= now).collect();
        for (request, _) in late {
            self.reply(request, Err(Failure::NoSpace), effects);
        }
        while let Some(read) = self.early.expire(now) {
            self.end_wait(&read);
            self.answer_to(read.asked_by, Err(Failure::Timeout), effects);
        }
    }

    fn timeout_failure(&self, since: Instant) -> Failure {
        Writes::failure(
            since,
            self.raft.leader().is_some(),
            self.reaches_leader(),
            self.leader_changed_at,
        )
    }

    fn on_peer(&mut self, from: MemberId, message: Message, effects: &mut Effects) {
        match message {
            Message::Raft(message) => {
                self.forget_withdrawn_import();
                if let raft::Message::Appended { term, match_index } = message {
                    self.remember_acknowledgement(from, term, match_index);
                }
                if let raft::Message::Append { term, entries, .. } = &message
                    && *term >= self.raft.term()
                {
                    self.clock.on_entries(self.now.monotonic, entries, *term);
                    self.raft.set_distrusts_terms(self.may_have_foreign_entries());
                }
                self.raft.step(self.now.monotonic, from, message, &mut self.out);
            }
            Message::Forward(payload) => self.on_forward(from, None, payload, effects),
            Message::ForwardInTerm(term, payload) => {
                self.on_forward(from, Some(term), payload, effects);
            }
            Message::Report(report) => self.on_report(from, report, effects),
            Message::Refuse { counter, incarnation, failure } => {
                self.on_refusal(from, None, (incarnation, counter), failure, effects);
            }
            Message::RefuseInTerm { term, counter, incarnation, failure } => {
                self.on_refusal(from, Some(term), (incarnation, counter), failure, effects);
            }
            Message::Condition(condition) => self.on_condition(from, *condition),
            Message::Transfer { term, reason } => self.on_transfer(from, term, reason),
            Message::LeaseTimes(times) => self.leases.handover.receive(from, times),
            Message::Readiness(readiness) => self.levels.report_readiness(from, readiness),
            Message::Backup(report) => self.on_backup_report(from, *report),
            Message::ImportPending => self.peers.import_announced_at = Some(self.now.monotonic),
            Message::Published(incarnation) => self.on_published(incarnation),
            Message::LeaseQuestion { number, lease, renews } => {
                self.on_lease_question(from, number, Purpose::LeaseTime { lease, renews });
            }
            Message::LeaseAnswer { number, time } => self.on_lease_answer(number, time, effects),
        }
    }

    fn on_durable(&mut self, lane: Lane, ticket: Ticket, effects: &mut Effects) {
        let now = self.now.monotonic;
        match lane {
            Lane::Log => {
                self.raft.durable(now, ticket, &mut self.out);
                self.storage.log_durable(now, ticket, &mut self.raft, effects);
            }
            Lane::Bulk => {
                let way = (&mut self.raft, &mut self.out);
                self.storage.bulk_durable(now, ticket, way, effects);
                if self.storage.awaits_room() {
                    self.raft.preparing(now);
                }
            }
        }
    }

    /// Installs a received snapshot that was read back from disk, unless the log has overtaken it in the
    /// meantime. A placeholder without keys serves as the state until the file is loaded.
    fn install(&mut self, installed: Installed, effects: &mut Effects) {
        let configuration = installed.placeholder.configuration();
        let heals = self.raft.fenced_at().is_some();
        let wanted = installed.at.index > self.machine.applied().index
            && !self.storage.outvoted.holds_back(&self.raft)
            && self.raft.install(self.now.monotonic, installed.at, configuration, &mut self.out);
        if !wanted {
            if let Some(leader) = self.raft.leader() {
                self.raft.chunk_received(leader, installed.snapshot(), None, &mut self.out);
            }
            return self.storage.drop_installed(&installed, effects);
        }
        self.storage.on_installed(&installed, self.machine.state_mut(), &self.options, effects);
        self.raft.set_loading(true);
        if heals && let Some(leader) = self.raft.leader() {
            self.raft.chunk_received(leader, installed.snapshot(), None, &mut self.out);
        }
        // The entries that the snapshot skips may have invalidated tokens.
        let rules = installed.placeholder.v3_auth().revision();
        if rules != self.machine.state().v3_auth().revision() {
            self.sessions.change(self.now.monotonic, Session::AllEnded);
        }
        self.proposals.writes.on_snapshot();
        self.reports.begin_anew();
        self.clock.on_stamp(self.now.monotonic, installed.at, installed.placeholder.stamp());
        let ended = self.watches.end_all();
        let lost = self.machine.replace(*installed.placeholder, installed.at);
        for id in ended {
            self.reply(id, Ok(Response::V2WatchCut), effects);
        }
        for id in lost {
            self.reply(id, Err(Failure::LeaderChanged), effects);
        }
        effects.push(Effect::Members);
    }

    /// Loads the installed snapshot, once the old state is freed. If the file has become unreadable
    /// there is no state to go back to: the member exits, and its next start loads or repairs it.
    fn load_snapshot(&mut self, effects: &mut Effects) {
        if !self.machine.awaits_load() {
            return;
        }
        match self.storage.load(self.now.monotonic, effects) {
            Ok(None) => {}
            Ok(Some(mut state)) => {
                state.v2_mut().keep_events(self.options.v2_history_events);
                self.machine.on_loaded(state);
                self.raft.set_loading(false);
            }
            Err(notice) => {
                effects.push(Effect::Notice(notice));
                self.stop(StopReason::Disk(Lane::Bulk, DiskFailure::Io), effects);
            }
        }
    }

    fn on_failed(
        &mut self,
        lane: Lane,
        ticket: Ticket,
        failure: DiskFailure,
        effects: &mut Effects,
    ) {
        let (now, state) = (self.now.monotonic, self.machine.state_mut());
        if !self.storage.failed(now, (lane, ticket), failure, (&self.raft, state), effects) {
            self.stop(StopReason::Disk(lane, failure), effects);
        }
    }

    fn reply(&self, id: RequestId, outcome: Result<Response, Failure>, effects: &mut Effects) {
        effects.push(Effect::Reply(id, Reply { header: self.header(), outcome }));
    }
}
