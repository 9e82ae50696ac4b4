//! A variant of the requests workload: a client fills small disks, and an operator deletes and compacts.
//!
//! The disks never grow. The rules are those of "Free disk space" in `docs/reference/limits.md`. The WAL's
//! preallocation, the reserve (the space that a member keeps free) and the requests are about 64 times
//! smaller than in production.

use std::ops::Range;

use bytes::Bytes;
use prost::Message;
use quorra_net::grpc::Code;
use quorra_net::proto::{
    CompactionRequest, DeleteRangeRequest, DeleteRangeResponse, PutRequest, RangeRequest,
    RangeResponse,
};

use crate::case::Case;
use crate::check::{Rule, Verdict, Violation};
use crate::disk::Crash;
use crate::disturbances::Cause;
use crate::faults::{Fault, Knobs};
use crate::fleet::calls::Failure;
use crate::fleet::waiting::Waiting;
use crate::fleet::{Fleet, MILLISECOND, News, SECOND, Workload};
use crate::story::Kind;
use crate::trace::Trace;
use crate::world::{World, processes};

const SEGMENT_BYTES: u64 = 256 << 10;
/// The WAL grows in these steps, and a member looks at its free space before each.
const STEP_BYTES: u64 = SEGMENT_BYTES / 4;
const RESERVE_BYTES: u64 = 4 * STEP_BYTES;
/// A member frees what it can within this time.
const CLEANUP_TIME: u64 = 4 * SECOND;
/// A restarted cluster serves within this time.
const PATIENCE: u64 = 30 * SECOND;
const RETRY_PAUSE: u64 = SECOND / 2;

/// See the module.
pub(crate) struct SmallDisks {
    pub(crate) fleet: Fleet,
    value: Bytes,
    /// The share of puts that overwrite the newest key.
    overwrites_per_mille: u64,
    /// The numbers of the keys that exist.
    keys: Range<u64>,
    /// How many acknowledged values the store holds, including old revisions that are not compacted yet.
    values: u64,
    /// The bytes that `fill` has written since the disk last had room for a snapshot and the reserve.
    excess: u64,
}

fn key(number: u64) -> Bytes {
    format!("k{number:06}").into()
}

fn is_out_of_space(failure: &Failure) -> bool {
    matches!(failure, Failure::Refused(status) if status.code == Code::ResourceExhausted)
}

impl SmallDisks {
    /// Creates the simulation for `seed`. `case` overrides some of the seed's random choices.
    pub(crate) fn of_case(seed: u64, case: &Case, trace: Trace) -> Self {
        let (mut swarm, mut chance) = case.draw(seed, |swarm| {
            swarm.calm_down();
            swarm.voters = if swarm.voters == 3 { 3 } else { 1 };
        });
        swarm.knobs = Knobs {
            segment_bytes: SEGMENT_BYTES,
            checkpoint_log_bytes: chance.pick(&[512 << 10, 4 << 20]),
            entries_kept: swarm.knobs.entries_kept,
            tail_bytes_max: 1 << 20,
            ..Knobs::ordinary()
        };
        let size = chance.between(2 << 20, 4 << 20);
        let value = vec![b'v'; chance.pick(&[10_000, 24_000])].into();
        let overwrites_per_mille = chance.pick(&[0, 0, 300, 900]);
        let mut fleet = Fleet::new(swarm, vec![65_536], trace, chance);
        for machine in &mut fleet.machines {
            (machine.disk.space.size, machine.disk.space.reserve) = (size, RESERVE_BYTES);
            // Each check of the invariants reads the whole store.
            machine.flags.checks_per_mille = 1;
        }
        fleet.deploy_voters();
        fleet.versions.request_finalization();
        fleet.tick_every(10 * MILLISECOND);
        Self { fleet, value, overwrites_per_mille, keys: 0..0, values: 0, excess: 0 }
    }

    /// Runs up to the first rule that breaks.
    pub(crate) async fn run(&mut self) -> Verdict {
        self.start_all().await?;
        self.fleet.trace.strike(Fault::FullDisk);
        for seat in 0..self.fleet.machines.len() {
            self.fleet.set_disturbed(Cause::FullDisk, seat, true);
        }
        for _ in 0..2 {
            self.fill().await?;
            self.clean_up().await?;
        }
        for seat in 0..self.fleet.machines.len() {
            let has_resumed = self.put(seat).await?;
            Rule::Cleanup.require(has_resumed, || self.describe(seat, "does not resume writes"))?;
        }
        self.start_all().await?;
        self.await_backup(0).await?;
        processes::check_states(&mut self.fleet)
    }

    /// Writes through one member until it keeps rejecting writes, and checks that it does so neither too
    /// late nor too early.
    async fn fill(&mut self) -> Verdict {
        let seat = self.any_seat();
        self.excess = 0;
        while self.put(seat).await? {
            self.excess += self.value.len() as u64;
            self.note_room(seat);
            Rule::Limit.require(self.excess <= 3 * STEP_BYTES, || {
                self.describe(seat, "accepts writes without room for a snapshot and the reserve")
            })?;
        }
        self.fleet.note(Kind::Phase, &self.describe(seat, "is full"));
        // The files may take 1.5 times the size of the data, and a snapshot must fit beside them.
        let needed = self.data_bytes() * 5 / 2 + RESERVE_BYTES + 2 * STEP_BYTES;
        Rule::Cleanup.require(needed > self.fleet.machines[seat].disk.space.size, || {
            self.describe(seat, "rejects writes instead of freeing space")
        })
    }

