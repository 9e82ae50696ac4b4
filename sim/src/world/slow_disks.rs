//! All disks are slow at once: each fsync takes longer than the election timeout.
//!
//! This fault is first injected together with the others. Afterwards it is staged alone, because writes are
//! required to commit only if there is no other fault.

use std::time::Duration;

use quorra_core::raft::{Index, Term};

use super::{Planned, Step, World};
use crate::chance::nanos;
use crate::check::{Rule, Verdict};
use crate::disk::Crash;
use crate::faults::{Fault, QUICK_VOTE_SEGMENT_BYTES};

/// How many fsyncs the cluster may take to elect a leader and commit a write.
const PATIENCE_SYNCS: u64 = 200;

/// Makes every disk slow, and returns the time of an fsync.
fn slow_down(world: &mut impl World) -> Duration {
    let stage = world.stage();
    let sync = stage.swarm.knobs.election_timeout * stage.chance.pick(&[13, 30]) / 10;
    set_latency(world, (sync, sync + sync / 10));
    sync
}

fn set_latency(world: &mut impl World, latency: (Duration, Duration)) {
    for seat in 0..world.replicas().count() {
        world.at(seat).1.disk.condition.latency = latency;
    }
}

/// Makes every disk slow for a random time.
pub(super) fn strike(world: &mut impl World) {
    let sync = slow_down(world).as_millis();
    for seat in 0..world.replicas().count() {
        world.after_a_while(Planned::DiskWell(seat));
        world.note_fault(seat, || format!("each fsync of m{seat} takes {sync} ms"));
    }
}

/// The phase in which slow disks are the only fault. The caller sends writes to the machine `writer` until
/// [`Self::is_over`].
pub(crate) struct Scene {
    pub(crate) writer: usize,
    term: Term,
    last: Index,
    v2_index: u64,
    revision: i64,
    deadline: u64,
}

impl Scene {
    /// Begins in a settled cluster, if its seed has drawn the fault. The leader or all members may
    /// restart, so that an election must succeed too.
    pub(crate) fn begin(world: &mut impl World) -> Option<Self> {
        let swarm = world.stage().swarm;
        let is_drawn = swarm.draws(Fault::AllDisksSlow)
            && swarm.knobs.segment_bytes >= QUICK_VOTE_SEGMENT_BYTES;
        let leader = world.leader().filter(|_| is_drawn)?;
        let (stage, member) = world.at(leader);
        let (raft, v2_index) = (member.replica?.raft(), member.replica?.header().v2_index);
        let (term, last, revision) =
            (raft.term(), raft.last().index, member.replica?.state().revision());
        stage.trace.record(stage.now, &Step::Phase("all disks are slow"));
        stage.shared.keeps_disks_slow = true;
        stage.trace.strike(Fault::AllDisksSlow);
        let now = stage.now;
        let deadline = now + PATIENCE_SYNCS * nanos(slow_down(world));
        let running = world.running();
        let restarted = match world.stage().chance.index(3) {
            _ if running.iter().any(|seat| world.at(*seat).1.disk.is_damaged()) => Vec::new(),
            0 => Vec::new(),
            1 => vec![leader],
            _ => running,
        };
        for seat in restarted {
            world.crash(seat, Crash::Process);
            world.start_within(seat, 5_000);
        }
        Some(Self { writer: leader, term, last, v2_index, revision, deadline })
    }

    /// Whether a write has committed. That is so if the v2 index or the revision has risen, or the commit index
    /// by more than the number of new terms, whose leaders each append one empty entry.
    ///
    /// A term without a leader has no empty entry, so the count alone can miss a single write.
    fn has_committed(&self, world: &impl World) -> bool {
        world.replicas().filter_map(|(_, replica)| replica).any(|replica| {
            let raft = replica.raft();
            replica.header().v2_index > self.v2_index
                || replica.state().revision() > self.revision
                || raft.commit_index().0 > self.last.0 + raft.term().0.saturating_sub(self.term.0)
        })
    }

    pub(crate) fn is_over(&self, world: &impl World, now: u64) -> bool {
        now >= self.deadline || self.has_committed(world)
    }

    /// Makes the disks fast again, and checks that a write has committed.
    pub(crate) fn end(self, world: &mut impl World) -> Verdict {
        world.stage().shared.keeps_disks_slow = false;
        set_latency(world, (Duration::ZERO, Duration::from_millis(2)));
        Rule::SlowDisks.require(self.has_committed(world), || {
            format!("no write was committed in the time of {PATIENCE_SYNCS} fsyncs")
        })
    }
}
