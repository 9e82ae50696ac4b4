//! The memory workload: a client fills a member with small records up to a tight `--memory-limit`, and
//! an operator cleans up.
//!
//! The member's memory is what the allocator has counted on this thread since the member started, less
//! its simulated disk and the response that the client has received. The rest of the simulator counts
//! against the member. An allocator's rounding and fragmentation are not simulated.

use bytes::Bytes;
use prost::Message;
use quorra_core::replica::Replica;
use quorra_net::grpc::Code;
use quorra_net::host::Input;
use quorra_net::proto::{
    CompactionRequest, DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest, PutRequest,
    RequestOp, RequestOpKind, SnapshotRequest, TxnRequest,
};

use crate::case::Case;
use crate::check::{Rule, Verdict, Violation};
use crate::disk::Crash;
use crate::faults::Knobs;
use crate::fleet::calls::{Failure, grpc};
use crate::fleet::{Fleet, MILLISECOND, News, SECOND, Workload};
use crate::story::Kind;
use crate::trace::Trace;
use crate::world::World;

const LIMIT_BYTES: u64 = 24 << 20;
/// The memory of the member's container. By default, `--memory-limit` is four fifths of that.
const CONTAINER_BYTES: u64 = LIMIT_BYTES / 4 * 5;
/// What a member without data may keep: its tables, buffers and the tail of its log.
const EMPTY_BYTES: u64 = 3 << 20;
const PUTS_PER_TXN: usize = 128;
/// One key in so many survives the cleanup.
const SURVIVOR_INTERVAL: usize = 16;
const LEASE: i64 = 1;
const PATIENCE: u64 = 60 * SECOND;

/// What a seed chooses.
#[derive(Clone, Copy, Debug)]
struct Plan {
    key_bytes: usize,
    value_bytes: usize,
    /// The keys are deleted by revoking their lease, and not as a range.
    is_leased: bool,
    /// Whether the member restarts when it is full, and between the deletion and the compaction.
    restarts: [bool; 2],
}

impl Plan {
    /// The next transaction of puts, after `written` keys.
    fn puts(self, written: usize) -> TxnRequest {
        let put = |number: usize| {
            let survives = number.is_multiple_of(SURVIVOR_INTERVAL);
            let prefix = if survives { 's' } else { 'd' };
            let put = PutRequest {
                key: format!("{prefix}{number:x<0$}", self.key_bytes - 1).into(),
                value: vec![b'v'; self.value_bytes].into(),
                lease: if self.is_leased && !survives { LEASE } else { 0 },
                ..PutRequest::default()
            };
            RequestOp { request: Some(RequestOpKind::Put(put)) }
        };
        let success = (written..written + PUTS_PER_TXN).map(put).collect();
        TxnRequest { success, ..TxnRequest::default() }
    }
}

/// See the module.
pub(crate) struct MemoryWorkload {
    pub(crate) fleet: Fleet,
    plan: Plan,
    used_bytes: u64,
    /// The highest memory use since the last phase ended.
    peak_bytes: u64,
    /// The member has run in the current step, so the allocator's peak in that step is attributed to it.
    has_run: bool,
}

impl MemoryWorkload {
    /// Creates the simulation for `seed`. `case` overrides some of the seed's random choices.
    pub(crate) fn of_case(seed: u64, case: &Case, trace: Trace) -> Self {
        let (mut swarm, mut chance) = case.draw(seed, |swarm| swarm.calm_down());
        swarm.voters = 1;
        swarm.knobs = Knobs {
            segment_bytes: 1 << 20,
            checkpoint_log_bytes: 2 << 20,
            tail_bytes_max: 512 << 10,
            ..Knobs::ordinary()
        };
        let plan = Plan {
            key_bytes: chance.pick(&[8, 40, 200]),
            value_bytes: chance.pick(&[0, 16, 200]),
            is_leased: chance.per_mille(500),
            restarts: [700, 400].map(|it| chance.per_mille(it)),
        };
        let mut fleet = Fleet::new(swarm, vec![65_536], trace, chance);
        fleet.deploy_voters();
        fleet.versions.request_finalization();
        fleet.tick_every(10 * MILLISECOND);
        Self { fleet, plan, used_bytes: 0, peak_bytes: 0, has_run: false }
    }