    /// Returns false if the member still rejects the write after it has had time to free space.
    async fn put(&mut self, seat: usize) -> Result<bool, Violation> {
        let overwrites =
            !self.keys.is_empty() && self.fleet.chance.per_mille(self.overwrites_per_mille);
        let number = self.keys.end - u64::from(overwrites);
        let put = PutRequest { key: key(number), value: self.value.clone(), ..Default::default() };
        let end = self.fleet.now + CLEANUP_TIME;
        while let Err(failure) = self.ask::<()>(seat, "etcdserverpb.KV/Put", &put).await? {
            Rule::Answered.require(is_out_of_space(&failure), || {
                self.describe(seat, &format!("fails a put with {failure:?}"))
            })?;
            if self.fleet.now >= end {
                return Ok(false);
            }
            self.wait(RETRY_PAUSE).await?;
            self.note_room(seat);
        }
        (self.keys.end, self.values) = (number + 1, self.values + 1);
        Ok(true)
    }

    /// Deletes at least half of the keys, and compacts. Members may crash between the steps.
    async fn clean_up(&mut self) -> Verdict {
        self.perhaps_restart().await?;
        let kept = (self.keys.end - self.keys.start) * self.fleet.chance.pick(&[0, 1, 2, 2]) / 4;
        self.keys.start = self.keys.end - kept;
        let range_end = key(self.keys.start);
        let deletion = DeleteRangeRequest { key: key(0), range_end, ..Default::default() };
        let deleted: DeleteRangeResponse = self.require("DeleteRange", &deletion).await?;
        self.perhaps_restart().await?;
        let revision = deleted.header.unwrap_or_default().revision;
        self.require::<()>("Compact", &CompactionRequest { revision, physical: true }).await?;
        self.values = kept;
        self.perhaps_restart().await
    }

    async fn require<A: Message + Default>(
        &mut self,
        method: &str,
        request: &impl Message,
    ) -> Result<A, Violation> {
        let seat = self.any_seat();
        self.fleet.note(Kind::Phase, &self.describe(seat, &format!("gets a {method}")));
        let (path, installations) =
            (format!("etcdserverpb.KV/{method}"), self.fleet.shared.installations(seat));
        let mut outcome = self.ask(seat, &path, request).await?;
        // A member that receives its client's entry in a snapshot cannot know the result, so the operator
        // repeats the request. A repeated compaction fails as out of range.
        if matches!(outcome, Err(Failure::TimedOut))
            && self.fleet.shared.installations(seat) != installations
        {
            outcome = match self.ask(seat, &path, request).await? {
                Err(Failure::Refused(status)) if status.code == Code::OutOfRange => {
                    Ok(A::default())
                }
                repeated => repeated,
            };
        }
        outcome.map_err(|failure| {
            Rule::Cleanup.broken(&self.describe(seat, &format!("fails {method} with {failure:?}")))
        })
    }

    async fn perhaps_restart(&mut self) -> Verdict {
        if !self.fleet.chance.per_mille(250) {
            return Ok(());
        }
        // Writing a snapshot takes about this long, so the crash may interrupt it.
        let delay = self.fleet.chance.between(0, 20 * MILLISECOND);
        self.wait(delay).await?;
        let (seat, how) =
            (self.any_seat(), self.fleet.chance.pick(&[Crash::Process, Crash::Power]));
        self.fleet.crash(seat, how);
        self.start_all().await
    }

    /// Starts the members that are down. Each member must then serve the expected number of keys.
    async fn start_all(&mut self) -> Verdict {
        let (seats, end) = (0..self.fleet.machines.len(), self.fleet.now + PATIENCE);
        seats.clone().try_for_each(|seat| self.fleet.start(seat))?;
        let range_end = "l".into();
        let all = RangeRequest { key: key(0), range_end, count_only: true, ..Default::default() };
        for seat in seats {
            let count = loop {
                match self.ask::<RangeResponse>(seat, "etcdserverpb.KV/Range", &all).await? {
                    Ok(response) => break response.count.unsigned_abs(),
                    Err(failure) => Rule::Cleanup.require(self.fleet.now < end, || {
                        self.describe(seat, &format!("fails a read with {failure:?}"))
                    })?,
                }
                self.wait(RETRY_PAUSE).await?;
            };
            Rule::KeptWrite.require(count == self.keys.end - self.keys.start, || {
                format!("m{seat} has {count} keys instead of the keys {:?}", self.keys)
            })?;
        }
        Ok(())
    }

    fn any_seat(&mut self) -> usize {
        self.fleet.chance.index(self.fleet.machines.len())
    }

    fn data_bytes(&self) -> u64 {
        self.values * self.value.len() as u64
    }

    fn note_room(&mut self, seat: usize) {
        if self.fleet.machines[seat].disk.free_bytes() >= self.data_bytes() + RESERVE_BYTES {
            self.excess = 0;
        }
    }

    fn describe(&self, seat: usize, what: &str) -> String {
        let disk = &self.fleet.machines[seat].disk;
        let [data, free, size] =
            [self.data_bytes(), disk.free_bytes(), disk.space.size].map(|bytes| bytes >> 10);
        format!("m{seat} {what}, with {data} KiB of data and {free} of {size} KiB free")
    }
}

impl Workload for SmallDisks {
    fn fleet(&mut self) -> &mut Fleet {
        &mut self.fleet
    }

    fn on_news(&mut self, _: News) -> Verdict {
        Ok(())
    }
}

impl Waiting for SmallDisks {}
