//! The faults of a scenario. Each lasts until the script ends it.

use std::time::Duration;

use quorra_core::disk::Lane;
use quorra_net::procedures::start::RecordFile;

use super::{Scenario, WriteFault};
use crate::clock::Pace;
use crate::disk::space::Shortage;
use crate::disk::{Condition, Crash};
use crate::faults::Fault;
use crate::operator_workload::MACHINES;
use crate::world::{World, processes};

impl Scenario {
    /// `kill -9`. The machine resets its connections and refuses new ones, until [`Self::restart`].
    pub fn kill(&mut self, at: usize) {
        self.runtime.block_on(async { self.world.disable(at) });
    }

    /// The machine loses unsynced writes and falls silent, until [`Self::restart`].
    pub fn power_off(&mut self, at: usize) {
        self.world.fleet.crash(at, Crash::Power);
        self.kill(at);
    }

    /// Sends SIGTERM, and waits until the process has exited.
    #[track_caller]
    pub fn stop(&mut self, at: usize) {
        self.world.fleet.machines[at].held_down = true;
        processes::ask_to_stop(&mut self.world.fleet, at);
        self.until("the process exits", |it| it.replica(at).is_none());
    }

    /// SIGSTOP. Its connections stay open.
    pub fn pause(&mut self, at: usize) {
        self.step(&format!("m{at} is paused")).pause_until(at, u64::MAX);
        self.world.fleet.trace.strike(Fault::Pause);
    }

    /// SIGCONT
    pub fn resume(&mut self, at: usize) {
        self.step(&format!("m{at} resumes")).pause_until(at, 0);
    }

    /// Loses all packets between two machines.
    pub fn cut(&mut self, a: usize, b: usize) {
        self.cut_one_way(a, b);
        self.cut_one_way(b, a);
    }

    /// Loses the packets of one direction.
    pub fn cut_one_way(&mut self, from: usize, to: usize) {
        self.world.fleet.wires.network.separate(&[from], &[to]);
    }

    /// Cuts a machine off from all others.
    pub fn isolate(&mut self, at: usize) {
        (0..MACHINES).filter(|other| *other != at).for_each(|other| self.cut(at, other));
    }

    /// Adds this to the round trip between two machines, which is otherwise below 2 ms.
    pub fn set_round_trip(&mut self, a: usize, b: usize, time: Duration) {
        let network = &mut self.step(&format!("m{a} and m{b} are {time:?} apart")).wires.network;
        network.slow_down(a, b, time / 2);
        network.slow_down(b, a, time / 2);
    }

    /// Loses the packets above this size between two machines, as a wrong MTU does. A connection hangs
    /// at its first such packet, and breaks eight seconds later.
    pub fn drop_large_packets(&mut self, a: usize, b: usize, bytes_max: usize) {
        let fleet =
            self.step(&format!("packets above {bytes_max} bytes are lost between m{a} and m{b}"));
        fleet.wires.packet_bytes_max.extend([((a, b), bytes_max), ((b, a), bytes_max)]);
    }

    /// Ends all cuts, delays and packet losses.
    pub fn heal(&mut self) {
        self.world.fleet.wires.network.heal();
        self.world.fleet.wires.packet_bytes_max.clear();
    }

    /// No write of a running member completes.
    pub fn hang_disk(&mut self, at: usize) {
        self.step(&format!("the disk of m{at} hangs")).set_disk_hung(at, &[Lane::Log, Lane::Bulk]);
        self.world.fleet.trace.strike(Fault::SlowDisk);
    }

    /// Like `hang_disk`, but only writes to the WAL hang.
    pub fn hang_wal(&mut self, at: usize) {
        self.step(&format!("the WAL of m{at} hangs")).set_disk_hung(at, &[Lane::Log]);
        self.world.fleet.trace.strike(Fault::SlowDisk);
    }

    /// Each fsync takes this long.
    pub fn slow_disk(&mut self, at: usize, sync: Duration) {
        self.step(&format!("an fsync of m{at} takes {sync:?}")).machines[at]
            .disk
            .condition
            .latency = (sync, sync);
        self.world.fleet.trace.strike(Fault::SlowDisk);
    }