    /// Runs up to the first rule that breaks.
    pub(crate) fn run(&mut self) -> Verdict {
        self.fleet.note(Kind::Phase, &format!("{:?}", self.plan));
        self.start()?;
        // Warm up, and restart to reset the count: the first call and the first error fill static tables,
        // whose memory would otherwise count only against the first seed in this process.
        _ = self.call("Lease/LeaseRevoke", &LeaseRevokeRequest { id: LEASE })?;
        self.restart()?;
        let (keys, full_bytes) = (self.fill()?, self.used_bytes);
        self.take_snapshots()?;
        if self.plan.restarts[0] {
            self.restart()?;
        }
        self.clean_up()?;
        self.require_keys(keys / SURVIVOR_INTERVAL)?;
        self.pass(SECOND)?;
        self.require("KV/Txn", &Plan { is_leased: false, ..self.plan }.puts(keys))?;
        // Compact again: the first compaction had to keep the deletions at its own revision, for watches.
        self.compact()?;
        let bytes_max = EMPTY_BYTES + 2 * full_bytes / SURVIVOR_INTERVAL as u64;
        self.wait("memory follows the live data", |it| it.used_bytes <= bytes_max)?;
        self.end_phase("at rest");
        Ok(())
    }

    /// Writes until that is rejected, and returns the number of keys.
    fn fill(&mut self) -> Result<usize, Violation> {
        self.require("Lease/LeaseGrant", &LeaseGrantRequest { id: LEASE, ttl: 100_000 })?;
        let mut keys = 0;
        let failure = loop {
            match self.call("KV/Txn", &self.plan.puts(keys))? {
                Ok(()) => keys += PUTS_PER_TXN,
                Err(failure) => break failure,
            }
        };
        // The member reserves the memory that deleting its records would need, which for the smallest records
        // is about twice their size. So it may reject writes well below the limit.
        let is_full = matches!(&failure, Failure::Refused(it) if it.code == Code::ResourceExhausted)
            && self.used_bytes > LIMIT_BYTES / 4;
        Rule::Refusal.require(is_full, || {
            format!("m0 uses {} bytes, and a write gets {failure:?}", self.used_bytes)
        })?;
        self.end_phase(&format!("full with {keys} keys"));
        Ok(keys)
    }

    /// Downloads a snapshot, and lengthens the log until the member has written one to its disk.
    fn take_snapshots(&mut self) -> Verdict {
        self.require("Maintenance/Snapshot", &SnapshotRequest {})?;
        let (full_at, end) = (self.replica().status().applied_index.0, self.fleet.now + PATIENCE);
        let absent = DeleteRangeRequest { key: vec![b'a'; 60_000].into(), ..Default::default() };
        while self.fleet.machines[0].disk.newest_checkpoint() < full_at {
            Rule::Cleanup.require(self.fleet.now < end, || "m0 writes no snapshot".into())?;
            self.require("KV/DeleteRange", &absent)?;
        }
        self.pass(SECOND)?;
        self.end_phase("snapshots taken");
        Ok(())
    }

    fn clean_up(&mut self) -> Verdict {
        if self.plan.is_leased {
            self.require("Lease/LeaseRevoke", &LeaseRevokeRequest { id: LEASE })?;
        } else {
            let [key, range_end] = ["d", "e"].map(Bytes::from);
            let request = DeleteRangeRequest { key, range_end, ..Default::default() };
            self.require("KV/DeleteRange", &request)?;
        }
        self.end_phase("deleted");
        if self.plan.restarts[1] {
            self.restart()?;
        }
        self.compact()
    }

    fn compact(&mut self) -> Verdict {
        let revision = self.replica().state().revision();
        self.require("KV/Compact", &CompactionRequest { revision, physical: true })?;
        self.end_phase("compacted");
        Ok(())
    }

    fn start(&mut self) -> Verdict {
        self.counted(|it| it.fleet.start(0).and_then(|()| it.react()))?;
        self.wait("m0 serves", |it| it.replica().is_published())?;
        self.pass(SECOND)?;
        self.end_phase("started");
        Ok(())
    }

