//! Linearizable reads during a live import, while the source (the etcd cluster that is being copied) still
//! accepts writes.
//!
//! The copy always lags, so such a read waits until the leader has caught up with the source once more.
//! Members request that with numbered `WantReads` entries. After its read-index round, a read waits for the
//! number after [`SourceWatch::reads_wanted`]. The entry with this number was not committed when the read
//! began, and the leader reads the source's revision only after it has applied that entry. So that revision
//! includes every write that preceded the read.
//!
//! [`SourceWatch::reads_wanted`]: crate::store::live_import::SourceWatch::reads_wanted

use alloc::boxed::Box;
use alloc::collections::VecDeque;

use crate::replica::clients::reads::{Pending, Purpose};
use crate::replica::{Effects, Failure, Read, Replica};
use crate::store::command::Body;
use crate::store::live_import::Command;
use crate::time::{Duration, Instant};

/// The delay before a `WantReads` command that has not been applied is proposed again.
const RETRY: Duration = Duration::from_millis(500);

/// The reads that wait for the source.
#[derive(Default)]
pub(in crate::replica) struct SourceReads {
    /// Each read with the `WantReads` number that it waits for, in ascending order.
    waiting: VecDeque<(u64, Pending)>,
    /// The last number that this member has asked for, and when.
    asked: (u64, Instant),
}

impl SourceReads {
    pub(in crate::replica) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(in crate::replica) fn deadline(&self) -> Option<Instant> {
        self.waiting.front().map(|(_, read)| read.deadline)
    }
}

impl Replica {
    /// Takes a read whose read-index round is complete. Returns it if it need not wait for the source.
    pub(in crate::replica) fn await_source(&mut self, pending: Pending) -> Option<Pending> {
        let state = self.machine.state();
        match (&pending.purpose, state.source_watch()) {
            (Purpose::Read(read, _), Some(watch)) if state.is_importing() && needs_source(read) => {
                self.source_reads.waiting.push_back((watch.reads_wanted + 1, pending));
                None
            }
            _ => Some(pending),
        }
    }

    /// Responds to the waiting reads that can be served or have failed, and proposes `WantReads` for the
    /// rest.
    pub(in crate::replica) fn advance_source_reads(&mut self, effects: &mut Effects) {
        let now = self.now.monotonic;
        while let Some((number, read)) = self.source_reads.waiting.front() {
            let state = self.machine.state();
            let is_served = state.source_watch().is_some_and(|it| it.reads_served >= *number);
            let is_current = !self.is_fenced() && (is_served || !state.is_importing());
            let has_failed = read.deadline <= now
                || self.import_obstacle().is_some()
                || self.stopping_since.is_some();
            if !is_current && !has_failed {
                break;
            }
            let Some((_, read)) = self.source_reads.waiting.pop_front() else { break };
            match is_current {
                true => self.answer_current_read(read, effects),
                false => self.answer_to(read.asked_by, Err(Failure::Importing), effects),
            }
        }
        let Some(&(number, _)) = self.source_reads.waiting.back() else { return };
        let is_known = self.state().source_watch().is_some_and(|it| it.reads_wanted >= number);
        let (asked, at) = self.source_reads.asked;
        if !is_known && (asked < number || at + RETRY <= now) {
            self.source_reads.asked = (number, now);
            self.write_own(Body::Import(Box::new(Command::WantReads(number))), effects);
        }
    }
}

fn needs_source(read: &Read) -> bool {
    super::reads_keys(read) && read.is_linearizable()
}
