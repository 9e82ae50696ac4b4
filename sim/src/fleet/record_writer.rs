//! Simulates the thread that writes the file `member/history` for a running member.
//!
//! A history is a cluster's lineage since its bootstrap, restore or forced start. The file's content, the
//! "record", has the member's history and the outcome of conflicts with other histories. A member that serves
//! no clients because of such a conflict is "withdrawn".

use std::cell::RefCell;
use std::rc::Rc;

use quorra_core::history::HistoryId;
use quorra_net::arbitration::{Record, RecordStore};
use quorra_net::procedures::start::records;

use super::{Event, Fleet, SECOND};
use crate::chance::nanos;
use crate::check::{Rule, Verdict};
use crate::disk::Crash;
use crate::disk::directory::LentDisk;

const RETRY_INTERVAL: u64 = 5 * SECOND;

/// The newest record of a process.
#[derive(Clone, Debug, Default)]
pub(crate) struct RecordWriter(Rc<RefCell<Newest>>);

#[derive(Debug, Default)]
struct Newest {
    record: Record,
    /// It is not on the disk yet.
    is_pending: bool,
    /// No write is scheduled for it yet.
    is_new: bool,
    /// The host was withdrawn when this record was last checked.
    was_withdrawn: bool,
}

impl RecordWriter {
    pub(super) fn new(record: Record) -> Self {
        Self(Rc::new(RefCell::new(Newest { record, ..Newest::default() })))
    }

    pub(crate) fn has_yielded(&self) -> bool {
        self.0.borrow().record.has_yielded()
    }
}

impl RecordStore for RecordWriter {
    fn store(&mut self, record: &Record) {
        self.0.replace(Newest {
            record: record.clone(),
            is_pending: true,
            is_new: true,
            was_withdrawn: false,
        });
    }
}

impl Fleet {
    /// Schedules the write of a record that the host has just handed over. If the member serves no
    /// clients, the record must say so, or a restart would forget that.
    pub(super) fn begin_record(&mut self, seat: usize) -> Verdict {
        let machine = &self.machines[seat];
        if std::mem::take(&mut machine.record.0.borrow_mut().is_new) {
            let (low, high) = machine.disk.condition.latency;
            let done = self.now + nanos(self.chance.time(low, high));
            self.queue.push(done, Event::RecordDone(seat, machine.incarnation));
        }
        let is_withdrawn = machine.process.as_ref().is_some_and(|it| it.host.is_withdrawn());
        let newest = &mut *machine.record.0.borrow_mut();
        if std::mem::replace(&mut newest.was_withdrawn, is_withdrawn) || !is_withdrawn {
            return Ok(());
        }
        // Check that the record marks the member as withdrawn. `may_leave_for` tests that indirectly: for an
        // unknown history ID such as 0, it is true only in that case.
        Rule::OneStore.require(newest.record.may_leave_for(HistoryId(0)), || {
            format!("m{seat} stops serving because of another history, and does not store that")
        })
    }

    pub(super) fn on_record_done(&mut self, seat: usize, incarnation: u64) {
        let machine = &self.machines[seat];
        if machine.incarnation != incarnation || machine.process.is_none() {
            return;
        }
        if !machine.hung.0.is_empty() || !self.write_record(seat) {
            self.queue.push(self.now + RETRY_INTERVAL, Event::RecordDone(seat, incarnation));
        }
        if self.machines[seat].disk.has_lost_power {
            self.end_process(seat, Crash::Power);
        }
    }

    /// What a process writes when it exits of its own accord. A failure is only logged.
    pub(super) fn write_last_records(&mut self, seat: usize, is_removed: bool) {
        self.write_record(seat);
        if is_removed {
            _ = LentDisk::new().lend(&mut self.machines[seat].disk, records::store_removal);
        }
    }

    /// Returns whether the newest record is on the disk.
    fn write_record(&mut self, seat: usize) -> bool {
        let machine = &mut self.machines[seat];
        let newest = &mut *machine.record.0.borrow_mut();
        let store = |files: &mut LentDisk| records::store_history(files, &newest.record);
        newest.is_pending =
            newest.is_pending && LentDisk::new().lend(&mut machine.disk, store).is_err();
        !newest.is_pending
    }
}