    /// No file can be created or grow.
    pub fn fill_disk(&mut self, at: usize) {
        self.harm_disk(at, Fault::FullDisk);
    }

    /// The disk has only this much space for all of the member's files.
    pub fn shrink_disk(&mut self, at: usize, bytes: u64) {
        self.fill_disk(at);
        self.world.fleet.machines[at].disk.space.shortage = Shortage::Leaves(bytes);
    }

    /// Overwrites the file `member/history` of a stopped member.
    pub fn damage_history(&mut self, at: usize) {
        let fleet = self.step(&format!("the file history of m{at} is damaged"));
        fleet.machines[at].disk.record_files.insert(RecordFile::History, "garbage".into());
    }

    /// From now on, [`Self::fill_disk`] also fails overwrites, as on btrfs.
    pub fn use_copy_on_write(&mut self, at: usize) {
        self.world.fleet.machines[at].disk.space.shortage = Shortage::CopyOnWrite;
        // When two diverged clusters meet, the members of one stop serving and record that on disk. A full
        // copy-on-write disk can leave that record incomplete, and the member then refuses to start. Allow
        // that refusal.
        self.world.services[at].is_damaged = true;
    }

    /// Injects `fault` after `writes` more writes. Only writes during a start, and those to the small files
    /// that control startup, are counted.
    pub fn plan_write_fault(&mut self, at: usize, writes: usize, fault: WriteFault) {
        let fleet = self.step(&format!("{fault:?} awaits m{at} after {writes} writes"));
        fleet.machines[at].disk.planned_fault = Some((writes, fault));
        fleet.trace.strike(if fault == WriteFault::FullDisk {
            Fault::FullDisk
        } else {
            Fault::PowerCut
        });
        // A power cut on a full disk can tear `member/history`, which records which of two diverged clusters
        // may serve. The member may then refuse to start.
        self.world.services[at].is_damaged =
            fault == WriteFault::PowerCut && fleet.machines[at].disk.condition.full;
    }

    /// Whether the fault from `plan_write_fault` has yet to strike.
    #[must_use]
    pub fn awaits_write_fault(&self, at: usize) -> bool {
        self.world.fleet.machines[at].disk.planned_fault.is_some()
    }

    /// The machine's wall clock jumps forward or back.
    pub fn shift_clock(&mut self, at: usize, seconds: i64) {
        self.step(&format!("the clock of m{at} jumps by {seconds} s")).machines[at]
            .clock
            .jump(seconds * 1_000_000_000);
    }

    /// The wall clock stands still.
    pub fn freeze_clock(&mut self, at: usize) {
        let fleet = self.step(&format!("the clock of m{at} stops"));
        fleet.machines[at].clock.set_pace(fleet.now, Pace::Frozen);
    }

    /// The newest full backup loses its second half.
    pub fn damage_full_backup(&mut self) {
        let full =
            self.step("a full backup is damaged").newest_full_backup().expect("there is one");
        full.bytes.truncate(full.bytes.len() / 2);
    }

    /// The backup target cannot grow, and refuses to delete the first file of the newest backup series.
    pub fn fill_backup_target(&mut self) {
        self.step("the backup target is full").fill_backup_targets();
    }

    /// The next fsync fails.
    pub fn fail_sync(&mut self, at: usize) {
        self.harm_disk(at, Fault::FailedSync);
    }

    /// Reads of the WAL and of snapshots fail with an I/O error.
    pub fn fail_reads(&mut self, at: usize) {
        self.harm_disk(at, Fault::FailedReads);
    }

    fn harm_disk(&mut self, at: usize, fault: Fault) {
        let fleet = self.step(&format!("{fault:?} on m{at}"));
        fleet.machines[at].disk.harm(fault, &mut fleet.chance);
        fleet.trace.strike(fault);
    }

    /// Ends all faults of a disk.
    pub fn heal_disk(&mut self, at: usize) {
        let fleet = self.step(&format!("the disk of m{at} works again"));
        fleet.machines[at].disk.condition = Condition::good(fleet.swarm.disk_latency);
        fleet.machines[at].disk.planned_fault = None;
        fleet.set_disk_hung(at, &[]);
    }
}