    fn restart(&mut self) -> Verdict {
        self.fleet.crash(0, Crash::Process);
        self.used_bytes = 0;
        self.start()
    }

    fn replica(&self) -> &Replica {
        self.fleet.machines[0].replica().expect("no fault ends the member")
    }

    fn require_keys(&self, expected: usize) -> Verdict {
        self.replica().check();
        let keys = self.replica().state().v3().live_keys();
        Rule::KeptWrite.require(keys == expected, || format!("m0 has {keys} keys, not {expected}"))
    }

    fn end_phase(&mut self, phase: &str) {
        let (used, peak) = (self.used_bytes >> 10, std::mem::take(&mut self.peak_bytes) >> 10);
        let text = || format!("{phase}: {used} KiB, after a peak of {peak} KiB");
        self.fleet.trace.record(self.fleet.now, &phase);
        self.fleet.trace.note(self.fleet.now, Kind::Phase, text);
    }

    fn require(&mut self, method: &str, request: &impl Message) -> Verdict {
        let result = self.call(method, request)?;
        Rule::Cleanup.require(result.is_ok(), || format!("{method} gets {result:?}"))
    }

    fn call(
        &mut self,
        method: &str,
        request: &impl Message,
    ) -> Result<Result<(), Failure>, Violation> {
        let call = || grpc(&format!("etcdserverpb.{method}"), &request.encode_to_vec());
        let mut reply = Some(self.counted(|it| Ok(it.fleet.call(0, &call())))?);
        let end = self.fleet.now + PATIENCE;
        loop {
            // Drop a complete response within the measured step, so that it does not count as the member's
            // memory.
            let result = self.counted(|it| {
                it.react().and_then(|()| it.step())?;
                let reply = reply.take_if(|reply| reply.is_ready() || it.fleet.now >= end);
                Ok(reply.map(|reply| reply.take()?.messages().map(drop)))
            })?;
            if let Some(result) = result {
                return Ok(result);
            }
        }
    }

    fn pass(&mut self, time: u64) -> Verdict {
        let end = self.fleet.now + time;
        self.wait("time passes", |it| it.fleet.now >= end)
    }

    fn wait(&mut self, what: &str, condition: impl Fn(&Self) -> bool) -> Verdict {
        let end = self.fleet.now + PATIENCE;
        while !condition(self) && self.fleet.now < end {
            self.counted(Self::step)?;
        }
        Rule::Cleanup.require(condition(self), || {
            format!("expected that {what}; it uses {} bytes", self.used_bytes)
        })
    }

    /// Takes a step, and counts what that allocates and frees. The peak must not exceed `CONTAINER_BYTES`.
    fn counted<T>(
        &mut self,
        step: impl FnOnce(&mut Self) -> Result<T, Violation>,
    ) -> Result<T, Violation> {
        let foreign = |it: &Fleet| (it.machines[0].disk.heap_bytes() + it.response_bytes()) as i64;
        let (before, foreign_before, mut result) = (self.used_bytes, foreign(&self.fleet), None);
        let counts = allocation_counter::measure(|| result = Some(step(self)));
        let growth = counts.bytes_current - (foreign(&self.fleet) - foreign_before);
        self.used_bytes = before.saturating_add_signed(growth);
        let peak = match std::mem::take(&mut self.has_run) {
            true => before + counts.bytes_max,
            false => self.used_bytes,
        };
        self.peak_bytes = self.peak_bytes.max(peak);
        Rule::Cleanup.require(peak <= CONTAINER_BYTES, || {
            format!("m0 uses {peak} bytes in a container of {CONTAINER_BYTES}")
        })?;
        result.expect("the step was taken")
    }
}

impl Workload for MemoryWorkload {
    fn fleet(&mut self) -> &mut Fleet {
        &mut self.fleet
    }

    fn on_news(&mut self, news: News) -> Verdict {
        match news {
            News::Tick => {
                let input =
                    Input::Memory { resident_bytes: self.used_bytes, bytes_max: LIMIT_BYTES };
                self.fleet.tell(0, self.fleet.machines[0].incarnation, input);
            }
            News::Started(_) | News::Turn(_) => self.has_run = true,
            _ => {}
        }
        Ok(())
    }
}
